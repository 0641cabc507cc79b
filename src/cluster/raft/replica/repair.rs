//! A replica whose rows are damaged: it keeps its log and its vote, does not lead, and waits for a snapshot. Also the entry at which
//! a leader has the replicas checked.

use crate::raft::records::{Content, LogId};
use crate::raft::replica::Replica;
use xcron_core::verify::Integrity;
use xcron_types::id::NodeId;

impl Replica {
    pub fn integrity(&self) -> &Integrity {
        &self.integrity
    }

    pub(super) fn is_damaged(&self) -> bool {
        matches!(self.integrity, Integrity::Damaged(_))
    }

    /// Returns whether it has changed. Only a snapshot brings a damaged replica back into service, and a verdict says nothing about
    /// the rows of a snapshot that is being installed.
    pub fn set_integrity(&mut self, integrity: Integrity) -> bool {
        if self.is_damaged() || self.is_installing || self.integrity == integrity {
            return false;
        }
        self.integrity = integrity;
        if self.is_damaged() && !self.is_stopped() && self.raft.state != raft_rs::StateRole::Follower {
            self.step_down();
        }
        true
    }

    /// Nothing is applied to the damaged rows any more, so a snapshot may replace them.
    pub fn await_repair(&mut self) {
        self.awaits_repair = true;
    }

    /// The node that this replica should ask for a snapshot now.
    pub fn repairer(&self) -> Option<NodeId> {
        self.known_leader()
            .filter(|_| self.awaits_repair && !self.is_installing)
    }

    /// A follower has asked this leader for a snapshot.
    pub fn repair(&mut self, node: NodeId) {
        if let Some(follower) = self.leader.as_mut().and_then(|leader| leader.followers.get_mut(&node)) {
            follower.needs_repair = true;
            self.wake.add(self.id);
        }
    }

    /// The end of the log, if this replica may append to it.
    pub fn verifies_after(&self) -> Option<LogId> {
        self.acting_term().map(|_| self.log().last)
    }

    /// `None` if this replica may not append.
    pub fn append_blank(&mut self) -> Option<()> {
        self.acting_term()?;
        self.append(Content::Blank);
        self.changed();
        Some(())
    }
}
