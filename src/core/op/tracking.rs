//! The operations that need [`crate::task::tracking`]. These types are stored in the log, so they may only gain
//! variants at the end. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::op::job::{JobOp, JobTicket};
use crate::op::{FireRef, Stamp, Touch};
use crate::reason::Reason;
use crate::task::parked::ParkedRun;
use crate::task::tracking::ExecutionStatus;
use crate::task::{AttemptKey, FireKey, RunRef};
use xcron_types::id::TaskKey;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum TrackingOp {
    /// Turns on run tracking (the per-task state in `task/tracking.rs`) in the Raft group, and does nothing else.
    Start,
    Report(Box<RuledReport>),
    /// Stops silent workers from blocking the task's other runs, if their next report is overdue at `at_ms`. No worker
    /// counts as overdue before `not_before_ms`.
    Release {
        key: TaskKey,
        at_ms: u64,
        not_before_ms: u64,
    },
    /// Marks a failed run as resolved at a user's request, so that it no longer needs attention. Nothing is sent.
    Resolve {
        key: TaskKey,
        run: RunRef,
        note: String,
        stamp: Stamp,
    },
    /// Indexes a task as recurring, if it was indexed as a one-shot task before run tracking.
    Reindex {
        key: TaskKey,
        revision: u32,
    },
    /// Sets a lower bound on the next leader's generation (a counter that rises with each new leader), because
    /// receivers of imported tasks may have seen higher generations from the old cluster.
    RaiseGeneration(u64),
    /// Sets an imported task's next due time and restart state to the exported values, unless its next due time is no
    /// longer `expected_ms`.
    Position {
        key: TaskKey,
        expected_ms: Option<u64>,
        due_ms: u64,
        restarts_since_ms: Option<u64>,
    },
    /// Postpones the next run past `count` later due times, starting at `from_ms`, and records those as skipped.
    Postpone {
        touch: Touch,
        from_ms: u64,
        count: u64,
    },
    Freeze(crate::auxiliary::Freeze),
    /// Parks a run. Follows the report of the run's failed attempt in the same log entry.
    Park(ParkedRun),
    /// Makes a parked run's next attempt due at `at_ms`, unless the run has changed since the leader read it.
    Wake {
        run: ParkedRun,
        at_ms: u64,
    },
    /// Turns on all rules of [`crate::history`] up to the one with this name.
    KeepCauses,
    /// Stores the live output of a running job, which the leader is about to end without a final report.
    SaveOutput {
        key: TaskKey,
        fire: FireKey,
        /// When the leader received the output.
        at_ms: u64,
        output: String,
    },
    /// Like [`crate::op::runs::RunsOp::DropOutput`], but also frees the quota of tasks that no longer exist. Old data
    /// may still count the output of expired tasks.
    DropOutput {
        namespace: String,
        attempts: Vec<(TaskKey, AttemptKey)>,
    },
    /// Turns on all rules of [`crate::history`] up to the one with this name.
    KeepWork,
    Lose(Box<LostRuns>),
    /// Like [`crate::op::Op::Expire`], but also removes a task with open failures, because the leader's settings ask
    /// for that.
    ExpireWithFailures {
        key: TaskKey,
        at_ms: u64,
    },
    /// Advances the schedule past a run whose first attempt is still in flight, so that the next can start beside it.
    Begin(FireRef),
    /// Precedes an edit of the schedule: marks its new due times on skipped days as spent. Always replies `Changed`, so
    /// that the leader then decides the edit.
    MarkSpent {
        key: TaskKey,
        revision: u32,
        dues_ms: Vec<u64>,
    },
    /// Turns on all rules of [`crate::history`].
    FiveRules,
}

/// Due times that are skipped and become open failures ([`crate::features::lost`]).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostRuns {
    pub(crate) key: TaskKey,
    /// The operation applies only if the task still has this revision, and the next due time `expected_ms`.
    pub(crate) revision: u32,
    pub(crate) expected_ms: u64,
    /// Whether the run at `expected_ms` is queued instead, because it may be in flight.
    pub(crate) queues_first: bool,
    pub(crate) dues_ms: Vec<u64>,
    pub(crate) reason: Reason,
    pub(crate) next_due_ms: Option<u64>,
    pub(crate) at_ms: u64,
}

/// Describes the worker that sent a job's report. Also sent between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportSender {
    /// The hash of the report's `claimant`. `None` if the worker does not use claims.
    pub claimant: Option<u128>,
    pub is_in_doubt: bool,
    /// Whether the report URL was issued by the cluster from which this one was restored.
    pub is_from_before_restore: bool,
}

/// A job's report with the leader's classification. The operation is rejected if the task's current state gives a
/// different classification.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuledReport {
    pub(crate) ticket: JobTicket,
    pub(crate) sender: ReportSender,
    /// Whether the job succeeded. `None` for a heartbeat.
    pub(crate) has_succeeded: Option<bool>,
    pub(crate) at_ms: u64,
    /// When the task expires, if nothing is due any more.
    pub(crate) expire_ms: u64,
    pub(crate) ruling: ReportKind,
    /// The operation that stores the report's content, if there is anything to store.
    pub job: Option<JobOp>,
}

/// The classification of a job's report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ReportKind {
    /// The report is for an unfinished job, and comes from the worker that claimed it or involves no claim.
    Current,
    /// The report is the first to claim an unfinished job, so its sender gets the job.
    WinsClaim,
    /// The report is for a job that the old cluster started after the backup. The restored cluster takes the job over.
    StartedBeforeRestore,
    /// The report is for a job that has ended. `None` means that the task has no record of the sender's work on it.
    Late(Option<WorkerUpdate>),
    /// The report comes from a worker that did not get the claim, and is ignored.
    Refused,
}

/// The new status of a worker that has reported after its job had ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WorkerUpdate {
    /// The position of the worker's record in `Tracked::executions`.
    pub(crate) index: usize,
    pub(crate) status: ExecutionStatus,
}

/// The effect of a schedule change on the runs of the old schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleChange {
    /// The task's jitter: how long after their due times its runs start.
    pub(crate) jitter_ms: u64,
    pub(crate) next: NextDue,
    /// The unfinished runs to cancel. All others continue.
    pub(crate) cancelled: Vec<FireKey>,
    /// Whether the count of runs toward `max_runs` restarts at 0.
    pub(crate) resets_run_count: bool,
    pub(crate) notes: Vec<String>,
}

/// How a schedule change treats the old schedule's next due time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum NextDue {
    /// No outcome is recorded: there was no next due time, or the new schedule reaches it later.
    #[default]
    DropSilently,
    /// The due time is also the new schedule's next one. `following_ms` is the new schedule's due time after it.
    Keep { following_ms: Option<u64> },
    /// The due time is in the future and not on the new schedule, so its run is cancelled.
    Cancel,
    /// The due time has come, so its run is queued. `missed` further due times have passed since, starting at
    /// `missed_from_ms`.
    QueueRun { missed_from_ms: u64, missed: u64 },
}

impl TrackingOp {
    /// Returns the task whose unfinished runs ("fires") this operation may change or end, so that the caller can
    /// compare that task before and after, and record any new outcomes.
    ///
    /// `None` if the operation touches no unfinished run. For example, `Resolve` concerns a run that has already ended.
    pub(crate) fn ends_fires_of(&self) -> Option<TaskKey> {
        match self {
            // These two change the time at which a waiting run is retried.
            Self::Park(run) | Self::Wake { run, .. } => Some(run.key),
            Self::Begin(of) => Some(of.key),
            Self::Report(report) => Some(report.ticket.key),
            // Postponing the next run records the due times that it passes as skipped runs.
            Self::Postpone { touch, .. } => Some(touch.key),
            // This unblocks the runs that wait for a long job whose worker has stopped reporting.
            Self::Release { key, .. } => Some(*key),
            Self::Lose(lost) => Some(lost.key),
            Self::Start
            | Self::ExpireWithFailures { .. }
            | Self::Resolve { .. }
            | Self::Reindex { .. }
            | Self::RaiseGeneration(_)
            | Self::Freeze(_)
            | Self::KeepCauses
            | Self::KeepWork
            | Self::FiveRules
            | Self::SaveOutput { .. }
            | Self::DropOutput { .. }
            | Self::MarkSpent { .. }
            | Self::Position { .. } => None,
        }
    }
}
