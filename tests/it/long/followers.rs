//! A target's pause and limits also apply to the flow of its transactional timers, and to no other named flow.
//! Those of the timers' flow also apply to the flows of its handlers.

use hyper::Method;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::sink::Sink;

const TIMERS: &str = "timers-0123456789abcdef";
const RELEASES: &str = "timers-0123456789abcdef:release";
const PRICES: &str = "timers-0123456789abcdef:price";
const TASKS: usize = 12;

fn task(flow: Option<&str>, url: &str) -> Value {
    json!({"flow": flow, "schedule": {"after": "0s"}, "callback": {"url": url, "timeout": "5m"}})
}

/// A paused target with the timers `timer` and `older`, and a task `named` in the flow `billing`.
async fn paused_target() -> Setup {
    let setup = Setup::new().await;
    for (id, flow) in [("timer", RELEASES), ("older", TIMERS), ("named", "billing")] {
        let mut task = task(Some(flow), &setup.sink.url("/ok/"));
        task["schedule"]["after"] = json!("1m");
        setup.put(&format!("tasks/{id}"), task).await;
    }

    let pause = format!("flow pause {}", setup.sink.url(""));
    setup.types(&pause, 0, "paused");
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_targets_pause_holds_all_its_flows_until_it_ends() {
    let setup = paused_target().await;
    setup.advance("2m");
    assert_eq!(["timer", "older", "named"].map(|id| setup.sink.of(id).len()), [0, 0, 0]);

    setup.types(&format!("flow resume {}", setup.sink.url("")), 0, "");
    setup.sink.wait_for_count(3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_behind_a_paused_target_is_reported_with_the_command_that_resumes_it() {
    let setup = paused_target().await;
    setup.advance("20m");

    let resume = format!("xcron flow resume {}", setup.sink.url(""));
    setup.types("check --strict --details", 1, &resume);
    setup.types("task explain timer", 0, "has been paused since");
}

/// Sets the limits of flows, and waits until every node knows them.
async fn limit(cluster: &Cluster, limits: &[(&str, Value)]) {
    for (flow, limits) in limits {
        let path = format!("/v1/flows/{}", flow.replace('/', "%2F"));
        call(&mut cluster.client(0), Method::PUT, &path, limits.clone()).await;

        for node in 0..3 {
            eventually("every node knows the limits", async || {
                let known = call(&mut cluster.client(node), Method::GET, &path, json!({})).await;
                (known["concurrency"] == limits["concurrency"]).then_some(())
            })
            .await;
        }
    }
}

async fn create(client: &mut Client, flow: Option<&str>, url: &str) {
    call(
        client,
        Method::POST,
        "/v1/tasks:batch",
        json!(vec![task(flow, url); TASKS]),
    )
    .await;
}

/// Waits until the flows have so many runs queued in all, and returns how many requests have arrived by then.
async fn arrivals_once_queued(client: &mut Client, sink: &Sink, queued: usize) -> usize {
    eventually("the other runs wait", async || {
        let listed = call(client, Method::GET, "/v1/flows?activity=true", json!({})).await;
        let flows = listed["flows"].as_array().expect("a list").iter();
        let waiting: u64 = flows.filter_map(|flow| flow["activity"]["waiting"].as_u64()).sum();
        (waiting == queued as u64).then_some(())
    })
    .await;
    sink.count()
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_and_other_runs_share_their_targets_concurrency_in_the_whole_cluster() {
    let sink = Sink::start().await;
    let cluster = Cluster::start(3).await;
    let mut client = cluster.client(0);
    limit(&cluster, &[(&sink.url(""), json!({"concurrency": 2}))]).await;

    create(&mut client, Some(TIMERS), &sink.url("/hang/")).await;
    create(&mut client, None, &sink.url("/hang/")).await;
    sink.wait_for_count(2).await;
    assert_eq!(arrivals_once_queued(&mut client, &sink, 2 * TASKS - 2).await, 2);

    sink.release();
    sink.wait_for_count(2 * TASKS).await;
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_keep_their_own_concurrency_below_that_of_their_target() {
    let sink = Sink::start().await;
    let cluster = Cluster::start(3).await;
    let mut client = cluster.client(0);
    let of_target = json!({"concurrency": 50, "rate": "100/s"});
    limit(
        &cluster,
        &[(&sink.url(""), of_target), (TIMERS, json!({"concurrency": 3}))],
    )
    .await;

    create(&mut client, Some(TIMERS), &sink.url("/hang/")).await;
    sink.wait_for_count(3).await;
    assert_eq!(arrivals_once_queued(&mut client, &sink, TASKS - 3).await, 3);

    sink.release();
    sink.wait_for_count(TASKS).await;
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_handlers_share_the_concurrency_of_their_timers() {
    let sink = Sink::start().await;
    let cluster = Cluster::start(3).await;
    let mut client = cluster.client(0);
    let target = sink.url("");
    let limits = [(PRICES, 1), (TIMERS, 14), (&target, 50)];
    limit(
        &cluster,
        &limits.map(|(flow, most)| (flow, json!({"concurrency": most}))),
    )
    .await;

    create(&mut client, Some(PRICES), &sink.url("/hang/")).await;
    sink.wait_for_count(1).await;
    assert_eq!(arrivals_once_queued(&mut client, &sink, TASKS - 1).await, 1);

    create(&mut client, Some(RELEASES), &sink.url("/hang/")).await;
    create(&mut client, Some(TIMERS), &sink.url("/hang/")).await;
    sink.wait_for_count(14).await;
    assert_eq!(arrivals_once_queued(&mut client, &sink, 3 * TASKS - 14).await, 14);

    sink.release();
    sink.wait_for_count(3 * TASKS).await;
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_filter_on_the_timers_flow_includes_its_handlers() {
    let setup = paused_target().await;
    for (flow, count) in [(TIMERS, 2), (RELEASES, 1), (PRICES, 0)] {
        let listed = setup.get(&format!("/v1/tasks:count?flow={flow}")).await;
        assert!(listed.contains(&format!(r#""total":{count}"#)), "{flow}: {listed}");
    }
}
