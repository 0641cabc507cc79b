//! Parses instants, dates and durations in the forms that people type. Error messages are worded to follow the field's
//! name, as in "`at` must be ...".
//!
//! A schedule such as `at(2027-01-05T08:00)` is stored as it was typed, and every replica parses it again. So the set
//! of accepted instants, and the value of each, must not change.

use jiff::civil::{Date, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::{SignedDuration, Span, SpanRelativeTo};

use crate::instant::{DAY_MS, EPOCH};
use crate::limits::INSTANT_MS_MAX;
use crate::text::plain;

const NOT_AN_INSTANT: &str = "must be an RFC 3339 timestamp from 1970 to 9999, such as 2027-01-01T08:00:00Z";
const NO_OFFSET: &str = "has no offset from UTC: add one, as in 2027-01-01T08:00:00+08:00 or 2027-01-01T00:00:00Z";
const BAD_OFFSET: &str =
    "must end with Z or an offset such as +08:00, not with AM, PM or the name of a zone; in a URL, write + as %2B";
const YEAR_NOT_FIRST: &str = "must begin with the year, as in 2027-01-05: otherwise day and month are ambiguous";
const NO_SUCH_DATE: &str = "names a date that does not exist";
const WRONG_WEEKDAY: &str = "names a day of the week that does not match the date";
const NO_SUCH_TIME: &str = "names a time that does not exist: hours are 0 to 23, minutes and seconds 0 to 59";
const BAD_NUMBER: &str =
    "is ambiguous: Unix time has 10 digits in seconds and 13 in milliseconds, or write 2027-01-01T08:00:00Z";
const NOT_A_DATE: &str = "must be a date, such as 2027-01-05";
const NOT_A_DURATION: &str = r#"must be a duration, such as "90s" or "1h30m""#;
const NO_UNIT: &str = r#"must be a duration with a unit, such as "90s" or "1h30m""#;
const MONTHS: &str =
    r#"cannot count in months or years, whose length varies: write "30d" for days or "30m" for minutes"#;

/// The forms of a date with an English month name, once its words are abbreviated and separated by spaces.
const NAMED_DATE_FORMATS: [&str; 3] = ["%Y %b %d", "%d %b %Y", "%b %d %Y"];

/// A parsed date and time, in milliseconds since 1970-01-01T00:00:00.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// A time in UTC: the text had an offset, or was Unix time.
    Absolute(u64),
    /// A wall-clock time without an offset. The caller must supply the time zone.
    Local(u64),
    /// A time in UTC, with the minutes by which its text was ahead of UTC. Only [`read_keeping_offset`] returns it.
    Offset(u64, i16),
}

impl Written {
    pub fn absolute_ms(self) -> Result<u64, &'static str> {
        match self {
            Self::Absolute(ms) | Self::Offset(ms, _) => Ok(ms),
            Self::Local(_) => Err(NO_OFFSET),
        }
    }
}

/// Parses a date, a date and time with or without an offset, or Unix time. Fractions of a millisecond are rounded up,
/// because no run may be early.
///
/// The result is in milliseconds since 1970, and says whether the time was written as an absolute one, or as a local
/// one that still needs a time zone.
pub fn read_instant(text: &str) -> Result<Written, &'static str> {
    match read_keeping_offset(text)? {
        Written::Offset(ms, _) => Ok(Written::Absolute(ms)),
        written => Ok(written),
    }
}

/// Like [`read_instant`], but keeps an offset other than that of UTC, which hints at the writer's time zone.
pub fn read_keeping_offset(text: &str) -> Result<Written, &'static str> {
    // Convert full-width digits and Unicode spaces, which input methods insert, to ASCII.
    let text = plain(text);
    let mut cursor = Cursor { rest: text.trim() };
    if let Some(ms) = cursor.unix_ms()? {
        return Ok(Written::Absolute(ms));
    }

    let midnight = cursor.date(NOT_AN_INSTANT)?.to_datetime(Time::midnight());
    let time_ms = if cursor.rest.is_empty() { 0 } else { cursor.time_ms()? };
    let offset_minutes = cursor.offset_minutes()?;

    let local_ms = midnight.duration_since(EPOCH).as_millis() + i128::from(time_ms);
    let offset_ms = i128::from(offset_minutes.unwrap_or(0)) * 60_000;

    // Only the years 1970 to 9999 are supported.
    let ms = u64::try_from(local_ms - offset_ms).map_err(|_| NOT_AN_INSTANT)?;
    if ms > INSTANT_MS_MAX {
        return Err(NOT_AN_INSTANT);
    }

    match offset_minutes {
        Some(0) => Ok(Written::Absolute(ms)),
        Some(minutes) => Ok(Written::Offset(ms, i16::try_from(minutes).map_err(|_| NOT_AN_INSTANT)?)),
        None => Ok(Written::Local(ms)),
    }
}

/// Parses a date that starts with the year or has an English month name. A trailing 00:00 is accepted, because
/// spreadsheets add it.
pub fn read_date(text: &str) -> Result<Date, &'static str> {
    let text = plain(text);
    let mut cursor = Cursor { rest: text.trim() };
    let date = cursor.date(NOT_A_DATE)?;
    let is_midnight = cursor.rest.is_empty() || (cursor.time_ms() == Ok(0) && cursor.rest.is_empty());
    is_midnight.then_some(date).ok_or(NOT_A_DATE)
}

/// Reads a duration such as `90s`, `1h30m`, `1w`, `2 hours` or `P1DT12H`, in milliseconds. A day has 24 hours.
pub fn read_duration(text: &str) -> Result<u64, &'static str> {
    // Fast path for whole days: they are common, and each general parser that rejected them would allocate an error.
    let duration = match text.strip_suffix('d').and_then(|days| days.parse::<u32>().ok()) {
        Some(days) => SignedDuration::from_hours(i64::from(days) * 24),
        None => text.parse().or_else(|_| loose_duration(plain(text).trim()))?,
    };
    let ms = u64::try_from(SignedDuration::as_millis(&duration)).ok();
    ms.filter(|ms| *ms <= INSTANT_MS_MAX).ok_or(NOT_A_DURATION)
}

/// Reads the spellings of a duration that `SignedDuration` cannot parse, such as `1d12h`, `1w` or `2 Hours`.
fn loose_duration(text: &str) -> Result<SignedDuration, &'static str> {
    let is_number = |text: &str| text.trim_end().parse::<f64>().is_ok_and(f64::is_finite);
    if is_number(text) {
        return Err(NO_UNIT);
    }

    // Reject `1M` instead of reading it as a minute, because many tools use it for a month.
    if text.strip_suffix('M').is_some_and(is_number) {
        return Err(MONTHS);
    }

    // `Span` does not accept days that are directly followed by a clock time, so parse the two parts separately.
    let text = text.to_ascii_lowercase();
    if let Some((days, time)) = text.split_once('d')
        && let Ok(days) = days.parse::<u32>()
        && let Ok(time) = time.parse::<SignedDuration>()
    {
        return add_days_and_time(days, time);
    }

    let span: Span = text.parse().map_err(|_| NOT_A_DURATION)?;
    if span.get_years() != 0 || span.get_months() != 0 {
        return Err(MONTHS);
    }
    span.to_duration(SpanRelativeTo::days_are_24_hours())
        .map_err(|_| NOT_A_DURATION)
}

/// Adds `time`, which must not be negative, to a number of 24-hour days.
fn add_days_and_time(days: u32, time: SignedDuration) -> Result<SignedDuration, &'static str> {
    if time.is_negative() {
        return Err(NOT_A_DURATION);
    }

    let secs_per_day = (DAY_MS / 1_000).cast_signed();
    let days = SignedDuration::from_secs(i64::from(days) * secs_per_day);
    days.checked_add(time).ok_or(NOT_A_DURATION)
}

/// Shortens a name to the three letters that `jiff` reads, as from `Sept` or `September`. A number stays as it is.
fn abbreviated(word: &str) -> &str {
    match word.get(..3) {
        Some(start) if word.starts_with(char::is_alphabetic) => start,
        _ => word,
    }
}

/// Whether `word` begins the name that `format`, such as `%B`, gives for `date`.
fn begins_name(word: &str, format: &str, date: Date) -> bool {
    let name = date.strftime(format).to_string();
    name.get(..word.len())
        .is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// Removes the zone's name that Java appends to an offset, as in `+01:00[Europe/Berlin]`. A name without an offset is
/// kept, so that it causes an error instead of being ignored.
fn strip_zone_name(text: &str) -> &str {
    if text.ends_with(']')
        && let Some((offset, _)) = text.split_once('[')
        && !offset.is_empty()
    {
        return offset;
    }
    text
}

/// A parser's cursor, which holds the text that has not been consumed yet.
#[derive(Clone, Copy)]
struct Cursor<'t> {
    rest: &'t str,
}

impl<'t> Cursor<'t> {
    fn digits(&mut self) -> &'t str {
        let digits;
        (digits, self.rest) = self
            .rest
            .split_at(self.rest.bytes().take_while(u8::is_ascii_digit).count());
        digits
    }

    /// Consumes the next character if it is in `any`, and returns whether it did.
    fn skip(&mut self, any: &[char]) -> bool {
        self.rest.strip_prefix(any).map(|rest| self.rest = rest).is_some()
    }

    /// Parses Unix time in seconds or milliseconds, and returns milliseconds. `None` unless the whole text is a number.
    fn unix_ms(mut self) -> Result<Option<u64>, &'static str> {
        let whole = self.digits();
        let fraction_ms = self.fraction_ms();
        if whole.is_empty() || !self.rest.is_empty() {
            return Ok(None);
        }

        // The number of digits tells seconds from milliseconds.
        match (whole.len(), whole.parse::<u64>(), fraction_ms) {
            (10, Ok(seconds), Some(ms)) => Ok(Some(seconds * 1_000 + ms)),
            (13, Ok(ms), Some(0)) => Ok(Some(ms)),
            _ => Err(BAD_NUMBER),
        }
    }

    /// Parses an optional fraction of a second, rounded up to milliseconds. `None` for a decimal point without digits.
    fn fraction_ms(&mut self) -> Option<u64> {
        if !self.skip(&['.', ',']) {
            return Some(0);
        }
        let digits = Some(self.digits()).filter(|digits| !digits.is_empty())?;
        let mut values = digits.bytes().map(|digit| u64::from(digit - b'0'));
        let ms = (0..3).fold(0, |ms, _| ms * 10 + values.next().unwrap_or(0));
        Some(ms + u64::from(values.any(|value| value != 0)))
    }

    fn date(&mut self, malformed: &'static str) -> Result<Date, &'static str> {
        let start = *self;
        self.numeric_date(malformed).or_else(|error| {
            *self = start;
            self.named_date().unwrap_or(Err(error))
        })
    }

    /// Reads the next number or word, after any separators.
    fn token(&mut self) -> &'t str {
        self.rest = self.rest.trim_start_matches([' ', ',', '-', '/', '.']);

        let number = self.digits();
        if !number.is_empty() {
            self.skip_ordinal_suffix();
            return number;
        }

        let letter_count = self.rest.bytes().take_while(u8::is_ascii_alphabetic).count();
        let (word, rest) = self.rest.split_at(letter_count);
        self.rest = rest;
        word
    }

    /// Consumes the letters of an ordinal such as `5th`, if they come next.
    fn skip_ordinal_suffix(&mut self) {
        for suffix in ["st", "nd", "rd", "th"] {
            if let Some(rest) = self.rest.strip_prefix(suffix) {
                self.rest = rest;
                return;
            }
        }
    }

    /// Reads a date with an English month name, such as `Tue, 5 Jan 2027`. `None` if the text has another form.
    /// `Some(Err(_))` if it has this form, but the date does not exist or falls on another weekday.
    fn named_date(&mut self) -> Option<Result<Date, &'static str>> {
        let mut words = [self.token(), self.token(), self.token()];
        let mut weekday = "";
        if BrokenDownTime::parse("%a", abbreviated(words[0])).is_ok() {
            weekday = words[0];
            words = [words[1], words[2], self.token()];
        }

        // Require four digits, because `%Y` also reads the 5 of `5 Jan 27` as a year.
        let year: i16 = words
            .iter()
            .filter(|word| word.len() == 4)
            .find_map(|word| word.parse().ok())?;
        let text = words.map(abbreviated).join(" ");
        let parsed = NAMED_DATE_FORMATS
            .iter()
            .filter_map(|format| BrokenDownTime::parse(format, &text).ok())
            .find(|parsed| parsed.year() == Some(year))?;

        let Ok(date) = parsed.to_date() else {
            return Some(Err(NO_SUCH_DATE));
        };
        if !begins_name(weekday, "%A", date) {
            return Some(Err(WRONG_WEEKDAY));
        }
        let month = words.iter().find(|word| word.starts_with(char::is_alphabetic))?;
        begins_name(month, "%B", date).then_some(Ok(date))
    }

    /// Reads a date such as `2027-01-05`, `20270105` or `2027年1月5日`. `malformed` is the error for any other form.
    fn numeric_date(&mut self, malformed: &'static str) -> Result<Date, &'static str> {
        let first = self.digits();
        let [year, month, day] = if first.len() == 8 {
            [&first[..4], &first[4..6], &first[6..]]
        } else {
            let month = self.digits_after(&['-', '/', '.', '年']);
            let day = self.digits_after(&['-', '/', '.', '月']);
            self.skip(&['日']);
            [first, month.ok_or(malformed)?, day.ok_or(malformed)?]
        };

        match (year.len(), month.len(), day.len()) {
            (4, 1..=2, 1..=2) => {}
            // A date such as 01/05/2027 means different days in different countries.
            (1..=2, 1.., 1..) => return Err(YEAR_NOT_FIRST),
            _ => return Err(malformed),
        }

        let year = year.parse().map_err(|_| malformed)?;
        let month = month.parse().map_err(|_| malformed)?;
        let day = day.parse().map_err(|_| malformed)?;
        Date::new(year, month, day).map_err(|_| NO_SUCH_DATE)
    }

    /// Reads one of the `separators`, and returns the digits after it. `None` if no separator comes next.
    fn digits_after(&mut self, separators: &[char]) -> Option<&'t str> {
        if self.skip(separators) {
            Some(self.digits())
        } else {
            None
        }
    }

    /// Reads the separator after a date, and the time of day. Returns the milliseconds since midnight.
    fn time_ms(&mut self) -> Result<u64, &'static str> {
        if !self.skip(&['T', 't', ' ']) {
            return Err(NOT_AN_INSTANT);
        }
        self.rest = self.rest.trim_start();

        let [hour, minute, second] = self.clock_digits().ok_or(NOT_AN_INSTANT)?;
        // Only seconds can have a fraction.
        let fraction_ms = if second.is_empty() {
            0
        } else {
            self.fraction_ms().ok_or(NOT_AN_INSTANT)?
        };
        if minute.len() != 2 || !matches!(second.len(), 0 | 2) {
            return Err(NOT_AN_INSTANT);
        }

        // Omitted seconds are an empty string, which becomes 0.
        let [hour, minute, second] = [hour, minute, second].map(|digits| digits.parse::<u64>().unwrap_or(0));
        if hour >= 24 || minute >= 60 || second >= 60 {
            return Err(NO_SUCH_TIME);
        }
        Ok(((hour * 60 + minute) * 60 + second) * 1_000 + fraction_ms)
    }

    /// Reads the digits of the hour, the minute and the second from `083000`, `08:30:00` or `8:30`. Omitted seconds are
    /// returned as an empty string. `None` if the text has another form.
    fn clock_digits(&mut self) -> Option<[&'t str; 3]> {
        let first = self.digits();
        match first.len() {
            6 => Some([&first[..2], &first[2..4], &first[4..]]),
            1..=2 => {
                let minute = self.digits_after(&[':'])?;
                let second = self.digits_after(&[':']).unwrap_or_default();
                Some([first, minute, second])
            }
            _ => None,
        }
    }

    /// Parses the remaining text as an offset from UTC, in minutes. `None` if no text remains.
    fn offset_minutes(self) -> Result<Option<i64>, &'static str> {
        let text = strip_zone_name(self.rest).trim();
        if text.is_empty() {
            return Ok(None);
        }
        if ["Z", "UTC", "GMT"].iter().any(|name| name.eq_ignore_ascii_case(text)) {
            return Ok(Some(0));
        }

        // A numeric offset may follow `UTC` or `GMT`, as in `UTC+8`.
        let rest = text.strip_prefix("UTC").or(text.strip_prefix("GMT")).unwrap_or(text);
        Self { rest }.numeric_offset_minutes().map(Some)
    }

    /// Parses the remaining text as an offset such as `+0800`, `+8` or `-08:00`, in minutes.
    fn numeric_offset_minutes(mut self) -> Result<i64, &'static str> {
        let sign = if self.rest.starts_with('-') { -1 } else { 1 };
        let digits = self.digits_after(&['+', '-']).ok_or(BAD_OFFSET)?;
        let (hours, minutes) = match digits.len() {
            4 => digits.split_at(2),
            1..=2 => (digits, self.digits_after(&[':']).unwrap_or("00")),
            _ => return Err(BAD_OFFSET),
        };
        if !self.rest.is_empty() || minutes.len() != 2 {
            return Err(BAD_OFFSET);
        }

        match (hours.parse::<i64>(), minutes.parse::<i64>()) {
            (Ok(hours), Ok(minutes)) if hours < 24 && minutes < 60 => Ok(sign * (hours * 60 + minutes)),
            _ => Err(BAD_OFFSET),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2027-01-05T00:00:00Z.
    const MIDNIGHT_MS: u64 = 1_799_107_200_000;

    #[test]
    fn ordinary_forms_of_an_instant_are_the_same_instant() {
        for text in [
            "2027-01-05t00:00:00z",
            "2027-01-05 00:00:00+00:00",
            "2027-01-05T08:00:00+0800",
            "2027-01-05T08:00+08",
            "2027/1/5 8:00 GMT+8",
            "2027-01-04 18:30:00,000 -05:30",
            " 2027-01-05\u{3000}00：00\u{a0}UTC\n",
            "2027-01-05T08:00+08:00[Asia/Shanghai]",
            "20270105T000000Z",
            "1799107200",
            "1799107200.0",
            "1799107200000",
        ] {
            assert_eq!(read_instant(text), Ok(Written::Absolute(MIDNIGHT_MS)), "{text}");
        }
    }

    #[test]
    fn a_text_without_an_offset_is_local() {
        for text in ["2027-01-05", "2027-01-05 00:00", "2027年1月5日 0:00:00"] {
            assert_eq!(read_instant(text), Ok(Written::Local(MIDNIGHT_MS)), "{text}");
        }
    }

    #[test]
    fn a_refused_instant_names_its_cause() {
        for (text, cause) in [
            ("01/05/2027 08:00Z", YEAR_NOT_FIRST),
            ("2027-02-30T08:00Z", NO_SUCH_DATE),
            ("2027-01-05T24:00Z", NO_SUCH_TIME),
            ("2027-01-05 08:00 CST", BAD_OFFSET),
            ("2027-01-05 08:00 PM", BAD_OFFSET),
            ("2027-01-05T08:00:00 08:00", BAD_OFFSET),
            ("2027-01-05T08:00[Asia/Shanghai]", BAD_OFFSET),
            ("20270105", BAD_NUMBER),
            ("20270105080000", BAD_NUMBER),
            ("Mon, 5 Jan 2027 08:00Z", WRONG_WEEKDAY),
            ("30 Feb 2027", NO_SUCH_DATE),
            ("5 Jan 27", NOT_AN_INSTANT),
            ("tomorrow", NOT_AN_INSTANT),
        ] {
            assert_eq!(read_instant(text), Err(cause), "{text}");
        }
    }

    #[test]
    fn a_date_may_have_midnight_but_no_other_time() {
        for text in [
            "2027-01-05",
            "2027/1/5",
            "20270105",
            "2027.01.05",
            "5 Jan 2027",
            "05-JAN-2027",
            "2027-Jan-05",
            "January 5th, 2027",
            "Tuesday, 5 January 2027",
            "Tues. 5th Jan. 2027",
            "2027-01-05 00:00:00",
        ] {
            assert_eq!(read_date(text), Ok(Date::constant(2027, 1, 5)), "{text}");
        }
        assert_eq!(read_date("2027-01-05 08:00"), Err(NOT_A_DATE));
        assert_eq!(read_date("5 Sept 2027"), Ok(Date::constant(2027, 9, 5)));
        assert_eq!(read_date("5 Market 2027"), Err(NOT_A_DATE));
        assert_eq!(read_date("5.1.2027"), Err(YEAR_NOT_FIRST));
    }

    #[test]
    fn ordinary_forms_of_a_duration_are_the_same_duration() {
        for text in [
            "P7D",
            "P1W",
            "1w",
            "1W",
            "168H",
            "7 days",
            "P6DT24H",
            "6d\u{a0}23H 60M",
            "７d ",
        ] {
            assert_eq!(read_duration(text), Ok(7 * DAY_MS), "{text}");
        }
    }

    #[test]
    fn a_refused_duration_names_its_cause() {
        for (text, cause) in [
            ("30", NO_UNIT),
            ("1M", MONTHS),
            ("P1M", MONTHS),
            ("1 year", MONTHS),
            ("-1w", NOT_A_DURATION),
        ] {
            assert_eq!(read_duration(text), Err(cause), "{text}");
        }
    }
}
