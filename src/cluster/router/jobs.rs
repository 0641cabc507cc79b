//! The calls for long jobs: a receiver's report, and a client's request to cancel a run.

pub(super) mod requests;
mod serve;

use serde::{Deserialize, Serialize};

use crate::peer::BoxFuture;
use crate::raft::Group;
use crate::router::{CallResult, Failed};
use xcron_core::features::jobs::JobDefaults;
use xcron_core::op::job::{JobOp, JobTicket};
use xcron_core::op::tracking::ReportSender;
use xcron_core::reason::Reason;
use xcron_core::target::Target;
use xcron_core::task::{StoredReport, Task};
use xcron_types::id::{FireId, TaskId};
use xcron_types::jobs::{ClaimResponse, ReportResponse};

/// The long jobs of the cluster. After a success the change is durable.
pub trait JobCalls: Send + Sync + 'static {
    /// Does what a report asks for. The leader sets its time. Repeating it is safe.
    fn report(&self, ticket: JobTicket, report: StoredReport) -> BoxFuture<'_, CallResult<ReportResponse>>;

    /// The same with a claim. `None`: nothing was done, because the cluster cannot take claims or doubts yet.
    fn report_by(
        &self,
        _sender: ReportSender,
        _ticket: JobTicket,
        _report: StoredReport,
    ) -> BoxFuture<'_, CallResult<Option<ClaimResponse>>> {
        Box::pin(async { Ok(None) })
    }

    /// Gives every group a leadership with at least this generation.
    fn raise_generations(&self, _least: u64) -> BoxFuture<'_, CallResult<()>> {
        Box::pin(async { Err(Failed::Unknown) })
    }

    /// Cancels runs of a task. Returns the task's revision, or `None` if there is no such run.
    fn cancel(&self, request: CancelRuns) -> BoxFuture<'_, CallResult<Option<u32>>>;

    /// About when the cluster was restored from a backup, in milliseconds since the Unix epoch; 0 if it never was.
    fn restored_ms(&self) -> u64 {
        0
    }
}

/// What a leader needs from the firing to end jobs, and to explain a task.
pub trait JobHost: Send + Sync + 'static {
    fn defaults(&self, group: &Group) -> JobDefaults;

    /// At most `bytes_max` of a report's text, without the secrets of this task.
    fn redact(&self, task: &Task, text: &str, bytes_max: usize) -> String;

    /// Counts, logs and announces an operation that has taken effect.
    fn recorded(&self, group: &Group, op: &JobOp);

    /// When and why a connection that was opened in advance for this flow has failed, unless its target has been reached since.
    fn unreachable(&self, _flow: Target) -> Option<(u64, Reason)> {
        None
    }
}

/// For tests of replicas without the firing.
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

/// Sent between nodes: frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelRuns {
    pub id: TaskId,
    /// Identifies the request: a repetition has the same key.
    pub key: u128,
    /// `None`: all runs that are running or waiting for a retry.
    pub fire: Option<FireId>,
}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum JobsReply {
    Reported {
        cancel: bool,
        late: bool,
    },
    Cancelled(Option<u32>),
    /// To the winner of a claim.
    Fenced {
        late: bool,
        fence: u64,
    },
    /// The group cannot take claims or doubts yet.
    Untracked,
    Raised,
}
