//! The attempts that this node has handed over, and those that it holds for other nodes. `handover.rs` has the protocol.

use std::collections::BTreeMap;
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::window::Ticket;
use xcron_cluster::raft::FireGuard;
use xcron_cluster::router::Router;
use xcron_core::op::{EncodedOps, Reply};
use xcron_types::id::GroupId;

/// How often a former leader renews its holds, and a node expires those of others.
pub(crate) const TICK: Duration = Duration::from_millis(500);
/// How often forwarding searches for a leader. Each search lasts for about an election.
const FORWARD_TRIES: usize = 5;

/// A ticket's group, generation and number.
pub(crate) type AttemptId = (GroupId, u64, u64);

pub(crate) fn id_of(group: GroupId, ticket: &Ticket) -> AttemptId {
    (group, ticket.generation, ticket.number)
}

/// Another node's attempt, whose task this node does not run meanwhile.
pub(crate) struct Hold {
    pub(crate) ticket: Ticket,
    pub(crate) ticks_left: u32,
    /// Makes a freeze or a stop wait for the attempt, as for this node's own.
    pub(crate) _running: FireGuard,
}

#[derive(Default)]
pub(crate) struct Handovers {
    /// This node's open attempts that it has handed over.
    pub(crate) own: Mutex<BTreeMap<AttemptId, Ticket>>,
    pub(crate) holds: Mutex<BTreeMap<AttemptId, Hold>>,
    /// Notified when `holds` gains an entry.
    pub(crate) has_new_hold: tokio::sync::Notify,
    pub(crate) router: OnceLock<Weak<Router>>,
}

impl std::fmt::Debug for Handovers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handovers").finish_non_exhaustive()
    }
}

impl Handovers {
    pub(crate) fn has_own_attempts(&self) -> bool {
        !self.own.lock().is_empty()
    }

    /// Whether this node has handed over any open attempt of this leadership.
    pub(crate) fn has_handed_over(&self, group: GroupId, generation: u64) -> bool {
        let own = self.own.lock();
        let mut attempts = own.range((group, generation, 0)..=(group, generation, u64::MAX));
        attempts.next().is_some()
    }

    /// Has the group's present leader record the outcomes in `ops`. `None` if they may not be in the log.
    pub(crate) async fn forward(&self, group: GroupId, ops: &EncodedOps) -> Option<Vec<Reply>> {
        let router = self.router.get()?.upgrade()?;
        for _ in 0..FORWARD_TRIES {
            if let Ok(replies) = router.forward_outcomes(group, ops).await {
                // Give this node's replica time to apply the outcomes, because their events are read from it.
                tokio::time::sleep(TICK).await;
                return (replies.len() == ops.count()).then_some(replies);
            }
        }
        None
    }
}
