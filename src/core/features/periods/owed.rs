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
        let due_ms = due_times.of_missed_period(index, ledger.missed_ms);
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
    fn scheduled_ms_unless_before_creation(&self, index: u32) -> Option<u64> {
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
        let scheduled_ms = self.scheduled_ms_unless_before_creation(entry.run.index);
        (entry.due_ms_before_retries(scheduled_ms) + jitter_ms).max(entry.not_before_ms)
    }

    /// When the missed period `index` came due. That was at the latest at `marked_missed_ms`, when the ledger last
    /// marked periods as missed.
    fn of_missed_period(&self, index: u32, marked_missed_ms: u64) -> u64 {
        match self.scheduled_ms_unless_before_creation(index) {
            Some(scheduled_ms) => scheduled_ms.min(marked_missed_ms),
            None => marked_missed_ms,
        }
    }

    /// When the period `index`, which has no run yet, came due.
    ///
    /// A new task is not late for the periods from before its creation until its first due time. For example, if it is
    /// created in March to catch up from January, January's periods come due in March.
    fn of_period_without_run(&self, dates: &Dates<'_>, index: u32, new_task_first_due_ms: Option<u64>) -> u64 {
        if let Some(due_ms) = self
            .scheduled_ms_unless_before_creation(index)
            .or(new_task_first_due_ms)
        {
            return due_ms;
        }

        // If the schedule has no time for the period, it is due at its end.
        dates.scheduled_due_ms(index).unwrap_or_else(|| dates.end_ms(index))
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
        let originally_due_ms = due_times.earliest_start_ms(entry, jitter_ms);

        // A period that is merely queued reports the period that holds it up.
        let cause = match (cause_of(entry, state), &blocker) {
            (Cause::Queued, Some((index, blocking_cause))) if *index != entry.run.index => blocking_cause.clone(),
            (own_cause, _) => own_cause,
        };
        let mut item = UnfinishedWork::new(entry.fire(), originally_due_ms, cause);

        // Time spent waiting for parent tasks does not count towards the default overdue deadline.
        if has_parents && entry.run.by == StartedBy::Schedule && entry.failure().is_none() {
            // A period's run is created once the parents are done, and gets that moment as its own due time.
            let parents_done_ms = entry.fire().due_ms;
            item.excused_until_ms = parents_done_ms;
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

    let past_due_range = dates.due_without_run(ledger, state, now_ms);
    if past_due_range.is_empty() {
        return unfinished;
    }

    let new_task_first_due_ms = first_due_ms_if_new(dates, ledger, due_times.created_ms);

    // If a client has postponed the due time, the wait is deliberate and is excused until then.
    let excused_until_ms = rescheduled_due_ms(state).unwrap_or(0);
    let jitter_ms = state.delay_ms;

    // The range also includes days off, and periods that a client has run or resolved early.
    for index in past_due_range.filter(|index| dates.needs_first_run(ledger, *index)) {
        let due_ms = due_times.of_period_without_run(dates, index, new_task_first_due_ms);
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
            cause: why_no_run_was_created(state, now_ms),
        });
    }

    unfinished
}

/// The task's first due time, provided that its ledger is new: no due time has advanced it, and no earlier task has
/// used it.
fn first_due_ms_if_new(dates: &Dates<'_>, ledger: &PeriodLedger, created_ms: u64) -> Option<u64> {
    let is_new_task = ledger.next == ledger.first && !ledger.is_from_earlier_task();
    match &dates.timetable {
        Some(timetable) if is_new_task => timetable.next_after(created_ms),
        _ => None,
    }
}

/// The task's next due time, if a client has moved the run there.
fn rescheduled_due_ms(state: &TaskState) -> Option<u64> {
    let is_moved = state.is_touched && state.moved_from_ms != 0;
    if is_moved { state.next_due_ms } else { None }
}

fn why_no_run_was_created(state: &TaskState, now_ms: u64) -> Cause {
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
