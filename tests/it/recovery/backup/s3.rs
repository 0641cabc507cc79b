//! Backups in S3. The store is a small one of this file, on loopback, and the credentials are made up.

mod campaign {
    mod errors;
}

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fmt::Write;
use std::sync::Arc;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use url::form_urlencoded;

use crate::harness::node::{Node, Place};
use crate::recovery::backup::follower::{Follower, health_shows};

/// What the store does wrong.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Fault {
    #[default]
    None,
    /// Stores the manifest, and answers with this status.
    FailsAfterStoring(u16),
    /// Answers the first conditional write with 409, as S3 does while another one is under way.
    ConflictsOnce,
    /// Answers conditional writes with this status.
    LacksConditions(u16),
    /// Another manifest appears during the write of ours.
    IsOvertaken,
    /// Another manifest appears with the first part, and conditions are ignored.
    IsOvertakenAndIgnoresConditions,
    DeniesAll,
    DeniesListing,
    /// Refuses a write without a checksum, as a bucket with Object Lock does.
    NeedsChecksums,
    /// Acknowledges the parts of a base, but stores other bytes.
    DamagesParts,
    /// Responds to the call with this number, counted from 1, with this status.
    FailsCall(usize, u16),
}

/// The bucket `b`.
#[derive(Default)]
struct Bucket {
    objects: BTreeMap<String, Bytes>,
    fault: Fault,
    calls: usize,
}

fn error(status: u16, code: &str) -> (u16, Bytes) {
    let text = format!("<Error><Code>{code}</Code><Message>No.</Message><Request>session-token</Request></Error>");
    (status, text.into())
}

impl Bucket {
    fn answer(&mut self, head: &hyper::http::request::Parts, body: Bytes) -> (u16, Bytes) {
        let path = head
            .uri
            .path()
            .replace('+', "%2B")
            .replace('=', "%3D")
            .replace('&', "%26");
        let path: String = form_urlencoded::parse(path.as_bytes()).map(|(text, _)| text).collect();
        let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let query: BTreeMap<_, _> = query.into_owned().collect();
        let (bucket, key) = path[1..].split_once('/').unwrap_or((&path[1..], ""));
        self.calls += 1;
        if let Fault::FailsCall(number, status) = self.fault
            && number == self.calls
        {
            return error(status, if status == 403 { "AccessDenied" } else { "Injected" });
        }
        match head.method.as_str() {
            _ if self.fault == Fault::DeniesAll => error(403, "AccessDenied"),
            _ if bucket != "b" => error(404, "NoSuchBucket"),
            "GET" if key.is_empty() && self.fault == Fault::DeniesListing => error(403, "AccessDenied"),
            "PUT" if self.fault == Fault::NeedsChecksums && !head.headers.contains_key("x-amz-checksum-sha256") => {
                let message = "Content-MD5 OR x-amz-checksum- HTTP header is required";
                (
                    400,
                    format!("<Error><Code>InvalidRequest</Code><Message>{message}</Message></Error>").into(),
                )
            }
            "PUT" if self.fault == Fault::DamagesParts && key.contains("/parts/") => {
                self.put(key, "other".into(), false)
            }
            "GET" if key.is_empty() => (200, self.list(query.get("prefix").map_or("", String::as_str))),
            "PUT" => self.put(key, body, head.headers.contains_key("if-none-match")),
            "POST" => {
                let text = String::from_utf8_lossy(&body).into_owned();
                let key = text
                    .split(['<', '>'])
                    .skip_while(|word| *word != "Key")
                    .nth(1)
                    .expect("a key");
                self.objects.remove(key);
                (
                    200,
                    format!("<DeleteResult><Deleted><Key>{key}</Key></Deleted></DeleteResult>").into(),
                )
            }
            _ => self
                .objects
                .get(key)
                .map_or(error(404, "NoSuchKey"), |object| (200, object.clone())),
        }
    }

    fn put(&mut self, key: &str, body: Bytes, mut is_conditional: bool) -> (u16, Bytes) {
        let mut status = 200;
        match self.fault {
            Fault::FailsAfterStoring(failure) if is_conditional => status = failure,
            Fault::LacksConditions(status) if is_conditional => return error(status, "NotImplemented"),
            Fault::ConflictsOnce if is_conditional => {
                self.fault = Fault::None;
                return error(409, "ConditionalRequestConflict");
            }
            Fault::IsOvertaken if is_conditional => drop(self.objects.insert(key.into(), "other".into())),
            Fault::IsOvertakenAndIgnoresConditions => {
                self.objects.insert("x/manifest.json".into(), "other".into());
                is_conditional = false;
            }
            _ => {}
        }
        if is_conditional && self.objects.contains_key(key) {
            return error(412, "PreconditionFailed");
        }
        self.objects.insert(key.into(), body);
        (status, Bytes::new())
    }

    fn list(&self, prefix: &str) -> Bytes {
        let (mut text, mut folders) = (String::from("<ListBucketResult>"), BTreeSet::new());
        for (key, object) in self.objects.iter().filter(|(key, _)| key.starts_with(prefix)) {
            if let Some((folder, _)) = key[prefix.len()..].split_once('/') {
                folders.insert(folder);
                continue;
            }
            let rest = format!(
                "<Size>{}</Size><LastModified>2026-01-01T00:00:00Z</LastModified>",
                object.len()
            );
            write!(text, "<Contents><Key>{key}</Key>{rest}</Contents>").expect("a String");
        }
        for folder in folders {
            write!(
                text,
                "<CommonPrefixes><Prefix>{prefix}{folder}/</Prefix></CommonPrefixes>"
            )
            .expect("a String");
        }
        (text + "</ListBucketResult>").into()
    }
}

/// A store and a node.
struct Stage {
    bucket: Arc<Mutex<Bucket>>,
    endpoint: String,
    node: Node,
    _place: Place,
}

impl Stage {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = format!("http://{}", listener.local_addr().expect("bound"));
        let bucket = Arc::<Mutex<Bucket>>::default();
        let shared = bucket.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            let bucket = shared.clone();
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await.expect("a body").to_bytes();
                let (status, body) = bucket.lock().answer(&head, body);
                let response = Response::builder().status(status).header("etag", "\"1\"");
                let response = response.header("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT");
                let response = response.header("content-length", body.len());
                Ok::<_, Infallible>(response.body(Full::new(body)).expect("valid"))
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        let place = Place::new();
        let node = place.node().set("groups", 1).start().await;
        Self {
            bucket,
            endpoint,
            node,
            _place: place,
        }
    }

    /// `xcron backup`, without encryption, and with only the variables of the store and the node.
    fn command(&self, line: &str) -> std::process::Command {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_xcron"));
        command.arg("backup").args(line.split(' ')).env_clear();
        command.env("XCRON_API", format!("http://{}", self.node.address()));
        command.env("XCRON_BACKUP_KEY_FILE", "none");
        command.envs([("AWS_ACCESS_KEY_ID", "madeup"), ("AWS_SECRET_ACCESS_KEY", "madeup")]);
        command.envs([("AWS_ENDPOINT", self.endpoint.as_str()), ("AWS_ALLOW_HTTP", "true")]);
        command
    }

    /// Runs `xcron backup` with these further variables, and checks its exit code and a part of its output.
    #[track_caller]
    fn ends(&self, line: &str, variables: &[(&str, &str)], code: i32, part: &str) -> String {
        let mut command = self.command(line);
        command.envs(variables.iter().copied());
        let output = tokio::task::block_in_place(|| command.output()).expect("the program is built");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        assert!(
            output.status.code() == Some(code) && text.contains(part),
            "{line}: {} {text}",
            output.status
        );
        text
    }

    fn reset(&self, fault: Fault) {
        *self.bucket.lock() = Bucket {
            fault,
            ..Bucket::default()
        };
    }

    fn all_keys_begin_with(&self, prefix: &str) -> bool {
        let objects = &self.bucket.lock().objects;
        !objects.is_empty() && objects.keys().all(|key| key.starts_with(prefix))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_uploaded_without_a_choice_of_key() {
    let stage = Stage::start().await;

    for line in ["create s3://b/x", "create s3://b/x --keep 7", "follow s3://b/x"] {
        let mut command = stage.command(line);
        command.env_remove("XCRON_BACKUP_KEY_FILE");
        let output = tokio::task::block_in_place(|| command.output()).expect("the program is built");

        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && said.contains("needs a key"),
            "{said}"
        );
    }
    assert_eq!(stage.bucket.lock().calls, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_that_was_stored_counts_whatever_the_store_has_answered() {
    let stage = Stage::start().await;
    for fault in [
        Fault::FailsAfterStoring(500),
        Fault::FailsAfterStoring(400),
        Fault::ConflictsOnce,
    ] {
        stage.reset(fault);
        let text = stage.ends("create s3://b/x", &[], 0, "saved");
        assert!(!text.contains("warning"), "{text}");
        stage.ends("verify s3://b/x", &[], 0, "verified");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_conditional_writes_takes_a_backup() {
    let stage = Stage::start().await;
    for status in [400, 501] {
        stage.reset(Fault::LacksConditions(status));
        stage.ends("create s3://b/x", &[], 0, "AWS_CONDITIONAL_PUT=disabled");
        stage.ends("verify s3://b/x", &[], 0, "verified");
    }
    let disabled = [("AWS_CONDITIONAL_PUT", "disabled")];
    assert!(!stage.ends("create s3://b/y", &disabled, 0, "saved").contains("warning"));
    stage.ends("create s3://b/y", &disabled, 4, "already contains a backup");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_manifest_of_another_backup_is_not_written_over() {
    let stage = Stage::start().await;
    for fault in [Fault::IsOvertaken, Fault::IsOvertakenAndIgnoresConditions] {
        stage.reset(fault);
        stage.ends("create s3://b/x", &[], 1, "another backup");
        assert_eq!(stage.bucket.lock().objects["x/manifest.json"], "other");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_as_typed_and_backups_under_encoded_keys_are_read_and_rotated() {
    let stage = Stage::start().await;
    let (typed, encoded) = ("büro~[1]+%41/", "b%C3%BCro%7E%5B1%5D+%2541/");
    let create = format!("create s3://b/{typed} --keep 1");
    let text = stage.ends(&create, &[], 0, "saved");
    assert!(stage.all_keys_begin_with(typed));
    let first = text
        .lines()
        .find_map(|line| line.strip_prefix("location "))
        .expect("named");
    // Where 0.1.0 has put it.
    let objects = std::mem::take(&mut stage.bucket.lock().objects).into_iter();
    stage.bucket.lock().objects = objects
        .map(|(key, object)| (key.replace(typed, encoded), object))
        .collect();
    stage.ends(&format!("verify {first}"), &[], 0, "verified");
    stage.ends(&format!("create {first}"), &[], 4, "already contains a backup");
    stage.ends(&create, &[], 0, &format!("removed {first}"));
    assert!(stage.all_keys_begin_with(typed));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mistake_is_named() {
    let stage = Stage::start().await;
    stage.ends("verify s3://b/x", &[], 3, "has no manifest.json");
    stage.ends("verify s3://typo/x", &[], 3, "there is no bucket typo");
    stage.ends("create s3://typo/x", &[], 1, "there is no bucket typo");
    for (name, value) in [
        ("AWS_ENDPOINT", &stage.endpoint["http://".len()..]),
        ("AWS_ACCESS_KEY_ID", "madeup\n"),
    ] {
        stage.ends(
            "verify s3://b/x",
            &[(name, value)],
            1,
            &format!("{name} cannot be used"),
        );
    }
    stage.reset(Fault::DeniesAll);
    stage.ends("create s3://b/x", &[], 1, "s3:ListBucket");
    assert!(
        !stage
            .ends("verify s3://b/x", &[], 1, "AccessDenied: No.")
            .contains("session-token")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bucket_with_object_lock_takes_a_backup() {
    let stage = Stage::start().await;
    stage.reset(Fault::NeedsChecksums);
    stage.ends("probe s3://b/x", &[], 0, "");
    stage.ends("create s3://b/x", &[], 0, "saved");
    stage.ends("verify s3://b/x", &[], 0, "verified");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_backup_is_read_without_the_permission_to_list() {
    let stage = Stage::start().await;
    stage.ends("create s3://b/x", &[], 0, "saved");
    stage.bucket.lock().fault = Fault::DeniesListing;
    stage.ends("verify s3://b/x", &[], 0, "verified");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_refuses_temporary_credentials_and_leaves_nothing() {
    let stage = Stage::start().await;
    stage.ends("probe s3://b/x", &[("AWS_SESSION_TOKEN", "madeup")], 1, "temporary");
    stage.ends("probe s3://b/x", &[], 0, "");
    assert!(stage.bucket.lock().objects.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_base_that_cannot_be_read_back_is_in_the_health_report() {
    let stage = Stage::start().await;
    stage.reset(Fault::DamagesParts);
    let _follower = Follower::spawn(stage.command("follow s3://b/x"));
    health_shows(&stage.node, "cannot be read back", true).await;
    stage.ends("verify s3://b/x", &[], 3, "manifest.json");
}
