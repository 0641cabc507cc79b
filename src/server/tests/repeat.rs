//! A create that is sent again after its due time. The first answer may have been lost, so the stored task decides the
//! answer.

use super::*;
use xcron_core::task::testing::{once, task, view};

const PAST_SECONDS: u64 = NOW_SECONDS - 1;

fn stored(url: &str) -> TaskView {
    let at_ms = PAST_SECONDS * 1_000;
    let mut stored = task("t-1", once(at_ms, url));
    stored.definition.callback.body = br#"{"n":1}"#.to_vec();
    view(stored, at_ms)
}

fn late(changes: &[(&str, Value)]) -> String {
    let past = [("/type", json!(2)), ("/format", json!(PAST_SECONDS))];
    good_but(&[&past, changes].concat())
}

async fn answer(tasks: FakeTasks, body: String) -> Answer {
    post(&app_with(tasks).0, "createTask", body).await
}

#[tokio::test]
async fn a_late_repetition_is_answered_as_the_create_was() {
    let tasks = has(stored("http://127.0.0.1:9/hook"));
    let seen = tasks.seen.clone();
    let answer = answer(tasks, late(&[("/task_id", json!("t-1"))])).await;
    assert_eq!(
        (answer.code(), answer.json()["data"].clone()),
        (0, json!({"task_id": "t-1"}))
    );
    assert!(seen.written.lock().is_empty(), "nothing is stored again");
}

#[tokio::test]
async fn another_create_in_the_past_is_1002() {
    let id = ("/task_id", json!("t-1"));
    let stored = || stored("http://127.0.0.1:9/hook");
    assert_eq!(
        answer(FakeTasks::default(), late(std::slice::from_ref(&id)))
            .await
            .code(),
        1002,
        "not there"
    );
    let other = [id.clone(), ("/callback/body/n", json!(2))];
    assert_eq!(answer(has(stored()), late(&other)).await.code(), 1002, "another task");
    assert_eq!(answer(has(stored()), late(&[])).await.code(), 1002, "without a task_id");
    let no_url = [id.clone(), ("/callback/url", json!("mailto:a"))];
    assert_eq!(
        answer(has(stored()), late(&no_url)).await.code(),
        1002,
        "reported first, as always"
    );
    let no_id = [("/task_id", json!("t 1"))];
    assert_eq!(
        answer(has(stored()), late(&no_id)).await.code(),
        1002,
        "reported first, as always"
    );
}

#[tokio::test]
async fn a_late_repetition_is_unknown_if_the_task_cannot_be_read() {
    let answer = answer(unavailable(), late(&[("/task_id", json!("t-1"))])).await;
    assert_eq!(answer.code(), 1004);
    assert!(answer.message().contains("no leader"), "{}", answer.message());
}
