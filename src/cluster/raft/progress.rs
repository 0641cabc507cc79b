//! Lets the health monitor see whether this node is applying its logs, and delay the node's elections.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::raft::groups::Groups;
use xcron_types::id::NodeId;

/// The progress of all replicas of a node at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyProgress {
    /// The sum of all replicas' applied log indexes. Only useful for detecting progress between two samples.
    pub applied: u64,
    /// Whether any log entries are waiting to be synced or applied.
    pub is_waiting: bool,
}

impl Groups {
    /// Returns the combined progress of this node's replicas in applying their logs. Does no I/O.
    pub fn progress(&self) -> ApplyProgress {
        self.iter().fold(ApplyProgress::default(), |sum, group| ApplyProgress {
            applied: sum.applied.wrapping_add(group.applied_index()),
            is_waiting: sum.is_waiting || group.with(|replica| replica.waits_for_disk()),
        })
    }

    /// Returns the number of Raft groups in which this node's leader lease has run out since the last call.
    pub(crate) fn take_lost_leases(&self) -> usize {
        self.iter()
            .filter(|group| group.with(|replica| std::mem::take(&mut replica.has_lost_lease)))
            .count()
    }

    /// Returns the number of Raft groups that this node leads, with or without a lease.
    pub(crate) fn led_count(&self) -> usize {
        self.iter()
            .filter(|group| group.with(|replica| replica.led_term().is_some()))
            .count()
    }

    /// Measures how long the log takes to make a write durable. The channel closes if the log has failed.
    pub(crate) fn probe_disk(&self) -> oneshot::Receiver<Duration> {
        let (sender, receiver) = oneshot::channel();
        let clock = self.parts().clock.clone();
        let began = clock.monotonic();

        // The writer's thread reads the clock, so that a busy async runtime does not count against the disk.
        self.parts().wal.probe(Box::new(move |result| {
            if result.is_ok() {
                // The receiver is gone if the node is stopping.
                let _ = sender.send(clock.monotonic().saturating_sub(began));
            }
        }));
        receiver
    }

    /// Tells each replica the latencies of the nodes with a slow disk, whose votes take that long.
    pub(crate) fn allow_for_slow_disks(&self, slow: &BTreeMap<NodeId, Duration>) {
        for group in self.iter() {
            group.with(|replica| replica.allow_for_slow_disks(slow));
        }
    }

    /// Makes each replica that is on this node now wait an extra `delay` before it starts an election. Voting for other
    /// nodes is unaffected.
    pub(crate) fn delay_elections(&self, delay: Duration) {
        for group in self.iter() {
            group.with(|replica| replica.delay_elections(delay));
        }
    }
}
