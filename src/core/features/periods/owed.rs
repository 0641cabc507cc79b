//! Lists a task's periods that are due but unfinished, for `features/overdue.rs`.

use crate::features::overdue::item::{Cause, UnfinishedWork};
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, ParentStatus, PeriodLedger, Stage, failure_without_attempt};
use crate::reason::Reason;
use crate::task::{FireKey, Outcome, StartedBy, Task, TaskState};

/// The periods whose due time has come, and that have neither succeeded nor been marked as resolved. `task` is `None`
/// for a deleted task.
pub(crate) fn unfinished_periods(task: Option<&Task>, state: &TaskState, now_ms: u64) -> Vec<UnfinishedWork> {
    // A task keeps its ledger (its record of which periods are done) even if it is deleted or loses its `period`.
    let current_or_kept_ledger = state.any_ledger();
    let Some(ledger) = current_or_kept_ledger else {
        return Vec::new();
    };
    let dates = task.and_then(Dates::of);
    let due_times = DueTimes::new(dates.as_ref(), task, state);

    let mut unfinished = Vec::new();
    // List the periods that have no run. `is_imported` is set until the leader has checked an import. Until then, leave
    // them out, because the exporting cluster may have run them.
    if let Some(dates) = &dates
        && !ledger.is_imported
    {
        add_days_off_turned_into_workdays(&mut unfinished, dates, ledger, now_ms);
        add_periods_without_run(&mut unfinished, dates, ledger, state, &due_times, now_ms);
    }
    add_periods_with_run(&mut unfinished, ledger, state, &due_times);
    add_missed_periods(&mut unfinished, ledger, &due_times);

    // Without a task or its `period`, nothing will run these periods, whatever else has held them up.
    let is_deleted = task.is_none();
    // `state.ledger` holds only a ledger in use. If it is empty, the one found above is a kept one.
    let has_lost_period = state.ledger.is_none();
    if is_deleted || has_lost_period {
        set_cause_to_removed(&mut unfinished);
    }

    // Each trigger holds its period's index, so this puts the oldest first.
    unfinished.sort_by_key(|item| item.fire.trigger);
    unfinished
}

/// Appends the periods that the ledger marks as missed to `unfinished`.
fn add_missed_periods(unfinished: &mut Vec<UnfinishedWork>, ledger: &PeriodLedger, due_times: &DueTimes<'_>) {
    for index in ledger.missed() {
        let missed = ledger.missed_failure(index);
        let due_ms = due_times.of_missed_period(index, ledger.missed_ms);
        unfinished.push(UnfinishedWork::new(missed.fire, due_ms, Cause::Failed(missed)));
    }
}

/// Gives the removal of the task or of its `period` as the cause of all `unfinished` periods, because none of them can
/// start any more. A failed period keeps its outcome.
fn set_cause_to_removed(unfinished: &mut [UnfinishedWork]) {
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
    /// How long after each due time the task starts.
    jitter_ms: u64,
}

impl<'a> DueTimes<'a> {
    /// `task` is `None` for a deleted task. `dates` is also `None` for a task that has lost its `period`.
    fn new(dates: Option<&'a Dates<'a>>, task: Option<&Task>, state: &TaskState) -> Self {
        let created_ms = task.map_or(0, |task| task.created_ms);
        Self {
            dates,
            created_ms,
            period_at_creation: dates.map_or(0, |dates| dates.period_at(created_ms)),
            jitter_ms: state.delay_ms,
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
    fn earliest_start_ms(&self, entry: &Entry) -> u64 {
        let scheduled_ms = self.scheduled_ms_unless_before_creation(entry.run.index);
        (entry.due_ms_before_retries(scheduled_ms) + self.jitter_ms).max(entry.not_before_ms)
    }

    /// When the period `index`, which came due at `due_ms` but has no run yet, could first have started.
    fn earliest_start_without_run_ms(&self, dates: &Dates<'_>, index: u32, due_ms: u64) -> u64 {
        let start_ms = due_ms + self.jitter_ms;

        // A run that processes a past period, such as yesterday, cannot start before that period is over.
        let processes_past_period = dates.rule.periods_back != 0;
        if processes_past_period {
            start_ms.max(dates.end_ms(index))
        } else {
            start_ms
        }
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

/// Appends to `unfinished` the periods that have a run, whether that is waiting, running or failed.
fn add_periods_with_run(
    unfinished: &mut Vec<UnfinishedWork>,
    ledger: &PeriodLedger,
    state: &TaskState,
    due_times: &DueTimes<'_>,
) {
    // One stuck period can hold up the others, and is then reported as their cause.
    let stuck_period = find_stuck_period(ledger, state);
    // `needs` lists the parent tasks, which must finish a period before this task may start it.
    let has_parents = due_times.dates.is_some_and(|dates| !dates.rule.needs.is_empty());

    // `entries` holds exactly the periods that are waiting, running or failed.
    for entry in ledger.entries.values() {
        let run_key = entry.fire();
        let earliest_start_ms = due_times.earliest_start_ms(entry);
        let cause = cause_to_report(entry, state, stuck_period.as_ref());
        let mut item = UnfinishedWork::new(run_key, earliest_start_ms, cause);

        // Waiting for parent tasks is deliberate. By default, the time until a period is overdue therefore counts from
        // the end of that wait.
        if has_parents && let Some(wait_end_ms) = end_of_wait_for_parents_ms(entry) {
            item.excused_until_ms = wait_end_ms;
        }
        unfinished.push(item);
    }
}

/// Why the period of `entry` is unfinished. One that is merely queued reports the `stuck_period` that holds it up, if
/// there is one.
fn cause_to_report(entry: &Entry, state: &TaskState, stuck_period: Option<&StuckPeriod>) -> Cause {
    let own_cause = cause_of(entry, state);

    match stuck_period {
        Some(stuck) if own_cause == Cause::Queued && stuck.index != entry.run.index => stuck.cause_for_others.clone(),
        _ => own_cause,
    }
}

/// When the period of `entry` stopped waiting for its parent tasks, or its due time if it has no run yet. `None` if it
/// has failed or a client has started it, because the wait then excuses nothing.
fn end_of_wait_for_parents_ms(entry: &Entry) -> Option<u64> {
    if entry.run.by != StartedBy::Schedule || entry.failure().is_some() {
        return None;
    }

    // A period's run is created once the parents are done, and gets that moment as its own due time.
    let run_key = entry.fire();
    Some(run_key.due_ms)
}

/// Appends the past days off that have since become workdays to `unfinished`. They count as missed, because the
/// schedule will not return to them.
fn add_days_off_turned_into_workdays(
    unfinished: &mut Vec<UnfinishedWork>,
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    now_ms: u64,
) {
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

    // A new task may have to catch up on periods from before its creation. Those come due at the task's first due time.
    let new_task_first_due_ms = first_due_ms_if_new(dates, ledger, due_times.created_ms);

    // If a client has postponed the task's next run, the default overdue deadline counts from the new time. 0 means
    // that the run was not moved.
    let excused_until_ms = rescheduled_due_ms(state).unwrap_or(0);

    // The range also includes days off, and periods that a client has run or resolved early.
    for index in past_due_range.filter(|index| dates.needs_first_run(ledger, *index)) {
        let came_due_ms = due_times.of_period_without_run(dates, index, new_task_first_due_ms);
        unfinished.push(UnfinishedWork {
            // Each item must name a run. There is none yet, so make up a key that identifies the period.
            fire: placeholder_run_key(ledger, index, came_due_ms),
            // Lateness counts from when the run could have started, which includes the task's jitter.
            due_ms: due_times.earliest_start_without_run_ms(dates, index, came_due_ms),
            excused_until_ms,
            cause: why_no_run_was_created(state, now_ms),
        });
    }
}

/// A key that stands for the first run of the period `index`, which came due at `due_ms` but has no run yet.
fn placeholder_run_key(ledger: &PeriodLedger, index: u32, due_ms: u64) -> FireKey {
    // A run gets its number only when it is created.
    let no_run_number = 0;
    ledger.first_run(index).fire(due_ms, no_run_number)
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

/// Finds a period that makes no progress and keeps all other periods of its task from starting.
fn find_stuck_period(ledger: &PeriodLedger, state: &TaskState) -> Option<StuckPeriod> {
    let index = period_that_others_wait_for(ledger)?;
    let own_cause = ledger.entries.get(&index).map(|entry| cause_of(entry, state));

    let cause_for_others = match own_cause {
        // The period is making progress, so it is not stuck.
        Some(Cause::Queued | Cause::Running) => return None,
        // The period waits for a parent task (one listed in `needs`), so that task is what holds up the others too.
        Some(wait_for_parent @ Cause::Parent { .. }) => wait_for_parent,
        // The period has failed, is being retried or is paused. Or it was missed, and so has no entry.
        Some(_) | None => Cause::EarlierPeriod(ledger.unit.label(index)),
    };
    Some(StuckPeriod {
        index,
        cause_for_others,
    })
}

/// The index of the period, if any, that all other periods of the task must wait for.
fn period_that_others_wait_for(ledger: &PeriodLedger) -> Option<u32> {
    // A job whose heartbeats have stopped may still be working.
    if let Some(job) = ledger.silent_job {
        return Some(job.period_index);
    }

    // With `in_order`, no period may overtake the oldest unfinished one.
    if ledger.in_order {
        ledger.oldest_unclosed()
    } else {
        None
    }
}
