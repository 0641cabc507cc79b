//! The calls for long jobs (runs that a receiver accepts with HTTP 202 and finishes later): a receiver's report of
//! progress or of the result, and a client's request to cancel a run.

mod live_output;
pub(super) mod requests;
mod serve;
mod serve_output;

pub use live_output::LiveOutputs;

use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::details::History;
use crate::router::{CallResult, Failed};
use xcron_core::features::jobs::JobDefaults;
use xcron_core::op::job::{JobOp, JobTicket};
use xcron_core::op::tracking::ReportSender;
use xcron_core::reason::Reason;
use xcron_core::target::Target;
use xcron_core::task::{StoredReport, Task};
use xcron_types::id::{FireId, TaskId};
use xcron_types::job_output::{LiveOutputList, OutputUpdate};
use xcron_types::jobs::ReportResponse;

/// The API's operations on long jobs. A change is durable once its call has succeeded.
pub trait JobCalls: Send + Sync + 'static {
    /// Records a job's heartbeat or outcome. The leader sets the report's timestamp. Safe to retry.
    fn report(&self, ticket: JobTicket, report: StoredReport) -> BoxFuture<'_, CallResult<ReportResponse>>;

    /// Like [`Self::report`], but the sender may claim the job (ask to be the only worker that runs it), or mark its
    /// result as in doubt (the work may or may not be done).
    fn report_by(
        &self,
        sender: ReportSender,
        ticket: JobTicket,
        report: StoredReport,
    ) -> BoxFuture<'_, CallResult<ReportResponse>>;

    /// Replaces the output that the leader holds in memory for a running job. Returns whether the leader has kept it.
    fn put_output(
        &self,
        _sender: ReportSender,
        _ticket: JobTicket,
        _update: OutputUpdate,
    ) -> BoxFuture<'_, CallResult<bool>> {
        Box::pin(async { Ok(false) })
    }

    /// Lists the task's running jobs with their output.
    fn live_output(&self, _id: TaskId) -> BoxFuture<'_, CallResult<LiveOutputList>> {
        Box::pin(async { Err(Failed::Unknown) })
    }

    /// Reads an open failure with its cause, however old it is. The page is empty if `run` is no open failure.
    fn open_failure(&self, _id: TaskId, _run: FireId) -> BoxFuture<'_, CallResult<History>> {
        Box::pin(async { Err(Failed::Unknown) })
    }

    /// Raises every Raft group's generation (a counter that increases with each new leader) to at least the given
    /// value. An import uses this so that receivers do not reject the new cluster's callbacks as stale.
    fn raise_generations(&self, _least: u64) -> BoxFuture<'_, CallResult<()>> {
        Box::pin(async { Err(Failed::Unknown) })
    }

    /// Cancels runs of a task. Returns the task's revision, or `None` if there is no such run.
    fn cancel(&self, request: CancelRuns) -> BoxFuture<'_, CallResult<Option<u32>>>;

    /// Returns the approximate time at which the cluster was restored from a backup, in milliseconds since the Unix
    /// epoch, or 0 if it never was.
    fn restored_ms(&self) -> u64 {
        0
    }
}

/// Services of the task-running layer that a leader needs to finish long jobs and to explain a task's status.
pub trait JobHost: Send + Sync + 'static {
    fn defaults(&self, group: &Group) -> JobDefaults;

    /// Removes the task's secrets from the text of a job report, and truncates it to `bytes_max`.
    fn redact(&self, task: &Task, text: &str, bytes_max: usize) -> String;

    /// Like [`Self::redact`], for output that a job is still writing, and that may end in the middle of a secret.
    fn redact_unfinished(&self, task: &Task, text: &str, bytes_max: usize) -> String {
        self.redact(task, text, bytes_max)
    }

    /// Where this node keeps the output of running jobs. `None` if it keeps none.
    fn live_outputs(&self) -> Option<&LiveOutputs> {
        None
    }

    /// Updates metrics, writes log lines and publishes events for a job operation that has taken effect.
    fn recorded(&self, group: &Group, op: &JobOp);

    /// Returns when and why pre-connecting to the flow's target failed. Returns `None` if it has not failed, or if the
    /// target has been reached since.
    fn unreachable(&self, _flow: Target) -> Option<(u64, Reason)> {
        None
    }

    /// Returns the automatically adjusted limit on requests in flight to the flow's target. Returns `None` unless runs
    /// of the flow are waiting because of that limit.
    fn binding_limit(&self, _flow: Target) -> Option<usize> {
        None
    }
}

/// A stub for testing replicas without the task-running layer.
#[cfg(test)]
impl JobHost for JobDefaults {
    fn defaults(&self, _: &Group) -> JobDefaults {
        *self
    }

    fn redact(&self, _: &Task, text: &str, _: usize) -> String {
        text.to_owned()
    }

    fn recorded(&self, _: &Group, _: &JobOp) {}
}

/// A request to cancel one or all unfinished runs of a task. Sent between nodes, so the format is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelRuns {
    pub id: TaskId,
    /// The idempotency key: a retry of the request has the same value.
    pub key: u128,
    /// The run to cancel. `None` cancels all runs that are running or waiting for a retry.
    pub fire: Option<FireId>,
}

/// A leader's reply to a request about long jobs. Sent between nodes, so variants may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum JobsReply {
    Reported {
        cancel: bool,
        late: bool,
    },
    Cancelled(Option<u32>),
    /// The sender has won the claim on the job, and is the only worker that may run it. `fence` is its fencing token: a
    /// rising number with which a database can reject writes from earlier winners.
    ClaimWon {
        late: bool,
        fence: u64,
    },
    /// Never sent. It keeps the position of the next variant.
    ClaimsUnsupported,
    Raised,
}
