//! Times of day: every combination of some hours, minutes and seconds. A time is a number of seconds since midnight.

use crate::field::Bits;

pub(super) const MINUTE: i64 = 60;
pub(super) const HOUR: i64 = 60 * MINUTE;
pub(super) const DAY: i64 = 24 * HOUR;

/// None of the sets is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Times {
    pub(super) hours: Bits,
    pub(super) minutes: Bits,
    pub(super) seconds: Bits,
}

impl Times {
    /// The number of times in a day.
    pub(super) fn per_day(&self) -> u64 {
        count(self.hours) * self.per_hour()
    }

    fn per_hour(&self) -> u64 {
        count(self.minutes) * count(self.seconds)
    }

    /// The first time at `from` or later.
    pub(super) fn first_from(&self, from: i64) -> Option<i64> {
        let (hour, minute, second) = parts(from);
        let at = |hour, minute, second| hour * HOUR + minute * MINUTE + second;
        let (first_minute, first_second) = (lowest(self.minutes), lowest(self.seconds));
        if has(self.hours, hour) {
            if has(self.minutes, minute)
                && let Some(second) = lowest_from(self.seconds, second)
            {
                return Some(at(hour, minute, second));
            }
            if let Some(minute) = lowest_from(self.minutes, minute + 1) {
                return Some(at(hour, minute, first_second));
            }
        }
        let hour = lowest_from(self.hours, hour + 1)?;
        Some(at(hour, first_minute, first_second))
    }

    /// The last time before `end`.
    pub(super) fn last_before(&self, end: i64) -> Option<i64> {
        let (hour, minute, second) = parts(end);
        let at = |hour, minute, second| hour * HOUR + minute * MINUTE + second;
        let (last_minute, last_second) = (highest(self.minutes), highest(self.seconds));
        if has(self.hours, hour) {
            if has(self.minutes, minute) && below(self.seconds, second) != 0 {
                return Some(at(hour, minute, highest(below(self.seconds, second))));
            }
            if below(self.minutes, minute) != 0 {
                return Some(at(hour, highest(below(self.minutes, minute)), last_second));
            }
        }
        let earlier = below(self.hours, hour);
        (earlier != 0).then(|| at(highest(earlier), last_minute, last_second))
    }

    /// The number of times before `end`, which is at most a day.
    pub(super) fn count_before(&self, end: i64) -> u64 {
        let (hour, minute, second) = parts(end);
        let mut found = count(below(self.hours, hour)) * self.per_hour();
        if has(self.hours, hour) {
            found += count(below(self.minutes, minute)) * count(self.seconds);
            if has(self.minutes, minute) {
                found += count(below(self.seconds, second));
            }
        }
        found
    }
}

fn parts(time: i64) -> (i64, i64, i64) {
    (time / HOUR, time / MINUTE % 60, time % 60)
}

fn has(bits: Bits, number: i64) -> bool {
    bits >> number & 1 == 1
}

fn count(bits: Bits) -> u64 {
    bits.count_ones().into()
}

fn below(bits: Bits, end: i64) -> Bits {
    bits & ((1 << end) - 1)
}

fn lowest(bits: Bits) -> i64 {
    bits.trailing_zeros().into()
}

fn lowest_from(bits: Bits, from: i64) -> Option<i64> {
    let rest = bits >> from << from;
    (rest != 0).then(|| lowest(rest))
}

fn highest(bits: Bits) -> i64 {
    bits.checked_ilog2().unwrap_or(0).into()
}
