//! Decides which ledger changes the leader must commit before it sends any request for a task with `period`.

use crate::apply::View;
use crate::auxiliary::AuxRow;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, Ranges, RestoredLedgers};
use crate::features::periods::review::{apply_continuation, full_review};
use crate::op::period::{Change, Opened, PeriodOp, Review, Tick};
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
        let Some(bytes) = view.auxiliary(&Self::key([], view.home()))? else {
            return Ok(Self::default());
        };

        Self::decode(&bytes).or_else(|error| match view.unreadable(error) {
            Some(error) => Err(error),
            None => Ok(Self::default()),
        })
    }
}

/// Returns the operation for pending ledger maintenance that needs no due time, or `None` if the ledger is up to date.
///
/// Maintenance marks periods as in doubt (possibly run already) after a restore or an import, records newly added
/// business days, ends the wait for a job whose heartbeats have stopped, and makes the changes that `review.rs`
/// computes.
pub fn review(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    let ledger = state.ledger.as_deref()?;
    let dates = Dates::of(task)?;

    let comes_from_other_cluster = ledger.is_imported || ledger.epoch < restored.epoch;
    let change = if comes_from_other_cluster {
        change_after_restore(&dates, ledger, state, restored, now_ms)
    } else if let Some(review) = full_review(&dates, ledger, state, now_ms) {
        Change::Review(review)
    } else {
        // Without a due time, this finds only the past days off that have become workdays, as missed periods.
        let opened = dates.opened(ledger, None, 0);

        // Even an operation that opens nothing makes the ledger stop waiting for a job that is past its deadline.
        let is_job_wait_over = ledger.doubt.is_some_and(|(_, until_ms)| until_ms <= now_ms);
        if opened.missed.is_empty() && !is_job_wait_over {
            return None;
        }
        Change::Open(opened, None)
    };

    Some(maintenance_op(task, ledger, now_ms, change))
}

/// Builds a ledger operation that the leader proposes by itself, without a client's request.
pub(super) fn maintenance_op(task: &Task, ledger: &PeriodLedger, at_ms: u64, change: Change) -> Op<'static> {
    op(task, ledger, Stamp { request: 0, at_ms }, change)
}

/// The next change for a restored or imported ledger, whose due periods the old cluster may have run.
///
/// Those periods are put *in doubt*: they run only if a client names them. For example, if Monday's backup is restored
/// on Wednesday, that applies to the periods that came due in between.
fn change_after_restore(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    restored: RestoredLedgers,
    now_ms: u64,
) -> Change {
    let mut doubt_until_ms = match restored.at_ms {
        Some(restored_ms) if !ledger.is_imported => restored_ms,
        _ => now_ms,
    };

    // If a run that a client moved to an earlier time has come due, also mark the periods up to its original due
    // time as in doubt, because that run processes the period of the original time.
    if state.next_due_ms.is_none_or(|next_ms| next_ms <= doubt_until_ms) {
        doubt_until_ms = doubt_until_ms.max(state.moved_from_ms);
    }
    let due_ms = dates.last_owed(ledger, doubt_until_ms.max(ledger.ahead_ms));

    // Apply a raised `period.first` beforehand, because the periods that it skips must not be put in doubt.
    let continuation = apply_continuation(dates, &mut ledger.clone(), now_ms);
    if continuation != Review::default() {
        return Change::Review(continuation);
    }

    let unlimited_catch_up = usize::MAX;
    Change::Doubt(dates.opened(ledger, due_ms, unlimited_catch_up))
}

/// Returns the next operation on the task's ledger (its record of which periods are done), or `None` if there is
/// nothing to do. Pending maintenance from [`review`] comes first.
///
/// A due time sends no request itself. It *opens* every period up to its own, and each of those then gets a run.
pub fn open_due(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    if let Some(maintenance) = review(task, state, restored, now_ms) {
        return Some(maintenance);
    }
    if state.pause.is_some() {
        return None;
    }

    let ledger = state.ledger.as_deref()?;
    let dates = Dates::of(task)?;

    // A pause or an edit can turn a due time into a stored run, which goes before the schedule's next due time.
    let stored_run = state
        .live
        .iter()
        .find(|live| live.fire.trigger == Trigger::Schedule && live.at_ms() <= now_ms && !live.is_running());
    let Some(stored_run) = stored_run else {
        return open_next_due(task, &dates, ledger, state, now_ms);
    };

    let due_ms = stored_run.fire.due_ms;
    let due_periods = dates.opened(ledger, dates.last_due(due_ms), dates.rule.catch_up.into());

    // The schedule is already past a stored run's due time, so use that time up without advancing the schedule.
    let consumed = Tick { due_ms, advance: None };
    let change = encode_change(ledger, due_periods, consumed);
    Some(maintenance_op(task, ledger, now_ms, change))
}

/// Returns the operation that moves the schedule past all due times up to `now_ms`, and adds their periods to the
/// ledger so that they get runs. `None` if the next due time has not come.
fn open_next_due(
    task: &Task,
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    now_ms: u64,
) -> Option<Op<'static>> {
    let due_ms = state.next_due_ms?;
    let timetable = dates.timetable.as_ref()?;
    if state.next_start_ms().is_some_and(|start_ms| start_ms > now_ms) {
        return None;
    }

    // If a client moved this run to an earlier time, its original due time still decides which periods to open.
    let scheduled_ms = due_ms.max(state.moved_from_ms);
    let passed = timetable.missed(scheduled_ms, (now_ms - state.delay_ms).max(scheduled_ms));
    let due_periods = dates.opened(ledger, dates.last_due(passed.latest_ms), dates.rule.catch_up.into());

    let runs_begun = state.begun + u64::from(!due_periods.entries.is_empty());
    let following_ms = timetable.following(passed.latest_ms, runs_begun);
    let next_due_ms = unspent(timetable, state, following_ms);
    let consumed = Tick {
        due_ms,
        // `skipped` counts the passed due times before the latest one.
        advance: Some((passed.skipped + 1, next_due_ms)),
    };

    // Stamp the operation with the due time rather than the current time, so that a late first run is reported as late.
    let latest_due_ms = if passed.skipped == 0 { due_ms } else { passed.latest_ms };
    let change = encode_change(ledger, due_periods, consumed);
    Some(maintenance_op(task, ledger, latest_due_ms + state.delay_ms, change))
}

/// Builds the change that adds the periods in `opened` to the ledger and uses up the due times in `tick`. The periods
/// are run-length encoded unless the ledger is still in the format of release 0.3.0.
fn encode_change(ledger: &PeriodLedger, mut opened: Opened, tick: Tick) -> Change {
    if !ledger.is_upgraded() {
        return Change::Open(opened, Some(tick));
    }

    let entries = std::mem::take(&mut opened.entries);
    Change::OpenRanges(Ranges::of(&entries), opened, Some(tick))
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
    if let Some(maintenance) = review(task, state, restored, at_ms) {
        return Some(maintenance);
    }

    let ledger = state.ledger.as_deref()?;
    if state.is_schedule_over() {
        return None;
    }
    let dates = Dates::of(task)?;

    // Unless the task is paused, opened periods would start running, so mark them as missed instead.
    let runs_max = if state.pause.is_some() {
        dates.rule.catch_up.into()
    } else {
        0
    };
    let opened = dates.opened(ledger, dates.last_owed(ledger, at_ms), runs_max);

    let has_passed_periods = opened.reached.is_some();
    if !has_passed_periods {
        return None;
    }
    Some(maintenance_op(task, ledger, at_ms, Change::Open(opened, None)))
}

/// The time at which the period of `fire` came due. The fire's own due time is later if the period had to wait. `None`
/// unless the schedule started this period.
pub fn scheduled_ms(state: &TaskState, fire: FireKey) -> Option<u64> {
    let run = fire.trigger.period()?;
    if !fire.trigger.is_scheduled() {
        return None;
    }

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
