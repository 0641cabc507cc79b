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

        // The schedule's options, such as its start and end, must match. The cron dialect is exempt, because it only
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

        // Different timetables can still give the same due times. That matters with `max_runs`, whose count a new
        // schedule restarts, so such a task is also compared by its next due times.
        let next_dues = |table| dues_after(table, self.at.now_ms).take(DUES_COMPARED);
        Ok(bounds.runs_max != 0 && next_dues(&new_table).eq(next_dues(&old_table)))
    }

    /// Whether this edit must go through [`Self::change_schedule`], which keeps or cancels each unfinished run.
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
            // A one-shot task with another due time simply starts afresh. But a new schedule may begin at the very time
            // of the pending run, which must then not be sent twice.
            !is_same_schedule && has_pending_run_at(state, new_due_ms)
        };
        if !affects_runs {
            return Ok(false);
        }

        // Release 0.2.0 cannot apply the operation that `change_schedule` proposes.
        let replicas_are_newer_than_0_2 = self.is_tracking()?;
        Ok(replicas_are_newer_than_0_2)
    }

    /// Decides an edit of the schedule: which runs are cancelled, what is due next, and which warnings to return.
    /// `new_first_ms` is the new schedule's first due time.
    ///
    /// An edit that keeps the schedule (`is_same_schedule`) comes here if the client asks to cancel the unfinished
    /// runs.
    pub(super) fn change_schedule(
        &self,
        old: Task,
        definition: &Definition,
        new_first_ms: u64,
        is_same_schedule: bool,
        state: &TaskState,
    ) -> Decided<V> {
        let after_pause = self.skip_paused_due_times(&old, state)?;
        let edit = self.schedule_edit(&old, definition, new_first_ms, &after_pause)?;

        let runs_towards_max = if is_same_schedule { state.begun } else { 0 };
        let (old_due_treatment, new_due_ms) = edit.next_due(runs_towards_max).ok_or(Rejection::Finished)?;

        // The edit turns old due times that have come into runs, which it may also cancel: the next one, and one that
        // came just before a pause.
        let queued_ms = match old_due_treatment {
            NextDue::QueueRun { .. } => after_pause.next_due_ms,
            _ => None,
        };
        let cancelled = edit.cancelled_runs(after_pause.due_before_pause_ms.into_iter().chain(queued_ms));

        let notes = [
            edit.warn_of_cancelled_runs(&cancelled),
            edit.warn_of_second_run(new_due_ms, queued_ms)
                .map(|note| with_advice(note, definition)),
            edit.warn_of_dropped_run(old_due_treatment, new_due_ms)
                .map(|note| with_advice(note, definition)),
        ];
        let change = ScheduleChange {
            jitter_ms: self.delay_ms(definition),
            next: old_due_treatment,
            cancelled,
            resets_run_count: !is_same_schedule,
            notes: notes.into_iter().flatten().collect(),
        };

        // The operation is valid only while the old schedule stands where it does now.
        let expected_position = Some(Seen::of(state));
        let replace = self.replacement(old, definition, (new_due_ms, expected_position), state)?;
        let response = written(replace.revision);
        let op = Op::ChangeSchedule(replace, Box::new(change));
        Ok(Decision::Propose(op, response))
    }

    /// Collects the facts about the `old` task and its `new` definition that decide what becomes of its runs.
    /// `after_pause` is where the task stands once the due times that have passed during a pause are skipped.
    fn schedule_edit<'e>(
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
            has_jobs: old.definition.callback.completion().is_some(),
            has_fixed_delay: new.schedule.is_fixed_delay() || old.definition.schedule.is_fixed_delay(),
            timezone: new.timezone().or(old.definition.timezone()),
            now_ms: self.at.now_ms,
        })
    }

    /// Computes where the task stands once the due times that have passed during a pause are skipped.
    fn skip_paused_due_times(&self, task: &Task, state: &TaskState) -> Result<AfterPause, Undecided<V::Error>> {
        let mut after_pause = AfterPause {
            state: state.clone(),
            next_due_ms: state.next_due_ms,
            moved_from_ms: state.moved_from_ms,
            due_before_pause_ms: None,
        };
        let passed_during_pause = self.passed(task, state)?;
        let Some(skipped) = passed_during_pause else {
            return Ok(after_pause);
        };

        // If a run was brought forward and then skipped by the pause, its original due time must not run either.
        // `moved_from_ms` is that time, or 0 if the run was not moved.
        let original_ms = std::mem::take(&mut after_pause.moved_from_ms);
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
        let timetable = self.with_calendar(definition)?.timetable(self.seed(), old.created_ms);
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
    has_jobs: bool,
    /// Whether either schedule is a fixed delay. The two then have no due times to compare, so open runs continue.
    has_fixed_delay: bool,
    timezone: Option<&'e str>,
    now_ms: u64,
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
        // Always keep calls to `on_result`, and claimed at-most-once attempts, which cannot be taken back.
        if live.fire.trigger == Trigger::Result || live.is_claimed() {
            return true;
        }

        // The client's explicit choice overrides the rules below.
        if let Some(choice) = self.keep_or_cancel {
            return choice == OpenRuns::Keep;
        }

        // A long job may finish.
        if live.is_running() || self.may_be_starting_job(live) {
            return true;
        }

        // A run that stands for a due time survives if the new schedule keeps that time. Other runs cannot be judged
        // like this, and neither can those of a fixed delay, which has no set times.
        self.has_fixed_delay || !stands_for_due_time(live.fire) || self.keeps_due_time(live.fire.due_ms)
    }

    /// Whether a receiver may have accepted this run as a long job, although that is not recorded yet.
    fn may_be_starting_job(&self, run: &LiveFire) -> bool {
        self.has_jobs && run.at_ms() <= self.now_ms && !self.state.must_stay(run)
    }

    /// Decides what a schedule edit does with the old next due time, and returns that with the next due time after the
    /// edit. `None` if the new schedule has none left.
    ///
    /// Due times that a client has skipped or run early are *spent*, and never come due again. `runs_begun` is the
    /// number of runs that already count towards `max_runs`.
    fn next_due(&self, runs_begun: u64) -> Option<(NextDue, u64)> {
        let Some(old_next_ms) = self.old_next_ms else {
            return Some((NextDue::DropSilently, self.first_unspent()?));
        };
        if self.has_fixed_delay && self.state.first_in_line().is_some() {
            // An unfinished run is first in line, so nothing was sent for the due time behind it. With a fixed delay,
            // each run schedules the next, and making that due time a run would start a second sequence of runs.
            return Some((NextDue::DropSilently, self.first_unspent()?));
        }

        let is_due = old_next_ms <= self.now_ms;
        let fits_new_schedule = self.fits_new_schedule(old_next_ms);

        // The client cancels the unfinished runs. Queue the due run, so that the caller cancels it with the others.
        if is_due && self.keep_or_cancel == Some(OpenRuns::Cancel) {
            let first_due_ms = self.first_due_after_cancelling(old_next_ms, fits_new_schedule, runs_begun);
            return Some((self.queue_due_run(old_next_ms, first_due_ms), first_due_ms?));
        }

        // A run that is due or was moved stays next if it fits, even if the new schedule would begin with another time.
        let first_due_ms = self.first_unspent();
        let is_moved_by_client = self.moved_from_ms != 0;
        let stays_next = first_due_ms == Some(old_next_ms) || (fits_new_schedule && (is_due || is_moved_by_client));
        if stays_next {
            let following_ms = self.unspent_after(self.later_of_due_and_original_ms(old_next_ms), runs_begun + 1);
            return Some((NextDue::Keep { following_ms }, old_next_ms));
        }

        let treatment = if is_due {
            self.queue_due_run(old_next_ms, first_due_ms)
        } else if fits_new_schedule {
            // The new schedule reaches this due time later, so nothing is lost.
            NextDue::DropSilently
        } else {
            NextDue::Cancel
        };
        Some((treatment, first_due_ms?))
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
            return self.first_unspent();
        }

        // If the run was brought forward from a time that the new schedule has too, skip that time as well.
        let original_ms = if fits_new_schedule { self.moved_from_ms } else { 0 };
        self.unspent_after(self.now_ms.max(original_ms), runs_begun)
    }

    /// The new schedule's first due time that a client has neither skipped nor run early.
    fn first_unspent(&self) -> Option<u64> {
        match &self.new_timetable {
            Some(new) => skip_spent_due_times(new, self.state, Some(self.new_first_ms)),
            None => Some(self.new_first_ms),
        }
    }

    /// Like [`Self::first_unspent`], but after `after_ms`, when `begun` runs count towards `max_runs`.
    fn unspent_after(&self, after_ms: u64, begun: u64) -> Option<u64> {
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
        // Also get the last due time from the old schedule, because newer outcomes may have evicted its outcome.
        let was_ever_due = self.state.dues_past > 0;
        let last_scheduled_ms = match &self.old_timetable {
            Some(old) if was_ever_due => old.previous(self.now_ms + 1),
            _ => None,
        };
        let previous_ms = self.state.latest_due_ms().max(queued_ms).max(last_scheduled_ms);

        // If a client has brought the next run forward, the schedule continues after that run's original time.
        let following_ms = match &self.new_timetable {
            Some(new) if due_ms != TaskState::NO_DUE => new.next_after(self.later_of_due_and_original_ms(due_ms)),
            _ => None,
        };

        let skipped_or_run_early = self.state.tracking.spent_due_times.iter().copied();
        let mut nearby_dues_ms = previous_ms.into_iter().chain(skipped_or_run_early).chain(following_ms);
        let other_ms =
            nearby_dues_ms.find(|&other_ms| other_ms != due_ms && self.date(other_ms) == self.date(due_ms))?;
        if !self.was_daily_or_rarer() {
            return None;
        }

        let first = self.time(other_ms.min(due_ms));
        let second = self.time(other_ms.max(due_ms));
        Some(format!(
            "This edit gives one date two runs: at {first} and at {second}. If one is enough, skip the next run."
        ))
    }

    /// Warns if the edit cancels a run that a client has moved, or the only run of a date.
    fn warn_of_dropped_run(&self, old_due_treatment: NextDue, new_next_ms: u64) -> Option<String> {
        if old_due_treatment != NextDue::Cancel {
            return None;
        }
        let dropped_ms = self.old_next_ms?;

        if self.moved_from_ms != 0 {
            let time = self.time(dropped_ms);
            return Some(format!("This edit drops the run that was moved to {time}."));
        }

        let date = self.date(dropped_ms);
        if !self.was_daily_or_rarer() || self.has_run_on(&date, dropped_ms) || self.date(new_next_ms) == date {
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
