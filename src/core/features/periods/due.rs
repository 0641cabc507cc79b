//! Decides which ledger changes the leader must commit before it sends any request for a task with `period`.

use crate::apply::View;
use crate::auxiliary::AuxRow;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, Ranges, RestoredLedgers};
use crate::features::periods::review::{full_review, review_reactivation};
use crate::op::period::{Change, ConsumedDueTimes, DuePeriods, PeriodOp, Review, ScheduleAdvance};
use crate::op::{Op, Stamp};
use crate::spent::skip_spent_due_times;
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

/// Returns the operation that brings the task's ledger (its record of which periods are done) up to date, or `None` if
/// the ledger needs no such maintenance. `restored` describes the cluster's latest restore from a backup.
///
/// Maintenance is needed after a restore, an import, an edit, a resume, a calendar change or the end of the schedule,
/// and when a job whose heartbeats have stopped reaches its deadline.
pub fn review(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    let ledger = state.ledger.as_deref()?;
    let dates = Dates::of(task)?;

    let comes_from_other_cluster = ledger.is_imported || ledger.handled_restore_epoch < restored.epoch;
    let change = if comes_from_other_cluster {
        change_after_restore(&dates, ledger, state, restored, now_ms)
    } else if let Some(review) = full_review(&dates, ledger, state, now_ms) {
        // This covers edits, resumes, calendar changes and the end of the schedule.
        Change::Review(review)
    } else {
        // `full_review` ignores a ledger in the format of release 0.3.0, so handle its calendar changes here. Without a
        // due time, this finds only the past days off that have become workdays, as missed periods.
        let due_periods = dates.due_periods(ledger, None, 0);

        // Any operation, even one without periods, makes the ledger stop waiting for a job that is past its deadline.
        let is_job_wait_over = ledger.silent_job.is_some_and(|job| job.deadline_ms <= now_ms);
        if due_periods.missed.is_empty() && !is_job_wait_over {
            return None;
        }
        Change::record_periods(due_periods)
    };

    Some(leader_op(task, ledger, now_ms, change))
}

/// Builds a ledger operation that the leader proposes by itself, without a client's request.
pub(super) fn leader_op(task: &Task, ledger: &PeriodLedger, at_ms: u64, change: Change) -> Op<'static> {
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
    let doubt_until_ms = old_cluster_horizon_ms(ledger, state, restored, now_ms);
    let due_ms = dates.latest_due_ms_in_lifetime(ledger, doubt_until_ms);

    // A task that was re-created, or got its `period` back, continues its old ledger. Commit the effects of that first:
    // the periods that its new `period.first` skips must not be put in doubt.
    let reactivation = review_reactivation(dates, &mut ledger.clone(), now_ms);
    let has_changes = reactivation != Review::default();
    if has_changes {
        return Change::Review(reactivation);
    }

    let unlimited_catch_up = usize::MAX;
    Change::PutInDoubt(dates.due_periods(ledger, due_ms, unlimited_catch_up))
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

/// Returns the next operation on the task's ledger (its record of which periods are done), or `None` if there is
/// nothing to do.
///
/// A due time sends no request itself. It *opens* every period up to its own, and each of those then gets a run. Before
/// that, [`review`] brings the ledger up to date with any edit, calendar change or restore from a backup. `restored`
/// describes the latest restore.
pub fn open_due(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    if let Some(update) = review(task, state, restored, now_ms) {
        return Some(update);
    }
    if state.pause.is_some() {
        return None;
    }

    let ledger = state.ledger.as_deref()?;
    let dates = Dates::of(task)?;

    // A pause or an edit saves a due time that has just come as a queued run. For a task with periods, that run is only
    // a placeholder for the due time, which is handled first.
    let queued_run = state
        .live
        .iter()
        .find(|run| run.fire.trigger == Trigger::Schedule && run.at_ms() <= now_ms && !run.is_running());

    match queued_run {
        Some(run) => {
            let change = open_queued_due(&dates, ledger, run.fire.due_ms);
            Some(leader_op(task, ledger, now_ms, change))
        }
        None => open_next_due(task, &dates, ledger, state, now_ms),
    }
}

/// The change that opens the periods up to the due time of a queued run. The schedule is past that time already.
fn open_queued_due(dates: &Dates<'_>, ledger: &PeriodLedger, due_ms: u64) -> Change {
    let due_periods = dates.due_periods(ledger, dates.latest_due_ms(due_ms), dates.rule.catch_up.into());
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

    // If a client moved this run to an earlier time, its original due time still decides which periods to open.
    let scheduled_ms = due_ms.max(state.moved_from_ms);
    let jitter_ms = state.delay_ms;

    // After an outage, several due times have passed: the latest one, and `skipped` earlier ones.
    let passed = timetable.missed(scheduled_ms, (now_ms - jitter_ms).max(scheduled_ms));
    // A time to which a client has moved the run need not be on the schedule, so round it down to one that is.
    let on_schedule_ms = dates.latest_due_ms(passed.latest_ms);
    let due_periods = dates.due_periods(ledger, on_schedule_ms, dates.rule.catch_up.into());

    let runs_begun = state.begun + u64::from(!due_periods.entries.is_empty());
    let following_ms = timetable.following(passed.latest_ms, runs_begun);
    // Pass over the future due times that a client has already skipped or run early.
    let next_due_ms = skip_spent_due_times(timetable, state, following_ms);
    let consumed = ConsumedDueTimes {
        due_ms,
        schedule_advance: Some(ScheduleAdvance {
            passed_count: passed.skipped + 1,
            next_due_ms,
        }),
    };

    // Stamp the operation with the due time rather than the current time, so that a late first run is reported as late.
    let stamp_ms = if passed.skipped == 0 { due_ms } else { passed.latest_ms };
    let change = encode_change(ledger, due_periods, consumed);
    Some(leader_op(task, ledger, stamp_ms + jitter_ms, change))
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

/// Returns the operation to commit before the task's period ledger is retired (because the task is deleted or loses its
/// `period`), if one is needed.
///
/// The operation records periods whose due times passed without a run, because a retired ledger has no schedule from
/// which to derive them.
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

    // Due periods beyond `runs_max` are recorded as missed instead of getting a run. Allow runs only if a pause keeps
    // them from starting.
    let runs_max = if state.pause.is_some() {
        dates.rule.catch_up.into()
    } else {
        0
    };
    let due_periods = dates.due_periods(ledger, dates.latest_due_ms_in_lifetime(ledger, at_ms), runs_max);

    // The ledger's position in the schedule moves only if a period has come due.
    let has_passed_periods = due_periods.new_position.is_some();
    if !has_passed_periods {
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
