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
    pub(crate) fn period(&mut self, op: &PeriodOp) -> Result<Reply, V::Error> {
        let (key, at_ms) = (op.key, op.stamp.at_ms);
        let (row, mut restored) = self.restored_ledgers()?;
        let generation = self.group.generation;
        let (touched, tally) = self.touch(key)?;
        let Some(state) = touched
            .live(op.seen.0)
            .filter(|state| !is_done(state, op.stamp) && has_tick(state, &op.change))
        else {
            return Ok(Reply::Changed);
        };
        let Some(mut ledger) = state.ledger.take_if(|ledger| ledger.version == op.seen.1) else {
            return Ok(Reply::Changed);
        };
        let (mut closed, mut overdue) = (Vec::new(), Vec::new());
        match &op.change {
            Change::Review(review) => closed = apply_review(&mut ledger, state, review, at_ms, tally),
            Change::Open(opened, tick) | Change::OpenRanges(_, opened, tick) => {
                let packed = if let Change::OpenRanges(ranges, ..) = &op.change {
                    ranges.unpack()
                } else {
                    Vec::new()
                };
                if let Some(tick) = tick {
                    consume_due_times(
                        state,
                        *tick,
                        !opened.entries.is_empty() || !packed.is_empty(),
                        at_ms,
                        tally,
                    );
                }
                for entry in packed {
                    ledger.insert(entry);
                }
                open(&mut ledger, state, opened, at_ms, tally);
            }
            Change::Doubt(opened) => {
                open(&mut ledger, state, opened, at_ms, tally);
                put_in_doubt(&mut ledger, state, at_ms, tally);
                (ledger.epoch, ledger.is_imported) = (restored.epoch, false);
            }
            Change::Start(entries) => start(&mut ledger, state, entries, (op.stamp, generation)),
            Change::Resolve(index, note) => {
                let run = ledger.latest_round(*index);
                closed.extend(resolve(&mut ledger, *index, note, at_ms));
                state.resolve(run.fire(0, 0).run(0), ResolvedBy::Person, at_ms, note);
            }
            Change::Parents(all) => overdue.extend(
                all.iter()
                    .filter_map(|(index, parents)| update_parent_status(ledger.entries.get_mut(index)?, parents)),
            ),
        }
        ledger.version = ledger.version.wrapping_add(1);
        state.ledger = Some(ledger);
        answered(state, op.stamp);
        if matches!(op.change, Change::Doubt(_)) && restored.epoch > 0 && restored.at_ms.is_none() {
            restored.at_ms = Some(at_ms);
            self.put_row(row, &restored)?;
        }
        if let Some(text) = overdue.first() {
            self.raise_overdue(key, text, overdue.len() as u64, at_ms)?;
        }
        self.keep_closed(key, closed)?;
        // Ledger maintenance (the three changes matched below) may have been proposed in place of a client's write.
        // `Reply::Changed` makes the leader decide that write again, on the updated ledger.
        let is_review = matches!(op.change, Change::Doubt(_) | Change::Open(_, None) | Change::Review(_));
        Ok(if is_review { Reply::Changed } else { Reply::Done })
    }

    /// Updates the task's ledger (its record of which periods are done) after `op`. Called after every operation that
    /// may affect the ledger. `first` is the index in the task's `outcomes` of the first outcome that `op` added.
    pub(crate) fn advance_ledger(&mut self, key: TaskKey, op: &Op<'_>, first: usize) -> Result<(), V::Error> {
        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };
        let own_ms = match op {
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
        let latest = [
            state.outcomes.last().map(|last| last.at_ms),
            state.attempts.last().map(|last| last.at_ms),
            state.answered.last().map(|last| last.at_ms),
        ];
        let at_ms = if own_ms == 0 {
            latest.into_iter().flatten().max().unwrap_or(0)
        } else {
            own_ms
        };
        if let Some(ledger) = &mut state.ledger && let Some(upkeep) = &mut ledger.upkeep
    // A resume or a schedule change opens past periods at once. The exception is the edit that adds `period`, which
    // waits for its first due time as a new task does.
    && (matches!(op, Op::Resume(_)) || (matches!(op, Op::ChangeSchedule(..)) && upkeep.revision != state.revision))
    && state.pause.is_none()
        {
            (upkeep.review_ms, upkeep.starts_passed) = (Some(at_ms), true);
            ledger.version = ledger.version.wrapping_add(1);
        }
        let outcomes = state.outcomes.len();
        let closed = advance(state, first, at_ms, tally);
        // New outcomes mean that runs were cancelled. Notify the dispatcher, which may be about to send one of them.
        touched.is_cancelled |= state.outcomes.len() > outcomes;
        self.keep_closed(key, closed)
    }

    pub(crate) fn drop_ledger(&mut self, key: TaskKey, ledger: &PeriodLedger) -> Result<(), V::Error> {
        ledger
            .marked()
            .take(DETAIL_ROWS as usize)
            .try_for_each(|index| self.remove_row(ClosedPeriod::row(key, index)).map(drop))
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

    pub(super) fn keep_closed(
        &mut self,
        key: TaskKey,
        all: impl IntoIterator<Item = ClosedPeriod>,
    ) -> Result<(), V::Error> {
        let first = self
            .state_mut(key)
            .and_then(|state| state.any_ledger())
            .map_or(0, |ledger| ledger.first);
        for closed in all.into_iter().filter(|closed| closed.run.index >= first) {
            let row = ClosedPeriod::row(key, closed.run.index);
            if self
                .row::<ClosedPeriod>(&row)?
                .is_none_or(|old| old.run.index <= closed.run.index)
            {
                self.put_row(row, &closed)?;
            }
        }
        Ok(())
    }
}

/// Whether the due time that `change` consumes is still pending and the task is not paused. Always true for a change
/// that consumes no due time.
fn has_tick(state: &TaskState, change: &Change) -> bool {
    let (Change::Open(_, Some(Tick { due_ms, advance })) | Change::OpenRanges(_, _, Some(Tick { due_ms, advance }))) =
        *change
    else {
        return true;
    };
    let is_live = || state.live.iter().any(|live| live.fire == FireKey::scheduled(due_ms));
    state.pause.is_none() && advance.map_or_else(is_live, |_| state.next_due_ms == Some(due_ms))
}

fn consume_due_times(
    state: &mut TaskState,
    Tick { due_ms, advance }: Tick,
    has_opened: bool,
    at_ms: u64,
    tally: &mut Tally,
) {
    let dues_past = state.dues_past + advance.map_or(0, |(count, _)| count);
    if let Some((_, next_due_ms)) = advance {
        state.next_due_ms = next_due_ms;
        // The calendar may have changed since the leader computed the next due time, so have that time checked again.
        state.calendar_ms = state.calendar_ms.min(due_ms.saturating_sub(1));
        state.forget_move();
    } else {
        state.live.retain(|live| live.fire != FireKey::scheduled(due_ms));
    }
    skip(state, due_ms, (!has_opened).into(), Reason::NothingDue, at_ms, tally);
    (state.dues_past, state.begun) = (dues_past, state.begun + u64::from(has_opened));
}

fn open(ledger: &mut PeriodLedger, state: &mut TaskState, opened: &Opened, at_ms: u64, tally: &mut Tally) {
    for entry in &opened.entries {
        ledger.insert(entry.clone());
    }
    for index in &opened.missed {
        ledger.set(*index, Mark::Missed);
    }
    (ledger.next, ledger.end_ms) = opened.reached.unwrap_or((ledger.next, ledger.end_ms));
    if let Some(oldest) = opened.missed.first() {
        ledger.missed_ms = at_ms;
        record_failure(
            state,
            unsent(ledger.first_round(*oldest), Reason::Missed, at_ms),
            opened.missed.len(),
            tally,
        );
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
    open(ledger, state, &review.opened, at_ms, tally);
    let upkeep = ledger.upkeep.get_or_insert_default();
    // Clear the request for ledger maintenance, unless the ledger was just imported. The pending request keeps an
    // imported task from finishing before the periods that the exporting cluster may have run are marked as in doubt.
    upkeep.review_ms.take_if(|_| !ledger.is_imported);
    upkeep.end.take_if(|_| review.has_ended);
    (upkeep.starts_passed, upkeep.plain_runs_ms) = (false, Vec::new());
    review
        .skipped
        .iter()
        .filter_map(|index| resolve(ledger, *index, "Skipped by a later `first`.", at_ms))
        .collect()
}

/// Records a single outcome for `count` failed periods starting with `oldest`, so that they raise only one alert.
fn record_failure(state: &mut TaskState, oldest: Outcome, count: usize, tally: &mut Tally) {
    conclude(
        state,
        Outcome {
            count: count as u64,
            revision: state.revision,
            ..oldest
        },
        tally,
    );
}

fn put_in_doubt(ledger: &mut PeriodLedger, state: &mut TaskState, at_ms: u64, tally: &mut Tally) {
    for live in state
        .live
        .extract_if(.., |live| live.fire.trigger.period().is_some())
        .collect::<Vec<_>>()
    {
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

fn start(ledger: &mut PeriodLedger, state: &mut TaskState, entries: &[Entry], (stamp, generation): (Stamp, u64)) {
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
    let (
        Parents::Unmet {
            task,
            unmet,
            is_overdue: true,
        },
        false,
    ) = (parents, was_overdue)
    else {
        return None;
    };
    let what = unmet.period.as_ref().map_or(
        format!("{task}, which is deleted, is unreachable or has no period"),
        |period| format!("period {period} of {task}"),
    );
    Some(format!("Period {} is still waiting for {what}.", entry.run.label()))
}
