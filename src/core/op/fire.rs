//! Operations of a leader on fires: the claim before an at-most-once attempt, the report of each attempt, and a corrected due
//! time.

use serde::{Deserialize, Serialize};

use crate::reason::Reason;
use crate::task::FireKey;
use xcron_types::id::TaskKey;

/// The fire that an operation is about, and the due times around it as the leader saw them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FireRef {
    pub key: TaskKey,
    /// Generation of the leader that makes the attempt.
    pub generation: u64,
    pub revision: u32,
    pub fire: FireKey,
    /// The schedule's next due time when the fire started. It is before `fire.due_ms` if earlier due times were missed.
    pub expected_ms: u64,
    /// The due times from `expected_ms` on that this fire skips.
    pub skipped: Skipped,
    /// The due time after this one, if there is one. Used only by the first report of the fire.
    pub next_due_ms: Option<u64>,
}

/// Consecutive due times that are skipped for a later one, oldest first: misfires, then overlaps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// Number of due times that passed while no node could fire.
    pub misfires: u64,
    /// Number of due times that passed later, while an earlier fire of the task was not finished.
    pub overlaps: u64,
    /// The first overlap, in milliseconds since the Unix epoch; 0 if there is none.
    pub overlaps_from_ms: u64,
}

impl Skipped {
    pub fn count(&self) -> u64 {
        self.misfires + self.overlaps
    }
}

/// Reserves the only attempt of an at-most-once fire for one leadership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    pub of: FireRef,
    /// Number of the attempt, from 1.
    pub attempt: u16,
    /// The leader's wall clock, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

/// The result of one attempt of a fire, with the leader's decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordAttempt {
    pub of: FireRef,
    /// Number of the attempt, from 1.
    pub attempt: u16,
    pub result: AttemptResult,
    pub reason: Reason,
    /// Whether a byte of the request may have been sent.
    pub is_sent: bool,
    /// When the attempt ended, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// How long the attempt took, in milliseconds; `None` if none was made.
    pub took_ms: Option<u64>,
    /// When the task expires, if this report finishes it, in milliseconds since the Unix epoch.
    pub expire_ms: u64,
}

/// What happens to a fire after an attempt. The leader decides it (`core/retry.rs`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptResult {
    /// Final: the target has accepted the request.
    Delivered,
    /// Not final: there is another attempt.
    Retry {
        /// When the next attempt is due, in milliseconds since the Unix epoch.
        at_ms: u64,
    },
    /// Final: no further attempt.
    Failed,
    /// Final: the target wants no further fires of this task.
    Stop,
    /// Final: the leader that claimed the fire has not reported it, or does not know whether its claim was committed. The request
    /// may have been delivered.
    Unknown,
    /// Final, without an attempt, for the reason of the report.
    Skipped,
    /// Final: the target has accepted the request, and wants no further fires of this task.
    DeliveredLast,
    /// Like [`Self::Unknown`], and an open failure: it may have been sent between a backup and its restore.
    Withheld,
}

impl AttemptResult {
    /// Whether the target has ended the task.
    pub fn ends_task(self) -> bool {
        matches!(self, Self::Stop | Self::DeliveredLast)
    }
}

/// Corrects a next due time that does not match the task's schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reschedule {
    pub key: TaskKey,
    /// Generation of the leader that found the difference.
    pub generation: u64,
    pub revision: u32,
    /// The wrong due time.
    pub expected_ms: u64,
    /// The correct due time.
    pub next_due_ms: u64,
}
