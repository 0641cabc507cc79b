//! Tests of the receiver: signatures, duplicates and fencing.

use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;

use super::*;

const DUE: &str = "2027-01-01T00:00:00Z";

fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
    pairs
        .iter()
        .map(|(name, value)| (http::HeaderName::from_static(name), value.parse().expect("a value")))
        .collect()
}

/// Passes a callback to the receiver, and returns the response's status. `None` if the handler does not finish at
/// once.
fn send(receiver: &Receiver, id: &str, generation: &str, handle: impl AsyncFn() -> Result<(), ()>) -> Option<u16> {
    let headers = headers(&[
        (webhook::ID, id),
        (webhook::TASK_ID, "t"),
        (webhook::DUE, DUE),
        (webhook::GENERATION, generation),
    ]);
    let response = receiver.receive(&headers, Bytes::new(), SystemTime::UNIX_EPOCH, |_| handle());
    Some(response.now_or_never()?.status().as_u16())
}

#[test]
fn a_run_is_handled_until_it_has_succeeded() {
    let (receiver, calls) = (Receiver::unsigned(), AtomicUsize::new(0));
    assert_eq!(send(&receiver, "a", "1", std::future::pending), None);
    let second_succeeds = async || (calls.fetch_add(1, Ordering::Relaxed) > 0).then_some(()).ok_or(());
    assert_eq!(
        [(); 3].map(|()| send(&receiver, "a", "1", second_succeeds)),
        [Some(500), Some(200), Some(200)]
    );
    assert_eq!(calls.into_inner(), 2);
}

#[test]
fn a_replay_with_a_higher_generation_blocks_no_later_run() {
    let receiver = Receiver::unsigned();
    let statuses =
        [("a", "1"), ("a", "99"), ("b", "1")].map(|(id, generation)| send(&receiver, id, generation, || ready(Ok(()))));
    assert_eq!(statuses, [Some(200); 3]);
}

#[test]
fn a_run_in_progress_and_a_replaced_node_are_refused() {
    let receiver = Receiver::unsigned();
    let others = async || {
        let statuses =
            [("a", "2"), ("b", "1")].map(|(id, generation)| send(&receiver, id, generation, || ready(Ok(()))));
        assert_eq!(statuses, [Some(409); 2]);
        Ok(())
    };
    assert_eq!(send(&receiver, "a", "2", others), Some(200));
}

#[test]
fn an_unsigned_callback_reaches_no_handler() {
    let receiver = Receiver::new(SigningSecret::parse("whsec_AAAA"));
    assert_eq!(send(&receiver, "a", "1", async || unreachable!()), Some(401));
}

#[test]
fn a_test_call_reaches_a_handler_only_on_request_and_is_not_remembered() {
    let (id, receiver) = (webhook::TEST_ID_PREFIX, Receiver::unsigned());
    assert_eq!(send(&receiver, id, "9", async || unreachable!()), Some(200));
    let receiver = receiver.with_test_calls();
    assert_eq!(send(&receiver, id, "9", || ready(Ok(()))), Some(200));
    assert_eq!(send(&receiver, id, "9", || ready(Err(()))), Some(500));
    assert_eq!(send(&receiver, "a", "1", || ready(Ok(()))), Some(200));
}

#[tokio::test]
async fn the_unsigned_test_header_alone_is_refused() {
    let (receiver, headers) = (
        Receiver::unsigned(),
        headers(&[(webhook::BATCH, "0"), (webhook::TEST, "true")]),
    );
    let response = receiver.receive(&headers, "[]".into(), SystemTime::UNIX_EPOCH, |_| ready(Err(())));
    assert_eq!(response.await.status(), 400);
}

#[tokio::test]
async fn a_batch_lists_its_failed_runs() {
    let run = |id| json!({"id": id, "task": id, "due": DUE, "attempt": 1, "generation": 1, "body": id});
    let (headers, body) = (
        headers(&[(webhook::BATCH, "2")]),
        json!([run("a"), run("b")]).to_string(),
    );
    let handle = |run: ReceivedRun| ready((run.body == r#""a""#).then_some(()).ok_or(()));
    let response = Receiver::unsigned()
        .receive(&headers, body.into(), SystemTime::UNIX_EPOCH, handle)
        .await;
    assert_eq!(response.body(), r#"{"failed":["b"]}"#);
}
