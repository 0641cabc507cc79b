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
/// Two schedules with `max_runs` are treated as equal if this many of their next due times match.
const DUES_COMPARED: usize = 64;
/// Maximum number of cancelled runs that a note lists.
const RUNS_NAMED: usize = 5;

impl<V: View> Decider<'_, V> {
    /// Whether `new` has the same schedule as `old`, even if it is written differently.
    pub(super) fn is_same_schedule(&self, new: &Definition, old: &Task) -> Result<bool, Undecided<V::Error>> {
        let Definition { schedule, bounds, .. } = &old.definition;
        if (&new.schedule, &new.bounds) == (schedule, bounds) {
            return Ok(true);
        }
        if !schedule.is_periodic()
            || *bounds
                != (Bounds {
                    dialect: bounds.dialect,
                    ..new.bounds.clone()
                })
        {
            return Ok(false);
        }
        let (Some(new), Ok(Some(old))) = (self.timetable(new, old)?, old.timetable()) else {
            return Ok(false);
        };
        let dues = |table| dues_after(table, self.at.now_ms).take(DUES_COMPARED);
        Ok(new == old || (bounds.runs_max != 0 && dues(&new).eq(dues(&old))))
    }

    /// Whether this edit must go through [`Self::change_schedule`], which decides which unfinished runs to keep. A
    /// one-shot task that gets a different due time starts afresh instead.
    pub(super) fn keeps_runs(
        &self,
        old: &Task,
        (due_ms, seen): (u64, Option<Seen>),
        state: &TaskState,
    ) -> Result<bool, Undecided<V::Error>> {
        let is_open =
            state.next_due_ms == Some(due_ms) || state.live.iter().any(|live| live.fire == FireKey::scheduled(due_ms));
        let applies = if old.definition.schedule.is_periodic() {
            seen.is_none() || self.open_runs() == Some(OpenRuns::Cancel)
        } else {
            seen.is_none() && is_open
        };
        Ok(applies && self.is_tracking()?)
    }

    /// Decides an edit of the schedule: which runs are cancelled, what is due next, and which warnings to return.
    /// `first_ms` is the new schedule's first due time, and `stays` is `Some` if the schedule itself is unchanged.
    pub(super) fn change_schedule(
        &self,
        old: Task,
        definition: &Definition,
        (first_ms, stays): (u64, Option<Seen>),
        state: &TaskState,
    ) -> Decided<V> {
        let passed = self.passed(&old, state)?;
        // If a run was brought forward and then skipped by the pause, its original due time must not run either.
        let mut after_pause = state.clone();
        after_pause.tracking.edit(|tracked| {
            tracked.spent_ms.extend(
                passed
                    .map(|_| state.moved_from_ms)
                    .filter(|from_ms| *from_ms > self.at.now_ms),
            );
        });
        let edit = ScheduleEdit {
            old: old.timetable().ok().flatten(),
            new: self.timetable(definition, &old)?,
            first_ms,
            state: &after_pause,
            next_ms: passed.map_or(state.next_due_ms, |passed| passed.next_due_ms),
            moved_from_ms: passed.map_or(state.moved_from_ms, |_| 0),
            choice: self.open_runs().filter(|_| old.definition.schedule.is_periodic()),
            has_jobs: old.definition.callback.completion().is_some(),
            has_fixed_delay: definition.schedule.is_fixed_delay() || old.definition.schedule.is_fixed_delay(),
            timezone: definition.timezone().or(old.definition.timezone()),
            now_ms: self.at.now_ms,
        };
        let (next, due_ms) = edit
            .next_due(stays.map_or(0, |_| state.begun))
            .ok_or(Rejection::Finished)?;
        // A due time that came before the pause began also becomes a pending run.
        let held_ms = state
            .next_due_ms
            .filter(|next_ms| passed.is_some_and(|passed| *next_ms < passed.from_ms));
        let opened_ms = edit.next_ms.filter(|_| matches!(next, NextDue::Opened { .. }));
        let opened = held_ms.into_iter().chain(opened_ms).map(|due_ms| LiveFire {
            fire: FireKey::scheduled(due_ms),
            run: 0,
            attempts: 0,
            phase: Phase::Queued { at_ms: due_ms },
        });
        let open = state.live.iter().copied().chain(opened);
        let cancelled: Vec<_> = open.filter(|live| !edit.keeps(live)).map(|live| live.fire).collect();
        let advised = |note: String| {
            if notes::renders_date(definition) {
                format!("{note} {}", notes::ADVICE)
            } else {
                note
            }
        };
        let notes = [
            edit.note_cancelled(&cancelled),
            edit.note_twice(due_ms, opened_ms).map(advised),
            edit.note_dropped(next, due_ms).map(advised),
        ];
        let change = ScheduleChange {
            delay_ms: self.delay_ms(definition),
            next,
            cancelled,
            resets_runs: stays.is_none(),
            notes: notes.into_iter().flatten().collect(),
        };
        let replace = self.replacement(old, definition, (due_ms, Some(Seen::of(state))), state)?;
        let written = written(replace.revision);
        Ok(Decision::Propose(
            Op::ChangeSchedule(replace, Box::new(change)),
            written,
        ))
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
    fn leaves(&self, due_ms: u64) -> bool {
        let has = |table: &Timetable| table.has(due_ms);
        due_ms == self.first_ms
            || self
                .new
                .as_ref()
                .is_some_and(|new| has(new) || !self.old.as_ref().is_some_and(has))
    }

    fn keeps(&self, live: &LiveFire) -> bool {
        let may_be_in_flight = self.has_jobs && live.at_ms() <= self.now_ms && !self.state.must_stay(live);
        match self.choice {
            // Always keep calls to `on_result`, and claimed at-most-once attempts, which cannot be taken back.
            _ if live.fire.trigger == Trigger::Result || live.is_claimed() => true,
            Some(choice) => choice == OpenRuns::Keep,
            None => {
                let run = live.fire.run(0);
                live.is_running()
                    || may_be_in_flight
                    || self.has_fixed_delay
                    || !(run.is_scheduled() || run.is_backfill())
                    || self.leaves(live.fire.due_ms)
            }
        }
    }

    /// Returns how to treat the old next due time, and the next due time after the edit. `None` if the new schedule has
    /// no unused due time left.
    fn next_due(&self, begun: u64) -> Option<(NextDue, u64)> {
        let unspent = |due_ms| self.new.as_ref().map_or(due_ms, |new| unspent(new, self.state, due_ms));
        let Some(next_ms) = self.next_ms else {
            return Some((NextDue::Forgotten, unspent(Some(self.first_ms))?));
        };
        if self.has_fixed_delay && self.state.first_in_line().is_some() {
            // The due time waits behind an open run, so nothing was sent for it. Opening it would fork the chain.
            return Some((NextDue::Forgotten, unspent(Some(self.first_ms))?));
        }

        let (has_come, is_moved) = (next_ms <= self.now_ms, self.moved_from_ms != 0);
        let is_left = !self.has_fixed_delay
            && self.leaves(if is_moved { self.moved_from_ms } else { next_ms })
            && (self.new.is_some() || next_ms == self.first_ms);
        let is_cancelled = has_come && self.choice == Some(OpenRuns::Cancel);
        let following =
            |after_ms: u64, begun| unspent(self.new.as_ref().and_then(|new| new.following(after_ms, begun)));
        let first_ms = if is_cancelled && self.first_ms <= next_ms.max(self.moved_from_ms) {
            following(self.now_ms.max(if is_left { self.moved_from_ms } else { 0 }), begun)
        } else {
            unspent(Some(self.first_ms))
        };
        if !is_cancelled && (first_ms == Some(next_ms) || (is_left && (has_come || is_moved))) {
            let following_ms = following(next_ms.max(self.moved_from_ms), begun + 1);
            return Some((NextDue::Shared { following_ms }, next_ms));
        }
        let next = if has_come {
            let missed = self.old.as_ref().map_or(0, |old| {
                old.missed(next_ms, self.now_ms.min(first_ms.unwrap_or(u64::MAX) - 1))
                    .skipped
            });
            let missed_from_ms = self.old.as_ref().and_then(|old| old.next_after(next_ms)).unwrap_or(0);
            NextDue::Opened { missed_from_ms, missed }
        } else if is_left {
            NextDue::Forgotten
        } else {
            NextDue::Cancelled
        };
        Some((next, first_ms?))
    }

    fn time(&self, at_ms: u64) -> String {
        local_time(at_ms, self.timezone)
    }

    fn date(&self, at_ms: u64) -> String {
        self.time(at_ms).chars().take("2000-01-01".len()).collect()
    }

    fn was_daily_or_rarer(&self) -> bool {
        let is_rare = |old: &Timetable| {
            old.next_after(self.now_ms)
                .and_then(|due_ms| old.shortest_gap_ms(due_ms))
                .is_none_or(|gap_ms| gap_ms >= DAY_MS_MIN)
        };
        !self.has_fixed_delay && self.old.as_ref().is_some_and(is_rare)
    }

    fn note_cancelled(&self, cancelled: &[FireKey]) -> Option<String> {
        let times: Vec<_> = cancelled
            .iter()
            .take(RUNS_NAMED)
            .map(|fire| self.time(fire.due_ms))
            .collect();
        let more = if cancelled.len() > RUNS_NAMED { ", ..." } else { "" };
        let runs = if cancelled.len() == 1 {
            "the open run".to_owned()
        } else {
            format!("{} open runs", cancelled.len())
        };
        (!cancelled.is_empty()).then(|| format!("This edit cancels {runs} due at {}{more}. A cancelled run is an open failure until you retry or resolve it.", times.join(", ")))
    }

    fn note_twice(&self, due_ms: u64, opened_ms: Option<u64>) -> Option<String> {
        // Also get the last due time from the old schedule, because newer outcomes may have evicted its outcome.
        let passed_ms = self
            .old
            .as_ref()
            .filter(|_| self.state.dues_past > 0)
            .and_then(|old| old.previous(self.now_ms + 1));
        let earlier = self
            .state
            .latest_due_ms()
            .max(opened_ms)
            .max(passed_ms)
            .into_iter()
            .chain(self.state.tracking.spent_ms.iter().copied());
        let later = self
            .new
            .as_ref()
            .filter(|_| due_ms != TaskState::NO_DUE)
            .and_then(|new| new.next_after(due_ms.max(self.moved_from_ms)));
        let other_ms = earlier
            .chain(later)
            .find(|other_ms| *other_ms != due_ms && self.date(*other_ms) == self.date(due_ms))?;
        let (first, second) = (self.time(other_ms.min(due_ms)), self.time(other_ms.max(due_ms)));
        self.was_daily_or_rarer().then(|| {
            format!(
                "This edit gives one date two runs: at {first} and at {second}. If one is enough, skip the next run."
            )
        })
    }

    fn note_dropped(&self, next: NextDue, due_ms: u64) -> Option<String> {
        let next_ms = self.next_ms.filter(|_| next == NextDue::Cancelled)?;
        if self.moved_from_ms != 0 {
            return Some(format!(
                "This edit drops the run that was moved to {}.",
                self.time(next_ms)
            ));
        }
        let (date, from_ms) = (
            self.date(next_ms),
            self.now_ms.max(next_ms.saturating_sub(25 * HOUR_MS)),
        );
        // Sampling one due time per hour finds every date that has a run, however frequent the new schedule is.
        let near = (0..50).filter_map(|hour| {
            self.new
                .as_ref()?
                .next_between(from_ms + hour * HOUR_MS, from_ms + (hour + 1) * HOUR_MS + 1)
        });
        let is_dropped = self.was_daily_or_rarer() && !near.chain([due_ms]).any(|due_ms| self.date(due_ms) == date);
        is_dropped.then(|| {
            format!(
                "This edit leaves {date} without a run: one was due at {}. If it is needed, run the task that day.",
                self.time(next_ms)
            )
        })
    }
}

fn dues_after(table: &Timetable, after_ms: u64) -> impl Iterator<Item = u64> {
    successors(table.next_after(after_ms), |due_ms| table.next_after(*due_ms))
}
