//! Replicas that catch up beside a store that is behind.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::raft::replica::HEARTBEAT;
use crate::raft::testing::{Cluster, GROUP, applied_entries, create, eventually, has};
use xcron_storage::store::BACKLOG_FULL;
use xcron_storage::store::testing::Failing;
use xcron_types::id::NodeId;

/// Restarts the node with a store that is about to refuse creates.
async fn restart_behind(cluster: &mut Cluster, node: NodeId) -> Arc<Failing> {
    let disk = cluster.disks.get_mut(&node).expect("a node");
    let kv = Failing::new(disk.kv.clone());
    kv.backlog.store(BACKLOG_FULL - 1, Ordering::SeqCst);
    disk.kv = kv.clone();
    cluster.restart(node).await;
    kv
}

/// Writes a log that node 3 does not get.
async fn write_without_node_3(cluster: &Cluster) {
    // The other two nodes can commit the last change of voters alone. If node 3 missed that change, it would later
    // apply it at once, whatever its store's backlog, and the rest of the log with it.
    if let Some(voter) = cluster.groups[&3].get(GROUP) {
        // The change precedes this entry, so the leader has applied both afterwards.
        assert!(create(&cluster.copy(1), "first").await);
        let last = applied_entries(&cluster.copy(1));
        let has_applied = || (applied_entries(&voter) >= last).then_some(());
        eventually("node 3 has applied the change of voters", has_applied).await;
    }

    cluster.net.only(|from, to, _| from != 3 && to != 3);
    for number in 0..120 {
        assert!(create(&cluster.copy(1), &format!("task-{number}")).await);
    }
}

/// Node 3 gets the log, but applies it only when its store has recovered, and then without a further entry.
async fn waits_for_its_store(cluster: &Cluster, kv: &Failing) {
    cluster.net.heal();
    let last = applied_entries(&cluster.copy(1));
    let has_log = || {
        cluster.groups[&3]
            .get(GROUP)
            .filter(|copy| copy.machine().target() >= last)
    };
    let copy = eventually("it has the log", has_log).await;
    tokio::time::sleep(5 * HEARTBEAT).await;
    assert!(!has(&copy, "task-119"));
    kv.backlog.store(0, Ordering::SeqCst);
    eventually("it has applied the log", || has(&copy, "task-119").then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_waits_for_its_store() {
    let mut cluster = Cluster::start(3, 2).await;
    let kv = restart_behind(&mut cluster, 3).await;
    write_without_node_3(&cluster).await;
    cluster.net.heal();
    cluster.copy(1).add_learner(3).await.expect("it leads");
    waits_for_its_store(&cluster, &kv).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_waits_for_its_store_only_with_what_it_has_missed() {
    let mut cluster = Cluster::start(3, 3).await;
    write_without_node_3(&cluster).await;
    let kv = restart_behind(&mut cluster, 3).await;
    waits_for_its_store(&cluster, &kv).await;

    let has_told = || (cluster.copy(1).members().members[&3].lag == Some(0)).then_some(());
    eventually("it has told that it has caught up", has_told).await;
    kv.backlog.store(BACKLOG_FULL, Ordering::SeqCst);
    assert!(create(&cluster.copy(1), "new").await);
    eventually("it follows", || has(&cluster.copy(3), "new").then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_waits_for_its_store_goes_on_when_it_must_lead() {
    let mut cluster = Cluster::start(3, 3).await;
    write_without_node_3(&cluster).await;
    restart_behind(&mut cluster, 3).await;
    // Only node 3 gets this entry, so only it can be elected after node 1.
    cluster.net.only(|from, to, _| from != 2 && to != 2);
    assert!(create(&cluster.copy(1), "last").await);
    cluster.net.only(|from, to, _| from != 1 && to != 1);
    let leads = || (cluster.copy(3).may_act() && has(&cluster.copy(3), "last")).then_some(());
    eventually("it leads with all tasks", leads).await;
}
