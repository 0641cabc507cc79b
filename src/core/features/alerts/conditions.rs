//! Evaluates an alert rule's conditions for a task, both when a run ends and in periodic checks.
//!
//! The parameter `created_ms` is the task's creation time, which is stored in its definition. To save that read, a
//! caller may pass 0 first, and call again with the real time only if a condition is met.

use crate::features::alerts::message::EventKind;
use crate::features::alerts::rule::Conditions;
use crate::features::periods::ledger::Entry;
use crate::reason::Reason;
use crate::task::{
    Definition, DurationCondition, FireKey, Life, MisfirePolicy, Outcome, Overlap, Phase, TaskState, Trigger, Verdict,
};
use xcron_types::limits::ALERT_DURATION_MS_MIN;

/// The number of a run's first attempt.
const FIRST_ATTEMPT: u16 = 1;
/// Stands in for a task's creation time until its definition has been read.
pub(super) const UNKNOWN_CREATED_MS: u64 = 0;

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

    pub fn lasting(overdue: DurationCondition, elapsed_ms: u64) -> Self {
        let kind = match overdue {
            DurationCondition::Late(_) => EventKind::Late,
            DurationCondition::Running(_) => EventKind::RunningTooLong,
            DurationCondition::NoSuccess => EventKind::NoSuccess,
        };
        Self {
            kind,
            elapsed_ms: Some(elapsed_ms),
        }
    }
}

/// Whether `outcome` cannot trigger any alert rule. This is true for nearly all outcomes, and saves reading the rules.
pub(crate) fn is_uneventful(state: &TaskState, outcome: &Outcome) -> bool {
    let is_prompt =
        || timings(state, outcome, UNKNOWN_CREATED_MS).all(|(_, elapsed_ms)| elapsed_ms <= ALERT_DURATION_MS_MIN);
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

/// Returns what an alert rule with the conditions `alert_on` must report about a run's new outcome: first exceeded time
/// limits, and then a failure, skip, loss or recovery.
///
/// `earlier_alerts` says what the rule has reported since the task last recovered:
/// - `None`: nothing.
/// - `Some([])`: something other than a time limit, such as a failure.
/// - `Some([DurationCondition::Late(run)])`: that `run` started late. Each [`DurationCondition`] names one exceeded
///   time limit.
pub(crate) fn at_outcome(
    alert_on: &Conditions,
    earlier_alerts: Option<&[DurationCondition]>,
    state: &TaskState,
    outcome: &Outcome,
    task_created_ms: u64,
) -> Vec<Finding> {
    let reported_limits = earlier_alerts.unwrap_or_default();
    let mut findings = limits_exceeded_by_ended_run(alert_on, reported_limits, state, outcome, task_created_ms);

    let kind = if outcome.verdict == Verdict::Delivered {
        // A success is worth reporting only after an alert, even one that was raised just above.
        let has_alerted = earlier_alerts.is_some() || !findings.is_empty();
        let is_still_failing = outcome.fire.has_own_body() && state.consecutive_failures() > 0;
        let is_recovery = has_alerted && !is_still_failing && has_recovered(state, reported_limits);
        is_recovery.then_some(EventKind::Recovered)
    } else {
        problem_to_report(alert_on, state, outcome)
    };

    if let Some(kind) = kind {
        findings.push(Finding { kind, elapsed_ms: None });
    }
    findings
}

/// Returns a finding for each time limit in `alert_on` that a run has exceeded by starting late or running too long.
/// Leaves out the limits that are `already_reported`, such as `DurationCondition::Late(run)`.
///
/// The periodic checks miss a run that ends between two of them, so each run is checked once more when it ends.
fn limits_exceeded_by_ended_run(
    alert_on: &Conditions,
    already_reported: &[DurationCondition],
    state: &TaskState,
    outcome: &Outcome,
    task_created_ms: u64,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (limit_kind, elapsed_ms) in timings(state, outcome, task_created_ms) {
        if is_unreported_breach(alert_on, already_reported, limit_kind, elapsed_ms) {
            findings.push(Finding::lasting(limit_kind, elapsed_ms));
        }
    }
    findings
}

/// The event that a rule with the conditions `alert_on` raises for a failed, skipped or cancelled run, if any.
fn problem_to_report(alert_on: &Conditions, state: &TaskState, outcome: &Outcome) -> Option<EventKind> {
    match outcome.verdict {
        // No later run repeats a run with its own body, so one failure is enough.
        Verdict::Failed if outcome.fire.has_own_body() => alert_on.failed_after.map(|_| EventKind::Failed),
        Verdict::Failed if reaches_failure_threshold(alert_on, state) => Some(EventKind::Failed),
        Verdict::Skipped if alert_on.skipped && !is_requested(outcome) => Some(EventKind::Skipped),
        // A run is lost if it was dropped although no client asked for that, as after an outage.
        Verdict::Skipped | Verdict::Cancelled if alert_on.lost && is_lost(state, outcome) => Some(EventKind::Lost),
        Verdict::Failed | Verdict::Delivered | Verdict::Skipped | Verdict::Cancelled => None,
    }
}

/// Whether the rule alerts on failures, and the task has had as many in a row as the rule requires.
fn reaches_failure_threshold(when: &Conditions, state: &TaskState) -> bool {
    when.failed_after
        .is_some_and(|threshold| state.consecutive_failures() >= threshold)
}

/// Whether every run that was reported as late, slow or overdue has ended.
fn has_recovered(state: &TaskState, reported: &[DurationCondition]) -> bool {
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
pub struct CheckContext {
    /// The time of the check, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Whether a request of the task is in flight. The leader supplies this, because the stored state shows it only for
    /// at-most-once tasks.
    pub is_sending: bool,
}

/// Checks a task against an alert rule's time `limits`: for starting a run, for finishing a job, and for going without
/// a success.
///
/// Returns each exceeded limit with the measured time in milliseconds, except those that are `already_reported`. For
/// example, a run that is 7 minutes late gives `(DurationCondition::Late(run), 420_000)`. Time before `task_created_ms`
/// does not count against the task.
///
/// `leader_snapshot` says when the leader looked at the task, and whether it was sending a request for it then.
pub fn overdue(
    limits: &Conditions,
    already_reported: &[DurationCondition],
    state: &TaskState,
    leader_snapshot: CheckContext,
    task_created_ms: u64,
) -> Vec<(DurationCondition, u64)> {
    // A task is `Pending` for as long as it may still run.
    let has_task_ended = state.life != Life::Pending;
    if has_task_ended {
        return Vec::new();
    }

    let mut checker = TimeLimitChecker {
        limits,
        already_reported,
        state,
        task_created_ms,
        now_ms: leader_snapshot.at_ms,
        exceeded: Vec::new(),
    };

    // In the stored state, a run whose request is in flight looks unstarted, and could wrongly be reported as late.
    if !leader_snapshot.is_sending {
        checker.check_unstarted_runs();
    }
    checker.check_job_starts();
    checker.check_job_durations();
    checker.check_time_without_success();
    checker.exceeded
}

/// Collects the time limits of one alert rule that one task exceeds at `now_ms`.
struct TimeLimitChecker<'a> {
    limits: &'a Conditions,
    already_reported: &'a [DurationCondition],
    state: &'a TaskState,
    task_created_ms: u64,
    now_ms: u64,
    /// Each exceeded limit, with the measured time in milliseconds.
    exceeded: Vec<(DurationCondition, u64)>,
}

impl TimeLimitChecker<'_> {
    /// Records the runs that have not started yet, and are later than the rule allows.
    fn check_unstarted_runs(&mut self) {
        let state = self.state;
        for run in unstarted(state) {
            if let Some(late_ms) = lateness_ms(state, run, self.now_ms, self.task_created_ms) {
                self.record_if_exceeded(DurationCondition::Late(run), late_ms);
            }
        }
    }

    /// Records the running jobs that started later than the rule allows.
    fn check_job_starts(&mut self) {
        let state = self.state;
        for job in state.jobs.running() {
            let run = job.fire;
            if let Some(start_ms) = attempt_start_ms(state, run, FIRST_ATTEMPT)
                && let Some(late_ms) = lateness_ms(state, run, start_ms, self.task_created_ms)
            {
                self.record_if_exceeded(DurationCondition::Late(run), late_ms);
            }
        }
    }

    /// Records the jobs that have been running for longer than the rule allows.
    fn check_job_durations(&mut self) {
        let state = self.state;
        for job in state.jobs.running() {
            let run = job.fire;
            let running_ms = self.now_ms.saturating_sub(job.accepted_ms);
            self.record_if_exceeded(DurationCondition::Running(run), running_ms);
        }
    }

    /// Records that a recurring task has gone without a success for longer than the rule allows, if it has.
    fn check_time_without_success(&mut self) {
        let Some(limit_ms) = self.limits.no_success_for_ms else {
            return;
        };

        // For a task that has never succeeded, count from its creation.
        let since_ms = no_success_since_ms(self.state).max(self.task_created_ms);
        if self.state.is_recurring() && self.now_ms > success_deadline_ms(self.state, since_ms, limit_ms) {
            self.record_if_exceeded(DurationCondition::NoSuccess, self.now_ms.saturating_sub(since_ms));
        }
    }

    /// Records `limit` if `elapsed_ms` is more than the rule allows for it, and the rule has not reported that yet.
    fn record_if_exceeded(&mut self, limit: DurationCondition, elapsed_ms: u64) {
        if is_unreported_breach(self.limits, self.already_reported, limit, elapsed_ms) {
            self.exceeded.push((limit, elapsed_ms));
        }
    }
}

/// Like the condition `no_success_for` in [`overdue`], but without waiting for the task's next due time. Applies when
/// an edit has made the schedule coarser than the task's period, so that the wait itself is the fault.
pub(crate) fn without_success(
    when: &Conditions,
    reported: &[DurationCondition],
    state: &TaskState,
    at_ms: u64,
    created_ms: u64,
) -> Option<(DurationCondition, u64)> {
    let since_ms = no_success_since_ms(state).max(created_ms);
    let elapsed_ms = at_ms.saturating_sub(since_ms);

    let is_met =
        state.life == Life::Pending && is_unreported_breach(when, reported, DurationCondition::NoSuccess, elapsed_ms);
    is_met.then_some((DurationCondition::NoSuccess, elapsed_ms))
}

/// The time of the task's last success. If that is no longer in the state, the earliest time since which the task is
/// known to have had none. 0 if the task has never succeeded.
pub(crate) fn no_success_since_ms(state: &TaskState) -> u64 {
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

fn is_unreported_breach(
    when: &Conditions,
    reported: &[DurationCondition],
    condition: DurationCondition,
    elapsed_ms: u64,
) -> bool {
    let limit_ms = match condition {
        DurationCondition::Late(_) => when.late_ms,
        DurationCondition::Running(_) => when.running_longer_than_ms,
        DurationCondition::NoSuccess => when.no_success_for_ms,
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
        Reason::Updated => state.failures.recent().contains(outcome),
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
    outcomes.filter(|outcome| outcome.is_of_tasks_work())
}

/// Measures how late an ended run started and how long it ran, in milliseconds. Each measure is paired with the kind of
/// time limit that an alert rule can set for it. A measure that the run does not have is left out.
fn timings(
    state: &TaskState,
    outcome: &Outcome,
    task_created_ms: u64,
) -> impl Iterator<Item = (DurationCondition, u64)> + use<> {
    let run = outcome.fire;
    let lateness = ended_run_lateness_ms(state, outcome, task_created_ms).map(|ms| (DurationCondition::Late(run), ms));
    let duration = last_attempt_duration_ms(state, outcome).map(|ms| (DurationCondition::Running(run), ms));
    lateness.into_iter().chain(duration)
}

/// How late an ended run started. `None` if the run was cancelled, if its start is unknown, or if it is a kind of run
/// that is never late, such as a backfill.
fn ended_run_lateness_ms(state: &TaskState, outcome: &Outcome, task_created_ms: u64) -> Option<u64> {
    if outcome.verdict == Verdict::Cancelled {
        return None;
    }

    let waited_until_ms = if was_skipped_as_too_late(outcome) {
        // The run never started, so it was late until it was skipped.
        outcome.at_ms
    } else {
        attempt_start_ms(state, outcome.fire, FIRST_ATTEMPT)?
    };
    lateness_ms(state, outcome.fire, waited_until_ms, task_created_ms)
}

/// The time from the start of a run's last attempt to its outcome. `None` if the run was cancelled, or if the task has
/// no record of such an attempt.
fn last_attempt_duration_ms(state: &TaskState, outcome: &Outcome) -> Option<u64> {
    if outcome.verdict == Verdict::Cancelled || was_skipped_as_too_late(outcome) {
        return None;
    }

    let last_attempt_number = outcome.attempts;
    let start_ms = attempt_start_ms(state, outcome.fire, last_attempt_number)?;
    Some(outcome.at_ms.saturating_sub(start_ms))
}

/// Whether a run was skipped because it could not start in time, as after an outage.
fn was_skipped_as_too_late(outcome: &Outcome) -> bool {
    outcome.verdict == Verdict::Skipped && matches!(outcome.reason, Reason::Misfire | Reason::Grace)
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

    let earlier_writes = state.idempotency_records.iter().filter(|write| write.at_ms <= at_ms);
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

/// The time by which a recurring task must succeed: normally `limit_ms` after `since_ms`, which is the time of its last
/// success or its creation.
fn success_deadline_ms(state: &TaskState, since_ms: u64, limit_ms: u64) -> u64 {
    let normal_deadline_ms = since_ms.saturating_add(limit_ms);
    if since_ms == UNKNOWN_CREATED_MS {
        // `since_ms` is only a placeholder, so use the strictest deadline in order not to miss an alert.
        return normal_deadline_ms;
    }

    // If a healthy task's next chance to succeed comes after the normal deadline, count the limit from that run's
    // start. Otherwise a monthly task would exceed a one-day limit between any two runs.
    if let Some(next_chance_ms) = earliest_unfinished_start_ms(state)
        && next_chance_ms > normal_deadline_ms
        && !has_failure_or_skip_since_success(state)
    {
        return next_chance_ms.saturating_add(limit_ms);
    }
    normal_deadline_ms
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
