//! Finds the due times of cron expressions that run only on the business days of a calendar.
//!
//! A run is identified by its original date and its time of day. Its due time is found by applying the calendar's
//! versions in order: a change moves the run only if neither the old nor the new time has passed. Each run therefore
//! has at most one due time, however the calendar changes.

use std::collections::BTreeSet;
use std::iter::successors;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::calendar::{Calendar, CalendarVersion, Day, MOVE_DAYS_MAX, first_of_month};
use crate::error::{CronError, Field};
use crate::field::Parsed;
use crate::line::Fields;
use crate::pattern::Pattern;
use crate::times::DAY;
use crate::zone::{LAST_SECOND, Stretch};
use crate::{Cron, Excluded, LocalClock, Missed, Mixed, Series, steps};
use xcron_types::calendars::RunChangeKind;

/// How many days to search beyond the calendar's last listed date. Every combination of date and weekday recurs within
/// this span.
const SEARCH_DAYS: i64 = 41 * 366;
/// The most days without a run that are skipped as one interval.
const LOOKAHEAD_DAYS: i64 = MOVE_DAYS_MAX;
/// The cost of examining one time interval, in steps (the units of the budget that limits a due-time search).
/// `DAY_LOOKUP_COST` is the cost of one day under one calendar version.
const INTERVAL_COST: u64 = 40;
const DAY_LOOKUP_COST: u64 = 4;

/// Selects the business day on which a run is due. This type is stored on disk, so add variants only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DayChoice {
    /// The run is due on its own date if that is a business day. Otherwise the run does not happen.
    Same,
    Next,
    Previous,
    /// The run is due on the nth business day of its month: 1 is the first, and -1 the last.
    Nth(i8),
}

impl DayChoice {
    /// The business day on which a run that is scheduled for `date` is due. `None` if the calendar has no such day.
    fn business_day_for(self, date: Day, calendar: CalendarVersion<'_>) -> Option<Day> {
        match self {
            Self::Same => calendar.has(date).then_some(date),
            Self::Next => calendar.nearest(date, 1),
            Self::Previous => calendar.nearest(date, -1),
            Self::Nth(nth) => {
                let (first, end) = date.month();
                let mut business_days = (first..end).map(Day).filter(|day| calendar.has(*day));

                // 1 is the month's first business day, and -1 is its last.
                let index = usize::from(nth.unsigned_abs()).checked_sub(1)?;
                if nth > 0 {
                    business_days.nth(index)
                } else {
                    business_days.nth_back(index)
                }
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Business {
    expressions: Vec<Expression>,
    excluded: Vec<Excluded>,
    choice: DayChoice,
    pub calendar: Arc<Calendar>,
    /// When the task was created. Calendar versions that were replaced before then are ignored.
    pub created_ms: u64,
}

/// One cron expression of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Expression {
    cron: Cron,
    /// A copy of `cron` that matches every date, because the calendar can move a run to a date that `cron` lacks.
    times_of_day: Cron,
}

/// The effect of a calendar change on one date's runs: the date, the kind of change, and the first run's due time
/// before and after the change.
pub type DateChange = (Day, RunChangeKind, Option<u64>, Option<u64>);

/// Works out on which days the runs of one cron expression are due, by replaying the edits of the calendar.
struct RunDayResolver<'b> {
    choice: DayChoice,
    calendar: &'b Calendar,
    cron: &'b Cron,
    /// The index of the oldest relevant calendar version.
    oldest_version: usize,
    /// When each relevant calendar version except the current one was replaced.
    edits: Vec<EditTime>,
}

/// The local time of a calendar edit. Runs up to and including this second follow the replaced version.
struct EditTime {
    day: Day,
    second_of_day: i64,
}

/// Whether the calendar lets a cron expression run at some moment.
struct Permission {
    is_allowed: bool,
    /// A later Unix second before which `is_allowed` does not change.
    valid_until: i64,
}

impl Business {
    /// Restricts a schedule to the business days of `calendar`. `choice` selects the business day for each run, such as
    /// the next one after a holiday. Calendar edits from before the task's creation (`created_ms`) are not replayed.
    ///
    /// `schedule` may mix cron expressions, intervals, one-off times and exclusions. Intervals and one-off times are
    /// dropped, because they do not select dates.
    pub fn new(
        schedule: Mixed,
        choice: DayChoice,
        calendar: Arc<Calendar>,
        created_ms: u64,
    ) -> Result<Self, CronError> {
        let mut expressions = Vec::new();
        for series in schedule.series {
            if let Series::Cron(cron) = series {
                // A run that moves to another date keeps its time of day.
                let times_of_day = cron.on_every_date()?;
                expressions.push(Expression { cron, times_of_day });
            }
        }

        Ok(Self {
            expressions,
            excluded: schedule.excluded,
            choice,
            calendar,
            created_ms,
        })
    }

    /// Returns this schedule as if the calendar's current version had always applied. `None` if doing so cannot add
    /// runs, because the calendar has no earlier version, or runs on holidays are moved rather than dropped.
    pub fn in_hindsight(&self) -> Option<Self> {
        (self.choice == DayChoice::Same && !self.calendar.earlier.is_empty()).then(|| Self {
            created_ms: u64::MAX,
            ..self.clone()
        })
    }

    pub(super) fn first_line(&self) -> Option<&Cron> {
        self.expressions.first().map(|expression| &expression.cron)
    }

    /// The first due time after `after_ms` and before `end_ms`. `None` if there is none, or if the search has used up
    /// its work budget (see `steps.rs`).
    pub(super) fn next_between(&self, after_ms: u64, end_ms: u64) -> Option<u64> {
        let last_day = Day::at(after_ms).0.max(self.calendar.days.last_listed()) + SEARCH_DAYS;
        let mut intervals = self.plain_schedules(after_ms, end_ms.min(in_ms(last_day * DAY)));
        intervals.find_map(|(schedule, after_ms, end_ms)| schedule.next_between(after_ms, end_ms))
    }

    /// Counts the due times after `due_ms` up to `now_ms`, and finds the latest, like [`Cron::missed`].
    pub(super) fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        let mut total = Missed {
            latest_ms: due_ms,
            skipped: 0,
        };

        // The calendar lets different cron expressions run on different days, so count each interval separately.
        for (schedule, after_ms, end_ms) in self.plain_schedules(due_ms, now_ms.saturating_add(1)) {
            let missed = schedule.missed(after_ms, end_ms - 1);
            if missed.skipped > 0 {
                total.latest_ms = missed.latest_ms;
                total.skipped += missed.skipped;
            }
        }

        total
    }

    /// Translates this schedule into plain ones, which need no calendar, for the time between `after_ms` and `end_ms`.
    ///
    /// Yields each plain schedule (cron expressions in `series`, and exclusions) with the exclusive start and end of
    /// the interval in which it applies. Skips intervals in which nothing may run, such as holidays, and ends early if
    /// the search has used up its work budget.
    fn plain_schedules(&self, after_ms: u64, end_ms: u64) -> impl Iterator<Item = (Mixed, u64, u64)> {
        let mut next_start = (after_ms / 1_000).cast_signed() + 1;

        let intervals = std::iter::from_fn(move || {
            let start = next_start;
            if start > LAST_SECOND || in_ms(start) >= end_ms {
                return None;
            }
            steps::try_charge_search_budget(INTERVAL_COST)?;

            let (schedule, end) = self.plain_schedule_at(start);
            next_start = end;
            Some((schedule, in_ms(start) - 1, in_ms(end).min(end_ms)))
        });

        intervals.filter(|(schedule, ..)| !schedule.series.is_empty())
    }

    /// Builds a schedule that needs no calendar, and can stand in for this one from `start` until the returned time.
    /// Both times are Unix seconds.
    ///
    /// The result is a mix of this schedule's exclusions and the cron expressions that the calendar allows at `start`.
    /// On a holiday, for example, it is empty.
    fn plain_schedule_at(&self, start: i64) -> (Mixed, i64) {
        let mut series = Vec::new();
        let mut end = LAST_SECOND + 1;

        for expression in &self.expressions {
            let Permission {
                is_allowed,
                valid_until,
            } = self.permission_at(expression, start);
            if is_allowed {
                series.push(Series::Cron(expression.times_of_day.clone()));
            }
            end = end.min(valid_until);
        }

        let excluded = if series.is_empty() {
            Vec::new()
        } else {
            self.excluded.clone()
        };
        (Mixed { series, excluded }, end)
    }

    /// Returns whether the calendar lets a cron expression run at `unix_second`, and for how long that holds. The
    /// result can change within a day: declaring a holiday at noon, for example, stops only the afternoon's runs.
    fn permission_at(&self, expression: &Expression, unix_second: i64) -> Permission {
        let Expression { cron, times_of_day } = expression;

        // The span of time in which the zone keeps its current UTC offset.
        let offset_span = cron.zone.stretch(unix_second);
        let (day, second_of_day) = day_and_second(unix_second + offset_span.offset);
        let previous_day = Day(day.0 - 1);
        let resolver = self.resolver_from(cron, previous_day);

        // If the clocks jump from 23:00 to midnight, a run for 23:30 is due at midnight, but belongs to the day before.
        if second_of_day == 0 && times_of_day.is_due_only_for_skipped_time(&offset_span, unix_second) {
            return Permission {
                is_allowed: resolver.allows_run_at(previous_day, DAY - 1),
                valid_until: unix_second + 1,
            };
        }

        let is_allowed = resolver.allows_run_at(day, second_of_day);
        let midnight = unix_second - second_of_day;
        let until = midnight + resolver.next_possible_change(day, second_of_day, is_allowed);
        Permission {
            is_allowed,
            valid_until: until.min(offset_span.end),
        }
    }

    /// Prepares to work out the due days of the runs of `cron`, from the day `from` on.
    ///
    /// A calendar edit never changes past runs, so a replaced version still decides some runs around the time of its
    /// replacement. The oldest versions are left out if they no longer matter.
    fn resolver_from<'b>(&'b self, cron: &'b Cron, from: Day) -> RunDayResolver<'b> {
        let earlier_versions = &self.calendar.earlier;
        let oldest_version = earlier_versions
            .iter()
            .position(|version| {
                let was_replaced_after_task_creation = version.until_ms > self.created_ms;
                let last_affected_day = Day(version.last_day);
                was_replaced_after_task_creation && last_affected_day >= from
            })
            .unwrap_or(earlier_versions.len());

        let edits = earlier_versions[oldest_version..]
            .iter()
            .map(|version| cron.local_day_and_second(version.until_ms))
            .map(|(day, second_of_day)| EditTime { day, second_of_day })
            .collect();

        RunDayResolver {
            choice: self.choice,
            calendar: &self.calendar,
            cron,
            oldest_version,
            edits,
        }
    }

    /// Like [`Self::moved_to_ms`], but returns `due_ms` itself if a calendar change removed the run or moved it to an
    /// earlier time.
    pub fn moved_ms(&self, due_ms: u64) -> u64 {
        self.moved_to_ms(due_ms).map_or(due_ms, |moved_ms| moved_ms.max(due_ms))
    }

    /// Returns the current due time of the run that some version of the calendar scheduled at `due_ms`. If there are
    /// several such runs, returns the latest time. `None` if calendar changes have removed all of them.
    pub fn moved_to_ms(&self, due_ms: u64) -> Option<u64> {
        let moved = |Expression { cron, .. }: &Expression| {
            let (day, second) = cron.local_day_and_second(due_ms);
            let resolver = self.resolver_from(cron, day);
            let latest = resolver
                .dates_that_may_move_to(day)
                .filter_map(|date| resolver.due_day_after_edits(date, second))
                .max()?;
            Some(LocalClock::of(cron).instant_ms(in_ms(latest.0 * DAY + second)))
        };
        self.expressions.iter().filter_map(moved).max()
    }

    /// The original date of the run due at `due_ms`, before the calendar moved it; the latest, if there are several.
    /// `None` unless this schedule moves runs to the next or previous business day.
    pub fn unmoved_date(&self, due_ms: u64) -> Option<Day> {
        if !matches!(self.choice, DayChoice::Next | DayChoice::Previous) {
            return None;
        }

        let mut latest = None;
        for Expression { cron, .. } in &self.expressions {
            // Find the dates whose run ends up on this day. The time of day matters, because a calendar edit moves only
            // the runs that are still ahead.
            let (day, second) = cron.local_day_and_second(due_ms);
            let resolver = self.resolver_from(cron, day);
            let original_dates = resolver
                .dates_that_may_move_to(day)
                .filter(|date| resolver.due_day_after_edits(*date, second) == Some(day));
            latest = latest.max(original_dates.max());
        }

        latest
    }

    /// If a cron expression matches `at_ms`, returns that local date and the day on which the calendar makes the run
    /// due. The day is `None` if the calendar allows no day for the run, so that it does not happen.
    pub fn fate(&self, at_ms: u64) -> Option<(Day, Option<Day>)> {
        let Expression { cron, .. } = self
            .expressions
            .iter()
            .find(|Expression { cron, .. }| cron.next_after(at_ms.saturating_sub(1)) == Some(at_ms))?;
        let (date, second) = cron.local_day_and_second(at_ms);
        Some((date, self.resolver_from(cron, date).due_day_after_edits(date, second)))
    }

    /// Lists how the runs of `dates` change under the schedule `new`, considering only due times after `after_ms` and
    /// before `end_ms`.
    pub fn changes<'b>(
        &'b self,
        new: &'b Self,
        dates: &'b BTreeSet<Day>,
        (after_ms, end_ms): (u64, u64),
    ) -> impl Iterator<Item = DateChange> {
        dates.iter().flat_map(move |date| {
            self.expressions
                .iter()
                .filter_map(move |expression| self.change_of(new, *date, expression, after_ms, end_ms))
        })
    }

    /// Describes how the runs that `expression` originally has on `date` change under `new`, the same schedule with an
    /// edited calendar. Only due times between `after_ms` and `end_ms` count.
    ///
    /// `None` if there is no such run, if it is unaffected, or if the search has used up its work budget.
    fn change_of(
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

        // All runs of a day are reported as one change, which shows the first of their due times.
        let first_due_on = |day| self.first_due_on(times_of_day, day, after_ms, end_ms);

        // The day itself is that of the date's last run, because the earlier ones may have passed and cannot move.
        let old_day = self
            .resolver_from(cron, date)
            .due_day_after_edits(date, last_run_second);
        let old_due_ms = old_day.and_then(first_due_on);
        let new_day = new.resolver_from(cron, date).due_day_after_edits(date, last_run_second);
        let new_due_ms = new_day.and_then(first_due_on);

        // The edited calendar may prefer a day to which the runs cannot move, for example because it has passed.
        let old_preferred_day = self.preferred_day(date, &self.calendar);
        let new_preferred_day = self.preferred_day(date, &new.calendar);
        let is_move_blocked =
            || old_preferred_day != new_preferred_day && new_preferred_day.and_then(first_due_on).is_none();

        let kind = match (old_due_ms, new_due_ms) {
            (None, None) => return None,
            (None, Some(_)) => RunChangeKind::Added,
            (Some(_), None) => RunChangeKind::Removed,
            _ if old_due_ms != new_due_ms => RunChangeKind::Moved,
            _ if is_move_blocked() => RunChangeKind::Kept,
            _ => return None,
        };
        Some((date, kind, old_due_ms, new_due_ms))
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

impl RunDayResolver<'_> {
    fn versions(&self) -> impl Iterator<Item = CalendarVersion<'_>> {
        (self.oldest_version..=self.oldest_version + self.edits.len()).map(|index| self.calendar.version_at(index))
    }

    /// The day on which the run with this original date and time of day is due, after all calendar changes. `None` if
    /// the calendar allows no day for the run, so that it does not happen.
    fn due_day_after_edits(&self, date: Day, second: i64) -> Option<Day> {
        // Searches for due times have a per-thread limit on their work, towards which each lookup counts.
        let version_count = 1 + self.edits.len() as u64;
        steps::charge_search_budget(DAY_LOOKUP_COST * version_count);

        // Each version selects a day by the schedule's rule, such as "the next business day".
        let mut day_by_version = self
            .versions()
            .map(|version| self.choice.business_day_for(date, version));
        let mut due = day_by_version.next()?;

        // Start from the oldest version, and replay the edit that created each later one. An edit neither moves a run
        // that has happened, nor moves one into the past.
        for (edit, new) in self.edits.iter().zip(day_by_version) {
            let has_passed = |day: Day| (day, second) <= (edit.day, edit.second_of_day);
            if !due.is_some_and(has_passed) && !new.is_some_and(has_passed) {
                due = new;
            }
        }

        due
    }

    /// The original dates of the runs that some calendar version may schedule on `day`.
    ///
    /// For example, if runs move to the next business day, a Monday gets those of Monday, Sunday and Saturday.
    fn dates_that_may_move_to(&self, day: Day) -> impl Iterator<Item = Day> {
        // Search against the direction in which runs move.
        let (first, direction) = match self.choice {
            DayChoice::Same => (day, 0),
            DayChoice::Next => (day, -1),
            DayChoice::Previous => (day, 1),
            // A run on the nth business day of a month has the first of that month as its original date.
            DayChoice::Nth(_) => (first_of_month(day), 0),
        };

        let candidates = successors(Some(first), move |date| {
            steps::charge_search_budget(DAY_LOOKUP_COST);
            let next = Day(date.0 + direction);
            if direction == 0 || (next.0 - day.0).abs() > MOVE_DAYS_MAX {
                return None;
            }

            // No run moves across a day that is a business day in every version.
            if self.versions().all(|version| version.has(next)) {
                return None;
            }
            Some(next)
        });

        candidates.filter(|date| self.cron.pattern.has_day(date.0))
    }

    /// Finds the next time at which the calendar may start or stop allowing runs, in seconds from the start of `day`.
    /// `is_allowed` says whether it allows them at `second_of_day`.
    fn next_possible_change(&self, day: Day, second_of_day: i64, is_allowed: bool) -> i64 {
        // An edit splits a day's runs in two. If Monday is declared a holiday at noon, only its afternoon runs move to
        // Tuesday, so the result can change at noon on both days. Stop at each edit's time of day, whatever its date.
        if !self.edits.is_empty() {
            let split_times = self.edits.iter().map(|edit| edit.second_of_day + 1);
            return split_times.filter(|time| *time > second_of_day).min().unwrap_or(DAY);
        }

        // Without edits, the result holds for whole days.
        if is_allowed {
            return DAY;
        }

        // There is no run today, so skip ahead to the next day with one.
        let days_to_next_run = (1..LOOKAHEAD_DAYS).find(|ahead| self.allows_run_at(Day(day.0 + ahead), 0));
        DAY * days_to_next_run.unwrap_or(LOOKAHEAD_DAYS)
    }

    fn allows_run_at(&self, day: Day, second: i64) -> bool {
        steps::charge_search_budget(DAY_LOOKUP_COST);
        self.versions().any(|version| version.has(day))
            && self
                .dates_that_may_move_to(day)
                .any(|date| self.due_day_after_edits(date, second) == Some(day))
    }
}

impl Cron {
    /// A copy of this expression that keeps the times of day but matches every date.
    fn on_every_date(&self) -> Result<Self, CronError> {
        let wildcard = |field: Field| Parsed {
            bits: field.full(),
            // No special sign, such as `L` for the last day.
            sign: None,
            starred: true,
        };
        let fields = Fields {
            day_of_month: wildcard(Field::DayOfMonth),
            month: wildcard(Field::Month),
            day_of_week: wildcard(Field::DayOfWeek),
            ..self.fields
        };
        let year_restriction = None;

        Ok(Self {
            pattern: Pattern::new(&fields, year_restriction)?,
            zone: self.zone.clone(),
            fields,
        })
    }

    /// Whether the expression is due at `unix_second` only because the clocks have just jumped over one of its times.
    fn is_due_only_for_skipped_time(&self, offset_span: &Stretch, unix_second: i64) -> bool {
        self.is_due_for_gap(offset_span, unix_second) && !self.pattern.matches(unix_second + offset_span.offset)
    }

    fn local_day_and_second(&self, at_ms: u64) -> (Day, i64) {
        let at = (at_ms / 1_000).cast_signed();
        day_and_second(at + self.zone.offset(at))
    }
}

fn day_and_second(second: i64) -> (Day, i64) {
    (Day(second.div_euclid(DAY)), second.rem_euclid(DAY))
}

fn in_ms(second: i64) -> u64 {
    second.max(0).unsigned_abs() * 1_000
}
