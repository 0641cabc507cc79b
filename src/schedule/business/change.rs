//! Describes how an edit of the calendar changes the runs of one date.

use crate::business::{Business, DAY_LOOKUP_COST, DateChange, DayChoice, Expression, in_ms};
use crate::calendar::{Calendar, Day, first_of_month};
use crate::times::DAY;
use crate::{Cron, LocalClock, Mixed, Series, steps};
use xcron_types::calendars::RunChangeKind;

impl Business {
    /// Describes what a calendar edit does to the runs that `expression` schedules on `date`. If that is a day off,
    /// they may be due on another day: Saturday's runs on Monday, for example.
    ///
    /// `new` is this schedule with the edited calendar. Only due times between `after_ms` and `end_ms` count.
    ///
    /// `None` if there are no such runs, if they are unaffected, or if the search has reached its work limit.
    pub(super) fn change_of(
        &self,
        new: &Self,
        date: Day,
        expression: &Expression,
        after_ms: u64,
        end_ms: u64,
    ) -> Option<DateChange> {
        steps::try_charge_search_budget(DAY_LOOKUP_COST)?;

        let Expression { cron, times_of_day } = expression;
        if !self.is_original_date_of_runs(cron, date) {
            return None;
        }

        // All runs of the date are reported as one change, by the first due time on the day where they end up.
        // `Self::first_due_on` does not use the calendar, so it serves for `new` too.
        let first_due_on = |day| self.first_due_on(times_of_day, day, after_ms, end_ms);
        let old_due_ms = self.day_where_runs_end_up(cron, date).and_then(first_due_on);
        let new_due_ms = new.day_where_runs_end_up(cron, date).and_then(first_due_on);

        let kind = match (old_due_ms, new_due_ms) {
            (None, Some(_)) => RunChangeKind::Added,
            (Some(_), None) => RunChangeKind::Removed,
            (Some(old_ms), Some(new_ms)) if old_ms != new_ms => RunChangeKind::Moved,
            // The due time is unchanged. Report that only if the new calendar calls for a move that cannot be made,
            // such as one into the past.
            (Some(_), Some(_)) if self.is_move_blocked(&new.calendar, date, first_due_on) => RunChangeKind::Kept,
            _ => return None,
        };
        Some((date, kind, old_due_ms, new_due_ms))
    }

    /// The day to which the calendar moves the runs that `cron` has on `date`. `None` if they do not happen.
    ///
    /// An edit at noon moves only the afternoon's runs, because the morning's have passed. So this follows the date's
    /// last run, which moves if any does.
    fn day_where_runs_end_up(&self, cron: &Cron, date: Day) -> Option<Day> {
        let last_run_second_of_day = cron.pattern.times().last_before(DAY)?;
        self.due_day(cron, date, last_run_second_of_day)
    }

    /// Whether the `edited` calendar selects another day for the runs of `date`, but they cannot move there, for
    /// example because that day has passed. `first_due_on` returns a day's first usable due time.
    fn is_move_blocked(&self, edited: &Calendar, date: Day, first_due_on: impl FnOnce(Day) -> Option<u64>) -> bool {
        let old_day = self.preferred_day(date, &self.calendar);
        let new_day = self.preferred_day(date, edited);
        old_day != new_day && new_day.and_then(first_due_on).is_none()
    }

    /// The business day that the newest version of `calendar` selects for the runs of `date`, even if it has passed.
    fn preferred_day(&self, date: Day, calendar: &Calendar) -> Option<Day> {
        self.day_choice.business_day_for(date, calendar.as_of(u64::MAX))
    }

    /// Whether `cron` has runs on `date` before the calendar moves them. A run on the nth business day of a month has
    /// the first of that month as its original date.
    fn is_original_date_of_runs(&self, cron: &Cron, date: Day) -> bool {
        if matches!(self.day_choice, DayChoice::Nth(_)) && date != first_of_month(date) {
            return false;
        }
        cron.pattern.has_day(date.0)
    }

    /// The first due time of `cron` on the local `day` that is after `after_ms`, before `end_ms` and not excluded.
    fn first_due_on(&self, cron: &Cron, day: Day, after_ms: u64, end_ms: u64) -> Option<u64> {
        let clock = LocalClock::of(cron);
        let day_start_ms = clock.instant_ms(in_ms(day.0 * DAY));
        let day_end_ms = clock.instant_ms(in_ms((day.0 + 1) * DAY));

        let schedule = Mixed {
            series: vec![Series::Cron(cron.clone())],
            excluded: self.excluded.clone(),
        };
        schedule.next_between(day_start_ms.saturating_sub(1).max(after_ms), day_end_ms.min(end_ms))
    }
}
