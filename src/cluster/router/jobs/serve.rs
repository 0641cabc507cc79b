//! Serves the requests for long jobs from this node's replicas.
//!
//! As with other writes, a response that needs no log entry is sent only after a read barrier, which proves that this
//! node has the latest state. If a concurrent change invalidates an operation, the leader reads the task and decides
//! again.

use crate::raft::Group;
use crate::router::jobs::{CancelRuns, JobsReply};
use crate::router::read::{READS_MAX, look_up};
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::replica::{before_freeze, fail_if_frozen};
use xcron_core::apply::View;
use xcron_core::features::jobs::ruling::{ReportDecision, decide_claimed};
use xcron_core::features::jobs::{decide_cancel, response};
use xcron_core::features::periods::retired::decide_result;
use xcron_core::history::has_current_rules;
use xcron_core::intent::Rejection;
use xcron_core::op::job::{JobOp, JobTicket};
use xcron_core::op::tracking::{ReportSender, RuledReport, TrackingOp};
use xcron_core::op::{Op, Reply, Stamp};
use xcron_core::task::{AttemptDetail, AttemptKey, StoredReport, TaskState, TaskView};
use xcron_types::id::TaskKey;
use xcron_types::jobs::ReportResponse;
use xcron_types::limits::{JOB_MESSAGE_BYTES_MAX, JOB_OUTPUT_BYTES_MAX};

/// The text that is stored instead of a job's output while the disk is nearly full.
const OUTPUT_DROPPED_NOTE: &str = "[output dropped: the disk was nearly full]";
/// How long a group may pause its runs, waiting for those in flight, before it starts a new leader generation.
const DRAIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
const TOO_MANY_RACES: &str = "too many concurrent updates; retry";

/// How often a request is decided before giving up, if concurrent changes of the task keep voiding its operation.
const CONFLICT_ROUNDS_MAX: u32 = READS_MAX;
/// A report may need two rounds more: one to adopt a job that began before a backup was restored, and one to record the
/// worker's claim.
const REPORT_ROUNDS_MAX: u32 = CONFLICT_ROUNDS_MAX + 2;

/// The leader's decision on a worker's report.
struct ReportPlan {
    /// The operation to commit, if the report changes anything.
    op: Option<RuledReport>,
    next_step: NextStep,
}

/// The step that follows once a [`ReportPlan`] has taken effect.
enum NextStep {
    Respond(ReportResponse),
    /// The response depends on the operation's effect, as for a new claim on the job.
    PlanAgain,
}

impl ReportPlan {
    fn respond_only(response: ReportResponse) -> Self {
        Self {
            op: None,
            next_step: NextStep::Respond(response),
        }
    }

    fn from_decision(decision: ReportDecision) -> Self {
        let next_step = match decision.response {
            Some(response) => NextStep::Respond(response),
            // The response can be worked out only after the operation has been applied.
            None => NextStep::PlanAgain,
        };
        Self {
            op: decision.op,
            next_step,
        }
    }
}

/// The result of carrying out the operation of a [`ReportPlan`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Proposal {
    Applied,
    /// The task has changed since the plan was made, so the operation had no effect.
    Conflicted,
    /// The plan has no operation to propose.
    NotNeeded,
}

/// Fails with an unknown outcome if the group has been frozen for a final backup while a write was being committed.
/// That backup may lack the write, so the write must not be acknowledged.
fn fail_if_final_backup_may_lack_write(group: &Group) -> Result<(), Refusal> {
    before_freeze(group, ())
}

/// Builds the response to a report on a job whose task does not exist. `state` is what remains of a deleted task.
fn response_for_missing_task(
    state: Option<&TaskState>,
    ticket: &JobTicket,
    sender: ReportSender,
    report: &StoredReport,
) -> ReportResponse {
    // The cluster was restored from a backup that is older than the task. The job's work may still be wanted.
    let was_task_lost_in_restore = state.is_none() && sender.is_from_before_restore;
    if was_task_lost_in_restore {
        if let Some(has_succeeded) = report.has_succeeded {
            tracing::warn!(fire = %ticket.fire_id(), has_succeeded, "a job has ended whose task is not in the restored backup");
        }
        return acknowledgement_without_cancel();
    }

    // Usually this tells the worker to cancel the job. The exception is a job that had ended before the task was
    // deleted, whose report may simply be acknowledged.
    response(state, ticket, report)
}

/// Returns a response that accepts a report, and lets the worker continue. All flags of the default are off.
fn acknowledgement_without_cancel() -> ReportResponse {
    ReportResponse::default()
}

/// Reads the report that arrived for an attempt after its job had already ended, if one is stored.
fn stored_late_report(group: &Group, task: TaskKey, attempt: AttemptKey) -> Result<Option<StoredReport>, Refusal> {
    let row_key = attempt.row(task);
    let detail = group.store().row::<AttemptDetail>(&row_key)?;
    Ok(detail.and_then(|detail| detail.late_report))
}

fn reply_for_worker(response: &ReportResponse) -> JobsReply {
    let ReportResponse { cancel, late, .. } = *response;
    match response.fence {
        Some(fence) => JobsReply::ClaimWon { late, fence },
        None => JobsReply::Reported { cancel, late },
    }
}

impl Replicas {
    /// Whether the disk is too full to store the output of jobs.
    pub(super) fn is_disk_nearly_full(&self) -> bool {
        !self.0.space.takes_more()
    }

    /// Raises the group's generation to at least `minimum`. The generation is a counter that increases with each new
    /// leadership, and serves as a fencing token.
    pub(super) async fn raise_generation(&self, group: &Group, minimum: u64) -> Result<JobsReply, Refusal> {
        if group.generation() >= minimum {
            return Ok(JobsReply::Raised);
        }

        let raise = Op::Tracking(Box::new(TrackingOp::RaiseGeneration(minimum)));
        self.propose(group, &raise).await?;

        // The minimum applies only from the next leadership on, so make this node begin a new one.
        if let Err(error) = group.lead_anew(DRAIN_TIMEOUT).await {
            return Err(Refusal::Failed(error.to_string()));
        }
        if group.generation() < minimum {
            // The new leadership has not begun in time, but it still may.
            return Err(Refusal::Unknown);
        }
        Ok(JobsReply::Raised)
    }

    /// Records a worker's report on a job, and returns the reply. A report is a heartbeat, a result, or a claim to be
    /// the only worker that runs the job.
    ///
    /// Uses optimistic concurrency: each round plans an operation from the task's current state and proposes it.
    /// Another round follows if the plan may have used stale state, or if the response depends on the operation's
    /// effect.
    pub(super) async fn report(
        &self,
        group: &Group,
        sender: ReportSender,
        ticket: &JobTicket,
        report: &StoredReport,
    ) -> Result<JobsReply, Refusal> {
        for round in 0..REPORT_ROUNDS_MAX {
            // A ledger records which days, weeks or months a task has processed. It is kept as a retired ledger when
            // the task is deleted or loses its `period`, and must still get the job's result.
            if let Some(op) = self.op_for_retired_ledger(group, sender, ticket, report)? {
                self.propose(group, &op).await?;
            }

            let plan = self.plan_report(group, *ticket, sender, report)?;
            let proposal = self.propose_if_needed(group, plan.op).await?;
            match (proposal, plan.next_step) {
                // The task has changed since the plan was made, so the operation had no effect. Plan again.
                (Proposal::Conflicted, _) => {}
                // The first plan may come from stale state, and without a proposal no conflict would reveal that. Wait
                // until this replica has applied all committed writes, and plan again.
                (Proposal::NotNeeded, _) if round == 0 => {
                    self.barrier(group).await?;
                }
                (_, NextStep::Respond(response)) => return Ok(reply_for_worker(&response)),
                // A new claim is now recorded. Plan again to get its response.
                (_, NextStep::PlanAgain) => {}
            }
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    /// Proposes `planned_op`, if there is one. It is a worker's report together with the leader's decision on it, such
    /// as whether the worker wins its claim.
    async fn propose_if_needed(&self, group: &Group, planned_op: Option<RuledReport>) -> Result<Proposal, Refusal> {
        let Some(report) = planned_op else {
            return Ok(Proposal::NotNeeded);
        };

        let has_taken_effect = self.propose_report(group, report).await?;
        Ok(if has_taken_effect {
            Proposal::Applied
        } else {
            Proposal::Conflicted
        })
    }

    /// Returns the operation that records a job's result in its task's retired ledger, or `None` if none is needed.
    ///
    /// A ledger records which days, weeks or months a task has processed. It is retired, but kept, when the task is
    /// deleted or loses its `period`.
    fn op_for_retired_ledger(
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
        // A failure is not recorded if the worker says that the work may have been done after all.
        let is_result_certain = has_succeeded || !sender.is_in_doubt;
        let is_run_for_period = ticket.fire.trigger.period().is_some();
        if !is_result_certain || !is_run_for_period {
            return Ok(None);
        }

        let Some(state) = group.store().state(ticket.key)? else {
            return Ok(None);
        };
        // An operation is needed only if the task has a retired ledger in which the job's period is unfinished.
        let ledger_op = decide_result(&state, ticket, has_succeeded, self.0.clock.wall_ms());
        Ok(ledger_op)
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

    /// Works out how a worker's report changes its job, and how to respond, without changing anything yet. `ticket`
    /// comes from the report's URL, and identifies the task, run and attempt.
    fn plan_report(
        &self,
        group: &Group,
        ticket: JobTicket,
        sender: ReportSender,
        received: &StoredReport,
    ) -> Result<ReportPlan, Refusal> {
        let store = group.store();
        let view = match (store.state(ticket.key)?, store.task(ticket.key)?) {
            (Some(state), Some(task)) => TaskView { task, state },
            (state, _) => {
                let response = response_for_missing_task(state.as_ref(), &ticket, sender, received);
                return Ok(ReportPlan::respond_only(response));
            }
        };

        let report = self.prepare_report_for_storage(&view, ticket, sender, received);
        let decision = self.decide_report(group, &view, ticket, sender, &report)?;
        Ok(ReportPlan::from_decision(decision))
    }

    /// Decides what to store for a report and how to respond. That depends on whether `sender` is the worker that has
    /// claimed the job, and on whether the job has already ended.
    fn decide_report(
        &self,
        group: &Group,
        view: &TaskView,
        ticket: JobTicket,
        sender: ReportSender,
        report: &StoredReport,
    ) -> Result<ReportDecision, Refusal> {
        let defaults = self.0.jobs.defaults(group);
        // The rules have no access to the store. They call this only if the job has ended, to check for an earlier late
        // report.
        let read_late_report = |attempt: AttemptKey| stored_late_report(group, ticket.key, attempt);
        let decision = decide_claimed(view, (ticket, sender), report, defaults, read_late_report)?;

        // The job repeats a refused report, whereas an accepted one would be lost.
        if decision.needs_current_rules && !has_current_rules(group.store().as_ref())? {
            return Err(Refusal::Rejected(Rejection::NotUpgraded));
        }
        Ok(decision)
    }

    /// Prepares a `received` report for storage: sets its time, and redacts the task's secrets from its texts. If the
    /// disk is nearly full, replaces the output with a short note.
    fn prepare_report_for_storage(
        &self,
        view: &TaskView,
        ticket: JobTicket,
        sender: ReportSender,
        received: &StoredReport,
    ) -> StoredReport {
        // If the final report has no output, use the last output that the job sent while it was running.
        let is_final = received.has_succeeded.is_some();
        let live_output = if is_final && received.output.is_empty() {
            self.last_output_of(view, ticket, sender)
        } else {
            None
        };
        let mut output = live_output.as_deref().unwrap_or(&received.output);
        if !output.is_empty() && self.is_disk_nearly_full() {
            output = OUTPUT_DROPPED_NOTE;
        }

        StoredReport {
            at_ms: self.0.clock.wall_ms(),
            message: self.0.jobs.redact(&view.task, &received.message, JOB_MESSAGE_BYTES_MAX),
            output: self.0.jobs.redact(&view.task, output, JOB_OUTPUT_BYTES_MAX),
            ..*received
        }
    }

    /// Cancels the run that `request` names, or else all of the task's running and retrying runs. Returns the task's
    /// revision, or `None` if the task exists but has no such run.
    ///
    /// Fails if the group is frozen, which means that it refuses writes so that a final backup can be taken.
    pub(super) async fn cancel_runs(&self, group: &Group, request: &CancelRuns) -> Result<Option<u32>, Refusal> {
        fail_if_frozen(group)?;
        // Wait until this replica has applied every committed write.
        self.barrier(group).await?;

        let idempotency_key = request.key;

        // The operation has no effect if the task has changed since it was read. In that case, try again.
        for _ in 0..CONFLICT_ROUNDS_MAX {
            let view = look_up(group, &request.id)?.ok_or(Refusal::Rejected(Rejection::NotFound))?;
            if let Some(earlier_result) = view.state.answer_to(idempotency_key) {
                // The request is a retry of one that has already taken effect.
                return Ok(Some(earlier_result.revision));
            }

            let Some(op) = self.plan_cancellation(group, &view, request) else {
                return Ok(None);
            };
            let has_taken_effect = self.commit_cancellation(group, &view, op).await?;
            if has_taken_effect {
                return Ok(Some(view.state.revision));
            }
        }
        Err(Refusal::Failed(TOO_MANY_RACES.into()))
    }

    /// Returns the operation that cancels the requested runs of the task in `view`, or `None` if it has no such run.
    fn plan_cancellation(&self, group: &Group, view: &TaskView, request: &CancelRuns) -> Option<JobOp> {
        // The stamp lets the task recognise a retry of this request.
        let stamp = Stamp {
            request: request.key,
            at_ms: self.0.clock.wall_ms(),
        };
        let run_to_cancel = request.fire;
        decide_cancel(view, run_to_cancel, stamp, self.0.jobs.defaults(group))
    }

    /// Commits an operation that cancels runs. Returns `false` if it had no effect, because the task no longer matches
    /// `view`.
    async fn commit_cancellation(&self, group: &Group, view: &TaskView, op: JobOp) -> Result<bool, Refusal> {
        if let JobOp::Cancel { fires: runs, .. } = &op {
            // A running job's output is only in memory, so store it before the job ends.
            self.save_output(group, view, runs).await?;
        }

        let has_taken_effect = self.propose_job(group, op).await?;
        if has_taken_effect {
            fail_if_final_backup_may_lack_write(group)?;
        }
        Ok(has_taken_effect)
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
