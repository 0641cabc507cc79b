//! Warnings for writes that may make a task process a date twice or not at all. Most concern tasks that compute the
//! date from `{{due}}` and have no `period`.

use std::collections::BTreeMap;

use crate::features::periods::ledger::{Mark, PeriodLedger};
use crate::task::{Definition, Task, TaskState, TaskView};
use crate::template::uses_due_date;
use xcron_schedule::period::Unit;
use xcron_schedule::{BusinessDays, Day, DayChoice, LocalClock, Shift};
use xcron_types::language::Language;

pub const ADVICE: &str = "With `period`, each date runs exactly once.";
/// A calendar change to a date within this many past days gets a warning, because it may affect business-day offsets.
const RECENT_DAYS: i64 = 14;
const DATES_NAMED: usize = 12;
const PERIOD_IS_MISSED: &str = "its due time has passed, so the period is missed until you run or resolve it.";

/// Joins labels with commas for a message. A long list is shortened to its first labels, its last label and the total.
pub fn join_labels(labels: &[String]) -> String {
    match labels {
        [.., last] if labels.len() > DATES_NAMED => format!(
            "{}, ... {last} ({} in all)",
            labels[..DATES_NAMED - 1].join(", "),
            labels.len()
        ),
        _ => labels.join(", "),
    }
}

fn is_template_without_period(task: &Definition) -> bool {
    task.callback.is_template() && task.period.is_none() && task.schedule.is_periodic()
}

/// Whether the task is recurring, has no `period`, and formats a date from `{{due}}`. Moving a run of such a task
/// changes the date that it processes.
pub(crate) fn sends_formatted_due_date(task: &Definition) -> bool {
    is_template_without_period(task) && uses_due_date(&task.callback, |_| true)
}

pub fn clock_of(task: &Definition) -> Option<LocalClock> {
    LocalClock::new(task.timezone().unwrap_or("UTC")).ok()
}

/// Warns if the task's calendar can make it repeat or drop a date that it formats from `{{due}}`.
pub(crate) fn of_definition(task: &Definition, language: Language) -> Option<String> {
    let calendar = task.bounds.calendar.as_ref()?;
    if !sends_formatted_due_date(task) {
        return None;
    }

    let note = match calendar.choice {
        DayChoice::Next | DayChoice::Previous => language.t("A run that the calendar moves renders `due` from its new day, so a date or a month can be repeated or dropped. With `period`, each runs exactly once."),
        DayChoice::Same if offset_counts_idle_days(task) => language.t("The task does not run on every day that its offset from `due` counts, so a date can be dropped. With `period`, each runs exactly once."),
        _ => return None,
    };
    Some(note.into())
}

/// Whether an offset from `{{due}}` counts days on which a task that runs only on business days is idle.
fn offset_counts_idle_days(task: &Definition) -> bool {
    let has_shift = |wanted: fn(&Shift) -> bool| uses_due_date(&task.callback, |shifts| shifts.iter().any(wanted));
    if has_shift(|shift| matches!(shift, Shift::Days(_))) {
        return true;
    }

    let mut lines = task.schedule.lines();
    let is_daily = lines.all(|(line, _)| line.trim_end().ends_with(['*', '?']));
    !is_daily && has_shift(|shift| matches!(shift, Shift::BusinessDays(_)))
}

/// Returns notes on how changing the calendar from `old` to `new` affects the task's past dates.
///
/// Dates with the same effect share one note.
pub fn of_calendar(
    TaskView { task, state }: &TaskView,
    old: &BusinessDays,
    new: &BusinessDays,
    now_ms: u64,
) -> Vec<String> {
    let dates_by_effect = effects_on_past_dates(task, state, old, new, now_ms);

    dates_by_effect
        .iter()
        .map(|(effect, dates)| format!("Task {}, {}: {effect}", task.id.id(), join_labels(dates)))
        .collect()
}

/// Describes what changing the calendar from `old` to `new` does to the dates that the task has processed or passed.
fn effects_on_past_dates(
    task: &Task,
    state: &TaskState,
    old: &BusinessDays,
    new: &BusinessDays,
    now_ms: u64,
) -> DatesByEffect {
    // This is `None` if the task's time zone is unknown.
    let today = local_date(&task.definition, now_ms);

    // A task whose periods are business days has a ledger, which shows exactly which dates are affected.
    if let Some(ledger) = &state.ledger
        && ledger.unit == Unit::BusinessDay
    {
        return effects_on_periods(ledger, today, old, new);
    }

    // Without such a ledger, a task may still process one date per run, by sending the run's due date in its callback.
    // Nothing records which dates it has processed, so warn about every recent date that changes.
    let has_been_due = state.dues_past > 0;
    if let Some(today) = today
        && sends_formatted_due_date(&task.definition)
        && has_been_due
    {
        return effects_on_formatted_dates(today, old, new);
    }

    DatesByEffect::new()
}

/// The date at `at_ms` in the task's time zone. `None` if that time zone is unknown.
fn local_date(task: &Definition, at_ms: u64) -> Option<Day> {
    clock_of(task).map(|clock| clock.day(at_ms))
}

/// Descriptions of what a calendar change does, each with the dates to which it applies.
type DatesByEffect = BTreeMap<String, Vec<String>>;

/// Describes what changing the calendar from `old` to `new` does to the past periods of a task that has one period per
/// business day. `today` is `None` if the task's time zone is unknown.
fn effects_on_periods(
    ledger: &PeriodLedger,
    today: Option<Day>,
    old: &BusinessDays,
    new: &BusinessDays,
) -> DatesByEffect {
    // A period is past if the schedule has reached it, or if it is before today.
    let first_unreached = ledger.next;
    let end_of_past = match today {
        Some(today) => first_unreached.max(ledger.unit.index(today)),
        None => first_unreached,
    };

    let mut dates_by_effect = DatesByEffect::new();
    // Every calendar day has an index, even a day off, so this visits each past date.
    for index in ledger.first..end_of_past {
        let day = ledger.unit.first_day(index);
        let has_changed = old.has(day) != new.has(day);
        if has_changed && let Some(effect) = effect_on_period(ledger, index, new) {
            dates_by_effect.entry(effect).or_default().push(day.to_string());
        }
    }
    dates_by_effect
}

/// Warns of every recent date that differs between the calendars `old` and `new`. This is for a task that takes its
/// date from a `{{due}}` placeholder, and so has no record of which dates it has processed.
fn effects_on_formatted_dates(today: Day, old: &BusinessDays, new: &BusinessDays) -> DatesByEffect {
    let Day(today_number) = today;
    let recent_days = (today_number - RECENT_DAYS..=today_number).map(Day);

    let mut dates_by_effect = DatesByEffect::new();
    for day in recent_days.filter(|day| old.has(*day) != new.has(*day)) {
        let effect =
            format!("this day has begun, so the task may repeat or drop a date that it renders from `due`. {ADVICE}");
        dates_by_effect.entry(effect).or_default().push(day.to_string());
    }
    dates_by_effect
}

/// Describes the effect on the past period `index`, which the calendar `new` turns into a business day or a day off.
/// `None` if the user has nothing to consider.
fn effect_on_period(ledger: &PeriodLedger, index: u32, new: &BusinessDays) -> Option<String> {
    let becomes_business_day = new.has(Day(index.into()));
    if becomes_business_day {
        effect_of_new_business_day(ledger, index, new)
    } else if ledger.is_recorded(index) {
        Some("the period has been opened, and stays although it is a day off.".to_owned())
    } else {
        None
    }
}

/// Describes the effect on the past period `index`, a day off that the calendar `new` turns into a business day. `None`
/// if the user has nothing to do.
fn effect_of_new_business_day(ledger: &PeriodLedger, index: u32, new: &BusinessDays) -> Option<String> {
    let day = ledger.unit.first_day(index);

    match ledger.mark(index) {
        // The period has got a run (it was opened), or a person has marked it as done.
        Mark::Opened | Mark::Resolved => None,
        // A past day off that has had no run needs one only if `workdays` lists it. Otherwise the calendar may
        // just have lost its old holidays, as often happens when a new year is imported.
        Mark::Unopened if !new.workdays.contains(&day) => {
            let effect = "this was a day off when it passed, so it is not owed. To run it anyway, use 'xcron task run --period'.";
            Some(effect.to_owned())
        }
        // The schedule is behind, as during a pause, and has yet to get to this date.
        Mark::Missed | Mark::Unopened if !ledger.has_schedule_reached(index) => None,
        // The schedule has passed the date without giving it a run.
        Mark::Missed => Some(PERIOD_IS_MISSED.to_owned()),
        Mark::Unopened => Some(effect_of_workday_added_too_late(ledger, index)),
    }
}

/// Describes the effect on the period `index`, a day off that became a workday after the schedule had passed it.
fn effect_of_workday_added_too_late(ledger: &PeriodLedger, index: u32) -> String {
    // A business day's period includes the days off before it, so Monday's run may have done Sunday's work.
    match ledger.business_day_covering(index) {
        Some(later) => {
            let label = ledger.unit.label(later);
            format!("{PERIOD_IS_MISSED} Period {label} has already covered its hours.")
        }
        None => PERIOD_IS_MISSED.to_owned(),
    }
}
