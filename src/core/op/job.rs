//! The operations on long jobs. `core/features/jobs.rs` decides them, and `core/features/jobs/apply.rs` applies them.
//!
//! These types are stored in the log, so they may only gain variants at the end. Times are in milliseconds since the
//! Unix epoch.

use serde::{Deserialize, Serialize};

use crate::op::{RecordAttempt, Skipped, Stamp};
use crate::reason::Reason;
use crate::task::{AttemptKey, Captured, FireKey, JobTerms, RunRef, StoredReport};
use crate::widened;
use xcron_types::id::{FireId, TaskKey};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOp {
    /// Records an attempt that got a 202 response, and marks its job as running.
    Accept {
        settle: RecordAttempt,
        captured: Option<Box<Captured>>,
        terms: JobTerms,
    },
    /// Stores a heartbeat. Also marks the job as running if its 202 has not been recorded.
    Heartbeat { ticket: JobTicket, report: StoredReport },
    /// Ends a job with its final report, even if its 202 has not been recorded.
    Finish {
        ticket: JobTicket,
        report: StoredReport,
        ending: Ending,
    },
    /// Stores a report that arrived after its job had ended.
    Late {
        key: TaskKey,
        attempt: AttemptKey,
        report: StoredReport,
    },
    /// Gives an overdue job more time, because its reports could not reach a leader.
    Extend { job: OverdueJob, until_ms: u64 },
    /// Ends a job that has exceeded its timeout or lost its heartbeat.
    TimeOut {
        job: OverdueJob,
        reason: Reason,
        at_ms: u64,
        ending: Ending,
    },
    /// Cancels unfinished runs at a client's request.
    Cancel {
        key: TaskKey,
        /// The task revision that the leader saw. The operation is rejected if the revision has changed.
        revision: u32,
        fires: Vec<FireKey>,
        stamp: Stamp,
        /// When the task expires, if nothing is due any more.
        expire_ms: u64,
    },
}

/// Identifies the attempt that a job's report is about. The ticket is encoded in the report URL.
///
/// The ticket repeats the data of [`crate::op::FireRef`], because the leader that made the attempt may die without
/// recording it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredTicket", into = "StoredTicket")]
pub struct JobTicket {
    pub key: TaskKey,
    pub revision: u32,
    pub fire: FireKey,
    /// Number of the attempt, from 1.
    pub attempt: u16,
    pub expected_ms: u64,
    pub skipped: Skipped,
    pub next_due_ms: Option<u64>,
    pub terms: JobTerms,
    /// When the report URL expires.
    pub expire_ms: u64,
    /// `revision` minus the revision from which the run's id is derived. Non-zero after edits that keep run ids.
    pub edits: u32,
}

/// The frozen encoding of [`JobTicket`]. The upper half of the field `revision` holds `edits`.
type StoredTicket = (TaskKey, u64, FireKey, u16, u64, Skipped, Option<u64>, JobTerms, u64);

impl From<JobTicket> for StoredTicket {
    fn from(ticket: JobTicket) -> Self {
        let revision = widened::join(ticket.revision, ticket.edits);
        (
            ticket.key,
            revision,
            ticket.fire,
            ticket.attempt,
            ticket.expected_ms,
            ticket.skipped,
            ticket.next_due_ms,
            ticket.terms,
            ticket.expire_ms,
        )
    }
}

impl From<StoredTicket> for JobTicket {
    fn from(stored: StoredTicket) -> Self {
        let (key, revision_and_edits, fire, attempt, expected_ms, skipped, next_due_ms, terms, expire_ms) = stored;

        // The stored format cannot gain fields, so `edits` is packed into the upper half of the revision's `u64`.
        let (revision, edits) = widened::split(revision_and_edits);
        Self {
            key,
            revision,
            fire,
            attempt,
            expected_ms,
            skipped,
            next_due_ms,
            terms,
            expire_ms,
            edits,
        }
    }
}

/// The leader's decision on what happens to a run after its job ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// The run's number of attempts as the leader saw it. The operation is rejected if that number has changed.
    pub attempts: u16,
    /// When to attempt the run again. `None` means that the run ends with this job.
    pub retry_ms: Option<u64>,
    /// When the task expires, if nothing is due any more.
    pub expire_ms: u64,
}

/// A running job that is past its timeout or heartbeat deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueJob {
    pub key: TaskKey,
    /// The generation of the leader that found the job overdue.
    pub generation: u64,
    pub fire: FireKey,
    /// The deadline that the leader saw. If a report has moved the deadline since, the operation is rejected.
    pub expected_ms: u64,
}

impl JobTicket {
    /// The revision that marks a ticket as belonging to a test call. No real task has this revision.
    pub const TEST_REVISION: u32 = 0;

    /// The `webhook-id` of the attempt.
    pub fn fire_id(&self) -> FireId {
        let id = self.run().id(self.key);
        if self.revision == Self::TEST_REVISION {
            id.of_test()
        } else {
            id
        }
    }

    pub(crate) fn run(&self) -> RunRef {
        self.fire.run(self.revision.saturating_sub(self.edits))
    }
}

impl JobOp {
    /// The task whose runs this operation may end, if any.
    pub(crate) fn ends_fires_of(&self) -> Option<TaskKey> {
        match self {
            Self::Accept { settle, .. } => Some(settle.of.key),
            Self::Heartbeat { ticket, .. } | Self::Finish { ticket, .. } => Some(ticket.key),
            Self::TimeOut { job, .. } => Some(job.key),
            Self::Cancel { key, .. } => Some(*key),
            Self::Late { .. } | Self::Extend { .. } => None,
        }
    }
}
