//! How a run ended.

use crate::named_enum;

// Variants are stored by position, so add new ones only at the end.
named_enum! {
    /// The final result of a run.
    pub enum Verdict {
        /// The target responded with a success status.
        Delivered = "delivered",
        /// Every attempt failed, or the receiver refused further attempts, as with a 410 response.
        Failed = "failed",
        /// There was no attempt, or its result is unknown. The reason says which.
        Skipped = "skipped",
        /// The run was still unfinished when its task was deleted, replaced, or ended at the receiver's request.
        Cancelled = "cancelled",
    }
}
