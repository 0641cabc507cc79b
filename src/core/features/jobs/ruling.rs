//! Decides whether a job's report counts. Handles competing claims by several workers, reports that arrive after a job
//! has ended, and jobs started before a restore.

use crate::features::jobs::{JobDefaults, JobStanding, JobWatch, decide_report, is_current, response, retention_ms};
use crate::op::Skipped;
use crate::op::job::{JobOp, JobTicket};
use crate::op::tracking::{ReportSender, RuledReport, Ruling, TrackingOp, WorkerUpdate};
use crate::reason::Reason;
use crate::task::tracking::{Execution, ExecutionStatus};
use crate::task::{AttemptKey, Life, LiveFire, LongJob, StoredReport, Task, TaskState, TaskView, Trigger};
use xcron_types::jobs::{ClaimResponse, ReportResponse};
use xcron_types::limits::{HEARTBEAT_STORED_EVERY_MS, JOB_TAKEOVER_MS, LIVE_FIRES_MAX, REPLAYS_MAX};

/// The leader's decision on a job's report: the operation to propose, if any, and the response.
#[derive(Debug)]
#[non_exhaustive]
pub struct ReportDecision {
    pub op: Option<RuledReport>,
    /// The response to send once `op` is applied. `None` means that the leader must decide again after applying `op`.
    pub response: Option<ClaimResponse>,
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

    let mut job_op = match ruling {
        // A refused report is ignored. A report on a job from before a restore is stored in a second pass, once this
        // cluster has adopted the job.
        Ruling::Refused | Ruling::StartedBeforeRestore => None,
        // The sender's job has ended and another worker has the run now, so this report must not change the run.
        Ruling::Late(_) if is_unfinished(JobStanding::of(state, &ticket)) => None,
        _ => decide_report(view, ticket, report.clone(), defaults, read_late_report)?,
    };

    // The sender cannot tell whether the work was done. A rerun could repeat that work, so drop it.
    if sender.is_in_doubt
        && let Some(JobOp::Finish { ending, .. }) = &mut job_op
    {
        ending.retry_ms = None;
    }

    let response = claim_response(state, &ticket, sender, report, ruling);
    // Even with no content to store, a report needs a log entry if it changes a worker's status or resolves a failure.
    if job_op.is_none() && !changes_workers_or_failures(state, &ticket, report, ruling) {
        return Ok(ReportDecision { op: None, response });
    }

    // This report may finish the task and leave a failed run, so use the longer retention for tasks with failures.
    let may_have_failed = true;
    let kept_ms = retention_ms(view.task.definition.retention_ms, may_have_failed, defaults);
    let op = RuledReport {
        ticket,
        sender,
        has_succeeded: report.has_succeeded,
        at_ms: report.at_ms,
        expire_ms: report.at_ms.saturating_add(kept_ms),
        ruling,
        job: job_op,
    };
    Ok(ReportDecision { op: Some(op), response })
}

/// Builds the response to a worker's report: whether the worker must stop, and the fencing token of its claim to the
/// job. `None` if the response is known only after the report has been applied.
fn claim_response(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    report: &StoredReport,
    ruling: Ruling,
) -> Option<ClaimResponse> {
    let must_stop = match ruling {
        // The response depends on a step that is not applied yet: granting the claim, or adopting a job after a
        // restore.
        Ruling::WinsClaim | Ruling::StartedBeforeRestore => return None,
        Ruling::Refused => true,
        Ruling::Current => false,
        Ruling::Late(worker) => must_late_worker_stop(worker, report),
    };

    let mut response = response(Some(state), ticket, report);
    response.cancel |= must_stop;

    // The job's owner always gets its token. Another worker gets its token only if it is not told to stop.
    let owns_job = ruling == Ruling::Current;
    let fencing_token = if owns_job || !response.cancel {
        fencing_token_of(state, ticket, sender)
    } else {
        None
    };
    Some(ClaimResponse::new(response, fencing_token))
}

/// Whether a worker that reports after its job has ended is still busy with work that is no longer wanted.
///
/// False if the task has no record of the `worker`, which leaves the decision to [`response`].
fn must_late_worker_stop(worker: Option<WorkerUpdate>, report: &StoredReport) -> bool {
    let Some(worker) = worker else { return false };
    let is_still_working = report.has_succeeded.is_none();
    let is_work_wanted = matches!(worker.status, ExecutionStatus::Resumed { .. });
    is_still_working && !is_work_wanted
}

/// The fencing token that the sender got when it claimed the job, if it did.
fn fencing_token_of(state: &TaskState, ticket: &JobTicket, sender: ReportSender) -> Option<u64> {
    let (_, execution) = claimed_execution(state, ticket, sender)?;
    let (_claimant, token) = execution.claim?;
    Some(token)
}

/// Whether a report changes the status of a worker, or resolves an open failure of the task. Such a report needs a log
/// entry even if its content is not stored.
fn changes_workers_or_failures(state: &TaskState, ticket: &JobTicket, report: &StoredReport, ruling: Ruling) -> bool {
    let worker_update = match ruling {
        // The sender becomes the job's owner, or a restored cluster adopts the job from the old one.
        Ruling::WinsClaim | Ruling::StartedBeforeRestore => return true,
        // An ordinary report has no effect besides its content, and a refused report is ignored.
        Ruling::Current | Ruling::Refused => return false,
        // The job has ended. If the task still knows this worker, the ruling has the worker's new status.
        Ruling::Late(worker_update) => worker_update,
    };

    // A late success must still resolve the run's open failure, even if the task no longer remembers the job.
    if report.has_succeeded == Some(true) && state.failed.iter().any(|failed| failed.run() == ticket.run()) {
        return true;
    }

    let Some(WorkerUpdate { index, status }) = worker_update else {
        return false;
    };
    let worker = &state.tracking.executions[index];
    if worker.status != status {
        return true;
    }

    // The status stays the same, so only a new result counts as a change.
    let is_final_report = report.has_succeeded.is_some();
    is_final_report && !repeats_recorded_result(state, ticket, report)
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
    let silent_since_ms = view
        .state
        .tracking
        .executions
        .iter()
        .find_map(|worker| start_of_overlong_silence_ms(worker, watch.now_ms))?;

    // Heartbeats may have been lost before this leader became reachable. In that case, delay the release.
    let reachable_since_ms = watch.since_ms;
    let not_before_ms = if silent_since_ms < reachable_since_ms {
        reachable_since_ms.saturating_add(JOB_TAKEOVER_MS)
    } else {
        0
    };

    Some(TrackingOp::Release {
        key: view.task.id.key(),
        at_ms: watch.now_ms,
        not_before_ms,
    })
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
        Ruling::Current => view.state.jobs.get(ticket.fire),
        _ => None,
    }
}

/// Classifies a job's report by the state of the job and by who sent it. `has_succeeded` is `None` for a heartbeat.
///
/// A worker claims a job by naming itself as `claimant` in a heartbeat. The task keeps a record, called an execution,
/// of each worker's work on a run.
pub(crate) fn classify_report(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> Ruling {
    let standing = JobStanding::of(state, ticket);
    if is_unfinished(standing) {
        return classify_report_on_unfinished_job(state, ticket, sender, has_succeeded, at_ms);
    }

    // The job is no longer running. If the sender had claimed it, the report is simply late.
    if let Some((index, _)) = claimed_execution(state, ticket, sender) {
        return late_ruling(state, ticket, index, has_succeeded, at_ms);
    }

    // A cluster that was restored from a backup takes over the jobs that the old cluster started after that backup.
    if sender.is_from_before_restore && can_adopt_job(state, ticket, standing) {
        return Ruling::StartedBeforeRestore;
    }

    // The sender holds no claim. It may neither claim an ended job, nor report on a job that another worker claimed.
    let execution = execution_of_attempt(state, ticket);
    let was_claimed_by_other = execution.is_some_and(|(_, execution)| execution.claim.is_some());
    let uses_claims = sender.claimant.is_some();
    let is_heartbeat = has_succeeded.is_none();
    if uses_claims && (is_heartbeat || was_claimed_by_other) {
        return Ruling::Refused;
    }

    match execution {
        Some((index, _)) => late_ruling(state, ticket, index, has_succeeded, at_ms),
        // The task has no record of this worker, so there is no status to update.
        None => Ruling::Late(None),
    }
}

/// Classifies a report on an unfinished job, which belongs to the first worker that claims it. A worker claims a job by
/// sending a heartbeat (a report without `has_succeeded`) that names it as `claimant`.
///
/// [`Ruling::Current`] means that the report applies to the job in the normal way.
fn classify_report_on_unfinished_job(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> Ruling {
    let uses_claims = sender.claimant.is_some();
    if !uses_claims {
        return Ruling::Current;
    }

    let owner = executions_of(state, ticket).find(|(_, worker)| worker.status == ExecutionStatus::Running);
    let Some((_, owner)) = owner else {
        // Nobody owns the job yet. A final report needs no claim, because it ends the job.
        let is_heartbeat = has_succeeded.is_none();
        return if is_heartbeat {
            Ruling::WinsClaim
        } else {
            Ruling::Current
        };
    };
    if owner.claimant() == sender.claimant {
        return Ruling::Current;
    }

    // Another worker owns the job. If the sender owned an earlier job of this run, it is reporting late on that one.
    match claimed_execution(state, ticket, sender) {
        Some((index, _)) => late_ruling(state, ticket, index, has_succeeded, at_ms),
        None => Ruling::Refused,
    }
}

/// The record of the worker whose job included the ticket's attempt, with its index in the task's `executions`.
///
/// Each record has its job's last attempt. For example, with records for attempts 2 and 5, attempt 3 belongs to the
/// second.
fn execution_of_attempt<'s>(state: &'s TaskState, ticket: &JobTicket) -> Option<(usize, &'s Execution)> {
    executions_of(state, ticket).find(|(_, execution)| ticket.attempt <= execution.attempt)
}

/// The ruling on a late report from the worker whose record has `index` in the task's `executions`.
fn late_ruling(state: &TaskState, ticket: &JobTicket, index: usize, has_succeeded: Option<bool>, at_ms: u64) -> Ruling {
    let status = match has_succeeded {
        Some(_) => ExecutionStatus::Ended,
        None => status_after_late_heartbeat(state, ticket, &state.tracking.executions[index], at_ms),
    };
    Ruling::Late(Some(WorkerUpdate { index, status }))
}

/// The records of all workers of the ticket's run, each with its index in the task's `executions`.
fn executions_of<'s>(state: &'s TaskState, ticket: &JobTicket) -> impl Iterator<Item = (usize, &'s Execution)> {
    let executions = state.tracking.executions.iter().enumerate();
    executions.filter(move |(_, execution)| execution.fire == ticket.fire && execution.run == ticket.run())
}

fn is_unfinished(standing: JobStanding) -> bool {
    matches!(standing, JobStanding::Unaccepted | JobStanding::Running)
}

/// The record of the sender's work on this run, if the sender has claimed the run's job, with its index in the task's
/// `executions`.
fn claimed_execution<'s>(
    state: &'s TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
) -> Option<(usize, &'s Execution)> {
    let claimant = sender.claimant?;
    let mut executions = state.tracking.executions.iter().enumerate();
    executions.find(|(_, execution)| execution.run == ticket.run() && execution.claimant() == Some(claimant))
}

/// The new status of a `worker` that has sent a heartbeat after its job was recorded as ended.
///
/// The worker becomes `Resumed` if its work is still wanted, and `Stopping` otherwise. Both statuses have a deadline
/// for the worker's next heartbeat.
fn status_after_late_heartbeat(
    state: &TaskState,
    ticket: &JobTicket,
    worker: &Execution,
    at_ms: u64,
) -> ExecutionStatus {
    let may_continue = may_continue(state, ticket, worker, at_ms);

    // Extending the deadline costs a write. So it is extended by an extra margin, and then kept while it suffices.
    let heartbeat_plus_margin_ms = at_ms.saturating_add(HEARTBEAT_STORED_EVERY_MS);
    let deadline_suffices = is_stored_deadline_sufficient(worker, at_ms);

    match worker.status {
        // A late heartbeat affects neither the owner of a running job, nor a worker that is known to be done.
        ExecutionStatus::Running | ExecutionStatus::Ended => worker.status,
        ExecutionStatus::Stopping { .. } if deadline_suffices => worker.status,
        ExecutionStatus::Resumed { .. } if may_continue && deadline_suffices => worker.status,
        ExecutionStatus::Silent | ExecutionStatus::Resumed { .. } if may_continue => ExecutionStatus::Resumed {
            until_ms: heartbeat_plus_margin_ms.saturating_add(worker.allowed_silence_ms),
        },
        ExecutionStatus::Silent
        | ExecutionStatus::Resumed { .. }
        | ExecutionStatus::Superseded
        | ExecutionStatus::Stopping { .. } => worker.stopping(heartbeat_plus_margin_ms),
    }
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

/// Whether a task that was restored from a backup can adopt a job that the old cluster started.
///
/// The task must still have the job's schedule, must not have sent this run itself, and must have room for another run.
fn can_adopt_job(state: &TaskState, ticket: &JobTicket, standing: JobStanding) -> bool {
    let has_same_schedule = is_current(state, ticket.revision);
    if state.life == Life::Deleted || !has_same_schedule {
        return false;
    }

    let is_unsent = match standing {
        // This cluster has no record of the run.
        JobStanding::Unknown => true,
        // This cluster has skipped the run: as too late (`Misfire`, `Grace`), for an overlap, or during a pause.
        JobStanding::Ended { reason, .. } => matches!(
            reason,
            Reason::Misfire | Reason::Grace | Reason::Overlap | Reason::Paused
        ),
        // This cluster is handling the run itself.
        JobStanding::Unaccepted | JobStanding::Running => false,
    };

    // A run beyond the next due time would be sent a second time when the schedule reaches it.
    let is_ahead_of_schedule = ticket.fire.trigger == Trigger::Schedule
        && state.is_recurring()
        && state.next_due_ms.is_some_and(|next_ms| next_ms < ticket.fire.due_ms);

    // A task has one limit for regular runs, and another for backfills and requested retries.
    let unfinished_runs_max = LIVE_FIRES_MAX + REPLAYS_MAX;
    let has_room = state.live.len() < unfinished_runs_max;

    is_unsent && !is_ahead_of_schedule && has_room
}

/// Updates the ticket from a job's report URL to match the task's current state. A URL that was issued before a restore
/// or a rerun then still finds its job.
fn ticket_for_current_state(
    TaskView { task, state }: &TaskView,
    mut ticket: JobTicket,
    sender: ReportSender,
) -> JobTicket {
    // The restore has set the task back, so the ticket's revision and due time can be ahead of the task's.
    if sender.is_from_before_restore {
        rewind_to_restored_revision(&mut ticket, state);
        skip_due_times_since_backup(&mut ticket, task, state);
    }

    // A worker that has claimed the rerun of its own job may still report to the earlier attempt's URL.
    if let Some(run) = run_owned_by_sender(state, &ticket, sender)
        && !is_unfinished(JobStanding::of(state, &ticket))
    {
        ticket.fire = run.fire;
        ticket.attempt = run.attempts;
    }

    ticket
}

/// The ticket's unfinished run, if the sender holds the claim on the job that is now running for it.
fn run_owned_by_sender<'s>(state: &'s TaskState, ticket: &JobTicket, sender: ReportSender) -> Option<&'s LiveFire> {
    let (_, execution) = claimed_execution(state, ticket, sender)?;
    if execution.status != ExecutionStatus::Running {
        return None;
    }
    state.live.iter().find(|live| live.fire == execution.fire)
}

/// Takes a ticket back to the task's restored revision, because a restore loses the edits made after the backup.
fn rewind_to_restored_revision(ticket: &mut JobTicket, state: &TaskState) {
    if ticket.revision > state.revision {
        // A ticket stores the revision in its run's id as a number of edits before its own revision.
        let revision_in_run_id = state.tracking.id_revision(state.revision);
        ticket.revision = state.revision;
        ticket.edits = state.revision - revision_in_run_id;
    }
}

/// Updates a job's ticket after a restore, so that recording the job also skips the due times before the job's run.
///
/// For example, an hourly task is restored as due at 08:00, and then the job for 10:00 reports. The results for 08:00
/// and 09:00 are unknown, so both due times are skipped as misfires.
fn skip_due_times_since_backup(ticket: &mut JobTicket, task: &Task, state: &TaskState) {
    if ticket.fire.trigger == Trigger::Schedule
        && let Some(next_ms) = state.next_due_ms
        && next_ms < ticket.fire.due_ms
        && let Ok(Some(timetable)) = task.timetable()
    {
        // Count the due times from `next_ms` until just before the run. `skipped` omits the latest of them.
        let before_run_ms = ticket.fire.due_ms - 1;
        let passed_count = timetable.missed(next_ms, before_run_ms).skipped + 1;
        ticket.skipped = Skipped {
            misfires: passed_count,
            ..Skipped::default()
        };

        // The skip applies only if the task is still due at `next_ms` when the job is recorded.
        ticket.expected_ms = next_ms;
    }
}
