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

/// The [`Earlier::last_day`] of a version that affects no run: a day in 1970.
const AFFECTS_NO_RUN: i64 = 0;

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

    /// The first day of this date's month, and the first day of the next month.
    pub(super) fn month(self) -> (i64, i64) {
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

    /// A bit for each business day among the 64 days from `first` on, the earliest in bit 0.
    fn bits(&self, first: i64) -> u64 {
        /// Multiplying a week's seven bits by this number repeats them eleven times.
        const WEEKS: u128 = ((1 << 77) - 1) / 0x7f;

        // `weekend` has seven bits, from Sunday (weekday 0) on. Repeat them, and shift the weekday of `first` to bit 0.
        let weekends = (u128::from(self.weekend & 0x7f) * WEEKS) >> Day(first).weekday();
        let weekends = u64::try_from(weekends & u128::from(u64::MAX)).expect("masked to 64 bits");

        // Holidays and workdays count only as far as the calendar is valid.
        let last = self.valid_until.map_or(i64::MAX, |last| last.0).min(first + 63);
        let mask_of = |days: &[Day]| {
            let days = &days[..days.partition_point(|day| day.0 <= last)];
            let days = &days[days.partition_point(|day| day.0 < first)..];
            days.iter().fold(0_u64, |bits, day| bits | 1 << (day.0 - first))
        };

        let working_weekends = weekends & mask_of(&self.workdays);
        let days_off = weekends | mask_of(&self.holidays);
        working_weekends | !days_off
    }

    pub fn is_weekend(&self, day: Day) -> bool {
        self.weekend >> day.weekday() & 1 == 1
    }

    /// The last date in `holidays` or `workdays`, or 0 if both are empty. After that date only the weekend matters.
    pub(super) fn last_listed(&self) -> i64 {
        self.holidays.last().max(self.workdays.last()).map_or(0, |day| day.0)
    }

    /// The dates whose runs may be affected from `today` on if the calendar changes to `new`, whichever way a task
    /// picks its business day.
    ///
    /// These are the changed dates, the days off around them whose runs may move differently, and the first of their
    /// months.
    pub fn affected_by(&self, new: &Self, today: Day) -> BTreeSet<Day> {
        let end = self.last_listed().max(new.last_listed()).max(today.0) + MOVE_DAYS_MAX;
        let mut affected = BTreeSet::new();

        // A stretch is a series of days within which runs can move. If one of its days changes, all are affected.
        let mut stretch = Vec::new();
        let mut stretch_differs = false;

        for day in (today.0 - MOVE_DAYS_MAX..=end).map(Day) {
            stretch.push(day);

            let was_business_day = self.has(day);
            let is_business_day = new.has(day);
            if was_business_day != is_business_day {
                stretch_differs = true;
                // A run on the nth business day of a month is identified by the first of that month.
                affected.insert(first_of_month(day));
            }

            // No run moves across a day that is a business day in both versions, so such a day ends the stretch.
            if (was_business_day && is_business_day) || day.0 == end {
                if stretch_differs {
                    affected.extend(stretch.iter().copied());
                }
                stretch.clear();
                stretch_differs = false;
            }
        }

        affected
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
        }
    }

    /// Fails if changing the calendar to `days` would evict an earlier version that is still needed.
    pub fn check_room(&self, days: &BusinessDays, at_ms: u64) -> Result<(), TooManyVersions> {
        let recent = self.earlier.iter().filter(|earlier| earlier.is_recent(at_ms)).count();
        let is_full = recent >= CALENDAR_VERSIONS_MAX && self.snapshot_if_affected_by(days, at_ms).is_some();
        if is_full { Err(TooManyVersions) } else { Ok(()) }
    }

    /// Returns a new version of the calendar, in which `days` applies to runs due after `at_ms`.
    ///
    /// Earlier runs must keep their due times, so the result also remembers the recently replaced versions.
    #[must_use]
    pub fn changed(&self, version: u64, at_ms: u64, days: BusinessDays) -> Self {
        // Versions are looked up by time, so each must start after the previous one, even if the clock has gone back.
        let since_ms = at_ms.max(self.since_ms + 1);

        let recent = self.earlier.iter().filter(|earlier| earlier.is_recent(since_ms));
        let mut earlier: Vec<Earlier> = recent.cloned().collect();
        earlier.extend(self.snapshot_if_affected_by(&days, since_ms));

        // Keep more versions than `CALENDAR_VERSIONS_MAX`. That limit is checked on the directory (the Raft group that
        // stores cluster settings). Other groups apply the same changes to their copies at different times, and so may
        // need a few more versions.
        let excess = earlier.len().saturating_sub(2 * CALENDAR_VERSIONS_MAX);
        earlier.drain(..excess);

        Self {
            version,
            since_ms,
            days,
            earlier,
        }
    }

    /// Saves the calendar's current business days before an edit replaces them with `new` at `edit_ms`, so that earlier
    /// runs keep their due times and dates. `None` if the edit changes only dates far from that time.
    fn snapshot_if_affected_by(&self, new: &BusinessDays, edit_ms: u64) -> Option<Earlier> {
        let edit_day = Day::at(edit_ms).0;
        let is_changed = |day: i64| self.days.has(Day(day)) != new.has(Day(day));

        // A run on a day off moves to a nearby business day. A date placeholder in a callback, such as "ten business
        // days ago", can reach further.
        let mut move_range = self.days_that_runs_can_move_within(new, edit_day);
        let mut placeholder_range = edit_day - RECENT_DAYS..=edit_day + RECENT_DAYS;
        let last_movable_day = *move_range.end();

        let last_day_with_affected_runs = if move_range.any(is_changed) {
            last_movable_day
        } else if placeholder_range.any(is_changed) {
            // Only placeholders need the snapshot. This day is long past, so searches for due times can skip it.
            AFFECTS_NO_RUN
        } else {
            return None;
        };

        Some(Earlier {
            until_ms: edit_ms,
            last_day: last_day_with_affected_runs,
            days: self.business_day_bitmap_around(edit_day),
        })
    }

    /// The days within which the runs around `today` can move, under either the current business days or `new`.
    fn days_that_runs_can_move_within(&self, new: &BusinessDays, today: i64) -> RangeInclusive<i64> {
        self.common_business_day(new, today, -1)..=self.common_business_day(new, today, 1)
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

impl CalendarVersion<'_> {
    pub fn has(self, day: Day) -> bool {
        let kept = self.earlier.and_then(|earlier| {
            let place = usize::try_from(day.0 + KEPT_DAYS - Day::at(earlier.until_ms).0).ok()?;
            Some(earlier.days.get(place / 8)? >> (place % 8) & 1 == 1)
        });
        kept.unwrap_or_else(|| self.present.has(day))
    }

    /// The first business day from `day` on, forwards (1) or backwards (-1).
    pub(super) fn nearest(self, day: Day, direction: i64) -> Option<Day> {
        (0..=MOVE_DAYS_MAX)
            .map(|distance| Day(day.0 + direction * distance))
            .find(|day| self.has(*day))
    }

    /// The date `count` business days after `day`, or before it if `count` is negative.
    ///
    /// To bound the search, at most `MOVE_DAYS_MAX` (366) consecutive days off are skipped. In a gap of 370 days off,
    /// for example, the first 4 count as if they were business days.
    pub fn shifted(self, day: Day, count: i64) -> Day {
        let direction = count.signum();
        let mut day = day.0;
        let mut days_left = count.abs();

        while days_left > 0 {
            let search_limit = MOVE_DAYS_MAX + days_left;
            let days_off = self.consecutive_days_off(day + direction, direction, search_limit);

            let excess_days = (days_off - MOVE_DAYS_MAX).max(0);
            if excess_days >= days_left {
                return Day(day + direction * days_left);
            }

            // Jump to the business day after the gap, which counts too.
            day += direction * (days_off + 1);
            days_left -= excess_days + 1;
        }

        Day(day)
    }

    /// Counts consecutive non-business days from `from`, forwards (1) or backwards (-1). Examines 64 days at a time,
    /// and may stop once the count reaches `enough`.
    fn consecutive_days_off(self, from: i64, direction: i64, enough: i64) -> i64 {
        if self.has(Day(from)) {
            return 0;
        }

        let mut days_off = 0;
        while days_off < enough {
            // Each bit is one day, the earliest in bit 0, and a business day is a 1.
            let days_off_in_block = if direction > 0 {
                self.bits(from + days_off).trailing_zeros()
            } else {
                self.bits(from - days_off - 63).leading_zeros()
            };

            days_off += i64::from(days_off_in_block);
            if days_off_in_block < 64 {
                break;
            }
        }

        days_off
    }

    /// Like [`BusinessDays::bits`], for this version.
    fn bits(self, first: i64) -> u64 {
        let is_near = |earlier: &Earlier| (first - Day::at(earlier.until_ms).0).abs() <= KEPT_DAYS + 64;
        if self.earlier.is_some_and(is_near) {
            (0..64).fold(0, |bits, bit| bits | u64::from(self.has(Day(first + bit))) << bit)
        } else {
            self.present.bits(first)
        }
    }
}

#[cfg(test)]
mod tests;
