//! Decides which ledger changes the leader must commit before it sends any request for a task with `period`.

use crate::apply::View;
use crate::auxiliary::AuxRow;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, Ranges, RestoredLedgers};
use crate::features::periods::review::{apply_reactivation, pending_review};
use crate::op::period::{Change, ConsumedDueTimes, DuePeriods, PeriodOp, Review, ScheduleAdvance};
use crate::op::{Op, Stamp};
use crate::spent::skip_spent_due_times;
use crate::task::{FireKey, Task, TaskState, Trigger};
use xcron_schedule::Timetable;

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

/// Returns the operation that brings the task's ledger (its record of which periods are done) up to date with an event
/// such as a restore, an import, an edit or a calendar change. `None` if the ledger is up to date.
///
/// `restored` describes the cluster's latest restore from a backup.
pub fn review(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    let ledger = state.ledger.as_deref()?;
    let dates = Dates::of(task)?;

    let is_newly_restored = ledger.handled_restore_epoch < restored.epoch;
    let change = if ledger.is_imported || is_newly_restored {
        change_after_restore(&dates, ledger, state, restored, now_ms)
    } else if let Some(review) = pending_review(&dates, ledger, state, now_ms) {
        Change::Review(review)
    } else {
        change_for_late_workdays_or_job_deadline(&dates, ledger, now_ms)?
    };

    Some(leader_op(task, ledger, now_ms, change))
}

/// Returns the change for the two kinds of maintenance that [`pending_review`] leaves out, if either is needed:
///
/// - Marking workdays that were added too late as missed, in a ledger that still has the format of release 0.3.0.
/// - Ending the wait for a job whose heartbeats have stopped, once its deadline has passed.
fn change_for_late_workdays_or_job_deadline(dates: &Dates<'_>, ledger: &PeriodLedger, now_ms: u64) -> Option<Change> {
    let late_workdays = DuePeriods {
        missed: dates.workdays_added_too_late(ledger).collect(),
        ..DuePeriods::default()
    };
    let is_job_wait_over = ledger.silent_job.is_some_and(|job| job.deadline_ms <= now_ms);
    if late_workdays.missed.is_empty() && !is_job_wait_over {
        return None;
    }

    // Applying any change, even an empty one, ends the wait for a job that is past its deadline.
    Some(Change::record_periods(late_workdays))
}

/// Builds a ledger operation that the leader proposes by itself, without a client's request.
pub(super) fn leader_op(task: &Task, ledger: &PeriodLedger, at_ms: u64, change: Change) -> Op<'static> {
    op(task, ledger, Stamp { request: 0, at_ms }, change)
}

/// Returns the next change for a ledger that was restored from a backup, or imported.
///
/// The old cluster may have run the periods that have come due since the ledger was saved. They are therefore put *in
/// doubt*, which means that they run only if a client names them.
fn change_after_restore(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    restored: RestoredLedgers,
    now_ms: u64,
) -> Change {
    let old_cluster_ran_until_ms = old_cluster_horizon_ms(ledger, state, restored, now_ms);
    let last_doubtful_due_ms = dates.latest_due_ms_in_lifetime(ledger, old_cluster_ran_until_ms);

    // If the task has just resumed an old ledger, commit the effects of that first, so that the periods which its
    // `period.first` skips are not put in doubt. The leader then calls this function again.
    let mut scratch_ledger = ledger.clone();
    let reactivation = apply_reactivation(dates, &mut scratch_ledger, now_ms);
    let has_changes = reactivation != Review::default();
    if has_changes {
        return Change::Review(reactivation);
    }

    let unlimited_catch_up = usize::MAX;
    Change::PutInDoubt(dates.due_periods(ledger, last_doubtful_due_ms, unlimited_catch_up))
}

/// The latest due time whose period the old cluster may have run, before the ledger was restored or imported here.
fn old_cluster_horizon_ms(ledger: &PeriodLedger, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> u64 {
    let mut horizon_ms = match restored.at_ms {
        Some(restored_ms) if !ledger.is_imported => restored_ms,
        _ => now_ms,
    };

    // A run that a client has brought forward processes the period of its original due time.
    if state.next_due_ms.is_none_or(|next_ms| next_ms <= horizon_ms) {
        horizon_ms = horizon_ms.max(state.moved_from_ms);
    }

    horizon_ms.max(ledger.started_early_due_ms)
}

/// Returns the operation that *opens* the task's due periods: it adds them to the task's ledger, so that each gets a
/// run. `None` if there is nothing to do.
///
/// If the ledger needs maintenance first, returns that operation instead. `restored` describes the cluster's latest
/// restore from a backup.
pub fn open_due(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    if let Some(maintenance) = review(task, state, restored, now_ms) {
        return Some(maintenance);
    }
    if state.pause.is_some() {
        return None;
    }

    let ledger = state.ledger.as_deref()?;
    let dates = Dates::of(task)?;

    // A due time that was set aside earlier comes before the schedule's next one.
    if let Some(due_ms) = queued_due_ms(state, now_ms) {
        let change = open_queued_due(&dates, ledger, due_ms);
        return Some(leader_op(task, ledger, now_ms, change));
    }
    open_next_due(task, &dates, ledger, state, now_ms)
}

/// Returns a past due time whose periods are still to be opened, although the schedule has moved on.
///
/// A pause or an edit saves a due time that has just come as a queued run. In a task with `period`, that run is never
/// sent. It only stands for its due time.
fn queued_due_ms(state: &TaskState, now_ms: u64) -> Option<u64> {
    let queued_run = state
        .live
        .iter()
        .find(|run| run.fire.trigger == Trigger::Schedule && run.at_ms() <= now_ms && !run.is_running())?;
    Some(queued_run.fire.due_ms)
}

/// The change that opens the periods up to the due time of a queued run. The schedule is past that time already.
fn open_queued_due(dates: &Dates<'_>, ledger: &PeriodLedger, due_ms: u64) -> Change {
    let due_periods = periods_due_by(dates, ledger, due_ms);
    let consumed = ConsumedDueTimes {
        due_ms,
        schedule_advance: None,
    };

    encode_change(ledger, due_periods, consumed)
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

    // If a client has brought this run forward, its original due time still decides which periods are due.
    let original_due_ms = due_ms.max(state.moved_from_ms);
    let jitter_ms = state.delay_ms;
    let now_without_jitter_ms = (now_ms - jitter_ms).max(original_due_ms);

    // Normally one due time has passed. After an outage, `passed.skipped` earlier ones have passed too.
    let passed = timetable.missed(original_due_ms, now_without_jitter_ms);
    let due_periods = periods_due_by(dates, ledger, passed.latest_ms);
    let consumed = ConsumedDueTimes {
        due_ms,
        schedule_advance: Some(ScheduleAdvance {
            passed_count: passed.skipped + 1,
            next_due_ms: due_time_after(timetable, state, passed.latest_ms, &due_periods),
        }),
    };

    // Date the operation at the due time rather than now, so that a late start is reported as late.
    let latest_due_ms = if passed.skipped == 0 { due_ms } else { passed.latest_ms };
    let change = encode_change(ledger, due_periods, consumed);
    Some(leader_op(task, ledger, latest_due_ms + jitter_ms, change))
}

/// The periods that are due by `due_ms`. Those beyond the task's `catch_up` limit are listed as missed.
fn periods_due_by(dates: &Dates<'_>, ledger: &PeriodLedger, due_ms: u64) -> DuePeriods {
    // A time to which a client has moved the run need not be on the schedule, so round it down to one that is.
    let on_schedule_ms = dates.latest_due_ms(due_ms);
    dates.due_periods(ledger, on_schedule_ms, dates.rule.catch_up.into())
}

/// The task's next due time, once the due time `due_ms` has made the periods in `opened` due. `None` if the schedule
/// ends there.
fn due_time_after(timetable: &Timetable, state: &TaskState, due_ms: u64, opened: &DuePeriods) -> Option<u64> {
    // A due time counts once towards `max_runs` if it starts any period.
    let starts_a_period = !opened.entries.is_empty();
    let runs_begun = state.begun + u64::from(starts_a_period);
    let following_ms = timetable.following(due_ms, runs_begun);

    // Pass over the future due times that a client has already skipped or run early.
    skip_spent_due_times(timetable, state, following_ms)
}

/// Builds the change that adds the periods in `due_periods` to the ledger and uses up the due times in `due_times`. The
/// periods are run-length encoded unless the ledger is still in the format of release 0.3.0.
fn encode_change(ledger: &PeriodLedger, mut due_periods: DuePeriods, due_times: ConsumedDueTimes) -> Change {
    if !ledger.is_upgraded() {
        return Change::Open(due_periods, Some(due_times));
    }

    let entries = std::mem::take(&mut due_periods.entries);
    Change::OpenRanges(Ranges::of(&entries), due_periods, Some(due_times))
}

/// Returns the operation, if any, that must be committed before the task is deleted or loses its `period`.
///
/// The operation records the periods that have come due without getting a run. The task's ledger is kept afterwards,
/// but has no schedule from which to work them out.
pub(crate) fn before_retiring(
    task: &Task,
    state: &TaskState,
    latest_restore: RestoredLedgers,
    at_ms: u64,
) -> Option<Op<'static>> {
    // First bring the ledger up to date with any restore, edit or calendar change. The leader calls this function again
    // once that is applied.
    if let Some(maintenance) = review(task, state, latest_restore, at_ms) {
        return Some(maintenance);
    }

    let ledger = state.ledger.as_deref()?;
    if state.is_schedule_over() {
        return None;
    }
    let dates = Dates::of(task)?;

    // A paused task keeps the periods as waiting, since the pause stops them from starting. Any other task would start
    // them at once, so it gets no runs, and all are recorded as missed.
    let runs_max = if state.pause.is_some() {
        dates.rule.catch_up.into()
    } else {
        0
    };
    let latest_due_ms = dates.latest_due_ms_in_lifetime(ledger, at_ms);
    let due_periods = dates.due_periods(ledger, latest_due_ms, runs_max);

    let has_any_come_due = due_periods.new_position.is_some();
    if !has_any_come_due {
        return None;
    }
    Some(leader_op(task, ledger, at_ms, Change::record_periods(due_periods)))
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
