//! The reasons for which a write is refused for good: the same request will be refused again.

use serde::{Deserialize, Serialize};

use xcron_types::instant::rfc3339_ms;
use xcron_types::json::Invalid;
use xcron_types::v1::ResolvedBy;

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("task not found")]
    NotFound,
    /// Create: the id belongs to another task, or to one that was deleted within its retention.
    #[error("the id is in use by a different task, or by a recently deleted one: choose another id")]
    Taken,
    /// The task was deleted, and its retention has not passed.
    #[error("the id belongs to a recently deleted task: choose another id")]
    Deleted,
    /// The request was allowed only if the task did not exist.
    #[error("the task already exists, at revision {revision}")]
    Exists { revision: u32 },
    /// The request was allowed only for another revision.
    #[error("the task has changed and is now at revision {revision}: read it again, then retry")]
    Outdated { revision: u32 },
    /// The instant had passed when the request came.
    #[error("the time is in the past: the current time is {}", now_ms / 1_000)]
    Past {
        /// When the request came, in milliseconds since the Unix epoch.
        now_ms: u64,
    },
    /// The schedule has no future due time, or the leader's release cannot read it.
    #[error("{0}")]
    BadSchedule(String),
    #[error("no run is scheduled: the task is finished, or runs only on request")]
    Finished,
    /// `LIVE_FIRES_MAX` fires of the task wait for an attempt already.
    #[error(
        "too many pending runs: {waiting} runs of this task are waiting for an attempt; retry when some have finished"
    )]
    Busy { waiting: u32 },
    /// The due time that was to be moved has come, and its fire has no outcome yet.
    #[error("the task is running: read it again in a moment, then retry")]
    Firing,
    /// The task would not be valid after this change.
    #[error("{0}")]
    Invalid(Invalid),
    /// A redrive: the task has no failed fire with this id.
    #[error("failed run not found: it has succeeded since, was already retried, or has expired")]
    NotFailed,
    /// Replaces [`Self::Taken`] and [`Self::Deleted`] for a deleted id, if the end of its retention is known.
    #[error("the id belongs to a deleted task, and is reserved until {}", rfc3339_ms(*until_ms))]
    Reserved {
        /// In milliseconds since the Unix epoch.
        until_ms: u64,
        /// The request was a create.
        is_create: bool,
    },
    #[error("the namespace has no calendar named {0:?}: create it first")]
    UnknownCalendar(String),
    /// A redrive of a task that uses `last_success`.
    #[error("a later run has delivered the time window of this one; to send it again anyway, use a backfill")]
    Covered,
    /// A delete with `if_unsent`, or an edit or a touch that would send a one-shot again.
    #[error("the callback was or may have been sent, so this request has not deleted the task or stopped its retries")]
    AlreadySent,
    /// A redrive of a task that uses `last_success`.
    #[error("the run due at {} is not done either, and its window includes this one's: retry that run, or wait for it", rfc3339_ms(*due_ms))]
    Narrower { due_ms: u64 },
    /// A redrive, or a second resolution.
    #[error("this failure is no longer open: it was resolved by {}", .0.words())]
    Resolved(ResolvedBy),
    #[error("this entry only counts failures that are too old to retry: backfill those that you need, then resolve it")]
    OnlyCounted,
    #[error("{0}")]
    NothingToRun(String),
    #[error("{0}")]
    PeriodClosed(String),
    #[error("{0}")]
    PeriodConflict(String),
    #[error("{0}")]
    BadNeeds(String),
    #[error(
        "a task with this id has had runs in this cluster, and lacks the export's unfinished runs or open failures: change the id in its line to import it beside that one"
    )]
    LacksImportedRuns,
    #[error("this needs every node to run the same release: complete the upgrade, remove allow_downgrade, then retry")]
    NotUpgraded,
}
