//! Computes a *review*: the ledger changes that need time zone data, which replicas therefore leave to the leader.
//! Pending requests are in [`super::ledger::Upkeep`].

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage, unsent};
use crate::op::period::Review;
use crate::reason::Reason;
use crate::task::{Outcome, TaskState};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

/// Computes which periods are skipped or put in doubt when a task that was deleted or had lost its `period` takes its
/// old period ledger back into use. Also applies these changes to `ledger`, so pass a copy.
pub(super) fn of_continuation(dates: &Dates<'_>, ledger: &mut PeriodLedger, now_ms: u64) -> Review {
    let mut review = Review::default();
    let Some(upkeep) = ledger.upkeep.clone().filter(|upkeep| upkeep.review_ms.is_some()) else {
        return review;
    };
    for index in upkeep.skipped {
        if ledger.mark(index) == Mark::Unopened && dates.owes(ledger, index) {
            ledger.set(index, Mark::Resolved);
            review.skipped.push(index);
        }
    }
    for index in upkeep.plain_runs_ms.iter().flat_map(|series| dates.reached_by(*series)) {
        let is_known = review.in_doubt.last().is_some_and(|last| last.run.index >= index);
        if is_known || ledger.is_closed(index) || (ledger.mark(index) == Mark::Unopened && !dates.owes(ledger, index)) {
            continue;
        }
        let note = "The task ran without `period` when this was due, so check whether the work is done.";
        match fail(dates, ledger, index, (Reason::Unknown, note.to_owned()), now_ms) {
            Some(entry) => review.in_doubt.push(entry),
            None => review.opened.missed.push(index),
        }
    }
    review
}

/// Computes all changes to a task's period ledger that are pending after an edit, a resume, a calendar change or the
/// end of the schedule. Returns `None` if there are none, or if the ledger is still in the format of release 0.3.0.
pub(super) fn full_review(dates: &Dates<'_>, ledger: &PeriodLedger, state: &TaskState, now_ms: u64) -> Option<Review> {
    let (upkeep, late) = (ledger.upkeep.as_ref()?, dates.overlooked(ledger).collect::<Vec<_>>());
    let has_ended = state.ledger_end_ms().is_some_and(|end_ms| end_ms <= now_ms);
    if upkeep.review_ms.is_none() && !has_ended && late.is_empty() {
        return None;
    }
    let ledger = &mut ledger.clone();
    let mut review = Review {
        has_ended,
        ..of_continuation(dates, ledger, now_ms)
    };
    for index in late {
        if let Some(covering) = ledger.covering(index).filter(|_| ledger.mark(index) == Mark::Unopened) {
            let note = format!(
                "Period {} has already covered the hours of this date.",
                ledger.unit.label(covering)
            );
            match fail(dates, ledger, index, (Reason::Missed, note), now_ms) {
                Some(entry) => review.late_workdays.push(entry),
                None => review.opened.missed.push(index),
            }
        }
    }
    // Create runs for past periods here only if the next due time is still in the future; a due time that has come
    // creates them itself. If a client has postponed the next run, include only the periods before its original due
    // time.
    let starts = upkeep.starts_passed && state.pause.is_none() && state.next_due_ms > Some(now_ms);
    let until_ms = state
        .moved_from_ms
        .checked_sub(1)
        .map_or(now_ms, |before_ms| before_ms.min(now_ms));
    let due_ms = starts.then(|| dates.last_owed(ledger, until_ms)).flatten();
    let without_room = std::mem::replace(
        &mut review.opened,
        dates.opened(ledger, due_ms, dates.rule.catch_up.into()),
    )
    .missed;
    review.opened.missed.extend(
        without_room
            .into_iter()
            .chain(dates.cut_off(ledger, state, now_ms).filter(|_| has_ended)),
    );
    Some(review)
}

/// Marks a period as failed without an attempt, and returns its entry. If the ledger has no room for the entry, marks
/// the period as missed and returns `None`.
fn fail(
    dates: &Dates<'_>,
    ledger: &mut PeriodLedger,
    index: u32,
    (reason, note): (Reason, String),
    now_ms: u64,
) -> Option<Entry> {
    let known = ledger.entries.get(&index).cloned();
    if known.is_none() && ledger.entries.len() >= PERIODS_UNFINISHED_MAX {
        ledger.set(index, Mark::Missed);
        return None;
    }
    let mut entry = known.unwrap_or_else(|| dates.entry(ledger, index, now_ms));
    let outcome = Outcome {
        has_reported_doubt: reason == Reason::Unknown,
        ..unsent(entry.run, reason, now_ms)
    };
    (entry.stage, entry.note) = (Stage::Failed(outcome), note);
    ledger.insert(entry.clone());
    Some(entry)
}
