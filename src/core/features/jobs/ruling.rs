//! Decides whether a job's report counts. Handles competing claims by several workers, reports that arrive after a job
//! has ended, and jobs started before a restore.

use crate::features::jobs::restore::{can_adopt_job, rewind_to_restored_revision, skip_due_times_since_backup};
use crate::features::jobs::standing::unfinished_run;
use crate::features::jobs::{
    JobDefaults, JobStanding, JobWatch, decide_report, is_heartbeat, response, task_expiry_ms,
};
use crate::op::job::{JobOp, JobTicket};
use crate::op::tracking::{ReportKind, ReportSender, RuledReport, TrackingOp, WorkerUpdate};
use crate::task::tracking::{Execution, ExecutionStatus};
use crate::task::{AttemptKey, LiveFire, LongJob, StoredReport, TaskState, TaskView};
use xcron_types::jobs::ReportResponse;
use xcron_types::limits::{HEARTBEAT_STORED_EVERY_MS, JOB_TAKEOVER_MS};

/// The leader's decision on a job's report: the operation to propose, if any, and the response.
#[derive(Debug)]
#[non_exhaustive]
pub struct ReportDecision {
    pub op: Option<RuledReport>,
    /// The response to send once `op` is applied. `None` means that the leader must decide again after applying `op`.
    pub response: Option<ReportResponse>,
    /// Whether `op` would lose the report's doubt in a group without the [current rules](crate::history).
    pub needs_current_rules: bool,
}

/// The task's record of one worker's work on a run.
#[derive(Clone, Copy)]
struct KnownWorker<'s> {
    record: &'s Execution,
    /// The position of `record` in the task's `executions`.
    index: usize,
}

/// Decides what to store for a job's report and how to respond, taking into account which worker has claimed the job.
///
/// `read_late_report` reads the report, if any, that was stored for an attempt after its job had ended.
pub fn decide_claimed<E>(
    view: &TaskView,
    (ticket, sender): (JobTicket, ReportSender),
    report: &StoredReport,
    defaults: JobDefaults,
    read_late_report: impl FnOnce(AttemptKey) -> Result<Option<StoredReport>, E>,
) -> Result<ReportDecision, E> {
    let state = &view.state;
    // The ticket comes from the report's URL. After a restore or a rerun, it can name an outdated revision or attempt.
    let ticket = ticket_for_current_state(view, ticket, sender);
    let ruling = classify_report(state, &ticket, sender, report.has_succeeded, report.at_ms);

    // `store_op` stores the report's content: a heartbeat or a result.
    let mut store_op = if may_store_report(state, &ticket, ruling) {
        decide_report(view, ticket, report.clone(), defaults, read_late_report)?
    } else {
        None
    };
    // Do not rerun the job if the sender cannot tell whether the work was done, because a rerun could repeat that work.
    if sender.is_in_doubt
        && let Some(JobOp::Finish { ending, .. }) = &mut store_op
    {
        ending.retry_ms = None;
    }

    let response = claim_response(state, &ticket, sender, report, ruling);
    let needs_log_entry = store_op.is_some() || changes_workers_or_failures(state, &ticket, sender, report, ruling);
    if !needs_log_entry {
        return Ok(ReportDecision {
            op: None,
            response,
            needs_current_rules: false,
        });
    }

    let is_late_doubt =
        matches!(ruling, ReportKind::Late(_)) && sender.is_in_doubt && report.has_succeeded != Some(true);

    // This report may finish the task and leave a failed run, so use the longer retention for tasks with failures.
    let may_have_failures = true;
    // The Raft log entry wraps `store_op`, and adds who sent the report and how it was classified.
    let log_entry = RuledReport {
        ticket,
        sender,
        has_succeeded: report.has_succeeded,
        at_ms: report.at_ms,
        expire_ms: task_expiry_ms(view, report.at_ms, may_have_failures, defaults),
        ruling,
        job: store_op,
    };
    Ok(ReportDecision {
        op: Some(log_entry),
        response,
        needs_current_rules: is_late_doubt && is_failure_beyond_recent(state, &ticket),
    })
}

/// Whether a report that is classified as `ruling` may be stored with the job that `ticket` identifies.
fn may_store_report(state: &TaskState, ticket: &JobTicket, ruling: ReportKind) -> bool {
    match ruling {
        // The sender runs the job, or wins it with this report.
        ReportKind::Current | ReportKind::WinsClaim => true,
        // Another worker has the job, so the report is ignored. Or this cluster was restored from a backup and has yet
        // to adopt the job, after which the leader decides on the report again.
        ReportKind::Refused | ReportKind::StartedBeforeRestore => false,
        // The sender's own job has ended. If the ticket still leads to an unfinished job, that is another worker's
        // rerun, which this report must not change.
        ReportKind::Late(_) => !JobStanding::of(state, ticket).is_unfinished(),
    }
}

/// Builds the response to a worker's report: whether the worker must stop, and the fencing token of its claim to the
/// job. `None` if the response is known only after the report has been applied.
fn claim_response(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    report: &StoredReport,
    ruling: ReportKind,
) -> Option<ReportResponse> {
    let is_sender_unwanted = match ruling {
        // The claim has yet to be granted, or a restored cluster has yet to adopt the job.
        ReportKind::WinsClaim | ReportKind::StartedBeforeRestore => return None,
        // The sender is running the job.
        ReportKind::Current => false,
        // The sender did not get the claim.
        ReportKind::Refused => true,
        // The sender's job has ended.
        ReportKind::Late(worker) => must_late_worker_stop(worker, report),
    };

    // `response` ignores claims. It tells the worker to stop only if the job itself is unwanted, as after a
    // cancellation. The worker must also stop if the job is wanted, but not from this sender.
    let mut job_response = response(Some(state), ticket, report);
    let is_job_unwanted = job_response.cancel;
    let must_stop = is_job_unwanted || is_sender_unwanted;
    job_response.cancel = must_stop;

    // The job's current worker gets its token even if it must stop. Any other worker gets one only if it may go on.
    let is_current_worker = ruling == ReportKind::Current;
    let fencing_token = if is_current_worker || !must_stop {
        fencing_token_of(state, ticket, sender)
    } else {
        None
    };
    Some(job_response.with_fence(fencing_token))
}

/// Whether a worker that reports after its job has ended is still busy with work that is no longer wanted.
///
/// False if the task has no record of the `worker`, which leaves the decision to [`response`].
fn must_late_worker_stop(worker: Option<WorkerUpdate>, report: &StoredReport) -> bool {
    let Some(worker) = worker else { return false };
    let is_still_working = is_heartbeat(report);
    let is_work_wanted = matches!(worker.status, ExecutionStatus::Resumed { .. });
    is_still_working && !is_work_wanted
}

/// The fencing token that the sender got when it claimed the job, if it did.
fn fencing_token_of(state: &TaskState, ticket: &JobTicket, sender: ReportSender) -> Option<u64> {
    let worker = find_sender_by_claim(state, ticket, sender)?;
    let (_claimant, token) = worker.record.claim?;
    Some(token)
}

/// Whether a report changes what the task knows about a worker, or an open failure of the task. Such a report
/// needs a log entry even if its content is not stored.
fn changes_workers_or_failures(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    report: &StoredReport,
    ruling: ReportKind,
) -> bool {
    match ruling {
        // The sender becomes the job's owner, or a restored cluster adopts the job from the old one.
        ReportKind::WinsClaim | ReportKind::StartedBeforeRestore => true,
        // An ordinary report has no effect besides its content, and a refused report is ignored.
        ReportKind::Current | ReportKind::Refused => false,
        // The job has ended, and the task has no record of the worker that sent the report.
        ReportKind::Late(None) => changes_open_failure(state, ticket, sender, report),
        // The job has ended, but the task still has a record of the worker.
        ReportKind::Late(Some(update)) => {
            changes_open_failure(state, ticket, sender, report)
                || changes_worker_status(state, update)
                || brings_new_result(state, ticket, report)
        }
    }
}

/// Whether `report` closes an open failure of its run, or puts that in doubt.
fn changes_open_failure(state: &TaskState, ticket: &JobTicket, sender: ReportSender, report: &StoredReport) -> bool {
    let has_succeeded = report.has_succeeded == Some(true);
    if !has_succeeded && !sender.is_in_doubt {
        return false;
    }

    let failures = state.open_failures();
    match failures.get(ticket.run()) {
        Some(failure) => has_succeeded || !failure.outcome.has_reported_doubt,
        // Applying the report searches the unlisted failures.
        None => failures.count_unlisted() > 0,
    }
}

/// Whether the ticket's run may have an open failure that is not the recent outcome of the ticket's own fire.
fn is_failure_beyond_recent(state: &TaskState, ticket: &JobTicket) -> bool {
    let failures = state.open_failures();
    match failures.get(ticket.run()) {
        Some(failure) => failure.range_ms.is_some() || failure.is_being_retried || failure.outcome.fire != ticket.fire,
        None => failures.count_unlisted() > 0,
    }
}

/// Whether `update` gives its worker another status than the one that is stored.
fn changes_worker_status(state: &TaskState, update: WorkerUpdate) -> bool {
    let worker = &state.tracking.executions[update.index];
    worker.status != update.status
}

/// Whether a report on an ended job has a result that the task has not recorded.
fn brings_new_result(state: &TaskState, ticket: &JobTicket, report: &StoredReport) -> bool {
    !is_heartbeat(report) && !repeats_recorded_result(state, ticket, report)
}

/// Whether a final report on an ended job repeats the one that ended it. Only then is the response a plain
/// acknowledgement, which neither calls the report late nor asks the worker to stop.
fn repeats_recorded_result(state: &TaskState, ticket: &JobTicket, report: &StoredReport) -> bool {
    response(Some(state), ticket, report) == ReportResponse::default()
}

/// Returns the operation that stops silent workers from blocking the task's other runs. `None` if no blocking worker
/// has been silent for too long.
///
/// A worker can still be alive after its job has timed out or was cancelled. It then blocks other runs for as long as
/// its heartbeats arrive.
pub fn decide_release(view: &TaskView, watch: JobWatch) -> Option<TrackingOp> {
    // One operation releases all of the task's silent workers, so finding one is enough.
    let mut blocking_workers = view.state.tracking.holders();
    let silent_since_ms = blocking_workers.find_map(|worker| start_of_overlong_silence_ms(worker, watch.now_ms))?;

    Some(TrackingOp::Release {
        key: view.task.id.key(),
        at_ms: watch.now_ms,
        not_before_ms: earliest_release_ms(silent_since_ms, watch.reachable_since_ms()),
    })
}

/// The earliest time at which to give up on a silent worker. If its silence began before the leader was reachable, its
/// heartbeats may only have been lost, so it gets extra time.
fn earliest_release_ms(silent_since_ms: u64, leader_reachable_since_ms: u64) -> u64 {
    const AT_ONCE: u64 = 0;

    if silent_since_ms < leader_reachable_since_ms {
        leader_reachable_since_ms.saturating_add(JOB_TAKEOVER_MS)
    } else {
        AT_ONCE
    }
}

/// When a worker that blocks other runs went silent. `None` if it blocks nothing, or still has time to report.
fn start_of_overlong_silence_ms(worker: &Execution, now_ms: u64) -> Option<u64> {
    let blocks_until_ms = worker.holds_until_ms()?;
    if blocks_until_ms > now_ms {
        return None;
    }
    Some(blocks_until_ms.saturating_sub(worker.allowed_silence_ms))
}

/// The running job whose output the sender may write. `None` if the job is not running, or if another worker has
/// claimed it.
pub fn job_of_sender(view: &TaskView, ticket: JobTicket, sender: ReportSender, now_ms: u64) -> Option<&LongJob> {
    let ticket = ticket_for_current_state(view, ticket, sender);
    match classify_report(&view.state, &ticket, sender, None, now_ms) {
        ReportKind::Current => view.state.jobs.get(ticket.fire),
        _ => None,
    }
}

/// The sender's execution, if its job has ended but the sender is still stopping, or has resumed after a lost
/// heartbeat.
pub fn late_execution_of_sender(
    view: &TaskView,
    ticket: JobTicket,
    sender: ReportSender,
    now_ms: u64,
) -> Option<&Execution> {
    let ticket = ticket_for_current_state(view, ticket, sender);
    let ReportKind::Late(Some(worker)) = classify_report(&view.state, &ticket, sender, None, now_ms) else {
        return None;
    };

    let execution = &view.state.tracking.executions[worker.index];
    execution.holds_until_ms().is_some().then_some(execution)
}

/// Classifies a job's report by the state of the job and by who sent it. `has_succeeded` is `None` for a heartbeat.
///
/// Several workers may get the same job. One of them can *claim* it, to be the only one that runs it.
pub(crate) fn classify_report(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> ReportKind {
    let standing = JobStanding::of(state, ticket);
    if standing.is_unfinished() {
        return classify_report_on_unfinished_job(state, ticket, sender, has_succeeded, at_ms);
    }

    // The job has ended, or this cluster does not know it. If the sender had claimed it, the report is simply late.
    if let Some(worker) = find_sender_by_claim(state, ticket, sender) {
        return late_ruling(state, ticket, worker, has_succeeded, at_ms);
    }

    // A cluster that was restored from a backup does not know the jobs that the old cluster started after that backup.
    // Their workers are still running, so it takes those jobs over.
    if sender.is_from_before_restore && can_adopt_job(state, ticket, standing) {
        return ReportKind::StartedBeforeRestore;
    }

    classify_late_report_without_claim(state, ticket, sender, has_succeeded, at_ms)
}

/// Classifies a report on a job that is no longer running, from a sender that never won the exclusive right to run it
/// (the claim). `has_succeeded` is the job's result, or `None` if the report is only a heartbeat.
fn classify_late_report_without_claim(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> ReportKind {
    // Claims are optional. A worker that wants one puts its own id in its reports, as `claimant`.
    let wants_claim = sender.claimant.is_some();
    let is_heartbeat = has_succeeded.is_none();

    // The worker is asking to run the job, and it is too late for that.
    if wants_claim && is_heartbeat {
        return ReportKind::Refused;
    }

    let Some(job_worker) = find_worker_of_attempt(state, ticket) else {
        // The task has no record of who ran the job.
        let no_worker_update = None;
        return ReportKind::Late(no_worker_update);
    };
    let was_claimed_by_other = job_worker.record.claim.is_some();
    if wants_claim && was_claimed_by_other {
        return ReportKind::Refused;
    }

    // Nothing tells the sender apart from the worker that ran the job, so treat them as the same.
    late_ruling(state, ticket, job_worker, has_succeeded, at_ms)
}

/// Classifies a report on an unfinished job, which belongs to the first worker that claims it. To claim a job, a worker
/// sends a heartbeat with its own id in `sender.claimant`.
///
/// `has_succeeded` is the result in a final report, or `None` for a heartbeat.
///
/// [`ReportKind::Current`] means that the report applies to the job in the normal way.
fn classify_report_on_unfinished_job(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> ReportKind {
    let uses_claims = sender.claimant.is_some();
    if !uses_claims {
        return ReportKind::Current;
    }

    let Some(owner) = owner_of_running_job(state, ticket) else {
        // Nobody owns the job yet. A final report needs no claim, because it ends the job.
        let is_final_report = has_succeeded.is_some();
        return if is_final_report {
            ReportKind::Current
        } else {
            ReportKind::WinsClaim
        };
    };
    if owner.claimant() == sender.claimant {
        return ReportKind::Current;
    }

    // Another worker owns the job. The sender may be a former owner, for example if it went silent and the job was
    // rerun. Its report then counts as late.
    match find_sender_by_claim(state, ticket, sender) {
        Some(former_owner) => late_ruling(state, ticket, former_owner, has_succeeded, at_ms),
        None => ReportKind::Refused,
    }
}

/// The record of the worker that holds the claim on the running job of the ticket's run, if any worker does.
fn owner_of_running_job<'s>(state: &'s TaskState, ticket: &JobTicket) -> Option<&'s Execution> {
    let owner = workers_of_run(state, ticket).find(|worker| worker.record.status == ExecutionStatus::Running)?;
    Some(owner.record)
}

/// Finds the worker whose job included the ticket's attempt.
///
/// Each worker's record has its job's last attempt. For example, with records for attempts 2 and 5, attempt 3 belongs
/// to the second.
fn find_worker_of_attempt<'s>(state: &'s TaskState, ticket: &JobTicket) -> Option<KnownWorker<'s>> {
    workers_of_run(state, ticket).find(|worker| ticket.attempt <= worker.record.attempt)
}

/// Classifies a report from `worker` as late, and works out the worker's new status. `has_succeeded` is `None` for a
/// heartbeat.
fn late_ruling(
    state: &TaskState,
    ticket: &JobTicket,
    worker: KnownWorker<'_>,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> ReportKind {
    let KnownWorker { record, index } = worker;
    let status = match has_succeeded {
        Some(_) => ExecutionStatus::Ended,
        None => status_after_late_heartbeat(state, ticket, record, at_ms),
    };
    ReportKind::Late(Some(WorkerUpdate { index, status }))
}

/// The current and recent workers of the task's jobs, oldest first.
fn known_workers(state: &TaskState) -> impl Iterator<Item = KnownWorker<'_>> {
    let records = state.tracking.executions.iter();
    records.enumerate().map(|(index, record)| KnownWorker { record, index })
}

/// The current and recent workers of the ticket's run, oldest first.
fn workers_of_run<'s>(state: &'s TaskState, ticket: &JobTicket) -> impl Iterator<Item = KnownWorker<'s>> {
    known_workers(state).filter(move |worker| worker.record.fire == ticket.fire && worker.record.run == ticket.run())
}

/// Finds the sender among the workers that have claimed a job of the ticket's run.
fn find_sender_by_claim<'s>(state: &'s TaskState, ticket: &JobTicket, sender: ReportSender) -> Option<KnownWorker<'s>> {
    let claimant = sender.claimant?;
    known_workers(state).find(|worker| worker.record.run == ticket.run() && worker.record.claimant() == Some(claimant))
}

/// The new status of a `worker` that has sent a heartbeat after its job was recorded as ended. The worker becomes
/// `Resumed` if its work is still wanted, and `Stopping` otherwise.
fn status_after_late_heartbeat(
    state: &TaskState,
    ticket: &JobTicket,
    worker: &Execution,
    at_ms: u64,
) -> ExecutionStatus {
    match worker.status {
        // A late heartbeat affects neither the owner of a running job, nor a worker that is known to be done.
        ExecutionStatus::Running | ExecutionStatus::Ended => worker.status,
        // The worker was replaced, or has been told to stop already.
        ExecutionStatus::Superseded | ExecutionStatus::Stopping { .. } => stopping_status(worker, at_ms),
        // The job was ended because the worker's heartbeats had stopped, but the worker is back.
        ExecutionStatus::Silent | ExecutionStatus::Resumed { .. } => {
            if may_continue(state, ticket, worker, at_ms) {
                resumed_status(worker, at_ms)
            } else {
                stopping_status(worker, at_ms)
            }
        }
    }
}

/// The `Resumed` status of a worker that may go on, with the deadline for its next heartbeat.
fn resumed_status(worker: &Execution, heartbeat_ms: u64) -> ExecutionStatus {
    if worker.is_resumed() && is_stored_deadline_sufficient(worker, heartbeat_ms) {
        return worker.status;
    }
    let until_ms = with_write_margin(heartbeat_ms).saturating_add(worker.allowed_silence_ms);
    ExecutionStatus::Resumed { until_ms }
}

/// The `Stopping` status of a worker that must stop, with the deadline for its next heartbeat.
fn stopping_status(worker: &Execution, heartbeat_ms: u64) -> ExecutionStatus {
    if worker.is_stopping() && is_stored_deadline_sufficient(worker, heartbeat_ms) {
        return worker.status;
    }
    worker.stopping(with_write_margin(heartbeat_ms))
}

/// Adds a margin to the time of a heartbeat. Moving a worker's deadline costs a write, and a deadline with this margin
/// also suffices for the heartbeats that follow soon after.
fn with_write_margin(heartbeat_ms: u64) -> u64 {
    heartbeat_ms.saturating_add(HEARTBEAT_STORED_EVERY_MS)
}

/// Whether the worker's stored deadline leaves it the full allowed silence after a heartbeat at `heartbeat_ms`.
fn is_stored_deadline_sufficient(worker: &Execution, heartbeat_ms: u64) -> bool {
    let needed_ms = heartbeat_ms.saturating_add(worker.allowed_silence_ms);
    worker.holds_until_ms().is_some_and(|stored_ms| stored_ms > needed_ms)
}

/// Whether a worker may go on at `at_ms`, although its job was ended, for example after lost heartbeats. It may unless
/// the run was cancelled, has been resolved, or is out of time.
fn may_continue(state: &TaskState, ticket: &JobTicket, worker: &Execution, at_ms: u64) -> bool {
    if would_heartbeat_be_told_to_stop(state, ticket, at_ms) || state.tracking.is_resolved(worker.run) {
        return false;
    }

    // During a rerun, ignore the old job's deadline. The heartbeat may come from the worker that is doing the rerun,
    // because workers that make no claim cannot be told apart.
    let is_being_rerun = state.jobs.running().iter().any(|job| state.run(job.fire) == worker.run);
    at_ms < worker.deadline_ms || is_being_rerun
}

/// Whether the response to a heartbeat at `at_ms` would tell the job to stop, as it does after a cancellation or a
/// timeout.
fn would_heartbeat_be_told_to_stop(state: &TaskState, ticket: &JobTicket, at_ms: u64) -> bool {
    let heartbeat = StoredReport {
        at_ms,
        has_succeeded: None,
        progress: None,
        message: String::new(),
        output: String::new(),
    };
    response(Some(state), ticket, &heartbeat).cancel
}

/// Updates the ticket from a job's report URL to match the task's current state. A URL that was issued before a restore
/// or a rerun then still finds its job.
fn ticket_for_current_state(
    TaskView { task, state }: &TaskView,
    mut ticket: JobTicket,
    sender: ReportSender,
) -> JobTicket {
    // A restore from a backup sets the task back, so the ticket's revision and due time can be ahead of the task's.
    if sender.is_from_before_restore {
        rewind_to_restored_revision(&mut ticket, state);
        skip_due_times_since_backup(&mut ticket, task, state);
    }

    redirect_to_own_rerun(&mut ticket, state, sender);
    ticket
}

/// Points a ticket at the rerun of its job, if the sender is the worker that does that rerun.
///
/// For example, the job of attempt 1 is ended as lost, and the same worker claims the rerun, which is attempt 2. If the
/// worker keeps reporting to the URL of attempt 1, its reports count for attempt 2.
fn redirect_to_own_rerun(ticket: &mut JobTicket, state: &TaskState, sender: ReportSender) {
    let Some(senders_run) = run_owned_by_sender(state, ticket, sender) else {
        return;
    };
    if JobStanding::of(state, ticket).is_unfinished() {
        // The ticket already identifies the job that the sender is running.
        return;
    }

    ticket.fire = senders_run.fire;
    ticket.attempt = senders_run.attempts;
}

/// The ticket's unfinished run, if the sender holds the claim on the job that is now running for it.
fn run_owned_by_sender<'s>(state: &'s TaskState, ticket: &JobTicket, sender: ReportSender) -> Option<&'s LiveFire> {
    let worker = find_sender_by_claim(state, ticket, sender)?;
    if worker.record.status != ExecutionStatus::Running {
        return None;
    }
    unfinished_run(state, worker.record.fire)
}
