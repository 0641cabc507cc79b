//! The metrics of the Raft groups of a node.

use xcron_runtime::metrics::buckets::{API_SECONDS, BATCH_COUNTS, LATENESS_SECONDS, WORK_SECONDS};
use xcron_runtime::metrics::{Counter, Gauge, Histogram, Histograms, declare};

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
        /// Checks of the rows of a replica that this node has finished.
        replica_checks: Counter = "replica_checks";
        /// Times that a replica on this node was found damaged, or different from others.
        replica_faults: Counter = "replica_faults";
        /// Damaged replicas on this node that were replaced by a snapshot.
        replica_repairs: Counter = "replica_repairs";
        /// Replicas on this node that are damaged, or differ from others.
        replicas_damaged: Gauge = "replicas_damaged";
        /// Time for one step of the check of a replica.
        check_step: Histogram = "replica_check_step_seconds", API_SECONDS;
        /// Time from the proposal of a client's write to its answer.
        proposal: Histogram = "proposal_duration_seconds", API_SECONDS;
        /// Time to send a snapshot and have it installed.
        snapshot: Histogram = "snapshot_duration_seconds", LATENESS_SECONDS;
        /// Time for a change of a group's members or leader, by result.
        moves: Histograms = "group_move_seconds", "result", LATENESS_SECONDS;
    }
}
