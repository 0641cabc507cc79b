//! Whether this node applies its logs, and how long it lets the others stand first in elections.

use std::time::Duration;

use crate::raft::groups::Groups;

/// The progress of all replicas of a node at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyProgress {
    /// The sum of the applied indexes. Only its changes have a meaning.
    pub applied: u64,
    /// Some entries wait to be synced or applied.
    pub is_waiting: bool,
}

impl Groups {
    /// Does no I/O.
    pub fn progress(&self) -> ApplyProgress {
        self.iter().fold(ApplyProgress::default(), |sum, group| ApplyProgress {
            applied: sum.applied.wrapping_add(group.applied_index()),
            is_waiting: sum.is_waiting || group.with(|replica| replica.waits_for_disk()),
        })
    }

    /// The number of groups in which this node's lease has run out since the last call.
    pub(crate) fn take_lost_leases(&self) -> usize {
        self.iter()
            .filter(|group| group.with(|replica| std::mem::take(&mut replica.has_lost_lease)))
            .count()
    }

    /// Each replica that is hosted now waits this much longer before it stands for election. It votes as before.
    pub fn delay_elections(&self, delay: Duration) {
        for group in self.iter() {
            group.with(|replica| replica.delay_elections(delay));
        }
    }
}
