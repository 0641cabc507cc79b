//! How a task is doing.

use crate::named_enum;

named_enum! {
    /// `pending`: the task has runs left, or runs in progress. `finished`: every run has an outcome.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum TaskStatus {
        /// The task has runs left, or runs in progress. It may be paused.
        #[default]
        Pending = "pending",
        /// Every run has an outcome.
        Finished = "finished",
        _ => Unknown,
    }
}

named_enum! {
    /// The status that a listed task must have.
    #[non_exhaustive]
    pub enum StatusFilter {
        /// The task has runs left. It may be paused.
        Pending = "pending",
        /// The task is pending and paused.
        Paused = "paused",
        /// Every run has an outcome.
        Finished = "finished",
    }
}

named_enum! {
    /// How a task is doing. A pending task has the first that applies of `running` (a long job), `paused`, `failing` (it is recurring
    /// and its last finished run failed), `retrying` and `scheduled`. A finished task is `succeeded`, `failed` or `skipped`, by its
    /// last run.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Health {
        /// The task is waiting for its next run.
        #[default]
        Scheduled = "scheduled",
        /// A long job of the task is running.
        Running = "running",
        /// An attempt has failed, and its run is waiting for the next one.
        Retrying = "retrying",
        /// The task is recurring, and its last finished run failed.
        Failing = "failing",
        /// The task is paused.
        Paused = "paused",
        /// The task has finished, and its last run was delivered.
        Succeeded = "succeeded",
        /// The task has finished, and its last run failed.
        Failed = "failed",
        /// The task has finished, and its last run was skipped or cancelled.
        Skipped = "skipped",
        _ => Unknown,
    }
}
