//! Lists a task's periods that are due but unfinished, for `features/overdue.rs`.

use crate::features::overdue::item::{Cause, Owed};
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, Parents, PeriodLedger, Stage, unsent};
use crate::reason::Reason;
use crate::task::{Outcome, StartedBy, Task, TaskState};

/// The periods whose due time has come, and that have neither succeeded nor been marked as resolved. `task` is `None`
/// for a deleted task.
pub(crate) fn owed_periods(task: Option<&Task>, state: &TaskState, now_ms: u64) -> Vec<Owed> {
    let Some(ledger) = state.any_ledger() else {
        return Vec::new();
    };
    let dates = task.and_then(Dates::of);
    let due_times = DueTimes::new(dates.as_ref(), task.map_or(0, |task| task.created_ms));

    let mut owed = match &dates {
        Some(dates) if !ledger.is_imported => periods_without_run(dates, ledger, state, &due_times, now_ms),
        _ => Vec::new(),
    };
    add_opened(&mut owed, ledger, state, &due_times);

    for index in ledger.missed() {
        let missed = unsent(ledger.first_round(index), Reason::Missed, ledger.missed_ms);
        let due_ms = due_times.of(index).unwrap_or(u64::MAX).min(ledger.missed_ms);
        owed.push(Owed::new(missed.fire, due_ms, Cause::Failed(missed)));
    }

    // If the task is deleted or has lost its `period`, nothing can start, which outweighs any other cause.
    if task.is_none() || state.ledger.is_none() {
        for item in &mut owed {
            item.cause = match item.cause {
                Cause::Failed(outcome) => Cause::Retired(Some(outcome)),
                _ => Cause::Retired(None),
            };
        }
    }

    owed.sort_by_key(|item| item.fire.trigger);
    owed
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
    fn of(&self, index: u32) -> Option<u64> {
        // Comparing period indexes first saves one schedule search per period in a long catch-up.
        if index + 1 < self.period_at_creation {
            return None;
        }
        self.dates?.due_of(index).filter(|due_ms| *due_ms >= self.created_ms)
    }
}

/// Appends the periods that are waiting, running or failed to `owed`.
fn add_opened(owed: &mut Vec<Owed>, ledger: &PeriodLedger, state: &TaskState, due_times: &DueTimes<'_>) {
    let blocker = blocker(ledger, state);
    let has_parents = due_times.dates.is_some_and(|dates| !dates.rule.needs.is_empty());

    for entry in ledger.entries.values() {
        let due_ms = entry.first_due_ms(due_times.of(entry.run.index)) + state.delay_ms;

        // A period that is merely queued reports the period that holds it up.
        let cause = match (cause_of(entry, state), &blocker) {
            (Cause::Queued, Some((index, blocking_cause))) if *index != entry.run.index => blocking_cause.clone(),
            (own_cause, _) => own_cause,
        };
        let mut item = Owed::new(entry.fire(), due_ms.max(entry.not_before_ms), cause);

        // Time spent waiting for parent tasks does not count towards the default overdue deadline. The run is queued
        // once the parents are done, so its due time is the end of that wait.
        if has_parents && entry.run.by == StartedBy::Schedule && entry.failure().is_none() {
            item.excused_until_ms = entry.fire().due_ms;
        }
        owed.push(item);
    }
}

/// The periods that should have run by now, although no run has been created for them.
fn periods_without_run(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    due_times: &DueTimes<'_>,
    now_ms: u64,
) -> Vec<Owed> {
    let mut owed = Vec::new();
    // Past days off that have since become workdays are missed, because the schedule will not return to them.
    for index in dates.overlooked(ledger) {
        let missed = unsent(ledger.first_round(index), Reason::Missed, now_ms);
        owed.push(Owed::new(missed.fire, dates.end_ms(index), late_workday(missed)));
    }

    let passed = dates.passed(ledger, state, now_ms);
    if passed.is_empty() {
        return owed;
    }

    // A new task owes the periods from before its creation only since its first due time.
    let is_new_task = ledger.next == ledger.first && ledger.reserved_ms == 0;
    let first_due_ms = match &dates.timetable {
        Some(timetable) if is_new_task => timetable.next_after(due_times.created_ms),
        _ => None,
    };

    // If a client has postponed the due time, the wait is deliberate and is excused until then.
    let is_moved = state.is_touched && state.moved_from_ms != 0;
    let excused_until_ms = if is_moved { state.next_due_ms.unwrap_or(0) } else { 0 };

    for index in passed.filter(|index| dates.needs_opening(ledger, *index)) {
        let due_ms = due_times
            .of(index)
            .or(first_due_ms)
            .or_else(|| dates.due_of(index))
            .unwrap_or_else(|| dates.end_ms(index));
        // A run that looks back at a period must wait until that period is over.
        let not_before_ms = if dates.rule.lag == 0 { 0 } else { dates.end_ms(index) };

        owed.push(Owed {
            fire: ledger.first_round(index).fire(due_ms, 0),
            due_ms: not_before_ms.max(due_ms + state.delay_ms),
            excused_until_ms,
            cause: cause_of_unopened(state, now_ms),
        });
    }

    owed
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
        (Stage::Waiting(Parents::Unmet { task, is_overdue, .. }), _) => Cause::Parent {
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
    let index = match ledger.doubt {
        Some((index, _)) => index,
        None if ledger.in_order => ledger.oldest_unclosed()?,
        None => return None,
    };

    match ledger.entries.get(&index).map(|entry| cause_of(entry, state)) {
        Some(Cause::Queued | Cause::Running) => None,
        Some(parent @ Cause::Parent { .. }) => Some((index, parent)),
        _ => Some((index, Cause::EarlierPeriod(ledger.unit.label(index)))),
    }
}
