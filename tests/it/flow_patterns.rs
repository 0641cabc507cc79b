//! The limits of a pattern, such as `customer-*`, which apply to each matching flow separately.

use std::time::Duration;

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::sink::Sink;

/// Long enough for a run beyond a limit to arrive, unless the machine is very busy.
const SETTLING: Duration = Duration::from_secs(2);

async fn set(client: &mut Client, flow: &str, limits: Value) {
    let path = format!("/v1/flows/{}", flow.replace('/', "%2F"));
    call(client, Method::PUT, &path, limits).await;
}

/// Creates `count` timers for each flow, whose ids are the flow's name, a dot and a number.
async fn create(client: &mut Client, flows: &[String], count: usize, callback: &Value) {
    let task = |flow: &String, number| json!({"id": format!("{flow}.{number}"), "flow": flow, "schedule": {"after": "2s"}, "callback": callback});
    let tasks = flows
        .iter()
        .flat_map(|flow| (0..count).map(move |number| task(flow, number)));
    call(client, Method::POST, "/v1/tasks:batch", tasks.collect()).await;
}

fn customers(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|number| format!("customer-{number}")).collect()
}

fn hanging(sink: &Sink) -> Value {
    json!({"url": sink.url("/hang/report")})
}

fn arrived(sink: &Sink, flow: &str) -> usize {
    let start = format!("{flow}.");
    sink.arrivals()
        .iter()
        .filter(|arrival| arrival.task.starts_with(&start))
        .count()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_matching_flow_has_the_patterns_limit_unless_it_has_its_own() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let mut client = node.client();
    set(&mut client, "customer-*", json!({"concurrency": 2})).await;
    set(&mut client, "customer-2", json!({"concurrency": 3})).await;
    create(&mut client, &customers(0..3), 10, &hanging(&sink)).await;

    sink.wait_for_count(7).await;
    tokio::time::sleep(SETTLING).await;
    assert_eq!(
        Vec::from_iter(customers(0..3).iter().map(|flow| arrived(&sink, flow))),
        [2, 2, 3]
    );
    sink.release();
    sink.wait_for_count(30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn matching_flows_share_their_targets_limit() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let mut client = node.client();
    set(&mut client, "customer-*", json!({"concurrency": 2})).await;
    set(&mut client, &sink.url(""), json!({"concurrency": 5})).await;
    create(&mut client, &customers(0..400), 1, &hanging(&sink)).await;

    sink.wait_for_count(5).await;
    tokio::time::sleep(SETTLING).await;
    assert_eq!(sink.count(), 5);
    sink.release();
    sink.wait_for_count(400).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_pattern_frees_the_runs_that_wait_for_it() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let mut client = node.client();
    set(&mut client, "customer-*", json!({"concurrency": 1})).await;
    create(&mut client, &customers(0..1), 4, &hanging(&sink)).await;
    sink.wait_for_count(1).await;

    set(&mut client, "customer-*", json!({})).await;
    sink.wait_for_count(4).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_running_job_keeps_its_slot_through_a_restart() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let mut node = place.node().start().await;
    set(&mut node.client(), "customer-*", json!({"concurrency": 1})).await;
    let job = json!({"url": sink.url("/accept/report"), "completion": {"timeout": "1h"}});
    create(&mut node.client(), &customers(0..1), 3, &job).await;
    sink.wait_for_count(1).await;

    node.terminate().await;
    node = place.node().start().await;
    create(&mut node.client(), &customers(1..2), 1, &job).await;
    sink.wait_for("customer-1.0", 1).await;
    tokio::time::sleep(SETTLING).await;
    assert_eq!(arrived(&sink, "customer-0"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_pattern_cannot_do_is_refused() {
    let place = Place::new();
    let node = place.node().start().await;
    for (method, path, body, cause) in [
        (Method::PUT, "a*b", r#"{"concurrency":1}"#, "at its end"),
        (Method::PUT, "a-*", r#"{"rate":"1/h"}"#, "at least 6/m"),
        (Method::POST, "a-*/pause", "{}", "cannot be paused"),
    ] {
        let reply = node.client().request(method, &format!("/v1/flows/{path}"), body).await;
        let reply = reply.expect("it answers");
        assert_eq!(reply.status, StatusCode::BAD_REQUEST);
        assert!(reply.text().contains(cause), "{}", reply.text());
    }
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn new_customers_pass_an_older_backlog_at_their_targets_limit() {
        const BACKLOG: usize = 900;
        let sink = Sink::start().await;
        let cluster = Cluster::start(3).await;
        cluster.at_rest().await;
        let mut client = cluster.client(0);
        set(&mut client, "customer-*", json!({"concurrency": 2})).await;
        set(&mut client, &sink.url(""), json!({"rate": "5/s"})).await;
        tokio::time::sleep(SETTLING).await;

        let callback = json!({"url": sink.url("/ok/report")});
        create(&mut client, &customers(0..3), BACKLOG / 3, &callback).await;
        sink.wait_for_count(10).await;
        create(&mut client, &customers(3..13), 1, &callback).await;
        for flow in customers(3..13) {
            sink.wait_for(&format!("{flow}.0"), 1).await;
        }
        assert!(sink.count() < BACKLOG / 6, "{} runs came first", sink.count());
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_slow_customer_keeps_to_its_limit_through_a_failover_and_delays_no_other() {
        let sink = Sink::start().await;
        let mut cluster = Cluster::start(3).await;
        cluster.at_rest().await;
        set(&mut cluster.client(0), "customer-*", json!({"concurrency": 2})).await;
        for index in 0..3 {
            eventually("every node knows the pattern", async || {
                let flow = call(
                    &mut cluster.client(index),
                    Method::GET,
                    "/v1/flows/customer-0",
                    json!({}),
                )
                .await;
                (flow["pattern"] == "customer-*").then_some(())
            })
            .await;
        }
        create(&mut cluster.client(0), &customers(0..1), 160, &hanging(&sink)).await;
        sink.wait_for_count(2).await;
        tokio::time::sleep(SETTLING).await;
        assert_eq!(sink.count(), 2);

        // The requests of the killed node end with it, so their slots become free.
        let lost = cluster.client(2).count("xcron_fires_in_flight").await;
        cluster.kill(2);
        let healthy = json!({"url": sink.url("/ok/report")});
        eventually("the other customers are served", async || {
            create(&mut cluster.client(0), &customers(1..600), 1, &healthy).await;
            tokio::time::sleep(SETTLING).await;
            customers(1..600)
                .iter()
                .all(|flow| arrived(&sink, flow) > 0)
                .then_some(())
        })
        .await;
        assert!(arrived(&sink, "customer-0") as u64 <= 2 + lost);
    }
}
