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
const PERIOD_STEPS: u64 = 40;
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
    fn day(self, date: Day, calendar: CalendarVersion<'_>) -> Option<Day> {
        match self {
            Self::Same => calendar.has(date).then_some(date),
            Self::Next => calendar.nearest(date, 1),
            Self::Previous => calendar.nearest(date, -1),
            Self::Nth(nth) => {
                let ((first, end), before) = (date.month(), usize::from(nth.unsigned_abs()).checked_sub(1)?);
                let mut days = (first..end).map(Day).filter(|day| calendar.has(*day));
                if nth > 0 {
                    days.nth(before)
                } else {
                    days.nth_back(before)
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
        let lines = mixed.series.into_iter().filter_map(|series| match series {
            Series::Cron(line) => Some(line.daily().map(|daily| (line, daily))),
            Series::Every { .. } | Series::Once { .. } => None,
        });
        Ok(Self {
            lines: lines.collect::<Result<_, _>>()?,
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
        let mut periods = self.periods(after_ms, end_ms.min(in_ms(last_day * DAY)));
        periods.find_map(|(due, after_ms, end_ms)| due.next_between(after_ms, end_ms))
    }

    /// Counts the due times after `due_ms` up to `now_ms`, and finds the latest, like [`Cron::missed`].
    pub(super) fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        let mut all = Missed {
            latest_ms: due_ms,
            skipped: 0,
        };
        for (due, after_ms, end_ms) in self.periods(due_ms, now_ms.saturating_add(1)) {
            let Missed { latest_ms, skipped } = due.missed(after_ms, end_ms - 1);
            if skipped > 0 {
                all = Missed {
                    latest_ms,
                    skipped: all.skipped + skipped,
                };
            }
        }
        all
    }

    /// Splits the time between `after_ms` and `end_ms` into intervals, within each of which the calendar lets the same
    /// cron expressions run. Yields those expressions with each interval's exclusive start and end, skipping intervals
    /// that have none.
    fn periods(&self, after_ms: u64, end_ms: u64) -> impl Iterator<Item = (Mixed, u64, u64)> {
        let mut from = (after_ms / 1_000).cast_signed() + 1;
        let period = move || {
            (from <= LAST_SECOND && in_ms(from) < end_ms).then(|| steps::spend(PERIOD_STEPS))??;
            let (start, mut series, mut end) = (from, Vec::new(), LAST_SECOND + 1);
            for (line, daily) in &self.lines {
                let (is_due, until) = self.period_of(line, daily, start);
                series.extend(is_due.then(|| Series::Cron(daily.clone())));
                end = end.min(until);
            }
            from = end;
            let excluded = if series.is_empty() {
                Vec::new()
            } else {
                self.excluded.clone()
            };
            Some((Mixed { series, excluded }, in_ms(start) - 1, in_ms(end).min(end_ms)))
        };
        std::iter::from_fn(period).filter(|(due, ..)| !due.series.is_empty())
    }

    /// Returns whether the calendar lets the cron expression `line` run at the Unix second `at`, and a later second
    /// before which that result does not change.
    fn period_of(&self, line: &Cron, daily: &Cron, at: i64) -> (bool, i64) {
        let stretch = line.zone.stretch(at);
        let (day, second) = local(at + stretch.offset);
        let chain = self.chain(line, Day(day.0 - 1));
        // If the clocks jump forward to midnight, the skipped times belong to the previous day, so check whether runs
        // are due on that day.
        if second == 0 && daily.is_due_for_gap(&stretch, at) && !daily.pattern.matches(at + stretch.offset) {
            return (chain.is_due(Day(day.0 - 1), DAY - 1), at + 1);
        }
        let is_due = chain.is_due(day, second);
        let seconds = chain.ends.iter().map(|(_, last)| last + 1).filter(|end| *end > second);
        let end = match seconds.min() {
            Some(end) => end,
            None if is_due || !chain.ends.is_empty() => DAY,
            None => {
                DAY * (1..MOVE_DAYS_MAX)
                    .find(|ahead| chain.is_due(Day(day.0 + ahead), 0))
                    .unwrap_or(MOVE_DAYS_MAX)
            }
        };
        (is_due, (at + end - second).min(stretch.end))
    }

    fn chain<'b>(&'b self, line: &'b Cron, from: Day) -> Chain<'b> {
        let earlier = &self.calendar.earlier;
        let first = earlier
            .iter()
            .position(|version| version.until_ms > self.created_ms && version.last_day >= from.0);
        let first = first.unwrap_or(earlier.len());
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
        let date = |(line, _): &(Cron, Cron)| {
            let (day, second) = line.local(due_ms);
            let chain = self.chain(line, day);
            chain
                .dates(day)
                .filter(|date| chain.day(*date, second) == Some(day))
                .max()
        };
        let is_moved = matches!(self.choice, DayChoice::Next | DayChoice::Previous);
        self.lines.iter().filter(|_| is_moved).filter_map(date).max()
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
        let change = move |date: Day, (line, daily): &(Cron, Cron)| {
            steps::spend(DAY_STEPS)?;
            let is_identity = !matches!(self.choice, DayChoice::Nth(_)) || date.month().0 == date.0;
            let second = line
                .pattern
                .times()
                .last_before(DAY)
                .filter(|_| is_identity && line.pattern.has_day(date.0))?;
            let first_on = |day: Option<Day>| {
                let [from_ms, to_ms] =
                    [day?.0, day?.0 + 1].map(|day| LocalClock::of(line).instant_ms(in_ms(day * DAY)));
                let (series, excluded) = (vec![Series::Cron(daily.clone())], self.excluded.clone());
                Mixed { series, excluded }.next_between(from_ms.saturating_sub(1).max(after_ms), to_ms.min(end_ms))
            };
            let [from, to] = [self, new].map(|version| first_on(version.chain(line, date).day(date, second)));
            let [was, is] = [self, new].map(|version| self.choice.day(date, version.calendar.as_of(u64::MAX)));
            let kind = match (from, to) {
                (None, None) => return None,
                (None, Some(_)) => RunChangeKind::Added,
                (Some(_), None) => RunChangeKind::Removed,
                _ if from != to => RunChangeKind::Moved,
                _ if was != is && first_on(is).is_none() => RunChangeKind::Kept,
                _ => return None,
            };
            Some((date, kind, from, to))
        };
        dates
            .iter()
            .flat_map(move |date| self.lines.iter().filter_map(move |line| change(*date, line)))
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
        for (end, new) in self.ends.iter().zip(days) {
            let has_passed = |day: Day| (day, second) <= *end;
            if !due.is_some_and(has_passed) && !new.is_some_and(has_passed) {
                due = new;
            }
        }
        due
    }

    /// The original dates of the runs that some calendar version may schedule on `day`.
    fn dates(&self, day: Day) -> impl Iterator<Item = Day> {
        let (first, direction) = match self.business.choice {
            DayChoice::Same => (day, 0),
            DayChoice::Next => (day, -1),
            DayChoice::Previous => (day, 1),
            DayChoice::Nth(_) => (Day(day.month().0), 0),
        };
        let further = move |date: &Day| {
            steps::count(DAY_STEPS);
            let next = Day(date.0 + direction);
            let may_move = direction != 0 && (next.0 - day.0).abs() <= MOVE_DAYS_MAX;
            (may_move && !self.versions().all(|version| version.has(next))).then_some(next)
        };
        successors(Some(first), further).filter(|date| self.line.pattern.has_day(date.0))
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
        let every = |field: Field| Parsed {
            bits: field.full(),
            sign: None,
            starred: true,
        };
        let fields = Fields {
            day_of_month: every(Field::DayOfMonth),
            month: every(Field::Month),
            day_of_week: every(Field::DayOfWeek),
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
