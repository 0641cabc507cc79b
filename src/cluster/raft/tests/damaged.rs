//! Replicas whose stores have silently lost or changed rows.

use std::time::Duration;

use crate::raft::replica::LEASE;
use crate::raft::testing::{Cluster, GROUP, create, eventually, has};
use crate::raft::transfer::TransferMode;
use crate::raft::wire::CheckPace;
use xcron_core::stored;
use xcron_core::task::testing::{once, task};
use xcron_core::verify::Integrity;
use xcron_storage::store::key::{self, Table};
use xcron_storage::store::kv::Write;
use xcron_types::id::{NodeId, TaskId};

async fn with_task(nodes: NodeId, voters: NodeId) -> Cluster {
    let cluster = Cluster::start(nodes, voters).await;
    assert!(create(&cluster.copy(1), "t").await);
    for node in 1..=voters {
        eventually("it has the task", || has(&cluster.copy(node), "t").then_some(())).await;
    }
    cluster
}

fn overwrite(cluster: &Cluster, node: NodeId, table: Table, value: Option<Vec<u8>>) {
    let key = key::task(TaskId::parse("t").expect("valid").key()).to_vec();
    (cluster.disks[&node].kv.commit(vec![Write { table, key, value }])).expect("writable");
}

/// A change that the replica cannot notice by itself.
fn change_url(cluster: &Cluster, node: NodeId, url: &str) {
    overwrite(
        cluster,
        node,
        Table::Task,
        Some(stored::encode_task(&task("t", once(1 << 41, url)))),
    );
}

/// One letter for each replica.
async fn verify(cluster: &Cluster) -> String {
    let leader = cluster.leader().await;
    let verified = cluster.groups[&leader]
        .verify(&cluster.copy(leader), CheckPace::OnDemand)
        .await;
    let letter = |integrity| match integrity {
        Some(Integrity::Intact) => 'i',
        Some(Integrity::Damaged(_)) => 'D',
        Some(Integrity::Disputed(_)) => '?',
        None => '-',
    };
    verified.expect("it leads").replicas.into_values().map(letter).collect()
}

async fn repair(cluster: &Cluster, node: NodeId) {
    let asking = tokio::spawn(cluster.groups[&node].clone().keep_verified(Duration::from_hours(1)));
    let is_intact = || (cluster.copy(node).integrity() == Integrity::Intact).then_some(());
    eventually("it is repaired", is_intact).await;
    asking.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_has_lost_a_row_is_repaired_and_keeps_its_log_and_vote() {
    let cluster = with_task(3, 3).await;
    assert_eq!(verify(&cluster).await, "iii");
    overwrite(&cluster, 3, Table::State, None);
    assert_eq!(verify(&cluster).await, "iiD");
    // The majority needs the log of the damaged replica.
    cluster.net.only(|from, to, _| from != 2 && to != 2);
    assert!(create(&cluster.copy(1), "meanwhile").await);
    let log = || (cluster.copy(3)).with(|replica| (replica.log().vote, replica.log().purged, replica.log().last));
    let before = log();
    repair(&cluster, 3).await;
    assert_eq!(log(), before);
    assert!(has(&cluster.copy(3), "t") && has(&cluster.copy(3), "meanwhile"));
    cluster.net.heal();
    assert_eq!(verify(&cluster).await, "iii");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_differs_from_the_majority_hands_over_and_is_repaired() {
    let cluster = with_task(3, 3).await;
    change_url(&cluster, 1, "http://other/");
    assert_eq!(verify(&cluster).await, "Dii");
    assert_ne!(cluster.leader().await, 1);
    repair(&cluster, 1).await;
    assert_eq!(verify(&cluster).await, "iii");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_replica_does_not_lead_even_after_a_restart() {
    let mut cluster = with_task(3, 3).await;
    overwrite(&cluster, 3, Table::Task, None);
    assert_eq!(verify(&cluster).await, "iiD");
    eventually("it is marked", || cluster.copy(3).store().damage().expect("readable")).await;
    cluster.restart(3).await;
    assert!(!cluster.copy(3).is_readable().await);
    let leader = cluster.copy(1);
    let transferred = leader
        .transfer_leadership(3, Duration::ZERO, TransferMode::Forced)
        .await;
    assert!(transferred.is_err(), "it has stood for election");
    assert_ne!(cluster.leader().await, 3);
    repair(&cluster, 3).await;
    cluster.restart(3).await;
    assert_eq!(cluster.copy(3).integrity(), Integrity::Intact);
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_that_all_differ_are_reported_and_stay_as_they_are() {
    let cluster = with_task(3, 3).await;
    change_url(&cluster, 1, "http://one/");
    change_url(&cluster, 2, "http://two/");
    assert_eq!(verify(&cluster).await, "???");
    assert!(cluster.groups.values().all(|groups| groups.faults().len() == 1));
    assert!(create(&cluster.copy(1), "next").await);
    assert_eq!(verify(&cluster).await, "???");
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_rows_are_never_sent_as_a_snapshot() {
    let cluster = with_task(2, 1).await;
    overwrite(&cluster, 1, Table::Task, None);
    let leader = cluster.copy(1);
    cluster.disks[&1].kv.persist().await.expect("writable");
    leader.with(|replica| replica.purge(leader.applied_index()));
    let verifying = tokio::spawn(cluster.groups[&1].clone().keep_verified(Duration::from_hours(1)));
    leader.add_learner(2).await.expect("it leads");
    eventually("the sender has noticed", || cluster.groups[&1].faults().pop()).await;
    tokio::time::sleep(LEASE).await;
    assert_eq!(cluster.groups[&2].get(GROUP).map(|copy| copy.applied_index()), Some(0));
    verifying.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_found_without_a_request() {
    let cluster = with_task(3, 3).await;
    overwrite(&cluster, 2, Table::State, None);
    let verifying = tokio::spawn(cluster.groups[&1].clone().keep_verified(Duration::from_millis(100)));
    eventually("it is found", || cluster.groups[&2].faults().pop()).await;
    verifying.abort();
}
