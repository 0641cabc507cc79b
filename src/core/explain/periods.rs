//! Explains `period`, `needs` and what periods are waiting for.

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::Mark;
use crate::features::periods::list::waits;
use crate::features::periods::notes::clock_of;
use crate::task::{TaskState, TaskView};
use xcron_schedule::period::Unit;
use xcron_schedule::{Day, Timetable};
use xcron_types::language::Language;

const WAITS_SHOWN: usize = 3;
/// Maximum number of days to search for due times that open a period (make a new day, week or month ready to run). More
/// than a year, because `period.first` may be a year ahead.
const DAYS_SEARCHED: usize = 2 * 366;

/// Returns the upcoming due times at which a task with `period` starts on a new day, week or month. At its other due
/// times, it sends nothing. `None` for a task without `period`.
///
/// For example, a task that is due every day and has a monthly period yields one due time per month.
pub fn opening_dues(view: &TaskView, timetable: &Timetable) -> Option<impl Iterator<Item = u64>> {
    // The ledger records the state of each period. A period is opened when a run is created for it.
    let ledger = view.state.ledger.as_deref()?;

    // All runs of one day belong to the same period, so only the first of them can open it.
    let runs = first_run_of_each_day(view, timetable)?.take(DAYS_SEARCHED);

    // Periods are numbered consecutively. `ledger.next` is the next one to come due.
    let mut next_period = ledger.next;
    let opening_runs = runs.filter(move |run| {
        // Each period comes due once. With monthly periods, April comes due at its first run, and the range is empty
        // for its later runs.
        let mut periods_coming_due = next_period..=run.period;
        next_period = next_period.max(run.period + 1);
        periods_coming_due.any(|period| ledger.mark(period) == Mark::Unopened)
    });

    Some(opening_runs.map(|run| run.due_ms))
}

struct UpcomingRun {
    due_ms: u64,
    /// The index of the day, week or month that the run processes.
    period: u32,
}

/// Lists the task's next run, and then its first run on each later day that has one. `None` for a task without
/// `period`, or if its schedule or time zone cannot be evaluated.
fn first_run_of_each_day(view: &TaskView, timetable: &Timetable) -> Option<impl Iterator<Item = UpcomingRun>> {
    let period_dates = Dates::of(&view.task)?;
    let timezone = clock_of(&view.task.definition)?;

    let mut next_due_ms = view.state.next_due_ms;
    Some(std::iter::from_fn(move || {
        let due_ms = next_due_ms?;

        // The two times differ only if a client has moved the run. A run that was moved from Monday to Tuesday still
        // belongs to Monday and its period.
        let scheduled_ms = regular_due_ms(timetable, &view.state, due_ms);
        let period = period_dates.period_at(scheduled_ms);

        // Skip the day's other runs. The day ends 1 ms before the next one starts.
        let Day(day_number) = timezone.day(scheduled_ms);
        let end_of_day_ms = period_dates.start_ms(Day(day_number + 1)) - 1;
        next_due_ms = timetable.next_after(end_of_day_ms);

        Some(UpcomingRun { due_ms, period })
    }))
}

/// The time on the schedule for which the run at `due_ms` stands. That is `due_ms` itself, unless a client has moved
/// the run. A moved run stands for its original due time, or for the last one that it was postponed past.
fn regular_due_ms(timetable: &Timetable, state: &TaskState, due_ms: u64) -> u64 {
    // `moved_from_ms` is later than `due_ms` only for a run that was brought forward.
    let latest_ms = due_ms.max(state.moved_from_ms);

    // `previous` excludes its argument.
    timetable.previous(latest_ms + 1).unwrap_or(due_ms)
}

/// Describes a task's `period` in sentences for people: how often it runs, which tasks it needs, and why periods are
/// waiting. Empty for a task without `period`.
pub(super) fn explain(view: &TaskView, now_ms: u64, language: Language) -> Vec<String> {
    let Some(rule) = &view.task.definition.period else {
        return Vec::new();
    };

    let mut sentences = vec![match rule.unit {
        Unit::Day => language.t("It runs once for each day."),
        Unit::BusinessDay => language.t("It runs once for each business day."),
        Unit::Week => language.t("It runs once for each week."),
        Unit::Month => language.t("It runs once for each month."),
    }];
    if let Some(ledger) = &view.state.ledger {
        let first = ledger.unit.label(ledger.first);
        sentences.push(language.t("The first period is {}.").with(first));
    }

    if !rule.needs.is_empty() {
        let sentence = language.t("A period starts once these tasks have closed its dates: {}.");
        sentences.push(sentence.with(rule.needs.join(", ")));
    }
    for (label, wait) in waits(&view.state, now_ms).take(WAITS_SHOWN) {
        let sentence = language.t("Period {} is waiting for {}.");
        sentences.push(sentence.with(label).with(wait.phrase(language)));
    }

    sentences.into_iter().map(String::from).collect()
}
