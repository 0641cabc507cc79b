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
    pub(super) async fn raise_generation(&self, group: &Group, least: u64) -> Result<JobsReply, Refusal> {
        if group.generation() < least {
            if !group.store().has_started_tracking() && !self.0.hints.must_start_tracking(group) {
                return Err(Refusal::Failed(OLDER_RELEASE.into()));
            }
            self.propose(group, &Op::Tracking(Box::new(TrackingOp::RaiseGeneration(least))))
                .await?;
            group
                .lead_anew(DRAIN_TIMEOUT)
                .await
                .map_err(|error| Refusal::Failed(error.to_string()))?;
            if group.generation() < least {
                return Err(Refusal::Unknown);
            }
        }
        Ok(JobsReply::Raised)
    }

    pub(super) async fn report(
        &self,
        group: &Group,
        sender: ReportSender,
        ticket: &JobTicket,
        report: &StoredReport,
    ) -> Result<JobsReply, Refusal> {
        let is_tracked = group.store().has_started_tracking() || self.0.hints.must_start_tracking(group);
        if !is_tracked && sender != ReportSender::default() {
            return Ok(JobsReply::Untracked);
        }
        let mut is_settled = false;
        // Allow two iterations beyond the retries for conflicts: taking over a job from before a restore needs one, and
        // recording the worker's claim needs another.
        for _ in 0..READS_MAX + 2 {
            if let Some(has_succeeded) = report
                .has_succeeded
                .filter(|has_succeeded| *has_succeeded || !sender.is_in_doubt)
                && ticket.fire.trigger.period().is_some()
                && let Some(op) = group
                    .store()
                    .state(ticket.key)?
                    .and_then(|state| decide_result(&state, ticket, has_succeeded, self.0.clock.wall_ms()))
            {
                self.propose(group, &op).await?;
            }
            let (op, response) = self.report_op(group, (*ticket, sender), report)?;
            let holds = match op {
                Some(op) if is_tracked => {
                    let job = op.job.clone();
                    let tracked = Op::Tracking(Box::new(TrackingOp::Report(Box::new(op))));
                    let is_done = self.propose(group, &tracked).await? == Reply::Done;
                    if let Some(job) = job.filter(|_| is_done) {
                        self.0.jobs.recorded(group, &job);
                    }
                    is_done
                }
                Some(RuledReport { job: Some(job), .. }) => self.propose_job(group, job).await?,
                _ if is_settled => true,
                _ => self.barrier(group).await.map(|()| false)?,
            };
            if let Some(ClaimResponse {
                cancel, late, fence, ..
            }) = response.filter(|_| holds)
            {
                return Ok(
                    fence.map_or(JobsReply::Reported { cancel, late }, |fence| JobsReply::Fenced {
                        late,
                        fence,
                    }),
                );
            }
            is_settled = true;
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    fn report_op(
        &self,
        group: &Group,
        (ticket, sender): (JobTicket, ReportSender),
        given: &StoredReport,
    ) -> Result<(Option<RuledReport>, Option<ClaimResponse>), Refusal> {
        let (host, store) = (&self.0.jobs, group.store());
        let (state, task) = match (store.state(ticket.key)?, store.task(ticket.key)?) {
            (Some(state), Some(task)) => (state, task),
            // The job's task was created after the restored backup was taken. Do not cancel the job, because its work
            // may still be wanted.
            (None, _) if sender.is_from_before_restore => {
                if let Some(has_succeeded) = given.has_succeeded {
                    tracing::warn!(fire = %ticket.fire_id(), has_succeeded, "a job has ended whose task is not in the restored backup");
                }
                return Ok((None, Some(ClaimResponse::default())));
            }
            (state, _) => {
                return Ok((
                    None,
                    Some(ClaimResponse::new(response(state.as_ref(), &ticket, given), None)),
                ));
            }
        };
        let view = TaskView { task, state };

        // A final report without output keeps what the job has sent while it ran.
        let lacks_output = given.has_succeeded.is_some() && given.output.is_empty();
        let live_output = if lacks_output {
            self.last_output_of(&view, ticket, sender)
        } else {
            None
        };
        let mut output = live_output.as_deref().unwrap_or(&given.output);
        if !output.is_empty() && !self.0.space.takes_more() {
            output = NO_ROOM;
        }

        let report = StoredReport {
            at_ms: self.0.clock.wall_ms(),
            message: host.redact(&view.task, &given.message, JOB_MESSAGE_BYTES_MAX),
            output: host.redact(&view.task, output, JOB_OUTPUT_BYTES_MAX),
            ..*given
        };
        let kept = |attempt: AttemptKey| {
            Ok(store
                .row::<AttemptDetail>(&attempt.row(ticket.key))?
                .and_then(|kept| kept.late_report))
        };
        decide_claimed(&view, (ticket, sender), &report, host.defaults(group), kept)
            .map(|decided| (decided.op, decided.response))
    }

    pub(super) async fn cancel_runs(&self, group: &Group, request: &CancelRuns) -> Result<Option<u32>, Refusal> {
        unless_frozen(group)?;
        self.barrier(group).await?;
        for _ in 0..READS_MAX {
            let view = look_up(group, &request.id)?.ok_or(Refusal::Rejected(Rejection::NotFound))?;
            if let Some(answered) = view.state.answer_to(request.key) {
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
                self.save_output(group, &view, fires).await?;
            }
            if self.propose_job(group, op).await? {
                return before_freeze(group, Some(view.state.revision));
            }
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    /// Proposes a job operation, and returns whether it took effect.
    async fn propose_job(&self, group: &Group, op: JobOp) -> Result<bool, Refusal> {
        let op = Op::Job(Box::new(op));
        let is_done = self.propose(group, &op).await? == Reply::Done;
        if let (true, Op::Job(op)) = (is_done, &op) {
            self.0.jobs.recorded(group, op);
        }
        Ok(is_done)
    }
}
