//! Describes for the client how a write affects a task's periods, based on the task's state after the write.

use crate::features::periods::dates::{Dates, PERIODS_SEARCHED};
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage};
use crate::features::periods::notes::join_labels;
use crate::features::periods::review::review_reactivation;
use crate::task::{Life, Task, TaskState, TaskView};
use xcron_schedule::steps;
use xcron_types::json::Timestamp;
use xcron_types::ledgers::{LedgerEffect, LedgerPreview};
use xcron_types::limits::SCHEDULE_STEPS_MAX;

const LEDGER_IS_KEPT: &str = "The ledger is kept. If `period` returns, closed periods stay closed, and those that the \
    task runs until then are in doubt.";

/// Lists the periods that will run, be missed or be skipped after a write, with explanatory notes.
///
/// If the task names a calendar, the caller must first load its dates into the definition's `attached` field.
/// `is_changed` is false if the write left the task unchanged.
pub fn of_write(TaskView { task, state }: &TaskView, is_changed: bool, now_ms: u64) -> LedgerPreview {
    let mut preview = LedgerPreview::default();
    // The ledger records which periods are done. A task keeps it even after a delete or the removal of its `period`.
    let Some(mut ledger) = state.any_ledger().cloned() else {
        return preview;
    };

    let id = task.id.id();
    let notes = &mut preview.notes;
    let mut effect = LedgerEffect::default();
    let mut has_backlog = false;

    let adds_or_removes_period = is_changed
        && ledger
            .metadata
            .as_ref()
            .is_some_and(|metadata| metadata.was_period_added_or_removed_by(state.revision));

    let dates_if_task_has_period = Dates::of(task);
    if let Some(dates) = dates_if_task_has_period
        && state.life != Life::Deleted
    {
        // A task that was re-created, or got its `period` back, may skip periods. Others are *in doubt*, because it may
        // have run them without recording that. Anticipate both on this copy of the ledger.
        review_reactivation(&dates, &mut ledger, now_ms);
        effect.next = next_to_open(&dates, &ledger);
        let forecast = forecast_runs(&dates, &ledger, state, now_ms);
        effect.would_run = forecast.would_run;
        effect.missed = forecast.missed;
        has_backlog = forecast.has_backlog;
        effect.in_doubt = labels_in_doubt(&ledger);

        if adds_or_removes_period {
            effect.skipped = labels_skipped(&ledger);
            notes.extend(reused_ledger_note(&ledger, &effect.next));
        }
        notes.extend(note_if_requested_start_is_ignored(&dates, &ledger, id));
        notes.extend(record_and_explain_last_period(task, dates, &ledger, &mut effect));
    } else {
        list_periods_left_behind(&ledger, &mut effect);

        if adds_or_removes_period && state.life != Life::Deleted {
            notes.push(LEDGER_IS_KEPT.to_owned());
        }
    }

    if is_changed {
        notes.extend(list_notes(&effect, id, has_backlog));
    }
    preview.periods = Some(effect);
    preview
}

/// Fills in `effect` for a task that is deleted or has lost its `period`, so that nothing will run its unfinished
/// periods.
fn list_periods_left_behind(ledger: &PeriodLedger, effect: &mut LedgerEffect) {
    let unclosed = ledger.unclosed().into_iter();
    effect.left_behind = unclosed.map(|index| ledger.unit.label(index)).collect();
    effect.next = ledger.unit.label(ledger.next);
}

/// The label of the first period that still needs a run.
fn next_to_open(dates: &Dates<'_>, ledger: &PeriodLedger) -> String {
    let mut candidates = ledger.next..ledger.recorded_indexes().end + PERIODS_SEARCHED;
    let next = candidates.find(|index| dates.needs_first_run(ledger, *index));
    ledger.unit.label(next.unwrap_or(ledger.next))
}

/// The past periods that the task's next due time will run or miss, by label.
struct RunForecast {
    would_run: Vec<String>,
    missed: Vec<String>,
    /// Whether more than the usual next period will run.
    has_backlog: bool,
}

/// Predicts which past periods (days, weeks or months) will run or be missed by the task's next due time.
///
/// The task has a *backlog* if that is more than the one period that a due time normally starts: a period is due
/// already, or the due time will start several of which one is over.
fn forecast_runs(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> RunForecast {
    // The next run covers the periods up to now if it is late, or up to its original due time if a client brought it
    // forward. That time is `moved_from_ms`, which is 0 for an unmoved run.
    let covered_until_ms = state
        .next_due_ms
        .and_then(|due_ms| dates.latest_due_ms(due_ms.max(state.moved_from_ms).max(now_ms)));
    let due_periods = dates.due_periods(ledger, covered_until_ms, dates.rule.catch_up.into());
    let latest_due_period = dates.latest_due_ms(now_ms).map(|due_ms| dates.period_at(due_ms));
    let mut forecast = RunForecast {
        would_run: Vec::new(),
        missed: due_periods
            .missed
            .iter()
            .map(|index| ledger.unit.label(*index))
            .collect(),
        has_backlog: false,
    };

    // After an import, periods that have come due are marked as in doubt instead of being run, because the
    // exporting cluster may have run them.
    if ledger.is_imported {
        return forecast;
    }

    // Normally, each due time starts exactly one period.
    let starts_several = due_periods.entries.len() > 1;
    let waiting = ledger.entries.values().filter(|entry| is_unattempted(entry, state));
    for entry in waiting.chain(&due_periods.entries) {
        // A period can be over before it is due. For example, Monday's may be processed on Tuesday at 03:00.
        let is_already_due = latest_due_period.is_some_and(|latest| entry.run.index <= latest);
        let has_ended = entry.span_ms.1 <= now_ms;

        if is_already_due || has_ended {
            forecast.would_run.push(entry.run.label());
        }
        forecast.has_backlog |= is_already_due || (has_ended && starts_several);
    }

    forecast
}

fn is_unattempted(entry: &Entry, state: &TaskState) -> bool {
    match entry.stage {
        Stage::Waiting(_) => true,
        Stage::Live(fire) => state.live.iter().any(|live| live.fire == fire && live.attempts == 0),
        Stage::Failed(_) => false,
    }
}

fn labels_in_doubt(ledger: &PeriodLedger) -> Vec<String> {
    ledger
        .entries
        .values()
        .filter(|entry| entry.failure().is_some_and(|failure| failure.is_in_doubt()))
        .map(|entry| entry.run.label())
        .collect()
}

/// The labels of the periods that a later `period.first` has skipped.
fn labels_skipped(ledger: &PeriodLedger) -> Vec<String> {
    let Some(metadata) = &ledger.metadata else {
        return Vec::new();
    };

    metadata
        .skipped_periods
        .clone()
        .filter(|index| ledger.mark(*index) == Mark::Resolved)
        .map(|index| ledger.unit.label(index))
        .collect()
}

/// Returns a note if the task has taken over a ledger that its id had before. `next` is the next period to open.
fn reused_ledger_note(ledger: &PeriodLedger, next: &str) -> Option<String> {
    let is_new = ledger.is_unused() && !ledger.is_from_earlier_task();
    if is_new || ledger.is_imported {
        return None;
    }

    let failures = ledger.open().count();
    Some(format!(
        "The task continues the ledger of this id: closed periods stay closed, and the next to open is {next}. Failed or missed: {failures}."
    ))
}

/// Returns one note for each non-empty list of periods in `effect`. `would_run` gets a note only if `has_backlog`,
/// because otherwise just the usual next period runs.
fn list_notes(effect: &LedgerEffect, id: &str, has_backlog: bool) -> Vec<String> {
    let mut notes = Vec::new();
    let mut add_note = |heading: &str, labels: &[String]| {
        if !labels.is_empty() {
            notes.push(format!("{heading}: {}.", join_labels(labels)));
        }
    };

    if has_backlog {
        add_note(
            "Past periods that will run (at the next due time, or sooner if they were already waiting)",
            &effect.would_run,
        );
    }
    add_note("Periods beyond `catch_up`, which will be missed", &effect.missed);
    add_note("Periods in doubt, which run only if you name them", &effect.in_doubt);
    add_note("Periods that `period.first` skips", &effect.skipped);
    add_note(
        &format!("Unfinished periods that are left behind, until 'xcron task resolve {id} --period LABEL' closes them"),
        &effect.left_behind,
    );

    notes
}

/// Returns a note if `period.first` has no effect because the ledger already began with a different period.
fn note_if_requested_start_is_ignored(dates: &Dates<'_>, ledger: &PeriodLedger, id: &str) -> Option<String> {
    let requested_first = dates.rule.first?;
    let is_unfinished = |index| !ledger.is_closed(index) && dates.has_or_needs_run(ledger, index);

    // No note is needed if only days off or finished periods lie between the requested and the actual start.
    let remedy = if (requested_first..ledger.first).any(|index| dates.is_in_calendar(index)) {
        format!(
            "Earlier periods count as closed: run one with 'xcron task run {id} --period LABEL --again --note TEXT'"
        )
    } else if (ledger.first..requested_first).any(is_unfinished) {
        format!("Its periods are still owed: close one with 'xcron task resolve {id} --period LABEL --note TEXT'")
    } else {
        return None;
    };

    let requested = ledger.unit.label(requested_first);
    let actual = ledger.unit.label(ledger.first);
    Some(format!(
        "`period.first` is {requested}, but the ledger has already begun with {actual}. {remedy}."
    ))
}

/// If the schedule has an end, records its last period in `effect`, and returns a note on how to include one more.
fn record_and_explain_last_period(
    task: &Task,
    mut dates: Dates<'_>,
    ledger: &PeriodLedger,
    effect: &mut LedgerEffect,
) -> Option<String> {
    const TEN_YEARS_MS: u64 = 10 * 366 * 86_400_000;

    // Without `end_at`, a cron line with a year can still run out.
    let bounds = &task.definition.bounds;
    let schedule_end_ms = bounds.end_ms.unwrap_or(task.created_ms + TEN_YEARS_MS);
    let last_due_ms = final_due_ms_within_search_budget(&dates, schedule_end_ms)?;

    let last = dates.period_at(last_due_ms);
    let next = (last + 1..last + PERIODS_SEARCHED).find(|index| dates.is_in_calendar(*index))?;
    let last_label = ledger.unit.label(last);
    let next_label = ledger.unit.label(next);
    effect.last = Some(last_label.clone());

    // Lift the schedule's end, to find out when the following period would be due.
    dates.timetable.as_mut()?.end_ms = u64::MAX;
    let Some(due_ms) = dates.scheduled_due_ms(next) else {
        return Some(format!(
            "The last period that will run is {last_label}. To include {next_label}, extend the schedule."
        ));
    };
    // Suggest an end one second after the latest time at which that run can start.
    let later_end = Timestamp::from_millis(due_ms + bounds.jitter_ms + 1_000);
    effect.end_at_for_next = Some(later_end);

    let caveat = if bounds.runs_max == 0 {
        ""
    } else {
        ", unless `max_runs` ends the task earlier"
    };
    let mut note = format!(
        "The last period that will run is {last_label}{caveat}. To include {next_label}, set `end_at` to {later_end}."
    );
    let next_period_end_ms = dates.end_ms(next);
    if next_period_end_ms <= schedule_end_ms {
        note.push_str(" Otherwise it becomes missed, because it lies before `end_at`.");
    }
    Some(note)
}

/// The schedule's final due time. `None` if the schedule continues after `end_ms`.
fn final_due_ms(dates: &Dates<'_>, end_ms: u64) -> Option<u64> {
    let timetable = dates.timetable.as_ref()?;
    if timetable.next_after(end_ms).is_some() {
        return None;
    }
    timetable.previous(end_ms)
}

/// Like [`final_due_ms`], but also `None` if searching the schedule takes too many steps.
fn final_due_ms_within_search_budget(dates: &Dates<'_>, end_ms: u64) -> Option<u64> {
    steps::within(SCHEDULE_STEPS_MAX, || final_due_ms(dates, end_ms)).flatten()
}
