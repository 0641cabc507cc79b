//! Explains `period`, `needs` and what periods are waiting for.

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::Mark;
use crate::features::periods::list::waits;
use crate::task::{TaskState, TaskView};
use xcron_schedule::Timetable;
use xcron_schedule::period::Unit;
use xcron_types::language::Language;

const WAITS_SHOWN: usize = 3;
/// Maximum number of due times to search for those that open a period (make it ready to run). Each is on another day,
/// or in another hour if the periods are hours.
const DUES_SEARCHED: usize = 1_000;

/// Returns the upcoming due times at which a task with `period` starts on a new day, week or month. At its other due
/// times, it sends nothing. `None` for a task without `period`.
///
/// For example, a task that is due every day and has a monthly period yields one due time per month.
pub fn opening_dues(view: &TaskView, timetable: &Timetable) -> Option<impl Iterator<Item = u64>> {
    // The ledger records the state of each period. A period is opened when a run is created for it.
    let ledger = view.state.ledger.as_deref()?;

    let runs = runs_that_may_open(view, timetable, ledger.next)?.take(DUES_SEARCHED);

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

/// Lists the task's next run, and then its first run on each later day that has one, or in each hour if the periods are
/// hours. `None` for a task without `period`, or if its schedule or time zone cannot be evaluated.
fn runs_that_may_open(
    view: &TaskView,
    timetable: &Timetable,
    next_period: u32,
) -> Option<impl Iterator<Item = UpcomingRun>> {
    let period_dates = Dates::of(&view.task)?;

    // `period.first` may be a year ahead, which is too many hours to search.
    let search_after_ms = match period_dates.rule.unit {
        Unit::Hour => period_dates.start_ms(next_period).saturating_sub(1),
        _ => 0,
    };

    let mut next_due_ms = view.state.next_due_ms;
    Some(std::iter::from_fn(move || {
        let due_ms = next_due_ms?;

        // The two times differ only if a client has moved the run. A run that was moved from Monday to Tuesday still
        // belongs to Monday and its period.
        let scheduled_ms = regular_due_ms(timetable, &view.state, due_ms);
        let period = period_dates.period_at(scheduled_ms);

        let same_period_until_ms = period_dates.same_period_until_ms(scheduled_ms);
        next_due_ms = timetable.next_after(same_period_until_ms.max(search_after_ms));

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
        Unit::Hour => language.t("It runs once for each hour."),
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
