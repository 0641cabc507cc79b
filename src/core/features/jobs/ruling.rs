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
    let ticket = ticket_for_current_state(view, ticket, sender);
    let ruling = classify_report(state, &ticket, sender, report.has_succeeded, report.at_ms);

    let mut job_op = match ruling {
        // A job from before a restore is first taken over. Its report is stored when the leader decides again.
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

/// The response to a worker's report. Includes the fencing token of the worker's claim, unless the worker has lost the
/// job and must stop. `None` if the response is known only after the report has been applied.
fn claim_response(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    report: &StoredReport,
    ruling: Ruling,
) -> Option<ClaimResponse> {
    let is_heartbeat = report.has_succeeded.is_none();
    let must_stop = match ruling {
        Ruling::WinsClaim | Ruling::StartedBeforeRestore => return None,
        Ruling::Refused => true,
        Ruling::Current => false,
        // The job has ended. A worker that is still busy must stop, unless it was allowed to resume.
        Ruling::Late(worker) => {
            is_heartbeat && worker.is_some_and(|worker| !matches!(worker.status, ExecutionStatus::Resumed { .. }))
        }
    };

    let mut response = response(Some(state), ticket, report);
    response.cancel |= must_stop;
    let owns_unfinished_job = ruling == Ruling::Current;
    if response.cancel && !owns_unfinished_job {
        return Some(ClaimResponse::new(response, None));
    }

    let claim = claimed_execution(state, ticket, sender).and_then(|(_, execution)| execution.claim);
    Some(ClaimResponse::new(response, claim.map(|(_, fence)| fence)))
}

/// Whether a report changes the task's record of workers or its open failures, and so must be committed even if the
/// report itself is not stored.
fn changes_workers_or_failures(state: &TaskState, ticket: &JobTicket, report: &StoredReport, ruling: Ruling) -> bool {
    let worker_update = match ruling {
        Ruling::WinsClaim | Ruling::StartedBeforeRestore => return true,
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
    if state.tracking.executions[index].status != status {
        return true;
    }

    // A final report is news, unless it repeats the one that ended the job. Such a repeat is merely acknowledged.
    let is_final_report = report.has_succeeded.is_some();
    let plain_acknowledgement = ReportResponse::default();
    is_final_report && response(Some(state), ticket, report) != plain_acknowledgement
}

/// Returns the operation that lets other runs start once a blocking worker has been silent for too long, or `None` if
/// no worker has.
///
/// A job can time out or be cancelled while its worker is still alive. Such a worker can block the task's other runs
/// while its heartbeats arrive.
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
pub(crate) fn classify_report(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> Ruling {
    let standing = JobStanding::of(state, ticket);
    let own_execution = claimed_execution(state, ticket, sender);

    // An unfinished job goes to the first worker that claims it.
    if is_unfinished(standing) {
        let winner = executions_of(state, ticket).find(|(_, execution)| execution.status == ExecutionStatus::Running);
        return match (sender.claimant, winner) {
            (Some(_), None) if has_succeeded.is_none() => Ruling::WinsClaim,
            // Another worker has the job. The sender is still heard if it has claimed this run before.
            (Some(_), Some((_, winner))) if winner.claimant() != sender.claimant => match own_execution {
                Some((index, _)) => late_ruling(state, ticket, index, has_succeeded, at_ms),
                None => Ruling::Refused,
            },
            _ => Ruling::Current,
        };
    }

    if let Some((index, _)) = own_execution {
        return late_ruling(state, ticket, index, has_succeeded, at_ms);
    }

    // A cluster that was restored from a backup takes over the jobs that the old cluster started after that backup.
    if sender.is_from_before_restore && can_take_over_job(state, ticket, standing) {
        return Ruling::StartedBeforeRestore;
    }

    // Each record has its job's last attempt, so the first record that reaches the ticket's attempt is the right one.
    let execution = executions_of(state, ticket).find(|(_, execution)| ticket.attempt <= execution.attempt);
    // The job has ended, so a new worker can neither claim it nor report in place of the worker that did.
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
fn status_after_late_heartbeat(
    state: &TaskState,
    ticket: &JobTicket,
    worker: &Execution,
    at_ms: u64,
) -> ExecutionStatus {
    let may_continue = may_continue(state, ticket, worker, at_ms);

    // To save writes, each stored deadline has a margin, and heartbeats within that margin leave it as it is.
    let assumed_alive_ms = at_ms.saturating_add(HEARTBEAT_STORED_EVERY_MS);
    let needed_deadline_ms = at_ms.saturating_add(worker.allowed_silence_ms);
    let stored_deadline_ms = worker.holds_until_ms();
    let deadline_suffices = stored_deadline_ms.is_some_and(|stored_ms| stored_ms > needed_deadline_ms);

    match worker.status {
        // A late heartbeat affects neither the owner of a running job, nor a worker that is known to be done.
        ExecutionStatus::Running | ExecutionStatus::Ended => worker.status,
        ExecutionStatus::Stopping { .. } if deadline_suffices => worker.status,
        ExecutionStatus::Resumed { .. } if may_continue && deadline_suffices => worker.status,
        ExecutionStatus::Silent | ExecutionStatus::Resumed { .. } if may_continue => ExecutionStatus::Resumed {
            until_ms: assumed_alive_ms.saturating_add(worker.allowed_silence_ms),
        },
        _ => worker.stopping(assumed_alive_ms),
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

    // While the job is being rerun, do not stop this worker at the old job's deadline: a worker that does not use
    // claims may be doing the rerun too.
    let is_rerun = state.jobs.running().iter().any(|job| state.run(job.fire) == worker.run);
    at_ms < worker.deadline_ms || is_rerun
}

/// Whether a restored task can take over a job that the old cluster started. The task must not have sent this run
/// itself, and must have room for another run.
fn can_take_over_job(state: &TaskState, ticket: &JobTicket, standing: JobStanding) -> bool {
    if state.life == Life::Deleted || !is_current(state, ticket.revision) {
        return false;
    }

    let is_unsent = match standing {
        // This cluster has no record of the run.
        JobStanding::Unknown => true,
        // This cluster has skipped the run.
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
    if sender.is_from_before_restore {
        forget_lost_edits(&mut ticket, state);
        skip_due_times_since_backup(&mut ticket, task, state);
    }

    // A worker that has claimed the rerun of its own job may still report to the earlier attempt's URL.
    if let Some((_, execution)) = claimed_execution(state, &ticket, sender)
        && execution.status == ExecutionStatus::Running
        && let Some(live) = state.live.iter().find(|live| live.fire == execution.fire)
        && !is_unfinished(JobStanding::of(state, &ticket))
    {
        ticket.fire = live.fire;
        ticket.attempt = live.attempts;
    }

    ticket
}

/// Takes a ticket back to the task's restored revision, because a restore loses the edits made after the backup.
fn forget_lost_edits(ticket: &mut JobTicket, state: &TaskState) {
    if ticket.revision > state.revision {
        // A ticket stores the revision in its run's id as a number of edits before its own revision.
        let revision_in_run_id = state.tracking.id_revision(state.revision);
        ticket.revision = state.revision;
        ticket.edits = state.revision - revision_in_run_id;
    }
}

/// Makes a job's ticket skip the due times between a restored task's next one and the job's own run. Their results are
/// unknown, so they count as misfires: due times that passed while no node could run them.
fn skip_due_times_since_backup(ticket: &mut JobTicket, task: &Task, state: &TaskState) {
    if ticket.fire.trigger == Trigger::Schedule
        && let Some(next_ms) = state.next_due_ms
        && next_ms < ticket.fire.due_ms
        && let Ok(Some(timetable)) = task.timetable()
    {
        let all_but_latest = timetable.missed(next_ms, ticket.fire.due_ms - 1).skipped;
        ticket.skipped = Skipped {
            misfires: all_but_latest + 1,
            ..Skipped::default()
        };

        // The ticket applies only while the task's next due time is the expected one.
        ticket.expected_ms = next_ms;
    }
}
