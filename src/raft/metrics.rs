//! The metrics of the Raft groups of a node.

use crate::metrics::buckets::{API_SECONDS, BATCH_COUNTS, LATENESS_SECONDS, WORK_SECONDS};
use crate::metrics::{Counter, Histogram, Histograms, declare};

declare! {
    /// The metrics of the groups of a node.
    pub struct Metrics {
        /// Operations in one log entry.
        proposal_ops: Histogram = "proposal_batch_ops", BATCH_COUNTS;
        /// Time to apply one batch of entries to the state.
        apply: Histogram = "apply_seconds", WORK_SECONDS;
        /// Snapshots of groups that another node has installed.
        snapshots_sent: Counter = "snapshots_sent";
        /// Bytes of snapshots sent to other nodes.
        snapshot_bytes: Counter = "snapshot_sent_bytes";
        /// Terms that have begun in the groups of which this node has a copy.
        elections: Counter = "elections";
        /// Leaderships that this node has begun.
        leaderships: Counter = "leaderships";
        /// Changes of voters that would have lowered a group's safety, and were refused.
        unsafe_changes: Counter = "unsafe_changes_refused";
        /// Time from the proposal of a client's write to its answer.
        proposal: Histogram = "proposal_duration_seconds", API_SECONDS;
        /// Time to send a snapshot and have it installed.
        snapshot: Histogram = "snapshot_duration_seconds", LATENESS_SECONDS;
        /// Time for a change of a group's members or leader, by result.
        moves: Histograms = "group_move_seconds", "result", LATENESS_SECONDS;
    }
}
