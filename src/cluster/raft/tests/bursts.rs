//! Tests that a Raft follower defers applying its log while its node is sending a burst of runs, and catches up when
//! needed.

use tokio::task::JoinSet;

use super::*;
use crate::raft::burst::BUSY_RUNS;
use crate::raft::replica::HEARTBEAT;

/// Starts three nodes, simulates a burst of runs on node 2, and creates the task `last`, whose log entry node 2
/// therefore leaves unapplied. The burst lasts until the returned `JoinSet` is dropped.
async fn deferring() -> (Cluster, JoinSet<()>) {
    let cluster = Cluster::start(3, 3).await;
    let (follower, mut burst) = (cluster.copy(2), JoinSet::new());
    burst.spawn(async move {
        loop {
            (0..BUSY_RUNS).for_each(|_| drop(follower.begin_fire()));
            tokio::time::sleep(HEARTBEAT / 10).await;
        }
    });
    eventually("the burst is noticed", || {
        cluster.groups[&2].is_in_burst().then_some(())
    })
    .await;
    assert!(create(&cluster.copy(1), "last").await);
    // Without a burst, a follower applies its entries after three heartbeats. Wait longer, to show that it defers them.
    tokio::time::sleep(5 * HEARTBEAT).await;
    assert!(!has(&cluster.copy(2), "last"));
    (cluster, burst)
}

#[tokio::test]
async fn deferred_entries_are_applied_after_the_burst() {
    let (cluster, burst) = deferring().await;
    drop(burst);
    eventually("the task is applied", || has(&cluster.copy(2), "last").then_some(())).await;
}

#[tokio::test]
async fn a_read_from_the_follower_sees_deferred_entries() {
    let (cluster, _burst) = deferring().await;
    assert!(cluster.copy(2).is_readable().await);
    eventually("the task is applied", || has(&cluster.copy(2), "last").then_some(())).await;
}

#[tokio::test]
async fn a_new_leader_applies_deferred_entries_before_it_acts() {
    let (cluster, _burst) = deferring().await;
    let moved = cluster
        .copy(1)
        .transfer_leadership(2, SHORT, TransferMode::Planned)
        .await;
    assert_eq!((moved, cluster.leader().await), (Ok(()), 2));
    assert!(has(&cluster.copy(2), "last"));
}

#[tokio::test]
async fn deferred_entries_do_not_look_like_a_stalled_disk() {
    let (cluster, _burst) = deferring().await;
    eventually("nothing waits", || {
        (!cluster.groups[&2].progress().is_waiting).then_some(())
    })
    .await;
    assert!(!has(&cluster.copy(2), "last"));
}
