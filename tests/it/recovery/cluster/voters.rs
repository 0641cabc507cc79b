//! A membership change never lowers safety (I25). Real processes are stopped and started as an operator would do it.

use std::time::Duration;

use hyper::{Method, StatusCode};

use crate::harness::client::{CallResult, one_shot};
use crate::harness::cluster::Cluster;
use crate::harness::eventually;
use crate::harness::view::GroupView;

use super::{FAR_SECS, NODES};

/// Longer than the grace period after a start, in which a node changes no membership.
const GRACE_PERIOD: Duration = Duration::from_secs(8);
/// How often the voters are counted after a node is back.
const COUNTED: u32 = 60;
const COUNT_EVERY: Duration = Duration::from_millis(200);

/// All members of every group vote, as this node shows it.
async fn all_vote(cluster: &Cluster, through: usize, when: &str) {
    let Some(view) = cluster.view(through).await else {
        return;
    };
    for group in view.groups.iter().filter(|group| group.leader.is_some()) {
        assert_eq!(group.voters.len(), NODES, "{when}: {group:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_was_down_during_restarts_costs_no_voters() {
    let mut cluster = Cluster::start(NODES).await;
    let task = one_shot("kept", FAR_SECS, "http://127.0.0.1:9/", "{}");
    cluster.client(0).create(task).await.done();
    cluster.stop(2).await;
    for (restarted, other) in [(0, 1), (1, 0)] {
        cluster.stop(restarted).await;
        cluster.restart(restarted).await;
        all_vote(&cluster, other, "a node is restarted").await;
        // Both nodes have forgotten the third one, and their grace periods are over.
        tokio::time::sleep(GRACE_PERIOD).await;
        all_vote(&cluster, other, "the grace periods are over").await;
    }
    cluster.spawn(2);
    for _ in 0..COUNTED {
        all_vote(&cluster, 0, "the third is back").await;
        tokio::time::sleep(COUNT_EVERY).await;
    }
    cluster.ready(2).await;
    cluster.at_rest().await;
    // With three voters, the loss of any node is tolerated.
    cluster.kill(0);
    eventually("the task is shown by the others", async || {
        match cluster.client(2).query("kept").await {
            CallResult::Done(_) => Some(()),
            CallResult::Refused(code, message) => panic!("an acknowledged task is lost: {code} {message}"),
            CallResult::Unknown(_) => None,
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_of_two_nodes_is_optional_until_a_drain() {
    const TASKS: usize = 32;
    let mut cluster = Cluster::start(2).await;
    let view = cluster.view(0).await.expect("the node answers");
    let first = view.node_at(cluster.apis()[0]).expect("it knows itself").id.clone();
    for group in &view.groups {
        assert_eq!(group.leader.as_ref(), Some(&first), "{group:?}");
        assert!(group.voters.iter().eq([&first]), "{group:?}");
    }
    cluster.kill(1);
    // Immediately and in every group: no election is needed.
    for number in 0..TASKS {
        let task = one_shot(&format!("alone-{number}"), FAR_SECS, "http://127.0.0.1:9/", "{}");
        cluster.client(0).create(task).await.done();
    }
    cluster.restart(1).await;
    cluster.at_rest().await;
    cluster.drain(0, 1).await;
    for number in 0..TASKS {
        cluster.client(1).query(&format!("alone-{number}")).await.done();
    }
    let view = cluster.view(1).await.expect("the node answers");
    assert!(
        view.groups
            .iter()
            .all(|group| group.leader.is_some() && group.voters.len() == 1),
        "{view:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_replicas_changes_at_run_time() {
    let cluster = Cluster::start(NODES).await;
    let task = one_shot("kept", FAR_SECS, "http://127.0.0.1:9/", "{}");
    cluster.client(0).create(task).await.done();
    for (asked, replicas) in [(1, 1), (2, 3)] {
        let body = format!("{{\"replicas\":{replicas}}}");
        let reply = cluster
            .client(asked)
            .request(Method::PUT, "/v1/cluster/replicas", body)
            .await;
        assert_eq!(reply.expect("it answers").status, StatusCode::OK);
        eventually(&format!("every group has {replicas} replicas"), async || {
            let view = cluster.view(asked).await?;
            let has = |group: &GroupView| group.voters.len() == replicas && group.learners.is_empty();
            view.groups.iter().all(has).then_some(())
        })
        .await;
        cluster.client(asked).query("kept").await.done();
    }
    cluster.terminate().await;
}
