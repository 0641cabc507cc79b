//! Describes how an edit of the calendar changes the runs of one date.

use crate::business::{Business, DAY_LOOKUP_COST, DateChange, DayChoice, Expression, in_ms};
use crate::calendar::{Calendar, Day, first_of_month};
use crate::times::DAY;
use crate::{Cron, LocalClock, Mixed, Series, steps};
use xcron_types::calendars::RunChangeKind;

impl Business {
    /// Describes what a calendar edit does to the runs that `expression` originally has on `date`. `new` is this
    /// schedule with the edited calendar. Only due times between `after_ms` and `end_ms` count.
    ///
    /// `None` if there are no such runs, if they are unaffected, or if the search budget is used up.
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
        let last_run_second = cron.pattern.times().last_before(DAY)?;
        if !self.has_runs_before_moving(cron, date) {
            return None;
        }

        // All runs of the date are reported as one change. Follow the last run to its due day, because earlier ones
        // may have passed and cannot move. Then report the first due time on that day.
        let first_due_on = |day| self.first_due_on(times_of_day, day, after_ms, end_ms);
        let old_due_ms = self.due_day(cron, date, last_run_second).and_then(first_due_on);
        let new_due_ms = new.due_day(cron, date, last_run_second).and_then(first_due_on);

        let kind = match (old_due_ms, new_due_ms) {
            (None, None) => return None,
            (None, Some(_)) => RunChangeKind::Added,
            (Some(_), None) => RunChangeKind::Removed,
            _ if old_due_ms != new_due_ms => RunChangeKind::Moved,
            _ if self.is_move_blocked(&new.calendar, date, first_due_on) => RunChangeKind::Kept,
            _ => return None,
        };
        Some((date, kind, old_due_ms, new_due_ms))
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
        self.choice.business_day_for(date, calendar.as_of(u64::MAX))
    }

    /// Whether `cron` has runs on `date` before the calendar moves them. A run on the nth business day of a month has
    /// the first of that month as its original date.
    fn has_runs_before_moving(&self, cron: &Cron, date: Day) -> bool {
        if matches!(self.choice, DayChoice::Nth(_)) && date != first_of_month(date) {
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
