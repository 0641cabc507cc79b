//! Formats timestamps for the viewer, as relative times ("5 minutes ago") and as local times in the selected time zone.

use askama::filters::Safe;
use axum::http::HeaderMap;
use jiff::ZonedDateTime;
use jiff::civil::{Date, Weekday};
use jiff::tz::{TimeZone, TimeZoneDatabase};

use crate::arg::Arg;
use crate::frame::cookie;
use crate::language::Locale;
use xcron_types::instant::{Written, read_instant};
use xcron_types::json::Timestamp;
use xcron_types::language::{Language, Phrase};
use xcron_types::v1::Schedule;

/// The cookie with the viewer's time zone preference: `browser`, `task`, or the name of a zone.
pub(crate) const TIMES_COOKIE: &str = "xcron_times";
/// The cookie in which `zone.js` stores the browser's time zone.
const ZONE_COOKIE: &str = "xcron_zone";
/// The length of a timestamp in the API's texts, such as `2027-01-01T00:00:00.000Z`.
const TIMESTAMP_BYTES: usize = 24;

const MINUTE_SECS: u64 = 60;
const HOUR_SECS: u64 = 3_600;
const DAY_SECS: u64 = 86_400;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimesIn {
    Browser,
    /// Show each task's times in its own time zone, and all other times in the browser's.
    Task,
    Chosen,
}

#[derive(Clone)]
pub(crate) struct Times {
    pub(crate) choice: TimesIn,
    pub(crate) zone: TimeZone,
    pub(crate) browser: TimeZone,
    locale: Locale,
    now_ms: u64,
}

pub(crate) fn zone_named(name: &str) -> Option<TimeZone> {
    TimeZoneDatabase::bundled()
        .get(name)
        .ok()
        .filter(|zone| !zone.is_unknown())
}

pub(crate) fn name_of(zone: &TimeZone) -> &str {
    zone.iana_name().unwrap_or("UTC")
}

/// The time zone in which a schedule is evaluated. A `TZ=` prefix in the cron expression wins, and the default is UTC.
pub(crate) fn zone_of(schedule: &Schedule) -> TimeZone {
    // A list of several schedules is shown in the zone of its first entry.
    let first_entry = schedule.any.iter().flatten().next();
    let entry_cron = first_entry.and_then(|entry| entry.cron.as_deref());
    let entry_zone = first_entry.and_then(|entry| entry.timezone.as_deref());

    let cron = schedule.cron.as_deref().or(entry_cron);
    let name = cron
        .and_then(zone_prefix)
        .or(schedule.timezone.as_deref())
        .or(entry_zone);
    name.and_then(zone_named).unwrap_or(TimeZone::UTC)
}

/// Returns the zone in a cron expression's `TZ=` or `CRON_TZ=` prefix.
fn zone_prefix(cron: &str) -> Option<&str> {
    let first_word = cron.split_whitespace().next()?;
    let (_, zone) = first_word.split_once("TZ=")?;
    Some(zone)
}

pub(crate) fn timestamp(zoned: &ZonedDateTime) -> Timestamp {
    Timestamp::from_millis(zoned.timestamp().as_millisecond().try_into().unwrap_or(0))
}

/// Divides, and rounds to the nearest integer. Halves round up.
fn divide_rounding(dividend: u64, divisor: u64) -> u64 {
    (dividend + divisor / 2) / divisor
}

impl Times {
    /// Creates the formatter for one request. One cookie has the browser's time zone, and another the viewer's
    /// preference: the name of a zone, `task` for each task's own zone, or otherwise the browser's zone.
    pub(crate) fn new(headers: &HeaderMap, locale: Locale, now_ms: u64) -> Self {
        let browser = cookie(headers, ZONE_COOKIE)
            .and_then(zone_named)
            .unwrap_or(TimeZone::UTC);

        let preference = cookie(headers, TIMES_COOKIE);
        let (choice, zone) = match preference.and_then(zone_named) {
            Some(zone) => (TimesIn::Chosen, zone),
            // Times that belong to no task are still shown in the browser's zone.
            None if preference == Some("task") => (TimesIn::Task, browser.clone()),
            None => (TimesIn::Browser, browser.clone()),
        };

        Self {
            choice,
            zone,
            browser,
            locale,
            now_ms,
        }
    }

    /// The formatter for a task with this schedule. It uses the schedule's time zone if the viewer prefers task zones.
    pub(crate) fn of(&self, schedule: &Schedule) -> Self {
        match self.choice {
            TimesIn::Task => Self {
                zone: zone_of(schedule),
                ..self.clone()
            },
            TimesIn::Browser | TimesIn::Chosen => self.clone(),
        }
    }

    pub(crate) fn in_zone(&self, zone: TimeZone) -> Self {
        Self {
            choice: TimesIn::Chosen,
            zone,
            ..self.clone()
        }
    }

    pub(crate) fn zone_name(&self) -> &str {
        name_of(&self.zone)
    }

    pub(crate) fn browser_name(&self) -> &str {
        name_of(&self.browser)
    }

    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_millis(self.now_ms)
    }

    /// The time `ms` ago, rounded down to a minute, so that viewers send identical requests and can share cached
    /// responses.
    pub(crate) fn ago(&self, ms: u64) -> Timestamp {
        Timestamp::from_millis(self.now_ms.saturating_sub(ms) / 60_000 * 60_000)
    }

    pub(crate) fn zoned(&self, at: impl Arg<Timestamp>) -> ZonedDateTime {
        let instant = i64::try_from(at.value().as_millis()).ok();
        let instant = instant.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        instant
            .unwrap_or(jiff::Timestamp::MAX)
            .to_zoned_datetime(self.zone.clone())
    }

    pub(crate) fn today(&self) -> Date {
        self.zoned(self.now()).date()
    }

    pub(crate) fn start_of(&self, date: Date) -> Timestamp {
        match date.to_zoned_datetime(self.zone.clone()) {
            Ok(start) => timestamp(&start),
            Err(_) => Timestamp::from_millis(xcron_types::limits::INSTANT_MS_MAX),
        }
    }

    pub(crate) fn read(&self, text: &str) -> Result<Timestamp, &'static str> {
        Ok(match read_instant(text)? {
            Written::Absolute(ms) | Written::Offset(ms, _) => Timestamp::from_millis(ms),
            Written::Local(ms) => {
                let clocks = self.in_zone(TimeZone::UTC).zoned(Timestamp::from_millis(ms)).datetime();
                timestamp(
                    &clocks
                        .to_zoned_datetime(self.zone.clone())
                        .map_err(|_| "is out of range")?,
                )
            }
        })
    }

    pub(crate) fn weekday(&self, day: impl Arg<Weekday>) -> Phrase<'static> {
        match day.value() {
            Weekday::Monday => self.locale.t("Mon"),
            Weekday::Tuesday => self.locale.t("Tue"),
            Weekday::Wednesday => self.locale.t("Wed"),
            Weekday::Thursday => self.locale.t("Thu"),
            Weekday::Friday => self.locale.t("Fri"),
            Weekday::Saturday => self.locale.t("Sat"),
            Weekday::Sunday => self.locale.t("Sun"),
        }
    }

    /// Formats a date like `Mon 28 Dec`, adding the year unless it is the current one.
    pub(crate) fn date(&self, date: impl Arg<Date>) -> String {
        let date = date.value();
        let is_this_year = date.year() == self.today().year();
        let weekday = self.weekday(date.weekday());

        match (self.locale.0, is_this_year) {
            (Language::English, true) => format!("{weekday} {}", date.strftime("%-d %b")),
            (Language::English, false) => format!("{weekday} {}", date.strftime("%-d %b %Y")),
            (Language::Chinese, true) => format!("{}月{}日 {weekday}", date.month(), date.day()),
            (Language::Chinese, false) => format!("{}年{}月{}日 {weekday}", date.year(), date.month(), date.day()),
        }
    }

    /// Formats a month like `October 2027`.
    pub(crate) fn month(&self, date: impl Arg<Date>) -> String {
        let date = date.value();
        match self.locale.0 {
            Language::English => date.strftime("%B %Y").to_string(),
            Language::Chinese => format!("{}年{}月", date.year(), date.month()),
        }
    }

    /// Formats a time of day like `08:00`.
    pub(crate) fn clock(&self, at: impl Arg<Timestamp>) -> String {
        self.zoned(at).strftime("%H:%M").to_string()
    }

    /// Formats a timestamp like `Mon 28 Dec 01:00:00`. Adds the UTC offset if the page can mix several time zones.
    pub(crate) fn absolute(&self, at: impl Arg<Timestamp>) -> String {
        let zoned = self.zoned(at);
        let text = format!("{} {}", self.date(zoned.date()), zoned.strftime("%H:%M:%S"));
        match self.choice {
            TimesIn::Task if zoned.offset().seconds() == 0 => format!("{text} UTC"),
            TimesIn::Task => format!("{text} UTC{}", zoned.offset()),
            TimesIn::Browser | TimesIn::Chosen => text,
        }
    }

    /// Formats a timestamp for a form field, with its UTC offset, so that it parses back to the same instant.
    pub(crate) fn format_for_input(&self, at: impl Arg<Timestamp>) -> String {
        self.zoned(at).strftime("%Y-%m-%d %H:%M:%S%.f%:z").to_string()
    }

    /// Formats a relative time like "in 5 minutes". The wording and rounding must match the browser script that keeps
    /// it up to date.
    fn relative(&self, at: Timestamp) -> Phrase<'static> {
        let locale = self.locale;
        let distance_ms = at.as_millis().abs_diff(self.now_ms);
        let secs = divide_rounding(distance_ms, 1_000);

        // Use the largest unit that rounds to at least two: "89 seconds" is followed by "2 minutes".
        let (unit_secs, future, past) = match secs {
            0 => return locale.t("now"),
            1 => (1, locale.t("in {} second"), locale.t("{} second ago")),
            _ if secs < MINUTE_SECS * 3 / 2 => (1, locale.t("in {} seconds"), locale.t("{} seconds ago")),
            _ if secs < HOUR_SECS * 3 / 2 => (MINUTE_SECS, locale.t("in {} minutes"), locale.t("{} minutes ago")),
            _ if secs < DAY_SECS * 3 / 2 => (HOUR_SECS, locale.t("in {} hours"), locale.t("{} hours ago")),
            _ => (DAY_SECS, locale.t("in {} days"), locale.t("{} days ago")),
        };

        let phrase = if at.as_millis() > self.now_ms { future } else { past };
        phrase.with(divide_rounding(secs, unit_secs))
    }

    /// HTML for the relative time, with the absolute time as its tooltip.
    pub(crate) fn short(&self, at: impl Arg<Timestamp>) -> Safe<String> {
        let at = at.value();
        let absolute = self.absolute(at);
        let relative = self.relative(at);
        Safe(format!(
            "<time datetime=\"{at}\" title=\"{absolute}\">{relative}</time>"
        ))
    }

    /// HTML for the relative time, followed by the absolute time.
    pub(crate) fn when(&self, at: impl Arg<Timestamp>) -> Safe<String> {
        let at = at.value();
        let absolute = self.absolute(at);
        let relative = self.relative(at);
        Safe(format!(
            "<span class=\"when\"><time datetime=\"{at}\">{relative}</time> <small>{absolute}</small></span>"
        ))
    }

    /// Replaces the RFC 3339 timestamps in a message from the API with the viewer's local times.
    pub(crate) fn localize_timestamps(&self, text: &str) -> String {
        let mut rewritten = String::new();
        let mut copied_until = 0;

        // Timestamps look like `2027-01-01T00:00:00.000Z`. So at each `Z`, try to parse the text that ends there.
        for (index, _) in text.match_indices('Z') {
            let end = index + 1;
            let has_room_for_timestamp = end >= copied_until + TIMESTAMP_BYTES;
            if !has_room_for_timestamp {
                continue;
            }

            let start = end - TIMESTAMP_BYTES;
            if let Some(candidate) = text.get(start..end)
                && let Ok(at) = candidate.parse::<Timestamp>()
            {
                rewritten.push_str(&text[copied_until..start]);
                rewritten.push_str(&self.absolute(at));
                copied_until = end;
            }
        }

        rewritten + &text[copied_until..]
    }
}

#[cfg(test)]
mod tests {
    use axum::http::header::COOKIE;

    use super::*;

    fn at(text: &str) -> Timestamp {
        text.parse().expect("a timestamp")
    }

    fn times(cookies: &'static str, language: Language) -> Times {
        let headers = HeaderMap::from_iter([(COOKIE, cookies.parse().expect("a header"))]);
        Times::new(&headers, Locale(language), at("2026-12-27T12:00:00Z").as_millis())
    }

    #[test]
    fn a_time_is_in_the_chosen_zone() {
        let schedule = Schedule::cron("CRON_TZ=Asia/Kolkata 0 1 * * *");
        for (cookies, expected) in [
            ("", "Sun 27 Dec 17:00:00"),
            ("xcron_zone=Asia/Shanghai", "Mon 28 Dec 01:00:00"),
            ("xcron_zone=<b>", "Sun 27 Dec 17:00:00"),
            ("xcron_zone=Asia/Shanghai; xcron_times=UTC", "Sun 27 Dec 17:00:00"),
            (
                "xcron_zone=Asia/Shanghai; xcron_times=task",
                "Sun 27 Dec 22:30:00 UTC+05:30",
            ),
        ] {
            let times = times(cookies, Language::English).of(&schedule);
            assert_eq!(times.absolute(at("2026-12-27T17:00:00.250Z")), expected, "{cookies}");
        }
    }

    #[test]
    fn a_distance_has_the_largest_unit_that_rounds_to_two() {
        let times = times("", Language::English);
        for (text, expected) in [
            ("2026-12-27T12:00:00.400Z", "now"),
            ("2026-12-27T11:59:59Z", "1 second ago"),
            ("2026-12-27T12:01:29Z", "in 89 seconds"),
            ("2026-12-27T12:01:42Z", "in 2 minutes"),
            ("2026-12-27T17:00:00Z", "in 5 hours"),
            ("2026-12-24T12:00:00Z", "3 days ago"),
        ] {
            assert_eq!(times.relative(at(text)).to_string(), expected);
        }
    }

    #[test]
    fn the_timestamps_in_a_sentence_are_rewritten() {
        let text = times("xcron_zone=Asia/Shanghai", Language::Chinese)
            .localize_timestamps("Z 从2027-10-01T00:00:00.000Z起，Zone");
        assert_eq!(text, "Z 从2027年10月1日 周五 08:00:00起，Zone");
    }

    #[test]
    fn a_typed_time_without_an_offset_is_in_the_viewers_zone() {
        let times = times("xcron_zone=Asia/Shanghai", Language::English);
        assert_eq!(times.read("2027-01-01T08:00"), Ok(at("2027-01-01T00:00:00Z")));
        let exact = at("2027-01-01T00:00:00.250Z");
        assert_eq!(times.read(&times.format_for_input(exact)), Ok(exact));
    }
}
