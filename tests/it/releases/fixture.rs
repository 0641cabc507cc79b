//! The stored data of a release (`tests/releases`), unpacked, and the answers that the release gave for it.

use std::path::{Path, PathBuf};
use std::process::Command;

use bytes::Bytes;
use hyper::Method;
use serde_json::{Map, Value, json};

use crate::clock::{WrongClock, becomes_ready};
use crate::harness::client::Client;
use crate::harness::command::xcron;
use crate::harness::node::{Launch, Node, Place};
use crate::harness::{eventually, namespace, wall_secs};
use crate::worker::fixture::Worker;

/// Fields that are different in each answer, or texts for people.
const NOT_COMPARED: [&str; 4] = ["uuid", "message", "detail", "title"];

/// Values that d25d430 and 0742030 show differently, as the changelog says: a verdict, and the rounded `format` of one task.
const CHANGED: [(&str, &str); 2] = [
    (r#""verdict": "skipped_misfire""#, r#""verdict": "skipped""#),
    (r#""format": "2114380800""#, r#""format": "2114380801""#),
];

pub fn stored(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("tests/releases")
        .join(name)
}

pub fn unpack(archive: &Path, folder: &Path) {
    let mut tar = Command::new("tar");
    tar.arg("xzf").arg(archive).args(["--no-same-owner", "-C"]).arg(folder);
    assert!(tar.status().expect("the program tar is there").success());
}

fn read_compressed(file: &Path) -> String {
    let output = Command::new("gzip").arg("-dc").arg(file).output();
    let output = output.expect("the program gzip is there");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

pub struct Fixture {
    /// The commit of the release, which names its folder.
    pub release: String,
    pub place: Place,
    pub saved: Value,
    /// It shows the time at which the data was written, so nothing in it comes due or expires as the years pass.
    pub clock: WrongClock,
    /// How far `clock` is ahead of the machine's clock.
    clock_offset_secs: i64,
}

impl Fixture {
    /// Reads `NAME.json.gz`. `None` unless the caller is `test` in a network of its own, where the stored addresses are free.
    pub fn new(test: &str, name: &str) -> Option<Self> {
        let (test, needs) = (
            format!("releases::{test}"),
            "needs user and network namespaces (unshare -rn), and ip",
        );
        if !namespace::is_inside(&["--map-root-user", "--net"], &test, needs) {
            return None;
        }
        let text = read_compressed(&stored(&format!("{name}.json.gz")));
        let text = CHANGED.iter().fold(text, |text, (old, new)| text.replace(old, new));
        let (mut saved, place): (Value, _) = (serde_json::from_str(&text).expect("JSON"), Place::new());
        let release = name.split('/').next().expect("a release").to_owned();
        let has_keys = stored(&format!("{release}/keys.tar.gz")).exists();
        if has_keys {
            normalize(&mut saved, name);
        }
        let written: jiff::Timestamp = text_of(&saved["written_at"]).parse().expect("an instant");
        let clock = WrongClock::new(&place, &test)?;
        let clock_offset_secs = written.as_second() + 10 - wall_secs().cast_signed();
        clock.set(clock_offset_secs);
        let fixture = Self {
            release,
            place,
            saved,
            clock,
            clock_offset_secs,
        };
        if has_keys {
            fixture.unpack("keys");
        }
        Some(fixture)
    }

    /// Moves the clock forward. A running node holds its runs if its jumps add up to over five minutes.
    pub fn advance_clock(&mut self, secs: i64) {
        self.clock_offset_secs += secs;
        self.clock.set(self.clock_offset_secs);
    }

    /// The path of one of the release's files.
    pub fn file(&self, name: &str) -> PathBuf {
        stored(&self.release).join(name)
    }

    /// Unpacks the release's `NAME.tar.gz`.
    pub fn unpack(&self, name: &str) {
        unpack(&self.file(&format!("{name}.tar.gz")), &self.place.path(""));
    }

    /// Verifies the backup in `NAME.tar.gz`, and restores it for the first node.
    pub fn restore(&self, name: &str) {
        self.unpack(name);
        let (backup, data) = (self.place.path(name), self.place.path("n1"));
        self.run(&format!("backup verify {}", backup.display()));
        self.run(&format!(
            "backup restore {} --data {}",
            backup.display(),
            data.display()
        ));
    }

    /// Runs a command that must succeed, on the fixture's clock. Returns its output.
    pub fn run(&self, line: &str) -> String {
        let home = self.place.path("").display().to_string();
        let mut variables = self.variables();
        variables.push(("HOME", &home));

        let (code, output, errors) = xcron(line, &variables);
        assert_eq!(code, 0, "{line}: {output}{errors}");
        output
    }

    /// The fixture's clock, and the secrets to which its apply file and its worker's file refer.
    fn variables(&self) -> Vec<(&str, &str)> {
        let secrets = [
            ("CLEARING_TOKEN", "made-up-apply-token"),
            ("LEDGER_PASSWORD", "made-up-password"),
        ];
        [self.clock.variables(), secrets].concat()
    }

    fn texts(&self, field: &str) -> Vec<&str> {
        let list = self.saved[field].as_array().expect("a list");
        list.iter().map(text_of).collect()
    }

    pub fn secret(&self) -> String {
        let shared = Some(self.place.path("secret")).filter(|path| path.exists());
        let path = shared.unwrap_or_else(|| self.place.path("n1/secret"));
        path.display().to_string()
    }

    /// The nodes with their old command lines.
    pub fn launches(&self) -> Vec<Launch> {
        let addresses = self.texts("addresses");
        let launch = |(number, address): (usize, &&str)| {
            let (data, log) = (format!("n{number}"), format!("n{number}.log"));
            let launch = Launch::new(&self.place.path(&data), &self.place.path(&log));
            let launch = launch.listen(format!("{address}:8000").parse().expect("an address"));
            let mut launch = self.texts("flags").into_iter().fold(launch, Launch::argument);
            let header_keys = self.place.path("header-keys");
            if header_keys.exists() {
                launch = (launch.set_text("secret_file", &self.secret()))
                    .set_text("header_key_file", &header_keys.display().to_string());
            }
            let others = addresses.iter().filter(|other| *other != address);
            let others: Vec<_> = others.map(|other| format!("{other}:8100")).collect();
            if others.is_empty() {
                return self.clock.before(launch);
            }
            let has_names = !["d25d430", "0742030", "7924237"].contains(&self.release.as_str());
            if has_names && self.release != "359c0a0" {
                launch = launch.set_text("zone", ["a", "b", "c"][number - 1]);
            }
            if has_names {
                launch = launch.set_text("name", &format!("node-{number}"));
            }
            (self.clock.before(launch))
                .set_text("peer_listen", &format!("{address}:8100"))
                .set_text("secret_file", &self.secret())
                .set_text("join", &others.join(","))
        };
        (1..).zip(&addresses).map(launch).collect()
    }

    /// Starts all nodes, and waits until they are ready.
    pub async fn start(&self) -> Vec<Node> {
        let mut nodes: Vec<Node> = self.launches().iter().map(Launch::spawn).collect();
        for node in &mut nodes {
            node.ready().await.unwrap_or_else(|ended| panic!("{ended}"));
            becomes_ready(&mut node.client()).await;
        }
        nodes
    }

    /// Starts the one node into which a backup was restored, and ends the hold on its runs.
    pub async fn start_restored(&mut self) -> Node {
        let node = self.start_on_hold().await;
        end_hold(&node).await;
        node
    }

    /// Starts the one node into which a backup was restored. It sends neither callbacks nor alerts yet.
    pub async fn start_on_hold(&mut self) -> Node {
        self.saved["addresses"].as_array_mut().expect("a list").truncate(1);
        self.start().await.remove(0)
    }

    /// Starts a worker on the fixture's clock, with the variables that the release's worker had.
    pub fn start_worker(&self, file: &str) -> Worker {
        Worker::start_with(&self.place, file, &self.variables())
    }

    /// Checks that the node gives the saved answers, and knows the saved tokens.
    pub async fn is_answered_by(&self, node: &Node) {
        let answers = self.saved["answers"].as_object().expect("answers by path");
        assert!(answers.len() > 20);
        let mut wrong = Vec::new();
        for (path, saved) in answers {
            // The tasks of a namespace are counted in the background, and `overdue_after` begins anew at a restore. While
            // leaders move, a count may be right and then wrong again, so the response with the right counts is compared.
            let found = eventually(&format!("{path} has the saved counts"), async || {
                let found = answer(&mut node.client(), path).await;
                let is_counted = |field| saved[1].get(field).is_none_or(|count| found[1][field] == *count);
                (is_counted("pending") && is_counted("overdue")).then_some(found)
            })
            .await;
            differences(path, saved, &found, &mut wrong);
        }
        for (name, token) in self.saved["tokens"].as_object().into_iter().flatten() {
            let mut client = node.client().with_token(text_of(&token[0]));
            let found = answer(&mut client, "/v1/whoami").await;
            differences(name, &json!([token[1], token[2]]), &found, &mut wrong);
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

pub async fn end_hold(node: &Node) {
    eventually("firing resumes", async || {
        let mut client = node.client();
        let reply = client.request(Method::POST, "/v1/cluster/resume-firing", "").await;
        reply.ok().filter(|reply| reply.status.is_success())
    })
    .await;
}

/// Gives the saved answers of 7924237 and later releases the form of the earlier ones. An answer may begin with the days for which it holds,
/// and `written_at` may be when the writing began.
fn normalize(saved: &mut Value, name: &str) {
    // Writing a whole node took up to 185 s. After ten minutes its alerts come due, and would change the answers.
    let is_whole_node = name.contains("/one-") || name.contains("/three-");
    let elapsed_secs = if is_whole_node { 200 } else { 600 };

    let ended = jiff::Timestamp::from_second(saved["written_at"].as_i64().expect("seconds") + elapsed_secs);
    saved["written_at"] = ended.expect("an instant").to_string().into();
    saved["flags"] = json!([
        "--groups=4",
        "--retention-secs=316224000",
        "--failed-retention-secs=316224000"
    ]);
    for answer in saved["answers"].as_object_mut().into_iter().flat_map(Map::values_mut) {
        if let Some([_days, status, body]) = answer.as_array().map(Vec::as_slice) {
            *answer = json!([status, body]);
        }
    }
}

pub fn text_of(value: &Value) -> &str {
    value.as_str().expect("a text")
}

/// The status and the body of the first answer that is definite. After a start, leaders are still being elected.
pub async fn answer(client: &mut Client, path: &str) -> Value {
    eventually(path, async || {
        let reply = client.request(Method::GET, path, Bytes::new()).await.ok()?;
        let body: Value = serde_json::from_slice(&reply.body).expect("JSON");
        (reply.status.as_u16() != 503 && body["code"] != 1004).then(|| json!([reply.status.as_u16(), body]))
    })
    .await
}

/// Notes each saved value that is not found. Added fields are no difference, nor is the address that explains a kind of problem.
pub fn differences(at: &str, saved: &Value, found: &Value, wrong: &mut Vec<String>) {
    match (saved, found) {
        (Value::Object(fields), Value::Object(others)) => {
            let is_skipped = |name: &str| match name {
                "type" => fields.contains_key("title"),
                // It grows while the run is open.
                "duration_ms" => saved["status"] == "running" || saved["status"] == "retrying",
                // A cancelled job counts as `stopping` for ten minutes only. The API no longer has `handler_flows`, which was
                // computed and never stored.
                "stopping" | "handler_flows" => true,
                // A message that is still being retried gets a new one.
                "error" => at.starts_with("/v1/alerts/") || at.starts_with("/v1/channels"),
                _ => NOT_COMPARED.contains(&name),
            };
            for (name, value) in fields.iter().filter(|(name, _)| !is_skipped(name)) {
                match others.get(name) {
                    Some(other) => differences(&format!("{at}.{name}"), value, other, wrong),
                    None => wrong.push(format!("{at}.{name} is missing")),
                }
            }
        }
        (Value::Array(items), Value::Array(others)) if items.len() == others.len() => {
            for (index, (item, other)) in items.iter().zip(others).enumerate() {
                differences(&format!("{at}[{index}]"), item, other, wrong);
            }
        }
        _ if saved == found => {}
        _ => wrong.push(format!("{at}: {saved} has become {found}")),
    }
}
