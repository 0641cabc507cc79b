//! Decides which runs and periods of a task are overdue. Instants are in milliseconds since the Unix epoch.

use std::ops::Range;
use std::sync::Arc;

use crate::directory::Directory;
use crate::features::calendars::waits_for_calendar;
use crate::features::overdue::item::{Cause, Resumption, UnfinishedWork};
use crate::features::periods::owed::unfinished_periods;
use crate::retry::RetryPlan;
use crate::task::{FireKey, Life, LiveFire, Outcome, Phase, Task, TaskState, TaskView, Trigger, Verdict};
use xcron_schedule::steps;
use xcron_types::id::TaskId;

pub const DEFAULT_OVERDUE_AFTER_MS: u64 = 15 * 60_000;
/// The deadline of work that cannot become overdue for now.
const NO_DEADLINE: u64 = u64::MAX;

/// The facts outside a task that decide whether its work is overdue.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct OverdueContext {
    pub now_ms: u64,
    pub directory: Arc<Directory>,
}

impl OverdueContext {
    pub fn new(now_ms: u64, directory: Arc<Directory>) -> Self {
        Self { now_ms, directory }
    }
}

/// A task's due but unfinished runs and periods at one moment, with their deadlines.
pub struct Assessment<'a> {
    /// The task's definition. `None` for a deleted task, whose ledger (its record of periods) can still have unfinished
    /// periods.
    pub(super) task: Option<&'a Task>,
    pub(super) state: &'a TaskState,
    pub(super) context: &'a OverdueContext,
    /// The unfinished runs and periods, oldest first, each with the time at which it becomes overdue.
    pub(super) unfinished: Vec<(UnfinishedWork, u64)>,
    /// The run whose 410 response has ended this recurring task.
    pub(super) ending_run: Option<Outcome>,
}

/// The operator's setting that keeps all runs of a task from being sent, if there is one. In order of precedence: the
/// cluster is frozen, all runs are on hold, or the task's flow is paused.
fn setting_that_blocks_runs(task: Option<&Task>, context: &OverdueContext) -> Option<Cause> {
    let directory = &context.directory;
    if directory.is_frozen() {
        return Some(Cause::Frozen);
    }
    if directory.holds_firing() {
        return Some(Cause::Held);
    }

    let Task { id, definition, .. } = task?;
    let paused_flow = directory.paused_flow_of(id, definition, context.now_ms)?;
    Some(Cause::FlowPaused(paused_flow))
}

/// The earliest time for the next attempt of a persistent run, if that is too far away to call the run's recovery prompt.
fn long_backoff_end_ms(state: &TaskState, fire: FireKey, now_ms: u64) -> Option<u64> {
    const LONG_BACKOFF_MS: u64 = 60_000;

    let live = state.live.iter().find(|live| live.fire == fire)?;
    let parked = state.tracking.parked.iter().find(|parked| parked.describes(live));
    let end_ms = parked.map_or(live.at_ms(), |parked| parked.not_before_ms);
    (end_ms > now_ms + LONG_BACKOFF_MS).then_some(end_ms)
}

/// Whether the task can have overdue work. If not, an [`Assessment`] of the task needs neither the task's definition
/// nor an [`OverdueContext`].
pub fn may_owe(state: &TaskState, now_ms: u64) -> bool {
    state.any_ledger().is_some() || !state.live.is_empty() || state.next_start_ms().is_some_and(|at_ms| at_ms <= now_ms)
}

impl<'a> Assessment<'a> {
    /// Collects the task's unfinished runs and periods, and computes when each becomes overdue. `task` is `None` for a
    /// deleted task.
    pub fn new(task: Option<&'a Task>, state: &'a TaskState, context: &'a OverdueContext) -> Self {
        let mut items = unfinished_work(task, state, context.now_ms);

        // Say more precisely why each item is unfinished, where a setting explains it.
        if let Some(calendar) = task.and_then(|task| calendar_that_blocks_schedule(task, state, context.now_ms)) {
            attribute_to_calendar(&mut items, state, calendar);
        }
        attribute_to_operator_setting(&mut items, task, context);
        if let Some(task) = task {
            mark_retries_as_recovering(&mut items, task, state, context.now_ms);
        }

        let deadlines = Deadlines::new(task, state, &context.directory);
        let mut unfinished = Vec::with_capacity(items.len());
        for item in items {
            let deadline_ms = deadlines.deadline_ms(&item);
            unfinished.push((item, deadline_ms));
        }

        Self {
            task,
            state,
            context,
            unfinished,
            ending_run: None,
        }
    }

    /// Adds the result of [`super::gone::ending_run`], which needs the task's history.
    #[must_use]
    pub fn ended_by(self, ending_run: Option<Outcome>) -> Self {
        Self { ending_run, ..self }
    }

    pub(super) fn overdue(&self) -> impl Iterator<Item = &UnfinishedWork> {
        let overdue = self
            .unfinished
            .iter()
            .filter(|(_, deadline_ms)| *deadline_ms <= self.context.now_ms);
        overdue.map(|(item, _)| item)
    }

    /// The number of unfinished runs and periods, overdue or not. Callers use it to measure the cost of the assessment.
    pub fn owed_count(&self) -> usize {
        self.unfinished.len()
    }

    pub fn overdue_count(&self) -> u64 {
        self.overdue().count() as u64
    }

    /// The task's id, which is known even after a delete. `None` only in tests.
    pub(super) fn task_id(&self) -> Option<&TaskId> {
        self.state.definition_summary.id.as_ref()
    }
}

/// The name of the task's calendar, if the schedule waits for its extension.
fn calendar_that_blocks_schedule<'t>(task: &'t Task, state: &TaskState, now_ms: u64) -> Option<&'t str> {
    let calendar = task.definition.bounds.calendar.as_ref()?;
    let timetable = task.timetable().ok()??;
    let is_blocked = steps::quickly(|| waits_for_calendar(&timetable, state, now_ms))?;
    is_blocked.then_some(calendar.name.as_str())
}

/// Names the `calendar` as the cause of the due times and periods that have no run yet.
fn attribute_to_calendar(items: &mut [UnfinishedWork], state: &TaskState, calendar: &str) {
    for item in items {
        let has_run = match (item.fire.trigger.period(), &state.ledger) {
            (Some(period), Some(ledger)) => ledger.is_recorded(period.index),
            _ => state.live.iter().any(|live| live.fire == item.fire),
        };
        if item.cause == Cause::Queued && !has_run {
            item.cause = Cause::CalendarEnded(calendar.to_owned());
        }
    }
}

/// If an operator has stopped the task's runs, for example by pausing its flow, names that setting as the cause of each
/// item that is waiting to be sent.
fn attribute_to_operator_setting(items: &mut [UnfinishedWork], task: Option<&Task>, context: &OverdueContext) {
    if items.is_empty() {
        return;
    }
    let Some(setting) = setting_that_blocks_runs(task, context) else {
        return;
    };

    for item in items {
        if matches!(item.cause, Cause::Queued | Cause::Retrying(_)) {
            item.cause = setting.clone();
        }
    }
}

/// Changes the cause of each item with persistent retries to `Recovering`, which tells the operator that it needs no
/// manual retry.
fn mark_retries_as_recovering(items: &mut [UnfinishedWork], task: &Task, state: &TaskState, now_ms: u64) {
    for item in items {
        let Cause::Retrying(reason) = item.cause else { continue };

        // The node's settings may replace the default with a policy that parks no run.
        let backoff_end_ms = long_backoff_end_ms(state, item.fire, now_ms);
        let parked = state.tracking.parked.iter().find(|parked| parked.fire == item.fire);
        let may_be_fixed = task.definition.retry.is_none() && backoff_end_ms.is_some() && parked.is_none();

        if RetryPlan::of(&task.definition, None).is_persistent() && !may_be_fixed {
            let resumption = match (backoff_end_ms, parked) {
                (Some(end_ms), _) => Resumption::NotBefore(end_ms),
                (None, Some(parked)) if !state.resumes_promptly(parked) => Resumption::WithItsPath(parked.retry_ms),
                (None, _) => Resumption::Promptly,
            };
            item.cause = Cause::Recovering(reason, resumption);
        }
    }
}

/// Computes when the unfinished runs and periods of one task become overdue.
struct Deadlines<'a> {
    state: &'a TaskState,
    /// The task's `overdue_after` setting.
    overdue_after_ms: Option<u64>,
    /// No deadline counts from before the task's creation. A restore moves no deadline, because work that was overdue
    /// would then look resolved.
    created_ms: u64,
    /// Until when the task's running job may take by default, or 0 if it gets no extra time.
    job_allowed_until_ms: u64,
    /// See [`replaced_since_ms`].
    replaced_since_ms: Option<u64>,
    /// The pauses with an end of the task's flows, sorted by their start.
    flow_pauses: Vec<Range<u64>>,
}

impl<'a> Deadlines<'a> {
    /// `task` is `None` for a deleted task, which gets the default deadlines.
    fn new(task: Option<&Task>, state: &'a TaskState, directory: &Directory) -> Self {
        Self {
            state,
            flow_pauses: task.map_or_default(|task| directory.timed_pauses_of(task)),
            overdue_after_ms: task.and_then(|task| task.definition.overdue_after_ms),
            created_ms: task.map_or(0, |task| task.created_ms),
            job_allowed_until_ms: task.map_or(0, |task| job_allowed_until_ms(task, state)),
            replaced_since_ms: task.and_then(|task| replaced_since_ms(task, state)),
        }
    }

    /// When `item` becomes overdue.
    fn deadline_ms(&self, item: &UnfinishedWork) -> u64 {
        let has_failed =
            item.fire.trigger == Trigger::Schedule && matches!(item.cause, Cause::Retrying(_) | Cause::Recovering(..));
        let due_ms = match self.replaced_since_ms {
            Some(replaced_ms) if has_failed => replaced_ms.min(item.due_ms),
            _ => item.due_ms,
        };

        let due_ms = due_ms.max(self.created_ms);
        let mut deadline_ms = match self.overdue_after_ms {
            Some(overdue_after_ms) => due_ms.saturating_add(overdue_after_ms),
            None => self.default_deadline_ms(item, due_ms),
        };
        if !item.cause.depends_on_receiver() {
            return deadline_ms;
        }

        let allowed_ms = self.overdue_after_ms.unwrap_or(DEFAULT_OVERDUE_AFTER_MS);
        for pause in &self.flow_pauses {
            // Work that was overdue before the pause stays overdue. Otherwise its incident would look resolved.
            if deadline_ms > pause.start {
                deadline_ms = deadline_ms.max(pause.end.saturating_add(allowed_ms));
            }
        }
        deadline_ms
    }

    /// When `item` becomes overdue if its task sets no `overdue_after`. That is normally 15 minutes after `due_ms`.
    fn default_deadline_ms(&self, item: &UnfinishedWork, due_ms: u64) -> u64 {
        // Waiting for a parent task has its own time limit, so the 15 minutes do not apply.
        if let Cause::Parent {
            has_alerted: has_exceeded_limit,
            ..
        } = item.cause
        {
            // Once that limit is exceeded, the item counts as overdue ever since it was due.
            return if has_exceeded_limit { due_ms } else { NO_DEADLINE };
        }

        // A deliberate wait, such as a planned pause, does not count toward the 15 minutes.
        let countdown_start_ms = due_ms.max(end_of_expected_wait_ms(item, self.state));
        let deadline_ms = countdown_start_ms.saturating_add(DEFAULT_OVERDUE_AFTER_MS);

        match item.cause {
            // A running job may take longer, and so may the work that is queued behind it.
            Cause::Queued | Cause::Running => deadline_ms.max(self.job_allowed_until_ms),
            _ => deadline_ms,
        }
    }
}

/// The time until which `item` was expected to wait, or 0 if it was not.
///
/// Work is expected to wait during a planned pause or a postponement, and while the queue ahead of it is moving.
fn end_of_expected_wait_ms(item: &UnfinishedWork, state: &TaskState) -> u64 {
    let pause_end_or_progress_ms = match item.cause {
        Cause::Paused => state.pause.as_ref().and_then(|pause| pause.until_ms).unwrap_or(0),
        // A task that is working through its queue is not stuck.
        Cause::Queued | Cause::Running => latest_progress_ms(state).unwrap_or(0),
        _ => 0,
    };
    let last_pause_end_ms = state.overdue.as_ref().map_or(0, |marks| marks.resumed_ms);

    pause_end_or_progress_ms
        .max(last_pause_end_ms)
        .max(item.excused_until_ms)
}

/// The start of the oldest run that the task's newer runs have replaced since its last success. If the newest run fails
/// too, it is overdue when that one would have been.
fn replaced_since_ms(task: &Task, state: &TaskState) -> Option<u64> {
    if task.definition.counts_every_run() {
        return None;
    }

    let failures = state
        .open_failures()
        .condensed_without_periods()
        .map(|failure| failure.outcome);
    let mut scheduled: Vec<Outcome> = failures
        .filter(|failed| failed.fire.trigger == Trigger::Schedule)
        .collect();
    scheduled.sort_by_key(|failed| failed.fire.due_ms);

    let since_success = scheduled.iter().rev().take(state.consecutive_failures() as usize);
    since_success.map(|failed| state.start_ms(failed.fire)).min()
}

/// The time before which neither the task's running jobs nor the runs behind them are overdue by default, or 0 if no job
/// is running. The oldest job may take twice as long as the longest recent success, or else until the next due time.
fn job_allowed_until_ms(task: &Task, state: &TaskState) -> u64 {
    let jobs = state.jobs.running().iter();
    let Some(began_ms) = jobs.map(|job| job.accepted_ms.max(job.fire.due_ms)).min() else {
        return 0;
    };
    if let Some(longest_ms) = longest_recent_success_ms(state) {
        return began_ms.saturating_add(2 * longest_ms);
    }

    let next_due_ms = steps::quickly(|| task.timetable().ok()??.next_after(began_ms));
    next_due_ms.flatten().unwrap_or(0)
}

/// The longest time from the start of a last attempt to its success, among the outcomes in the task's state.
fn longest_recent_success_ms(state: &TaskState) -> Option<u64> {
    let duration_ms = |success: &Outcome| {
        let attempt = state.attempts.iter().rfind(|attempt| attempt.fire == success.fire)?;
        Some(success.at_ms.saturating_sub(attempt.at_ms) + attempt.took_ms)
    };
    let runs = state
        .outcomes
        .iter()
        .filter(|outcome| outcome.fire.trigger != Trigger::Result);
    let successes = runs.filter(|outcome| outcome.verdict == Verdict::Delivered);
    successes.filter_map(duration_ms).max()
}

/// When the task last finished a run or started a period.
fn latest_progress_ms(state: &TaskState) -> Option<u64> {
    let ended = state
        .outcomes
        .iter()
        .filter(|outcome| outcome.attempts > 0 && outcome.fire.trigger != Trigger::Result);
    let is_starting = |live: &&LiveFire| live.attempts == 0 && live.fire.trigger.period().is_some();
    let advancing = state.live.iter().filter(is_starting).map(LiveFire::at_ms);
    ended.map(|outcome| outcome.at_ms).chain(advancing).max()
}

/// The task's unfinished periods, followed by its other unfinished runs.
fn unfinished_work(task: Option<&Task>, state: &TaskState, now_ms: u64) -> Vec<UnfinishedWork> {
    // List the unfinished periods within a small search budget. If the schedule is too expensive for that, its next
    // due time is assessed instead, as for a task without `period`.
    let mut items = Vec::new();
    let has_all_periods = steps::quickly(|| items = unfinished_periods(task, state, now_ms)).is_some();
    if state.life != Life::Pending {
        return items;
    }

    let counts_due_times = state.ledger.is_none() || !has_all_periods;
    let runs = unfinished_runs(state).chain(next_run_if_due(state, now_ms));
    items.extend(runs.filter(|run| counts_due_times || run.fire.trigger != Trigger::Schedule));
    items
}

/// The task's stored runs that have no outcome yet, except runs that process a period. A run that has failed for good
/// is not included, because it is reported as an open failure instead.
fn unfinished_runs(state: &TaskState) -> impl Iterator<Item = UnfinishedWork> {
    let is_plain_run = |live: &&LiveFire| !matches!(live.fire.trigger, Trigger::Result | Trigger::Period(_));

    state.live.iter().filter(is_plain_run).map(|live| {
        let due_ms = if live.fire.trigger.is_replay() {
            requested_ms(state, live)
        } else {
            state.start_ms(live.fire)
        };
        UnfinishedWork::new(live.fire, due_ms, Cause::of_live(state, live))
    })
}

/// The run for the task's next due time, if that time has come.
fn next_run_if_due(state: &TaskState, now_ms: u64) -> Option<UnfinishedWork> {
    // A fixed delay counts from the end of the previous run, so the next due time is not firm until that run has ended.
    let due_ms = state.firm_next_due_ms()?;
    if due_ms > now_ms {
        return None;
    }

    // A paused recurring task skips its due times on purpose, so they cannot become overdue. A task with `period` is
    // different: it must still process every period.
    let is_paused = state.pause.is_some();
    let has_periods = state.ledger.is_some();
    if is_paused && state.is_recurring() && !has_periods {
        return None;
    }

    let fire = FireKey::scheduled(due_ms);
    let cause = if is_paused { Cause::Paused } else { Cause::Queued };
    Some(UnfinishedWork::new(fire, state.start_ms(fire), cause))
}

/// Estimates when a client requested `live`, a backfill or a manual retry. Such a run's due time is in the past on
/// purpose, so its lateness counts from the request instead.
fn requested_ms(state: &TaskState, live: &LiveFire) -> u64 {
    // The run was queued when it was requested. That time is lost once the run is sent.
    if let Phase::Queued { at_ms } = live.phase {
        return at_ms;
    }

    // The next best estimate is the run's first attempt, if the task's history still has it.
    let oldest_kept_attempt = state.attempts.iter().find(|attempt| attempt.fire == live.fire);
    if let Some(attempt) = oldest_kept_attempt
        && attempt.number == 1
    {
        return attempt.at_ms;
    }

    // Otherwise, assume that the task's latest client request created the run. A request that came after one of the
    // run's attempts cannot have, so ignore those.
    let oldest_attempt_ms = oldest_kept_attempt.map(|attempt| attempt.at_ms);
    match last_client_request_ms(state, oldest_attempt_ms) {
        // A run is never late before its due time.
        Some(request_ms) => request_ms.max(live.fire.due_ms),
        None => live.fire.due_ms,
    }
}

/// The time of the latest client request that the task remembers. Ignores requests after `until_ms`, if that is given.
fn last_client_request_ms(state: &TaskState, until_ms: Option<u64>) -> Option<u64> {
    let request_times = state.idempotency_records.iter().map(|request| request.at_ms);
    request_times
        .filter(|request_ms| until_ms.is_none_or(|until_ms| *request_ms <= until_ms))
        .max()
}

/// Whether the task has overdue work, judged without the states of flows.
pub fn has_overdue_work(view: &TaskView, now_ms: u64) -> bool {
    let context = OverdueContext::new(now_ms, Arc::default());
    Assessment::new(Some(&view.task), &view.state, &context).overdue_count() > 0
}
