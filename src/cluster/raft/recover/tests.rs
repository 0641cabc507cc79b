//! A replica that has lost its majority becomes the only voter and keeps its whole log. The same works for a learner.

use super::super::testing::{Cluster, GROUP, create, eventually, has};
use super::*;

async fn recovers(voters: NodeId, survivor: NodeId) {
    let mut cluster = Cluster::start(3, voters).await;
    let leader = cluster.leader().await;
    if voters < survivor {
        cluster.join(leader, survivor).await;
    }
    assert!(create(&cluster.copy(leader), "kept").await);
    eventually("the survivor's log has it", || {
        let members = cluster.copy(leader).members().members;
        members.get(&survivor).filter(|member| member.lag == Some(0)).map(drop)
    })
    .await;
    for node in 1..=3 {
        cluster.net.lose(node);
        cluster.groups[&node].shutdown().await;
    }
    let disk = &cluster.disks[&survivor];
    let found = held(&disk.wal, &disk.kv, GroupCount::new(1).expect("a divisor")).expect("undamaged");
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].voters, (1..=voters).collect(), "as it knew them");
    make_sole_voter(&disk.wal, &found, survivor).await.expect("written");
    let groups = disk.start(&cluster.net, survivor, true).await;
    cluster.groups.insert(survivor, groups);
    eventually("it leads alone", || cluster.copy(survivor).leads()).await;
    assert!(create(&cluster.copy(survivor), "after").await);
    assert!(has(&cluster.copy(survivor), "kept"), "what its log held");
    let members = cluster.copy(survivor).members().members;
    assert_eq!(
        members.keys().copied().collect::<Vec<_>>(),
        [survivor],
        "{members:?} of {GROUP:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_voter_without_a_majority_can_become_the_only_voter() {
    recovers(3, 2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_without_voters_can_become_the_only_voter() {
    recovers(1, 3).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_replica_was_removed_leads_the_group_in_its_new_cluster() {
    let mut cluster = Cluster::start(2, 1).await;
    cluster.join(1, 2).await;
    assert!(create(&cluster.copy(1), "lost").await);
    eventually("the learner has it", || has(&cluster.copy(2), "lost").then_some(())).await;
    cluster.copy(1).remove_learners([2].into()).await.expect("it leads");
    assert_eq!(cluster.groups[&2].remove_replica(GROUP, 1).await.ok(), Some(true));
    for node in 1..=2 {
        cluster.net.lose(node);
        cluster.groups[&node].shutdown().await;
    }
    // As `edit_directory` does it: the new log is shorter than the removed one, and has no later term.
    let mut log = Log::open(&cluster.disks[&2].wal, GROUP, &AppliedPosition::default()).expect("an empty log");
    log.found(2).await.expect("written");
    let groups = cluster.disks[&2].start(&cluster.net, 2, true).await;
    cluster.groups.insert(2, groups);
    eventually("it leads alone", || cluster.copy(2).leads()).await;
    assert!(create(&cluster.copy(2), "after").await);
}
