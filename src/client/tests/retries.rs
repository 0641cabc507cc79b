//! Retries, failover and idempotency keys.

use std::time::Duration;

use tokio::time::Instant;

use crate::tests::{Script, Step, WRITTEN, ok, reject, respond};
use crate::{Client, Error};
use xcron_types::fires::RedriveRequest;
use xcron_types::problem::Code;

const KEY: &str = "idempotency-key";

#[tokio::test(start_paused = true)]
async fn a_write_keeps_its_key_over_failover_and_retries() {
    let script = Script::new([Step::Interrupt, reject(Code::Unknown, &[]), Step::Hang, ok(WRITTEN)]);
    script
        .client()
        .tasks()
        .run("a")
        .await
        .expect("the fourth attempt succeeds");
    let keys = script.headers(KEY);
    assert_eq!(script.hosts(), "abab");
    assert!(keys[0].is_some() && keys.iter().all(|key| *key == keys[0]), "{keys:?}");
}

#[tokio::test]
async fn each_write_has_its_own_key_and_a_read_has_none() {
    let script = Script::new([ok(WRITTEN), ok(WRITTEN), ok(WRITTEN), ok("{}")]);
    let client = script.client();
    client.tasks().run("a").await.expect("done");
    client.tasks().run("a").await.expect("done");
    client.tasks().run("a").idempotency_key("mine").await.expect("done");
    client.tasks().get("a").raw().await.expect("done");
    let keys = script.headers(KEY);
    assert_ne!(keys[0], keys[1]);
    assert_eq!(keys[2..], [Some("mine".to_owned()), None]);
}

#[tokio::test]
async fn the_client_stays_with_the_endpoint_that_works() {
    let script = Script::new([Step::Refuse, ok(WRITTEN), ok(WRITTEN)]);
    let client = script.builder(&["a", "b"]).retries(0).build().expect("valid");
    client.tasks().run("a").await.expect("done");
    client.clone().tasks().run("a").await.expect("done");
    assert_eq!(script.hosts(), "abb");
}

#[tokio::test(start_paused = true)]
async fn an_unsafe_request_is_never_repeated_after_a_node_may_have_seen_it() {
    for step in [
        Step::Interrupt,
        Step::Hang,
        reject(Code::Unknown, &[]),
        respond(502, &[], &["<html>"]),
    ] {
        let script = Script::new([step]);
        let error = script.client().revoke_token("ci").await.expect_err("no response");
        assert!(matches!(error, Error::Unknown { .. }), "{error:?}");
        assert_eq!(script.hosts(), "a");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unsafe_request_is_repeated_while_it_had_no_effect() {
    let script = Script::new([Step::Refuse, reject(Code::Unavailable, &[]), ok(r#"{"revoked":true}"#)]);
    assert!(script.client().revoke_token("ci").await.expect("done").revoked);
    assert_eq!(script.hosts(), "aba");
}

#[tokio::test]
async fn a_write_without_a_key_is_not_repeated() {
    let script = Script::new([Step::Interrupt]);
    let client = script
        .builder(&["a", "b"])
        .no_idempotency_keys()
        .build()
        .expect("valid");
    let error = client.tasks().run("a").await.expect_err("interrupted");
    assert!(
        matches!(
            error,
            Error::Unknown {
                idempotency_key: None,
                ..
            }
        ),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_redrive_by_filter_is_not_repeated() {
    let script = Script::new([Step::Interrupt]);
    let result = script.client().redrive(&RedriveRequest::default()).await;
    assert!(matches!(result, Err(Error::Unknown { .. })), "{result:?}");
}

#[tokio::test]
async fn a_later_rejection_does_not_hide_an_unknown_outcome() {
    let script = Script::new([Step::Interrupt, reject(Code::Finished, &[])]);
    let error = script.client().tasks().run("a").await.expect_err("rejected");
    let Error::Unknown {
        idempotency_key,
        source,
    } = error
    else {
        panic!("{error:?}");
    };
    assert_eq!(idempotency_key, script.headers(KEY)[0]);
    assert_eq!(source.code(), Some(&Code::Finished));
}

#[tokio::test]
async fn a_final_rejection_is_returned_at_once() {
    let script = Script::new([reject(Code::TaskNotFound, &[])]);
    let error = script.client().tasks().run("a").await.expect_err("rejected");
    assert_eq!(
        (error.code(), error.to_string()),
        (Some(&Code::TaskNotFound), "why".to_owned())
    );
}

#[tokio::test(start_paused = true)]
async fn retries_end_after_each_endpoint_and_the_configured_number() {
    let script = Script::new(std::iter::repeat_with(|| Step::Refuse).take(9));
    let client = script.builder(&["a", "b", "c"]).retries(2).build().expect("valid");
    let error = client.tasks().run("a").await.expect_err("unreachable");
    assert!(matches!(error, Error::NotSent { .. }), "{error:?}");
    assert_eq!(script.hosts(), "abcab");
}

#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "the time is virtual")]
async fn retry_after_is_obeyed_on_the_same_node() {
    let script = Script::new([reject(Code::TooManyRequests, &[("retry-after", "7")]), ok(WRITTEN)]);
    let start = Instant::now();
    script.client().tasks().run("a").await.expect("done");
    assert_eq!((start.elapsed().as_secs(), script.hosts()), (7, "aa".to_owned()));
}

#[tokio::test]
async fn a_long_retry_after_is_left_to_the_caller() {
    let script = Script::new([reject(Code::QuotaExceeded, &[("retry-after", "3600")])]);
    let error = script.client().tasks().run("a").await.expect_err("throttled");
    let hour = Some(Duration::from_hours(1));
    assert!(
        matches!(error, Error::Rejected { retry_after, .. } if retry_after == hour),
        "{error:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_read_that_times_out_has_no_unknown_outcome() {
    let script = Script::new([Step::Hang, Step::Stall]);
    let client = script.builder(&["a", "b"]).retries(0).build().expect("valid");
    let error = client.tasks().get("a").await.expect_err("timed out");
    assert!(matches!(error, Error::NoResponse { .. }), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn a_request_about_one_node_does_not_fail_over() {
    let script = Script::new([Step::Refuse, ok(r#"{"moved_ms":1}"#)]);
    script.client().accept_clock().await.expect("done");
    assert_eq!(script.hosts(), "aa");
}

#[test]
fn an_in_process_client_needs_no_runtime_and_sends_each_request_once() {
    let script = Script::new([reject(Code::Unavailable, &[])]);
    let request = Client::with_transport(script.clone()).tasks().run("a");
    let result = futures_util::FutureExt::now_or_never(request.into_future()).expect("it never waits");
    assert_eq!(result.expect_err("rejected").code(), Some(&Code::Unavailable));
    assert_eq!(
        (script.urls(), script.headers(KEY)),
        (vec!["/v1/tasks/a/run".to_owned()], vec![None])
    );
}
