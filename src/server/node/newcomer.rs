//! Keeps a node that joined with an empty disk from passing `/readyz?scope=node` until all dead nodes have been
//! replaced as Raft voters. A rolling replacement of machines stops the next machine as soon as this one is ready,
//! which could otherwise cost a Raft group its majority. See doc/design/membership.md#names-and-readiness.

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
pub(super) type Awaited = Mutex<Option<String>>;

/// Decides at startup whether this node is new, and so must stay unready until dead Raft voters have been replaced.
/// Marks a joining node on disk, so that the wait continues after a restart.
pub(super) fn begin<P>(world: &World<P>) -> Result<Awaited, IdentityError> {
    let is_joining = world.identity.stage == Stage::Joining;
    if is_joining {
        world.identity_store.mark_newcomer(true)?;
    }
    let waits = is_joining || world.identity_store.is_newcomer();
    Ok(Mutex::new(waits.then(|| CHECKING.to_owned())))
}

/// Keeps a newly joined node unready until all dead Raft voters are replaced, by setting `unready_reason`.
///
/// A marker on disk makes the wait continue after a restart. It is removed when the wait is over, so that a later node
/// failure does not make this node unready again. Returns only if removing the marker fails.
pub(super) async fn delay_readiness(node: &Node, unready_reason: &Awaited) -> IdentityError {
    let is_newly_joined = unready_reason.lock().is_some();
    if !is_newly_joined {
        return std::future::pending().await;
    }

    wait_for_dead_voters_to_be_replaced(node, unready_reason).await;

    let store = node.identity_store.clone();
    if let Err(error) = node.groups.blocking().run(move || store.mark_newcomer(false)).await {
        return error;
    }

    *unready_reason.lock() = None;
    std::future::pending().await
}

/// Polls the Raft groups until several checks in a row confirm that no group has a dead voter left to replace. Updates
/// `unready_reason` after each check.
///
/// A group without a leader cannot be checked. If only such groups remain for a long time, this clears `unready_reason`
/// so that the node becomes ready, but keeps polling.
async fn wait_for_dead_voters_to_be_replaced(node: &Node, unready_reason: &Awaited) {
    // Both count consecutive checks that found no dead voter. A check is conclusive if it covered every group.
    let mut conclusive_checks = 0;
    let mut checks_without_dead_voter = 0_u32;

    while conclusive_checks < CONCLUSIVE_CHECKS_MIN {
        tokio::time::sleep(POLL_INTERVAL).await;
        match node.cluster.takeover().await {
            // A dead node still votes.
            Takeover::Pending(reason) => {
                conclusive_checks = 0;
                checks_without_dead_voter = 0;
                *unready_reason.lock() = Some(reason);
                continue;
            }
            Takeover::Done => conclusive_checks += 1,
            // Some group has no leader.
            _ => conclusive_checks = 0,
        }

        checks_without_dead_voter = checks_without_dead_voter.saturating_add(1);
        let reason = if checks_without_dead_voter < CHECKS_BEFORE_READY_WITHOUT_LEADERS {
            Some(CHECKING.to_owned())
        } else {
            None
        };
        *unready_reason.lock() = reason;
    }
}
