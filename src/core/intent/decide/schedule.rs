//! Decides what a new schedule does to the runs of the old one, and explains that to the client in the response's notes
//! (doc/design/tasks.md#edits).

use std::iter::successors;

use crate::apply::View;
use crate::features::periods::notes;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::tracking::{NextDue, ScheduleChange};
use crate::op::{Op, Seen};
use crate::spent::skip_spent_due_times;
use crate::task::{Bounds, Definition, FireKey, LiveFire, Phase, Task, TaskState, Trigger};
use xcron_schedule::{Timetable, local_time};
use xcron_types::failures::OpenRuns;

const HOUR_MS: u64 = 3_600_000;
/// The shortest day, when the clocks go forward.
const DAY_MS_MIN: u64 = 23 * HOUR_MS;
/// The longest day, when the clocks go back.
const DAY_HOURS_MAX: u64 = 25;
/// Two schedules with `max_runs` are treated as equal if this many of their next due times match.
const DUES_COMPARED: usize = 64;
/// Maximum number of cancelled runs that a note lists.
const RUNS_NAMED: usize = 5;

impl<V: View> Decider<'_, V> {
    /// Whether `new` has the same schedule as `old`, even if it is written differently.
    pub(super) fn is_same_schedule(&self, new: &Definition, old: &Task) -> Result<bool, Undecided<V::Error>> {
        let Definition { schedule, bounds, .. } = &old.definition;
        if new.schedule == *schedule && new.bounds == *bounds {
            return Ok(true);
        }
        if !schedule.is_periodic() {
            return Ok(false);
        }

        // The schedule's options (`bounds`), such as its start and end, must match. Ignore the cron dialect, which only
        // says how the expression is written.
        let new_bounds = Bounds {
            dialect: bounds.dialect,
            ..new.bounds.clone()
        };
        if new_bounds != *bounds {
            return Ok(false);
        }

        let (Some(new_table), Ok(Some(old_table))) = (self.timetable_after_edit(new, old)?, old.timetable()) else {
            return Ok(false);
        };
        if new_table == old_table {
            return Ok(true);
        }

        // Different timetables can still give the same due times. That matters only with `max_runs`, because a new
        // schedule would reset the count of runs.
        let has_max_runs = bounds.runs_max != 0;
        let next_dues = |table| dues_after(table, self.at.now_ms).take(DUES_COMPARED);
        Ok(has_max_runs && next_dues(&new_table).eq(next_dues(&old_table)))
    }

    /// Whether an edit affects the task's unfinished runs, so that [`Self::change_schedule`] must keep or cancel each
    /// of them. `new_due_ms` is the first due time after the edit.
    pub(super) fn needs_decision_on_runs(
        &self,
        old: &Task,
        new_due_ms: u64,
        is_same_schedule: bool,
        state: &TaskState,
    ) -> Result<bool, Undecided<V::Error>> {
        let affects_runs = if old.definition.schedule.is_periodic() {
            !is_same_schedule || self.requested_keep_or_cancel() == Some(OpenRuns::Cancel)
        } else {
            // A new schedule normally just replaces the run of a one-shot task. But if it begins at that run's due
            // time, the run must be kept, or it could be sent twice.
            !is_same_schedule && has_pending_run_at(state, new_due_ms)
        };
        if !affects_runs {
            return Ok(false);
        }

        // During an upgrade, a replica may run release 0.2.0, which cannot apply what `change_schedule` proposes.
        let all_replicas_support_it = self.is_tracking()?;
        Ok(all_replicas_support_it)
    }

    /// Decides an edit of a task's schedule: what is due next, which runs are cancelled, and which warnings the client
    /// gets. `new_first_ms` is the new schedule's first due time.
    ///
    /// Also handles an edit that keeps the schedule (`is_same_schedule`), but asks to cancel the unfinished runs.
    pub(super) fn change_schedule(
        &self,
        old: Task,
        definition: &Definition,
        new_first_ms: u64,
        is_same_schedule: bool,
        state: &TaskState,
    ) -> Decided<V> {
        let after_pause = self.skip_paused_due_times(&old, state)?;
        let edit = self.describe_schedule_edit(&old, definition, new_first_ms, &after_pause)?;

        // A new schedule resets the count of runs for `max_runs`.
        let runs_towards_max = if is_same_schedule { state.begun } else { 0 };
        let plan = edit.plan_next_due(runs_towards_max).ok_or(Rejection::Finished)?;

        // Up to two old due times have passed without becoming runs yet: one from just before a pause, and the next
        // one. The edit queues their runs, and then keeps or cancels them like any other.
        let queued_next_ms = match plan.old_due_treatment {
            NextDue::QueueRun { .. } => after_pause.next_due_ms,
            _ => None,
        };
        let all_queued_ms = after_pause.due_before_pause_ms.into_iter().chain(queued_next_ms);
        let cancelled = edit.cancelled_runs(all_queued_ms);

        let notes = edit.warnings(plan, queued_next_ms, &cancelled, definition);
        let change = ScheduleChange {
            jitter_ms: self.jitter_offset_ms(definition),
            next: plan.old_due_treatment,
            cancelled,
            resets_run_count: !is_same_schedule,
            notes,
        };

        // The operation is valid only if the task makes no progress before it is applied.
        let expected_progress = Some(Seen::of(state));
        let replace = self.replacement(old, definition, (plan.new_due_ms, expected_progress), state)?;
        let response = written(replace.revision);
        let op = Op::ChangeSchedule(replace, Box::new(change));
        Ok(Decision::Propose(op, response))
    }

    /// Collects the facts about the `old` task and its `new` definition that decide what becomes of its runs.
    /// `after_pause` is where the task stands once the due times that have passed during a pause are skipped.
    fn describe_schedule_edit<'e>(
        &self,
        old: &'e Task,
        new: &'e Definition,
        new_first_ms: u64,
        after_pause: &'e AfterPause,
    ) -> Result<ScheduleEdit<'e>, Undecided<V::Error>> {
        // A client can choose to keep or cancel the unfinished runs only for a recurring task.
        let keep_or_cancel = if old.definition.schedule.is_periodic() {
            self.requested_keep_or_cancel()
        } else {
            None
        };

        Ok(ScheduleEdit {
            old_timetable: old.timetable().ok().flatten(),
            new_timetable: self.timetable_after_edit(new, old)?,
            new_first_ms,
            state: &after_pause.state,
            old_next_ms: after_pause.next_due_ms,
            moved_from_ms: after_pause.moved_from_ms,
            keep_or_cancel,
            starts_long_jobs: old.definition.callback.completion().is_some(),
            has_fixed_delay: new.schedule.is_fixed_delay() || old.definition.schedule.is_fixed_delay(),
            timezone: new.timezone().or(old.definition.timezone()),
            now_ms: self.at.now_ms,
        })
    }

    /// Computes a task's position in its schedule after skipping the due times that have passed while it was paused.
    /// Changes nothing that is stored.
    fn skip_paused_due_times(&self, task: &Task, state: &TaskState) -> Result<AfterPause, Undecided<V::Error>> {
        let mut after_pause = AfterPause {
            state: state.clone(),
            next_due_ms: state.next_due_ms,
            moved_from_ms: state.moved_from_ms,
            due_before_pause_ms: None,
        };
        let Some(skipped) = self.due_times_passed_in_pause(task, state)? else {
            return Ok(after_pause);
        };

        // A client may have moved the skipped run forward from a time that is still to come. Mark that time as used
        // (spent), so that the run does not come back. `moved_from_ms` is 0 if the run was not moved.
        let original_ms = after_pause.moved_from_ms;
        after_pause.moved_from_ms = 0;
        if original_ms > self.at.now_ms {
            let tracking = &mut after_pause.state.tracking;
            tracking.edit(|tracked| tracked.spent_due_times.push(original_ms));
        }

        // A due time that came before the pause began is not skipped, and still gets its run.
        after_pause.due_before_pause_ms = state.next_due_ms.filter(|due_ms| *due_ms < skipped.from_ms);
        after_pause.next_due_ms = skipped.next_due_ms;
        Ok(after_pause)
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

    /// The timetable that the task `old` has with its new `definition`. Intervals may count from the task's creation.
    fn timetable_after_edit(
        &self,
        definition: &Definition,
        old: &Task,
    ) -> Result<Option<Timetable>, Undecided<V::Error>> {
        let timetable = self.attach_calendar(definition)?.timetable(self.seed(), old.created_ms);
        Ok(timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?)
    }
}

/// A task's position in its schedule, after skipping the due times that have passed during a pause.
struct AfterPause {
    /// A copy of the task's state, in which only the spent due times are updated.
    state: TaskState,
    next_due_ms: Option<u64>,
    /// The next run's original due time if a client has moved it, or 0.
    moved_from_ms: u64,
    /// A due time that came before the pause began, and so still gets its run.
    due_before_pause_ms: Option<u64>,
}

/// The inputs for deciding how a schedule change affects a task's runs. Times are in milliseconds since the Unix epoch.
struct ScheduleEdit<'e> {
    /// The timetable before the edit. Like `new_timetable`, it is `None` for a one-shot task.
    old_timetable: Option<Timetable>,
    new_timetable: Option<Timetable>,
    new_first_ms: u64,
    state: &'e TaskState,
    /// The task's next due time, after skipping those that passed during a pause. `moved_from_ms` is adjusted likewise.
    old_next_ms: Option<u64>,
    moved_from_ms: u64,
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

impl ScheduleEdit<'_> {
    /// Whether a run at `due_ms` survives the edit: the new schedule contains that time, or a client rather than the
    /// old schedule chose it.
    fn keeps_due_time(&self, due_ms: u64) -> bool {
        if due_ms == self.new_first_ms {
            return true;
        }
        let Some(new) = &self.new_timetable else { return false };

        new.has(due_ms) || !self.old_timetable.as_ref().is_some_and(|old| old.has(due_ms))
    }

    /// The unfinished runs that the edit cancels. `queued_ms` are the due times that the edit itself turns into runs.
    fn cancelled_runs(&self, queued_ms: impl Iterator<Item = u64>) -> Vec<FireKey> {
        let opened = queued_ms.map(|due_ms| LiveFire {
            fire: FireKey::scheduled(due_ms),
            run: 0,
            attempts: 0,
            phase: Phase::Queued { at_ms: due_ms },
        });

        let runs = self.state.live.iter().copied().chain(opened);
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

        // Let a long job finish that the receiver is working on.
        if live.is_running() || self.may_be_starting_job(live) {
            return true;
        }

        // Cancel a run only if the new schedule drops its due time. That does not apply to a manual run, or to a
        // fixed delay, which has no set times.
        let is_tied_to_schedule = !self.has_fixed_delay && stands_for_due_time(live.fire);
        !is_tied_to_schedule || self.keeps_due_time(live.fire.due_ms)
    }

    /// Whether a receiver may have accepted this run as a long job, although that is not recorded yet.
    fn may_be_starting_job(&self, run: &LiveFire) -> bool {
        self.starts_long_jobs && run.at_ms() <= self.now_ms && !self.state.must_stay(run)
    }

    /// Decides what becomes of the old schedule's next due time, and what is due next after the edit. Returns `None` if
    /// the new schedule has no due time left. `runs_begun` is the number of runs that count towards `max_runs`.
    fn plan_next_due(&self, runs_begun: u64) -> Option<NextDuePlan> {
        let Some(old_next_ms) = self.old_next_ms else {
            return self.plan_fresh_start();
        };

        // With a fixed delay, an unfinished run sets the next due time when it ends. Until then, the stored one is only
        // provisional, and running it too would start a second sequence of runs.
        if self.has_fixed_delay && self.state.first_in_line().is_some() {
            return self.plan_fresh_start();
        }

        let is_due = old_next_ms <= self.now_ms;
        let fits_new_schedule = self.fits_new_schedule(old_next_ms);

        // If the client cancels the unfinished runs, queue the due run too, so that it is cancelled with the others.
        if is_due && self.keep_or_cancel == Some(OpenRuns::Cancel) {
            let new_due_ms = self.first_due_after_cancelling(old_next_ms, fits_new_schedule, runs_begun);
            return Some(NextDuePlan {
                old_due_treatment: self.queue_due_run(old_next_ms, new_due_ms),
                new_due_ms: new_due_ms?,
            });
        }

        // The old due time stays next if the new schedule begins with it. It also stays if it fits the new schedule,
        // and has already come or was chosen by a client.
        let new_due_ms = self.first_unused_due();
        let is_moved_by_client = self.moved_from_ms != 0;
        if new_due_ms == Some(old_next_ms) || (fits_new_schedule && (is_due || is_moved_by_client)) {
            return Some(self.plan_to_keep(old_next_ms, runs_begun));
        }

        let old_due_treatment = if is_due {
            self.queue_due_run(old_next_ms, new_due_ms)
        } else if fits_new_schedule {
            // The new schedule reaches this due time later, so nothing is lost.
            NextDue::DropSilently
        } else {
            NextDue::Cancel
        };
        Some(NextDuePlan {
            old_due_treatment,
            new_due_ms: new_due_ms?,
        })
    }

    /// Plans to forget the old next due time, and to start the new schedule. `None` if that has no due time left.
    fn plan_fresh_start(&self) -> Option<NextDuePlan> {
        Some(NextDuePlan {
            old_due_treatment: NextDue::DropSilently,
            new_due_ms: self.first_unused_due()?,
        })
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
    fn fits_new_schedule(&self, old_next_ms: u64) -> bool {
        // A run that a client has moved is judged by the due time that it had on the old schedule.
        let is_moved = self.moved_from_ms != 0;
        let original_ms = if is_moved { self.moved_from_ms } else { old_next_ms };
        let is_one_shot_at_other_time = self.new_timetable.is_none() && old_next_ms != self.new_first_ms;

        !self.has_fixed_delay && self.keeps_due_time(original_ms) && !is_one_shot_at_other_time
    }

    /// The time after which the schedule continues once the run at `due_ms` is done. For a run that a client has
    /// brought forward, that is its original due time.
    fn later_of_due_and_original_ms(&self, due_ms: u64) -> u64 {
        due_ms.max(self.moved_from_ms)
    }

    /// The new schedule's first due time that does not bring back the run that the client cancels with this edit.
    fn first_due_after_cancelling(&self, cancelled_ms: u64, fits_new_schedule: bool, runs_begun: u64) -> Option<u64> {
        if self.new_first_ms > self.later_of_due_and_original_ms(cancelled_ms) {
            return self.first_unused_due();
        }

        // If the run was brought forward from a time that the new schedule has too, skip that time as well.
        let original_ms = if fits_new_schedule { self.moved_from_ms } else { 0 };
        self.unused_due_after(self.now_ms.max(original_ms), runs_begun)
    }

    /// The new schedule's first due time that a client has neither skipped nor run early.
    fn first_unused_due(&self) -> Option<u64> {
        match &self.new_timetable {
            Some(new) => skip_spent_due_times(new, self.state, Some(self.new_first_ms)),
            None => Some(self.new_first_ms),
        }
    }

    /// Like [`Self::first_unused_due`], but after `after_ms`, when `begun` runs count towards `max_runs`.
    fn unused_due_after(&self, after_ms: u64, begun: u64) -> Option<u64> {
        let new = self.new_timetable.as_ref()?;
        skip_spent_due_times(new, self.state, new.following(after_ms, begun))
    }

    /// Turns a due time that has come into a run, and counts the old schedule's due times that have passed since.
    fn queue_due_run(&self, due_ms: u64, new_first_ms: Option<u64>) -> NextDue {
        let Some(old) = &self.old_timetable else {
            return NextDue::QueueRun {
                missed_from_ms: 0,
                missed: 0,
            };
        };

        // From its first due time on, the new schedule applies, so count only until just before it.
        let until_ms = self.now_ms.min(new_first_ms.unwrap_or(u64::MAX) - 1);
        let missed = old.missed(due_ms, until_ms).skipped;
        let missed_from_ms = old.next_after(due_ms).unwrap_or(0);
        NextDue::QueueRun { missed_from_ms, missed }
    }

    fn time(&self, at_ms: u64) -> String {
        local_time(at_ms, self.timezone)
    }

    fn date(&self, at_ms: u64) -> String {
        self.time(at_ms).chars().take("2000-01-01".len()).collect()
    }

    fn was_daily_or_rarer(&self) -> bool {
        let Some(old) = &self.old_timetable else { return false };
        if self.has_fixed_delay {
            return false;
        }

        let next_ms = old.next_after(self.now_ms);
        let gap_ms = next_ms.and_then(|due_ms| old.shortest_gap_ms(due_ms));
        gap_ms.is_none_or(|gap_ms| gap_ms >= DAY_MS_MIN)
    }

    /// Collects the warnings for the client about runs that this edit cancels, adds or drops. `queued_ms` is an old due
    /// time that the edit turns into a run.
    fn warnings(
        &self,
        plan: NextDuePlan,
        queued_ms: Option<u64>,
        cancelled: &[FireKey],
        definition: &Definition,
    ) -> Vec<String> {
        let add_advice = |note: String| with_advice(note, definition);
        let warnings = [
            self.warn_of_cancelled_runs(cancelled),
            self.warn_of_second_run(plan.new_due_ms, queued_ms).map(add_advice),
            self.warn_of_dropped_run(plan).map(add_advice),
        ];
        warnings.into_iter().flatten().collect()
    }

    /// Builds the warning that lists the due times of the first few `cancelled` runs. `None` if there are none.
    fn warn_of_cancelled_runs(&self, cancelled: &[FireKey]) -> Option<String> {
        let runs = match cancelled.len() {
            0 => return None,
            1 => "the open run".to_owned(),
            count => format!("{count} open runs"),
        };

        let named = cancelled.iter().take(RUNS_NAMED);
        let times: Vec<_> = named.map(|fire| self.time(fire.due_ms)).collect();
        let more = if cancelled.len() > RUNS_NAMED { ", ..." } else { "" };
        Some(format!(
            "This edit cancels {runs} due at {}{more}. A cancelled run is an open failure until you retry or resolve it.",
            times.join(", ")
        ))
    }

    /// Warns if a task that ran at most daily gets a second run on the date of its next due time, `due_ms`.
    ///
    /// For example, moving a daily task from 09:00 to 17:00 at noon runs it twice that day. `queued_ms` is an old due
    /// time that this edit turns into a run.
    fn warn_of_second_run(&self, due_ms: u64, queued_ms: Option<u64>) -> Option<String> {
        let other_ms = self.other_due_on_same_date(due_ms, queued_ms)?;
        if !self.was_daily_or_rarer() {
            return None;
        }

        let first = self.time(other_ms.min(due_ms));
        let second = self.time(other_ms.max(due_ms));
        Some(format!(
            "This edit gives one date two runs: at {first} and at {second}. If one is enough, skip the next run."
        ))
    }

    /// Finds another due time on the same date as `due_ms`, the task's next due time after the edit. `queued_ms` is an
    /// old due time that the edit turns into a run.
    fn other_due_on_same_date(&self, due_ms: u64, queued_ms: Option<u64>) -> Option<u64> {
        let previous_ms = self.latest_past_due_ms().max(queued_ms);
        let skipped_or_run_early = self.state.tracking.spent_due_times.iter().copied();
        let following_ms = match &self.new_timetable {
            Some(new) if due_ms != TaskState::NO_DUE => new.next_after(self.later_of_due_and_original_ms(due_ms)),
            _ => None,
        };

        let mut candidates_ms = previous_ms.into_iter().chain(skipped_or_run_early).chain(following_ms);
        candidates_ms.find(|&other_ms| other_ms != due_ms && self.date(other_ms) == self.date(due_ms))
    }

    /// The task's latest due time that has come, if it has had any.
    fn latest_past_due_ms(&self) -> Option<u64> {
        // The state remembers only the latest outcomes, so ask the old schedule too.
        let was_ever_due = self.state.dues_past > 0;
        let from_schedule_ms = match &self.old_timetable {
            Some(old) if was_ever_due => old.previous(self.now_ms + 1),
            _ => None,
        };
        self.state.latest_due_ms().max(from_schedule_ms)
    }

    /// Warns if the edit cancels the next run, and that run was moved by a client or was the only one on its date.
    fn warn_of_dropped_run(&self, plan: NextDuePlan) -> Option<String> {
        if plan.old_due_treatment != NextDue::Cancel {
            return None;
        }
        let dropped_ms = self.old_next_ms?;

        let is_moved_by_client = self.moved_from_ms != 0;
        if is_moved_by_client {
            let time = self.time(dropped_ms);
            return Some(format!("This edit drops the run that was moved to {time}."));
        }

        let date = self.date(dropped_ms);
        if !self.was_daily_or_rarer() {
            return None;
        }
        let date_still_has_run = self.has_run_on(&date, dropped_ms) || self.date(plan.new_due_ms) == date;
        if date_still_has_run {
            return None;
        }
        Some(format!(
            "This edit leaves {date} without a run: one was due at {}. If it is needed, run the task that day.",
            self.time(dropped_ms)
        ))
    }

    /// Whether the new schedule has a future run on `date`, which is the local date of `at_ms`.
    fn has_run_on(&self, date: &str, at_ms: u64) -> bool {
        let Some(new) = &self.new_timetable else { return false };
        let from_ms = self.now_ms.max(at_ms.saturating_sub(DAY_HOURS_MAX * HOUR_MS));

        // Sampling one due time per hour finds every date that has a run, however frequent the new schedule is.
        (0..2 * DAY_HOURS_MAX).any(|hour| {
            let start_ms = from_ms + hour * HOUR_MS;
            let sample_ms = new.next_between(start_ms, start_ms + HOUR_MS + 1);
            sample_ms.is_some_and(|due_ms| self.date(due_ms) == date)
        })
    }
}

/// Adds the advice to use `period` to a note about dates, if the task's callback names a date.
fn with_advice(note: String, definition: &Definition) -> String {
    if notes::sends_formatted_due_date(definition) {
        format!("{note} {}", notes::ADVICE)
    } else {
        note
    }
}

/// Whether this is a scheduled run, a backfill, or a manual retry of one of those.
fn stands_for_due_time(fire: FireKey) -> bool {
    let any_revision = 0;
    let original_run = fire.run(any_revision);
    original_run.is_scheduled() || original_run.is_backfill()
}

/// Whether `due_ms` is the task's next due time, or that of an unfinished scheduled run.
fn has_pending_run_at(state: &TaskState, due_ms: u64) -> bool {
    state.next_due_ms == Some(due_ms) || state.live.iter().any(|live| live.fire == FireKey::scheduled(due_ms))
}

fn dues_after(table: &Timetable, after_ms: u64) -> impl Iterator<Item = u64> {
    successors(table.next_after(after_ms), |due_ms| table.next_after(*due_ms))
}
