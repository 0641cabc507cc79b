//! Whether a task has runs left, and whether a deleted task has sent its callback.

use crate::named_enum;

named_enum! {
    /// `pending`: the task has runs left, or runs in progress. `finished`: every run has an outcome.
    #[derive(Default)]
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
    /// Whether a deleted task's callback was sent. Refers to the latest run that was due, or to the next run if none
    /// was. `no`: no request was sent, and none ever will be. `yes`: a response was recorded, whatever its status.
    /// `maybe`: a request may have been sent, and may still arrive.
    pub enum Fired {
        /// No request was sent, and none ever will be.
        No = "no",
        /// A response was recorded, whatever its status.
        Yes = "yes",
        /// A request may have been sent, and may still arrive.
        Maybe = "maybe",
    }
}
