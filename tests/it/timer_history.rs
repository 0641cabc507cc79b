//! A stated `history` keeps a finished timer, as the proof that it ran.

use serde_json::{Value, json};
use xcron_types::timers::key_label;

use crate::failures::Setup;
use crate::harness::eventually;

/// Creates a timer whose id is also its key.
async fn timer(setup: &Setup, id: &str, history: Value) {
    let label = key_label(id);
    let task = json!({
        "labels": {label.name: label.value},
        "schedule": {"after": "30m"},
        "callback": {"url": setup.sink.url("/remark/")},
        "history": history,
    });
    setup.put(&format!("tasks/{id}"), task).await;
}

async fn await_removal(setup: &Setup, id: &str) {
    eventually("the timer is removed", async || {
        let response = setup.get(&format!("/v1/tasks/{id}")).await;
        response.contains("task_not_found").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_timer_is_found_with_its_outcome_until_its_history_ends() {
    let setup = Setup::new().await;
    timer(&setup, "order-7", json!({"for": "90d"})).await;
    timer(&setup, "plain", Value::Null).await;
    setup.advance("1h");

    setup.advance("89d");
    await_removal(&setup, "plain").await;
    setup.types("task list --timer order-7", 0, "order-7");
    setup.types("task history order-7 --responses", 0, "nothing to do");
    assert!(setup.get("/search?q=order-").await.contains("order-7"));

    setup.advance("1d");
    await_removal(&setup, "order-7").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stated_week_counts_although_it_is_the_default() {
    let setup = Setup::new().await;
    timer(&setup, "order-7", json!({"for": "7d"})).await;
    timer(&setup, "plain", Value::Null).await;
    setup.types("task update order-7 --name edited", 0, "");
    setup.advance("1h");

    setup.advance("6d");
    await_removal(&setup, "plain").await;
    let task = setup.get("/v1/tasks/order-7").await;
    assert!(task.contains(r#""for":"7d""#), "{task}");

    setup.advance("1d");
    await_removal(&setup, "order-7").await;
}
