//! Evaluates an alert rule's conditions for a task, both when a run ends and in periodic checks.
//!
//! The parameter `created_ms` is the task's creation time, which is stored in its definition. To save that read, a
//! caller may pass 0 first, and call again with the real time only if a condition is met.

use crate::features::alerts::message::EventKind;
use crate::features::alerts::rule::Conditions;
use crate::features::periods::ledger::Entry;
use crate::reason::Reason;
use crate::task::{
    Definition, FireKey, Lasting, Life, MisfirePolicy, Outcome, Overlap, Phase, TaskState, Trigger, Verdict,
};
use xcron_types::limits::ALERT_DURATION_MS_MIN;

/// The number of a run's first attempt.
const FIRST_ATTEMPT: u16 = 1;

/// A condition of an alert rule that a task has met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: EventKind,
    /// How long a time-based condition has lasted. See [`crate::features::alerts::message::AlertEvent::elapsed_ms`].
    pub elapsed_ms: Option<u64>,
}

impl Finding {
    pub fn at_once(kind: EventKind) -> Self {
        Self { kind, elapsed_ms: None }
    }

    pub fn lasting(overdue: Lasting, elapsed_ms: u64) -> Self {
        let kind = match overdue {
            Lasting::Late(_) => EventKind::Late,
            Lasting::Running(_) => EventKind::RunningTooLong,
            Lasting::NoSuccess => EventKind::NoSuccess,
        };
        Self {
            kind,
            elapsed_ms: Some(elapsed_ms),
        }
    }
}

/// Whether `outcome` cannot trigger any alert rule. This is true for nearly all outcomes, and saves reading the rules.
pub fn is_uneventful(state: &TaskState, outcome: &Outcome) -> bool {
    let is_prompt = || timings(state, outcome, 0).all(|(_, elapsed_ms)| elapsed_ms <= ALERT_DURATION_MS_MIN);
    match outcome.verdict {
        _ if outcome.fire.trigger == Trigger::Result => true,
        // A task with `period` loses nothing by skipping a due time, because a later due time runs the periods that
        // were left out.
        Verdict::Skipped if state.ledger.is_some() => true,
        _ if !state.alerted.is_empty() => false,
        Verdict::Delivered => is_prompt(),
        Verdict::Cancelled => state.life == Life::Deleted || !(state.is_recurring() || is_lost(state, outcome)),
        Verdict::Failed | Verdict::Skipped => false,
    }
}

/// Returns those of an alert rule's conditions (`when`) that a run's new outcome meets: first exceeded time limits,
/// and then a failure, skip, loss or recovery.
///
/// `reported` is `None` if the rule has not alerted since the task last recovered. Otherwise it lists the time-based
/// conditions, such as a late start, that the rule has already reported.
pub fn at_outcome(
    when: &Conditions,
    reported: Option<&[Lasting]>,
    state: &TaskState,
    outcome: &Outcome,
    created_ms: u64,
) -> Vec<Finding> {
    let reported_conditions = reported.unwrap_or_default();
    let mut findings = Vec::new();

    // Report late or slow runs that no periodic check saw, because they ended between two checks or while no node could
    // check.
    for (condition, elapsed_ms) in timings(state, outcome, created_ms) {
        if is_unreported_breach(when, reported_conditions, condition, elapsed_ms) {
            findings.push(Finding::lasting(condition, elapsed_ms));
        }
    }

    let has_alerted = reported.is_some() || !findings.is_empty();
    let kind = match outcome.verdict {
        Verdict::Failed if reaches_failure_threshold(when, state) => EventKind::Failed,
        Verdict::Delivered if has_alerted && has_recovered(state, reported_conditions) => EventKind::Recovered,
        Verdict::Skipped if when.skipped && !is_requested(outcome) => EventKind::Skipped,
        // A run is lost if it was dropped although no client asked for that, as after an outage.
        Verdict::Skipped | Verdict::Cancelled if when.lost && is_lost(state, outcome) => EventKind::Lost,
        Verdict::Failed | Verdict::Delivered | Verdict::Skipped | Verdict::Cancelled => return findings,
    };
    findings.push(Finding::at_once(kind));
    findings
}

/// Whether the rule alerts on failures, and the task has had as many in a row as the rule requires.
fn reaches_failure_threshold(when: &Conditions, state: &TaskState) -> bool {
    when.failed_after
        .is_some_and(|threshold| state.consecutive_failures() >= threshold)
}

/// Whether every run that was reported as late, slow or overdue has ended.
fn has_recovered(state: &TaskState, reported: &[Lasting]) -> bool {
    let mut reported_runs = reported.iter().filter_map(|condition| condition.fire());
    !reported_runs.any(|fire| is_open(state, fire)) && !has_reported_work(state)
}

/// Whether a run or period that was reported as overdue is still under way, so that the task has not recovered yet.
fn has_reported_work(state: &TaskState) -> bool {
    let periods = state.ledger.iter().flat_map(|ledger| ledger.entries.values());
    let periods = periods.filter(|entry| entry.failure().is_none()).map(Entry::fire);
    let mut owed = state.live.iter().map(|live| live.fire).chain(periods);
    state
        .overdue
        .as_ref()
        .is_some_and(|marks| owed.any(|fire| marks.has_reported(fire)))
}

/// The circumstances of a leader's check of a task for time-based alert conditions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Look {
    /// The time of the check, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether a request of the task is in flight. The leader supplies this, because the stored state shows it only for
    /// at-most-once tasks.
    pub is_sending: bool,
}

/// Checks a task against a rule's time limits (`when`): for starting a run, for finishing a job, and for going without
/// a success.
///
/// Returns each exceeded limit as a [`Lasting`] condition with its duration in milliseconds, except those that the rule
/// has already `reported`. `check` has the current time, and says whether a request is in flight.
pub fn overdue(
    when: &Conditions,
    reported: &[Lasting],
    state: &TaskState,
    check: Look,
    created_ms: u64,
) -> Vec<(Lasting, u64)> {
    let has_task_ended = state.life != Life::Pending;
    if has_task_ended {
        return Vec::new();
    }

    let mut breaches = Vec::new();
    let mut add_if_breached = |condition, elapsed_ms| {
        if is_unreported_breach(when, reported, condition, elapsed_ms) {
            breaches.push((condition, elapsed_ms));
        }
    };

    // Runs that are late and have not started. The stored state does not show that a request is in flight, so skip
    // this while one is.
    if !check.is_sending {
        for fire in unstarted(state) {
            if let Some(late_ms) = lateness_ms(state, fire, check.at_ms, created_ms) {
                add_if_breached(Lasting::Late(fire), late_ms);
            }
        }
    }

    // Running jobs that started late.
    for job in state.jobs.running() {
        if let Some(start_ms) = attempt_start_ms(state, job.fire, FIRST_ATTEMPT)
            && let Some(late_ms) = lateness_ms(state, job.fire, start_ms, created_ms)
        {
            add_if_breached(Lasting::Late(job.fire), late_ms);
        }
    }

    // Jobs that have been running for too long.
    for job in state.jobs.running() {
        let running_ms = check.at_ms.saturating_sub(job.accepted_ms);
        add_if_breached(Lasting::Running(job.fire), running_ms);
    }

    // Too long without a success.
    if let Some(limit_ms) = when.no_success_for_ms {
        let since_ms = no_success_since_ms(state).max(created_ms);
        if is_success_overdue(state, since_ms, limit_ms, check.at_ms) {
            add_if_breached(Lasting::NoSuccess, check.at_ms.saturating_sub(since_ms));
        }
    }
    breaches
}

/// Like the condition `no_success_for` in [`overdue`], but without waiting for the task's next due time. Applies when an
/// edit has made the schedule coarser than the task's period, so that the wait itself is the fault.
pub(crate) fn without_success(
    when: &Conditions,
    reported: &[Lasting],
    state: &TaskState,
    at_ms: u64,
    created_ms: u64,
) -> Option<(Lasting, u64)> {
    let since_ms = no_success_since_ms(state).max(created_ms);
    let elapsed_ms = at_ms.saturating_sub(since_ms);

    let is_met = state.life == Life::Pending && is_unreported_breach(when, reported, Lasting::NoSuccess, elapsed_ms);
    is_met.then_some((Lasting::NoSuccess, elapsed_ms))
}

/// The time of the task's last success. If that is no longer in the state, the earliest time since which the task is
/// known to have had none. 0 if the task has never succeeded.
pub fn no_success_since_ms(state: &TaskState) -> u64 {
    if let Some(saved_ms) = state.alerted.no_success_since_ms() {
        return saved_ms;
    }
    if let Some(success) = runs(state).find(|run| run.verdict == Verdict::Delivered) {
        return success.at_ms;
    }

    // A success may have moved to the pages of the history.
    match state.outcomes.first() {
        Some(oldest) if state.pages.end > 0 => oldest.at_ms,
        _ => 0,
    }
}

/// Whether the run `fire` has no outcome yet: it is the task's next scheduled run, or is queued or in progress.
pub fn is_open(state: &TaskState, fire: FireKey) -> bool {
    state.next_due_ms.map(FireKey::scheduled) == Some(fire) || state.live.iter().any(|live| live.fire == fire)
}

fn is_unreported_breach(when: &Conditions, reported: &[Lasting], condition: Lasting, elapsed_ms: u64) -> bool {
    let limit_ms = match condition {
        Lasting::Late(_) => when.late_ms,
        Lasting::Running(_) => when.running_longer_than_ms,
        Lasting::NoSuccess => when.no_success_for_ms,
    };
    limit_ms.is_some_and(|limit_ms| elapsed_ms > limit_ms) && !reported.contains(&condition)
}

/// Whether a client has asked for this skip, by a pause or by `skip-next`.
fn is_requested(outcome: &Outcome) -> bool {
    matches!(outcome.reason, Reason::Paused | Reason::Asked)
}

/// Whether a run was skipped or cancelled although no client asked for that. A skip that the task's own policy causes
/// counts too; to exclude it, see [`is_by_policy`].
fn is_lost(state: &TaskState, outcome: &Outcome) -> bool {
    match outcome.reason {
        Reason::Misfire | Reason::Grace | Reason::Overlap | Reason::Unknown => true,
        Reason::Updated => state.failed.contains(outcome),
        _ => false,
    }
}

/// Whether `outcome` is a skip that the task asks for by setting its misfire or overlap policy to `skip`.
pub(crate) fn is_by_policy(outcome: &Outcome, definition: &Definition) -> bool {
    match outcome.reason {
        Reason::Misfire | Reason::Grace => definition.misfire.policy == MisfirePolicy::Skip,
        Reason::Overlap => definition.overlap == Overlap::Skip,
        _ => false,
    }
}

/// The task's recent outcomes, newest first, excluding calls to `on_result`.
fn runs(state: &TaskState) -> impl Iterator<Item = &Outcome> {
    let outcomes = state.outcomes.iter().rev();
    outcomes.filter(|outcome| outcome.fire.trigger != Trigger::Result)
}

/// Measures an ended run for the time-based alert conditions, in milliseconds: how late it started ([`Lasting::Late`]),
/// and how long its last attempt or job took ([`Lasting::Running`]).
///
/// A measure that does not apply is left out. Time before the task's creation at `created_ms` does not count as
/// lateness.
fn timings(state: &TaskState, outcome: &Outcome, created_ms: u64) -> impl Iterator<Item = (Lasting, u64)> + use<> {
    let fire = outcome.fire;
    let (first_start_ms, last_start_ms) = match (outcome.verdict, outcome.reason) {
        (Verdict::Cancelled, _) => (None, None),
        // A run that was too late to start counts as late until the moment at which it was skipped.
        (Verdict::Skipped, Reason::Misfire | Reason::Grace) => (Some(outcome.at_ms), None),
        _ => (
            attempt_start_ms(state, fire, FIRST_ATTEMPT),
            attempt_start_ms(state, fire, outcome.attempts),
        ),
    };

    let late_ms = first_start_ms.and_then(|start_ms| lateness_ms(state, fire, start_ms, created_ms));
    let late = late_ms.map(|late_ms| (Lasting::Late(fire), late_ms));
    let running = last_start_ms.map(|start_ms| (Lasting::Running(fire), outcome.at_ms.saturating_sub(start_ms)));
    late.into_iter().chain(running)
}

/// When attempt `number` of the run `fire` started, counting from 1. `None` if the task has no record of it.
fn attempt_start_ms(state: &TaskState, fire: FireKey, number: u16) -> Option<u64> {
    let mut attempts = state.attempts.iter().rev();
    let attempt = attempts.find(|attempt| attempt.fire == fire && attempt.number == number)?;
    Some(attempt.at_ms.saturating_sub(attempt.took_ms))
}

/// How late a run is if it starts at `at_ms`. Time before the write that created, changed or resumed the task does not
/// count. `None` for a backfill or a redrive (a requested retry of a failed run), whose due time is deliberately in the
/// past.
fn lateness_ms(state: &TaskState, fire: FireKey, at_ms: u64, created_ms: u64) -> Option<u64> {
    if fire.trigger.is_aside() {
        return None;
    }

    let earlier_writes = state.answered.iter().filter(|write| write.at_ms <= at_ms);
    let written_ms = earlier_writes.map(|write| write.at_ms).fold(created_ms, u64::max);
    let expected_ms = state.start_ms(fire).max(written_ms);
    Some(at_ms.saturating_sub(expected_ms))
}

/// The runs that have had no attempt yet, excluding those held by a pause.
fn unstarted(state: &TaskState) -> impl Iterator<Item = FireKey> {
    let queued = state
        .live
        .iter()
        .filter(|live| matches!(live.phase, Phase::Queued { .. }));
    let fires = queued
        .map(|live| live.fire)
        .chain(state.firm_next_due_ms().map(FireKey::scheduled));
    fires.filter(|fire| state.pause.is_none() || !fire.trigger.is_scheduled())
}

/// Whether a recurring task has gone longer than `limit_ms` without a success, counted from `since_ms`.
///
/// `since_ms` is the time of the last success, or else of the task's creation. It is 0 if the caller has not read the
/// creation time yet. A true result is then provisional, and the caller must check again with the real time.
fn is_success_overdue(state: &TaskState, since_ms: u64, limit_ms: u64, now_ms: u64) -> bool {
    if !state.is_recurring() {
        return false;
    }

    let next_start_ms = earliest_unfinished_start_ms(state);
    let mut deadline_ms = since_ms.saturating_add(limit_ms);

    // A healthy monthly task must not exceed a one-day limit between its runs. So if nothing has gone wrong, and the
    // next run starts after the deadline, the limit counts from that start.
    let is_since_known = since_ms > 0;
    if is_since_known
        && !has_failure_or_skip_since_success(state)
        && let Some(start_ms) = next_start_ms
        && start_ms > deadline_ms
    {
        deadline_ms = start_ms.saturating_add(limit_ms);
    }

    now_ms > deadline_ms
}

/// The planned start of the task's earliest run that is in progress or still to come. Backfills, requested retries and
/// `on_result` calls do not count.
fn earliest_unfinished_start_ms(state: &TaskState) -> Option<u64> {
    let open_runs = state.live.iter().filter(|live| !live.fire.trigger.is_aside());
    let starts_ms = open_runs.map(|live| state.start_ms(live.fire));
    starts_ms.chain(state.next_start_ms()).min()
}

/// Whether a wanted run has failed or was skipped since the last success.
fn has_failure_or_skip_since_success(state: &TaskState) -> bool {
    if state.consecutive_failures() > 0 {
        return true;
    }

    runs(state)
        .take_while(|run| run.verdict != Verdict::Delivered)
        .any(|run| run.verdict != Verdict::Cancelled && !matches!(run.reason, Reason::Asked | Reason::NothingDue))
}
