//! Replicas that were removed from a node, and replicas that follow them there.

use std::time::Duration;

use super::super::records::{self, LogId, Vote};
use super::super::testing::{Cluster, GROUP, any_change, create, eventually, has};
use super::super::wire::{Body, Election};
use super::super::{LogSteps, TransferMode};
use super::{SHORT, ask_vote, has_voted};
use xcron_storage::store::key::{Fact, Table, fact};
use xcron_storage::store::{Kv, departure};

fn rows(kv: &dyn Kv) -> usize {
    let all = |table| kv.scan(table, &[0], &[0xff], 1_000_000).expect("readable").len();
    Table::ALL.into_iter().map(all).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_removed_when_it_is_no_member_and_can_be_added_again() {
    let cluster = Cluster::start(3, 3).await;
    let (leader, third) = (cluster.copy(1), &cluster.groups[&3]);
    assert!(create(&leader, "before").await);
    let remove_replica = async |from| third.remove_replica(GROUP, from).await.expect("the disk works");
    assert!(!remove_replica(1).await, "it votes");
    // A change that is not committed does not count.
    cluster
        .net
        .only(|from, _, request| from != 1 || !matches!(request, Some(Body::Append { .. })));
    let changing = tokio::spawn({
        let leader = leader.clone();
        async move { leader.set_voters([1].into(), &any_change()).await }
    });
    tokio::time::sleep(SHORT * 4).await;
    assert!(!remove_replica(1).await);
    cluster.net.heal();
    drop(changing.await);
    let now = cluster.leader().await;
    if now == 3 {
        cluster
            .copy(3)
            .transfer_leadership(1, SHORT, TransferMode::Forced)
            .await
            .expect("the first is there");
    }
    let now = cluster.leader().await;
    let leader = cluster.copy(now);
    leader
        .set_voters([now].into(), &any_change())
        .await
        .expect("a majority is there");
    assert!(!remove_replica(now).await, "it is a learner");
    leader.remove_learners([3].into()).await.expect("it leads");
    let another = if now == 1 { 2 } else { 1 };
    assert!(!remove_replica(another).await, "only the leader knows");
    assert!(remove_replica(now).await);
    assert!(third.get(GROUP).is_none());
    let disk = &cluster.disks[&3];
    assert_eq!((rows(disk.kv.as_ref()), disk.wal.groups()), (0, vec![]));
    assert_eq!(disk.failure.get(), None, "a removal is not a fault");
    ask_vote(third, Election::Timeout, LogId::default());
    tokio::time::sleep(SHORT).await;
    assert!(third.get(GROUP).is_none(), "a node without a replica does not vote");
    cluster.join(now, 3).await;
    leader
        .set_voters([now, another, 3].into(), &any_change())
        .await
        .expect("all are there");
    assert!(create(&leader, "after").await);
    eventually("the replica has both tasks", || {
        (has(&cluster.copy(3), "before") && has(&cluster.copy(3), "after")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_replica_keeps_the_promises_of_the_removed_one() {
    let cluster = Cluster::start(2, 2).await;
    assert!(create(&cluster.copy(1), "before").await);
    let leader = cluster.copy(1);
    leader
        .set_voters([1].into(), &any_change())
        .await
        .expect("both are there");
    leader.remove_learners([2].into()).await.expect("it leads");
    assert!(
        cluster.groups[&2]
            .remove_replica(GROUP, 1)
            .await
            .expect("the disk works")
    );
    // No log entries arrive, so the new replica is empty.
    cluster.groups[&2].host(GROUP).await.expect("an empty copy");
    tokio::time::sleep(Duration::from_millis(700)).await;
    for election in [Election::Timeout, Election::Transfer] {
        ask_vote(&cluster.groups[&2], election, LogId::default());
    }
    assert!(!has_voted(&cluster, 2).await);
    assert!(
        Some(cluster.copy(2).with(|replica| replica.log().vote.term)) == leader.led_term(),
        "it also keeps the vote, so it cannot vote in an earlier term"
    );
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_removal_is_finished_at_the_next_start() {
        let mut cluster = Cluster::start(2, 2).await;
        assert!(create(&cluster.copy(1), "before").await);
        eventually("the replica has the task", || {
            has(&cluster.copy(2), "before").then_some(())
        })
        .await;
        cluster.net.only(|_, _, _| false);
        let disk = &cluster.disks[&2];
        let begun = departure::Departure {
            is_done: false,
            promised: records::encode(&(Vote::default(), LogId::default())).into(),
        };
        cluster.groups[&2].shutdown().await;
        departure::keep(disk.kv.as_ref(), GROUP, &begun)
            .await
            .expect("there is room");
        // Some rows are missing, but the log exists. Without an unfinished removal this would count as damage.
        let applied = fact(Fact::Applied, GROUP).to_vec();
        let gone = Table::ALL.map(|table| xcron_storage::store::kv::Write {
            table,
            key: applied.clone(),
            value: None,
        });
        disk.kv.commit(gone.to_vec()).expect("there is room");
        cluster.restart(2).await;
        assert!(cluster.groups[&2].get(GROUP).is_none());
        let disk = &cluster.disks[&2];
        assert_eq!((rows(disk.kv.as_ref()), disk.wal.groups()), (0, vec![]));
        assert!(
            departure::load(disk.kv.as_ref(), GROUP)
                .expect("readable")
                .is_some_and(|done| done.is_done)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_returns_to_the_founder_does_not_elect_itself_with_its_first_short_log() {
    let cluster = Cluster::start(2, 1).await;
    // The first message to the new replica ends before the entry that made the other node a voter.
    let first_message = LogSteps::default().message_entries;
    for number in 0..=first_message {
        assert!(create(&cluster.copy(1), &format!("early-{number}")).await);
    }
    cluster.join(1, 2).await;
    let founder = cluster.copy(1);
    founder
        .set_voters([1, 2].into(), &any_change())
        .await
        .expect("both are there");
    founder
        .transfer_leadership(2, Duration::from_secs(5), TransferMode::Forced)
        .await
        .expect("the second is there");
    let leader = cluster.copy(cluster.leader().await);
    leader
        .set_voters([2].into(), &any_change())
        .await
        .expect("both are there");
    leader.remove_learners([1].into()).await.expect("it leads");
    let removed = cluster.groups[&1].remove_replica(GROUP, 2).await;
    assert!(removed.expect("the disk works"));
    cluster.net.only(move |_, to, request| match request {
        Some(Body::Append { previous, entries, .. }) if to == 1 => entries.len() <= 1 || previous.index < first_message,
        _ => true,
    });
    leader.add_learner(1).await.expect("it leads");
    let is_only_voter = |group: &super::super::Group| group.members().voters() == [1].into();
    let returned = eventually("the first entries have arrived", || {
        cluster.groups[&1].get(GROUP).filter(is_only_voter)
    })
    .await;
    // Three election timeouts.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(is_only_voter(&returned), "the rest of the log does not arrive");
    assert_eq!(returned.led_term(), None, "another node leads the group");
    cluster.net.heal();
    assert!(create(&leader, "late").await);
    eventually("the replica has every task", || {
        (has(&returned, "early-0") && has(&returned, "late")).then_some(())
    })
    .await;
}
