//! Wall-clock time in a time zone: converts local times to instants, and shifts and formats instants.

use jiff::fmt::strtime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZoneDatabase};
use jiff::{Span, Timestamp, ZonedDateTime};

use crate::Cron;
use crate::calendar::{CalendarVersion, Day, MOVE_DAYS_MAX};
use crate::error::CronError;
use crate::steps;
use crate::zone::{LAST_SECOND, Zone, timestamp};
use xcron_types::instant::rfc3339_ms;

/// Formats a time for people, such as `2027-01-05 01:00:00 +08:00 (Asia/Shanghai)`. Without a known zone, the form is
/// `2027-01-04 17:00:00 UTC`.
pub fn local_time(ms: u64, timezone: Option<&str>) -> String {
    let Ok(Ok(instant)) = i64::try_from(ms).map(Timestamp::from_millisecond) else {
        return rfc3339_ms(ms);
    };

    let zone = timezone.and_then(|name| TimeZoneDatabase::bundled().get(name).ok());
    match zone {
        Some(zone) if zone.iana_name().is_some_and(|name| name != "UTC") => {
            let local = instant.to_zoned_datetime(zone);
            local.strftime("%Y-%m-%d %H:%M:%S %:z (%Q)").to_string()
        }
        _ => instant.strftime("%Y-%m-%d %H:%M:%S UTC").to_string(),
    }
}

/// A zone whose clocks are always `offset_minutes` ahead of UTC. `None` if that offset at `at_ms` may also be that of a
/// zone whose clocks change, or is that of no zone.
pub fn zone_of_offset(offset_minutes: i16, at_ms: u64) -> Option<String> {
    let names = TimeZoneDatabase::bundled();
    let mut clocks = Vec::new();
    for name in names.available() {
        let clock = LocalClock::new(name.as_str()).ok();
        clocks.extend(
            clock.filter(|clock| clock.0.offset((at_ms / 1_000).cast_signed()) == i64::from(offset_minutes) * 60),
        );
    }
    if clocks.iter().any(LocalClock::changes_regularly) {
        return None;
    }

    // A name such as Etc/GMT-8 stands for nothing but the offset.
    let names = clocks.iter().map(LocalClock::name);
    names
        .min_by_key(|name| (!name.starts_with("Etc/"), *name))
        .map(str::to_owned)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalClock(Zone);

/// An offset to add to a time. Offsets in days and months keep the local time of day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shift {
    Seconds(i64),
    Days(i64),
    Months(i64),
    BusinessDays(i64),
}

impl LocalClock {
    pub fn new(timezone: &str) -> Result<Self, CronError> {
        Zone::named(timezone).map(Self)
    }

    pub(super) fn of(line: &Cron) -> Self {
        Self(line.zone.clone())
    }

    /// Converts a local time to milliseconds since the Unix epoch. When clocks change, a repeated time gives its first
    /// occurrence, and a skipped time gives the end of the gap.
    pub fn instant_ms(&self, local_ms: u64) -> u64 {
        let local = (local_ms / 1_000).cast_signed();
        let shown = Offset::UTC.to_datetime(timestamp(local));
        let at_ms = match self.0.0.to_ambiguous_timestamp(shown).offset() {
            AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => {
                local_ms.cast_signed() - i64::from(offset.seconds()) * 1_000
            }
            AmbiguousOffset::Gap { after, .. } => self.0.offset_span_at(local - i64::from(after.seconds())).end * 1_000,
        };
        at_ms.max(0).unsigned_abs()
    }

    /// Whether the clocks jump over this local time.
    pub fn skips(&self, local_ms: u64) -> bool {
        let shown = Offset::UTC.to_datetime(timestamp((local_ms / 1_000).cast_signed()));
        matches!(
            self.0.0.to_ambiguous_timestamp(shown).offset(),
            AmbiguousOffset::Gap { .. }
        )
    }

    /// The local time of an instant, in the form that [`Self::instant_ms`] takes.
    pub fn local_ms(&self, at_ms: u64) -> u64 {
        at_ms.saturating_add_signed(self.0.offset((at_ms / 1_000).cast_signed()) * 1_000)
    }

    pub(super) fn name(&self) -> &str {
        self.0.name()
    }

    /// Formats an instant as `2026-03-08 03:00:00 -04:00 Sun`.
    pub(super) fn text(&self, at_ms: u64) -> String {
        self.0.text((at_ms / 1_000).cast_signed())
    }

    /// Whether the zone has a standing rule that changes its clocks, such as daylight saving time.
    pub fn changes_regularly(&self) -> bool {
        // Look for a clock change after 2050-01-01. One-off changes are never announced that far ahead, so it must come
        // from a standing rule.
        self.0.offset_span_at(2_524_608_000).end <= LAST_SECOND
    }

    pub fn day(&self, at_ms: u64) -> Day {
        Day::of(self.zoned(at_ms).date())
    }

    /// Returns `at_ms`, moved by `shifts`, as text in local time. `format` is a strftime format, by default RFC 3339.
    /// `calendar` is used only for shifts by business days.
    pub fn write(
        &self,
        at_ms: u64,
        shifts: &[Shift],
        calendar: Option<CalendarVersion<'_>>,
        format: Option<&str>,
    ) -> Result<String, String> {
        // Counting business days can be slow, so the caller may have limited this thread's search steps with
        // `steps::within`. Do not start if that budget is used up.
        if calendar.is_some() {
            steps::try_charge_search_budget(1).ok_or("the budget for searches is used up")?;
        }

        let mut at = self.zoned(at_ms);
        for shift in shifts {
            at = Self::shifted(&at, *shift, calendar).map_err(|error| error.to_string())?;
        }

        let format = format.unwrap_or_else(|| self.rfc3339_format());
        strtime::format(format, &at).map_err(|error| error.to_string())
    }

    /// The strftime format for RFC 3339, which ends in `Z` for UTC and in the offset for any other zone.
    fn rfc3339_format(&self) -> &'static str {
        let Self(zone) = self;
        if zone.name() == "UTC" {
            "%Y-%m-%dT%H:%M:%S%.fZ"
        } else {
            "%Y-%m-%dT%H:%M:%S%.f%:z"
        }
    }

    /// Moves `at` by `shift`. Without a calendar, every day is a business day.
    fn shifted(
        at: &ZonedDateTime,
        shift: Shift,
        calendar: Option<CalendarVersion<'_>>,
    ) -> Result<ZonedDateTime, jiff::Error> {
        let span = match (shift, calendar) {
            (Shift::Seconds(count), _) => Span::new().try_seconds(count)?,
            (Shift::Months(count), _) => Span::new().try_months(count)?,
            (Shift::Days(count), _) | (Shift::BusinessDays(count), None) => Span::new().try_days(count)?,
            (Shift::BusinessDays(count), Some(calendar)) => {
                let start = Day::of(at.date());
                let days = calendar.shifted(start, count).days_since(start);

                // Counting business days is slow, so it counts against this thread's limit on search steps. The cost
                // depends on the distance, which is known only now.
                steps::charge_search_budget(calendar_search_cost(days));
                Span::new().try_days(days)?
            }
        };

        at.checked_add(span)
    }

    pub(super) fn zoned(&self, at_ms: u64) -> ZonedDateTime {
        let instant = Timestamp::from_millisecond(at_ms.cast_signed()).unwrap_or(Timestamp::MAX);
        instant.to_zoned_datetime(self.0.0.clone())
    }
}

/// The cost in steps of finding a business day that is `distance_days` away.
fn calendar_search_cost(distance_days: i64) -> u64 {
    const DAYS_PER_STEP: u64 = 4;

    // The search may have looked up to `MOVE_DAYS_MAX` days beyond its result.
    let days_examined = distance_days.abs() + MOVE_DAYS_MAX;
    days_examined.unsigned_abs() / DAYS_PER_STEP
}
