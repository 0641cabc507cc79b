//! Tests that a follower applies the entries that it has collected, although no message follows their commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::raft::Group;
use crate::raft::records::{self, Content, EntryRecord, LogId};
use crate::raft::replica::HEARTBEAT;
use crate::raft::testing::{Cluster, GROUP, create, eventually, has};
use crate::raft::wire::{Body, Message};

/// More entries than a follower collects before it applies them.
const FULL_BATCH: usize = 100;

/// Node 2 of a cluster, cut off from its peers and with a frozen clock, so that only the test can give it work.
struct IdleFollower {
    cluster: Cluster,
    group: Group,
    /// The highest index that the follower has acknowledged as being on its disk.
    acknowledged: Arc<AtomicU64>,
}

impl IdleFollower {
    async fn start() -> Self {
        let cluster = Cluster::start(3, 3).await;
        let group = cluster.copy(2);
        assert!(create(&cluster.copy(1), "first").await);
        eventually("the follower has caught up", || has(&group, "first").then_some(())).await;

        let acknowledged = Arc::new(AtomicU64::new(0));
        let observed = acknowledged.clone();
        cluster.net.only(move |from, to, body| {
            if from == 2
                && let Some(Body::Appended { index }) = body
            {
                observed.fetch_max(*index, Ordering::SeqCst);
            }
            from != 2 && to != 2
        });
        cluster.disks[&2].clock.freeze();

        Self {
            cluster,
            group,
            acknowledged,
        }
    }

    fn receive_from_leader(&self, term: u64, body: Body) {
        let bundle = vec![Message {
            group: GROUP,
            term,
            body,
        }];
        self.cluster.groups[&2].hear(1, &records::encode(&bundle));
    }

    /// Appends and commits `count` entries with this content. Returns the index of the last one.
    async fn commit(&self, content: Content<'static>, count: usize) -> u64 {
        let previous = self.group.with(|replica| replica.log().last);
        let term = previous.term;
        let index = previous.index + count as u64;
        let append = Body::Append {
            previous,
            commit: previous.index,
            entries: vec![records::encode(&EntryRecord { term, content }); count],
        };
        self.receive_from_leader(term, append);

        // A sync wakes the engine too, so it must be over before the commit arrives.
        let is_synced = || (self.acknowledged.load(Ordering::SeqCst) >= index).then_some(());
        eventually("the entries are on disk", is_synced).await;

        self.receive_from_leader(term, Body::Committed(LogId { term, index }));
        index
    }

    async fn wait_until_applied(&self, index: u64) {
        let is_applied = || (self.group.applied_index() >= index).then_some(());
        eventually("the entries are applied", is_applied).await;
    }
}

#[tokio::test]
async fn a_single_entry_is_applied_by_the_followers_own_timer() {
    let follower = IdleFollower::start().await;
    let index = follower.commit(Content::Blank, 1).await;

    eventually("the entry is applied", || {
        follower.cluster.disks[&2].clock.suspend(HEARTBEAT / 20);
        (follower.group.applied_index() >= index).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_read_applies_a_collected_entry() {
    let follower = IdleFollower::start().await;
    let index = follower.commit(Content::Blank, 1).await;

    assert!(follower.group.is_readable().await);

    follower.wait_until_applied(index).await;
}

#[tokio::test]
async fn a_full_batch_is_applied_without_the_timer() {
    let follower = IdleFollower::start().await;

    let index = follower.commit(Content::Blank, FULL_BATCH).await;

    follower.wait_until_applied(index).await;
}

#[tokio::test]
async fn a_change_of_members_is_applied_without_the_timer() {
    let follower = IdleFollower::start().await;
    let mut members = follower.group.with(|replica| replica.log().members.clone());
    members.learners.insert(4);

    let index = follower.commit(Content::Members(members), 1).await;

    follower.wait_until_applied(index).await;
}
