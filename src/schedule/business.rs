//! Finds the due times of cron expressions that run only on the business days of a calendar.
//!
//! A run is identified by its original date and its time of day. Its due time is found by applying the calendar's
//! versions in order: a change moves the run only if neither the old nor the new time has passed. Each run therefore
//! has at most one due time, however the calendar changes.

mod change;
mod end;

use std::collections::BTreeSet;
use std::iter::successors;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::calendar::{BACKWARDS, Calendar, CalendarVersion, Day, FORWARDS, MOVE_DAYS_MAX, first_of_month};
use crate::error::{CronError, Field};
use crate::field::Parsed;
use crate::line::Fields;
use crate::pattern::Pattern;
use crate::times::DAY;
use crate::zone::{LAST_SECOND, OffsetSpan};
use crate::{Cron, Excluded, LocalClock, Missed, Mixed, Series, steps};
use xcron_types::calendars::RunChangeKind;

/// How many days to search beyond the calendar's last listed date. Every combination of date and weekday recurs within
/// this span.
const SEARCH_DAYS: i64 = 41 * 366;
/// The most days without a run that are skipped as one segment.
const LOOKAHEAD_DAYS: i64 = MOVE_DAYS_MAX;
/// The cost of examining one time segment, in steps (the units of the budget that limits a due-time search).
/// `DAY_LOOKUP_COST` is the cost of one day under one calendar version.
const SEGMENT_COST: u64 = 40;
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
            Self::Next => calendar.nearest(date, FORWARDS),
            Self::Previous => calendar.nearest(date, BACKWARDS),
            Self::Nth(nth) => nth_business_day_of_month(date, nth, calendar),
        }
    }
}

/// The `nth` business day in the month of `date`: 1 is the first, and -1 the last.
fn nth_business_day_of_month(date: Day, nth: i8, calendar: CalendarVersion<'_>) -> Option<Day> {
    let mut business_days = date.days_of_month().filter(|day| calendar.has(*day));

    let index = usize::from(nth.unsigned_abs()).checked_sub(1)?;
    if nth > 0 {
        business_days.nth(index)
    } else {
        business_days.nth_back(index)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Business {
    expressions: Vec<Expression>,
    pub(super) excluded: Vec<Excluded>,
    day_choice: DayChoice,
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
    day_choice: DayChoice,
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

impl EditTime {
    fn is_at_or_after(&self, day: Day, second_of_day: i64) -> bool {
        (self.day, self.second_of_day) >= (day, second_of_day)
    }
}

/// A stretch of time in which the calendar allows a fixed set of cron expressions. Both ends are exclusive.
struct Segment {
    /// The allowed expressions, which need no calendar within this segment.
    schedule: Mixed,
    after_ms: u64,
    end_ms: u64,
}

impl Segment {
    /// Creates the segment that begins with the Unix second `first_second`, and ends before `end_ms`.
    fn new(schedule: Mixed, first_second: i64, end_ms: u64) -> Self {
        // `after_ms` is exclusive, so it must lie just before the first second.
        let after_ms = in_ms(first_second) - 1;
        Self {
            schedule,
            after_ms,
            end_ms,
        }
    }

    /// Counts the due times in this segment, and finds the latest.
    fn count_due_times(&self) -> Missed {
        let last_included_ms = self.end_ms - 1;
        self.schedule.missed(self.after_ms, last_included_ms)
    }
}

/// Whether the calendar lets a cron expression run at some moment.
struct Permission {
    is_allowed: bool,
    /// A later Unix second before which `is_allowed` does not change.
    valid_until: i64,
}

impl Business {
    /// Restricts a schedule to the business days of `calendar`. `day_choice` selects the day for each run, such
    /// as the next business day after a holiday.
    ///
    /// `created_ms` is when the task was created. Versions of the calendar that were replaced before then never apply
    /// to it.
    ///
    /// `schedule` may mix cron expressions, intervals, one-off times and exclusions. Intervals and one-off times are
    /// dropped, because they do not select dates.
    pub fn new(
        schedule: Mixed,
        day_choice: DayChoice,
        calendar: Arc<Calendar>,
        created_ms: u64,
    ) -> Result<Self, CronError> {
        let mut expressions = Vec::new();
        for series in schedule.series {
            if let Series::Cron(cron) = series {
                // A run may move to a date that `cron` does not match, so keep a copy that ignores dates.
                // For `0 9 1 * *`, that is `0 9 * * *`.
                let times_of_day = cron.with_times_of_day_only()?;
                expressions.push(Expression { cron, times_of_day });
            }
        }

        Ok(Self {
            expressions,
            excluded: schedule.excluded,
            day_choice,
            calendar,
            created_ms,
        })
    }

    /// Returns this schedule as if the calendar's current version had always applied. `None` if doing so cannot add
    /// runs, because the calendar has no earlier version, or runs on holidays are moved rather than dropped.
    pub fn in_hindsight(&self) -> Option<Self> {
        (self.day_choice == DayChoice::Same && !self.calendar.earlier.is_empty()).then(|| Self {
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
        let mut segments = self.segments_between(after_ms, end_ms.min(in_ms(last_day * DAY)));
        segments.find_map(|segment| segment.schedule.next_between(segment.after_ms, segment.end_ms))
    }

    /// Counts the due times after `due_ms`, up to and including `now_ms`. The result has their number in `skipped`, and
    /// the latest in `latest_ms`. If there are none, `latest_ms` is `due_ms` itself.
    pub(super) fn missed(&self, due_ms: u64, now_ms: u64) -> Missed {
        let mut total = Missed {
            latest_ms: due_ms,
            skipped: 0,
        };
        let exclusive_end_ms = now_ms.saturating_add(1);

        // Holidays cut the time into segments, each of which has an ordinary schedule that needs no calendar.
        for segment in self.segments_between(due_ms, exclusive_end_ms) {
            let in_segment = segment.count_due_times();
            if in_segment.skipped > 0 {
                total.latest_ms = in_segment.latest_ms;
                total.skipped += in_segment.skipped;
            }
        }

        total
    }

    /// Splits the time between `after_ms` and `end_ms`, both exclusive, into segments in which the calendar allows a
    /// fixed set of cron expressions. Each segment can then be searched without the calendar.
    ///
    /// Omits segments in which nothing may run, such as holidays.
    fn segments_between(&self, after_ms: u64, end_ms: u64) -> impl Iterator<Item = Segment> {
        let mut next_second = first_whole_second_after(after_ms);

        let segments = std::iter::from_fn(move || {
            let first_second = next_second;
            if first_second > LAST_SECOND || in_ms(first_second) >= end_ms {
                return None;
            }

            // The caller can limit the work that searches do on this thread. End early once that budget is used up.
            steps::try_charge_search_budget(SEGMENT_COST)?;

            let (schedule, end_second) = self.allowed_schedule_at(first_second);
            next_second = end_second;
            Some(Segment::new(schedule, first_second, in_ms(end_second).min(end_ms)))
        });

        segments.filter(|segment| !segment.schedule.series.is_empty())
    }

    /// Builds a plain schedule, which needs no calendar, from the cron expressions that the business calendar allows at
    /// the Unix second `start`. On a holiday, for example, it is empty.
    ///
    /// Also returns the second at which the set of allowed expressions may next change.
    fn allowed_schedule_at(&self, start: i64) -> (Mixed, i64) {
        let mut series = Vec::new();
        let mut end = LAST_SECOND + 1;

        for expression in &self.expressions {
            let permission = self.calendar_permission_at(expression, start);
            if permission.is_allowed {
                // The date has been checked already, so the schedule needs only the times of day.
                series.push(Series::Cron(expression.times_of_day.clone()));
            }
            end = end.min(permission.valid_until);
        }

        // Avoid copying the exclusions if there is nothing to exclude from.
        let excluded = if series.is_empty() {
            Vec::new()
        } else {
            self.excluded.clone()
        };
        (Mixed { series, excluded }, end)
    }

    /// Returns whether the calendar lets a cron expression run at `unix_second`, and for how long that holds. The
    /// result can change within a day: declaring a holiday at noon, for example, stops only the afternoon's runs.
    fn calendar_permission_at(&self, expression: &Expression, unix_second: i64) -> Permission {
        let Expression { cron, times_of_day } = expression;

        // The calendar works in local time.
        let offset_span = cron.zone.offset_span_at(unix_second);
        let (day, second_of_day) = day_and_second(unix_second + offset_span.offset);

        // The resolver says on which days runs are due. It must know the previous day too, for the case below.
        let previous_day = day.plus_days(-1);
        let resolver = self.resolver_for_days_from(cron, previous_day);

        // If the clocks jump from 23:00 to midnight, yesterday's run for 23:30 is left over, and is made at midnight.
        let is_left_over_run =
            second_of_day == 0 && times_of_day.is_due_only_for_skipped_time(&offset_span, unix_second);
        if is_left_over_run {
            return resolver.permission_for_left_over_run(previous_day, unix_second);
        }

        let is_allowed = resolver.allows_run_at(day, second_of_day);
        let seconds_until_change = resolver.next_possible_change(day, second_of_day, is_allowed) - second_of_day;

        // The calculation above assumes one UTC offset, so it holds only until the clocks change.
        let next_clock_change = offset_span.end;
        Permission {
            is_allowed,
            valid_until: (unix_second + seconds_until_change).min(next_clock_change),
        }
    }

    /// Creates a resolver that finds the day on which each run of `cron` is due, for the days from `first_day` on.
    ///
    /// A calendar edit affects only later runs: a holiday declared at noon leaves that morning's runs alone. The
    /// resolver therefore needs the local time of each edit.
    fn resolver_for_days_from<'b>(&'b self, cron: &'b Cron, first_day: Day) -> RunDayResolver<'b> {
        // `earlier` lists the calendar's old versions, oldest first. Each was valid until an edit replaced it.
        let oldest_index = self.oldest_relevant_version(first_day);
        let replaced_versions = &self.calendar.earlier[oldest_index..];

        let edits = replaced_versions.iter().map(|version| {
            let edited_at_ms = version.until_ms;
            let (day, second_of_day) = cron.local_day_and_second(edited_at_ms);
            EditTime { day, second_of_day }
        });

        RunDayResolver {
            day_choice: self.day_choice,
            calendar: &self.calendar,
            cron,
            oldest_version: oldest_index,
            edits: edits.collect(),
        }
    }

    /// The index of the oldest calendar version that can affect this task's runs from the day `from` on. The current
    /// version comes after all replaced ones.
    fn oldest_relevant_version(&self, from: Day) -> usize {
        let replaced_versions = &self.calendar.earlier;
        let oldest = replaced_versions.iter().position(|version| {
            let was_replaced_after_task_creation = version.until_ms > self.created_ms;
            let last_affected_day = Day(version.last_day);
            was_replaced_after_task_creation && last_affected_day >= from
        });
        oldest.unwrap_or(replaced_versions.len())
    }

    /// The day on which the run of `cron` with this original date and time of day is due, if it happens at all.
    fn due_day(&self, cron: &Cron, date: Day, second_of_day: i64) -> Option<Day> {
        self.resolver_for_days_from(cron, date)
            .due_day_after_edits(date, second_of_day)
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
            let resolver = self.resolver_for_days_from(cron, day);
            let latest = resolver
                .dates_that_may_move_to(day)
                .filter_map(|date| resolver.due_day_after_edits(date, second))
                .max()?;
            Some(LocalClock::of(cron).instant_ms(in_ms(latest.0 * DAY + second)))
        };
        self.expressions.iter().filter_map(moved).max()
    }

    /// The date that the run due at `due_ms` had before the calendar moved it to a business day. For example, a run on
    /// Monday may be Sunday's. If the runs of several dates were moved to that time, returns the latest date.
    ///
    /// `None` unless this schedule moves runs to the next or previous business day.
    pub fn unmoved_date(&self, due_ms: u64) -> Option<Day> {
        if !matches!(self.day_choice, DayChoice::Next | DayChoice::Previous) {
            return None;
        }

        self.expressions
            .iter()
            .filter_map(|expression| self.latest_date_whose_run_is_due_at(&expression.cron, due_ms))
            .max()
    }

    /// The latest date on which `cron` has a run that the calendar makes due at `due_ms`.
    fn latest_date_whose_run_is_due_at(&self, cron: &Cron, due_ms: u64) -> Option<Day> {
        let (due_day, second_of_day) = cron.local_day_and_second(due_ms);
        let resolver = self.resolver_for_days_from(cron, due_day);

        // A move cannot be reversed directly. Instead, take each date whose run might have moved here, and check where
        // that run really is due.
        resolver
            .dates_that_may_move_to(due_day)
            .filter(|date| resolver.due_day_after_edits(*date, second_of_day) == Some(due_day))
            .max()
    }

    /// If a cron expression matches `at_ms`, returns that local date and the day on which the calendar makes the run
    /// due. The day is `None` if the calendar allows no day for the run, so that it does not happen.
    pub fn fate(&self, at_ms: u64) -> Option<(Day, Option<Day>)> {
        let Expression { cron, .. } = self
            .expressions
            .iter()
            .find(|Expression { cron, .. }| cron.next_after(at_ms.saturating_sub(1)) == Some(at_ms))?;
        let (date, second) = cron.local_day_and_second(at_ms);
        Some((date, self.due_day(cron, date, second)))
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
}

impl RunDayResolver<'_> {
    fn versions(&self) -> impl Iterator<Item = CalendarVersion<'_>> {
        (self.oldest_version..=self.oldest_version + self.edits.len()).map(|index| self.calendar.version_at(index))
    }

    /// Each edit of the calendar, oldest first, with the version that it has produced.
    fn edits_and_new_versions(&self) -> impl Iterator<Item = (&EditTime, CalendarVersion<'_>)> {
        let versions_after_oldest = self.versions().skip(1);
        self.edits.iter().zip(versions_after_oldest)
    }

    /// The day on which the run with this original date and time of day is due, after all calendar edits. `None` if the
    /// calendar allows no day for the run, so that it does not happen.
    fn due_day_after_edits(&self, date: Day, second_of_day: i64) -> Option<Day> {
        // Count this work towards the limit that keeps a search from taking too long.
        let version_count = 1 + self.edits.len() as u64;
        steps::charge_search_budget(DAY_LOOKUP_COST * version_count);

        // Start with the day that the rule, such as "the next business day", selects in the oldest calendar version.
        let oldest_calendar = self.calendar.version_at(self.oldest_version);
        let mut due = self.day_choice.business_day_for(date, oldest_calendar);

        for (edit, edited_calendar) in self.edits_and_new_versions() {
            let new_due = self.day_choice.business_day_for(date, edited_calendar);

            // The run moves only if neither its old nor its new time had passed when the edit was made. An edit on
            // Monday at noon, for example, can move a run neither from nor to Monday 09:00.
            let has_passed = |day: Day| edit.is_at_or_after(day, second_of_day);
            if !due.is_some_and(has_passed) && !new_due.is_some_and(has_passed) {
                due = new_due;
            }
        }

        due
    }

    /// The dates that the cron expression matches, and whose runs the calendar may move to `day`.
    ///
    /// For example, if runs move to the next business day, a Monday gets those of Monday, Sunday and Saturday.
    fn dates_that_may_move_to(&self, day: Day) -> impl Iterator<Item = Day> {
        let first_candidate = match self.day_choice {
            DayChoice::Same | DayChoice::Next | DayChoice::Previous => day,
            // A run on the nth business day of a month has the first of that month as its original date.
            DayChoice::Nth(_) => first_of_month(day),
        };

        let candidates = successors(Some(first_candidate), move |date| {
            self.next_day_off_away_from(day, *date)
        });
        candidates.filter(|&Day(date)| self.cron.pattern.has_day(date))
    }

    /// The date that is one day further from `target` than `date`, if it is a day off whose runs may move to `target`.
    fn next_day_off_away_from(&self, target: Day, date: Day) -> Option<Day> {
        // Count this work towards the limit that keeps a search from taking too long.
        steps::charge_search_budget(DAY_LOOKUP_COST);

        let neighbour = match self.day_choice {
            // Runs that move to the next business day come from earlier dates, and the other way round.
            DayChoice::Next => date.plus_days(-1),
            DayChoice::Previous => date.plus_days(1),
            DayChoice::Same | DayChoice::Nth(_) => return None,
        };

        let is_within_reach = neighbour.days_since(target).abs() <= MOVE_DAYS_MAX;
        (is_within_reach && self.is_day_off_in_some_version(neighbour)).then_some(neighbour)
    }

    /// Whether the calendar allows a run of `previous_day` that a clock change has delayed until midnight, which is the
    /// Unix second `midnight`. The result holds only for that second.
    fn permission_for_left_over_run(&self, previous_day: Day, midnight: i64) -> Permission {
        let last_second_of_day = DAY - 1;
        Permission {
            is_allowed: self.allows_run_at(previous_day, last_second_of_day),
            valid_until: midnight + 1,
        }
    }

    fn is_day_off_in_some_version(&self, day: Day) -> bool {
        self.versions().any(|version| !version.has(day))
    }

    /// Finds the next time at which the calendar may start or stop allowing runs, in seconds from the start of `day`.
    /// `is_allowed` says whether it allows them at `second_of_day`.
    fn next_possible_change(&self, day: Day, second_of_day: i64, is_allowed: bool) -> i64 {
        // If Monday is declared a holiday at noon, only its afternoon runs move to Tuesday. Both days then change at
        // noon. So on any day, the result may change at an edit's time of day as well as at midnight.
        if !self.edits.is_empty() {
            return self.next_split_by_edit(second_of_day).unwrap_or(DAY);
        }

        // Without edits, a day allows either all of its runs or none, so nothing changes before midnight.
        if is_allowed {
            return DAY;
        }

        // There is no run today, so skip ahead to the next day with one. It is enough to test each day's start.
        let days_to_next_run = (1..LOOKAHEAD_DAYS).find(|ahead| self.allows_run_at(day.plus_days(*ahead), 0));
        DAY * days_to_next_run.unwrap_or(LOOKAHEAD_DAYS)
    }

    /// The next time of day after `second_of_day` from which runs follow a newer version of the calendar.
    ///
    /// If Monday is declared a holiday at noon, only its afternoon runs move to Tuesday. The edit therefore splits both
    /// days at noon, which is why its date is ignored here.
    fn next_split_by_edit(&self, second_of_day: i64) -> Option<i64> {
        let seconds_after_edits = self.edits.iter().map(|edit| edit.second_of_day + 1);
        seconds_after_edits.filter(|second| *second > second_of_day).min()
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
    fn with_times_of_day_only(&self) -> Result<Self, CronError> {
        let wildcard = |field: Field| Parsed {
            bits: field.full(),
            // No special syntax, such as `L` for the last day.
            special_day: None,
            // As if the field were written as `*`.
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
    fn is_due_only_for_skipped_time(&self, offset_span: &OffsetSpan, unix_second: i64) -> bool {
        self.is_due_for_skipped_time(offset_span, unix_second)
            && !self.pattern.matches(unix_second + offset_span.offset)
    }

    fn local_day_and_second(&self, at_ms: u64) -> (Day, i64) {
        let at = (at_ms / 1_000).cast_signed();
        day_and_second(at + self.zone.offset(at))
    }
}

fn day_and_second(second: i64) -> (Day, i64) {
    (Day(second.div_euclid(DAY)), second.rem_euclid(DAY))
}

/// The first whole Unix second after `at_ms`. Due times are whole seconds.
fn first_whole_second_after(at_ms: u64) -> i64 {
    (at_ms / 1_000).cast_signed() + 1
}

fn in_ms(second: i64) -> u64 {
    second.max(0).unsigned_abs() * 1_000
}
