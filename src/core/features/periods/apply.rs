//! The effect of operations on a task's ledger.

use xxhash_rust::xxh3::xxh3_64;

use crate::apply::fire::{conclude, skip};
use crate::apply::write::{answered, is_done};
use crate::apply::{Batch, Tally, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::features::periods::advance::{advance, close};
use crate::features::periods::ledger::{
    ClosedPeriod, DETAIL_ROWS, Entry, Mark, Parents, PeriodLedger, RestoredLedgers, Stage, unsent,
};
use crate::op::period::{Change, Opened, PeriodOp, Tick};
use crate::op::tracking::TrackingOp;
use crate::op::{Op, Reply, Stamp};
use crate::reason::Reason;
use crate::task::{FireKey, Outcome, TaskState};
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
        let (mut closed, mut overdue) = (None, Vec::new());
        match &op.change {
            Change::Open(opened, tick) => {
                if let Some(tick) = tick {
                    pass(state, *tick, !opened.entries.is_empty(), at_ms, tally);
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
                let run = ledger
                    .entries
                    .get(index)
                    .map_or(ledger.first_round(*index), |entry| entry.run);
                closed = close(&mut ledger, run, at_ms).map(|closed| ClosedPeriod {
                    note: note.clone(),
                    ..closed
                });
                ledger.set(*index, Mark::Resolved);
                state.resolve(run.fire(0, 0).run(0), ResolvedBy::Person, at_ms, note);
            }
            Change::Parents(all) => overdue.extend(
                all.iter()
                    .filter_map(|(index, parents)| learn(ledger.entries.get_mut(index)?, parents)),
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
        // A client's write that has found the ledger in need of a review is then decided again.
        let is_review = matches!(op.change, Change::Doubt(_) | Change::Open(_, None));
        Ok(if is_review { Reply::Changed } else { Reply::Done })
    }

    /// Follows every operation that may concern the ledger. `first` is its first outcome.
    pub(crate) fn advance_ledger(&mut self, key: TaskKey, op: &Op<'_>, first: usize) -> Result<(), V::Error> {
        let (touched, tally) = self.touch(key)?;
        let Some(state) = &mut touched.after else { return Ok(()) };
        let own_ms = match op {
            Op::Period(op) => op.stamp.at_ms,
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
        let outcomes = state.outcomes.len();
        let closed = advance(state, first, at_ms, tally);
        // A fire that is no longer wanted may be about to start.
        touched.is_cancelled |= state.outcomes.len() > outcomes;
        self.keep_closed(key, closed)
    }

    /// Makes the ledger fit the definition that was just written.
    pub(crate) fn define_ledger(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let rule = self.definition(key)?.and_then(|task| task.definition.period);
        let epoch = self.restored_ledgers()?.1.epoch;
        let is_other = |old: &mut Box<PeriodLedger>| rule.as_ref().is_none_or(|rule| rule.unit != old.unit);
        if let Some(old) = self.state_mut(key).and_then(|state| state.ledger.take_if(is_other)) {
            self.drop_ledger(key, &old)?;
        }
        let Some((state, rule)) = self.state_mut(key).zip(rule) else {
            return Ok(());
        };
        state.ledger = state.ledger.take().or(rule.initial.0.map(|mut new| {
            new.epoch = epoch;
            new
        }));
        let Some(ledger) = &mut state.ledger else { return Ok(()) };
        ledger.in_order = rule.in_order;
        for entry in ledger.entries.values_mut() {
            match &mut entry.stage {
                Stage::Waiting(Parents::Ignored) | Stage::Live(_) | Stage::Failed(_) => {}
                Stage::Waiting(parents) => {
                    *parents = if rule.needs.is_empty() {
                        Parents::Met
                    } else {
                        Parents::Unasked
                    }
                }
            }
        }
        Ok(())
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

    fn restored_ledgers(&mut self) -> Result<(AuxKey, RestoredLedgers), V::Error> {
        let row = RestoredLedgers::key([], self.view.home());
        let restored = self.row(&row)?;
        Ok((row, restored.unwrap_or_default()))
    }

    fn keep_closed(&mut self, key: TaskKey, all: impl IntoIterator<Item = ClosedPeriod>) -> Result<(), V::Error> {
        let first = self
            .state_mut(key)
            .and_then(|state| state.ledger.as_ref())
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

/// Whether the due time that this change passes, if any, is still there.
fn has_tick(state: &TaskState, change: &Change) -> bool {
    let Change::Open(_, Some(Tick { due_ms, advance })) = *change else {
        return true;
    };
    let is_live = || state.live.iter().any(|live| live.fire == FireKey::scheduled(due_ms));
    state.pause.is_none() && advance.map_or_else(is_live, |_| state.next_due_ms == Some(due_ms))
}

fn pass(state: &mut TaskState, Tick { due_ms, advance }: Tick, has_opened: bool, at_ms: u64, tally: &mut Tally) {
    let dues_past = state.dues_past + advance.map_or(0, |(count, _)| count);
    if let Some((_, next_due_ms)) = advance {
        state.next_due_ms = next_due_ms;
        // As after any run: the calendar may have changed since this was decided.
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
        tell(
            state,
            unsent(ledger.first_round(*oldest), Reason::Missed, at_ms),
            opened.missed.len(),
            tally,
        );
    }
}

/// One outcome, and so one alert, stands for all periods.
fn tell(state: &mut TaskState, oldest: Outcome, count: usize, tally: &mut Tally) {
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
        // Such a job may go on, and its success still counts.
        state.end_job(live.fire, live.attempts, Reason::HeartbeatLost);
    }
    for entry in ledger.entries.values_mut() {
        entry.stage = Stage::Failed(unsent(entry.run, Reason::Restored, at_ms));
    }
    if let Some(oldest) = ledger.entries.values().find_map(Entry::failure) {
        tell(state, oldest, ledger.entries.len(), tally);
    }
}

fn start(ledger: &mut PeriodLedger, state: &mut TaskState, entries: &[Entry], (stamp, generation): (Stamp, u64)) {
    for mut entry in entries.iter().cloned() {
        if ledger.is_closed(entry.run.index) {
            entry.run.round = new_round([generation, ledger.version.into(), stamp.at_ms]);
        }
        ledger.insert(entry);
    }
    state.tracking.edit(|tracked| {
        tracked
            .manual_runs
            .extend(entries.first().map(|entry| (stamp.request, entry.run.index)));
        tracked
            .manual_runs
            .drain(..tracked.manual_runs.len().saturating_sub(ANSWERED_KEPT));
    });
}

/// A count would repeat after a restore.
pub(super) fn new_round(parts: [u64; 3]) -> u32 {
    u32::try_from(xxh3_64(parts.map(u64::to_be_bytes).as_flattened()) >> 32)
        .unwrap_or(0)
        .max(1)
}

/// Returns the text of an alert, if the wait has become overdue.
fn learn(entry: &mut Entry, parents: &Parents) -> Option<String> {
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
