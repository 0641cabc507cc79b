//! Warnings for writes that may make a task process a date twice or not at all. Most concern tasks that compute the
//! date from `{{due}}` and have no `period`.

use std::collections::BTreeMap;

use crate::features::periods::ledger::Mark;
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
pub(crate) fn named(labels: &[String]) -> String {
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
pub(crate) fn renders_date(task: &Definition) -> bool {
    is_template_without_period(task) && uses_due_date(&task.callback, |_| true)
}

pub fn clock_of(task: &Definition) -> Option<LocalClock> {
    LocalClock::new(task.timezone().unwrap_or("UTC")).ok()
}

pub(crate) fn of_definition(task: &Definition, language: Language) -> Option<String> {
    let choice = task.bounds.calendar.as_ref().filter(|_| renders_date(task))?.choice;
    let has = |wanted: fn(&Shift) -> bool| uses_due_date(&task.callback, |shifts| shifts.iter().any(wanted));
    let is_daily = task
        .schedule
        .lines()
        .all(|(line, _)| line.trim_end().ends_with(['*', '?']));
    let note = match choice {
        DayChoice::Next | DayChoice::Previous => language.t("A run that the calendar moves renders `due` from its new day, so a date or a month can be repeated or dropped. With `period`, each runs exactly once."),
        DayChoice::Same if has(|shift| matches!(shift, Shift::Days(_))) || (!is_daily && has(|shift| matches!(shift, Shift::BusinessDays(_)))) => {
            language.t("The task does not run on every day that its offset from `due` counts, so a date can be dropped. With `period`, each runs exactly once.")
        }
        _ => return None,
    };
    Some(note.into())
}

pub fn of_backfill(task: &Definition) -> Option<String> {
    if is_template_without_period(task) && uses_last_success(&task.callback) {
        return Some(format!(
            "A backfill does not move `last_success`, so the window of a scheduled run may include these times too. {ADVICE}"
        ));
    }
    renders_date(task)
        .then(|| format!("A backfill sends each date under a new webhook-id, even if it is done. {ADVICE}"))
}

/// Returns notes on how changing the calendar from `old` to `new` affects the task's past dates.
pub fn of_calendar(
    TaskView { task, state }: &TaskView,
    old: &BusinessDays,
    new: &BusinessDays,
    now_ms: u64,
) -> Vec<String> {
    let note = |days: Vec<Day>, what: &str| {
        let labels: Vec<_> = days.iter().map(Day::to_string).collect();
        (!days.is_empty()).then(|| format!("Task {}, {}: {what}", task.id.id(), named(&labels)))
    };
    let differs = |day: &Day| old.has(*day) != new.has(*day);
    if let Some(ledger) = state.ledger.as_ref().filter(|ledger| ledger.unit == Unit::BusinessDay) {
        let today = clock_of(&task.definition).map_or(0, |clock| ledger.unit.index(clock.day(now_ms)));
        let mut by_effect = BTreeMap::<String, Vec<Day>>::new();
        for index in (ledger.first..ledger.next.max(today)).filter(|index| differs(&Day((*index).into()))) {
            let day = Day(index.into());
            let effect = match (new.has(day), ledger.mark(index)) {
        (true, Mark::Unopened) if !new.workdays.contains(&day) => "this was a day off when it passed, so it is not owed. To run it anyway, use 'xcron task run --period'.".to_owned(),
        (true, Mark::Unopened | Mark::Missed) if index < ledger.next => {
            let covering = ledger.covering(index).filter(|_| ledger.mark(index) == Mark::Unopened);
            let covered = covering.map(|later| format!(" Period {} has already covered its hours.", ledger.unit.label(later)));
            format!("its due time has passed, so the period is missed until you run or resolve it.{}", covered.unwrap_or_default())
        }
        (true, _) | (false, Mark::Unopened) => continue,
        (false, _) => "the period has been opened, and stays although it is a day off.".to_owned(),
    };
            by_effect.entry(effect).or_default().push(day);
        }
        return by_effect
            .into_iter()
            .filter_map(|(effect, days)| note(days, &effect))
            .collect();
    }
    let today = clock_of(&task.definition)
        .filter(|_| renders_date(&task.definition) && state.dues_past > 0)
        .map(|clock| clock.day(now_ms).0);
    let recent = today
        .into_iter()
        .flat_map(|today| today - RECENT_DAYS..=today)
        .map(Day)
        .filter(differs);
    Vec::from_iter(note(
        recent.collect(),
        &format!("this day has begun, so the task may repeat or drop a date that it renders from `due`. {ADVICE}"),
    ))
}
