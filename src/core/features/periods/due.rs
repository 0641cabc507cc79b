//! Decides which ledger changes the leader must commit before it sends any request for a task with `period`.

use crate::apply::View;
use crate::auxiliary::AuxRow;
use crate::features::calendars::waits_for_calendar;
use crate::features::periods::dates::Dates;
use crate::features::periods::ledger::{PeriodLedger, Ranges, RestoredLedgers};
use crate::features::periods::review::{pending_review, update_reused_ledger};
use crate::op::period::{Change, ConsumedDueTimes, DuePeriods, PeriodOp, Review, ScheduleAdvance};
use crate::op::{Op, Stamp};
use crate::spent::skip_spent_due_times;
use crate::task::{FireKey, Task, TaskState, Trigger};
use xcron_schedule::{Missed, Timetable};
use xcron_types::limits::PERIODS_UNFINISHED_MAX;

pub(super) fn period_op(task: &Task, ledger: &PeriodLedger, stamp: Stamp, change: Change) -> Op<'static> {
    Op::Period(Box::new(PeriodOp {
        key: task.id.key(),
        seen: (task.revision, ledger.version),
        stamp,
        change,
    }))
}

impl RestoredLedgers {
    /// Whether the group was restored, and no ledger has put its periods in doubt since.
    pub fn is_unhandled(self) -> bool {
        self.epoch > 0 && self.at_ms.is_none()
    }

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

/// Returns the operation that brings the task's ledger (its record of which periods are done) up to date after a
/// restore, an import, an edit or a calendar change. `None` if there is nothing to update.
///
/// `restored` describes the cluster's latest restore from a backup.
pub fn review(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    let ledger = state.ledger.as_deref()?;
    let period_dates = Dates::of(task)?;

    let is_newly_restored = ledger.handled_restore_epoch < restored.epoch;
    let needed_change = if ledger.is_imported || is_newly_restored {
        Some(change_after_restore(&period_dates, ledger, state, restored, now_ms))
    } else {
        change_after_edit_or_deadline(&period_dates, ledger, state, now_ms)
    };

    needed_change.map(|change| leader_op(task, ledger, now_ms, change))
}

/// Returns the change, if any, that a ledger needs because its task or calendar was edited, or because its schedule or
/// a job's deadline has run out.
fn change_after_edit_or_deadline(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    now_ms: u64,
) -> Option<Change> {
    // A review is a set of ledger changes that the leader computes in one go. It covers all but two cases.
    match pending_review(dates, ledger, state, now_ms) {
        Some(review) => Some(Change::Review(review)),
        None => change_for_late_workdays_or_job_deadline(dates, ledger, now_ms),
    }
}

/// Returns the change for the two kinds of maintenance that [`pending_review`] leaves out, if either is needed:
///
/// - Marking workdays that were added too late as missed, in a ledger that is not upgraded.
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
    period_op(task, ledger, Stamp { request: 0, at_ms }, change)
}

/// Returns the next change for a ledger (a task's record of which periods are done) that was restored from a backup, or
/// imported.
///
/// For example, if Monday's backup is restored on Thursday, the old cluster may have run the days in between. Those are
/// put *in doubt*, which means that they run only if a client asks for them.
fn change_after_restore(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    restored: RestoredLedgers,
    now_ms: u64,
) -> Change {
    // The old cluster may have handled every due time until it stopped. Find the last of those, if there is one.
    let old_cluster_ran_until_ms = old_cluster_horizon_ms(ledger, state, restored, now_ms);
    let last_doubtful_due_ms = dates.latest_due_ms_since_ledger_began(ledger, old_cluster_ran_until_ms);

    // If a deleted task was just re-created, its new `period.first` may skip some periods. Record the skips first, so
    // that those periods are not put in doubt. The leader then calls this function again.
    if let Some(change) = change_for_recreated_task(dates, ledger, now_ms) {
        return change;
    }

    // Half of the ledger stays free, so that later periods can run. The oldest are in doubt too, but as missed periods.
    let entries_max = (PERIODS_UNFINISHED_MAX / 2).saturating_sub(ledger.entries.len());
    let due_since_backup = dates.due_periods(ledger, last_doubtful_due_ms, entries_max);
    Change::PutInDoubt(due_since_backup)
}

/// Returns the change, if any, that an old ledger needs because its task was just re-created or got its `period` back.
fn change_for_recreated_task(dates: &Dates<'_>, ledger: &PeriodLedger, now_ms: u64) -> Option<Change> {
    // Update a copy, only to learn what would change.
    let mut copy = ledger.clone();
    let changes = update_reused_ledger(dates, &mut copy, now_ms);

    let has_changes = changes != Review::default();
    has_changes.then_some(Change::Review(changes))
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

/// Returns the operation that adds the periods that have come due to the task's ledger (its record of which periods are
/// done), so that each gets a run. `None` if there is nothing to do.
///
/// A ledger can be out of date, as after an edit or after the restore from a backup that `restored` describes. This
/// then returns the operation that updates it instead.
pub fn open_due(task: &Task, state: &TaskState, restored: RestoredLedgers, now_ms: u64) -> Option<Op<'static>> {
    if let Some(update) = review(task, state, restored, now_ms) {
        return Some(update);
    }
    if state.pause.is_some() {
        return None;
    }

    let ledger = state.ledger.as_deref()?;
    let period_dates = Dates::of(task)?;

    // A pause or an edit that coincides with a due time moves the schedule on, and leaves a queued run as a placeholder
    // for that time. It is older than the schedule's next due time, so handle it first.
    if let Some(due_ms) = queued_due_ms(state, now_ms) {
        let change = open_queued_due(&period_dates, ledger, due_ms);
        return Some(leader_op(task, ledger, now_ms, change));
    }
    advance_schedule_and_open_periods(task, &period_dates, ledger, state, now_ms)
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
fn advance_schedule_and_open_periods(
    task: &Task,
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    now_ms: u64,
) -> Option<Op<'static>> {
    let timetable = dates.timetable.as_ref()?;
    if waits_for_calendar(timetable, state, now_ms) {
        return None;
    }
    let passed = PassedDueTimes::find(timetable, state, now_ms)?;

    let due_periods = periods_due_by(dates, ledger, passed.latest_ms);
    // Starting these periods may use up `max_runs`, in which case there is no next due time.
    let next_due_ms = due_time_after(timetable, state, passed.latest_ms, &due_periods);
    let schedule_update = passed.consume_and_advance_to(next_due_ms);
    let change = encode_change(ledger, due_periods, schedule_update);

    // Date the operation at the planned start rather than now, so that a late start is reported as late.
    Some(leader_op(task, ledger, passed.planned_start_ms(), change))
}

/// The due times of a task that have come, but whose periods have no runs yet. Normally there is one. After an outage
/// there may be several.
struct PassedDueTimes {
    count: u64,
    /// The first due time. If a client has moved that run, this is its new time.
    first_ms: u64,
    /// The latest due time. If a client has brought that run forward, this is its original time.
    latest_ms: u64,
    /// How long after each due time the task starts.
    jitter_ms: u64,
}

impl PassedDueTimes {
    /// Finds the due times from the task's next one up to `now_ms`. `None` if the next one has not come.
    fn find(timetable: &Timetable, state: &TaskState, now_ms: u64) -> Option<Self> {
        let first_ms = state.next_due_ms?;
        // A run starts at its due time plus the task's jitter, a constant offset that the state calls `delay_ms`.
        if state.next_start_ms().is_some_and(|start_ms| start_ms > now_ms) {
            return None;
        }

        // If a client has moved the 09:00 run to 08:00, count from 09:00 (`moved_from_ms`), so that 09:00 does not come
        // due again. `moved_from_ms` is 0 if no run was moved.
        let count_from_ms = first_ms.max(state.moved_from_ms);

        // With 30 seconds of jitter, a due time counts as passed only 30 seconds later. The `max` is for the moved run
        // above: at 08:00, the count must both start and end at 09:00.
        let jitter_ms = state.delay_ms;
        let count_until_ms = (now_ms - jitter_ms).max(count_from_ms);

        let Missed {
            latest_ms,
            skipped: earlier_count,
        } = timetable.missed(count_from_ms, count_until_ms);
        Some(Self {
            // The latest due time, and all those before it.
            count: earlier_count + 1,
            first_ms,
            latest_ms,
            jitter_ms,
        })
    }

    /// Describes, for a ledger operation, that these due times are used up and the schedule continues at `next_due_ms`.
    fn consume_and_advance_to(&self, next_due_ms: Option<u64>) -> ConsumedDueTimes {
        ConsumedDueTimes {
            due_ms: self.first_ms,
            schedule_advance: Some(ScheduleAdvance {
                passed_count: self.count,
                next_due_ms,
            }),
        }
    }

    /// When the run for the latest of these due times was meant to start.
    fn planned_start_ms(&self) -> u64 {
        // A single run may have been moved by a client, and only `first_ms` has its new time.
        let due_ms = if self.count == 1 { self.first_ms } else { self.latest_ms };
        due_ms + self.jitter_ms
    }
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
/// periods are run-length encoded if the ledger is upgraded.
fn encode_change(ledger: &PeriodLedger, mut due_periods: DuePeriods, due_times: ConsumedDueTimes) -> Change {
    if !ledger.is_upgraded() {
        return Change::Open(due_periods, Some(due_times));
    }

    let entries = std::mem::take(&mut due_periods.entries);
    Change::OpenRanges(Ranges::of(&entries), due_periods, Some(due_times))
}

/// Returns the operation, if any, that must be committed before the task is deleted or loses its `period`.
///
/// The task's ledger (its record of which periods are done) is kept afterwards, but its schedule is not. So this is the
/// last chance to record the periods that have come due without getting a run.
pub(crate) fn before_retiring(
    task: &Task,
    state: &TaskState,
    latest_restore: RestoredLedgers,
    at_ms: u64,
) -> Option<Op<'static>> {
    // A ledger that is out of date, as after an edit or the latest restore from a backup, must be updated first. The
    // leader then calls this function again.
    if let Some(update) = review(task, state, latest_restore, at_ms) {
        return Some(update);
    }

    // Periods come due only for a task that has a ledger, a schedule that is not over, and a `period` setting.
    let ledger = state.ledger.as_deref()?;
    if state.is_schedule_over() {
        return None;
    }
    let period_dates = Dates::of(task)?;

    let unrecorded = periods_to_record_without_starting(&period_dates, ledger, state, at_ms)?;
    Some(leader_op(task, ledger, at_ms, Change::record_periods(unrecorded)))
}

/// The periods that have come due by `at_ms` without getting a run. `None` if there are none. Recording the result in
/// the ledger starts no run.
fn periods_to_record_without_starting(
    dates: &Dates<'_>,
    ledger: &PeriodLedger,
    state: &TaskState,
    at_ms: u64,
) -> Option<DuePeriods> {
    // The ledger records a due period as either waiting or missed. A waiting period would start at once unless the task
    // is paused. So if it is not paused, all periods are recorded as missed.
    let waiting_max = if state.pause.is_some() {
        // `catch_up` is the task's limit on how many past periods may still get a run.
        dates.rule.catch_up.into()
    } else {
        0
    };
    let latest_due_ms = dates.latest_due_ms_since_ledger_began(ledger, at_ms);
    let due_periods = dates.due_periods(ledger, latest_due_ms, waiting_max);

    // The ledger's position in the schedule moves only if a period has come due.
    let has_any_come_due = due_periods.new_position.is_some();
    has_any_come_due.then_some(due_periods)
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
