//! Serves the calls for long jobs from this node's replicas.
//!
//! As with other writes, an answer without a log entry is given only after a read barrier, and an operation that has lost a race is
//! decided again.

use crate::raft::Group;
use crate::router::jobs::{CancelRuns, JobsCall, JobsReply};
use crate::router::read::{READS_MAX, look_up};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use xcron_core::apply::View;
use xcron_core::intent::Rejection;
use xcron_core::job::{decide_cancel, decide_report, response};
use xcron_core::op::job::{JobOp, JobTicket};
use xcron_core::op::{Op, Reply, Stamp};
use xcron_core::task::{AttemptDetail, AttemptKey, StoredReport, TaskState, TaskView};
use xcron_types::jobs::ReportResponse;
use xcron_types::limits::{JOB_MESSAGE_BYTES_MAX, JOB_OUTPUT_BYTES_MAX};

/// Replaces the output of a job while the disk's reserve is in use.
const NO_ROOM: &str = "[output dropped: the disk was nearly full]";
const TOO_MANY_RACES: &str = "too many concurrent updates; retry";

impl Replicas {
    pub(super) async fn jobs(&self, call: &JobsCall) -> Result<JobsReply, Refusal> {
        match call {
            JobsCall::Report(reported) => {
                let ReportResponse { cancel, late } = self.report(&reported.0, &reported.1).await?;
                Ok(JobsReply::Reported { cancel, late })
            }
            JobsCall::Cancel(request) => self.cancel_runs(request).await.map(JobsReply::Cancelled),
        }
    }

    async fn report(&self, ticket: &JobTicket, report: &StoredReport) -> Result<ReportResponse, Refusal> {
        let group = self.led(self.0.groups.group_of(ticket.key))?;
        let mut is_settled = false;
        for _ in 0..READS_MAX {
            let state = group.store().state(ticket.key)?;
            let answer = response(state.as_ref(), ticket, report);
            if let Some(op) = self.report_op(&group, state, ticket, report)? {
                if self.propose_job(&group, op).await? {
                    return Ok(answer);
                }
            } else if is_settled {
                return Ok(answer);
            } else {
                self.barrier(&group).await?;
            }
            is_settled = true;
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    fn report_op(
        &self,
        group: &Group,
        state: Option<TaskState>,
        ticket: &JobTicket,
        given: &StoredReport,
    ) -> Result<Option<JobOp>, Refusal> {
        let (host, store) = (&self.0.jobs, group.store());
        let (Some(state), Some(task)) = (state, store.task(ticket.key)?) else {
            return Ok(None);
        };
        let has_room = given.output.is_empty() || self.0.space.takes_more();
        let output = if has_room { &given.output } else { NO_ROOM };
        let report = StoredReport {
            at_ms: self.0.clock.wall_ms(),
            message: host.redact(&task, &given.message, JOB_MESSAGE_BYTES_MAX),
            output: host.redact(&task, output, JOB_OUTPUT_BYTES_MAX),
            ..*given
        };
        let kept = |attempt: AttemptKey| {
            Ok(store
                .row::<AttemptDetail>(&attempt.row(ticket.key))?
                .and_then(|kept| kept.late_report))
        };
        decide_report(&TaskView { task, state }, *ticket, report, host.defaults(group), kept)
    }

    async fn cancel_runs(&self, request: &CancelRuns) -> Result<Option<u32>, Refusal> {
        let group = self.led(self.0.groups.group_of(request.id.key()))?;
        self.barrier(&group).await?;
        for _ in 0..READS_MAX {
            let view = look_up(&group, &request.id)?.ok_or(Refusal::Rejected(Rejection::NotFound))?;
            if let Some(answered) = view.state.answer_to(request.key) {
                return Ok(Some(answered.revision));
            }
            let stamp = Stamp {
                request: request.key,
                at_ms: self.0.clock.wall_ms(),
            };
            let Some(op) = decide_cancel(&view, request.fire, stamp, self.0.jobs.defaults(&group)) else {
                return Ok(None);
            };
            if self.propose_job(&group, op).await? {
                return Ok(Some(view.state.revision));
            }
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    /// Whether the operation has taken effect.
    async fn propose_job(&self, group: &Group, op: JobOp) -> Result<bool, Refusal> {
        let op = Op::Job(Box::new(op));
        let is_done = self.propose(group, &op).await? == Reply::Done;
        if let (true, Op::Job(op)) = (is_done, &op) {
            self.0.jobs.recorded(group, op);
        }
        Ok(is_done)
    }
}
