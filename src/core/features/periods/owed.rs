//! Lists a task's periods that are due but unfinished, for `features/overdue.rs`.

use crate::features::overdue::item::{Cause, UnfinishedWork};
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, ParentStatus, PeriodLedger, Stage, failure_without_attempt};
use crate::reason::Reason;
use crate::task::{Outcome, StartedBy, Task, TaskState};

/// The periods whose due time has come, and that have neither succeeded nor been marked as resolved. `task` is `None`
/// for a deleted task.
pub(crate) fn unfinished_periods(task: Option<&Task>, state: &TaskState, now_ms: u64) -> Vec<UnfinishedWork> {
    let Some(ledger) = state.any_ledger() else {
        return Vec::new();
    };
    let dates = task.and_then(Dates::of);
    let due_times = DueTimes::new(dates.as_ref(), task.map_or(0, |task| task.created_ms));

    // After an import, the old cluster may have run the periods that have no run here. The leader records those first.
    let mut unfinished = match &dates {
        Some(dates) if !ledger.is_imported => periods_without_run(dates, ledger, state, &due_times, now_ms),
        _ => Vec::new(),
    };
    add_periods_with_run(&mut unfinished, ledger, state, &due_times);

    for index in ledger.missed() {
        let missed = failure_without_attempt(ledger.first_run(index), Reason::Missed, ledger.missed_ms);
        let due_ms = due_times
            .since_creation(index)
            .unwrap_or(u64::MAX)
            .min(ledger.missed_ms);
        unfinished.push(UnfinishedWork::new(missed.fire, due_ms, Cause::Failed(missed)));
    }

    // If the task is deleted or has lost its `period`, nothing can start, which outweighs any other cause.
    if task.is_none() || state.ledger.is_none() {
        for item in &mut unfinished {
            item.cause = match item.cause {
                Cause::Failed(outcome) => Cause::TaskOrPeriodRemoved(Some(outcome)),
                _ => Cause::TaskOrPeriodRemoved(None),
            };
        }
    }

    // Each trigger holds its period's index, so this puts the oldest first.
    unfinished.sort_by_key(|item| item.fire.trigger);
    unfinished
}

/// Looks up when a task's schedule made each period due.
struct DueTimes<'a> {
    dates: Option<&'a Dates<'a>>,
    created_ms: u64,
    period_at_creation: u32,
}

impl<'a> DueTimes<'a> {
    fn new(dates: Option<&'a Dates<'a>>, created_ms: u64) -> Self {
        Self {
            dates,
            created_ms,
            period_at_creation: dates.map_or(0, |dates| dates.period_at(created_ms)),
        }
    }

    /// The scheduled due time of the period `index`. `None` if that precedes the task's creation, because such a
    /// period counts as due only from the due time that creates its run.
    fn since_creation(&self, index: u32) -> Option<u64> {
        // Comparing period indexes first saves one schedule search per period in a long catch-up.
        if index + 1 < self.period_at_creation {
            return None;
        }
        self.dates?
            .scheduled_due_ms(index)
            .filter(|due_ms| *due_ms >= self.created_ms)
    }

    /// When the period of `entry` could first have started. Retries do not move this time.
    fn earliest_start_ms(&self, entry: &Entry, jitter_ms: u64) -> u64 {
        let scheduled_ms = self.since_creation(entry.run.index);
        (entry.first_due_ms(scheduled_ms) + jitter_ms).max(entry.not_before_ms)
    }
}

/// Appends the periods that are waiting, running or failed to `unfinished`.
fn add_periods_with_run(
    unfinished: &mut Vec<UnfinishedWork>,
    ledger: &PeriodLedger,
    state: &TaskState,
    due_times: &DueTimes<'_>,
) {
    let jitter_ms = state.delay_ms;
    let blocker = blocker(ledger, state);
    let has_parents = due_times.dates.is_some_and(|dates| !dates.rule.needs.is_empty());

    for entry in ledger.entries.values() {
        let start_ms = due_times.earliest_start_ms(entry, jitter_ms);

        // A period that is merely queued reports the period that holds it up.
        let cause = match (cause_of(entry, state), &blocker) {
            (Cause::Queued, Some((index, blocking_cause))) if *index != entry.run.index => blocking_cause.clone(),
            (own_cause, _) => own_cause,
        };
        let mut item = UnfinishedWork::new(entry.fire(), start_ms, cause);

        // Time spent waiting for parent tasks does not count towards the default overdue deadline. The run is queued
        // once the parents are done, so its due time is the end of that wait.
        if has_parents && entry.run.by == StartedBy::Schedule && entry.failure().is_none() {
            item.excused_until_ms = entry.fire().due_ms;
        }
        unfinished.push(item);
    }
}

/// The periods that should have run by now, although no run has been created for them.
fn periods_without_run(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    due_times: &DueTimes<'_>,
    now_ms: u64,
) -> Vec<UnfinishedWork> {
    let mut unfinished = Vec::new();
    // Past days off that have since become workdays are missed, because the schedule will not return to them.
    for index in dates.workdays_added_too_late(ledger) {
        let missed = failure_without_attempt(ledger.first_run(index), Reason::Missed, now_ms);
        unfinished.push(UnfinishedWork::new(
            missed.fire,
            dates.end_ms(index),
            late_workday(missed),
        ));
    }

    let passed = dates.due_without_run(ledger, state, now_ms);
    if passed.is_empty() {
        return unfinished;
    }

    // A new task owes the periods from before its creation only since its first due time.
    let is_new_task = ledger.next == ledger.first && !ledger.is_from_earlier_task();
    let first_due_ms = match &dates.timetable {
        Some(timetable) if is_new_task => timetable.next_after(due_times.created_ms),
        _ => None,
    };

    // If a client has postponed the due time, the wait is deliberate and is excused until then.
    let excused_until_ms = rescheduled_due_ms(state).unwrap_or(0);
    let jitter_ms = state.delay_ms;

    for index in passed.filter(|index| dates.awaits_first_run(ledger, *index)) {
        // A period from before the task's creation falls back on a new task's first due time, then on the schedule's
        // time regardless of the creation. If the schedule has none, the period is due at its end.
        let due_ms = due_times
            .since_creation(index)
            .or(first_due_ms)
            .or_else(|| dates.scheduled_due_ms(index))
            .unwrap_or_else(|| dates.end_ms(index));
        // A run that looks back at a period must wait until that period is over.
        let not_before_ms = if dates.rule.periods_back == 0 {
            0
        } else {
            dates.end_ms(index)
        };

        let no_run_number = 0;
        unfinished.push(UnfinishedWork {
            fire: ledger.first_run(index).fire(due_ms, no_run_number),
            due_ms: not_before_ms.max(due_ms + jitter_ms),
            excused_until_ms,
            cause: cause_of_unopened(state, now_ms),
        });
    }

    unfinished
}

/// The task's next due time, if a client has moved the run there.
fn rescheduled_due_ms(state: &TaskState) -> Option<u64> {
    let is_moved = state.is_touched && state.moved_from_ms != 0;
    if is_moved { state.next_due_ms } else { None }
}

fn cause_of_unopened(state: &TaskState, now_ms: u64) -> Cause {
    if state.pause.is_some() {
        Cause::Paused
    } else if state.next_due_ms.is_some_and(|next_ms| next_ms <= now_ms) {
        Cause::Queued
    } else {
        Cause::NotStarted
    }
}

/// Returns the overdue cause for a past day off that a calendar change has turned into a workday. The date is shown as
/// in doubt, because a later period has covered its hours and an unchecked retry could repeat that work.
fn late_workday(missed: Outcome) -> Cause {
    Cause::Failed(Outcome {
        has_reported_doubt: true,
        ..missed
    })
}

/// Why the period of `entry` is unfinished, leaving aside other periods that may block it.
fn cause_of(entry: &Entry, state: &TaskState) -> Cause {
    let live = state.live.iter().find(|live| live.fire == entry.fire());
    match (&entry.stage, live) {
        (Stage::Failed(outcome), _) if entry.is_missed() => late_workday(*outcome),
        (Stage::Failed(outcome), _) => Cause::Failed(*outcome),
        (Stage::Waiting(ParentStatus::Unmet { task, is_overdue, .. }), _) => Cause::Parent {
            task: task.clone(),
            has_alerted: *is_overdue,
        },
        (_, Some(live)) => Cause::of_live(state, live),
        _ if state.pause.is_some() && entry.run.by == StartedBy::Schedule => Cause::Paused,
        _ => Cause::Queued,
    }
}

/// Returns the index of a stuck period that blocks all others, and the cause to report for the blocked periods. `None`
/// if no period blocks others, or the blocking one is queued or running.
fn blocker(ledger: &PeriodLedger, state: &TaskState) -> Option<(u32, Cause)> {
    let index = match ledger.silent_job {
        Some(job) => job.period_index,
        None if ledger.in_order => ledger.oldest_unclosed()?,
        None => return None,
    };

    match ledger.entries.get(&index).map(|entry| cause_of(entry, state)) {
        Some(Cause::Queued | Cause::Running) => None,
        Some(parent @ Cause::Parent { .. }) => Some((index, parent)),
        _ => Some((index, Cause::EarlierPeriod(ledger.unit.label(index)))),
    }
}
