//! Keeps exactly one run for each day, week or month when an edit moves that run, or changes its zone.
//!
//! The old and the new schedule have *the same run* in a month, a week or a day if each has exactly one due time in it,
//! by its own zone. The task's next due time tells which of those runs are over, so no history is needed.
//!
//! For example, at 08:00, moving a daily run from 07:00 to 09:00 does not repeat it. Moving one from 09:00 to 07:00
//! leaves today's at 09:00. A task with `period` needs none of this, because its ledger knows which dates are done.

use std::iter::successors;
use std::ops::Range;

use crate::features::calendars::waits_for_calendar;
use crate::intent::decide::schedule::ScheduleEdit;
use crate::intent::decide::schedule::dated::DAY_MS;
use crate::spent::{is_spent, skip_spent_due_times, spent};
use crate::task::TaskState;
use xcron_schedule::Day;

/// Zones are up to 26 hours apart, so this many of a new schedule's next due times can be on dates that are over.
const DUES_BEHIND_MAX: usize = 3;
/// A due time that is older than this has its month behind it in every zone.
const MONTH_OVER_MS: u64 = 33 * DAY_MS;

/// The only run of a day, a week or a month, before and after an edit.
pub(super) struct SameRun {
    /// The days since 1970 that the run stands for.
    days: Range<i64>,
    old_ms: u64,
    new_ms: u64,
}

/// The month, the week from Monday, and the day that contain `day`.
fn spans_around(day: Day) -> [Range<i64>; 3] {
    let date = day.date().0;
    let monday = day.0 - i64::from(date.weekday().to_monday_zero_offset());
    [
        Day::of(date.first_of_month()).0..Day::of(date.last_of_month()).0 + 1,
        monday..monday + 7,
        day.0..day.0 + 1,
    ]
}

impl ScheduleEdit<'_> {
    /// The longest span goes first, because 31 January and 1 February are different months' runs, even in one week.
    fn same_run_on(&self, day: Day) -> Option<SameRun> {
        let (old, new) = self.dated_schedules.as_ref()?;
        spans_around(day).into_iter().find_map(|days| {
            Some(SameRun {
                old_ms: old.only_due_time_in(&days)?,
                new_ms: new.only_due_time_in(&days)?,
                days,
            })
        })
    }

    fn same_run_at(&self, old_ms: u64) -> Option<SameRun> {
        let (old, _) = self.dated_schedules.as_ref()?;
        self.same_run_on(old.clock.day(old_ms))
    }

    /// Whether the new schedule has the run that is due at `old_ms`, at whatever time.
    pub(super) fn moves_run_at(&self, old_ms: u64) -> bool {
        !self.has_period && self.same_run_at(old_ms).is_some()
    }

    /// The old schedule's first due time that has not come yet, and whose run no client has moved.
    fn upcoming_old_ms(&self) -> Option<u64> {
        let old = self.old_timetable.as_ref()?;
        let next_ms = self.old_position.next_due_ms?;

        let is_to_come = next_ms > self.now_ms || waits_for_calendar(old, self.state, self.now_ms);
        if is_to_come && !self.old_position.is_next_run_moved() {
            return Some(next_ms);
        }
        let after_ms = self.later_of_due_and_original_ms(next_ms).max(self.now_ms);
        skip_spent_due_times(old, self.state, old.next_after(after_ms))
    }

    /// Whether the task has reached a due time. Until then, no run is over.
    fn has_been_due(&self) -> bool {
        let position = self.old_position;
        let counts = &self.state.counts;
        self.state.begun > 0
            || counts.delivered + counts.failed > self.state.manual_fires.into()
            || self.state.latest_due_ms().is_some()
            || position.due_before_pause_ms.is_some()
            || position.is_next_run_moved()
            || position.next_due_ms.is_some_and(|due_ms| due_ms <= self.now_ms)
    }

    /// The new schedule's due times whose runs are skipped or have taken place, and that are not marked yet.
    pub(super) fn newly_spent_due_times(&self) -> Vec<u64> {
        if self.new_first_due_ms == TaskState::NO_DUE {
            return Vec::new();
        }
        let Some((old, new)) = &self.dated_schedules else {
            return Vec::new();
        };
        let upcoming_day = self
            .upcoming_old_ms()
            .map_or(i64::MAX, |due_ms| old.clock.day(due_ms).0);

        let mut runs = Vec::new();
        for spent_ms in spent(&old.timetable, self.state).filter(|spent_ms| spent_ms + MONTH_OVER_MS > self.now_ms) {
            let is_spent_run = |run: &SameRun| run.old_ms == spent_ms && !run.days.contains(&upcoming_day);
            runs.extend(self.same_run_at(spent_ms).filter(is_spent_run));
        }

        if !self.has_period && self.has_been_due() {
            let following = |due_ms: &u64| new.timetable.next_after(*due_ms);
            // A task that has ended has had no run after its end.
            let is_over = |run: &SameRun| {
                run.days.end <= upcoming_day && (self.old_position.next_due_ms.is_some() || self.has_run_in(run))
            };
            for due_ms in successors(Some(self.new_first_due_ms), following).take(DUES_BEHIND_MAX) {
                runs.extend(self.same_run_on(new.clock.day(due_ms)).filter(is_over));
            }
        }

        let mut dues_ms: Vec<u64> = runs.iter().map(|run| run.new_ms).collect();
        dues_ms.retain(|due_ms| *due_ms >= self.new_first_due_ms && !is_spent(&new.timetable, self.state, *due_ms));
        dues_ms.sort_unstable();
        dues_ms.dedup();
        dues_ms
    }

    fn has_run_in(&self, run: &SameRun) -> bool {
        let latest = self.state.latest_due_ms().and_then(|due_ms| self.same_run_at(due_ms));
        latest.is_some_and(|latest| run.days.end <= latest.days.end)
    }

    /// The due time that the old schedule's upcoming run has after the edit, if the new schedule has that run.
    ///
    /// If its new time has passed, the run keeps its old time. That time must still have the run's date in the new
    /// zone, because the callback may name it. So the run comes no later than the last second of that date.
    pub(super) fn due_time_of_upcoming_run(&self) -> Option<u64> {
        if self.has_period {
            return None;
        }

        let (old, new) = self.dated_schedules.as_ref()?;
        let old_ms = self.upcoming_old_ms().filter(|old_ms| *old_ms > self.now_ms)?;
        let run = self.same_run_at(old_ms)?;
        if run.new_ms >= self.new_first_due_ms {
            return Some(run.new_ms);
        }

        let before = |day| old_ms.min(new.midnight_ms(day) - 1_000);
        let on_same_date_ms = before(old.clock.day(old_ms).0 + 1);
        if on_same_date_ms > self.now_ms {
            return Some(on_same_date_ms);
        }
        Some(before(run.days.end)).filter(|due_ms| *due_ms > self.now_ms || self.state.pause.is_none())
    }
}
