//! Handles a replica whose rows are damaged: it keeps its log and its vote, does not lead, and waits for a snapshot.
//! Also appends the blank entry at which a leader has the replicas verified.

use crate::raft::records::{Content, LogId};
use crate::raft::replica::Replica;
use xcron_core::verify::Integrity;
use xcron_types::id::NodeId;

impl Replica {
    pub(crate) fn integrity(&self) -> &Integrity {
        &self.integrity
    }

    pub(super) fn is_damaged(&self) -> bool {
        matches!(self.integrity, Integrity::Damaged(_))
    }

    /// Records a verification result, and returns whether the replica's integrity has changed.
    ///
    /// Ignored if the replica is already damaged, because only a snapshot repairs it. Also ignored while a snapshot is
    /// being installed, because the result describes the old rows.
    pub(crate) fn set_integrity(&mut self, integrity: Integrity) -> bool {
        if self.is_damaged() || self.is_installing || self.integrity == integrity {
            return false;
        }
        self.integrity = integrity;
        if self.is_damaged() && !self.is_stopped() && self.raft.state != raft_rs::StateRole::Follower {
            self.step_down();
        }
        true
    }

    /// Allows a snapshot to replace the damaged rows. Call this once log entries are no longer applied to them.
    pub(crate) fn await_repair(&mut self) {
        self.awaits_repair = true;
    }

    /// Returns the leader to ask for a repair snapshot. Returns `None` if no leader is known, no repair is needed, or a
    /// snapshot is already being installed.
    pub(crate) fn repairer(&self) -> Option<NodeId> {
        if !self.awaits_repair || self.is_installing {
            return None;
        }
        self.known_leader()
    }

    /// On the leader, schedules a snapshot for the damaged follower `node`, which has asked for one.
    pub fn repair(&mut self, node: NodeId) {
        if let Some(follower) = self.leader.as_mut().and_then(|leader| leader.followers.get_mut(&node)) {
            follower.needs_repair = true;
            self.wake.add(self.id);
        }
    }

    /// Returns the id of the last log entry. A verification that starts now checks the replicas at the first blank
    /// entry after it. Returns `None` unless this replica is the acting leader.
    pub(crate) fn last_entry_if_leading(&self) -> Option<LogId> {
        self.acting_term().map(|_| self.log().last)
    }

    /// Appends a blank entry, which marks the log position of a verification. Returns `None` unless this replica is the
    /// acting leader.
    pub(crate) fn append_blank(&mut self) -> Option<()> {
        self.acting_term()?;
        self.append(Content::Blank);
        self.changed();
        Some(())
    }
}
