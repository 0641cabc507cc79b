//! A receiver that says it is busy costs its runs no attempts, and is reported only when they are overdue.

use hyper::Method;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::flows::call;
use crate::harness::eventually;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;

struct BusyShop {
    node: Node,
    sink: Sink,
    _place: Place,
}

impl BusyShop {
    /// Creates the task `order`, which has one attempt and the given further fields.
    async fn with_order(mut task: Value) -> Self {
        let sink = Sink::start().await;
        let place = Place::new();
        let node = place.node().start().await;

        task["flow"] = json!("timers-0123456789abcdef:release");
        task["retry"] = json!("none");
        task["schedule"] = json!({"after": "0s"});
        task["callback"] = json!({"url": sink.url("/busy/")});
        call(&mut node.client(), Method::PUT, "/v1/tasks/order", task).await;
        Self {
            node,
            sink,
            _place: place,
        }
    }

    async fn get(&self, path: &str) -> Value {
        call(&mut self.node.client(), Method::GET, path, json!({})).await
    }

    async fn outcome(&self) -> Value {
        eventually("the run ends", async || {
            self.get("/v1/tasks/order").await["outcomes"].get(0).cloned()
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_response_uses_up_no_attempt() {
    let shop = BusyShop::with_order(json!({})).await;
    shop.sink.wait_for("order", 4).await;
    shop.sink.release();

    let outcome = shop.outcome().await;
    assert_eq!(
        json!([outcome["verdict"], outcome["attempts"]]),
        json!(["delivered", 1])
    );

    let declined = shop.node.client().count("xcron_busy_responses_total").await;
    assert_eq!(json!(declined), json!(shop.sink.count() - 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_receiver_is_not_failing() {
    let shop = BusyShop::with_order(json!({})).await;
    shop.sink.wait_for("order", 4).await;

    let activity = eventually("the flow is listed", async || {
        let listed = shop.get("/v1/flows?activity=true").await;
        listed.pointer("/flows/0/activity").cloned()
    })
    .await;
    assert_eq!(
        json!([activity["failing"], activity["breaker"]]),
        json!([false, "closed"])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_whose_receiver_stays_busy_becomes_overdue() {
    let shop = BusyShop::with_order(json!({"overdue_after": "1s"})).await;
    eventually("the report names the task", async || {
        shop.get("/v1/health")
            .await
            .to_string()
            .contains(r#""order""#)
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_reaches_a_run_that_waits_for_a_busy_receiver() {
    let shop = BusyShop::with_order(json!({})).await;
    shop.sink.wait_for("order", 4).await;

    let patch = json!({"callback": {"url": shop.sink.url("/ok/")}});
    call(&mut shop.node.client(), Method::PATCH, "/v1/tasks/order", patch).await;
    assert_eq!(shop.outcome().await["verdict"], "delivered");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_at_most_once_run_is_not_sent_again() {
    let shop = BusyShop::with_order(json!({"delivery": "at_most_once"})).await;
    assert_eq!(shop.outcome().await["reason"], "http_429");
    assert_eq!(shop.sink.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_advance_of_the_test_clock_ends_with_one_attempt_if_the_receiver_stays_busy() {
    let setup = Setup::new().await;
    setup.task("order", json!({"after": "1m"}), "/busy/").await;

    let printed = setup.types("clock advance --by 2m", 0, "");
    assert!(setup.sink.count() > 10);
    assert_eq!(printed.matches("order").count(), 1, "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn on_the_test_clock_each_retry_of_a_busy_run_is_one_request() {
    let setup = Setup::new().await;
    let task =
        json!({"schedule": {"after": "1m"}, "retry": "persistent", "callback": {"url": setup.sink.url("/busy/")}});
    setup.put("tasks/order", task).await;
    setup.advance("1m");
    let before = setup.sink.count();

    setup.advance("10s");
    assert!((1..10).contains(&(setup.sink.count() - before)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explanation_says_that_the_application_is_busy() {
    let shop = BusyShop::with_order(json!({})).await;
    eventually("the explanation names the cause", async || {
        let explanation = shop.get("/v1/tasks/order/explain").await.to_string();
        explanation.contains("The application is busy").then_some(())
    })
    .await;
}
