//! Finds the due times of cron expressions that run only on the business days of a calendar.
//!
//! A run is identified by its original date and its time of day. Its due time is found by applying the calendar's
//! versions in order: a change moves the run only if neither the old nor the new time has passed. Each run therefore
//! has at most one due time, however the calendar changes.

use std::collections::BTreeSet;
use std::iter::successors;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::calendar::{Calendar, CalendarVersion, Day, MOVE_DAYS_MAX};
use crate::error::{CronError, Field};
use crate::field::Parsed;
use crate::line::Fields;
use crate::pattern::Pattern;
use crate::times::DAY;
use crate::zone::LAST_SECOND;
use crate::{Cron, Excluded, LocalClock, Missed, Mixed, Series, steps};
use xcron_types::calendars::RunChangeKind;

/// How many days to search beyond the calendar's last listed date. Every combination of date and weekday recurs within
/// this span.
const SEARCH_DAYS: i64 = 41 * 366;
/// The cost of examining one time interval, in steps (the units of the budget that limits a due-time search).
/// `DAY_STEPS` is the cost of one day under one calendar version.
const INTERVAL_STEPS: u64 = 40;
const DAY_STEPS: u64 = 4;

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
    fn day(self, date: Day, calendar: CalendarVersion<'_>) -> Option<Day> {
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
    /// Each cron expression, paired with a copy that has the same times of day but matches every date.
    lines: Vec<(Cron, Cron)>,
    excluded: Vec<Excluded>,
    choice: DayChoice,
    pub calendar: Arc<Calendar>,
    /// When the task was created. Calendar versions that were replaced before then are ignored.
    pub created_ms: u64,
}

/// The effect of a calendar change on one date's runs: the date, the kind of change, and the first run's due time
/// before and after the change.
pub type DateChange = (Day, RunChangeKind, Option<u64>, Option<u64>);

/// One cron expression with the sequence of calendar versions that can affect its runs around a given day.
struct Chain<'b> {
    business: &'b Business,
    line: &'b Cron,
    /// The index of the oldest relevant calendar version.
    first: usize,
    /// For each relevant calendar version except the current one, the local day and second of the day at which that
    /// version was replaced.
    ends: Vec<(Day, i64)>,
}

impl Business {
    /// Restricts the cron expressions of `mixed` to business days. Intervals and one-off times are dropped, because
    /// they do not select dates.
    pub fn new(mixed: Mixed, choice: DayChoice, calendar: Arc<Calendar>, created_ms: u64) -> Result<Self, CronError> {
        let mut lines = Vec::new();
        for series in mixed.series {
            if let Series::Cron(line) = series {
                let daily = line.daily()?;
                lines.push((line, daily));
            }
        }

        Ok(Self {
            lines,
            excluded: mixed.excluded,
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
        self.lines.first().map(|(line, _)| line)
    }

    /// The first due time after `after_ms` and before `end_ms`. `None` if there is none, or if the search has used up
    /// its work budget (see `steps.rs`).
    pub(super) fn next_between(&self, after_ms: u64, end_ms: u64) -> Option<u64> {
        let last_day = Day::at(after_ms).0.max(self.calendar.days.last_listed()) + SEARCH_DAYS;
        let mut intervals = self.intervals(after_ms, end_ms.min(in_ms(last_day * DAY)));
        intervals.find_map(|(schedule, after_ms, end_ms)| schedule.next_between(after_ms, end_ms))
    }

    /// Counts the due times after `due_ms` up to `now_ms`, and finds the latest, like [`Cron::missed`].
    pub(super) fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        let mut total = Missed {
            latest_ms: due_ms,
            skipped: 0,
        };

        for (schedule, after_ms, end_ms) in self.intervals(due_ms, now_ms.saturating_add(1)) {
            let missed = schedule.missed(after_ms, end_ms - 1);
            if missed.skipped > 0 {
                total.latest_ms = missed.latest_ms;
                total.skipped += missed.skipped;
            }
        }

        total
    }

    /// Splits the time between `after_ms` and `end_ms` into intervals, within each of which the calendar lets the same
    /// cron expressions run. Yields those expressions with each interval's exclusive start and end, skipping intervals
    /// that have none.
    fn intervals(&self, after_ms: u64, end_ms: u64) -> impl Iterator<Item = (Mixed, u64, u64)> {
        let mut next_start = (after_ms / 1_000).cast_signed() + 1;

        let intervals = std::iter::from_fn(move || {
            let start = next_start;
            if start > LAST_SECOND || in_ms(start) >= end_ms {
                return None;
            }
            steps::spend(INTERVAL_STEPS)?;

            let (schedule, end) = self.schedule_at(start);
            next_start = end;
            Some((schedule, in_ms(start) - 1, in_ms(end).min(end_ms)))
        });

        intervals.filter(|(schedule, ..)| !schedule.series.is_empty())
    }

    /// Returns the cron expressions that the calendar lets run at the Unix second `start`, and a later second before
    /// which that set does not change.
    fn schedule_at(&self, start: i64) -> (Mixed, i64) {
        let mut series = Vec::new();
        let mut end = LAST_SECOND + 1;

        for (line, daily) in &self.lines {
            let (is_due, until) = self.is_allowed_until(line, daily, start);
            if is_due {
                series.push(Series::Cron(daily.clone()));
            }
            end = end.min(until);
        }

        let excluded = if series.is_empty() {
            Vec::new()
        } else {
            self.excluded.clone()
        };
        (Mixed { series, excluded }, end)
    }

    /// Returns whether the calendar lets the cron expression `line` run at `unix_second`, and a later second before
    /// which that result does not change. `daily` has the same times of day as `line`, but matches every date.
    fn is_allowed_until(&self, line: &Cron, daily: &Cron, unix_second: i64) -> (bool, i64) {
        // The span of time in which the zone keeps its current UTC offset.
        let offset_span = line.zone.stretch(unix_second);
        let (day, second_of_day) = local(unix_second + offset_span.offset);
        let previous_day = Day(day.0 - 1);
        let versions = self.chain(line, previous_day);

        // If the clocks jump forward to midnight, the skipped times belong to the previous day, so check whether runs
        // are due on that day.
        if second_of_day == 0
            && daily.is_due_for_gap(&offset_span, unix_second)
            && !daily.pattern.matches(unix_second + offset_span.offset)
        {
            return (versions.is_due(previous_day, DAY - 1), unix_second + 1);
        }

        let is_due = versions.is_due(day, second_of_day);

        // The result can change at midnight, and at any time of day at which the calendar was edited.
        let edit_times = versions.ends.iter().map(|(_, last_second)| last_second + 1);
        let seconds_from_midnight = match edit_times.filter(|time| *time > second_of_day).min() {
            Some(next_edit_time) => next_edit_time,
            None if is_due || !versions.ends.is_empty() => DAY,
            None => {
                // There is no run today and no edit to consider, so skip ahead to the next day with a run.
                let days_to_next_run = (1..MOVE_DAYS_MAX).find(|ahead| versions.is_due(Day(day.0 + ahead), 0));
                DAY * days_to_next_run.unwrap_or(MOVE_DAYS_MAX)
            }
        };

        let until = unix_second + seconds_from_midnight - second_of_day;
        (is_due, until.min(offset_span.end))
    }

    /// Selects the calendar versions that can affect the runs of `line` from the day `from` on.
    fn chain<'b>(&'b self, line: &'b Cron, from: Day) -> Chain<'b> {
        // Skip the versions that ended before the schedule was created, or that affect only earlier days.
        let earlier = &self.calendar.earlier;
        let first = earlier
            .iter()
            .position(|version| version.until_ms > self.created_ms && version.last_day >= from.0)
            .unwrap_or(earlier.len());

        let ends = earlier[first..]
            .iter()
            .map(|version| line.local(version.until_ms))
            .collect();

        Chain {
            business: self,
            line,
            first,
            ends,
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
        let moved = |(line, _): &(Cron, Cron)| {
            let (day, second) = line.local(due_ms);
            let chain = self.chain(line, day);
            let latest = chain.dates(day).filter_map(|date| chain.day(date, second)).max()?;
            Some(LocalClock::of(line).instant_ms(in_ms(latest.0 * DAY + second)))
        };
        self.lines.iter().filter_map(moved).max()
    }

    /// The original date of the run due at `due_ms`, before the calendar moved it; the latest, if there are several.
    /// `None` unless this schedule moves runs to the next or previous business day.
    pub fn unmoved_date(&self, due_ms: u64) -> Option<Day> {
        if !matches!(self.choice, DayChoice::Next | DayChoice::Previous) {
            return None;
        }

        let mut latest = None;
        for (line, _) in &self.lines {
            let (day, second) = line.local(due_ms);
            let chain = self.chain(line, day);
            let original_dates = chain.dates(day).filter(|date| chain.day(*date, second) == Some(day));
            latest = latest.max(original_dates.max());
        }

        latest
    }

    /// If a cron expression matches `at_ms`, returns that local date and the day on which the calendar makes the run
    /// due. The day is `None` if the calendar allows no day for the run, so that it does not happen.
    pub fn fate(&self, at_ms: u64) -> Option<(Day, Option<Day>)> {
        let (line, _) = self
            .lines
            .iter()
            .find(|(line, _)| line.next_after(at_ms.saturating_sub(1)) == Some(at_ms))?;
        let (date, second) = line.local(at_ms);
        Some((date, self.chain(line, date).day(date, second)))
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
            self.lines
                .iter()
                .filter_map(move |(line, daily)| self.change_of(new, *date, line, daily, after_ms, end_ms))
        })
    }

    /// Describes how the run that the cron expression `line` has on `date` changes under the schedule `new`. `None` if
    /// there is no such run, or if it is unaffected.
    ///
    /// `daily` is `line` without its restrictions on dates. Only due times between `after_ms` and `end_ms` count.
    fn change_of(
        &self,
        new: &Self,
        date: Day,
        line: &Cron,
        daily: &Cron,
        after_ms: u64,
        end_ms: u64,
    ) -> Option<DateChange> {
        steps::spend(DAY_STEPS)?;

        // A run on the nth business day of a month is identified by the first of that month.
        let identifies_run = !matches!(self.choice, DayChoice::Nth(_)) || date.month().0 == date.0;
        let last_second = line.pattern.times().last_before(DAY)?;
        if !identifies_run || !line.pattern.has_day(date.0) {
            return None;
        }

        let first_due_on = |day| self.first_due_on(daily, day, after_ms, end_ms);
        let old_due_ms = self.chain(line, date).day(date, last_second).and_then(first_due_on);
        let new_due_ms = new.chain(line, date).day(date, last_second).and_then(first_due_on);

        // These are the days that each calendar's newest version would choose if a run could move into the past.
        let old_day = self.choice.day(date, self.calendar.as_of(u64::MAX));
        let new_day = self.choice.day(date, new.calendar.as_of(u64::MAX));

        let kind = match (old_due_ms, new_due_ms) {
            (None, None) => return None,
            (None, Some(_)) => RunChangeKind::Added,
            (Some(_), None) => RunChangeKind::Removed,
            _ if old_due_ms != new_due_ms => RunChangeKind::Moved,
            // The new calendar chooses another day, but the run cannot move there, so it stays.
            _ if old_day != new_day && new_day.and_then(first_due_on).is_none() => RunChangeKind::Kept,
            _ => return None,
        };
        Some((date, kind, old_due_ms, new_due_ms))
    }

    /// The first due time of `daily` on the local `day` that is after `after_ms`, before `end_ms` and not excluded.
    fn first_due_on(&self, daily: &Cron, day: Day, after_ms: u64, end_ms: u64) -> Option<u64> {
        let clock = LocalClock::of(daily);
        let day_start_ms = clock.instant_ms(in_ms(day.0 * DAY));
        let day_end_ms = clock.instant_ms(in_ms((day.0 + 1) * DAY));

        let schedule = Mixed {
            series: vec![Series::Cron(daily.clone())],
            excluded: self.excluded.clone(),
        };
        schedule.next_between(day_start_ms.saturating_sub(1).max(after_ms), day_end_ms.min(end_ms))
    }
}

impl Chain<'_> {
    fn versions(&self) -> impl Iterator<Item = CalendarVersion<'_>> {
        (self.first..=self.first + self.ends.len()).map(|index| self.business.calendar.version_at(index))
    }

    /// The day on which the run with this original date and time of day is due, after all calendar changes. `None` if
    /// the calendar allows no day for the run, so that it does not happen.
    fn day(&self, date: Day, second: i64) -> Option<Day> {
        steps::count(DAY_STEPS * (1 + self.ends.len() as u64));

        let mut days = self.versions().map(|version| self.business.choice.day(date, version));
        let mut due = days.next()?;

        // A calendar change neither moves a run that has happened, nor moves one into the past.
        for (end, new) in self.ends.iter().zip(days) {
            let has_passed = |day: Day| (day, second) <= *end;
            if !due.is_some_and(has_passed) && !new.is_some_and(has_passed) {
                due = new;
            }
        }

        due
    }

    /// The original dates of the runs that some calendar version may schedule on `day`.
    ///
    /// For example, if runs move to the next business day, a Monday gets those of Monday, Sunday and Saturday.
    fn dates(&self, day: Day) -> impl Iterator<Item = Day> {
        // Search against the direction in which runs move.
        let (first, direction) = match self.business.choice {
            DayChoice::Same => (day, 0),
            DayChoice::Next => (day, -1),
            DayChoice::Previous => (day, 1),
            DayChoice::Nth(_) => (Day(day.month().0), 0),
        };

        let candidates = successors(Some(first), move |date| {
            steps::count(DAY_STEPS);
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

        candidates.filter(|date| self.line.pattern.has_day(date.0))
    }

    fn is_due(&self, day: Day, second: i64) -> bool {
        steps::count(DAY_STEPS);
        self.versions().any(|version| version.has(day))
            && self.dates(day).any(|date| self.day(date, second) == Some(day))
    }
}

impl Cron {
    /// A copy of this expression that keeps the times of day but matches every date.
    fn daily(&self) -> Result<Self, CronError> {
        let wildcard = |field: Field| Parsed {
            bits: field.full(),
            sign: None,
            starred: true,
        };
        let fields = Fields {
            day_of_month: wildcard(Field::DayOfMonth),
            month: wildcard(Field::Month),
            day_of_week: wildcard(Field::DayOfWeek),
            ..self.fields
        };

        Ok(Self {
            pattern: Pattern::new(&fields, None)?,
            zone: self.zone.clone(),
            fields,
        })
    }

    fn local(&self, at_ms: u64) -> (Day, i64) {
        let at = (at_ms / 1_000).cast_signed();
        local(at + self.zone.offset(at))
    }
}

fn local(second: i64) -> (Day, i64) {
    (Day(second.div_euclid(DAY)), second.rem_euclid(DAY))
}

fn in_ms(second: i64) -> u64 {
    second.max(0).unsigned_abs() * 1_000
}
