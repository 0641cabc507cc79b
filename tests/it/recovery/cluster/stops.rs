//! All nodes of a cluster are stopped one after the other while tasks are due. The last nodes must not begin fires whose
//! outcomes they can no longer record.

use std::time::Duration;

use jiff::Timestamp;
use serde_json::json;

use crate::harness::client::{CallResult, Client, one_shot};
use crate::harness::cluster::Cluster;
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};

use super::{FAR_SECS, NODES, SETTLING};

const TASKS: usize = 300;
/// Time between two due times: many tasks are due during the stops, and some just before each node ends.
const BETWEEN_MS: u64 = 30;
/// Least time between the last update of a task and the first due time.
const AHEAD_MS: u64 = 5_000;

#[tokio::test(flavor = "multi_thread")]
async fn stopping_all_nodes_one_by_one_delivers_each_task_once() {
    let mut cluster = Cluster::start(NODES).await;
    let sink = Sink::start().await;
    let id = |number: usize| format!("stop-{number}");
    let mut clients: Vec<Client> = (0..NODES).map(|node| cluster.client(node)).collect();
    let begun_ms = wall_ms();
    for number in 0..TASKS {
        let task = one_shot(&id(number), FAR_SECS, "http://127.0.0.1:9/", "{}");
        clients[number % NODES].create(task).await.done();
    }
    // An update can set an instant with milliseconds. All updates together take about as long as the creates.
    let start_ms = wall_ms() + 3 * (wall_ms() - begun_ms) + AHEAD_MS;
    for number in 0..TASKS {
        let delivery = ["at_most_once", "at_least_once"][number % 2];
        let due_ms = i64::try_from(start_ms + number as u64 * BETWEEN_MS).expect("this century");
        let change = json!({
            "schedule": { "at": Timestamp::from_millisecond(due_ms).expect("a time").to_string() },
            "callback": { "url": sink.url("/ok"), "body": {} },
            "delivery": delivery,
        });
        let client = &mut clients[number % NODES];
        client.update(&id(number), None, change.to_string()).await.done();
    }
    assert!(
        wall_ms() < start_ms,
        "the machine was too slow to create in time: the test proves nothing"
    );
    // While a part of the tasks has fired.
    sink.wait_for_count(TASKS / 8).await;
    for index in 0..NODES {
        cluster.stop(index).await;
    }
    let before = sink.count();
    println!("{before} of {TASKS} were delivered before the stop");
    assert!(
        before < TASKS,
        "all tasks had fired before the stop: the test proves nothing"
    );
    cluster.heal().await;
    for number in 0..TASKS {
        let mut client = cluster.client(number % NODES);
        let outcomes = eventually(&format!("{} has its outcome", id(number)), async || {
            let shown = client.show(&id(number)).await;
            let CallResult::Done(task) = shown else { return None };
            let mut outcomes = task["outcomes"].as_array().cloned().unwrap_or_default();
            // Outcomes of the due time that was replaced by the update.
            outcomes.retain(|outcome| outcome["reason"] != "updated");
            (!outcomes.is_empty()).then_some(outcomes)
        })
        .await;
        assert!(
            outcomes.len() == 1 && outcomes[0]["verdict"] == "delivered",
            "{}: {outcomes:?}",
            id(number)
        );
    }
    tokio::time::sleep(SETTLING).await;
    let repeated: Vec<String> = (0..TASKS).map(id).filter(|id| sink.of(id).len() != 1).collect();
    assert_eq!(repeated, Vec::<String>::new(), "each task fires once");
    cluster.at_rest().await;
}

/// A node that stops can still record the outcomes of the callbacks that it has made. Another one could only repeat them, and an
/// at-most-once fire would count as skipped although its request was sent.
#[tokio::test(flavor = "multi_thread")]
async fn callbacks_in_flight_end_before_a_node_stops() {
    const IN_FLIGHT: usize = 40;
    let mut cluster = Cluster::start(NODES).await;
    cluster.at_rest().await;
    let sink = Sink::start_as_many().await;
    let id = |number: usize| format!("flying-{number}");
    let mut client = cluster.client(1);
    for number in 0..IN_FLIGHT {
        let delivery = ["at_most_once", "at_least_once"][number % 2];
        let task = json!({
            "schedule": { "after": "3s" },
            "callback": { "url": hanging_url(&sink, number), "timeout": "60s" },
            "delivery": delivery,
        });
        client.update(&id(number), None, task.to_string()).await.done();
    }
    sink.wait_for_count(IN_FLIGHT).await;
    tokio::join!(cluster.stop(0), async {
        // Longer than a transfer of leadership may take.
        tokio::time::sleep(Duration::from_secs(4)).await;
        sink.release();
    });
    for number in 0..IN_FLIGHT {
        let outcomes = eventually(&format!("{} has its outcome", id(number)), async || {
            let task = client.show(&id(number)).await.done();
            let outcomes = task["outcomes"].as_array().cloned().unwrap_or_default();
            (!outcomes.is_empty()).then_some(outcomes)
        })
        .await;
        assert_eq!(outcomes[0]["verdict"], "delivered", "{}: {outcomes:?}", id(number));
    }
    tokio::time::sleep(SETTLING).await;
    assert_eq!(sink.count(), IN_FLIGHT, "no callback is repeated");
    cluster.terminate().await;
}

/// A URL at a target of its own, so that no adaptive limit holds its callback back.
fn hanging_url(sink: &Sink, number: usize) -> String {
    sink.url_at(&format!("127.0.1.{}", number + 1), "/hang")
}

/// Starts callbacks that hang until `sink` is released, in nearly every group. Returns the ids of their tasks.
async fn start_slow_callbacks(client: &mut Client, sink: &Sink, prefix: &str) -> Vec<String> {
    let ids: Vec<_> = (0..20).map(|number| format!("{prefix}-{number}")).collect();
    for (number, id) in ids.iter().enumerate() {
        let callback = json!({ "url": hanging_url(sink, number), "timeout": "10m" });
        let task = json!({ "schedule": { "after": "0s" }, "callback": callback });
        client.update(id, None, task.to_string()).await.done();
    }
    for id in &ids {
        sink.wait_for(id, 1).await;
    }
    ids
}

async fn assert_delivered_once(client: &mut Client, sink: &Sink, ids: &[String]) {
    for id in ids {
        eventually(&format!("{id} is delivered"), async || {
            let CallResult::Done(task) = client.show(id).await else {
                return None;
            };
            (task["outcomes"][0]["verdict"] == "delivered").then_some(())
        })
        .await;
        assert_eq!(sink.of(id).len(), 1, "{id}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolling_restart_repeats_no_slow_callback_and_holds_up_no_later_one() {
    let mut cluster = Cluster::start(NODES).await;
    for index in 0..NODES {
        cluster.at_rest().await;
        let (early_sink, late_sink) = (Sink::start_as_many().await, Sink::start_as_many().await);
        let mut client = cluster.client((index + 1) % NODES);
        let early = start_slow_callbacks(&mut client, &early_sink, &format!("early-{index}")).await;

        // The late callbacks begin while the node waits for the early ones.
        let ((), late) = tokio::join!(cluster.stop(index), async {
            // Longer than a hold lasts without a renewal.
            tokio::time::sleep(Duration::from_secs(6)).await;
            let late = start_slow_callbacks(&mut client, &late_sink, &format!("late-{index}")).await;
            early_sink.release();
            late
        });
        assert_delivered_once(&mut client, &early_sink, &early).await;

        // The node gets its groups back while the late callbacks are still in flight.
        cluster.restart(index).await;
        cluster.at_rest().await;
        late_sink.release();
        assert_delivered_once(&mut client, &late_sink, &late).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_repeats_no_slow_callback() {
    let mut cluster = Cluster::start(NODES + 1).await;
    let sink = Sink::start_as_many().await;
    let mut client = cluster.client(1);
    let ids = start_slow_callbacks(&mut client, &sink, "slow").await;

    tokio::join!(cluster.drain(0, 1), async {
        tokio::time::sleep(Duration::from_secs(15)).await;
        sink.release();
    });
    assert_delivered_once(&mut client, &sink, &ids).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lone_node_stays_ready_and_runs_slow_paths_until_its_first_callbacks_have_ended() {
    let (place, sink) = (crate::harness::node::Place::new(), Sink::start().await);
    let mut node = place.node().start().await;
    let timer = json!({"schedule": {"after": "1s"}, "callback": {"url": sink.url("/hang")}}).to_string();
    node.client().update("export", None, timer.clone()).await.done();
    sink.wait_for("export", 1).await;

    node.signal("TERM");
    node.logs("waiting for in-flight callbacks").await;
    node.client().update("later", None, timer).await.done();
    sink.wait_for("later", 1).await;
    let ready = node.client().request(hyper::Method::GET, "/readyz", "").await;
    assert!(ready.expect("it answers").status.is_success());

    sink.release();
    node.ended().await;
}
