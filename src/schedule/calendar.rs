//! A calendar of business days, with the parts of its earlier versions that still matter. These types are stored on
//! disk, so their encoding must not change.
//!
//! Changing a calendar never alters the runs that were due before the change, so a schedule also needs the earlier
//! versions that were in force around the time of each run (doc/design/schedules.md#calendars).

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use jiff::civil;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

use crate::field::WEEKDAYS;
use crate::times::DAY;
use crate::zone::timestamp;
use xcron_types::json::Date;
use xcron_types::limits::{CALENDAR_RECENT_DAYS, CALENDAR_VERSIONS_MAX};

/// Maximum number of days by which a calendar can move a run.
pub(super) const MOVE_DAYS_MAX: i64 = 366;
const RECENT_DAYS: i64 = CALENDAR_RECENT_DAYS as i64;
/// A replaced calendar version keeps its business days for this many days before and after its replacement.
const KEPT_DAYS: i64 = 2 * RECENT_DAYS;
/// A calendar change within this many days of today may move runs that are due around now. The span is a month plus the
/// largest difference between time zones.
const NEAR_DAYS: i64 = 33;

/// The directions of a search through the days, as the step from one day to the next.
pub(super) const FORWARDS: i64 = 1;
pub(super) const BACKWARDS: i64 = -1;

/// The most replaced versions that a calendar keeps. This is more than the limit for clients, `CALENDAR_VERSIONS_MAX`,
/// which only the directory group checks. Other Raft groups apply the same edits to their copies at different times,
/// and so may need a few more versions.
const EARLIER_VERSIONS_KEPT: usize = 2 * CALENDAR_VERSIONS_MAX;

/// The number of days in a bit mask of days.
const MASK_DAYS: i64 = 64;

/// The [`Earlier::last_day`] of a version that affects no due time: a day in 1970.
const AFFECTS_NO_DUE_TIME: i64 = 0;

/// A date, as the number of days since 1970-01-01.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Day(pub i64);

impl Day {
    pub fn of(date: civil::Date) -> Self {
        Self(date.duration_since(civil::date(1970, 1, 1)).as_secs() / DAY)
    }

    /// The UTC date of a time in milliseconds since the Unix epoch.
    pub fn at(at_ms: u64) -> Self {
        Self((at_ms / 1_000).cast_signed() / DAY)
    }

    pub(super) fn new_year(year: i16) -> Self {
        Self::of(civil::date(year, 1, 1))
    }

    pub fn date(self) -> Date {
        Date(Offset::UTC.to_datetime(timestamp(self.0 * DAY)).date())
    }

    /// The day of the week, from 0 for Sunday to 6 for Saturday.
    pub fn weekday(self) -> i64 {
        (self.0 + 4).rem_euclid(7)
    }

    pub(super) fn plus_days(self, days: i64) -> Self {
        Self(self.0 + days)
    }

    /// The number of days from `other` to this date. Negative if this date is earlier.
    pub(super) fn days_since(self, other: Self) -> i64 {
        self.0 - other.0
    }

    /// All days of this date's month, in order.
    pub(super) fn days_of_month(self) -> impl DoubleEndedIterator<Item = Self> {
        let (first, end) = self.month();
        (first..end).map(Self)
    }

    /// The first day of this date's month, and the first day of the next month.
    fn month(self) -> (i64, i64) {
        let date = self.date().0;
        let first = self.0 + 1 - i64::from(date.day());
        (first, first + i64::from(date.days_in_month()))
    }
}

pub(super) fn first_of_month(day: Day) -> Day {
    let (first, _) = day.month();
    Day(first)
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.date().fmt(f)
    }
}

/// The content of a calendar as a client defines it: the weekend, holidays and extra workdays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusinessDays {
    /// The weekend days as a bit mask, with Sunday in bit 0.
    pub weekend: u8,
    /// The holidays, sorted. `workdays` is sorted too, and no date is in both lists.
    pub holidays: Vec<Day>,
    pub workdays: Vec<Day>,
    pub valid_until: Option<Day>,
}

impl BusinessDays {
    /// The weekday name for each bit of `weekend`, starting with Sunday.
    pub const WEEKDAYS: [&str; 7] = WEEKDAYS;

    pub fn has(&self, day: Day) -> bool {
        let is_listed =
            |list: &[Day]| self.valid_until.is_none_or(|last| day <= last) && list.binary_search(&day).is_ok();
        if self.is_weekend(day) {
            is_listed(&self.workdays)
        } else {
            !is_listed(&self.holidays)
        }
    }

    /// A bit mask of the business days among the 64 days from `first` on. Bit 0 is `first`.
    fn business_day_mask(&self, first: Day) -> u64 {
        let weekends = self.weekend_mask(first);
        let working_weekends = weekends & self.mask_of_dates(&self.workdays, first);
        let days_off = weekends | self.mask_of_dates(&self.holidays, first);
        working_weekends | !days_off
    }

    /// A bit mask of the weekend days among the 64 days from `first` on. Bit 0 is `first`.
    fn weekend_mask(&self, first: Day) -> u64 {
        /// Bits 0, 7, 14 and so on up to 70. Multiplying seven bits by this number repeats them eleven times.
        const EVERY_SEVENTH_BIT: u128 = ((1 << 77) - 1) / 0x7f;

        // Eleven weeks from a Sunday on leave at least 64 days after dropping those before the weekday of `first`.
        let one_week = u128::from(self.weekend & 0x7f);
        let eleven_weeks = one_week * EVERY_SEVENTH_BIT;
        let from_first = eleven_weeks >> first.weekday();
        u64::try_from(from_first & u128::from(u64::MAX)).expect("masked to 64 bits")
    }

    /// A bit mask of the `sorted_dates` that are among the 64 days from `first` on. Bit 0 is `first`. Dates after the
    /// calendar has expired are left out.
    fn mask_of_dates(&self, sorted_dates: &[Day], first: Day) -> u64 {
        let last_in_mask = first.plus_days(MASK_DAYS - 1);
        let last = self
            .valid_until
            .map_or(last_in_mask, |last_valid| last_valid.min(last_in_mask));

        let up_to_last = &sorted_dates[..sorted_dates.partition_point(|day| *day <= last)];
        let in_range = &up_to_last[up_to_last.partition_point(|day| *day < first)..];
        in_range
            .iter()
            .fold(0_u64, |mask, day| mask | 1 << day.days_since(first))
    }

    /// Whether any of `days` is a business day in only one of the two calendars.
    fn differs_within(&self, other: &Self, mut days: RangeInclusive<i64>) -> bool {
        days.any(|day| self.has(Day(day)) != other.has(Day(day)))
    }

    pub fn is_weekend(&self, day: Day) -> bool {
        self.weekend >> day.weekday() & 1 == 1
    }

    /// The last date in `holidays` or `workdays`, or 0 if both are empty. After that date only the weekend matters.
    pub(super) fn last_listed(&self) -> i64 {
        self.holidays.last().max(self.workdays.last()).map_or(0, |day| day.0)
    }

    /// The dates whose runs may get another due time if the calendar changes to `new`. These include dates before
    /// `today`, because a run can have moved from such a date to one that is still to come.
    ///
    /// A run on a day off can move to the next or previous business day, so a change also affects the adjacent days
    /// off. For example, a new holiday on Monday affects the runs of Saturday and Sunday.
    pub fn affected_by(&self, new: &Self, today: Day) -> BTreeSet<Day> {
        // A run can move by up to `MOVE_DAYS_MAX` days, so look that far before today, and that far past the last
        // holiday or extra workday.
        let Day(today) = today;
        let first_day = today - MOVE_DAYS_MAX;
        let last_day = self.last_listed().max(new.last_listed()).max(today) + MOVE_DAYS_MAX;

        // A day has changed if it is a business day in only one of the two calendars.
        let changed_days = (first_day..=last_day).filter(|day| self.has(Day(*day)) != new.has(Day(*day)));

        let mut affected = BTreeSet::new();
        let mut last_added_day = i64::MIN;
        for day in changed_days {
            // A new holiday on the 2nd also moves a run on "the third business day of the month". Such a run has no
            // fixed date, so it is always listed under the 1st of its month.
            affected.insert(first_of_month(Day(day)));

            // Add the day and its adjacent days off, unless it was already added along with an earlier changed day.
            if day > last_added_day {
                let adjacent = self.days_adjacent_to_change(new, day, first_day..=last_day);
                last_added_day = *adjacent.end();
                affected.extend(adjacent.map(Day));
            }
        }

        affected
    }

    /// The changed `day`, the days off on both sides of it, and the business day that follows them, all within
    /// `limits`. A day off in either this calendar or `new` counts.
    ///
    /// For example, if Monday becomes a holiday, these are Saturday to Tuesday.
    fn days_adjacent_to_change(&self, new: &Self, day: i64, limits: RangeInclusive<i64>) -> RangeInclusive<i64> {
        let (first_day, last_day) = limits.into_inner();

        // No run moves across a day that is a business day in both calendars.
        let is_business_day_in_both = |other: &i64| self.has(Day(*other)) && new.has(Day(*other));
        let previous_business_day = (first_day..day).rfind(is_business_day_in_both);
        let next_business_day = (day..last_day).find(is_business_day_in_both);

        let start = previous_business_day.map_or(first_day, |previous| previous + 1);
        let end = next_business_day.unwrap_or(last_day);
        start..=end
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar {
    /// The version number, which the directory (the Raft group that stores cluster settings) increases with each change
    /// to the calendar.
    pub version: u64,
    /// Runs due after this time follow `days`. Each Raft group keeps its own copy of the calendar and records its own
    /// time for a change, so this time can differ between groups.
    pub since_ms: u64,
    pub days: BusinessDays,
    /// The replaced versions that still matter, oldest first.
    pub(super) earlier: Vec<Earlier>,
    /// Set only in a group's copy, which stores it in a section of its own.
    #[serde(skip)]
    pub late_extension: Option<LateExtension>,
}

/// The latest extension of a calendar that had ended, so that runs may have been waiting for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateExtension {
    /// The calendar's `valid_until` before the extension.
    pub old_end: Day,
    pub at_ms: u64,
}

/// A calendar version that was replaced at `until_ms`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Earlier {
    pub(super) until_ms: u64,
    /// The last day whose runs this version can affect.
    pub(super) last_day: i64,
    /// A bitmap of business days, starting [`KEPT_DAYS`] days before `until_ms`.
    days: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the days around today have changed {CALENDAR_VERSIONS_MAX} times within {CALENDAR_RECENT_DAYS} days, which is the limit: create a calendar with another name"
)]
pub struct TooManyVersions;

impl Calendar {
    pub fn new(version: u64, since_ms: u64, days: BusinessDays) -> Self {
        Self {
            version,
            since_ms,
            days,
            earlier: Vec::new(),
            late_extension: None,
        }
    }

    /// Fails if changing the calendar to `days` would evict an earlier version that is still needed.
    pub fn check_room(&self, days: &BusinessDays, at_ms: u64) -> Result<(), TooManyVersions> {
        let recent = self.earlier.iter().filter(|earlier| earlier.is_recent(at_ms)).count();
        let is_full = recent >= CALENDAR_VERSIONS_MAX && self.snapshot_if_nearby_days_change(days, at_ms).is_some();
        if is_full { Err(TooManyVersions) } else { Ok(()) }
    }

    /// Returns a new version of the calendar, numbered `version`, in which `days` applies to runs due after `at_ms`.
    ///
    /// Earlier runs must keep their due times, so the result also remembers the recently replaced versions.
    #[must_use]
    pub fn changed(&self, version: u64, at_ms: u64, days: BusinessDays) -> Self {
        // Versions are looked up by time, so each must start after the previous one, even if the clock has gone back.
        let since_ms = at_ms.max(self.since_ms + 1);

        // Keep the versions that were replaced recently.
        let recent = self.earlier.iter().filter(|earlier| earlier.is_recent(since_ms));
        let mut earlier: Vec<Earlier> = recent.cloned().collect();

        // Also remember the version that is being replaced now, unless the edit changes only dates that are too far
        // away to matter to recent runs.
        if let Some(replaced) = self.snapshot_if_nearby_days_change(&days, since_ms) {
            earlier.push(replaced);
        }

        // Drop the oldest versions if there are too many.
        let excess = earlier.len().saturating_sub(EARLIER_VERSIONS_KEPT);
        earlier.drain(..excess);

        Self {
            version,
            since_ms,
            days,
            earlier,
            late_extension: self.late_extension,
        }
    }

    /// Like [`Self::changed`], but if the calendar has ended and `days` extends it, the added days count as if they had
    /// always been known. No run was sent for them.
    #[must_use]
    pub fn changed_or_extended(&self, version: u64, at_ms: u64, days: BusinessDays) -> Self {
        let mut changed = self.changed(version, at_ms, days);
        let Some(old_end) = self.days.valid_until else {
            return changed;
        };
        // East of Greenwich, the next day begins while it is still `old_end` in UTC.
        let may_have_ended = old_end <= Day::at(changed.since_ms);
        if !may_have_ended || changed.days.valid_until.is_some_and(|new_end| new_end <= old_end) {
            return changed;
        }

        for earlier in &mut changed.earlier {
            earlier.overwrite_after(old_end, &changed.days);
        }
        changed.late_extension = Some(LateExtension {
            old_end,
            at_ms: changed.since_ms,
        });
        changed
    }

    /// Copies the business days around `edit_ms`, the time at which an edit replaces them with `new`. With the copy,
    /// runs from before the edit keep their due times and the dates in their callbacks.
    ///
    /// `None` if no copy is needed, because the edit changes only distant dates.
    fn snapshot_if_nearby_days_change(&self, new: &BusinessDays, edit_ms: u64) -> Option<Earlier> {
        let Day(edit_day) = Day::at(edit_ms);

        // A change within about a month of the edit can move runs that are due around then. Searches for due times
        // must then consult the copy, up to `last_affected_day`.
        let nearest_days = self.days_that_runs_can_move_within(new, edit_day);
        let last_affected_day = *nearest_days.end();
        if self.days.differs_within(new, nearest_days) {
            return Some(self.snapshot(edit_ms, last_affected_day));
        }

        // A change that is further away moves no recent run, but can alter a date in a callback, such as "ten business
        // days ago". Keep a copy for callbacks, and mark it as affecting no due time.
        let days_that_callbacks_use = edit_day - RECENT_DAYS..=edit_day + RECENT_DAYS;
        if self.days.differs_within(new, days_that_callbacks_use) {
            return Some(self.snapshot(edit_ms, AFFECTS_NO_DUE_TIME));
        }

        None
    }

    /// Copies the business days around `edit_ms`, when an edit replaces them. Searches for due times consult the copy
    /// only up to `last_affected_day`.
    fn snapshot(&self, edit_ms: u64, last_affected_day: i64) -> Earlier {
        let Day(edit_day) = Day::at(edit_ms);
        Earlier {
            until_ms: edit_ms,
            last_day: last_affected_day,
            days: self.business_day_bitmap_around(edit_day),
        }
    }

    /// The days within which the runs around `today` can move, under either the current business days or `new`.
    fn days_that_runs_can_move_within(&self, new: &BusinessDays, today: i64) -> RangeInclusive<i64> {
        self.common_business_day(new, today, BACKWARDS)..=self.common_business_day(new, today, FORWARDS)
    }

    /// One bit for each day within [`KEPT_DAYS`] of `today`, which is set for a business day.
    fn business_day_bitmap_around(&self, today: i64) -> Vec<u8> {
        let kept_days = today - KEPT_DAYS..=today + KEPT_DAYS;
        kept_days.step_by(8).map(|first| self.eight_days(first)).collect()
    }

    /// The nearest day, at least `NEAR_DAYS` after (1) or before (-1) `today`, that is a business day both now and in
    /// `new`. No run moves across such a day. The search stops `KEPT_DAYS` away.
    fn common_business_day(&self, new: &BusinessDays, today: i64, direction: i64) -> i64 {
        (NEAR_DAYS..KEPT_DAYS)
            .map(|distance| today + direction * distance)
            .find(|day| self.days.has(Day(*day)) && new.has(Day(*day)))
            .unwrap_or(today + direction * KEPT_DAYS)
    }

    /// A bit for each business day among the eight days from `first` on, the earliest in bit 0.
    fn eight_days(&self, first: i64) -> u8 {
        (0..8).fold(0, |bits, bit| bits | u8::from(self.days.has(Day(first + bit))) << bit)
    }

    /// The version that was in force for a run at this instant.
    pub fn as_of(&self, at_ms: u64) -> CalendarVersion<'_> {
        self.version_at(self.earlier.partition_point(|earlier| earlier.until_ms < at_ms))
    }

    /// The calendar version at `index`, oldest first. Any index past the earlier versions gives the current one.
    pub(super) fn version_at(&self, index: usize) -> CalendarVersion<'_> {
        CalendarVersion {
            present: &self.days,
            earlier: self.earlier.get(index),
        }
    }

    /// When the first change after this instant took effect.
    pub fn first_change_after(&self, at_ms: u64) -> Option<u64> {
        let changes = self.earlier.iter().map(|earlier| earlier.until_ms);
        changes.chain([self.since_ms]).find(|change_ms| *change_ms > at_ms)
    }
}

impl Earlier {
    /// Gives the days after `last_kept` the values that they have in `days`.
    fn overwrite_after(&mut self, last_kept: Day, days: &BusinessDays) {
        let first_day = Day::at(self.until_ms).0 - KEPT_DAYS;
        for (byte, first_in_byte) in self.days.iter_mut().zip((first_day..).step_by(8)) {
            for bit in 0..8 {
                let day = Day(first_in_byte + bit);
                if day > last_kept {
                    *byte = *byte & !(1 << bit) | u8::from(days.has(day)) << bit;
                }
            }
        }
    }

    fn is_recent(&self, now_ms: u64) -> bool {
        Day::at(now_ms).0 <= self.last_day.max(Day::at(self.until_ms).0 + RECENT_DAYS)
    }
}

/// The business days of one version of a calendar, either the current one or a replaced one.
#[derive(Clone, Copy, Debug)]
pub struct CalendarVersion<'c> {
    present: &'c BusinessDays,
    earlier: Option<&'c Earlier>,
}

/// A move through the calendar, measured both in all days and in business days.
struct Hop {
    days: i64,
    business_days: i64,
}

impl CalendarVersion<'_> {
    pub fn has(self, day: Day) -> bool {
        let kept = self.earlier.and_then(|earlier| {
            let place = usize::try_from(day.0 + KEPT_DAYS - Day::at(earlier.until_ms).0).ok()?;
            Some(earlier.days.get(place / 8)? >> (place % 8) & 1 == 1)
        });
        kept.unwrap_or_else(|| self.present.has(day))
    }

    /// The first business day from `day` on, searching [`FORWARDS`] or [`BACKWARDS`].
    pub(super) fn nearest(self, day: Day, direction: i64) -> Option<Day> {
        (0..=MOVE_DAYS_MAX)
            .map(|distance| day.plus_days(direction * distance))
            .find(|day| self.has(*day))
    }

    /// The date `count` business days after `day`, or before it if `count` is negative.
    ///
    /// To bound the search, at most `MOVE_DAYS_MAX` (366) consecutive days off are skipped. In a gap of 370 days off,
    /// for example, the first 4 count as if they were business days.
    pub fn shifted(self, mut day: Day, count: i64) -> Day {
        let direction = count.signum();
        let mut remaining = count.abs();

        while remaining > 0 {
            let hop = self.hop_to_next_business_day(day, direction, remaining);
            day = day.plus_days(direction * hop.days);
            remaining -= hop.business_days;
        }

        day
    }

    /// Measures the hop from `day` to the next business day, going [`FORWARDS`] or [`BACKWARDS`]. For example, Friday
    /// to Monday is 3 days and 1 business day.
    ///
    /// A hop across more than a year of days off counts as several business days, but at most `business_days_max`.
    fn hop_to_next_business_day(self, day: Day, direction: i64, business_days_max: i64) -> Hop {
        // Days off beyond this limit cannot change the result.
        let search_limit = MOVE_DAYS_MAX + business_days_max;
        let days_off = self.consecutive_days_off(day.plus_days(direction), direction, search_limit);
        let days_to_business_day = days_off + 1;
        if days_off <= MOVE_DAYS_MAX {
            return Hop {
                days: days_to_business_day,
                business_days: 1,
            };
        }

        // A calendar may have no business day left, so a hop skips at most `MOVE_DAYS_MAX` (366) days off. Any excess
        // counts as business days: of 370 days off, the first 4 count and the other 366 are skipped.
        let excess_days_off = days_off - MOVE_DAYS_MAX;
        if excess_days_off >= business_days_max {
            // The excess days alone reach the maximum. With 4 of them and a maximum of 3, the hop ends after 3 days.
            return Hop {
                days: business_days_max,
                business_days: business_days_max,
            };
        }

        // The hop crosses all excess days, and ends on the real business day.
        Hop {
            days: days_to_business_day,
            business_days: excess_days_off + 1,
        }
    }

    /// Counts the consecutive days off from `from` on, going [`FORWARDS`] (1) or [`BACKWARDS`] (-1). May stop early
    /// once the count reaches `limit`.
    fn consecutive_days_off(self, from: Day, direction: i64, limit: i64) -> i64 {
        let is_business_day = self.has(from);
        if is_business_day {
            return 0;
        }

        // For speed, examine a batch of `MASK_DAYS` (64) days at a time.
        let mut days_off = 0;
        while days_off < limit {
            let batch_start = from.plus_days(direction * days_off);
            let days_off_in_batch = self.consecutive_days_off_in_batch(batch_start, direction);
            days_off += days_off_in_batch;

            let has_found_business_day = days_off_in_batch < MASK_DAYS;
            if has_found_business_day {
                break;
            }
        }

        days_off
    }

    /// Counts the consecutive days off from `from` on, going [`FORWARDS`] or [`BACKWARDS`], up to `MASK_DAYS` (64).
    fn consecutive_days_off_in_batch(self, from: Day, direction: i64) -> i64 {
        // In a mask of 64 days, a day off is a 0, and the earliest day is the lowest bit.
        let zeros = if direction == FORWARDS {
            self.business_day_mask(from).trailing_zeros()
        } else {
            // Begin the mask 63 days earlier, so that `from` is its highest bit.
            let earliest = from.plus_days(-(MASK_DAYS - 1));
            self.business_day_mask(earliest).leading_zeros()
        };
        i64::from(zeros)
    }

    /// Like [`BusinessDays::business_day_mask`], for this version.
    fn business_day_mask(self, first: Day) -> u64 {
        let is_near = |earlier: &Earlier| first.days_since(Day::at(earlier.until_ms)).abs() <= KEPT_DAYS + MASK_DAYS;
        if self.earlier.is_some_and(is_near) {
            (0..MASK_DAYS).fold(0, |mask, bit| mask | u64::from(self.has(first.plus_days(bit))) << bit)
        } else {
            self.present.business_day_mask(first)
        }
    }
}

#[cfg(test)]
mod tests;
