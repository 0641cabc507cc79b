//! Computes a *review*: the ledger changes that need time zone data, which replicas therefore leave to the leader.
//! Pending requests are in [`super::ledger::LedgerMetadata`].

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage, failure_without_attempt};
use crate::op::period::{DuePeriods, Review};
use crate::reason::Reason;
use crate::task::{Outcome, TaskState};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

/// Computes the changes (a *review*) that an old period ledger needs when its task is re-created or gets its `period`
/// back. Some periods are skipped, and others are put in doubt, because their work may be done.
///
/// Also applies these changes to `ledger`, so pass a copy.
pub(super) fn review_reactivation(dates: &Dates<'_>, ledger: &mut PeriodLedger, now_ms: u64) -> Review {
    let mut review = Review::default();

    // Every reactivation sets `review_requested_ms`, which stays set until it has been handled.
    let metadata = match &ledger.metadata {
        Some(metadata) if metadata.review_requested_ms.is_some() => metadata.clone(),
        _ => return review,
    };

    // The periods before the new definition's `period.first` count as resolved.
    for index in metadata.skipped_periods {
        if dates.needs_first_run(ledger, index) {
            ledger.set(index, Mark::Resolved);
            review.skipped.push(index);
        }
    }

    // Runs that the task made without `period` may have done the work of the periods of their due times.
    for (first_ms, last_ms) in metadata.runs_without_period_ms {
        for index in dates.periods_processed_between(first_ms, last_ms) {
            // Two series of runs can reach the same period.
            let is_listed = review.in_doubt.last().is_some_and(|last| last.run.index >= index);
            let is_day_off_without_run = || !dates.has_or_needs_run(ledger, index);
            if is_listed || ledger.is_closed(index) || is_day_off_without_run() {
                continue;
            }

            let note = "The task ran without `period` when this was due, so check whether the work is done.";
            match mark_failed(dates, ledger, index, Reason::Unknown, note.to_owned(), now_ms) {
                Some(entry) => review.in_doubt.push(entry),
                // The ledger has no room for another failed period, so this one was marked as missed.
                None => review.due_periods.missed.push(index),
            }
        }
    }

    review
}

/// Computes all changes to a task's period ledger that are pending after an edit, a resume, a calendar change or the
/// end of the schedule. Returns `None` if there are none, or if the ledger is still in the format of release 0.3.0.
pub(super) fn full_review(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> Option<Review> {
    let metadata = ledger.metadata.as_ref()?;
    let late_workdays: Vec<u32> = dates.workdays_added_too_late(ledger).collect();
    let has_ended = state.ledger_end_ms().is_some_and(|end_ms| end_ms <= now_ms);
    if metadata.review_requested_ms.is_none() && !has_ended && late_workdays.is_empty() {
        return None;
    }

    // Each step changes a copy of the ledger, so that later steps see its result.
    let mut ledger = ledger.clone();

    // A task that was re-created, or got its `period` back, may skip periods or may have run some unrecorded.
    let mut review = review_reactivation(dates, &mut ledger, now_ms);
    review.has_ended = has_ended;

    // These are past days off that the calendar has turned into workdays after the task had moved on.
    for index in late_workdays {
        add_late_workday(&mut review, dates, &mut ledger, index, now_ms);
    }

    // So far, `due_periods` holds only periods marked as missed. Keep those when the catch-up replaces it.
    let mut missed_so_far = review.due_periods.missed;
    review.due_periods = periods_to_catch_up(dates, &ledger, state, now_ms);
    review.due_periods.missed.append(&mut missed_so_far);

    if has_ended {
        review
            .due_periods
            .missed
            .extend(dates.periods_cut_off_by_end(&ledger, state, now_ms));
    }

    Some(review)
}

/// The periods that a review starts or misses. After a resume or a schedule change, those of past due times start at
/// once.
fn periods_to_catch_up(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> DuePeriods {
    let due_ms = match &ledger.metadata {
        Some(metadata) if metadata.catches_up_at_once => catch_up_due_ms(dates, ledger, state, now_ms),
        _ => None,
    };

    dates.due_periods(ledger, due_ms, dates.rule.catch_up.into())
}

/// Records a past day off that has become a workday as missed, with a note that names the period which covered its
/// hours. Does nothing if no period did.
fn add_late_workday(review: &mut Review, dates: &Dates<'_>, ledger: &mut PeriodLedger, index: u32, now_ms: u64) {
    if ledger.mark(index) != Mark::Unopened {
        return;
    }
    let Some(covering) = ledger.covering(index) else { return };

    let label = ledger.unit.label(covering);
    let note = format!("Period {label} has already covered the hours of this date.");
    match mark_failed(dates, ledger, index, Reason::Missed, note, now_ms) {
        Some(entry) => review.late_workdays.push(entry),
        None => review.due_periods.missed.push(index),
    }
}

/// The latest past due time whose periods a review should open after a resume or a schedule change.
fn catch_up_due_ms(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> Option<u64> {
    // A due time that has come opens the past periods itself.
    if state.pause.is_some() || state.next_due_ms? <= now_ms {
        return None;
    }

    // If a client has postponed the next run, include only the periods before its original due time.
    let until_ms = match state.moved_from_ms {
        0 => now_ms,
        original_ms => now_ms.min(original_ms - 1),
    };
    dates.latest_due_ms_in_lifetime(ledger, until_ms)
}

/// Marks a period as failed without an attempt, and returns its entry. If the ledger has no room for the entry, marks
/// the period as missed and returns `None`.
fn mark_failed(
    dates: &Dates<'_>,
    ledger: &mut PeriodLedger,
    index: u32,
    reason: Reason,
    note: String,
    now_ms: u64,
) -> Option<Entry> {
    let existing = ledger.entries.get(&index).cloned();
    if existing.is_none() && ledger.entries.len() >= PERIODS_UNFINISHED_MAX {
        ledger.set(index, Mark::Missed);
        return None;
    }

    let mut entry = existing.unwrap_or_else(|| dates.new_entry(ledger, index, now_ms));
    entry.note = note;

    // With an unknown result, the work may be done. The flag keeps the period from being retried unchecked.
    entry.stage = Stage::Failed(Outcome {
        has_reported_doubt: reason == Reason::Unknown,
        ..failure_without_attempt(entry.run, reason, now_ms)
    });

    ledger.insert(entry.clone());
    Some(entry)
}
