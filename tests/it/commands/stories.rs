//! The three stories from the command line, on three nodes: clearing at night, a price at a sharp instant, and orders of which most
//! are paid in time.

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::commands::User;
use crate::harness::cluster::Cluster;
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms, wall_secs};

const ORDERS: usize = 20;
/// Every tenth order is not paid.
const UNPAID: usize = 10;

pub(super) async fn all(cluster: &Cluster, user: &User) {
    let sink = Sink::start().await;
    clearing(&sink, user).await;
    price(&sink, user).await;
    orders(&sink, cluster).await;
}

/// Each night at 01:00, and on the first of each month.
async fn clearing(sink: &Sink, user: &User) {
    let to = sink.url("/clear");
    for (id, line, hour) in [
        ("nightly", "0 1 * * *", "T17:00:00.000Z"),
        ("monthly", "0 0 1 * *", "T16:00:00.000Z"),
    ] {
        let zone = "Asia/Shanghai";
        let create = [
            "task",
            "create",
            "--id",
            id,
            "--cron",
            line,
            "--timezone",
            zone,
            "--to",
            &to,
        ];
        assert_eq!(user.gives(&create).0, 0);
        let shown: Value = serde_json::from_str(&user.types(&format!("task show {id} -o json")).1).expect("JSON");
        assert!(
            shown["next_due_at"].as_str().is_some_and(|due| due.ends_with(hour)),
            "{shown}"
        );
        assert_eq!(user.types(&format!("task run {id}")).0, 0);
        assert_eq!(sink.wait_for(id, 1).await[0].headers["xcron-trigger"], "manual");
    }
}

/// Not a millisecond before the full second.
async fn price(sink: &Sink, user: &User) {
    let to = sink.url("/price");
    let at_ms = eventually("a create before its instant", async || {
        let at_ms = (wall_secs() + 2) * 1_000;
        let at = jiff::Timestamp::from_millisecond(i64::try_from(at_ms).expect("it fits")).expect("an instant");
        let create = ["task", "create", "--id", "price", "--at", &at.to_string(), "--to", &to];
        let (code, _, error) = user.gives(&create);
        // A slow machine may be too late.
        assert!(code == 0 || error.contains("is in the past"), "{error}");
        (code == 0).then_some(at_ms)
    })
    .await;
    let arrival = &sink.wait_for("price", 1).await[0];
    assert_eq!(arrival.due_ms, at_ms);
    assert!(arrival.at_ms >= at_ms, "{arrival:?}");
}

/// An order is released after 30 minutes, unless it is paid. The test does not wait for them: it moves the due time.
async fn orders(sink: &Sink, cluster: &Cluster) {
    let path = |number: usize| format!("/v1/tasks/order-{number}");
    for number in 0..ORDERS {
        let task = json!({"id": format!("order-{number}"), "schedule": {"after": "30m"}, "callback": {"url": sink.url("/release")}});
        let created = cluster
            .client(number % 3)
            .request(Method::POST, "/v1/tasks", task.to_string())
            .await;
        assert_eq!(created.expect("it answers").status, StatusCode::CREATED);
    }
    let is_paid = |number: &usize| !number.is_multiple_of(UNPAID);
    for number in (0..ORDERS).filter(is_paid) {
        let deleted = cluster
            .client((number + 1) % 3)
            .request(Method::DELETE, &path(number), "")
            .await;
        assert_eq!(deleted.expect("it answers").status, StatusCode::OK);
    }
    let began_ms = wall_ms();
    for number in 0..ORDERS {
        let touch = cluster
            .client(0)
            .request(Method::POST, &(path(number) + "/touch"), r#"{"after":"500ms"}"#)
            .await;
        let is_there = touch.expect("it answers").status == StatusCode::OK;
        assert_eq!(is_there, !is_paid(&number), "order {number}");
    }
    for number in (0..ORDERS).step_by(UNPAID) {
        let arrivals = sink.wait_for(&format!("order-{number}"), 1).await;
        assert!(arrivals[0].at_ms >= began_ms + 500);
    }
    let released = sink
        .arrivals()
        .iter()
        .filter(|arrival| arrival.path == "/release")
        .count();
    assert_eq!(released, ORDERS / UNPAID, "a paid order was released");
}
