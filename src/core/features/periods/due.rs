//! Decides which ledger changes the leader must commit before it sends any request for a task with `period`.

use crate::apply::View;
use crate::auxiliary::AuxRow;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, Ranges, RestoredLedgers};
use crate::features::periods::review::{full_review, of_continuation};
use crate::op::period::{Change, PeriodOp, Review, Tick};
use crate::op::{Op, Stamp};
use crate::spent::unspent;
use crate::task::{FireKey, Task, TaskState, Trigger};

pub(super) fn op(task: &Task, ledger: &PeriodLedger, stamp: Stamp, change: Change) -> Op<'static> {
    Op::Period(Box::new(PeriodOp {
        key: task.id.key(),
        seen: (task.revision, ledger.version),
        stamp,
        change,
    }))
}

impl RestoredLedgers {
    pub fn read<V: View>(view: &V) -> Result<Self, V::Error> {
        let decoded = view
            .auxiliary(&Self::key([], view.home()))?
            .map_or(Ok(Self::default()), |bytes| Self::decode(&bytes));
        decoded.or_else(|error| view.unreadable(error).map_or(Ok(Self::default()), Err))
    }
}

/// Returns the operation for pending ledger maintenance that needs no due time, or `None` if the ledger is up to date.
///
/// Maintenance marks periods as in doubt (possibly run already) after a restore or an import, records newly added
/// business days, ends the wait for a job whose heartbeats have stopped, and makes the changes that `review.rs`
/// computes.
pub fn review(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    let (ledger, dates) = (state.ledger.as_deref()?, Dates::of(task)?);
    let change = if ledger.is_imported || ledger.epoch < restored.epoch {
        let until_ms = restored.at_ms.filter(|_| !ledger.is_imported).unwrap_or(now_ms);
        // If a run that a client moved to an earlier time has come due, also mark the periods up to its original due
        // time as in doubt, because that run processes the period of the original time.
        let until_ms = until_ms.max(if state.next_due_ms <= Some(until_ms) {
            state.moved_from_ms
        } else {
            0
        });
        let due_ms = dates.last_owed(ledger, until_ms.max(ledger.ahead_ms));
        // Apply a raised `period.first` beforehand, because the periods that it skips must not be put in doubt.
        let first = of_continuation(&dates, &mut ledger.clone(), now_ms);
        if first == Review::default() {
            Change::Doubt(dates.opened(ledger, due_ms, usize::MAX))
        } else {
            Change::Review(first)
        }
    } else if let Some(review) = full_review(&dates, ledger, state, now_ms) {
        Change::Review(review)
    } else {
        let opened = dates.opened(ledger, None, 0);
        let is_needed = !opened.missed.is_empty() || ledger.doubt.is_some_and(|(_, until_ms)| until_ms <= now_ms);
        is_needed.then_some(Change::Open(opened, None))?
    };
    Some(op(
        task,
        ledger,
        Stamp {
            request: 0,
            at_ms: now_ms,
        },
        change,
    ))
}

/// Returns the next ledger operation to propose: pending maintenance from [`review`], or else one that creates runs for
/// the periods whose due times have come. `None` if there is nothing to do.
pub fn open_due(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    if let first @ Some(_) = review(task, state, restored, now_ms) {
        return first;
    }
    let (ledger, dates) = (
        state.ledger.as_deref().filter(|_| state.pause.is_none())?,
        Dates::of(task)?,
    );
    let most = dates.rule.catch_up.into();
    let held = state
        .live
        .iter()
        .find(|live| live.fire.trigger == Trigger::Schedule && live.at_ms() <= now_ms && !live.is_running());
    let (mut opened, due_ms, advance, at_ms) = if let Some(held) = held {
        (
            dates.opened(ledger, dates.last_due(held.fire.due_ms), most),
            held.fire.due_ms,
            None,
            now_ms,
        )
    } else {
        let (due_ms, table) = (
            state.next_due_ms.filter(|_| state.next_start_ms() <= Some(now_ms))?,
            dates.timetable.as_ref()?,
        );
        // If a client moved this run to an earlier time, its original due time still decides which periods to open.
        let last_ms = due_ms.max(state.moved_from_ms);
        let passed = table.missed(last_ms, (now_ms - state.delay_ms).max(last_ms));
        let opened = dates.opened(ledger, dates.last_due(passed.latest_ms), most);
        let next_ms = table.following(passed.latest_ms, state.begun + u64::from(!opened.entries.is_empty()));
        // Stamp the operation with the due time rather than the current time, so that a late first run is reported as
        // late.
        let start_ms = state.delay_ms + if passed.skipped == 0 { due_ms } else { passed.latest_ms };
        (
            opened,
            due_ms,
            Some((passed.skipped + 1, unspent(table, state, next_ms))),
            start_ms,
        )
    };
    let tick = Some(Tick { due_ms, advance });
    let change = if ledger.is_upgraded() {
        Change::OpenRanges(Ranges::of(&std::mem::take(&mut opened.entries)), opened, tick)
    } else {
        Change::Open(opened, tick)
    };
    Some(op(task, ledger, Stamp { request: 0, at_ms }, change))
}

/// Returns the operation to commit before the task's period ledger is retired (because the task is deleted or loses its
/// `period`), if one is needed.
///
/// The operation records periods whose due times passed without a run, because a retired ledger has no schedule from
/// which to derive them.
pub(crate) fn before_retiring(
    task: &Task,
    state: &TaskState,
    restored: RestoredLedgers,
    at_ms: u64,
) -> Option<Op<'static>> {
    review(task, state, restored, at_ms).or_else(|| {
        let (ledger, dates) = (
            state.ledger.as_deref().filter(|_| !state.is_schedule_over())?,
            Dates::of(task)?,
        );
        // Unless the task is paused, opened periods would start running, so mark them as missed instead.
        let most = state.pause.as_ref().map_or(0, |_| dates.rule.catch_up.into());
        let opened = dates.opened(ledger, dates.last_owed(ledger, at_ms), most);
        opened
            .reached
            .map(|_| op(task, ledger, Stamp { request: 0, at_ms }, Change::Open(opened, None)))
    })
}

/// The time at which the period of `fire` came due. The fire's own due time is later if the period had to wait. `None`
/// unless the schedule started this period.
pub fn scheduled_ms(state: &TaskState, fire: FireKey) -> Option<u64> {
    let run = fire.trigger.period().filter(|_| fire.trigger.is_scheduled())?;
    let entry = state.ledger.as_ref()?.entries.at(run.index)?;
    Some(entry.due_ms.max(entry.not_before_ms))
}

/// Whether the task has so many past periods to catch up on that [`open_due`] may be slow. If so, the caller must not
/// call that function where it would block other work.
pub fn is_far_behind(state: &TaskState, now_ms: u64) -> bool {
    const QUICK_PERIODS_MAX: u32 = 64;
    state
        .ledger
        .as_ref()
        .is_some_and(|ledger| ledger.next + QUICK_PERIODS_MAX < ledger.unit.index(xcron_schedule::Day::at(now_ms)))
}
