//! Warnings for writes that may make a task process a date twice or not at all. Most concern tasks that compute the
//! date from `{{due}}` and have no `period`.

use std::collections::BTreeMap;

use crate::features::periods::ledger::{Mark, PeriodLedger};
use crate::task::{Definition, TaskView};
use crate::template::{uses_due_date, uses_last_success};
use xcron_schedule::period::Unit;
use xcron_schedule::{BusinessDays, Day, DayChoice, LocalClock, Shift};
use xcron_types::language::Language;

pub const ADVICE: &str = "With `period`, each date runs exactly once.";
/// A calendar change to a date within this many past days gets a warning, because it may affect business-day offsets.
const RECENT_DAYS: i64 = 14;
const DATES_NAMED: usize = 12;

/// Joins labels with commas for a message. A long list is shortened to its first labels, its last label and the total.
pub(crate) fn join_labels(labels: &[String]) -> String {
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

pub fn of_backfill(task: &Definition) -> Option<String> {
    if is_template_without_period(task) && uses_last_success(&task.callback) {
        return Some(format!(
            "A backfill does not move `last_success`, so the window of a scheduled run may include these times too. {ADVICE}"
        ));
    }
    sends_formatted_due_date(task)
        .then(|| format!("A backfill sends each date under a new webhook-id, even if it is done. {ADVICE}"))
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
    let today = clock_of(&task.definition).map(|clock| clock.day(now_ms));
    let has_been_due = state.dues_past > 0;

    let dates_by_effect = if let Some(ledger) = &state.ledger
        && ledger.unit == Unit::BusinessDay
    {
        effects_on_periods(ledger, today, old, new)
    } else if let Some(today) = today
        && sends_formatted_due_date(&task.definition)
        && has_been_due
    {
        effects_on_formatted_dates(today, old, new)
    } else {
        return Vec::new();
    };

    dates_by_effect
        .iter()
        .map(|(effect, dates)| format!("Task {}, {}: {effect}", task.id.id(), join_labels(dates)))
        .collect()
}

/// Descriptions of what a calendar change does, each with the dates to which it applies.
type DatesByEffect = BTreeMap<String, Vec<String>>;

/// Describes what changing the calendar from `old` to `new` does to the past periods of a business-day task.
fn effects_on_periods(
    ledger: &PeriodLedger,
    today: Option<Day>,
    old: &BusinessDays,
    new: &BusinessDays,
) -> DatesByEffect {
    // A date is past if it is before today, or if the schedule has reached it.
    let today_index = today.map_or(0, |today| ledger.unit.index(today));
    let past_periods = ledger.first..ledger.next.max(today_index);

    let mut dates_by_effect = DatesByEffect::new();
    for index in past_periods {
        let day = Day(index.into());
        if old.has(day) != new.has(day)
            && let Some(effect) = effect_on_period(ledger, index, new)
        {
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

/// Describes the effect of turning the past day off `index` into a business day of the calendar `new`. `None` if its
/// period has had a run, was resolved, or will still get a run from the schedule.
fn effect_of_new_business_day(ledger: &PeriodLedger, index: u32, new: &BusinessDays) -> Option<String> {
    let is_recorded = ledger.is_recorded(index);

    // Calendars often lose their past holidays when a new year is imported. A past day off therefore needs a run only
    // if it is explicitly listed in `workdays`.
    if !is_recorded && !new.workdays.contains(&Day(index.into())) {
        let effect =
            "this was a day off when it passed, so it is not owed. To run it anyway, use 'xcron task run --period'.";
        return Some(effect.to_owned());
    }

    let still_needs_run = !is_recorded || ledger.mark(index) == Mark::Missed;
    let is_missed = still_needs_run && ledger.has_schedule_reached(index);
    if !is_missed {
        return None;
    }

    let effect = "its due time has passed, so the period is missed until you run or resolve it.";
    // A business day's period includes the days off before it, so Monday's run may have done Sunday's work.
    match ledger.business_day_covering(index) {
        Some(later) if !is_recorded => {
            let label = ledger.unit.label(later);
            Some(format!("{effect} Period {label} has already covered its hours."))
        }
        _ => Some(effect.to_owned()),
    }
}
