//! Each Raft group's own copies of business-day calendars, and how a calendar change moves a task's next due time
//! (doc/design/schedules.md#calendars).
//!
//! Replicas never read the directory (the replicated cluster settings, which hold the originals) while they apply
//! operations, so calendars reach them through the log. The business-day calculations are in `schedule/`.
//!
//! A write of a task carries the copy from which its due time was computed. If the group's copy has changed meanwhile,
//! the leader decides the write again.
//!
//! **Stored due times are updated in the background.** Leaders move them in log entries of 256 tasks, one group per
//! node at a time. Two counters show how many of a calendar's tasks are outdated, so a new leader knows whether work
//! remains. Before each attempt, the leader checks the task against the copy, and waits for any change that it has
//! proposed.
//!
//! **Beyond `valid_until`, runs wait.** The stored due time is then only a guess, which is never sent. An extension
//! counts as if it had come in time, and the task continues from the old end as it would after downtime.

pub(crate) mod apply;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::apply::View;
use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::directory::Directory;
use crate::op::calendar::Move;
use crate::secondary_index::{IndexTerm, label};
use crate::spent::skip_spent_due_times;
use crate::stored::{RecordError, Sections};
use crate::task::{Bounds, Life, Outcome, Task, TaskState};
use xcron_schedule::{Business, BusinessDays, Calendar, Day, Timetable};
use xcron_types::id::TaskKey;
use xcron_types::language::Language;
use xcron_types::limits::CALENDAR_WARNING_DAYS;

mod id;

pub use id::CalendarId;

impl CalendarId {
    pub fn row(self, home: TaskKey) -> AuxKey {
        CalendarCopy::key(self.0, home)
    }

    /// The internal label that indexes all tasks using this calendar, including finished ones. Its name is a control
    /// character, so it cannot collide with a user's label.
    pub fn label(self) -> u64 {
        label("\u{2}", &u64::from_be_bytes(self.0).to_string())
    }

    /// The secondary index entry whose count is the number of pending tasks that use this calendar.
    pub fn users(self) -> IndexTerm {
        IndexTerm::Calendar(u64::from_be_bytes(self.0))
    }

    /// The secondary index entry that counts this calendar's pending tasks whose [`TaskState::calendar_ms`] equals
    /// `calendar_ms`.
    pub fn users_as_of(self, calendar_ms: u64) -> IndexTerm {
        IndexTerm::Calendar(xxh3_64([self.0, calendar_ms.to_be_bytes()].as_flattened()))
    }
}

/// A business-day calendar as one Raft group stores it for its own tasks, copied from the cluster settings. Stored, so
/// the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CalendarCopy {
    /// The calendar's key in the directory: `namespace/name`.
    pub key: String,
    pub calendar: Calendar,
    /// Whether the calendar was deleted. The group then keeps the copy only for tasks that already use it.
    pub is_deleted: bool,
    /// When an alert was last raised because this version of the calendar is running out of dates, in milliseconds
    /// since the Unix epoch; 0 if never.
    pub warned_ms: u64,
}

impl AuxRow for CalendarCopy {
    const KIND: AuxKind = AuxKind::Calendar;
    const SECTIONS: &[u8] = &[LATE_EXTENSION];

    fn write_sections(&self, sections: &mut Sections<'_>) {
        sections.put(LATE_EXTENSION, self.calendar.late_extension);
    }

    fn read_sections(&mut self, sections: &Sections<'_>) -> Result<(), RecordError> {
        self.calendar.late_extension = sections.get("calendar", LATE_EXTENSION)?;
        Ok(())
    }
}

/// The section of a [`CalendarCopy`] for [`Calendar::late_extension`].
const LATE_EXTENSION: u8 = 1;

impl CalendarCopy {
    pub fn new(key: String, calendar: Calendar) -> Self {
        Self {
            key,
            calendar,
            is_deleted: false,
            warned_ms: 0,
        }
    }

    pub fn read<V: View>(view: &V, id: CalendarId) -> Result<Option<Self>, V::Error> {
        let Some(bytes) = view.auxiliary(&id.row(view.home()))? else {
            return Ok(None);
        };

        match Self::decode(&bytes) {
            Ok(copy) => Ok(Some(copy)),
            Err(error) => view.unreadable(error).map_or(Ok(None), Err),
        }
    }
}

/// Reads the calendar that the task names from this Raft group's rows, and stores it in `task`. Call this before
/// computing the task's due times.
#[inline]
pub fn attach<V: View>(view: &V, task: &mut Task) -> Result<(), V::Error> {
    if let Some(used) = &mut task.definition.bounds.calendar {
        let copy = CalendarCopy::read(view, CalendarId::of(task.id.namespace(), &used.name))?;
        used.attached = copy.map(|copy| Arc::new(copy.calendar));
    }
    Ok(())
}

impl Directory {
    /// Like [`attach`], but takes the calendar from the directory, for callers outside the task's group.
    pub fn attach_calendar(&self, namespace: &str, bounds: &mut Bounds) {
        if let Some(used) = &mut bounds.calendar {
            used.attached = self
                .calendars
                .get(&format!("{namespace}/{}", used.name))
                .cloned()
                .map(Arc::new);
        }
    }
}

/// Whether the schedule must wait for an extension of its calendar, because a due time beyond the calendar's end has come
/// by `now_ms`. A run that a client has moved does not wait.
pub fn waits_for_calendar(timetable: &Timetable, state: &TaskState, now_ms: u64) -> bool {
    let Some(end_ms) = timetable.business().and_then(Business::calendar_end_ms) else {
        return false;
    };
    let Some(due_ms) = state.next_due_ms.filter(|due_ms| *due_ms <= now_ms) else {
        return false;
    };
    if due_ms >= end_ms && state.moved_from_ms == 0 {
        return true;
    }

    // Of several due times that have passed, the latest would be sent.
    let after_ms = due_ms.max(state.moved_from_ms).max(end_ms.saturating_sub(1));
    after_ms < now_ms && timetable.next_between(after_ms, now_ms + 1).is_some()
}

/// When the calendar was last extended after its end, or 0. The due times that waited for that count as missed.
pub fn late_extension_ms(timetable: &Timetable) -> u64 {
    let Some(schedule) = timetable.business() else { return 0 };
    match schedule.calendar.late_extension {
        Some(extension) if schedule.end_of_day_ms(extension.old_end) <= Some(extension.at_ms) => extension.at_ms,
        _ => 0,
    }
}

/// Recomputes a task's next due time after its calendar has changed. `None` if the task is up to date, has ended, or
/// uses no calendar. `expire_ms` is when the task expires if no run is left.
///
/// The result is a compare-and-set, which applies only while the task has its present revision and next due time.
pub fn catch_up(key: TaskKey, timetable: &Timetable, state: &TaskState, expire_ms: u64) -> Option<Move> {
    // Only a schedule of business days depends on a calendar.
    let schedule = timetable.business()?;

    // The task stores the time of the last calendar change that it has taken into account.
    let last_handled_change_ms = state.calendar_ms;
    // The calendar's current version is in force since its latest change.
    let latest_change_ms = schedule.calendar.since_ms;
    if state.life != Life::Pending || last_handled_change_ms == latest_change_ms {
        return None;
    }

    // Even an update that keeps the due time is needed, because applying it marks the task as up to date.
    let mut update = update_keeping_due_time(key, state, expire_ms);
    // The task may have missed several changes. Its due time can be wrong from the first of them onwards.
    if let Some(change_ms) = schedule.calendar.first_change_after(last_handled_change_ms) {
        adjust_to_calendar_change(&mut update, timetable, schedule, state, change_ms);
    }
    Some(update)
}

/// An update that expects the task's present revision and next due time, and leaves its times as they are.
fn update_keeping_due_time(key: TaskKey, state: &TaskState, expire_ms: u64) -> Move {
    Move {
        key,
        revision: state.revision,
        expected_ms: state.next_due_ms,
        next_due_ms: state.next_due_ms,
        moved_from_ms: state.moved_from_ms,
        expire_ms,
    }
}

/// Corrects the due times in `update` for the calendar change at `change_ms`. `schedule` is the part of `timetable`
/// that runs on business days.
fn adjust_to_calendar_change(
    update: &mut Move,
    timetable: &Timetable,
    schedule: &Business,
    state: &TaskState,
    change_ms: u64,
) {
    // `moved_from_ms` is 0 unless a client has rescheduled the next run. It is then the run's regular due time.
    if state.moved_from_ms != 0 {
        // The run keeps the client's time, but its regular due time follows the calendar. Say a new holiday shifts that
        // from Monday to Tuesday. The rescheduled run must then replace Tuesday's run, or the task would run twice.
        let shifted_regular_due_ms = schedule.moved_ms(state.moved_from_ms);
        update.moved_from_ms = shifted_regular_due_ms;
    } else if let Some(guessed_from_ms) = start_of_guessed_due_times(schedule, state) {
        let after_ms = change_ms.min(guessed_from_ms.saturating_sub(1));
        update.next_due_ms = first_unused_due_ms(timetable, state, after_ms.max(schedule.created_ms));
    } else if can_affect_next_run(state, change_ms) {
        let task_created_ms = schedule.created_ms;
        update.next_due_ms = first_unused_due_ms(timetable, state, change_ms.max(task_created_ms));
    }
}

/// If the task's next due time was guessed before a late extension of its calendar, the time from which to search for
/// the real one.
fn start_of_guessed_due_times(schedule: &Business, state: &TaskState) -> Option<u64> {
    let extension = schedule.calendar.late_extension?;
    let old_end_ms = schedule.end_of_day_ms(extension.old_end)?;
    let due_ms = state.next_due_ms?;
    if state.calendar_ms >= extension.at_ms || due_ms < old_end_ms {
        return None;
    }

    // The guess may have passed over a weekend day that is a workday. Go back for it only if that cannot repeat a due
    // time. A task with `period` needs no due time on that day, because the next one catches up.
    let reaches_beyond_end = |outcome: &Outcome| {
        let last_ms = if outcome.count > 1 {
            outcome.at_ms
        } else {
            outcome.fire.due_ms
        };
        outcome.run().is_scheduled() && last_ms >= old_end_ms
    };
    let has_moved_on = state.latest_due_ms() >= Some(old_end_ms) || state.outcomes.iter().any(reaches_beyond_end);
    Some(if has_moved_on || state.ledger.is_some() {
        due_ms
    } else {
        old_end_ms
    })
}

/// The first due time after `after_ms` that the task has not reached yet, and that a client has neither skipped nor run
/// early.
fn first_unused_due_ms(timetable: &Timetable, state: &TaskState, after_ms: u64) -> Option<u64> {
    let last_reached_due_ms = state.latest_due_ms().unwrap_or(0);
    let candidate_ms = timetable.next_after(after_ms.max(last_reached_due_ms));
    skip_spent_due_times(timetable, state, candidate_ms)
}

/// Whether a calendar change at `change_ms` can alter the task's next due time. Runs that were due by then stay.
fn can_affect_next_run(state: &TaskState, change_ms: u64) -> bool {
    match state.next_due_ms {
        Some(due_ms) => due_ms > change_ms,
        // A task that has run out of due times may get one from the new calendar.
        None => state.definition_summary.stays_pending,
    }
}

/// A warning that the calendar will expire or has expired. `None` until [`CALENDAR_WARNING_DAYS`] before `valid_until`.
pub fn expiry_warning(name: &str, days: &BusinessDays, now_ms: u64, language: Language) -> Option<String> {
    let valid_until = days.valid_until?;
    let days_left = days_between(Day::at(now_ms), valid_until);
    if days_left > CALENDAR_WARNING_DAYS.into() {
        return None;
    }

    let warning = if days_left < 0 {
        language.t("Calendar {} was valid until {}: later runs are waiting. Add the holidays, and a later valid_until.")
    } else {
        language.t("Calendar {} is valid until {}: later runs will wait. Add the holidays, and a later valid_until.")
    };
    Some(warning.with(name).with(valid_until).into())
}

/// The last date that the calendar covers, if that date is past or within [`CALENDAR_WARNING_DAYS`].
///
/// That date is `valid_until` if it is set. Otherwise it is the 31 December before a year whose holidays have not been
/// entered.
pub fn runs_out_after(days: &BusinessDays, now_ms: u64) -> Option<Day> {
    let today = Day::at(now_ms);
    let last_covered_day = days
        .valid_until
        .or_else(|| last_day_before_missing_holidays(days, today))?;

    let is_soon_or_past = last_covered_day <= add_days(today, i64::from(CALENDAR_WARNING_DAYS));
    is_soon_or_past.then_some(last_covered_day)
}

/// The 31 December before the current or the next year, whichever is the first to lack its holidays. `None` if neither
/// does.
fn last_day_before_missing_holidays(days: &BusinessDays, today: Day) -> Option<Day> {
    let (this_year_start, this_year_end) = year_bounds(today);
    if are_holidays_missing(days, this_year_start, this_year_end) {
        let last_year_end = add_days(this_year_start, -1);
        return Some(last_year_end);
    }

    let (next_year_start, next_year_end) = year_bounds(add_days(this_year_end, 1));
    are_holidays_missing(days, next_year_start, next_year_end).then_some(this_year_end)
}

/// Whether the calendar lists no holiday in a year, although it has some in earlier years. A calendar without any
/// holidays lacks nothing.
fn are_holidays_missing(days: &BusinessDays, year_start: Day, year_end: Day) -> bool {
    // The holidays are sorted.
    let latest_holiday = days.holidays.iter().rfind(|holiday| **holiday <= year_end);
    latest_holiday.is_some_and(|holiday| *holiday < year_start)
}

/// The first and the last day of the year that contains `day`.
fn year_bounds(day: Day) -> (Day, Day) {
    let date = day.date().0;
    (Day::of(date.first_of_year()), Day::of(date.last_of_year()))
}

fn add_days(Day(day): Day, count: i64) -> Day {
    Day(day + count)
}

/// The number of days from `start` to `end`, which is negative if `end` is earlier.
fn days_between(Day(start): Day, Day(end): Day) -> i64 {
    end - start
}

/// Like [`expiry_warning`], but also warns of a year without holidays in a calendar that has no `valid_until`.
pub fn running_out_warning(name: &str, days: &BusinessDays, now_ms: u64, language: Language) -> Option<String> {
    let year = runs_out_after(days, now_ms)?.date().0.year() + 1;
    expiry_warning(name, days, now_ms, language).or_else(|| {
        let warning = language.t("Calendar {} has no holidays in {}, so only its weekend counts then. Add that year's holidays. If the calendar is complete, set valid_until to 2199-12-31.");
        Some(warning.with(name).with(year).into())
    })
}

#[cfg(test)]
mod tests;
