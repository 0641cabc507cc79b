//! Decides what a new schedule does to the runs of the old one, and explains that to the client in the response's notes
//! (doc/design/tasks.md#edits).

use std::iter::successors;

use crate::apply::View;
use crate::features::periods::notes;
use crate::intent::decide::{Decided, Decider, Decision, Undecided, written};
use crate::intent::{Intent, Rejection};
use crate::op::tracking::{NextDue, ScheduleChange};
use crate::op::{Op, Seen};
use crate::spent::unspent;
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

        // The dialect only says how the cron expression is written.
        let new_bounds = Bounds {
            dialect: bounds.dialect,
            ..new.bounds.clone()
        };
        if new_bounds != *bounds {
            return Ok(false);
        }

        let (Some(new_table), Ok(Some(old_table))) = (self.timetable(new, old)?, old.timetable()) else {
            return Ok(false);
        };
        if new_table == old_table {
            return Ok(true);
        }

        // A new schedule restarts the count towards `max_runs`, so such a task is also compared by its next due times.
        let next_dues = |table| dues_after(table, self.at.now_ms).take(DUES_COMPARED);
        Ok(bounds.runs_max != 0 && next_dues(&new_table).eq(next_dues(&old_table)))
    }

    /// Whether this edit must go through [`Self::change_schedule`], which decides which unfinished runs to keep. A
    /// one-shot task that gets a different due time starts afresh instead.
    pub(super) fn keeps_runs(
        &self,
        old: &Task,
        due_ms: u64,
        is_same_schedule: bool,
        state: &TaskState,
    ) -> Result<bool, Undecided<V::Error>> {
        let is_due_time_open =
            state.next_due_ms == Some(due_ms) || state.live.iter().any(|live| live.fire == FireKey::scheduled(due_ms));
        let affects_runs = if old.definition.schedule.is_periodic() {
            !is_same_schedule || self.open_runs() == Some(OpenRuns::Cancel)
        } else {
            !is_same_schedule && is_due_time_open
        };

        Ok(affects_runs && self.is_tracking()?)
    }

    /// Decides an edit of the schedule: which runs are cancelled, what is due next, and which warnings to return.
    /// `first_ms` is the new schedule's first due time.
    pub(super) fn change_schedule(
        &self,
        old: Task,
        definition: &Definition,
        first_ms: u64,
        is_same_schedule: bool,
        state: &TaskState,
    ) -> Decided<V> {
        // Work on a copy of the state in which the due times that passed during a pause are skipped.
        let mut after_pause = state.clone();
        let mut next_ms = state.next_due_ms;
        let mut moved_from_ms = state.moved_from_ms;
        let mut held_ms = None;
        if let Some(passed) = self.passed(&old, state)? {
            // If a run was brought forward and then skipped by the pause, its original due time must not run either.
            if moved_from_ms > self.at.now_ms {
                after_pause
                    .tracking
                    .edit(|tracked| tracked.spent_ms.push(moved_from_ms));
            }

            // A due time that came before the pause began becomes a pending run.
            held_ms = next_ms.filter(|due_ms| *due_ms < passed.from_ms);
            next_ms = passed.next_due_ms;
            moved_from_ms = 0;
        }

        let was_periodic = old.definition.schedule.is_periodic();
        let edit = ScheduleEdit {
            old: old.timetable().ok().flatten(),
            new: self.timetable(definition, &old)?,
            first_ms,
            state: &after_pause,
            next_ms,
            moved_from_ms,
            choice: if was_periodic { self.open_runs() } else { None },
            has_jobs: old.definition.callback.completion().is_some(),
            has_fixed_delay: definition.schedule.is_fixed_delay() || old.definition.schedule.is_fixed_delay(),
            timezone: definition.timezone().or(old.definition.timezone()),
            now_ms: self.at.now_ms,
        };

        let runs_begun = if is_same_schedule { state.begun } else { 0 };
        let (next, due_ms) = edit.next_due(runs_begun).ok_or(Rejection::Finished)?;

        // If the old next due time has already come, the edit turns it into a run, which it may also cancel.
        let opened_ms = match next {
            NextDue::Opened { .. } => next_ms,
            _ => None,
        };
        let cancelled = edit.cancelled_runs(held_ms.into_iter().chain(opened_ms));

        let notes = [
            edit.note_cancelled(&cancelled),
            edit.note_twice(due_ms, opened_ms)
                .map(|note| with_advice(note, definition)),
            edit.note_dropped(next, due_ms)
                .map(|note| with_advice(note, definition)),
        ];
        let change = ScheduleChange {
            delay_ms: self.delay_ms(definition),
            next,
            cancelled,
            resets_runs: !is_same_schedule,
            notes: notes.into_iter().flatten().collect(),
        };

        let replace = self.replacement(old, definition, (due_ms, Some(Seen::of(state))), state)?;
        let written = written(replace.revision);
        let op = Op::ChangeSchedule(replace, Box::new(change));
        Ok(Decision::Propose(op, written))
    }

    fn open_runs(&self) -> Option<OpenRuns> {
        if let Intent::WithOpenRuns(_, choice) = self.request.intent {
            Some(choice)
        } else {
            None
        }
    }

    fn timetable(&self, definition: &Definition, old: &Task) -> Result<Option<Timetable>, Undecided<V::Error>> {
        let timetable = self.with_calendar(definition)?.timetable(self.seed(), old.created_ms);
        Ok(timetable.map_err(|error| Rejection::BadSchedule(error.to_string()))?)
    }
}

/// The inputs for deciding how a schedule change affects a task's runs. Times are in milliseconds since the Unix epoch.
struct ScheduleEdit<'e> {
    /// The timetable before the edit. Like `new`, it is `None` for a one-shot task.
    old: Option<Timetable>,
    new: Option<Timetable>,
    first_ms: u64,
    state: &'e TaskState,
    /// The task's next due time, after skipping those that passed during a pause. `moved_from_ms` is adjusted likewise.
    next_ms: Option<u64>,
    moved_from_ms: u64,
    choice: Option<OpenRuns>,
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
        if due_ms == self.first_ms {
            return true;
        }
        let Some(new) = &self.new else { return false };

        new.has(due_ms) || !self.old.as_ref().is_some_and(|old| old.has(due_ms))
    }

    /// The unfinished runs that the edit cancels. `opened_ms` are the due times that the edit itself turns into runs.
    fn cancelled_runs(&self, opened_ms: impl Iterator<Item = u64>) -> Vec<FireKey> {
        let opened = opened_ms.map(|due_ms| LiveFire {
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
        if let Some(choice) = self.choice {
            return choice == OpenRuns::Keep;
        }

        let may_be_in_flight = self.has_jobs && live.at_ms() <= self.now_ms && !self.state.must_stay(live);
        if live.is_running() || may_be_in_flight || self.has_fixed_delay {
            return true;
        }

        // Only the kind of run matters here, so any revision will do.
        let run = live.fire.run(0);
        let is_from_schedule = run.is_scheduled() || run.is_backfill();
        !is_from_schedule || self.keeps_due_time(live.fire.due_ms)
    }

    /// Returns how to treat the old next due time, and the next due time after the edit. `None` if the new schedule has
    /// no unused due time left.
    ///
    /// A due time is used, or spent, if a client has skipped it or run it early. `runs_begun` is the number of runs
    /// that already count towards `max_runs`.
    fn next_due(&self, runs_begun: u64) -> Option<(NextDue, u64)> {
        let Some(next_ms) = self.next_ms else {
            return Some((NextDue::Forgotten, self.first_unspent()?));
        };
        if self.has_fixed_delay && self.state.first_in_line().is_some() {
            // With a fixed delay, each run schedules the next. This due time waits behind an unfinished run, so nothing
            // was sent for it, and making it a run would start a second sequence of runs.
            return Some((NextDue::Forgotten, self.first_unspent()?));
        }

        // A run that a client has moved is judged by the due time that it had on the old schedule.
        let has_come = next_ms <= self.now_ms;
        let is_moved = self.moved_from_ms != 0;
        let original_ms = if is_moved { self.moved_from_ms } else { next_ms };
        let used_until_ms = next_ms.max(self.moved_from_ms);
        let survives = !self.has_fixed_delay
            && self.keeps_due_time(original_ms)
            && (self.new.is_some() || next_ms == self.first_ms);

        // The new schedule must not bring back a run that the client cancels with this edit.
        let is_cancelled = has_come && self.choice == Some(OpenRuns::Cancel);
        let new_first_ms = if is_cancelled && self.first_ms <= used_until_ms {
            let spent_ms = if survives { self.moved_from_ms } else { 0 };
            self.unspent_after(self.now_ms.max(spent_ms), runs_begun)
        } else {
            self.first_unspent()
        };

        let stays_next = new_first_ms == Some(next_ms) || (survives && (has_come || is_moved));
        if stays_next && !is_cancelled {
            let following_ms = self.unspent_after(used_until_ms, runs_begun + 1);
            return Some((NextDue::Shared { following_ms }, next_ms));
        }

        let next = if has_come {
            self.open_due_time(next_ms, new_first_ms)
        } else if survives {
            // The new schedule reaches this due time later, so nothing is lost.
            NextDue::Forgotten
        } else {
            NextDue::Cancelled
        };
        Some((next, new_first_ms?))
    }

    /// The new schedule's first due time that a client has neither skipped nor run early.
    fn first_unspent(&self) -> Option<u64> {
        match &self.new {
            Some(new) => unspent(new, self.state, Some(self.first_ms)),
            None => Some(self.first_ms),
        }
    }

    /// Like [`Self::first_unspent`], but after `after_ms`, when `begun` runs count towards `max_runs`.
    fn unspent_after(&self, after_ms: u64, begun: u64) -> Option<u64> {
        let new = self.new.as_ref()?;
        unspent(new, self.state, new.following(after_ms, begun))
    }

    /// Turns a due time that has come into a run, and counts the old schedule's due times that have passed since.
    fn open_due_time(&self, due_ms: u64, new_first_ms: Option<u64>) -> NextDue {
        let Some(old) = &self.old else {
            return NextDue::Opened {
                missed_from_ms: 0,
                missed: 0,
            };
        };

        // From its first due time on, the new schedule applies, so count only until just before it.
        let until_ms = self.now_ms.min(new_first_ms.unwrap_or(u64::MAX) - 1);
        let missed = old.missed(due_ms, until_ms).skipped;
        let missed_from_ms = old.next_after(due_ms).unwrap_or(0);
        NextDue::Opened { missed_from_ms, missed }
    }

    fn time(&self, at_ms: u64) -> String {
        local_time(at_ms, self.timezone)
    }

    fn date(&self, at_ms: u64) -> String {
        self.time(at_ms).chars().take("2000-01-01".len()).collect()
    }

    fn was_daily_or_rarer(&self) -> bool {
        let Some(old) = &self.old else { return false };
        if self.has_fixed_delay {
            return false;
        }

        let next_ms = old.next_after(self.now_ms);
        let gap_ms = next_ms.and_then(|due_ms| old.shortest_gap_ms(due_ms));
        gap_ms.is_none_or(|gap_ms| gap_ms >= DAY_MS_MIN)
    }

    fn note_cancelled(&self, cancelled: &[FireKey]) -> Option<String> {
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
    /// For example, moving a daily task from 09:00 to 17:00 at noon runs it twice that day. `opened_ms` is an old due
    /// time that this edit turns into a run.
    fn note_twice(&self, due_ms: u64, opened_ms: Option<u64>) -> Option<String> {
        // Also get the last due time from the old schedule, because newer outcomes may have evicted its outcome.
        let last_scheduled_ms = match &self.old {
            Some(old) if self.state.dues_past > 0 => old.previous(self.now_ms + 1),
            _ => None,
        };
        let previous_ms = self.state.latest_due_ms().max(opened_ms).max(last_scheduled_ms);
        let following_ms = match &self.new {
            Some(new) if due_ms != TaskState::NO_DUE => new.next_after(due_ms.max(self.moved_from_ms)),
            _ => None,
        };

        let spent_ms = self.state.tracking.spent_ms.iter().copied();
        let mut nearby_dues_ms = previous_ms.into_iter().chain(spent_ms).chain(following_ms);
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
    fn note_dropped(&self, next: NextDue, due_ms: u64) -> Option<String> {
        if next != NextDue::Cancelled {
            return None;
        }
        let dropped_ms = self.next_ms?;

        if self.moved_from_ms != 0 {
            let time = self.time(dropped_ms);
            return Some(format!("This edit drops the run that was moved to {time}."));
        }

        let date = self.date(dropped_ms);
        if !self.was_daily_or_rarer() || self.has_run_on(&date, dropped_ms) || self.date(due_ms) == date {
            return None;
        }
        Some(format!(
            "This edit leaves {date} without a run: one was due at {}. If it is needed, run the task that day.",
            self.time(dropped_ms)
        ))
    }

    /// Whether the new schedule has a future run on `date`, which is the local date of `at_ms`.
    fn has_run_on(&self, date: &str, at_ms: u64) -> bool {
        let Some(new) = &self.new else { return false };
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
    if notes::renders_date(definition) {
        format!("{note} {}", notes::ADVICE)
    } else {
        note
    }
}

fn dues_after(table: &Timetable, after_ms: u64) -> impl Iterator<Item = u64> {
    successors(table.next_after(after_ms), |due_ms| table.next_after(*due_ms))
}
