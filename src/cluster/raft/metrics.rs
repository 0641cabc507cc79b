//! The metrics of the Raft groups of a node.

use xcron_runtime::metrics::buckets::{API_SECONDS, BATCH_COUNTS, LATENESS_SECONDS, WORK_SECONDS};
use xcron_runtime::metrics::{Counter, Gauge, Histogram, Histograms, declare};

declare! {
    /// The metrics of the groups of a node.
    pub struct Metrics {
        /// Operations per log entry.
        proposal_ops: Histogram = "proposal_batch_ops", BATCH_COUNTS;
        /// Time to apply one batch of entries to the state.
        apply: Histogram = "apply_seconds", WORK_SECONDS;
        /// Snapshots sent to and installed by other nodes.
        snapshots_sent: Counter = "snapshots_sent";
        /// Bytes of snapshots sent to other nodes.
        snapshot_bytes: Counter = "snapshot_sent_bytes";
        /// Raft terms started in groups with a replica on this node.
        elections: Counter = "elections";
        /// Times this node became the leader of a group.
        leaderships: Counter = "leaderships";
        /// Voter changes refused because they would have made a group less safe.
        unsafe_changes: Counter = "unsafe_changes_refused";
        /// Replica consistency checks completed by this node.
        replica_checks: Counter = "replica_checks";
        /// Times a replica on this node was found damaged or diverged.
        replica_faults: Counter = "replica_faults";
        /// Damaged replicas on this node that were replaced by a snapshot.
        replica_repairs: Counter = "replica_repairs";
        /// Replicas on this node that are damaged or diverged.
        replicas_damaged: Gauge = "replicas_damaged";
        /// Duration of one step of a replica check.
        check_step: Histogram = "replica_check_step_seconds", API_SECONDS;
        /// Time from proposing a client's write to its result.
        proposal: Histogram = "proposal_duration_seconds", API_SECONDS;
        /// Time to send a snapshot and have it installed.
        snapshot: Histogram = "snapshot_duration_seconds", LATENESS_SECONDS;
        /// Time for a change of a group's members or leader, by result.
        moves: Histograms = "group_move_seconds", "result", LATENESS_SECONDS;
    }
}
