//! When tokens are fetched, how they are asked for, and what a wrong answer means.

use std::convert::Infallible;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::*;
use crate::deliver::capture_tests::{exchanged, keeping, parts};
use crate::deliver::connection_tests::MovedClock;
use crate::deliver::hostile_target::HostileTarget;
use crate::deliver::tests::{attempt, delivered, secret, sent, status, unsent};
use crate::deliver::{DeliverOptions, Delivered, HttpDeliver};
use crate::target_rules::TargetRules;
use xcron_runtime::entropy::SystemEntropy;

const GOOD: &str = r#"{"access_token":"token-#","token_type":"bearer","expires_in":3600}"#;

/// `Authorization` and body of a request for a token.
type TokenRequest = (Option<String>, String);

/// A target, its token endpoint, and a client whose clock the test moves.
struct Scene {
    target: HostileTarget,
    asked: Arc<Mutex<Vec<TokenRequest>>>,
    clock: Arc<MovedClock>,
    deliver: HttpDeliver,
}

impl Scene {
    /// In `answer`, `#` stands for the number of the request. `more` has further lines of the table `oauth2`.
    async fn new(code: u16, answer: &str, more: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = listener.local_addr().expect("bound");
        let asked = Arc::new(Mutex::new(Vec::new()));
        let (all, answer) = (asked.clone(), answer.to_owned());
        let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let (all, answer) = (all.clone(), answer.clone());
            async move {
                let (head, body) = request.into_parts();
                assert_eq!(head.headers[CONTENT_TYPE], "application/x-www-form-urlencoded");
                let body = body.collect().await.expect("a body").to_bytes();
                let basic = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
                let mut all = all.lock();
                all.push((basic.map(str::to_owned), String::from_utf8_lossy(&body).into_owned()));
                let body = Full::new(Bytes::from(answer.replace('#', &all.len().to_string())));
                Ok::<_, Infallible>(http::Response::builder().status(code).body(body).expect("a status"))
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone()));
            }
        });
        let target = HostileTarget::start().await;
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let text = format!(
            "[[target]]\nurl = '{}'\n[target.oauth2]\ntoken_url = 'http://{endpoint}/token'\nclient_id = 'a:b'\n\
             client_secret = 's3 cret+'\n{more}",
            target.url("")
        );
        std::fs::write(file.path(), text).expect("writable");
        let options = DeliverOptions {
            credentials_file: Some(file.path().to_owned()),
            // No task may call the endpoint.
            targets: TargetRules {
                allows_private: true,
                deny: format!(":{}", endpoint.port()).parse().expect("a port"),
                ..TargetRules::default()
            },
            ..DeliverOptions::default()
        };
        let clock = Arc::new(MovedClock::default());
        let deliver = HttpDeliver::new(&options, secret(), clock.clone(), Arc::new(SystemEntropy::default()));
        Self {
            target,
            asked,
            clock,
            deliver: deliver.expect("the file is right"),
        }
    }

    async fn call(&self, code: u16) -> Delivered {
        delivered(&self.deliver, attempt(self.target.url(&format!("/status/{code}")))).await
    }

    /// The number of the token that a callback has at this time, if the target answers with `code`.
    async fn token_at(&self, ms: u64, code: u16) -> usize {
        self.clock.0.store(ms, Ordering::SeqCst);
        let answer = status(code);
        assert_eq!(self.call(code).await, Delivered::Ended { answer, is_sent: true });
        let seen = self.target.seen().pop().expect("it was called");
        let number = seen
            .header("authorization")
            .and_then(|value| value.strip_prefix("Bearer token-"));
        number.and_then(|number| number.parse().ok()).expect("a token")
    }

    fn tokens(&self) -> Arc<Tokens> {
        let url = Url::parse(&self.target.url("")).expect("a URL");
        let credential = self.deliver.0.credentials.find(&url, "default");
        credential
            .and_then(|found| found.tokens.clone())
            .expect("it has tokens")
    }
}

#[tokio::test]
async fn the_client_names_itself_in_the_header_or_in_the_body() {
    let more = "scope = 'read write'\nparameters = { audience = 'a&b' }\n";
    let form = "grant_type=client_credentials&scope=read+write&audience=a%26b";
    let scene = Scene::new(200, GOOD, more).await;
    assert_eq!(scene.token_at(0, 200).await, 1);
    // "a%3Ab:s3+cret%2B"
    let basic = "Basic YSUzQWI6czMrY3JldCUyQg==".to_owned();
    assert_eq!(*scene.asked.lock(), [(Some(basic), form.to_owned())]);

    let scene = Scene::new(200, GOOD, &format!("{more}auth = 'body'")).await;
    assert_eq!(scene.token_at(0, 200).await, 1);
    let form = format!("{form}&client_id=a%3Ab&client_secret=s3+cret%2B");
    assert_eq!(*scene.asked.lock(), [(None, form)]);
    let shown = format!("{:?}", scene.deliver);
    assert!(!shown.contains("cret%2B") && !shown.contains("token-1"));
}

#[tokio::test]
async fn attempts_at_the_same_time_share_one_request() {
    for code in [200, 500] {
        let scene = Scene::new(code, GOOD, "").await;
        futures_util::future::join_all((0..20).map(|_| scene.call(200))).await;
        assert_eq!(scene.asked.lock().len(), 1);
        assert_eq!(scene.target.seen().len(), if code == 200 { 20 } else { 0 });
    }
}

#[tokio::test]
async fn a_token_is_used_until_shortly_before_it_expires() {
    for (expires_in, used_ms) in [
        ("3600", 3_570_000),
        ("\"10\"", 5_000),
        ("null", 270_000),
        ("1e300", 86_370_000),
    ] {
        let scene = Scene::new(200, &GOOD.replace("3600", expires_in), "").await;
        for (ms, number) in [(0, 1), (used_ms - 1, 1), (used_ms, 2)] {
            assert_eq!(scene.token_at(ms, 200).await, number, "{expires_in} at {ms}");
        }
    }
}

#[tokio::test]
async fn a_401_is_the_answer_of_its_attempt_and_drops_the_token() {
    let scene = Scene::new(200, GOOD, "").await;
    assert_eq!(scene.token_at(0, 403).await, 1);
    assert_eq!(scene.token_at(5_000, 401).await, 1);
    assert_eq!((scene.target.seen().len(), scene.asked.lock().len()), (2, 1));
    assert_eq!(scene.token_at(5_000, 200).await, 2);
}

#[tokio::test]
async fn a_late_401_does_not_drop_a_newer_token() {
    let scene = Scene::new(200, GOOD, "").await;
    let old = scene.tokens().token().await.expect("a token");
    assert_eq!(scene.token_at(4_000_000, 200).await, 2);
    scene.tokens().forget(&old);
    assert_eq!(scene.token_at(4_005_000, 200).await, 2);
}

#[tokio::test]
async fn the_endpoint_is_asked_once_a_second_at_most() {
    let scene = Scene::new(200, GOOD, "").await;
    assert_eq!(scene.token_at(0, 401).await, 1);
    // The pause began later than this timeout, so it ends later on a machine of any speed.
    let (early, tokens) = (sleep(Duration::from_millis(OAUTH_PAUSE_MS / 2)), scene.tokens());
    tokio::select! {
        biased;
        () = early => assert_eq!(scene.asked.lock().len(), 1),
        _ = tokens.token() => panic!("there was no pause"),
    }
    assert_eq!(
        scene.token_at(0, 200).await,
        2,
        "the request goes on without its caller"
    );
}

#[tokio::test]
async fn a_task_with_an_authorization_of_its_own_needs_no_token() {
    let scene = Scene::new(200, GOOD, "").await;
    let mut own = attempt(scene.target.url("/status/401"));
    own.headers = [("authorization".to_owned(), "its own".to_owned())].into();
    assert_eq!(sent(&scene.deliver, own).await, status(401));
    assert_eq!(scene.target.seen()[0].header("authorization"), Some("its own"));
    assert_eq!(scene.asked.lock().len(), 0);
}

#[tokio::test]
async fn without_a_token_nothing_is_sent_and_the_answer_is_not_repeated() {
    let refusal = r#"{"error":"invalid_client","error_description":"hush"}"#;
    for (code, answer, cause, told) in [
        (401, refusal, Cause::TokenRefused, "401 Unauthorized: invalid_client"),
        (400, r#"{"error":"hush"}"#, Cause::TokenRefused, "400"),
        (503, "hush", Cause::TokenFailed, "503"),
        (302, GOOD, Cause::TokenFailed, "302"),
        (200, "<html>hush", Cause::TokenFailed, "access_token"),
        (
            200,
            r#"{"access_token":"hush\r\nx: y"}"#,
            Cause::TokenFailed,
            "access_token",
        ),
        (
            200,
            r#"{"access_token":"hush","token_type":"mac"}"#,
            Cause::TokenFailed,
            "Bearer",
        ),
    ] {
        let scene = Scene::new(code, answer, "").await;
        let tokens = scene.tokens();
        let (ended, fetched) = tokio::join!(scene.call(200), tokens.token());
        assert_eq!(ended, unsent(NoAnswer::Caused(cause)), "{answer}");
        let text = fetched.expect_err("no token").text;
        assert!(text.contains(told) && !text.contains("hush"), "{text}");
        assert_eq!(scene.target.connections(), 0);
    }
}

#[tokio::test]
async fn the_answer_of_the_endpoint_is_bounded() {
    let padded = |bytes: usize| GOOD.to_owned() + &" ".repeat(bytes - GOOD.len());
    let scene = Scene::new(200, &padded(OAUTH_ANSWER_BYTES_MAX), "").await;
    assert_eq!(scene.token_at(0, 200).await, 1);
    for bytes in [OAUTH_ANSWER_BYTES_MAX + 1, 10 * OAUTH_ANSWER_BYTES_MAX] {
        let fetched = Scene::new(200, &padded(bytes), "").await.tokens().token().await;
        let text = fetched.expect_err("too long").text;
        assert!(text.contains("larger than 65536 bytes"), "{text}");
    }
}

#[tokio::test]
async fn an_echoed_token_is_not_kept() {
    let scene = Scene::new(200, GOOD, "").await;
    let extras = keeping(xcron_types::task::Capture::Failures);
    let (body, ..) = parts(
        exchanged(&scene.deliver, attempt(scene.target.url("/echo")), extras)
            .await
            .1,
    );
    assert!(body.contains("authorization: ***\n"), "{body}");
}

#[test]
fn failures_back_off_and_obey_retry_after() {
    let cases = [(0, None), (3, None), (99, None), (0, Some(90_000)), (0, Some(u64::MAX))];
    assert_eq!(
        cases.map(|(failures, asked_ms)| super::backoff(failures, asked_ms).as_secs()),
        [1, 8, 30, 90, 300]
    );
}

#[test]
fn a_token_of_apigee_is_a_bearer_token() {
    let read = super::parse_token_response(
        http::StatusCode::OK,
        br#"{"access_token":"a","token_type":"BearerToken"}"#,
    );
    assert_eq!(read.expect("a token").0, "Bearer a");
}
