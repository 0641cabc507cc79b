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

    let mut unfinished = Vec::new();
    // An imported ledger may lack runs that the old cluster has made, so a period without a run proves nothing.
    if let Some(dates) = &dates
        && !ledger.is_imported
    {
        add_late_workdays(&mut unfinished, dates, ledger, now_ms);
        add_periods_without_run(&mut unfinished, dates, ledger, state, &due_times, now_ms);
    }
    add_periods_with_run(&mut unfinished, ledger, state, &due_times);
    add_missed_periods(&mut unfinished, ledger, &due_times);

    let is_task_or_period_removed = task.is_none() || state.ledger.is_none();
    if is_task_or_period_removed {
        blame_removal(&mut unfinished);
    }

    // Each trigger holds its period's index, so this puts the oldest first.
    unfinished.sort_by_key(|item| item.fire.trigger);
    unfinished
}

/// Appends the periods that the ledger marks as missed to `unfinished`.
fn add_missed_periods(unfinished: &mut Vec<UnfinishedWork>, ledger: &PeriodLedger, due_times: &DueTimes<'_>) {
    for index in ledger.missed() {
        let missed = failure_without_attempt(ledger.first_run(index), Reason::Missed, ledger.missed_ms);
        let due_ms = due_times.of_missed_period(index, ledger.missed_ms);
        unfinished.push(UnfinishedWork::new(missed.fire, due_ms, Cause::Failed(missed)));
    }
}

/// Gives the removal of the task or of its `period` as the cause of all `unfinished` periods, because none of them can
/// start any more. A failed period keeps its outcome.
fn blame_removal(unfinished: &mut [UnfinishedWork]) {
    for item in unfinished {
        item.cause = match item.cause {
            Cause::Failed(outcome) => Cause::TaskOrPeriodRemoved(Some(outcome)),
            _ => Cause::TaskOrPeriodRemoved(None),
        };
    }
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
    let stuck_period = find_stuck_period(ledger, state);
    let has_parents = due_times.dates.is_some_and(|dates| !dates.rule.needs.is_empty());

    for entry in ledger.entries.values() {
        let originally_due_ms = due_times.earliest_start_ms(entry, jitter_ms);

        // A period that is merely queued reports the other period that holds it up, if there is one.
        let mut cause = cause_of(entry, state);
        if cause == Cause::Queued
            && let Some(stuck) = &stuck_period
            && stuck.index != entry.run.index
        {
            cause = stuck.cause_for_others.clone();
        }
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

/// Appends the past days off that have since become workdays to `unfinished`. They count as missed, because the
/// schedule will not return to them.
fn add_late_workdays(unfinished: &mut Vec<UnfinishedWork>, dates: &Dates<'_>, ledger: &PeriodLedger, now_ms: u64) {
    for index in dates.workdays_added_too_late(ledger) {
        let missed = failure_without_attempt(ledger.first_run(index), Reason::Missed, now_ms);
        let due_ms = dates.end_ms(index);
        unfinished.push(UnfinishedWork::new(missed.fire, due_ms, late_workday(missed)));
    }
}

/// Appends the periods whose due time has passed without a run being created, as during a pause, to `unfinished`.
fn add_periods_without_run(
    unfinished: &mut Vec<UnfinishedWork>,
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    due_times: &DueTimes<'_>,
    now_ms: u64,
) {
    let past_due_range = dates.due_without_run(ledger, state, now_ms);
    if past_due_range.is_empty() {
        return;
    }

    let new_task_first_due_ms = first_due_ms_if_new(dates, ledger, due_times.created_ms);

    // If a client has postponed the due time, the wait is deliberate and is excused until then.
    let excused_until_ms = rescheduled_due_ms(state).unwrap_or(0);
    let jitter_ms = state.delay_ms;

    // The range also includes days off, and periods that a client has run or resolved early.
    for index in past_due_range.filter(|index| dates.needs_first_run(ledger, *index)) {
        let due_ms = due_times.of_period_without_run(dates, index, new_task_first_due_ms);

        // A run that processes a past period, such as yesterday, cannot start before that period is over.
        let processes_past_period = dates.rule.periods_back != 0;
        let not_before_ms = if processes_past_period { dates.end_ms(index) } else { 0 };

        let no_run_number = 0;
        unfinished.push(UnfinishedWork {
            fire: ledger.first_run(index).fire(due_ms, no_run_number),
            due_ms: not_before_ms.max(due_ms + jitter_ms),
            excused_until_ms,
            cause: why_no_run_was_created(state, now_ms),
        });
    }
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

/// A period that makes no progress, and keeps all other periods of its task from starting.
struct StuckPeriod {
    index: u32,
    /// The cause to report for the periods that it blocks.
    cause_for_others: Cause,
}

/// Returns the period that blocks all others: that of a job whose heartbeats have stopped or, with `in_order`, the
/// oldest unfinished one. `None` if there is no such period, or it is merely queued or running.
fn find_stuck_period(ledger: &PeriodLedger, state: &TaskState) -> Option<StuckPeriod> {
    let index = match ledger.silent_job {
        Some(job) => job.period_index,
        None if ledger.in_order => ledger.oldest_unclosed()?,
        None => return None,
    };

    let cause_for_others = match ledger.entries.get(&index).map(|entry| cause_of(entry, state)) {
        Some(Cause::Queued | Cause::Running) => return None,
        Some(parent @ Cause::Parent { .. }) => parent,
        _ => Cause::EarlierPeriod(ledger.unit.label(index)),
    };
    Some(StuckPeriod {
        index,
        cause_for_others,
    })
}
