//! Describes for the client how a write affects a task's periods, based on the task's state after the write.

use crate::features::periods::dates::{Dates, PERIODS_SEARCHED};
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage};
use crate::features::periods::notes::join_labels;
use crate::features::periods::review::update_reused_ledger;
use crate::op::period::DuePeriods;
use crate::task::{Life, Task, TaskState, TaskView};
use xcron_schedule::steps;
use xcron_types::json::Timestamp;
use xcron_types::ledgers::{LedgerEffect, LedgerPreview};
use xcron_types::limits::SCHEDULE_STEPS_MAX;

const LEDGER_IS_KEPT: &str = "The ledger is kept. If `period` returns, closed periods stay closed, and those that the \
    task runs until then are in doubt.";

/// Previews which periods will run, be missed or be skipped after a write, with explanatory notes. `is_changed` is
/// false if the write left the task unchanged.
///
/// The preview depends on the task's holidays. If the task names a calendar, the caller must therefore have loaded it
/// into `task.definition.bounds.calendar`.
pub fn of_write(TaskView { task, state }: &TaskView, is_changed: bool, now_ms: u64) -> LedgerPreview {
    let mut preview = LedgerPreview::default();

    // A task keeps its ledger (its record of which periods are done) even if it is deleted or loses its `period`.
    let Some(current_or_kept_ledger) = state.any_ledger().cloned() else {
        return preview;
    };

    let mut description = describe_ledger(task, state, current_or_kept_ledger, is_changed, now_ms);
    if is_changed {
        // The lists of periods are always returned, but only a write that changed the task gets notes about them.
        let list_notes = notes_on_period_lists(&description.periods, task.id.id(), description.has_backlog);
        description.notes.extend(list_notes);
    }

    preview.periods = Some(description.periods);
    preview.notes = description.notes;
    preview
}

/// Describes what will become of a task's periods after a write. `ledger` is a scratch copy of the task's ledger, and
/// `is_changed` is false if the write left the task unchanged.
fn describe_ledger(
    task: &Task,
    state: &TaskState,
    mut ledger: PeriodLedger,
    is_changed: bool,
    now_ms: u64,
) -> LedgerDescription {
    let period_dates = Dates::of(task);
    if state.life == Life::Deleted {
        return describe_retired_ledger(&ledger);
    }

    let has_added_or_removed_period = is_changed && has_latest_write_added_or_removed_period(&ledger, state);
    let Some(period_dates) = period_dates else {
        // The task has no `period`. If this write has removed it, explain that the ledger stays.
        let mut description = describe_retired_ledger(&ledger);
        if has_added_or_removed_period {
            description.notes.push(LEDGER_IS_KEPT.to_owned());
        }
        return description;
    };

    // A re-created task continues its old ledger, which the leader is about to update. Preview that update on the copy.
    // For any other task, this call does nothing.
    update_reused_ledger(&period_dates, &mut ledger, now_ms);
    describe_ledger_in_use(task, state, period_dates, &ledger, has_added_or_removed_period, now_ms)
}

fn has_latest_write_added_or_removed_period(ledger: &PeriodLedger, state: &TaskState) -> bool {
    let metadata = ledger.metadata.as_ref();
    metadata.is_some_and(|metadata| metadata.was_period_added_or_removed_by(state.revision))
}

/// What will become of a task's periods, as lists of labels and as notes for the client.
struct LedgerDescription {
    periods: LedgerEffect,
    notes: Vec<String>,
    /// Whether more than the usual next period will run.
    has_backlog: bool,
}

impl LedgerDescription {
    /// Lists the period (day, week or month) that comes due next, and sorts the unfinished past periods into three
    /// lists:
    ///
    /// - `would_run`: these start by themselves.
    /// - `missed`: these get no run unless a client asks for one.
    /// - `in_doubt`: their work may be done already.
    fn of_pending_periods(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> Self {
        let mut periods = LedgerEffect::default();
        periods.next = next_period_to_come_due(dates, ledger);

        let forecast = forecast_runs(dates, ledger, state, now_ms);
        periods.would_run = forecast.would_run;
        periods.missed = forecast.missed;
        periods.in_doubt = labels_in_doubt(ledger);

        Self {
            periods,
            notes: Vec::new(),
            has_backlog: forecast.has_backlog,
        }
    }

    /// Adds the last period that the task will run, and the later `end_at` with which it would run the next one too.
    fn add_last_period(&mut self, task: &Task, last: LastPeriod) {
        self.notes.push(last_period_note(task, &last));
        self.periods.end_at_for_next = last.later_end.map(|later_end| later_end.end_at);
        self.periods.last = Some(last.label);
    }
}

/// Describes which periods a task will run, miss or skip. `is_period_new` says that the write has just given the task
/// its `period` setting.
fn describe_ledger_in_use(
    task: &Task,
    state: &TaskState,
    dates: Dates<'_>,
    ledger: &PeriodLedger,
    is_period_new: bool,
    now_ms: u64,
) -> LedgerDescription {
    let mut description = LedgerDescription::of_pending_periods(&dates, ledger, state, now_ms);

    // If the task's id had a ledger before, the task continues it, and a note says so. If `period.first` is later than
    // where that ledger stopped, the periods in between are skipped. A new ledger gets no note and skips nothing.
    if is_period_new {
        description.periods.skipped = labels_skipped(ledger);
        let reuse_note = reused_ledger_note(ledger, &description.periods.next);
        description.notes.extend(reuse_note);
    }

    let start_note = note_if_requested_start_is_ignored(&dates, ledger, task.id.id());
    description.notes.extend(start_note);

    if let Some(last) = find_last_period(task, dates, ledger) {
        description.add_last_period(task, last);
    }
    description
}

/// Describes the unfinished periods of a task that is deleted or has no `period`. Nothing will run them.
fn describe_retired_ledger(ledger: &PeriodLedger) -> LedgerDescription {
    let mut periods = LedgerEffect::default();
    let unfinished = ledger.unclosed().into_iter();
    periods.left_behind = unfinished.map(|index| ledger.unit.label(index)).collect();
    periods.next = ledger.unit.label(ledger.next);

    LedgerDescription {
        periods,
        notes: Vec::new(),
        has_backlog: false,
    }
}

/// The label of the first period that still needs a run.
fn next_period_to_come_due(dates: &Dates<'_>, ledger: &PeriodLedger) -> String {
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

/// Predicts which past periods (days, weeks or months) the task's next due time will run or miss. A due time normally
/// runs one period. The forecast has a backlog if the task is behind, or will start several.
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
    // The candidates are the periods that already wait in the ledger, and those that the next due time will add.
    let waiting = ledger.entries.values().filter(|entry| is_unattempted(entry, state));
    for entry in waiting.chain(&upcoming.entries) {
        let is_already_due = latest_due_period.is_some_and(|latest| entry.run.index <= latest);
        if is_already_due {
            // Its due time has passed without a run, so the task is behind.
            forecast.would_run.push(entry.run.label());
            forecast.has_backlog = true;
        } else if entry.end_ms() <= now_ms {
            // The period is over but not due yet, like Monday's before its run on Tuesday at 03:00. That is normal, so
            // it is a backlog only if that due time starts several periods.
            forecast.would_run.push(entry.run.label());
            forecast.has_backlog |= will_start_several;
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

/// Returns a note if the task's `period.first` has no effect, because its ledger already began with a different period.
fn note_if_requested_start_is_ignored(dates: &Dates<'_>, ledger: &PeriodLedger, id: &str) -> Option<String> {
    let requested_first = dates.rule.first?;

    // The messages call a period "closed" if it is done, and "owed" if it is not.
    let remedy = if would_add_earlier_periods(dates, ledger, requested_first) {
        format!(
            "Earlier periods count as closed: run one with 'xcron task run {id} --period LABEL --again --note TEXT'"
        )
    } else if would_skip_unfinished_periods(dates, ledger, requested_first) {
        format!("Its periods are still owed: close one with 'xcron task resolve {id} --period LABEL --note TEXT'")
    } else {
        // The requested start would make no difference anyway.
        return None;
    };

    let requested = ledger.unit.label(requested_first);
    let actual = ledger.unit.label(ledger.first);
    Some(format!(
        "`period.first` is {requested}, but the ledger has already begun with {actual}. {remedy}."
    ))
}

/// Whether starting with the period `requested_first` would add periods before the ledger's first one. Days off do not
/// count.
fn would_add_earlier_periods(dates: &Dates<'_>, ledger: &PeriodLedger, requested_first: u32) -> bool {
    (requested_first..ledger.first).any(|index| dates.is_in_calendar(index))
}

/// Whether starting with the period `requested_first` would skip periods of the ledger that are not done yet.
fn would_skip_unfinished_periods(dates: &Dates<'_>, ledger: &PeriodLedger, requested_first: u32) -> bool {
    (ledger.first..requested_first).any(|index| {
        let is_done = ledger.is_closed(index);
        // A day off is never marked as done, but needs no run either.
        !is_done && dates.has_or_needs_run(ledger, index)
    })
}

/// The last period that a schedule with an end will run, and what it takes to run the next one too.
struct LastPeriod {
    label: String,
    next_label: String,
    /// `None` if no later `end_at` would help, because the schedule itself has no due time for the next period.
    later_end: Option<LaterEnd>,
}

/// A later `end_at` with which a task would run one more period.
struct LaterEnd {
    end_at: Timestamp,
    /// Whether that period is over before the current `end_at`, and so counts as missed if that is kept.
    is_missed_otherwise: bool,
}

/// Finds the last period that the task's schedule will run, and what it takes to run the next one too. `None` if the
/// schedule has no end in sight.
fn find_last_period(task: &Task, dates: Dates<'_>, ledger: &PeriodLedger) -> Option<LastPeriod> {
    let last_due_ms = final_due_ms_within_search_budget(&dates, latest_possible_end_ms(task))?;
    let last = dates.period_at(last_due_ms);

    // The next period may come after some days off.
    let next = (last + 1..last + PERIODS_SEARCHED).find(|index| dates.is_in_calendar(*index))?;

    Some(LastPeriod {
        label: ledger.unit.label(last),
        next_label: ledger.unit.label(next),
        later_end: later_end_to_include(task, dates, next),
    })
}

/// The time up to which to search for the end of the task's schedule: its `end_at`, or else ten years after its
/// creation. Even without `end_at`, a cron expression that names a year runs out.
fn latest_possible_end_ms(task: &Task) -> u64 {
    const TEN_YEARS_MS: u64 = 10 * 366 * 86_400_000;

    task.definition.bounds.end_ms.unwrap_or(task.created_ms + TEN_YEARS_MS)
}

/// Computes an `end_at` with which the task would still run the period `index`. `None` if the schedule has no due time
/// for that period, however late it ends.
fn later_end_to_include(task: &Task, mut dates: Dates<'_>, index: u32) -> Option<LaterEnd> {
    const ONE_SECOND_MS: u64 = 1_000;

    // Remove the end from this copy of the schedule, to find out when the period would be due.
    let timetable = dates.timetable.as_mut()?;
    timetable.end_ms = u64::MAX;
    let due_ms = dates.scheduled_due_ms(index)?;

    // Suggest an end just after the run's latest possible start.
    let latest_start_ms = due_ms + task.definition.bounds.jitter_ms;
    let end_at = Timestamp::from_millis(latest_start_ms + ONE_SECOND_MS);

    // Suppose that `end_at` is Tuesday 01:00, and Monday's period is due on Tuesday at 03:00. Monday lies wholly before
    // `end_at`, so it needs a run. Unless `end_at` is moved, it gets none and counts as missed.
    let period_end_ms = dates.end_ms(index);
    // This is the current `end_at`, if the task has one.
    let current_schedule_end_ms = latest_possible_end_ms(task);
    let is_missed_otherwise = period_end_ms <= current_schedule_end_ms;
    Some(LaterEnd {
        end_at,
        is_missed_otherwise,
    })
}

/// Returns a note that names the last period that will run, and says how to include one more.
fn last_period_note(task: &Task, last: &LastPeriod) -> String {
    let LastPeriod { label, next_label, .. } = last;

    // `later_end` suggests an `end_at` that includes the next period. It is `None` if no `end_at` would.
    let Some(later_end) = &last.later_end else {
        return format!("The last period that will run is {label}. To include {next_label}, extend the schedule.");
    };

    let has_max_runs = task.definition.bounds.runs_max != 0;
    let caveat = if has_max_runs {
        ", unless `max_runs` ends the task earlier"
    } else {
        ""
    };

    let end_at = later_end.end_at;
    let mut note =
        format!("The last period that will run is {label}{caveat}. To include {next_label}, set `end_at` to {end_at}.");

    // A period that is over by the current `end_at` needs a run, even if its due time comes after `end_at`.
    if later_end.is_missed_otherwise {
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
