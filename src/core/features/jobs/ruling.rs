//! Decides whether a job's report counts. Handles competing claims by several workers, reports that arrive after a job
//! has ended, and jobs started before a restore.

use crate::features::jobs::{JobDefaults, JobStanding, JobWatch, decide_report, is_current, response, retention_ms};
use crate::op::Skipped;
use crate::op::job::{JobOp, JobTicket};
use crate::op::tracking::{ReportSender, RuledReport, Ruling, TrackingOp, WorkerUpdate};
use crate::reason::Reason;
use crate::task::tracking::{Execution, ExecutionStatus};
use crate::task::{AttemptKey, Life, LongJob, StoredReport, Task, TaskState, TaskView, Trigger};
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

/// Decides how to handle a job's report, taking into account which worker has claimed the job. `read_late_report`
/// returns the report, if any, that was stored for an attempt after its job had ended.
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
        // A restored cluster first adopts a job that the old cluster started, and stores its report when the leader
        // decides again.
        Ruling::Refused | Ruling::StartedBeforeRestore => None,
        // The run's current job belongs to another worker, so this report must not change it.
        Ruling::Late(_) if is_unfinished(JobStanding::of(state, &ticket)) => None,
        _ => decide_report(view, ticket, report.clone(), defaults, read_late_report)?,
    };

    // A job whose work may be done must not be rerun automatically.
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

    // If this report finishes the task, the task may be left with a failed run, so the longer retention applies.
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
        // The claim has yet to be granted, or the job to be adopted by this cluster after a restore from a backup.
        Ruling::WinsClaim | Ruling::StartedBeforeRestore => return None,
        Ruling::Refused => true,
        Ruling::Current => false,
        Ruling::Late(worker) => must_late_worker_stop(worker, report),
    };

    let mut response = response(Some(state), ticket, report);
    response.cancel |= must_stop;

    // The owner of an unfinished job always gets its token, and any other worker only if it may go on.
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

/// Whether a report changes the task's record of workers or its open failures, and so must be committed even if the
/// report itself is not stored.
fn changes_workers_or_failures(state: &TaskState, ticket: &JobTicket, report: &StoredReport, ruling: Ruling) -> bool {
    let worker_update = match ruling {
        // The sender becomes the job's owner, or a restored cluster adopts the job from the old one.
        Ruling::WinsClaim | Ruling::StartedBeforeRestore => return true,
        // A report on an unfinished job takes effect only by being stored, and a refused one is ignored.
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

    let is_final_report = report.has_succeeded.is_some();
    is_final_report && !repeats_recorded_result(state, ticket, report)
}

/// Whether a final report on an ended job repeats the one that ended it. Only then is the response a plain
/// acknowledgement, which neither calls the report late nor asks the worker to stop.
fn repeats_recorded_result(state: &TaskState, ticket: &JobTicket, report: &StoredReport) -> bool {
    response(Some(state), ticket, report) == ReportResponse::default()
}

/// Returns the operation that lets other runs start once a blocking worker has been silent for too long, or `None` if
/// no worker has.
///
/// A job can time out or be cancelled while its worker is still alive. Such a worker can block the task's other runs
/// while its heartbeats arrive.
///
/// One operation covers all of the task's silent workers. If its `not_before_ms` lies ahead, they keep blocking until
/// then.
pub fn decide_release(view: &TaskView, watch: JobWatch) -> Option<TrackingOp> {
    for worker in &view.state.tracking.executions {
        let Some(blocks_until_ms) = worker.holds_until_ms() else {
            continue;
        };
        if blocks_until_ms > watch.now_ms {
            continue;
        }

        // If the silence began before this leader was reachable, heartbeats may have been lost, so allow extra time.
        let silent_since_ms = blocks_until_ms.saturating_sub(worker.allowed_silence_ms);
        let not_before_ms = if silent_since_ms < watch.since_ms {
            watch.since_ms.saturating_add(JOB_TAKEOVER_MS)
        } else {
            0
        };

        return Some(TrackingOp::Release {
            key: view.task.id.key(),
            at_ms: watch.now_ms,
            not_before_ms,
        });
    }

    None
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
/// A worker *claims* a job by sending a heartbeat with a `claimant`. An *execution* is the task's record of one
/// worker's work on a run.
///
/// A report that comes after its sender's job has ended is *late*: it updates only what is known of that worker and its
/// result.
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

    if let Some((index, _)) = claimed_execution(state, ticket, sender) {
        return late_ruling(state, ticket, index, has_succeeded, at_ms);
    }

    // A cluster that was restored from a backup takes over the jobs that the old cluster started after that backup.
    if sender.is_from_before_restore && can_adopt_job(state, ticket, standing) {
        return Ruling::StartedBeforeRestore;
    }

    // The job has ended, so a new worker can neither claim it nor report in place of the worker that did.
    let execution = execution_of_attempt(state, ticket);
    let was_claimed = execution.is_some_and(|(_, execution)| execution.claim.is_some());
    if sender.claimant.is_some() && (has_succeeded.is_none() || was_claimed) {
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
/// A worker whose work is still wanted counts as resumed. Otherwise it is told to stop.
///
/// Either way, it is assumed to be working until a deadline, which its heartbeats extend.
fn status_after_late_heartbeat(
    state: &TaskState,
    ticket: &JobTicket,
    worker: &Execution,
    at_ms: u64,
) -> ExecutionStatus {
    let may_continue = may_continue(state, ticket, worker, at_ms);

    // To save writes, each stored deadline has a margin, and heartbeats within that margin leave it as it is.
    let heartbeat_plus_margin_ms = at_ms.saturating_add(HEARTBEAT_STORED_EVERY_MS);
    let needed_deadline_ms = at_ms.saturating_add(worker.allowed_silence_ms);
    let stored_deadline_ms = worker.holds_until_ms();
    let deadline_suffices = stored_deadline_ms.is_some_and(|stored_ms| stored_ms > needed_deadline_ms);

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

/// Whether a worker may go on at `at_ms`, although its job was given up, for example after lost heartbeats. Its work is
/// still wanted unless the run was cancelled, no longer needs doing, or is out of time.
fn may_continue(state: &TaskState, ticket: &JobTicket, worker: &Execution, at_ms: u64) -> bool {
    // Find out whether the response to an empty heartbeat would tell the worker to stop.
    let heartbeat = StoredReport {
        at_ms,
        has_succeeded: None,
        progress: None,
        message: String::new(),
        output: String::new(),
    };
    let is_cancelled = response(Some(state), ticket, &heartbeat).cancel;
    if is_cancelled || state.tracking.is_resolved(worker.run) {
        return false;
    }

    // While the job is being rerun, the old deadline does not apply. This same worker may be doing the rerun, which
    // cannot be told unless its reports identify it.
    let is_rerun = state.jobs.running().iter().any(|job| state.run(job.fire) == worker.run);
    at_ms < worker.deadline_ms || is_rerun
}

/// Whether a task that was restored from a backup can adopt a job that the old cluster started. `ticket` is the data in
/// the job's report URL.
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
    // The limit for regular runs, plus that for backfills and requested retries.
    let unfinished_runs_max = LIVE_FIRES_MAX + REPLAYS_MAX;
    let has_room = state.live.len() < unfinished_runs_max;

    is_unsent && !is_ahead_of_schedule && has_room
}

/// Adjusts a ticket (the data in a job's report URL that identifies the job) to the task's current state, so that a
/// report URL from before a restore or a rerun still finds its job.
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
    if let Some((_, execution)) = claimed_execution(state, &ticket, sender)
        && execution.status == ExecutionStatus::Running
        && let Some(live) = state.live.iter().find(|live| live.fire == execution.fire)
        && matches!(
            JobStanding::of(state, &ticket),
            JobStanding::Ended { .. } | JobStanding::Unknown
        )
    {
        ticket.fire = live.fire;
        ticket.attempt = live.attempts;
    }

    ticket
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

/// Adjusts a ticket (the data in a job's report URL) so that recording its job moves a restored task's schedule past
/// the due times before the job's run.
///
/// For example, an hourly task is restored as due at 08:00, and the job for 10:00 reports. The results for 08:00 and
/// 09:00 are unknown, so they count as misfires: due times that passed while no node could run them.
fn skip_due_times_since_backup(ticket: &mut JobTicket, task: &Task, state: &TaskState) {
    if ticket.fire.trigger == Trigger::Schedule
        && let Some(next_ms) = state.next_due_ms
        && next_ms < ticket.fire.due_ms
        && let Ok(Some(timetable)) = task.timetable()
    {
        // `missed` returns the latest due time in the range, and counts only the earlier ones as `skipped`.
        let passed = timetable.missed(next_ms, ticket.fire.due_ms - 1);
        ticket.skipped = Skipped {
            misfires: passed.skipped + 1,
            ..Skipped::default()
        };

        // The schedule is moved only if the task's next due time is still this one.
        ticket.expected_ms = next_ms;
    }
}
