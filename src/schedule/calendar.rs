//! A calendar of business days, with as much of its earlier versions as still matters. All types in here are stored: frozen.
//!
//! A change never alters what was due before it, so a schedule needs the versions that were in force around that time
//! (doc/decisions/059-calendars.md).

use std::collections::BTreeSet;
use std::fmt;

use jiff::civil;
use jiff::tz::Offset;
use serde::{Deserialize, Serialize};

use crate::field::WEEKDAYS;
use crate::times::DAY;
use crate::zone::timestamp;
use xcron_types::json::Date;
use xcron_types::limits::{CALENDAR_RECENT_DAYS, CALENDAR_VERSIONS_MAX};

/// A run moves at most this many days.
pub(super) const MOVE_DAYS_MAX: i64 = 366;
const RECENT_DAYS: i64 = CALENDAR_RECENT_DAYS as i64;
/// An earlier version has the days within this distance of its end.
const KEPT_DAYS: i64 = 2 * RECENT_DAYS;
/// A month, and the difference between any two time zones.
const NEAR_DAYS: i64 = 33;

/// A date, counted from 1970-01-01.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Day(pub i64);

impl Day {
    pub fn of(date: civil::Date) -> Self {
        Self(date.duration_since(civil::date(1970, 1, 1)).as_secs() / DAY)
    }

    /// The date in UTC.
    pub fn at(at_ms: u64) -> Self {
        Self((at_ms / 1_000).cast_signed() / DAY)
    }

    pub(super) fn new_year(year: i16) -> Self {
        Self::of(civil::date(year, 1, 1))
    }

    pub fn date(self) -> Date {
        Date(Offset::UTC.to_datetime(timestamp(self.0 * DAY)).date())
    }

    /// 0 is Sunday.
    pub fn weekday(self) -> i64 {
        (self.0 + 4).rem_euclid(7)
    }

    /// The first day of its month, and that of the next.
    pub(super) fn month(self) -> (i64, i64) {
        let date = self.date().0;
        let first = self.0 + 1 - i64::from(date.day());
        (first, first + i64::from(date.days_in_month()))
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.date().fmt(f)
    }
}

/// What a client sets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BusinessDays {
    /// Bit 0 is Sunday.
    pub weekend: u8,
    /// Sorted, as are the workdays. No date is in both.
    pub holidays: Vec<Day>,
    pub workdays: Vec<Day>,
    pub valid_until: Option<Day>,
}

impl BusinessDays {
    /// The names of the bits of `weekend`.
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
        let weekends = (u128::from(self.weekend & 0x7f) * WEEKS) >> Day(first).weekday();
        let weekends = u64::try_from(weekends & u128::from(u64::MAX)).expect("masked to 64 bits");
        let last = self.valid_until.map_or(i64::MAX, |last| last.0).min(first + 63);
        let listed = |list: &[Day]| {
            let list = &list[..list.partition_point(|day| day.0 <= last)];
            let list = &list[list.partition_point(|day| day.0 < first)..];
            list.iter().fold(0_u64, |bits, day| bits | 1 << (day.0 - first))
        };
        (weekends & listed(&self.workdays)) | !(weekends | listed(&self.holidays))
    }

    pub fn is_weekend(&self, day: Day) -> bool {
        self.weekend >> day.weekday() & 1 == 1
    }

    /// After it, every week is the same.
    pub(super) fn last_listed(&self) -> i64 {
        self.holidays.last().max(self.workdays.last()).map_or(0, |day| day.0)
    }

    /// The dates whose runs a change to `new` may affect from `today` on, under any rule.
    pub fn affected_by(&self, new: &Self, today: Day) -> BTreeSet<Day> {
        let end = self.last_listed().max(new.last_listed()).max(today.0) + MOVE_DAYS_MAX;
        let (mut affected, mut stretch, mut differs) = (BTreeSet::new(), Vec::new(), false);
        // No run moves across a day that both have.
        for day in (today.0 - MOVE_DAYS_MAX..=end).map(Day) {
            let (old, new) = (self.has(day), new.has(day));
            differs |= old != new;
            if old != new {
                affected.insert(Day(day.month().0));
            }
            stretch.push(day);
            if (old && new) || day.0 == end {
                affected.extend(stretch.drain(..).filter(|_| differs));
                differs = false;
            }
        }
        affected
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Calendar {
    /// The directory raises it with each change.
    pub version: u64,
    /// Runs that are due after this instant follow `days`. Each group has an instant of its own.
    pub since_ms: u64,
    pub days: BusinessDays,
    /// The oldest first.
    pub(super) earlier: Vec<Earlier>,
}

/// A version that was replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Earlier {
    pub(super) until_ms: u64,
    /// It has no say in the runs after this day.
    pub(super) last_day: i64,
    /// A bit for each day from [`KEPT_DAYS`] before its end on.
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

    /// Whether a change to these days would displace a version that still matters.
    pub fn check_room(&self, days: &BusinessDays, at_ms: u64) -> Result<(), TooManyVersions> {
        let recent = self.earlier.iter().filter(|earlier| earlier.is_recent(at_ms)).count();
        let is_full = recent >= CALENDAR_VERSIONS_MAX && self.ending(days, at_ms).is_some();
        if is_full { Err(TooManyVersions) } else { Ok(()) }
    }

    /// The calendar with these days for the runs after `at_ms`.
    #[must_use]
    pub fn changed(&self, version: u64, at_ms: u64, days: BusinessDays) -> Self {
        let since_ms = at_ms.max(self.since_ms + 1);
        let recent = self
            .earlier
            .iter()
            .filter(|earlier| earlier.is_recent(since_ms))
            .cloned();
        let mut earlier: Vec<Earlier> = recent.chain(self.ending(&days, since_ms)).collect();
        // A group's instants differ from those of the directory, so it may need a few more.
        earlier.drain(..earlier.len().saturating_sub(2 * CALENDAR_VERSIONS_MAX));
        Self {
            version,
            since_ms,
            days,
            earlier,
        }
    }

    /// What to keep of the present version. `None` if the new one differs only far from its end.
    fn ending(&self, new: &BusinessDays, until_ms: u64) -> Option<Earlier> {
        let today = Day::at(until_ms).0;
        let differs = |day: i64| self.days.has(Day(day)) != new.has(Day(day));
        let common = |direction: i64| {
            let mut days = (NEAR_DAYS..KEPT_DAYS).map(|distance| today + direction * distance);
            let found = days.find(|day| self.days.has(Day(*day)) && new.has(Day(*day)));
            found.unwrap_or(today + direction * KEPT_DAYS)
        };
        let (first_day, last_day) = (common(-1), common(1));
        let moves_runs = (first_day..=last_day).any(differs);
        let bits = |first: i64| (0..8).fold(0, |bits, bit| bits | u8::from(self.days.has(Day(first + bit))) << bit);
        // Placeholders count business days further than runs move.
        (moves_runs || (today - RECENT_DAYS..=today + RECENT_DAYS).any(differs)).then(|| Earlier {
            until_ms,
            last_day: if moves_runs { last_day } else { 0 },
            days: (today - KEPT_DAYS..=today + KEPT_DAYS).step_by(8).map(bits).collect(),
        })
    }

    /// The version that was in force for a run at this instant.
    pub fn as_of(&self, at_ms: u64) -> CalendarVersion<'_> {
        self.version_at(self.earlier.partition_point(|earlier| earlier.until_ms < at_ms))
    }

    /// The present version comes after the earlier ones.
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

/// The business days of one version.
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

    /// So many business days after `day`, or before it. Where there is none within a year, any day counts.
    pub fn shifted(self, day: Day, count: i64) -> Day {
        let (direction, mut day, mut left) = (count.signum(), day.0, count.abs());
        while left > 0 {
            let closed = self.closed_days(day + direction, direction, MOVE_DAYS_MAX + left);
            // These days have no business day within a year, so each of them counts.
            let counted = (closed - MOVE_DAYS_MAX).max(0);
            if counted >= left {
                return Day(day + direction * left);
            }
            (day, left) = (day + direction * (closed + 1), left - counted - 1);
        }
        Day(day)
    }

    /// How many days in a row are closed from `from` on. The search takes 64 days at a time, and may stop once it has `enough`.
    fn closed_days(self, from: i64, direction: i64, enough: i64) -> i64 {
        let (mut closed, mut is_found) = (0, self.has(Day(from)));
        while !is_found && closed < enough {
            let more = if direction > 0 {
                self.bits(from + closed).trailing_zeros()
            } else {
                self.bits(from - closed - 63).leading_zeros()
            };
            (closed, is_found) = (closed + i64::from(more), more < 64);
        }
        closed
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
