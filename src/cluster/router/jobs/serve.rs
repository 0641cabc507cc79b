//! Serves the requests for long jobs from this node's replicas.
//!
//! As with other writes, a response that needs no log entry is sent only after a read barrier, which proves that this
//! node has the latest state. If a concurrent change invalidates an operation, the leader reads the task and decides
//! again.

use crate::raft::Group;
use crate::router::jobs::{CancelRuns, JobsReply};
use crate::router::read::{READS_MAX, look_up};
use crate::router::refusal::Refusal;
use crate::router::replica::{OLDER_RELEASE, Replicas};
use crate::router::replica::{before_freeze, unless_frozen};
use xcron_core::apply::View;
use xcron_core::features::jobs::ruling::decide_claimed;
use xcron_core::features::jobs::{decide_cancel, response};
use xcron_core::features::periods::retired::decide_result;
use xcron_core::intent::Rejection;
use xcron_core::op::job::{JobOp, JobTicket};
use xcron_core::op::tracking::{ReportSender, RuledReport, TrackingOp};
use xcron_core::op::{Op, Reply, Stamp};
use xcron_core::task::{AttemptDetail, AttemptKey, StoredReport, TaskView};
use xcron_types::jobs::ClaimResponse;
use xcron_types::limits::{JOB_MESSAGE_BYTES_MAX, JOB_OUTPUT_BYTES_MAX};

/// The text that is stored instead of a job's output while the disk is nearly full.
const NO_ROOM: &str = "[output dropped: the disk was nearly full]";
/// How long a group may pause its runs, waiting for those in flight, before it starts a new leader generation.
const DRAIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
const TOO_MANY_RACES: &str = "too many concurrent updates; retry";

impl Replicas {
    /// Makes the group's generation (its leader's fencing token) at least `minimum`.
    pub(super) async fn raise_generation(&self, group: &Group, minimum: u64) -> Result<JobsReply, Refusal> {
        if group.generation() >= minimum {
            return Ok(JobsReply::Raised);
        }
        let is_supported = group.store().has_started_tracking() || self.0.hints.must_start_tracking(group);
        if !is_supported {
            return Err(Refusal::Failed(OLDER_RELEASE.into()));
        }

        let raise = Op::Tracking(Box::new(TrackingOp::RaiseGeneration(minimum)));
        self.propose(group, &raise).await?;

        // The new minimum takes effect with the next leadership, so begin one.
        if let Err(error) = group.lead_anew(DRAIN_TIMEOUT).await {
            return Err(Refusal::Failed(error.to_string()));
        }
        if group.generation() < minimum {
            return Err(Refusal::Unknown);
        }
        Ok(JobsReply::Raised)
    }

    /// Records a job's claim, heartbeat or result, and returns the reply for its worker.
    ///
    /// Each round decides from the task's current state, and commits the decision. A concurrent change of the task
    /// voids the operation, and the next round decides again.
    pub(super) async fn report(
        &self,
        group: &Group,
        sender: ReportSender,
        ticket: &JobTicket,
        report: &StoredReport,
    ) -> Result<JobsReply, Refusal> {
        let supports_claims = group.store().has_started_tracking() || self.0.hints.must_start_tracking(group);
        let is_plain_report = sender == ReportSender::default();
        if !supports_claims && !is_plain_report {
            return Ok(JobsReply::Untracked);
        }

        // Allow two rounds beyond the retries for conflicts: taking over a job from before a restore needs one, and
        // recording the worker's claim needs another.
        for round in 0..READS_MAX + 2 {
            if let Some(op) = self.retired_period_op(group, sender, ticket, report)? {
                self.propose(group, &op).await?;
            }

            let (op, response) = self.report_op(group, *ticket, sender, report)?;
            let is_confirmed = match op {
                Some(op) if supports_claims => self.propose_report(group, op).await?,
                // A group with an older member can log only the report's content.
                Some(RuledReport { job: Some(job), .. }) => self.propose_job(group, job).await?,
                // With nothing to commit, the first decision may rest on stale state. Catch up, and decide again.
                _ if round == 0 => {
                    self.barrier(group).await?;
                    false
                }
                _ => true,
            };

            if is_confirmed && let Some(response) = response {
                let ClaimResponse { cancel, late, .. } = response;
                return Ok(match response.fence {
                    Some(fence) => JobsReply::Fenced { late, fence },
                    None => JobsReply::Reported { cancel, late },
                });
            }
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    /// Returns the operation that records a job's result in a retired ledger (the period records that are kept after a
    /// task was deleted or lost its `period`), if the report calls for one.
    fn retired_period_op(
        &self,
        group: &Group,
        sender: ReportSender,
        ticket: &JobTicket,
        report: &StoredReport,
    ) -> Result<Option<Op<'static>>, Refusal> {
        // A heartbeat has no result to record.
        let Some(has_succeeded) = report.has_succeeded else {
            return Ok(None);
        };
        // A failure that is in doubt may have done its work after all.
        let is_certain = has_succeeded || !sender.is_in_doubt;
        if !is_certain || ticket.fire.trigger.period().is_none() {
            return Ok(None);
        }

        let Some(state) = group.store().state(ticket.key)? else {
            return Ok(None);
        };
        Ok(decide_result(&state, ticket, has_succeeded, self.0.clock.wall_ms()))
    }

    /// Proposes a decided report, and returns whether it took effect.
    async fn propose_report(&self, group: &Group, report: RuledReport) -> Result<bool, Refusal> {
        let job = report.job.clone();
        let op = Op::Tracking(Box::new(TrackingOp::Report(Box::new(report))));

        let is_done = self.propose(group, &op).await? == Reply::Done;
        if is_done && let Some(job) = job {
            self.0.jobs.recorded(group, &job);
        }
        Ok(is_done)
    }

    /// Decides a report from the task's current state. Returns the operation to propose, if any, and the response that
    /// holds once it is applied. Without a response, the caller must decide again.
    fn report_op(
        &self,
        group: &Group,
        ticket: JobTicket,
        sender: ReportSender,
        received: &StoredReport,
    ) -> Result<(Option<RuledReport>, Option<ClaimResponse>), Refusal> {
        let host = &self.0.jobs;
        let store = group.store();

        let (state, task) = match (store.state(ticket.key)?, store.task(ticket.key)?) {
            (Some(state), Some(task)) => (state, task),
            // The job's task was created after the restored backup was taken. Do not cancel the job, because its work
            // may still be wanted.
            (None, _) if sender.is_from_before_restore => {
                if let Some(has_succeeded) = received.has_succeeded {
                    tracing::warn!(fire = %ticket.fire_id(), has_succeeded, "a job has ended whose task is not in the restored backup");
                }
                return Ok((None, Some(ClaimResponse::default())));
            }
            // The task is deleted or unknown, so there is nothing to store, and no claim to win.
            (state, _) => {
                let response = response(state.as_ref(), &ticket, received);
                return Ok((None, Some(ClaimResponse::new(response, None))));
            }
        };
        let view = TaskView { task, state };

        // A final report without output keeps what the job has sent while it ran.
        let lacks_output = received.has_succeeded.is_some() && received.output.is_empty();
        let live_output = if lacks_output {
            self.last_output_of(&view, ticket, sender)
        } else {
            None
        };
        let mut output = live_output.as_deref().unwrap_or(&received.output);
        if !output.is_empty() && !self.0.space.takes_more() {
            // The disk is nearly full, so store a short note instead.
            output = NO_ROOM;
        }

        let report = StoredReport {
            at_ms: self.0.clock.wall_ms(),
            message: host.redact(&view.task, &received.message, JOB_MESSAGE_BYTES_MAX),
            output: host.redact(&view.task, output, JOB_OUTPUT_BYTES_MAX),
            ..*received
        };

        let late_report_of = |attempt: AttemptKey| {
            let detail = store.row::<AttemptDetail>(&attempt.row(ticket.key))?;
            Ok(detail.and_then(|detail| detail.late_report))
        };
        decide_claimed(&view, (ticket, sender), &report, host.defaults(group), late_report_of)
            .map(|decided| (decided.op, decided.response))
    }

    /// Cancels runs of a task. Returns the task's revision, or `None` if there is no such run.
    pub(super) async fn cancel_runs(&self, group: &Group, request: &CancelRuns) -> Result<Option<u32>, Refusal> {
        unless_frozen(group)?;
        self.barrier(group).await?;

        // A concurrent change of the task voids the operation. The task is then read again.
        for _ in 0..READS_MAX {
            let view = look_up(group, &request.id)?.ok_or(Refusal::Rejected(Rejection::NotFound))?;
            if let Some(answered) = view.state.answer_to(request.key) {
                // The request is a retry of one that has already taken effect.
                return Ok(Some(answered.revision));
            }

            let stamp = Stamp {
                request: request.key,
                at_ms: self.0.clock.wall_ms(),
            };
            let Some(op) = decide_cancel(&view, request.fire, stamp, self.0.jobs.defaults(group)) else {
                return Ok(None);
            };

            if let JobOp::Cancel { fires, .. } = &op {
                // A running job's output is only in memory, and would be lost with the job.
                self.save_output(group, &view, fires).await?;
            }
            if self.propose_job(group, op).await? {
                // If the group has been frozen meanwhile, its backup could lack this write, so it is not acknowledged.
                return before_freeze(group, Some(view.state.revision));
            }
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    /// Proposes a job operation, and returns whether it took effect.
    async fn propose_job(&self, group: &Group, op: JobOp) -> Result<bool, Refusal> {
        let op = Op::Job(Box::new(op));
        let is_done = self.propose(group, &op).await? == Reply::Done;
        if is_done && let Op::Job(op) = &op {
            self.0.jobs.recorded(group, op);
        }
        Ok(is_done)
    }
}
