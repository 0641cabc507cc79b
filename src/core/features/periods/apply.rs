//! Applies logged operations to a task's period ledger.

use xxhash_rust::xxh3::xxh3_64;

use crate::apply::fire::{conclude, skip};
use crate::apply::write::{answered, is_done};
use crate::apply::{Batch, Tally, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::periods::advance::{advance, resolve};
use crate::features::periods::ledger::{
    ClosedPeriod, DETAIL_ROWS, Entry, Mark, Parents, PeriodLedger, RestoredLedgers, Stage, unsent,
};
use crate::op::period::{Change, Opened, PeriodOp, Review, Tick};
use crate::op::tracking::TrackingOp;
use crate::op::{Op, Reply, Stamp};
use crate::reason::Reason;
use crate::task::{FireKey, Outcome, PeriodRun, TaskState};
use xcron_types::failures::ResolvedBy;
use xcron_types::id::TaskKey;
use xcron_types::limits::ANSWERED_KEPT;

impl<V: View> Batch<'_, V> {
    /// Applies a change to a task's period ledger, unless the task has changed since the leader decided on it.
    pub(crate) fn period(&mut self, op: &PeriodOp) -> Result<Reply, V::Error> {
        let at_ms = op.stamp.at_ms;
        let generation = self.group.generation;
        let (restored_row, mut restored) = self.restored_ledgers()?;

        let (seen_revision, seen_version) = op.seen;
        let (touched, tally) = self.touch(op.key)?;
        let Some(state) = touched.live(seen_revision) else {
            return Ok(Reply::Changed);
        };
        if is_done(state, op.stamp) || !is_due_time_pending(state, &op.change) {
            return Ok(Reply::Changed);
        }
        let Some(mut ledger) = state.ledger.take_if(|ledger| ledger.version == seen_version) else {
            return Ok(Reply::Changed);
        };

        let mut closed = Vec::new();
        let mut overdue_alerts = Vec::new();
        match &op.change {
            Change::Review(review) => closed = apply_review(&mut ledger, state, review, at_ms, tally),
            Change::Open(opened, tick) => open_on_tick(&mut ledger, state, Vec::new(), opened, *tick, at_ms, tally),
            Change::OpenRanges(ranges, opened, tick) => {
                open_on_tick(&mut ledger, state, ranges.unpack(), opened, *tick, at_ms, tally);
            }
            // After a restore or an import, the old cluster may have run any period that is due.
            Change::Doubt(opened) => {
                add_periods(&mut ledger, state, opened, at_ms, tally);
                put_in_doubt(&mut ledger, state, at_ms, tally);
                ledger.epoch = restored.epoch;
                ledger.is_imported = false;
            }
            Change::Start(entries) => add_requested_periods(&mut ledger, state, entries, op.stamp, generation),
            Change::Resolve(index, note) => {
                let run = ledger.latest_round(*index);
                closed.extend(resolve(&mut ledger, *index, note, at_ms));
                // The id of a period's run depends on no due time, run number or revision.
                state.resolve(run.fire(0, 0).run(0), ResolvedBy::Person, at_ms, note);
            }
            Change::Parents(updates) => {
                for (index, parents) in updates {
                    if let Some(entry) = ledger.entries.get_mut(index) {
                        overdue_alerts.extend(update_parent_status(entry, parents));
                    }
                }
            }
        }

        ledger.version = ledger.version.wrapping_add(1);
        state.ledger = Some(ledger);
        answered(state, op.stamp);

        // The first ledger to handle a restore fixes the time until which the old cluster may have run periods.
        if matches!(op.change, Change::Doubt(_)) && restored.epoch > 0 && restored.at_ms.is_none() {
            restored.at_ms = Some(at_ms);
            self.put_row(restored_row, &restored)?;
        }

        if let Some(text) = overdue_alerts.first() {
            self.raise_overdue(op.key, text, overdue_alerts.len() as u64, at_ms)?;
        }
        self.keep_closed(op.key, closed)?;

        // Ledger maintenance may have been proposed in place of a client's write. `Reply::Changed` makes the leader
        // decide that write again, on the updated ledger.
        let is_maintenance = matches!(op.change, Change::Doubt(_) | Change::Open(_, None) | Change::Review(_));
        Ok(if is_maintenance { Reply::Changed } else { Reply::Done })
    }

    /// Updates the task's ledger (its record of which periods are done) after `op`. Called after every operation that
    /// may affect the ledger. The outcomes that `op` added to the task begin at the index `first_new_outcome`.
    pub(crate) fn advance_ledger(
        &mut self,
        key: TaskKey,
        op: &Op<'_>,
        first_new_outcome: usize,
    ) -> Result<(), V::Error> {
        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };

        let at_ms = time_of(op, state);
        request_catch_up(state, op, at_ms);

        let outcomes_before = state.outcomes.len();
        let closed = advance(state, first_new_outcome, at_ms, tally);

        // New outcomes mean that runs were cancelled. Notify the dispatcher, which may be about to send one of them.
        touched.is_cancelled |= state.outcomes.len() > outcomes_before;
        self.keep_closed(key, closed)
    }

    pub(crate) fn drop_ledger(&mut self, key: TaskKey, ledger: &PeriodLedger) -> Result<(), V::Error> {
        for index in ledger.marked().take(DETAIL_ROWS as usize) {
            self.remove_row(ClosedPeriod::row(key, index))?;
        }
        Ok(())
    }

    pub(crate) fn note_restored(&mut self, ledger: &PeriodLedger) -> Result<(), V::Error> {
        let (row, mut restored) = self.restored_ledgers()?;
        restored.epoch = restored.epoch.max(ledger.epoch + 1);
        self.put_row(row, &restored)
    }

    pub(super) fn restored_ledgers(&mut self) -> Result<(AuxKey, RestoredLedgers), V::Error> {
        let row = RestoredLedgers::key([], self.view.home());
        let restored = self.row(&row)?;
        Ok((row, restored.unwrap_or_default()))
    }

    /// Stores the details of newly closed periods, for the list of the task's periods.
    pub(super) fn keep_closed(
        &mut self,
        key: TaskKey,
        periods: impl IntoIterator<Item = ClosedPeriod>,
    ) -> Result<(), V::Error> {
        let ledger = self.state_mut(key).and_then(|state| state.any_ledger());
        let first_index = ledger.map_or(0, |ledger| ledger.first);

        for closed in periods {
            if closed.run.index < first_index {
                continue;
            }

            // The rows form a ring buffer, in which an old period must not overwrite a newer one.
            let row = ClosedPeriod::row(key, closed.run.index);
            let stored = self.row::<ClosedPeriod>(&row)?;
            if stored.is_none_or(|stored| stored.run.index <= closed.run.index) {
                self.put_row(row, &closed)?;
            }
        }

        Ok(())
    }
}

/// Whether the due time that `change` consumes is still pending and the task is not paused. Always true for a change
/// that consumes no due time.
fn is_due_time_pending(state: &TaskState, change: &Change) -> bool {
    let (Change::Open(_, Some(tick)) | Change::OpenRanges(_, _, Some(tick))) = change else {
        return true;
    };
    if state.pause.is_some() {
        return false;
    }

    if tick.advance.is_some() {
        return state.next_due_ms == Some(tick.due_ms);
    }

    // A pause or an edit has turned the due time into a stored run.
    let fire = FireKey::scheduled(tick.due_ms);
    state.live.iter().any(|live| live.fire == fire)
}

/// When `op` happened. Replicas must not read a clock, so the time comes from the operation or from the task's state.
fn time_of(op: &Op<'_>, state: &TaskState) -> u64 {
    let stamped_ms = match op {
        Op::Period(op) => op.stamp.at_ms,
        Op::Ledger(op) => op.stamp.at_ms,
        Op::Resume(resume) => resume.stamp.at_ms,
        Op::Tracking(op) => match **op {
            TrackingOp::Release { at_ms, .. } => at_ms,
            TrackingOp::Report(ref report) => report.at_ms,
            _ => 0,
        },
        _ => 0,
    };
    if stamped_ms != 0 {
        return stamped_ms;
    }

    let outcome_ms = state.outcomes.last().map_or(0, |outcome| outcome.at_ms);
    let attempt_ms = state.attempts.last().map_or(0, |attempt| attempt.at_ms);
    let write_ms = state.answered.last().map_or(0, |write| write.at_ms);
    outcome_ms.max(attempt_ms).max(write_ms)
}

/// Asks the leader to start the periods of past due times at once, instead of at the next due time, if `op` has resumed
/// the task or changed its schedule.
fn request_catch_up(state: &mut TaskState, op: &Op<'_>, at_ms: u64) {
    let Some(ledger) = &mut state.ledger else { return };
    let Some(upkeep) = &mut ledger.upkeep else { return };

    let catches_up = match op {
        Op::Resume(_) => true,
        // The edit that adds `period` waits for its first due time, as a new task does.
        Op::ChangeSchedule(..) => upkeep.revision != state.revision,
        _ => false,
    };

    if catches_up && state.pause.is_none() {
        upkeep.review_ms = Some(at_ms);
        upkeep.starts_passed = true;
        ledger.version = ledger.version.wrapping_add(1);
    }
}

/// Moves the schedule past the due times in `tick`, if any, and adds the periods that have come due to the ledger. The
/// operation carries those in `opened`, or in a compact form that the caller has decoded into `unpacked_entries`.
fn open_on_tick(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    unpacked_entries: Vec<Entry>,
    opened: &Opened,
    tick: Option<Tick>,
    at_ms: u64,
    tally: &mut Tally,
) {
    if let Some(tick) = tick {
        let has_opened = !opened.entries.is_empty() || !unpacked_entries.is_empty();
        consume_due_times(state, tick, has_opened, at_ms, tally);
    }

    for entry in unpacked_entries {
        ledger.insert(entry);
    }
    add_periods(ledger, state, opened, at_ms, tally);
}

/// Moves the schedule past the due times of `tick`. `has_opened` says whether they have given any period a run.
fn consume_due_times(state: &mut TaskState, tick: Tick, has_opened: bool, at_ms: u64, tally: &mut Tally) {
    // Count the past due times separately, because `skip` below would count one of them again.
    let mut dues_past = state.dues_past;

    if let Some((count, next_due_ms)) = tick.advance {
        dues_past += count;
        state.next_due_ms = next_due_ms;
        // The calendar may have changed since the leader computed the next due time, so have that time checked again.
        state.calendar_ms = state.calendar_ms.min(tick.due_ms.saturating_sub(1));
        state.forget_move();
    } else {
        // A pause or an edit has stored this due time as a run, so the schedule is past it already.
        state.live.retain(|live| live.fire != FireKey::scheduled(tick.due_ms));
    }

    // A due time that opens no period is recorded as skipped, and does not count towards `max_runs`.
    let skipped_count = u64::from(!has_opened);
    skip(state, tick.due_ms, skipped_count, Reason::NothingDue, at_ms, tally);
    state.dues_past = dues_past;
    state.begun += u64::from(has_opened);
}

/// Adds the new and the missed periods of `opened` to the ledger. The missed ones are reported as one failure.
fn add_periods(ledger: &mut PeriodLedger, state: &mut TaskState, opened: &Opened, at_ms: u64, tally: &mut Tally) {
    for entry in &opened.entries {
        ledger.insert(entry.clone());
    }
    for index in &opened.missed {
        ledger.set(*index, Mark::Missed);
    }

    if let Some((next, end_ms)) = opened.reached {
        ledger.next = next;
        ledger.end_ms = end_ms;
    }

    if let Some(oldest) = opened.missed.first() {
        ledger.missed_ms = at_ms;
        let failure = unsent(ledger.first_round(*oldest), Reason::Missed, at_ms);
        record_failure(state, failure, opened.missed.len(), tally);
    }
}

/// Applies a review (the period changes that the leader computed after an edit, a resume, a calendar change or the end
/// of the schedule) to the task's period ledger. Returns the periods that it closed as skipped.
fn apply_review(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    review: &Review,
    at_ms: u64,
    tally: &mut Tally,
) -> Vec<ClosedPeriod> {
    for entry in review.in_doubt.iter().chain(&review.late_workdays) {
        ledger.insert(entry.clone());
    }
    if let Some(oldest) = review.in_doubt.iter().find_map(Entry::failure) {
        record_failure(state, oldest, review.in_doubt.len(), tally);
    }

    // Each past date that was turned into a workday gets its own alert, because the alert names the period that already
    // covered that date.
    for missed in review.late_workdays.iter().filter_map(Entry::failure) {
        record_failure(state, missed, 1, tally);
    }

    add_periods(ledger, state, &review.opened, at_ms, tally);

    // Clear the request for ledger maintenance, unless the ledger was just imported. The pending request keeps an
    // imported task from finishing before the periods that the exporting cluster may have run are marked as in doubt.
    let upkeep = ledger.upkeep.get_or_insert_default();
    if !ledger.is_imported {
        upkeep.review_ms = None;
    }
    if review.has_ended {
        upkeep.end = None;
    }
    upkeep.starts_passed = false;
    upkeep.plain_runs_ms = Vec::new();

    let mut closed = Vec::new();
    for index in &review.skipped {
        closed.extend(resolve(ledger, *index, "Skipped by a later `first`.", at_ms));
    }
    closed
}

/// Records a single outcome for `count` failed periods starting with `oldest`, so that they raise only one alert.
fn record_failure(state: &mut TaskState, oldest: Outcome, count: usize, tally: &mut Tally) {
    let outcome = Outcome {
        count: count as u64,
        revision: state.revision,
        ..oldest
    };
    conclude(state, outcome, tally);
}

/// Stops every unfinished period after a restore or an import, because the old cluster may have run it.
///
/// Each becomes a failure that is *in doubt*, which runs again only if a client names it.
fn put_in_doubt(ledger: &mut PeriodLedger, state: &mut TaskState, at_ms: u64, tally: &mut Tally) {
    let period_runs: Vec<_> = state
        .live
        .extract_if(.., |live| live.fire.trigger.period().is_some())
        .collect();
    for live in period_runs {
        // Treat the job as lost rather than cancelled: it may still be running, and a late success still counts.
        state.end_job(live.fire, live.attempts, Reason::HeartbeatLost);
    }

    for entry in ledger.entries.values_mut() {
        entry.stage = Stage::Failed(unsent(entry.run, Reason::Restored, at_ms));
    }

    if let Some(oldest) = ledger.entries.values().find_map(Entry::failure) {
        record_failure(state, oldest, ledger.entries.len(), tally);
    }
}

/// Adds the periods that a client has asked to run. A period that was already done begins a new round, which gives its
/// run a new `webhook-id`.
fn add_requested_periods(
    ledger: &mut PeriodLedger,
    state: &mut TaskState,
    entries: &[Entry],
    stamp: Stamp,
    generation: u64,
) {
    for mut entry in entries.iter().cloned() {
        if ledger.is_closed(entry.run.index) {
            entry.run.round = new_round([generation, ledger.version.into(), stamp.at_ms]);
        }
        ledger.insert(entry);
    }

    state.note_started_period(stamp, entries.first().map(|entry| entry.run));
}

impl TaskState {
    /// Remembers which period a request has started, so that its response can identify the run.
    pub(crate) fn note_started_period(&mut self, stamp: Stamp, run: Option<PeriodRun>) {
        self.tracking.edit(|tracked| {
            let all = &mut tracked.manual_runs;
            all.extend(run.map(|run| (stamp.request, run.index)));
            all.drain(..all.len().saturating_sub(ANSWERED_KEPT));
        });
    }
}

/// Derives a non-zero round number, which tells a deliberate rerun of a finished period from its first run (round 0).
/// The number is a hash, because a counter would repeat earlier values after a restore.
pub(super) fn new_round(parts: [u64; 3]) -> u32 {
    u32::try_from(xxh3_64(parts.map(u64::to_be_bytes).as_flattened()) >> 32)
        .unwrap_or(0)
        .max(1)
}

/// Stores whether the parent tasks (those listed in `needs`) still block a waiting period. Returns the text of an alert
/// if the wait has just become overdue.
fn update_parent_status(entry: &mut Entry, parents: &Parents) -> Option<String> {
    let was_overdue = matches!(entry.stage, Stage::Waiting(Parents::Unmet { is_overdue: true, .. }));
    entry.stage = Stage::Waiting(parents.clone());

    let Parents::Unmet {
        task,
        unmet,
        is_overdue,
    } = parents
    else {
        return None;
    };
    if was_overdue || !is_overdue {
        return None;
    }

    let awaited = match &unmet.period {
        Some(period) => format!("period {period} of {task}"),
        None => format!("{task}, which is deleted, is unreachable or has no period"),
    };
    Some(format!("Period {} is still waiting for {awaited}.", entry.run.label()))
}
