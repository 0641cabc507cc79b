//! Nodes that are stopped or drained: leadership is transferred first, and replicas that are no longer needed are removed.

use std::time::Duration;

use crate::harness::client::{CallResult, one_shot};
use crate::harness::cluster::Cluster;
use crate::harness::command::ends;
use crate::harness::sink::Sink;
use crate::harness::{eventually, random, wall_ms, wall_secs};

use super::load::Load;
use super::{FAR_SECS, NODES};

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_transfers_its_leadership_first() {
    const HANGING: usize = 48;
    let mut cluster = Cluster::start(NODES).await;
    let sink = Sink::start().await;
    let busiest = cluster.busiest().await;
    // The adaptive limit would hold some of the hanging callbacks back.
    let (flow, api) = (sink.url(""), cluster.apis()[0]);
    ends(
        &format!("flow set {flow} --concurrency {} --api {api}", HANGING * NODES),
        0,
        "",
    );
    // Callbacks in flight in most groups, which outlast the start of the stop.
    let due = wall_secs() + 6;
    for number in 0..HANGING {
        let task = |due| one_shot(&format!("hanging-{number}"), due, &sink.url("/hang"), "{}");
        cluster.client(number % NODES).create_soon(due, task).await;
    }
    let load = Load::start(cluster.apis(), &mut random(45)).await;
    sink.wait_for_count(HANGING).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let from_ms = wall_ms();
    tokio::join!(cluster.stop(busiest), async {
        tokio::time::sleep(Duration::from_secs(6)).await;
        sink.release();
    });
    println!("the node ended after {} ms", wall_ms() - from_ms);
    let next = (busiest + 1) % NODES;
    let view = cluster.view(next).await.expect("the node answers");
    assert!(view.groups.iter().all(|group| group.leader.is_some()), "{view:?}");
    let gone = view.node_at(cluster.apis()[busiest]).is_none_or(|node| !node.alive);
    assert!(gone, "the others must not have to wait for a timeout: {view:?}");
    cluster.restart(busiest).await;
    let verdict = load.finish("one node stopped", &cluster).await;
    assert!(
        verdict.acked > 100,
        "too few acknowledged tasks for a result: {verdict:?}"
    );
    assert!(verdict.silence_ms_max < 4_000, "{verdict:?}");
    cluster.at_rest().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_groups_are_served_after_one_of_five_nodes_is_lost() {
    const NODES: usize = 5;
    const TASKS: usize = 48;
    let mut cluster = Cluster::start(NODES).await;
    for number in 0..TASKS {
        let task = one_shot(&format!("kept-{number}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        cluster.client(number % NODES).create(task).await.done();
    }
    // The first node once had all replicas. Those that were moved are removed from its disk.
    eventually("replicas that are no longer needed are removed", async || {
        let log = cluster.log_of(0);
        log.contains("removing a replica that is no longer a member")
            .then_some(())
    })
    .await;
    let gone = cluster.busiest().await;
    cluster.kill(gone);
    for index in (0..NODES).filter(|index| *index != gone) {
        let mut client = cluster.client(index);
        for number in 0..TASKS {
            let id = format!("kept-{number}");
            eventually(&format!("node {index} shows {id}"), async || {
                match client.query(&id).await {
                    CallResult::Done(_) => Some(()),
                    CallResult::Refused(code, message) => panic!("{id} is lost: {code} {message}"),
                    CallResult::Unknown(_) => None,
                }
            })
            .await;
        }
        // Every group has a leader now, so no call has to be repeated.
        for number in 0..TASKS {
            client.query(&format!("kept-{number}")).await.done();
        }
    }
}
