//! Explains `period`, `needs` and what periods are waiting for.

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::Mark;
use crate::features::periods::list::waits;
use crate::features::periods::notes::clock_of;
use crate::task::TaskView;
use xcron_schedule::period::Unit;
use xcron_schedule::{Day, Timetable};
use xcron_types::language::Language;

const WAITS_SHOWN: usize = 3;
/// Maximum number of days to search for due times that open a period (make a new day, week or month ready to run). More
/// than a year, because `period.first` may be a year ahead.
const DAYS_SEARCHED: usize = 2 * 366;

/// The task's next due times that open a period, that is, make a new day, week or month ready to run. Its other due
/// times send nothing. `None` for a task without `period`.
pub fn opening_dues(view: &TaskView, timetable: &Timetable) -> Option<impl Iterator<Item = u64>> {
    let TaskView { task, state } = view;
    let (ledger, dates, clock) = (state.ledger.as_deref()?, Dates::of(task)?, clock_of(&task.definition)?);
    let (mut next_ms, mut unreached) = (state.next_due_ms, ledger.next);
    let days = std::iter::from_fn(move || {
        let due_ms = next_ms?;
        // A rescheduled run opens the period of the due time that it replaces, or of the last due time that it was
        // postponed past.
        let scheduled_ms = timetable
            .previous(due_ms.max(state.moved_from_ms) + 1)
            .unwrap_or(due_ms);
        let own = dates.period_at(scheduled_ms);
        let opens = (unreached..=own).any(|index| ledger.mark(index) == Mark::Unopened);
        unreached = unreached.max(own + 1);
        // All due times of one day belong to the same period.
        next_ms = timetable.next_after(dates.start_ms(Day(clock.day(scheduled_ms).0 + 1)) - 1);
        Some(opens.then_some(due_ms))
    });
    Some(days.take(DAYS_SEARCHED).flatten())
}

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
    sentences.extend(view.state.ledger.iter().map(|ledger| {
        language
            .t("The first period is {}.")
            .with(ledger.unit.label(ledger.first))
    }));
    if !rule.needs.is_empty() {
        sentences.push(
            language
                .t("A period starts once these tasks have closed its dates: {}.")
                .with(rule.needs.join(", ")),
        );
    }
    let waiting = waits(&view.state, now_ms).take(WAITS_SHOWN);
    sentences.extend(waiting.map(|(label, wait)| {
        language
            .t("Period {} is waiting for {}.")
            .with(label)
            .with(wait.phrase(language))
    }));
    sentences.into_iter().map(String::from).collect()
}
