//! Tests the server's support for transactional timers: one-shot tasks that an SDK stores in the application's own
//! database transaction.

use hyper::Method;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::flows::call;
use crate::harness::node::Place;
use crate::long::overdue::total;

const ID: &str = "timer-0123456789abcdef0123456789abcdef-0";

/// Starts a node on which the timer with the key `order:7` failed its first attempt 24 minutes ago. Its second and last
/// attempt is due an hour after the first.
async fn stuck_timer() -> Setup {
    let setup = Setup::new().await;
    setup.alert(Value::Null).await;
    let retry = json!({"max_attempts": 2, "initial_delay": "1h", "max_delay": "1h"});
    let task = json!({"name": "order:7", "schedule": {"after": "1m"}, "callback": {"url": setup.sink.url("/fail/")}, "retry": retry});
    setup.put(&format!("tasks/{ID}"), task).await;
    setup.advance("25m");
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stuck_timer_is_reported_by_its_key() {
    let setup = stuck_timer().await;
    setup.is_told("Timer order:7: being retried").await;
    setup.types("check", 1, "overdue: order:7");
    assert!(setup.get("/").await.contains("order:7 is overdue"));
    setup.advance("2h");
    setup.is_told("Timer order:7.").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_finds_a_stuck_timer_by_its_key() {
    assert!(stuck_timer().await.get("/search?q=order:7").await.contains(ID));
}

#[tokio::test(flavor = "multi_thread")]
async fn redrives_of_a_failed_timer_raise_no_new_alert() {
    let setup = stuck_timer().await;
    setup.advance("2h");
    for _ in 0..2 {
        setup.types(&format!("task retry {ID}"), 0, "");
        setup.advance("2h");
    }
    assert_eq!(setup.health().await["open_failures"], 1);
    assert_eq!(setup.reported().await, [1, 0]);
    // One `failed` event is the timer's. The other comes from the helper `reported`, which makes a task fail to flush
    // earlier alerts.
    assert_eq!(total(&setup.sink, "failed"), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_application_may_only_set_the_limits_of_its_own_timers() {
    let place = Place::new();
    let node = place.node().start().await;
    let token = json!({"name": "shop", "scope": "write", "namespace": "shop"});
    let created = call(&mut node.client(), Method::POST, "/v1/tokens", token).await;
    let mut client = node.client().with_token(created["token"].as_str().expect("a token"));
    for (method, flow, status) in [
        (Method::PUT, "timers-0123456789abcdef", 200),
        (Method::PUT, "timers-0123456789abcdef?namespace=other", 403),
        (Method::POST, "timers-0123456789abcdef/resume", 403),
        (Method::PUT, "timers-billing", 403),
    ] {
        let reply = client
            .request(
                method,
                &format!("/v1/flows/{flow}"),
                json!({"concurrency": 3}).to_string(),
            )
            .await;
        assert_eq!(reply.expect("a reply").status, status, "{flow}");
    }
}
