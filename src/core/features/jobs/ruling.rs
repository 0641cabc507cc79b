//! Decides whether a job's report counts. Handles competing claims by several workers, reports that arrive after a job
//! has ended, and jobs started before a restore.

use crate::features::jobs::{JobDefaults, JobStanding, JobWatch, decide_report, is_current, response, retention_ms};
use crate::op::Skipped;
use crate::op::job::{JobOp, JobTicket};
use crate::op::tracking::{ReportSender, RuledReport, Ruling, TrackingOp};
use crate::reason::Reason;
use crate::task::tracking::{Execution, ExecutionStatus};
use crate::task::{AttemptKey, Life, LongJob, StoredReport, TaskState, TaskView, Trigger};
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

/// Decides how to handle a job's report, taking into account which worker has claimed the job. `kept` reads the late
/// report already stored for an attempt.
pub fn decide_claimed<E>(
    view: &TaskView,
    (ticket, sender): (JobTicket, ReportSender),
    report: &StoredReport,
    defaults: JobDefaults,
    kept: impl FnOnce(AttemptKey) -> Result<Option<StoredReport>, E>,
) -> Result<ReportDecision, E> {
    let (state, has_succeeded, at_ms) = (&view.state, report.has_succeeded, report.at_ms);
    let ticket = adjust_ticket(view, ticket, sender);
    let ruling = ruling(state, &ticket, sender, has_succeeded, at_ms);
    let mut job = match ruling {
        Ruling::Refused | Ruling::Adopted => None,
        // The run's current job belongs to another worker, so this report must not change it.
        Ruling::Late(_) if is_open(JobStanding::of(state, &ticket)) => None,
        _ => decide_report(view, ticket, report.clone(), defaults, kept)?,
    };
    if let Some(JobOp::Finish { ending, .. }) = &mut job
        && sender.is_in_doubt
    {
        ending.retry_ms = None;
    }
    let plain = response(Some(state), &ticket, report);
    let fence = claimed_execution(state, &ticket, sender)
        .and_then(|(_, own)| own.claim)
        .map(|(_, fence)| fence);
    let stop = ClaimResponse::new(ReportResponse { cancel: true, ..plain }, None);
    let (changes_state, response) = match ruling {
        Ruling::Claim | Ruling::Adopted => (true, None),
        Ruling::Refused => (false, Some(stop)),
        Ruling::Current => (false, Some(ClaimResponse::new(plain, fence))),
        Ruling::Late(change) => {
            let is_changed = change.is_some_and(|(place, status)| state.tracking.executions[place].status != status);
            // A late success must still resolve the run's open failure, even if the task no longer remembers the job.
            let resolves =
                has_succeeded == Some(true) && state.failed.iter().any(|failed| failed.run() == ticket.run());
            let goes_on = change.is_none_or(|(_, status)| matches!(status, ExecutionStatus::Resumed { .. }));
            let response = if goes_on || has_succeeded.is_some() {
                ClaimResponse::new(plain, fence.filter(|_| !plain.cancel))
            } else {
                stop
            };
            (
                is_changed
                    || resolves
                    || (has_succeeded.is_some() && change.is_some() && plain != ReportResponse::default()),
                Some(response),
            )
        }
    };
    let expire_ms = at_ms.saturating_add(retention_ms(view.task.definition.retention_ms, true, defaults));
    let op = (changes_state || job.is_some()).then_some(RuledReport {
        ticket,
        sender,
        has_succeeded,
        at_ms,
        expire_ms,
        ruling,
        job,
    });
    Ok(ReportDecision { op, response })
}

/// Returns the operation that lets other runs start once a blocking worker has been silent for too long, or `None` if
/// no worker has. A worker blocks other runs after its job has ended if it has resumed its heartbeats, or was told to
/// stop and may still be working.
pub fn decide_release(view: &TaskView, watch: JobWatch) -> Option<TrackingOp> {
    let mut holds = view
        .state
        .tracking
        .executions
        .iter()
        .filter_map(|execution| Some((execution.holds_until_ms()?, execution.silence_ms)));
    let (until_ms, silence_ms) = holds.find(|(until_ms, _)| *until_ms <= watch.now_ms)?;
    let was_unheard = until_ms.saturating_sub(silence_ms) < watch.since_ms;
    Some(TrackingOp::Release {
        key: view.task.id.key(),
        at_ms: watch.now_ms,
        not_before_ms: if was_unheard {
            watch.since_ms.saturating_add(JOB_TAKEOVER_MS)
        } else {
            0
        },
    })
}

/// The running job whose output the sender may write. `None` if the job is not running, or if another worker has
/// claimed it.
pub fn job_of_sender(view: &TaskView, ticket: JobTicket, sender: ReportSender, now_ms: u64) -> Option<&LongJob> {
    let ticket = adjust_ticket(view, ticket, sender);
    match ruling(&view.state, &ticket, sender, None, now_ms) {
        Ruling::Current => view.state.jobs.get(ticket.fire),
        _ => None,
    }
}

pub(crate) fn ruling(
    state: &TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
    has_succeeded: Option<bool>,
    at_ms: u64,
) -> Ruling {
    let standing = JobStanding::of(state, ticket);
    let mut of_fire = state
        .tracking
        .executions
        .iter()
        .enumerate()
        .filter(|(_, known)| known.fire == ticket.fire && known.run == ticket.run());
    let late = |(place, own): (usize, &Execution)| {
        let status = if has_succeeded.is_some() {
            ExecutionStatus::Ended
        } else {
            after_heartbeat(state, ticket, own, at_ms)
        };
        Ruling::Late(Some((place, status)))
    };
    let own = claimed_execution(state, ticket, sender);
    if is_open(standing) {
        let winner = of_fire.find(|(_, known)| known.status == ExecutionStatus::Running);
        return match (sender.claimant, winner) {
            (Some(_), None) if has_succeeded.is_none() => Ruling::Claim,
            (Some(_), Some((_, winner))) if winner.claimant() != sender.claimant => own.map_or(Ruling::Refused, late),
            _ => Ruling::Current,
        };
    }
    if let Some(own) = own {
        return late(own);
    }
    if sender.is_from_before_restore && can_adopt(state, ticket, standing) {
        return Ruling::Adopted;
    }
    let of_job = of_fire.find(|(_, known)| ticket.attempt <= known.attempt);
    if sender.claimant.is_some() && (has_succeeded.is_none() || of_job.is_some_and(|(_, known)| known.claim.is_some()))
    {
        return Ruling::Refused;
    }
    of_job.map_or(Ruling::Late(None), late)
}

fn is_open(standing: JobStanding) -> bool {
    matches!(standing, JobStanding::Unaccepted | JobStanding::Running)
}

/// The record of the sender's work on this run, if the sender has claimed the run's job, with its index in the task's
/// `executions`.
fn claimed_execution<'s>(
    state: &'s TaskState,
    ticket: &JobTicket,
    sender: ReportSender,
) -> Option<(usize, &'s Execution)> {
    let claimant = Some(sender.claimant?);
    state
        .tracking
        .executions
        .iter()
        .enumerate()
        .find(|(_, known)| (known.run, known.claimant()) == (ticket.run(), claimant))
}

/// The new status of the worker `own`, which has sent a heartbeat after its job was recorded as ended.
fn after_heartbeat(state: &TaskState, ticket: &JobTicket, own: &Execution, at_ms: u64) -> ExecutionStatus {
    let heartbeat = StoredReport {
        at_ms,
        has_succeeded: None,
        progress: None,
        message: String::new(),
        output: String::new(),
    };
    // While the job is being rerun, do not stop this worker at the old job's deadline: a worker that does not use
    // claims may be doing the rerun too.
    let is_rerun = state.jobs.running().iter().any(|job| state.run(job.fire) == own.run);
    let is_wanted = !response(Some(state), ticket, &heartbeat).cancel
        && state.tracking.resolution(own.run).is_none()
        && (at_ms < own.deadline_ms || is_rerun);
    // Heartbeats that closely follow this one are not stored, so extend the deadline enough to cover them.
    let counted_ms = at_ms.saturating_add(HEARTBEAT_STORED_EVERY_MS);
    let is_counted = own.holds_until_ms() > Some(at_ms.saturating_add(own.silence_ms));
    match own.status {
        ExecutionStatus::Running | ExecutionStatus::Ended => own.status,
        ExecutionStatus::Stopping { .. } if is_counted => own.status,
        ExecutionStatus::Resumed { .. } if is_wanted && is_counted => own.status,
        ExecutionStatus::Silent | ExecutionStatus::Resumed { .. } if is_wanted => ExecutionStatus::Resumed {
            until_ms: counted_ms.saturating_add(own.silence_ms),
        },
        _ => own.stopping(counted_ms),
    }
}

/// Whether a restored task can take over a job that the old cluster started. The task must not have sent this run
/// itself, and must have room for another run.
fn can_adopt(state: &TaskState, ticket: &JobTicket, standing: JobStanding) -> bool {
    let is_unsent = matches!(
        standing,
        JobStanding::Unknown
            | JobStanding::Ended {
                reason: Reason::Misfire | Reason::Grace | Reason::Overlap | Reason::Paused,
                ..
            }
    );
    let is_ahead = ticket.fire.trigger == Trigger::Schedule
        && state.is_recurring()
        && state.next_due_ms.is_some_and(|next_ms| next_ms < ticket.fire.due_ms);
    is_unsent
        && !is_ahead
        && state.life != Life::Deleted
        && is_current(state, ticket.revision)
        && state.live.len() < LIVE_FIRES_MAX + REPLAYS_MAX
}

/// Adjusts a ticket (the data in a job's report URL that identifies the job) to the task's current state, so that a
/// report URL from before a restore or a rerun still finds its job.
fn adjust_ticket(TaskView { task, state }: &TaskView, mut ticket: JobTicket, sender: ReportSender) -> JobTicket {
    if sender.is_from_before_restore && ticket.revision > state.revision {
        ticket.revision = state.revision;
        ticket.edits = state.revision - state.tracking.id_revision(state.revision);
    }
    // The backup's next due time is earlier than this run. The results of the due times in between are unknown, so
    // count them as misfires (due times that passed while no node could run them).
    if sender.is_from_before_restore
        && ticket.fire.trigger == Trigger::Schedule
        && let Some(next_ms) = state.next_due_ms.filter(|next_ms| *next_ms < ticket.fire.due_ms)
        && let Ok(Some(timetable)) = task.timetable()
    {
        let misfires = timetable.missed(next_ms, ticket.fire.due_ms - 1).skipped + 1;
        (ticket.expected_ms, ticket.skipped) = (
            next_ms,
            Skipped {
                misfires,
                ..Skipped::default()
            },
        );
    }
    // A worker that has claimed the rerun of its own job may still report to the earlier attempt's URL.
    let won = claimed_execution(state, &ticket, sender).filter(|(_, own)| own.status == ExecutionStatus::Running);
    if let Some(live) = won.and_then(|(_, own)| state.live.iter().find(|live| live.fire == own.fire))
        && !is_open(JobStanding::of(state, &ticket))
    {
        (ticket.fire, ticket.attempt) = (live.fire, live.attempts);
    }
    ticket
}
