//! Tests with several replicas in one process: leadership transfer and restart.

use std::time::Duration;

use super::records::{self, LogId};
use super::replica::LEASE;
use super::testing::{Cluster, GROUP, create, eventually, has};
use super::wire::{self, Body, Election, Message, RaftAnswer, RaftRequest};
use super::{Groups, Standing, TransferMode};
use xcron_types::id::NodeId;

mod bursts;
mod catching_up;
mod collecting;
mod damaged;
mod fences;
mod lone_writes;
mod removed;

const SHORT: Duration = Duration::from_millis(50);

async fn ask(groups: &Groups, from: NodeId, request: &RaftRequest) -> RaftAnswer {
    let answer = groups.answer(from, &wire::encode_request(GROUP, request)).await;
    wire::decode_answer(&answer).expect("own bytes")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_to_a_node_that_does_not_answer_ends_in_an_election() {
    let cluster = Cluster::start(3, 3).await;
    cluster
        .net
        .only(|_, to, request| !(to == 2 && matches!(request, Some(Body::TakeOver))));
    let term = cluster.copy(1).led_term().expect("it leads");
    let failed = cluster
        .copy(1)
        .transfer_leadership(2, SHORT, TransferMode::Forced)
        .await;
    assert!(failed.is_err() || cluster.copy(1).led_term().is_none(), "{failed:?}");
    assert!(!cluster.copy(1).may_act() || cluster.copy(1).led_term() != Some(term));
    let leader = cluster.leader().await;
    assert!(cluster.copy(leader).led_term() > Some(term));
    assert!(create(&cluster.copy(leader), "after").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_one_follower_steps_down_after_a_failed_transfer() {
    // With two voters no other node can be elected: the leader itself must start the election.
    let cluster = Cluster::start(2, 2).await;
    let term = cluster.copy(1).led_term();
    cluster.net.only(|_, _, _| false);
    assert!(
        cluster
            .copy(1)
            .transfer_leadership(2, SHORT, TransferMode::Forced)
            .await
            .is_err()
    );
    eventually("it has stepped down", || {
        cluster.copy(1).led_term().is_none().then_some(())
    })
    .await;
    cluster.net.heal();
    let leader = cluster.leader().await;
    assert!(cluster.copy(leader).led_term() > term);
    assert!(create(&cluster.copy(leader), "after").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_sends_but_receives_nothing_ends_its_term() {
    let cluster = Cluster::start(3, 3).await;
    let isolated = cluster.leader().await;
    let term = cluster.copy(isolated).led_term();
    cluster.net.drop_incoming(isolated);
    let leader = eventually("another leads", || {
        let mut others = cluster.groups.keys().filter(|node| **node != isolated);
        others.find(|node| cluster.copy(**node).may_act()).copied()
    })
    .await;
    assert!(cluster.copy(leader).led_term() > term);
    assert!(create(&cluster.copy(leader), "meanwhile").await);
    cluster.net.heal();
    eventually("it follows", || {
        (cluster.copy(isolated).leader() == Some(leader)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_acts_after_a_suspension_only_with_a_new_confirmation() {
    let cluster = Cluster::start(3, 3).await;
    let leader = cluster.leader().await;
    let group = cluster.copy(leader);
    eventually("it may act", || group.may_act().then_some(())).await;
    cluster.net.only(|_, _, _| false);
    cluster.disks[&leader].clock.suspend(Duration::from_mins(5));
    assert!(
        !group.may_act(),
        "another node may have become leader in these five minutes"
    );
    cluster.net.heal();
    eventually("a leader acts again", || {
        let mut nodes = cluster.groups.keys();
        nodes.find(|node| cluster.copy(**node).may_act()).map(drop)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_transfer_waits_until_no_callback_is_in_flight() {
    let cluster = Cluster::start(3, 3).await;
    let group = cluster.copy(1);
    let fire = group.begin_fire();
    let mut transfer_leadership = Box::pin(group.transfer_leadership(2, SHORT, TransferMode::Planned));
    let early = tokio::time::timeout(4 * SHORT, &mut transfer_leadership).await;
    assert!(
        early.is_err() && group.may_fire(),
        "it continues to fire during the wait"
    );
    drop(fire);
    assert_eq!(transfer_leadership.await, Ok(()));
    assert_eq!(cluster.leader().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_waits_for_callbacks_unless_it_is_forced() {
    let cluster = Cluster::start(3, 3).await;
    let group = cluster.copy(1);
    let fire = group.begin_fire();
    let transfer = group.transfer_leadership(2, SHORT, TransferMode::Opportunistic);
    let (tried, fires_meanwhile) = tokio::join!(biased; transfer, async { group.may_fire() });
    assert!(tried.is_err() && fires_meanwhile);
    assert!(group.leads().is_some() && group.may_fire(), "it still leads and fires");
    let cut = tokio::time::timeout(
        SHORT,
        group.transfer_leadership(2, Duration::from_secs(9), TransferMode::Forced),
    )
    .await;
    assert!(
        cut.is_err() && group.may_fire(),
        "a transfer that is dropped leaves nothing behind"
    );
    assert_eq!(group.transfer_leadership(2, SHORT, TransferMode::Forced).await, Ok(()));
    drop(fire);
    assert_eq!(cluster.leader().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stop_waits_for_the_fires_and_claims_that_have_begun() {
    let cluster = Cluster::start(1, 1).await;
    let group = cluster.copy(1);
    let (first, second) = (group.begin_fire(), group.begin_fire());
    let mut settled = Box::pin(group.fires_settled());
    assert!(tokio::time::timeout(SHORT, &mut settled).await.is_err());
    // It need not end: it has begun later.
    let _later = group.begin_fire();
    drop(second);
    assert!(tokio::time::timeout(SHORT, &mut settled).await.is_err());
    drop(first);
    settled.await;
    let claim = group.begin_claim().expect("it does not stop yet");
    let mut last = Box::pin(group.last_claims());
    assert!(tokio::time::timeout(SHORT, &mut last).await.is_err());
    assert!(group.begin_claim().is_none(), "the next leader claims it");
    drop(claim);
    last.await;
}

/// Node 9 asks for a vote in a far later term.
fn ask_vote(groups: &Groups, election: Election, last: LogId) {
    let body = Body::AskVote {
        election,
        last,
        commit: LogId::default(),
    };
    groups.hear(
        9,
        &records::encode(&vec![Message {
            group: GROUP,
            term: 1_000,
            body,
        }]),
    );
}

/// Stops the node's replica. Returns whether it has voted for node 9.
async fn has_voted(cluster: &Cluster, node: NodeId) -> bool {
    cluster.copy(node).end().await;
    cluster.copy(node).with(|replica| replica.log().vote.candidate == 9)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_replica_is_still_bound_by_the_lease_of_its_leader() {
    for (election, after, votes) in [
        (Election::Timeout, LEASE * 9 / 10, false),
        (Election::Timeout, LEASE, true),
        (Election::Transfer, Duration::ZERO, true),
    ] {
        let mut cluster = Cluster::start(3, 3).await;
        cluster.net.only(|_, _, _| false);
        cluster.disks[&3].clock.freeze();
        cluster.restart(3).await;
        assert_eq!(cluster.copy(3).leader(), None, "no leader has contacted it yet");
        cluster.disks[&3].clock.suspend(after);
        ask_vote(&cluster.groups[&3], election, LogId { term: 999, index: 999 });
        assert_eq!(has_voted(&cluster, 3).await, votes, "{election:?} after {after:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_installed_only_at_its_own_log_position() {
    let cluster = Cluster::start(2, 1).await;
    assert!(create(&cluster.copy(1), "before").await);
    cluster.groups[&2].host(GROUP).await.expect("an empty copy");
    let (snapshot, own) = cluster.copy(1).machine().snapshot().expect("it is open");
    for (last, is_taken) in [
        (
            LogId {
                index: own.index + 1,
                ..own
            },
            false,
        ),
        (own, true),
    ] {
        let mut chunks = snapshot.chunks();
        while let Some(chunk) = chunks.next_chunk().expect("readable") {
            assert_eq!(
                ask(&cluster.groups[&2], 1, &RaftRequest::Chunk(chunk)).await,
                RaftAnswer::Stored
            );
        }
        let mut answer = RaftAnswer::Installing(0);
        while matches!(answer, RaftAnswer::Installing(_)) {
            answer = ask(&cluster.groups[&2], 1, &RaftRequest::Install { term: own.term, last }).await;
        }
        assert_eq!(answer == RaftAnswer::Installed, is_taken, "{answer:?}");
        assert_eq!(has(&cluster.copy(2), "before"), is_taken);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_goes_on_if_its_successor_never_gets_the_whole_log() {
    let cluster = Cluster::start(3, 3).await;
    cluster
        .net
        .only(|_, to, message| to != 2 || !matches!(message, Some(Body::Append { .. })));
    let (group, term) = (cluster.copy(1), cluster.copy(1).led_term());
    assert!(create(&group, "missed").await);
    assert!(group.transfer_leadership(2, SHORT, TransferMode::Forced).await.is_err());
    assert_eq!((cluster.leader().await, group.led_term()), (1, term));
    cluster.net.heal();
    eventually("lost entries are sent again", || {
        has(&cluster.copy(2), "missed").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_replica_is_at_most_one_change_of_members_behind_its_log() {
    let cluster = Cluster::start(3, 3).await;
    cluster.groups[&1].shutdown().await;
    // A power cut has taken the state and the commit index, which are not synced with the entries.
    let wal = &cluster.disks[&1].wal;
    wal.save_committed(GROUP.0, records::encode(&0_u64));
    let log = super::log::Log::open(wal, GROUP, &records::AppliedPosition::default()).expect("undamaged");
    assert_eq!(
        (&log.members.outgoing, &log.members.voters),
        (&[1].into(), &[1, 2, 3].into())
    );
    assert!(log.has_open_change() && !log.newest_members().is_joint());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_a_replica_ends_its_leadership_and_the_node() {
    let cluster = Cluster::start(1, 1).await;
    let group = cluster.copy(1);
    assert!(
        tokio::spawn(async move { group.with(|_| -> u8 { panic!("expected in this test") }) })
            .await
            .is_err()
    );
    assert!(cluster.disks[&1].failure.get().is_some() && !cluster.copy(1).may_act());
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_dropped_transfer_a_new_leader_is_elected() {
    let cluster = Cluster::start(3, 3).await;
    cluster
        .net
        .only(|_, _, request| !matches!(request, Some(Body::TakeOver)));
    let (group, term) = (cluster.copy(1), cluster.copy(1).led_term());
    {
        let mut transfer_leadership = Box::pin(group.transfer_leadership(2, SHORT, TransferMode::Forced));
        let cut = tokio::time::timeout(4 * SHORT, &mut transfer_leadership).await;
        assert!(cut.is_err(), "the transfer request was sent and not answered");
        assert_eq!(group.led_term(), term);
        assert!(!group.may_act(), "another may be elected before the lease is over");
    }
    // It is unknown whether the request arrives. So this leader never acts again in this term, and a new term begins soon.
    let leader = cluster.leader().await;
    assert!(cluster.copy(leader).led_term() > term);
    assert!(create(&cluster.copy(leader), "after").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_voters_that_lowers_safety_is_refused_and_counted() {
    let cluster = Cluster::start(4, 3).await;
    let leader = cluster.copy(1);
    cluster.join(1, 4).await;
    let standing = |dead: &[NodeId], draining: &[NodeId], replicas| Standing {
        alive: (1..=4).filter(|node| !dead.contains(node)).collect(),
        draining: draining.iter().copied().collect(),
        replicas,
    };
    let members = leader.members();
    for (voters, standing) in [
        (vec![1], standing(&[], &[], 3)),
        (vec![1, 2], standing(&[], &[], 3)),
        (vec![1], standing(&[2], &[3], 3)),
        (vec![1, 2, 4], standing(&[4], &[], 3)),
        (vec![1, 2, 4], standing(&[], &[4], 3)),
    ] {
        let refused = leader.set_voters(voters.iter().copied().collect(), &standing).await;
        assert!(refused.is_err(), "{voters:?} with {standing:?}");
    }
    assert_eq!(leader.members().voters(), members.voters());
    assert_eq!(leader.parts().metrics.unsafe_changes.get(), 5);
    let replaced = leader.set_voters([1, 2, 4].into(), &standing(&[3], &[], 3)).await;
    assert_eq!(replaced, Ok(()));
    let drained = leader.set_voters([1].into(), &standing(&[], &[4], 3)).await;
    assert_eq!(drained, Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_the_log_is_not_caught_up_before_it_has_applied_it() {
    let cluster = Cluster::start(2, 2).await;
    let (stall, stalled) = std::sync::mpsc::channel::<()>();
    cluster.disks[&2]
        .applying
        .offload(Box::new(move || while stalled.recv().is_ok() {}));
    // With two voters, each of these is in both logs.
    for number in 0..120 {
        assert!(create(&cluster.copy(1), &format!("task-{number}")).await);
    }
    let is_caught_up = || cluster.copy(1).members().members[&2].is_caught_up();
    eventually("it lags", || (!is_caught_up()).then_some(())).await;
    drop(stall);
    eventually("it has caught up", || is_caught_up().then_some(())).await;
}
