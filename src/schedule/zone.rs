//! A time zone: its offsets from UTC and the instants at which they change.
//!
//! Reads only the database that is compiled into the program. Two nodes of one release must agree on every instant, whatever
//! their machines have installed. All instants are seconds since the Unix epoch.

use jiff::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

use crate::error::CronError;
use xcron_types::limits::{CRON_MS_MAX, TIMEZONE_BYTES_MAX};

/// The last second that a schedule can reach. It is the last one that jiff supports, and it is in the year 9999 in every time
/// zone.
#[expect(clippy::cast_possible_wrap, reason = "the year 9999 is far below 2^63")]
pub(super) const LAST_SECOND: i64 = (CRON_MS_MAX / 1_000) as i64;

/// A zone of the IANA database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Zone(pub(super) TimeZone);

/// A period in which a time zone keeps the same UTC offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OffsetSpan {
    /// Local time minus UTC, in seconds.
    pub(super) offset: i64,
    /// The first second after the period; at most [`LAST_SECOND`] + 1.
    pub(super) end: i64,
}

/// A change of offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Change {
    /// The first second with the new offset.
    pub(super) at: i64,
    /// How far local clocks jump, in seconds. A positive jump skips local time, a negative one repeats it.
    pub(super) shift: i64,
}

impl Zone {
    /// Finds a zone by its IANA name. Upper and lower case are equal.
    pub(super) fn named(name: &str) -> Result<Self, CronError> {
        let unknown = || CronError::UnknownTimezone {
            name: name.chars().take(TIMEZONE_BYTES_MAX).collect(),
        };
        if name.len() > TIMEZONE_BYTES_MAX {
            return Err(unknown());
        }
        match TimeZoneDatabase::bundled().get(name) {
            Ok(zone) if !zone.is_unknown() => Ok(Self(zone)),
            _ => Err(unknown()),
        }
    }

    /// The name as the database writes it.
    pub(super) fn name(&self) -> &str {
        self.0.iana_name().unwrap_or("UTC")
    }

    /// The period that contains the second `at`.
    pub(super) fn offset_span_at(&self, at: i64) -> OffsetSpan {
        let change = self.0.following(timestamp(at)).next();
        let end = change.map_or(LAST_SECOND + 1, |change| change.timestamp().as_second());
        OffsetSpan {
            offset: self.offset(at),
            end,
        }
    }

    /// The clock change at the start of the period that contains `at`, if there is one.
    pub(super) fn change_before(&self, at: i64) -> Option<Change> {
        // The iterator excludes its start: from the next second on it also returns a change at exactly `at`.
        let at = self.0.preceding(timestamp(at + 1)).next()?.timestamp().as_second();
        Some(Change {
            at,
            shift: self.offset(at) - self.offset(at - 1),
        })
    }

    /// Local time minus UTC at the second `at`, in seconds.
    pub(super) fn offset(&self, at: i64) -> i64 {
        i64::from(self.0.to_offset(timestamp(at)).seconds())
    }

    /// Local date, time, offset and weekday, as `2026-03-08 03:00:00 -04:00 Sun`.
    pub(super) fn text(&self, at: i64) -> String {
        timestamp(at)
            .to_zoned_datetime(self.0.clone())
            .strftime("%Y-%m-%d %H:%M:%S %:z %a")
            .to_string()
    }
}

/// An instant that jiff cannot represent becomes the nearest one that it can.
pub(super) fn timestamp(at: i64) -> Timestamp {
    let bounded = at.clamp(Timestamp::MIN.as_second(), Timestamp::MAX.as_second());
    Timestamp::from_second(bounded).unwrap_or(Timestamp::MAX)
}
