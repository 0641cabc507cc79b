//! Computes a *review*: the ledger changes that need time zone data, which replicas therefore leave to the leader.
//! Pending requests are in [`super::ledger::LedgerMetadata`].

use std::ops::Range;

use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{Entry, Mark, PeriodLedger, Stage, failure_without_attempt};
use crate::op::period::{DuePeriods, Review};
use crate::reason::Reason;
use crate::task::{Outcome, TaskState};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

/// Updates an old `ledger` whose task was just re-created or got its `period` back, and returns a list of the changes
/// made. Does nothing if the leader has handled that already.
///
/// The caller passes a copy of the ledger. The stored one changes only when the returned list is committed.
pub(super) fn update_reused_ledger(dates: &Dates<'_>, ledger: &mut PeriodLedger, now_ms: u64) -> Review {
    let mut editor = LedgerEditor::new(dates, ledger, now_ms);
    editor.reconcile_if_back_in_use();
    editor.changes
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

/// Reviews a task's period ledger after an edit, a resume, a calendar change or the end of the schedule, and returns
/// the changes that it needs. `None` if none of these events is pending.
pub(super) fn pending_review(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    now_ms: u64,
) -> Option<Review> {
    // A ledger that is not upgraded has no metadata, and gets no reviews.
    let metadata = ledger.metadata.as_ref()?;

    let was_edited_or_resumed = metadata.review_requested_ms.is_some();
    // A calendar change can make a date a workday after the schedule has passed it as a day off.
    let days_off_turned_into_workdays: Vec<u32> = dates.workdays_added_too_late(ledger).collect();
    let has_schedule_ended = state.ledger_end_ms().is_some_and(|end_ms| end_ms <= now_ms);
    if !was_edited_or_resumed && !has_schedule_ended && days_off_turned_into_workdays.is_empty() {
        return None;
    }

    // Edit a copy. The stored ledger changes only when the list of changes is committed.
    let mut copy = ledger.clone();
    let mut editor = LedgerEditor::new(dates, &mut copy, now_ms);
    // If the task has just taken over an old ledger, account for the time in which that was unused.
    editor.reconcile_if_back_in_use();
    for index in days_off_turned_into_workdays {
        editor.mark_new_workday_missed(index);
    }
    editor.add_periods_of_past_due_times(state);
    if has_schedule_ended {
        editor.record_end_of_schedule(state);
    }

    Some(editor.changes)
}

/// Builds a list of changes to a task's period ledger. It works on a copy of the ledger, so that later steps see the
/// results of earlier ones.
struct LedgerEditor<'a> {
    dates: &'a Dates<'a>,
    ledger: &'a mut PeriodLedger,
    changes: Review,
    now_ms: u64,
}

impl<'a> LedgerEditor<'a> {
    fn new(dates: &'a Dates<'a>, ledger: &'a mut PeriodLedger, now_ms: u64) -> Self {
        Self {
            dates,
            ledger,
            changes: Review::default(),
            now_ms,
        }
    }

    /// Accounts for the time in which a ledger was unused, after its task was re-created or got its `period` setting
    /// back.
    fn reconcile_if_back_in_use(&mut self) {
        // Taking a ledger back into use sets `review_requested_ms`, and so does a resume or a schedule change. Getting
        // here again is harmless, because committing a review records the skipped periods and empties
        // `runs_without_period_ms`.
        let metadata = match &self.ledger.metadata {
            Some(metadata) if metadata.review_requested_ms.is_some() => metadata.clone(),
            _ => return,
        };

        // If the ledger stopped at 1 March and the new definition starts on 5 March, mark the days between as skipped.
        self.changes.skipped = resolve_skipped_periods(self.dates, self.ledger, metadata.skipped_periods);

        // The task may have kept running without its `period` setting. The periods of those runs may be done already,
        // so mark them as in doubt, which keeps them from running automatically.
        let time_ranges_of_runs = metadata.runs_without_period_ms;
        for (first_due_ms, last_due_ms) in time_ranges_of_runs {
            for index in self.dates.periods_processed_between(first_due_ms, last_due_ms) {
                self.put_in_doubt_unless_done(index);
            }
        }
    }

    /// Marks the period `index` as possibly done (in doubt), because the task ran at that time without its `period`
    /// setting. It then runs only if a client names it. Does nothing for a period known to be done, or for a day off.
    fn put_in_doubt_unless_done(&mut self, index: u32) {
        // Indexes arrive in ascending ranges that can overlap, such as 1, 2, 3, 2, 3, 4. Skip the repeats.
        let is_already_listed = self.changes.in_doubt.last().is_some_and(|last| last.run.index >= index);
        if is_already_listed || self.ledger.is_closed(index) {
            return;
        }

        let is_day_off = !self.dates.has_or_needs_run(self.ledger, index);
        if is_day_off {
            return;
        }

        if self.has_room_for_entry(index) {
            let note = "The task ran without `period` when this was due, so check whether the work is done.";
            // `insert_failed_entry` treats the reason `Unknown` as "in doubt".
            let entry = self.insert_failed_entry(index, Reason::Unknown, note.to_owned());
            self.changes.in_doubt.push(entry);
        } else {
            // The ledger is full. Record the period as missed instead, which takes no entry.
            self.mark_missed_without_entry(index);
        }
    }

    /// Marks the period `index`, a past day off that has since become a workday, as missed.
    ///
    /// For example, Saturday becomes a workday after Monday's run, whose period included the weekend. Running Saturday
    /// now could repeat that work. It is therefore marked as missed, with a note, and a person decides.
    fn mark_new_workday_missed(&mut self, index: u32) {
        // `reconcile_if_back_in_use` runs first, and may have marked the period as skipped or in doubt.
        if self.ledger.is_recorded(index) {
            return;
        }

        // If no later run has covered the date, `add_periods_of_past_due_times` deals with it.
        let Some(next_business_day) = self.ledger.business_day_covering(index) else {
            return;
        };

        if self.has_room_for_entry(index) {
            let label = self.ledger.unit.label(next_business_day);
            let note = format!("Period {label} has already covered the hours of this date.");
            let entry = self.insert_failed_entry(index, Reason::Missed, note);
            self.changes.late_workdays.push(entry);
        } else {
            // The ledger is full, so do without the note, which needs an entry.
            self.mark_missed_without_entry(index);
        }
    }

    /// Adds the periods that start or are missed because their due times have passed, as during a pause.
    fn add_periods_of_past_due_times(&mut self, state: &TaskState) {
        let mut due_periods = periods_to_catch_up(self.dates, self.ledger, state, self.now_ms);

        // Keep the periods that earlier steps have marked as missed.
        due_periods.missed.append(&mut self.changes.due_periods.missed);
        self.changes.due_periods = due_periods;
    }

    /// Records that the schedule has ended, and lists the periods that it can no longer run as missed.
    fn record_end_of_schedule(&mut self, state: &TaskState) {
        let cut_off = self.dates.periods_cut_off_by_end(self.ledger, state, self.now_ms);
        self.changes.due_periods.missed.extend(cut_off);
        self.changes.has_ended = true;
    }

    /// Whether the period `index` has an entry in the ledger already, or can get one within the limit.
    fn has_room_for_entry(&self, index: u32) -> bool {
        let entries = &self.ledger.entries;
        entries.contains_key(&index) || entries.len() < PERIODS_UNFINISHED_MAX
    }

    fn mark_missed_without_entry(&mut self, index: u32) {
        self.ledger.set(index, Mark::Missed);
        self.changes.due_periods.missed.push(index);
    }

    /// Stores the period `index` in the ledger as failed without an attempt, and returns a copy of its entry.
    fn insert_failed_entry(&mut self, index: u32, reason: Reason, note: String) -> Entry {
        let mut entry = match self.ledger.entries.get(&index) {
            Some(existing) => existing.clone(),
            None => self.dates.new_entry(self.ledger, index, self.now_ms),
        };
        entry.note = note;

        // `Unknown` means that the work may be done already. `has_reported_doubt` marks the period as in doubt, so that
        // it runs only if a client names it.
        let may_be_done = reason == Reason::Unknown;
        entry.stage = Stage::Failed(Outcome {
            has_reported_doubt: may_be_done,
            ..failure_without_attempt(entry.run, reason, self.now_ms)
        });

        self.ledger.insert(entry.clone());
        entry
    }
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
