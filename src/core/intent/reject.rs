//! The reasons for which a write is refused for good: the same request will be refused again.

use serde::{Deserialize, Serialize};

use crate::form::invalid::Invalid;

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("no task has this id")]
    NotFound,
    /// Create: the id belongs to another task, or to one that was deleted within its retention.
    #[error(
        "the id is taken by a task with different content, or by one that was deleted a short time ago: choose another id"
    )]
    Taken,
    /// The task was deleted, and its retention has not passed.
    #[error("the id belongs to a task that was deleted a short time ago: choose another id")]
    Deleted,
    /// The request was allowed only if the task did not exist.
    #[error("the task exists already, with revision {revision}")]
    Exists { revision: u32 },
    /// The request was allowed only for another revision.
    #[error("the task has changed and has revision {revision} now: read it again, then repeat the request")]
    Outdated { revision: u32 },
    /// The instant had passed when the request came.
    #[error("the instant is before now, which is {}", now_ms / 1_000)]
    Past {
        /// When the request came, in milliseconds since the Unix epoch.
        now_ms: u64,
    },
    /// The schedule has no future due time, or the leader's release cannot read it.
    #[error("{0}")]
    BadSchedule(String),
    #[error("the task is finished: it has no further due time")]
    Finished,
    /// `LIVE_FIRES_MAX` fires of the task wait for an attempt already.
    #[error(
        "{waiting} fires of this task wait for an attempt, and with these it would be too many: try again when some of them have ended"
    )]
    Busy { waiting: u32 },
    /// The due time that was to be moved has come, and its fire has no outcome yet.
    #[error("the task is firing: read it again in a moment, then repeat the request")]
    Firing,
    /// The task would not be valid after this change.
    #[error("{0}")]
    Invalid(Invalid),
    /// A redrive: the task has no failed fire with this id.
    #[error("no failed fire of this task has this id: it was sent again already, or is too old")]
    NotFailed,
}
