//! Describes for the client how a write affects a task's periods, based on the task's state after the write.

use crate::features::periods::dates::{Dates, PERIODS_SEARCHED};
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage};
use crate::features::periods::notes::join_labels;
use crate::features::periods::review::apply_reactivation;
use crate::op::period::DuePeriods;
use crate::task::{Life, Task, TaskState, TaskView};
use xcron_schedule::steps;
use xcron_types::json::Timestamp;
use xcron_types::ledgers::{LedgerEffect, LedgerPreview};
use xcron_types::limits::SCHEDULE_STEPS_MAX;

const LEDGER_IS_KEPT: &str = "The ledger is kept. If `period` returns, closed periods stay closed, and those that the \
    task runs until then are in doubt.";

/// Lists the periods that will run, be missed or be skipped after a write, with explanatory notes. `is_changed` is
/// false if the write left the task unchanged.
///
/// If the task names a calendar, the caller must first load its dates into the definition's `attached` field.
pub fn of_write(TaskView { task, state }: &TaskView, is_changed: bool, now_ms: u64) -> LedgerPreview {
    let mut preview = LedgerPreview::default();
    let Some(mut ledger) = state.any_ledger().cloned() else {
        return preview;
    };

    let is_deleted = state.life == Life::Deleted;
    let adds_or_removes_period = is_changed && has_latest_write_added_or_removed_period(&ledger, state);

    let mut description = match Dates::of(task) {
        Some(dates) if !is_deleted => {
            // Anticipate on this copy what the leader does when a task resumes an old ledger.
            apply_reactivation(&dates, &mut ledger, now_ms);
            describe_ledger_in_use(task, state, dates, &ledger, adds_or_removes_period, now_ms)
        }
        // The task is deleted or has no `period`, but its ledger is kept.
        _ => describe_retired_ledger(&ledger, adds_or_removes_period && !is_deleted),
    };

    if is_changed {
        let list_notes = notes_on_period_lists(&description.effect, task.id.id(), description.has_backlog);
        description.notes.extend(list_notes);
    }
    preview.periods = Some(description.effect);
    preview.notes = description.notes;
    preview
}

fn has_latest_write_added_or_removed_period(ledger: &PeriodLedger, state: &TaskState) -> bool {
    let metadata = ledger.metadata.as_ref();
    metadata.is_some_and(|metadata| metadata.was_period_added_or_removed_by(state.revision))
}

/// What will become of a task's periods, as lists of labels and as notes for the client.
struct LedgerDescription {
    effect: LedgerEffect,
    notes: Vec<String>,
    /// Whether more than the usual next period will run.
    has_backlog: bool,
}

/// Describes which periods a task with `period` will run, miss or skip. `is_period_new` says that the write has just
/// given the task its `period`.
fn describe_ledger_in_use(
    task: &Task,
    state: &TaskState,
    dates: Dates<'_>,
    ledger: &PeriodLedger,
    is_period_new: bool,
    now_ms: u64,
) -> LedgerDescription {
    let mut effect = LedgerEffect::default();
    effect.next = next_to_open(&dates, ledger);
    let forecast = forecast_runs(&dates, ledger, state, now_ms);
    effect.would_run = forecast.would_run;
    effect.missed = forecast.missed;
    effect.in_doubt = labels_in_doubt(ledger);

    let mut notes = Vec::new();
    if is_period_new {
        effect.skipped = labels_skipped(ledger);
        notes.extend(reused_ledger_note(ledger, &effect.next));
    }
    notes.extend(note_if_requested_start_is_ignored(&dates, ledger, task.id.id()));

    if let Some(last) = find_last_period(task, dates, ledger) {
        notes.push(last_period_note(task, &last));
        effect.end_at_for_next = last.extension.map(|extension| extension.end_at);
        effect.last = Some(last.label);
    }

    LedgerDescription {
        effect,
        notes,
        has_backlog: forecast.has_backlog,
    }
}

/// Describes the unfinished periods of a task that is deleted or has no `period`. Nothing will run them.
/// `is_period_removed` says that the write has just removed `period` from a task that still exists.
fn describe_retired_ledger(ledger: &PeriodLedger, is_period_removed: bool) -> LedgerDescription {
    let mut effect = LedgerEffect::default();
    let unfinished = ledger.unclosed().into_iter();
    effect.left_behind = unfinished.map(|index| ledger.unit.label(index)).collect();
    effect.next = ledger.unit.label(ledger.next);

    let mut notes = Vec::new();
    if is_period_removed {
        notes.push(LEDGER_IS_KEPT.to_owned());
    }

    LedgerDescription {
        effect,
        notes,
        has_backlog: false,
    }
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
fn forecast_runs(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> RunForecast {
    let upcoming = periods_of_next_due_time(dates, ledger, state, now_ms);
    let latest_due_period = dates.latest_due_ms(now_ms).map(|due_ms| dates.period_at(due_ms));
    let mut forecast = RunForecast {
        would_run: Vec::new(),
        missed: upcoming.missed.iter().map(|index| ledger.unit.label(*index)).collect(),
        has_backlog: false,
    };

    // The due periods of an imported ledger do not run by themselves, because the exporting cluster may have run them.
    if ledger.is_imported {
        return forecast;
    }

    let will_start_several = upcoming.entries.len() > 1;
    let waiting = ledger.entries.values().filter(|entry| is_unattempted(entry, state));
    for entry in waiting.chain(&upcoming.entries) {
        // A period can end before it is due. For example, Monday's may be processed on Tuesday at 03:00.
        let is_already_due = latest_due_period.is_some_and(|latest| entry.run.index <= latest);
        let has_ended = entry.end_ms() <= now_ms;
        if is_already_due || has_ended {
            forecast.would_run.push(entry.run.label());
        }

        // A single period that has ended and awaits its due time is normal, and so is no backlog.
        if is_already_due || (has_ended && will_start_several) {
            forecast.has_backlog = true;
        }
    }

    forecast
}

/// The periods that the task's next due time will start or mark as missed.
fn periods_of_next_due_time(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> DuePeriods {
    let covered_until_ms = state.next_due_ms.and_then(|next_due_ms| {
        // A run that a client has brought forward covers the periods up to its original due time.
        let original_due_ms = next_due_ms.max(state.moved_from_ms);
        // A late run covers the periods up to now.
        dates.latest_due_ms(original_due_ms.max(now_ms))
    });

    dates.due_periods(ledger, covered_until_ms, dates.rule.catch_up.into())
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
fn notes_on_period_lists(effect: &LedgerEffect, id: &str, has_backlog: bool) -> Vec<String> {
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
    let is_working_period = |index| dates.is_in_calendar(index);
    let is_unfinished = |index| !ledger.is_closed(index) && dates.has_or_needs_run(ledger, index);

    // At most one of these ranges has periods, depending on which start is earlier.
    let mut requested_but_not_in_ledger = requested_first..ledger.first;
    let mut in_ledger_but_not_requested = ledger.first..requested_first;

    let remedy = if requested_but_not_in_ledger.any(is_working_period) {
        format!(
            "Earlier periods count as closed: run one with 'xcron task run {id} --period LABEL --again --note TEXT'"
        )
    } else if in_ledger_but_not_requested.any(is_unfinished) {
        format!("Its periods are still owed: close one with 'xcron task resolve {id} --period LABEL --note TEXT'")
    } else {
        // The two starts differ only by days off or finished periods, if at all.
        return None;
    };

    let requested = ledger.unit.label(requested_first);
    let actual = ledger.unit.label(ledger.first);
    Some(format!(
        "`period.first` is {requested}, but the ledger has already begun with {actual}. {remedy}."
    ))
}

/// The last period that a schedule with an end will run, and what it takes to run the next one too.
struct LastPeriod {
    label: String,
    next_label: String,
    /// `None` if no later `end_at` would help, because the schedule itself has no due time for the next period.
    extension: Option<Extension>,
}

/// A later `end_at` with which a task would run one more period.
struct Extension {
    end_at: Timestamp,
    /// Whether that period is over before the current `end_at`, and so counts as missed without the extension.
    prevents_missed_period: bool,
}

/// Finds the last period that the task's schedule will run. `None` if the schedule has no end in sight.
fn find_last_period(task: &Task, mut dates: Dates<'_>, ledger: &PeriodLedger) -> Option<LastPeriod> {
    const TEN_YEARS_MS: u64 = 10 * 366 * 86_400_000;
    const MARGIN_MS: u64 = 1_000;

    // Even without `end_at`, a cron expression that names a year runs out, so look ten years ahead.
    let bounds = &task.definition.bounds;
    let schedule_end_ms = bounds.end_ms.unwrap_or(task.created_ms + TEN_YEARS_MS);
    let last_due_ms = final_due_ms_within_search_budget(&dates, schedule_end_ms)?;

    let last = dates.period_at(last_due_ms);
    let next = (last + 1..last + PERIODS_SEARCHED).find(|index| dates.is_in_calendar(*index))?;

    // Remove the end from this copy of the schedule, to find out when the next period would be due.
    dates.timetable.as_mut()?.end_ms = u64::MAX;
    let extension = dates.scheduled_due_ms(next).map(|next_due_ms| Extension {
        end_at: Timestamp::from_millis(next_due_ms + bounds.jitter_ms + MARGIN_MS),
        prevents_missed_period: dates.end_ms(next) <= schedule_end_ms,
    });

    Some(LastPeriod {
        label: ledger.unit.label(last),
        next_label: ledger.unit.label(next),
        extension,
    })
}

/// Returns a note that names the last period that will run, and says how to include one more.
fn last_period_note(task: &Task, last: &LastPeriod) -> String {
    let LastPeriod { label, next_label, .. } = last;
    let Some(extension) = &last.extension else {
        return format!("The last period that will run is {label}. To include {next_label}, extend the schedule.");
    };

    let has_max_runs = task.definition.bounds.runs_max != 0;
    let caveat = if has_max_runs {
        ", unless `max_runs` ends the task earlier"
    } else {
        ""
    };

    let later_end = extension.end_at;
    let mut note = format!(
        "The last period that will run is {label}{caveat}. To include {next_label}, set `end_at` to {later_end}."
    );
    if extension.prevents_missed_period {
        note.push_str(" Otherwise it becomes missed, because it lies before `end_at`.");
    }
    note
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
