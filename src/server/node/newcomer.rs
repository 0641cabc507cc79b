//! Keeps a node that joined with an empty disk from passing `/readyz?scope=node` until all dead nodes have been
//! replaced as Raft voters. A rolling replacement of machines stops the next machine as soon as this one is ready,
//! which could otherwise cost a Raft group its majority. See doc/design/membership.md#names-and-readiness.
//!
//! The node waits while a voter does not respond and a live node could take its place:
//!
//! - Any live node counts, because the new node may have got the vote of a live node instead of the dead
//!   one's.
//! - The wait survives a restart, but never starts again once it has ended. Otherwise one death would make every node
//!   unready.
//! - Readiness needs contact with a majority of the members only while some group has no leader, so the first of two
//!   nodes stays ready without the second.

use std::time::Duration;

use parking_lot::Mutex;

use crate::node::Node;
use crate::node::world::World;
use xcron_cluster::admin::Takeover;
use xcron_storage::identity::{IdentityError, Stage};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Number of consecutive checks that must find no dead Raft voter before a new node becomes ready. One is not enough:
/// Raft followers learn of a membership change after their leader, and need the old voters until then.
const CONCLUSIVE_CHECKS_MIN: u32 = 3;
/// Number of consecutive checks after which Raft groups without a leader no longer keep a new node unready. Until then,
/// such a group may still be electing a successor to a leader that died.
const CHECKS_BEFORE_READY_WITHOUT_LEADERS: u32 = 20;
const CHECKING: &str = "it is checking that no dead node still votes";

/// The reason why a newly joined node is not ready yet, or `None` if it is not waiting.
pub(super) type UnreadyReason = Mutex<Option<String>>;

/// Decides at startup whether this node is new, and so must stay unready until dead Raft voters have been replaced.
/// Marks a joining node on disk, so that the wait continues after a restart.
pub(super) fn begin<P>(world: &World<P>) -> Result<UnreadyReason, IdentityError> {
    let is_joining = world.identity.stage == Stage::Joining;
    if is_joining {
        world.identity_store.mark_newcomer(true)?;
    }
    let waits = is_joining || world.identity_store.is_newcomer();
    Ok(Mutex::new(waits.then(|| CHECKING.to_owned())))
}

/// Makes a newly joined node ready once all dead Raft voters are replaced, by clearing its `unready_reason`.
///
/// This runs beside the node's other background work, and completes only with an error that must stop the node.
pub(super) async fn delay_readiness(node: &Node, unready_reason: &UnreadyReason) -> IdentityError {
    // At startup, only a newly joined node is given a reason to be unready.
    let is_newly_joined = unready_reason.lock().is_some();
    if is_newly_joined {
        wait_for_dead_voters_to_be_replaced(node, unready_reason).await;
        if let Err(error) = remove_newcomer_marker(node).await {
            return error;
        }
        *unready_reason.lock() = None;
    }
    std::future::pending().await
}

/// Removes the marker on disk that makes a new node wait again after a restart. Otherwise the later failure of another
/// node could make this one unready.
async fn remove_newcomer_marker(node: &Node) -> Result<(), IdentityError> {
    let store = node.identity_store.clone();
    let is_newcomer = false;
    node.groups
        .blocking()
        .run(move || store.mark_newcomer(is_newcomer))
        .await
}

/// Polls the Raft groups until several checks in a row confirm that no group has a dead voter left to replace. Updates
/// `unready_reason` after each check; `None` there lets the node become ready.
///
/// A check cannot inspect a group that has no leader. So two streaks are counted: `without_dead_voter` for checks that
/// found no dead voter, and `conclusive` for those that also inspected every group.
async fn wait_for_dead_voters_to_be_replaced(node: &Node, unready_reason: &UnreadyReason) {
    let mut streaks = CheckStreaks::default();
    while streaks.conclusive < CONCLUSIVE_CHECKS_MIN {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Despite its name, `takeover` changes nothing. It reports whether dead voters still have to be replaced.
        let voter_replacement = node.cluster.takeover().await;
        streaks.record(&voter_replacement);

        let reason = if let Takeover::Pending(dead_voter_message) = voter_replacement {
            Some(dead_voter_message)
        } else if streaks.without_dead_voter < CHECKS_BEFORE_READY_WITHOUT_LEADERS {
            Some(CHECKING.to_owned())
        } else {
            // No dead voter has been seen for a long time, yet the loop has not ended, so some groups must have lacked
            // a leader. Become ready anyway, but keep polling.
            None
        };
        *unready_reason.lock() = reason;
    }
}

/// How many of the latest checks for dead Raft voters have passed in a row.
#[derive(Default)]
struct CheckStreaks {
    /// The checks that found no dead voter, even if they had to skip groups without a leader.
    without_dead_voter: u32,
    /// The checks that found no dead voter, and covered every group.
    conclusive: u32,
}

impl CheckStreaks {
    /// Extends or resets each streak with the result of one more check.
    fn record(&mut self, voter_replacement: &Takeover) {
        let has_dead_voter = matches!(voter_replacement, Takeover::Pending(_));
        self.without_dead_voter = if has_dead_voter {
            0
        } else {
            self.without_dead_voter.saturating_add(1)
        };

        let is_conclusive = matches!(voter_replacement, Takeover::Done);
        self.conclusive = if is_conclusive { self.conclusive + 1 } else { 0 };
    }
}
