//! The operations on long jobs. `core/features/jobs.rs` decides them, and `core/features/jobs/apply.rs` has their effect.
//!
//! Logs contain all types in here: append-only. Instants are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::op::{Settle, Skipped, Stamp};
use crate::reason::Reason;
use crate::task::{AttemptKey, Captured, FireKey, JobTerms, RunRef, StoredReport};
use crate::widened;
use xcron_types::id::{FireId, TaskKey};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JobOp {
    /// Records an attempt that was answered with 202.
    Accept {
        settle: Settle,
        captured: Option<Box<Captured>>,
        terms: JobTerms,
    },
    /// Stores a heartbeat. It accepts the job if its 202 is not recorded.
    Heartbeat { ticket: JobTicket, report: StoredReport },
    /// Ends a job with its final report. It accepts the job first, likewise.
    Finish {
        ticket: JobTicket,
        report: StoredReport,
        ending: Ending,
    },
    /// Keeps a report of a job that has ended.
    Late {
        key: TaskKey,
        attempt: AttemptKey,
        report: StoredReport,
    },
    /// Gives an overdue job more time, because its reports could not reach a leader.
    Extend { job: OverdueJob, until_ms: u64 },
    /// Ends an overdue job.
    TimeOut {
        job: OverdueJob,
        reason: Reason,
        at_ms: u64,
        ending: Ending,
    },
    /// Cancels live fires, as a client asked.
    Cancel {
        key: TaskKey,
        /// The revision for which this was decided.
        revision: u32,
        fires: Vec<FireKey>,
        stamp: Stamp,
        /// When the task expires, if nothing is due any more.
        expire_ms: u64,
    },
}

/// The attempt that a report is about. The report URL contains it.
///
/// It has all that [`crate::op::FireRef`] has, because the leader that made the attempt may die without recording it.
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
    /// When the URL stops being valid.
    pub expire_ms: u64,
    /// How far the revision in the run's id is behind `revision`.
    pub edits: u32,
}

/// Frozen. Release 0.2.0 has a `u32` for the widened revision.
type StoredTicket = (TaskKey, u64, FireKey, u16, u64, Skipped, Option<u64>, JobTerms, u64);

impl From<JobTicket> for StoredTicket {
    fn from(own: JobTicket) -> Self {
        let revision = widened::join(own.revision, own.edits);
        (
            own.key,
            revision,
            own.fire,
            own.attempt,
            own.expected_ms,
            own.skipped,
            own.next_due_ms,
            own.terms,
            own.expire_ms,
        )
    }
}

impl From<StoredTicket> for JobTicket {
    fn from((key, revision, fire, attempt, expected_ms, skipped, next_due_ms, terms, expire_ms): StoredTicket) -> Self {
        let (revision, edits) = widened::split(revision);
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

/// What follows from the end of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ending {
    /// The number of attempts for which this was decided.
    pub attempts: u16,
    /// When the fire is attempted again. `None`: it has its outcome.
    pub retry_ms: Option<u64>,
    /// When the task expires, if nothing is due any more.
    pub expire_ms: u64,
}

/// A job whose time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverdueJob {
    pub key: TaskKey,
    /// Generation of the leader that found it.
    pub generation: u64,
    pub fire: FireKey,
    /// The instant in its phase. A report that came first has changed it.
    pub expected_ms: u64,
}

impl JobTicket {
    /// The revision of a test call, which no task has.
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
    /// The task of which this operation may end fires.
    pub fn ends_fires_of(&self) -> Option<TaskKey> {
        match self {
            Self::Accept { settle, .. } => Some(settle.of.key),
            Self::Heartbeat { ticket, .. } | Self::Finish { ticket, .. } => Some(ticket.key),
            Self::TimeOut { job, .. } => Some(job.key),
            Self::Cancel { key, .. } => Some(*key),
            Self::Late { .. } | Self::Extend { .. } => None,
        }
    }
}
