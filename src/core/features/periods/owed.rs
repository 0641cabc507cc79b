//! Lists a task's periods that are due but unfinished, for `features/overdue.rs`.

use crate::features::overdue::item::{Cause, Owed};
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, Mark, Parents, PeriodLedger, Stage, unsent};
use crate::reason::Reason;
use crate::task::{Outcome, StartedBy, Task, TaskState};

/// The periods whose due time has come, and that have neither succeeded nor been marked as resolved. `task` is `None`
/// for a deleted task.
pub(crate) fn owed_periods(task: Option<&Task>, state: &TaskState, now_ms: u64) -> Vec<Owed> {
    let Some(ledger) = state.any_ledger() else {
        return Vec::new();
    };
    let dates = task.and_then(Dates::of);
    let created_ms = task.map_or(0, |task| task.created_ms);
    // A period from before the task's creation counts as due only from the due time that creates its run. Comparing
    // period indexes first saves one schedule search per period in a long catch-up.
    let at_creation = dates.as_ref().map_or(0, |dates| dates.period_at(created_ms));
    let scheduled_ms = |index: u32| {
        dates
            .as_ref()
            .filter(|_| index + 1 >= at_creation)?
            .due_of(index)
            .filter(|due_ms| *due_ms >= created_ms)
    };
    let mut owed = Vec::new();
    if let Some(dates) = dates.as_ref().filter(|_| !ledger.is_imported) {
        owed = unopened(dates, (ledger, state), &scheduled_ms, (created_ms, now_ms));
    }
    let blocker = blocker(ledger, state);
    let has_parents = dates.as_ref().is_some_and(|dates| !dates.rule.needs.is_empty());
    for entry in ledger.entries.values() {
        let due_ms = entry.first_due_ms(scheduled_ms(entry.run.index)) + state.delay_ms;
        let cause = match (cause_of(entry, state), &blocker) {
            (Cause::Queued, Some((index, cause))) if *index != entry.run.index => cause.clone(),
            (own, _) => own,
        };
        // Time spent waiting for parent tasks does not count towards the default overdue deadline. The run is queued
        // once the parents are done, so its due time is the end of that wait.
        let has_waited = has_parents && entry.run.by == StartedBy::Schedule && entry.failure().is_none();
        owed.push(Owed {
            excused_until_ms: if has_waited { entry.fire().due_ms } else { 0 },
            ..Owed::new(entry.fire(), due_ms.max(entry.not_before_ms), cause)
        });
    }
    owed.extend(ledger.missed().map(|index| {
        let missed = unsent(ledger.first_round(index), Reason::Missed, ledger.missed_ms);
        Owed::new(
            missed.fire,
            ledger.missed_ms.min(scheduled_ms(index).unwrap_or(u64::MAX)),
            Cause::Failed(missed),
        )
    }));
    if task.is_none() || state.ledger.is_none() {
        for item in &mut owed {
            item.cause = Cause::Retired(if let Cause::Failed(outcome) = item.cause {
                Some(outcome)
            } else {
                None
            });
        }
    }
    owed.sort_by_key(|item| item.fire.trigger);
    owed
}

/// The periods that should have run by now, although no run has been created for them.
fn unopened(
    dates: &Dates<'_>,
    (ledger, state): (&PeriodLedger, &TaskState),
    scheduled_ms: &dyn Fn(u32) -> Option<u64>,
    (created_ms, now_ms): (u64, u64),
) -> Vec<Owed> {
    let mut owed = Vec::new();
    owed.extend(dates.overlooked(ledger).map(|index| {
        let missed = unsent(ledger.first_round(index), Reason::Missed, now_ms);
        Owed::new(missed.fire, dates.end_ms(index), late_workday(missed))
    }));
    let passed = dates.passed(ledger, state, now_ms);
    let is_new = !passed.is_empty() && ledger.next == ledger.first && ledger.reserved_ms == 0;
    let first_due_ms = dates
        .timetable
        .as_ref()
        .filter(|_| is_new)
        .and_then(|table| table.next_after(created_ms));
    for index in passed.filter(|index| dates.owes(ledger, *index) && ledger.mark(*index) == Mark::Unopened) {
        let due_ms = scheduled_ms(index)
            .or(first_due_ms)
            .or_else(|| dates.due_of(index))
            .unwrap_or_else(|| dates.end_ms(index));
        let cause = match state.next_due_ms {
            _ if state.pause.is_some() => Cause::Paused,
            Some(next_ms) if next_ms <= now_ms => Cause::Queued,
            _ => Cause::NotStarted,
        };
        let not_before_ms = if dates.rule.lag == 0 { 0 } else { dates.end_ms(index) };
        owed.push(Owed {
            // If a client has postponed the due time, the wait is deliberate and is excused until then.
            excused_until_ms: state
                .next_due_ms
                .filter(|_| state.is_touched && state.moved_from_ms != 0)
                .unwrap_or(0),
            ..Owed::new(
                ledger.first_round(index).fire(due_ms, 0),
                not_before_ms.max(due_ms + state.delay_ms),
                cause,
            )
        });
    }
    owed
}

/// Returns the overdue cause for a past day off that a calendar change has turned into a workday. The date is shown as
/// in doubt, because a later period has covered its hours and an unchecked retry could repeat that work.
fn late_workday(missed: Outcome) -> Cause {
    Cause::Failed(Outcome {
        has_reported_doubt: true,
        ..missed
    })
}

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
    let in_doubt = ledger.doubt.map(|(index, _)| index);
    let index = in_doubt.or_else(|| ledger.oldest_unclosed().filter(|_| ledger.in_order))?;
    match ledger.entries.get(&index).map(|entry| cause_of(entry, state)) {
        Some(Cause::Queued | Cause::Running) => None,
        Some(parent @ Cause::Parent { .. }) => Some((index, parent)),
        _ => Some((index, Cause::EarlierPeriod(ledger.unit.label(index)))),
    }
}
