//! Computes a *review*: the ledger changes that need time zone data, which replicas therefore leave to the leader.
//! Pending requests are in [`super::ledger::LedgerMetadata`].

use std::ops::Range;

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage, failure_without_attempt};
use crate::op::period::{DuePeriods, Review};
use crate::reason::Reason;
use crate::task::{Outcome, TaskState};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

/// Updates `ledger` for a task that resumes it after being re-created or getting its `period` back, and returns the
/// changes made. Does nothing if the leader has handled that already.
///
/// The caller passes a copy of the ledger. The stored one changes only when the returned [`Review`] is committed.
pub(super) fn update_reused_ledger(dates: &Dates<'_>, ledger: &mut PeriodLedger, now_ms: u64) -> Review {
    let mut review = Review::default();

    let metadata = match &ledger.metadata {
        Some(metadata) if metadata.review_requested_ms.is_some() => metadata.clone(),
        _ => return review,
    };

    review.skipped = resolve_skipped_periods(dates, ledger, metadata.skipped_periods);

    // Runs that the task made without `period` may have done the work of some periods.
    for (first_due_ms, last_due_ms) in metadata.runs_without_period_ms {
        for index in dates.periods_processed_between(first_due_ms, last_due_ms) {
            put_in_doubt_unless_done(&mut review, dates, ledger, index, now_ms);
        }
    }

    review
}

/// Marks the periods that the task's new `period.first` skips as resolved, and returns them. Leaves out days off, and
/// periods that the ledger has recorded already.
fn resolve_skipped_periods(dates: &Dates<'_>, ledger: &mut PeriodLedger, skipped: Range<u32>) -> Vec<u32> {
    let mut resolved = Vec::new();
    for index in skipped {
        if dates.needs_first_run(ledger, index) {
            ledger.set(index, Mark::Resolved);
            resolved.push(index);
        }
    }
    resolved
}

/// Marks the period `index` as possibly done (in doubt), in both `ledger` and `review`. Does nothing for a period that
/// is known to be done, or for a day off.
fn put_in_doubt_unless_done(
    review: &mut Review,
    dates: &Dates<'_>,
    ledger: &mut PeriodLedger,
    index: u32,
    now_ms: u64,
) {
    // The caller passes ascending ranges of periods, which can overlap.
    let is_already_listed = review.in_doubt.last().is_some_and(|last| last.run.index >= index);
    if is_already_listed || ledger.is_closed(index) || !dates.has_or_needs_run(ledger, index) {
        return;
    }

    let note = "The task ran without `period` when this was due, so check whether the work is done.";
    match mark_failed_or_missed(dates, ledger, index, Reason::Unknown, note.to_owned(), now_ms) {
        Some(failed) => review.in_doubt.push(failed),
        None => review.due_periods.missed.push(index),
    }
}

/// Computes the changes that a task's period ledger needs after an edit, a resume, a calendar change or the end of the
/// schedule. Returns `None` if none of these is pending, or if the ledger is still in the format of release 0.3.0.
pub(super) fn pending_review(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    now_ms: u64,
) -> Option<Review> {
    let is_requested = ledger.metadata.as_ref()?.review_requested_ms.is_some();
    let late_workdays: Vec<u32> = dates.workdays_added_too_late(ledger).collect();
    let has_schedule_ended = state.ledger_end_ms().is_some_and(|end_ms| end_ms <= now_ms);
    if !is_requested && !has_schedule_ended && late_workdays.is_empty() {
        return None;
    }

    // Each step changes a copy of the ledger, so that later steps see its result.
    let mut ledger = ledger.clone();
    let mut review = update_reused_ledger(dates, &mut ledger, now_ms);
    for index in late_workdays {
        add_late_workday(&mut review, dates, &mut ledger, index, now_ms);
    }

    // Combine the periods of past due times with those that the steps above have marked as missed.
    let mut due_periods = periods_to_catch_up(dates, &ledger, state, now_ms);
    due_periods.missed.append(&mut review.due_periods.missed);
    if has_schedule_ended {
        due_periods
            .missed
            .extend(dates.periods_cut_off_by_end(&ledger, state, now_ms));
    }

    review.due_periods = due_periods;
    review.has_ended = has_schedule_ended;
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
    if ledger.is_recorded(index) {
        return;
    }
    let Some(covering) = ledger.business_day_covering(index) else {
        return;
    };

    let label = ledger.unit.label(covering);
    let note = format!("Period {label} has already covered the hours of this date.");
    match mark_failed_or_missed(dates, ledger, index, Reason::Missed, note, now_ms) {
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
    dates.latest_due_ms_since_ledger_began(ledger, until_ms)
}

/// Marks the period `index` as failed without an attempt, and returns its entry.
///
/// A failed period needs an entry in the ledger, but a missed one does not. If the ledger is full, the period is
/// therefore marked as missed, and the result is `None`.
fn mark_failed_or_missed(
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

    // If the work may be done already, the period must not be retried until someone has checked.
    let may_be_done = reason == Reason::Unknown;
    entry.stage = Stage::Failed(Outcome {
        has_reported_doubt: may_be_done,
        ..failure_without_attempt(entry.run, reason, now_ms)
    });

    ledger.insert(entry.clone());
    Some(entry)
}
