//! Decides what a new schedule does to the runs of the old one, and explains that to the client in the response's notes
//! (doc/design/tasks.md#edits).

use crate::apply::View;
use crate::features::calendars::waits_for_calendar;
use crate::features::lost;
use crate::intent::decide::schedule::dated::DatedSchedule;
use crate::intent::decide::schedule::position::{SchedulePosition, state_after_passing_next_run};
use crate::intent::decide::{Decided, Decider, Decision, Undecided, success_response, update_then_decide_again};
use crate::intent::{Intent, Rejection};
use crate::op::tracking::{NextDue, ScheduleChange, TrackingOp};
use crate::op::{ExpectedState, Op};
use crate::reason::Reason;
use crate::spent::skip_spent_due_times;
use crate::task::{Bounds, Definition, FireKey, Life, LiveFire, Phase, Task, TaskState, Trigger};
use xcron_schedule::Timetable;
use xcron_types::failures::OpenRuns;
use xcron_types::json::malformed;

mod daily;
mod dated;
mod position;
mod warnings;

impl<V: View> Decider<'_, V> {
    /// Whether `new` has the same schedule as `old`. A recurring schedule may be the same although it is written
    /// differently.
    pub(super) fn is_same_schedule(&self, new: &Definition, old: &Task) -> Result<bool, Undecided<V::Error>> {
        if self.restarts_count_of_runs(new) {
            return Ok(false);
        }

        // `bounds` are the schedule's options, such as its start and end.
        let Definition { schedule, bounds, .. } = &old.definition;
        if new.schedule == *schedule && new.bounds == *bounds {
            return Ok(true);
        }

        if schedule.is_periodic() && are_equal_except_dialect(&new.bounds, bounds) {
            self.has_equivalent_timetable(new, old)
        } else {
            Ok(false)
        }
    }

    /// Whether the timetable of `new` can be treated as unchanged from that of the task `old`.
    fn has_equivalent_timetable(&self, new: &Definition, old: &Task) -> Result<bool, Undecided<V::Error>> {
        let new_table = self.timetable_with_calendar(new, old.created_ms)?;
        // A one-shot task has no timetable to compare, and neither has an invalid stored schedule.
        Ok(new_table.is_some() && new_table == timetable_if_valid(old))
    }

    /// Whether the client asks to count the runs for `max_runs` from zero. No other edit does that.
    pub(super) fn restarts_count_of_runs(&self, new: &Definition) -> bool {
        self.request.intent.is_restarting() && new.bounds.runs_max != 0
    }

    /// Whether [`Self::change_schedule`] must decide which of the task's unfinished runs to keep and which to cancel.
    /// That is so if the edit affects those runs. Otherwise the caller
    /// simply replaces the task.
    ///
    /// `new_due_ms` is the first due time after the edit.
    pub(super) fn needs_decision_on_runs(
        &self,
        old: &Task,
        new: &Definition,
        new_due_ms: u64,
        is_same_schedule: bool,
        state: &TaskState,
    ) -> bool {
        if old.definition.schedule.is_periodic() {
            !is_same_schedule || self.requested_keep_or_cancel() == Some(OpenRuns::Cancel)
        } else if new.bounds.runs_max != 0 && state.begun > 0 && state.next_due_ms.is_some() {
            // The timer has been a recurring task, whose runs still count.
            true
        } else {
            // An edit normally replaces a one-shot task's run. But suppose the old and new schedules are both due at
            // 09:00. The old run may be in flight, so replacing it would send the callback twice.
            !is_same_schedule && has_pending_run_at(state, new_due_ms)
        }
    }

    /// Decides an edit of a task's schedule: what is due next, which runs are cancelled, and which warnings the client
    /// gets. `new_first_due_ms` is the new schedule's first due time.
    ///
    /// Also handles an edit that keeps the schedule (`is_same_schedule`), but asks to cancel the unfinished runs.
    pub(super) fn change_schedule(
        &self,
        old: Task,
        definition: &Definition,
        new_first_due_ms: u64,
        is_same_schedule: bool,
        state: &TaskState,
    ) -> Decided<V> {
        let mut old_position = self.position_in_schedule(&old, state)?;
        let newly_spent_ms = self
            .describe_schedule_edit(&old, definition, new_first_due_ms, &old_position)?
            .newly_spent_due_times();
        let tracking = &mut old_position.state.tracking;
        tracking.edit(|tracked| tracked.spent_due_times.extend(&newly_spent_ms));
        let edit = self.describe_schedule_edit(&old, definition, new_first_due_ms, &old_position)?;

        let keeps_run_count = !self.restarts_count_of_runs(definition);
        let runs_queued = u64::from(old_position.due_before_pause_ms.is_some());
        let runs_begun = runs_queued + if keeps_run_count { state.begun } else { 0 };
        let plan = edit.plan_next_due(runs_begun).ok_or(Rejection::Finished)?;
        if !is_same_schedule {
            let runs_used = runs_begun + u64::from(edit.queued_due_ms(plan).is_some());
            require_run_left(definition, runs_used, state)?;
        }

        // The plan covers only the next due time, and a skipped day may come after it.
        if !newly_spent_ms.is_empty() {
            let mark = TrackingOp::MarkSpent {
                key: self.key,
                revision: state.revision,
                dues_ms: newly_spent_ms,
            };
            return Ok(update_then_decide_again(Op::Tracking(Box::new(mark)), state));
        }
        if let NextDue::QueueRun { missed, .. } = plan.old_due_treatment {
            self.refuse_to_drop_owed_runs(&old.definition, missed)?;
            if state.next_due_ms == old_position.next_due_ms
                && let Some(update) = lost::before_write(&old, state, missed, self.at.now_ms)
            {
                return Ok(update_then_decide_again(update, state));
            }
        }

        let cancelled = edit.cancelled_runs(plan);
        let effect_on_runs = ScheduleChange {
            jitter_ms: self.jitter_offset_ms(definition),
            // What becomes of the old schedule's next due time.
            next: plan.old_due_treatment,
            notes: edit.warnings(plan, &cancelled),
            cancelled,
            resets_run_count: !keeps_run_count,
        };

        // `replace` stores the new definition. It is refused if a run comes due or finishes before it is applied,
        // because the plan is then outdated.
        let expected_progress = Some(ExpectedState::of(state));
        let replace = self.replacement(old, definition, plan.new_due_ms, expected_progress, state)?;
        let response = success_response(replace.revision);
        let op = Op::ChangeSchedule(replace, Box::new(effect_on_runs));
        Ok(Decision::Propose(op, response))
    }

    /// An edit continues the next due time, and the last of the `missed` ones that have passed since. The others would end.
    fn refuse_to_drop_owed_runs(&self, old: &Definition, missed: u64) -> Result<(), Rejection> {
        let are_owed = old.keeps_skipped_run(Trigger::Schedule, Reason::Misfire);
        if missed < 2 || !are_owed || self.requested_keep_or_cancel().is_some() {
            return Ok(());
        }

        Err(Rejection::Invalid(malformed(format!(
            "{} owed runs have not started, and a new schedule cannot continue them all: repeat the edit once they have been sent, \
             or set `open_runs` to keep (--open-runs keep), which makes all but the first and the last open failures",
            missed + 1
        ))))
    }

    /// Collects the facts about the `old` task and its `new` definition that decide what becomes of its runs. Rejects
    /// the new schedule if it is invalid. The old one is already stored, so it is not validated here.
    ///
    /// `new_first_due_ms` is the new schedule's first due time, and `old_position` is how far the old one has got.
    fn describe_schedule_edit<'e>(
        &self,
        old: &'e Task,
        new: &'e Definition,
        new_first_due_ms: u64,
        old_position: &'e SchedulePosition,
    ) -> Result<ScheduleEdit<'e>, Undecided<V::Error>> {
        // A client can choose to keep or cancel the unfinished runs only for a recurring task.
        let keep_or_cancel = if old.definition.schedule.is_periodic() {
            // An owed run ends early only if the write asks for that.
            let default = old.definition.counts_every_run().then_some(OpenRuns::Keep);
            self.requested_keep_or_cancel().or(default)
        } else {
            None
        };

        let new_timetable = self.timetable_with_calendar(new, old.created_ms)?;
        let old_timetable = timetable_if_valid(old);
        let dated_old = DatedSchedule::new(old_timetable.as_ref(), old.definition.timezone());
        Ok(ScheduleEdit {
            dated_schedules: dated_old.zip(DatedSchedule::new(new_timetable.as_ref(), new.timezone())),
            old_timetable,
            new_timetable,
            has_period: new.period.is_some() || old.definition.period.is_some(),
            new_first_due_ms,
            old_position,
            state: &old_position.state,
            keep_or_cancel,
            // A callback with `completion` starts long jobs. Check the old one, because any run in flight was sent with
            // it.
            starts_long_jobs: old.definition.callback.completion().is_some(),
            // A fixed delay has no set times, so due times cannot be compared if either schedule has one.
            has_fixed_delay: new.schedule.is_fixed_delay() || old.definition.schedule.is_fixed_delay(),
            // The warnings show times in this zone.
            timezone: new.timezone().or(old.definition.timezone()),
            now_ms: self.at.now_ms,
        })
    }

    /// Computes how far a task has got in its schedule, after skipping any due times that have passed while it was
    /// paused. Changes nothing that is stored.
    fn position_in_schedule(&self, task: &Task, state: &TaskState) -> Result<SchedulePosition, Undecided<V::Error>> {
        let Some(skipped) = self.due_times_passed_in_pause(task, state)? else {
            return Ok(SchedulePosition::without_skipping(state));
        };

        // A due time that came before the pause began is not skipped, and still gets its run.
        let due_before_pause_ms = state.next_due_ms.filter(|due_ms| *due_ms < skipped.from_ms);

        // The schedule continues after the skipped due times. A client can only have moved the old next run, so the new
        // one is at its original time.
        Ok(SchedulePosition {
            next_due_ms: skipped.next_due_ms,
            moved_from_ms: None,
            due_before_pause_ms,
            // If Friday's run was brought forward to Monday and skipped there, this copy of the state ensures that
            // Friday does not get the run back.
            state: state_after_passing_next_run(state, self.at.now_ms),
        })
    }

    /// The client's choice whether this edit keeps or cancels the task's unfinished runs, if it has made one.
    fn requested_keep_or_cancel(&self) -> Option<OpenRuns> {
        if let Intent::WithOpenRuns(_, choice) = self.request.intent {
            Some(choice)
        } else {
            None
        }
    }

    /// The client's request, without its choice about unfinished runs.
    pub(super) fn intent_without_options(&self) -> &Intent {
        self.request.intent.bare()
    }
}

/// The inputs for deciding how a schedule change affects a task's runs. Times are in milliseconds since the Unix epoch.
struct ScheduleEdit<'e> {
    /// The timetable before the edit. Like `new_timetable`, it is `None` for a one-shot task.
    old_timetable: Option<Timetable>,
    new_timetable: Option<Timetable>,
    /// The old and the new schedule, if both have set times.
    dated_schedules: Option<(DatedSchedule, DatedSchedule)>,
    has_period: bool,
    new_first_due_ms: u64,
    state: &'e TaskState,
    old_position: &'e SchedulePosition,
    keep_or_cancel: Option<OpenRuns>,
    starts_long_jobs: bool,
    /// Whether either schedule is a fixed delay. The two then have no due times to compare, so open runs continue.
    has_fixed_delay: bool,
    timezone: Option<&'e str>,
    now_ms: u64,
}

/// What a schedule edit does with a task's next due time.
#[derive(Clone, Copy)]
struct NextDuePlan {
    /// What becomes of the old schedule's next due time.
    old_due_treatment: NextDue,
    /// The task's next due time after the edit, in milliseconds since the Unix epoch.
    new_due_ms: u64,
}

impl NextDuePlan {
    /// Builds a plan, unless the new schedule has no due time left, which `new_due_ms` shows by being `None`.
    fn if_due_time_left(old_due_treatment: NextDue, new_due_ms: Option<u64>) -> Option<Self> {
        new_due_ms.map(|new_due_ms| Self {
            old_due_treatment,
            new_due_ms,
        })
    }
}

impl ScheduleEdit<'_> {
    /// Whether a run at `due_ms` survives the edit: the new schedule contains that time, or a client rather than the
    /// old schedule chose it.
    fn keeps_due_time(&self, due_ms: u64) -> bool {
        if due_ms == self.new_first_due_ms {
            return true;
        }
        let Some(new) = &self.new_timetable else { return false };

        new.has(due_ms) || !self.old_timetable.as_ref().is_some_and(|old| old.has(due_ms))
    }

    /// The old schedule's next due time, if it has passed and `plan` queues its run.
    fn queued_due_ms(&self, plan: NextDuePlan) -> Option<u64> {
        match plan.old_due_treatment {
            NextDue::QueueRun { .. } => self.old_position.next_due_ms,
            _ => None,
        }
    }

    /// The unfinished runs that the edit cancels.
    fn cancelled_runs(&self, plan: NextDuePlan) -> Vec<FireKey> {
        // The edit also queues runs for old due times that have passed without getting one. These are kept or cancelled
        // like any other run. There are at most two: one that was already due when the task was paused, and the old
        // next due time if `plan` says to queue it.
        let due_before_pause_ms = self.old_position.due_before_pause_ms;
        let queued_ms = due_before_pause_ms.into_iter().chain(self.queued_due_ms(plan));
        let newly_queued = queued_ms.map(|due_ms| LiveFire {
            fire: FireKey::scheduled(due_ms),
            // The run has no sequence number yet, and `keeps_run` needs none.
            run: 0,
            attempts: 0,
            phase: Phase::Queued { at_ms: due_ms },
        });

        let runs = self.state.live.iter().copied().chain(newly_queued);
        runs.filter(|live| !self.keeps_run(live))
            .map(|live| live.fire)
            .collect()
    }

    /// Whether an unfinished run survives the edit.
    fn keeps_run(&self, live: &LiveFire) -> bool {
        // Always keep the notification of a run's result. Also keep an at-most-once attempt that is already logged
        // (claimed), because it cannot be taken back.
        if live.fire.trigger == Trigger::Result || live.is_claimed() {
            return true;
        }

        // The client's explicit choice overrides the rules below.
        if let Some(choice) = self.keep_or_cancel {
            return choice == OpenRuns::Keep;
        }

        // Let a long job finish if the receiver is working on it, or may just have accepted it.
        if live.is_running() || self.may_be_starting_job(live) {
            return true;
        }

        // Keep a run that is not tied to a time on the schedule: a manual run, or any run with a fixed delay. Keep any
        // other run if the new schedule still has it, even at another hour.
        let is_tied_to_schedule = !self.has_fixed_delay && is_scheduled_or_backfill(live.fire);
        let due_ms = live.fire.due_ms;
        !is_tied_to_schedule || self.keeps_due_time(due_ms) || self.moves_run_at(due_ms)
    }

    /// Whether a receiver may have accepted this run as a long job, although that is not recorded yet.
    fn may_be_starting_job(&self, run: &LiveFire) -> bool {
        self.starts_long_jobs && run.at_ms() <= self.now_ms && !self.state.must_stay(run)
    }

    /// Decides what becomes of the old schedule's next due time, and what is due next after the edit. Returns `None` if
    /// the new schedule has no due time left. `runs_begun` is the number of runs that count towards `max_runs`.
    fn plan_next_due(&self, runs_begun: u64) -> Option<NextDuePlan> {
        let Some(old_next_ms) = self.old_position.next_due_ms else {
            return self.plan_fresh_start();
        };

        // With a fixed delay, the next due time is set when the current run ends. While such a run is unfinished
        // (`first_in_line`), the stored due time is only a placeholder, and must not get a run.
        if self.has_fixed_delay && self.state.first_in_line().is_some() {
            return self.plan_fresh_start();
        }

        if let Some(plan) = self.plan_for_held_due_time(old_next_ms) {
            return Some(plan);
        }

        if old_next_ms <= self.now_ms {
            self.plan_for_past_due_time(old_next_ms, runs_begun)
        } else {
            self.plan_for_future_due_time(old_next_ms, runs_begun)
        }
    }

    /// Plans the edit when `old_next_ms` waits for the extension of the calendar, so that nothing was sent for it. The
    /// new schedule takes over from the start of that day. `None` if the ordinary rules apply.
    fn plan_for_held_due_time(&self, old_next_ms: u64) -> Option<NextDuePlan> {
        let old = self.old_timetable.as_ref()?;
        let new = self.new_timetable.as_ref()?;
        let business = old.business()?;
        let is_held = waits_for_calendar(old, self.state, self.now_ms) && old_next_ms >= business.calendar_end_ms()?;
        if !is_held || self.keep_or_cancel == Some(OpenRuns::Cancel) || new.fixed_delay_ms().is_some() {
            return None;
        }

        let after_ms = (business.start_of_day_ms(old_next_ms) - 1).max(self.state.latest_due_ms().unwrap_or(0));
        let new_due_ms = skip_spent_due_times(new, self.state, new.next_after(after_ms));
        NextDuePlan::if_due_time_left(NextDue::DropSilently, new_due_ms)
    }

    /// Plans the edit when the old schedule's next due time, `old_next_ms`, has already come.
    ///
    /// That time is either *kept* as the task's next due time, or its run is *queued* while the task moves on to the
    /// new schedule. Returns `None` if the new schedule has no due time to move on to.
    fn plan_for_past_due_time(&self, old_next_ms: u64, runs_begun: u64) -> Option<NextDuePlan> {
        let is_on_new_schedule = self.is_on_new_schedule(old_next_ms);

        // If the client cancels the unfinished runs, queue this run too, so that it is cancelled with the others.
        if self.keep_or_cancel == Some(OpenRuns::Cancel) {
            let new_due_ms = self.first_due_after_cancelling(old_next_ms, is_on_new_schedule, runs_begun);
            return self.plan_to_queue(old_next_ms, new_due_ms);
        }

        // Keep the run if the new schedule has it too. If a client has moved the run, say from 09:00 to 10:00,
        // `is_on_new_schedule` checks only 09:00. So also keep it if the new schedule begins at 10:00.
        let new_due_ms = self.first_due_on_new_schedule();
        if is_on_new_schedule || new_due_ms == Some(old_next_ms) {
            Some(self.plan_to_keep(old_next_ms, runs_begun))
        } else {
            self.plan_to_queue(old_next_ms, new_due_ms)
        }
    }

    /// Plans the edit when the old schedule's next due time, `old_next_ms`, is still to come. Returns `None` if the new
    /// schedule has no due time left. `runs_begun` is the number of runs that count towards `max_runs`.
    fn plan_for_future_due_time(&self, old_next_ms: u64, runs_begun: u64) -> Option<NextDuePlan> {
        let is_on_new_schedule = self.is_on_new_schedule(old_next_ms);
        let new_due_ms = self.first_due_on_new_schedule();

        // The run stays next if the new schedule begins with it. So does a run that a client has moved, as long as the
        // new schedule includes that run.
        let moved_from_ms = self.old_position.moved_from_ms;
        let keeps_moved_run = moved_from_ms.is_some_and(|from_ms| is_on_new_schedule || self.moves_run_at(from_ms));
        if new_due_ms == Some(old_next_ms) || keeps_moved_run {
            return Some(self.plan_to_keep(old_next_ms, runs_begun));
        }

        let old_due_treatment = if is_on_new_schedule {
            // The new schedule reaches this due time later, so nothing is lost.
            NextDue::DropSilently
        } else {
            NextDue::Cancel
        };
        NextDuePlan::if_due_time_left(old_due_treatment, new_due_ms)
    }

    /// Plans to queue a run for the old next due time, and to continue at `new_due_ms`. `None` without that time.
    fn plan_to_queue(&self, old_next_ms: u64, new_due_ms: Option<u64>) -> Option<NextDuePlan> {
        let old_due_treatment = self.queue_due_run(old_next_ms, new_due_ms);
        NextDuePlan::if_due_time_left(old_due_treatment, new_due_ms)
    }

    /// Plans to forget the old next due time, and to start the new schedule. `None` if that has no due time left.
    fn plan_fresh_start(&self) -> Option<NextDuePlan> {
        NextDuePlan::if_due_time_left(NextDue::DropSilently, self.first_due_on_new_schedule())
    }

    /// Plans to run the old next due time first, and to continue with the new schedule after it.
    fn plan_to_keep(&self, old_next_ms: u64, runs_begun: u64) -> NextDuePlan {
        let continue_after_ms = self.later_of_due_and_original_ms(old_next_ms);
        let following_ms = self.unused_due_after(continue_after_ms, runs_begun + 1);
        NextDuePlan {
            old_due_treatment: NextDue::Keep { following_ms },
            new_due_ms: old_next_ms,
        }
    }

    /// Whether the new schedule also has the old one's next run.
    fn is_on_new_schedule(&self, old_next_ms: u64) -> bool {
        // A run that a client has moved is judged by the due time that it had on the old schedule.
        let original_ms = self.old_position.moved_from_ms.unwrap_or(old_next_ms);
        let is_one_shot_at_other_time = self.new_timetable.is_none() && old_next_ms != self.new_first_due_ms;

        !self.has_fixed_delay && self.keeps_due_time(original_ms) && !is_one_shot_at_other_time
    }

    /// The time after which the schedule continues once the run at `due_ms` is done. For a run that a client has
    /// brought forward, that is its original due time.
    fn later_of_due_and_original_ms(&self, due_ms: u64) -> u64 {
        let original_ms = self.old_position.moved_from_ms.unwrap_or(due_ms);
        due_ms.max(original_ms)
    }

    /// The new schedule's first due time that does not bring back the run that the client cancels with this edit.
    fn first_due_after_cancelling(&self, cancelled_ms: u64, is_on_new_schedule: bool, runs_begun: u64) -> Option<u64> {
        if self.new_first_due_ms > self.later_of_due_and_original_ms(cancelled_ms) {
            return self.first_due_on_new_schedule();
        }

        // If the run was brought forward from a time that the new schedule has too, skip that time as well.
        let after_ms = match self.old_position.moved_from_ms {
            Some(original_ms) if is_on_new_schedule => self.now_ms.max(original_ms),
            _ => self.now_ms,
        };
        self.unused_due_after(after_ms, runs_begun)
    }

    /// The first due time after the edit whose run has neither taken place nor been skipped.
    fn first_due_on_new_schedule(&self) -> Option<u64> {
        let Some(new) = &self.new_timetable else {
            return Some(self.new_first_due_ms);
        };

        let unspent_ms = skip_spent_due_times(new, self.state, Some(self.new_first_due_ms));
        unspent_ms.into_iter().chain(self.due_time_of_upcoming_run()).min()
    }

    /// The new schedule's first unspent due time after `after_ms`, when `begun` runs count towards `max_runs`.
    fn unused_due_after(&self, after_ms: u64, begun: u64) -> Option<u64> {
        let new = self.new_timetable.as_ref()?;
        skip_spent_due_times(new, self.state, new.following(after_ms, begun))
    }

    /// Turns a due time that has come into a run, and counts the old schedule's due times that have passed since.
    fn queue_due_run(&self, due_ms: u64, new_first_due_ms: Option<u64>) -> NextDue {
        let Some(old) = &self.old_timetable else {
            return NextDue::QueueRun {
                missed_from_ms: 0,
                missed: 0,
            };
        };

        // From its first due time on, the new schedule applies, so count only until just before it.
        let until_ms = self.now_ms.min(new_first_due_ms.unwrap_or(u64::MAX) - 1);
        let missed = old.missed(due_ms, until_ms).skipped;
        let missed_from_ms = old.next_after(due_ms).unwrap_or(0);
        NextDue::QueueRun { missed_from_ms, missed }
    }
}

/// Refuses a `definition` whose `max_runs` the task has reached with its `runs_used`.
fn require_run_left(definition: &Definition, runs_used: u64, state: &TaskState) -> Result<(), Rejection> {
    let runs_max = u64::from(definition.bounds.runs_max);
    if runs_max == 0 || runs_used < runs_max {
        return Ok(());
    }
    if state.life == Life::Finished {
        return Err(Rejection::Finished);
    }

    Err(Rejection::Invalid(malformed(format!(
        "`schedule.max_runs` is a total of {runs_max}, which the task has reached with {runs_used}: set a higher total, \
         patch with `restart` (--restart) to count from zero, or delete the task to end it"
    ))))
}

/// Whether two sets of schedule options match, apart from the cron dialect. The dialect is only notation.
fn are_equal_except_dialect(new: &Bounds, old: &Bounds) -> bool {
    let new_in_old_dialect = Bounds {
        dialect: old.dialect,
        ..new.clone()
    };
    new_in_old_dialect == *old
}

/// The timetable of a stored task. `None` for a one-shot task, or if its schedule cannot be evaluated.
fn timetable_if_valid(task: &Task) -> Option<Timetable> {
    task.timetable().ok().flatten()
}

/// Whether this is a scheduled run, a backfill, or a manual retry of one of those.
fn is_scheduled_or_backfill(fire: FireKey) -> bool {
    let any_revision = 0;
    let original_run = fire.run(any_revision);
    original_run.is_scheduled() || original_run.is_backfill()
}

/// Whether `due_ms` is the task's next due time, or that of an unfinished scheduled run.
pub(super) fn has_pending_run_at(state: &TaskState, due_ms: u64) -> bool {
    state.next_due_ms == Some(due_ms) || state.live.iter().any(|live| live.fire == FireKey::scheduled(due_ms))
}
