//! Reads and writes instants and durations: RFC 3339, the HTTP date of `Retry-After`, and durations such as `90s`.

mod read;

pub use read::{Written, read_date, read_duration, read_instant, read_keeping_offset};

use std::time::UNIX_EPOCH;

use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::fmt::rfc2822;
use jiff::fmt::temporal::DateTimePrinter;

use crate::limits::INSTANT_MS_MAX;

/// Milliseconds are counted from here. The code computes with dates and times in UTC, because the library's own instants end one
/// day before the end of the year 9999.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// An instant as RFC 3339 in UTC with milliseconds. Later instants are shown as the last one that xcron supports.
pub fn rfc3339_ms(ms: u64) -> String {
    let bounded = i64::try_from(ms.min(INSTANT_MS_MAX)).expect("the bound fits");
    let instant = EPOCH.checked_add(SignedDuration::from_millis(bounded));
    let instant = instant.expect("the bound is within the library's range");
    let (printer, mut text) = (DateTimePrinter::new().precision(Some(3)), String::with_capacity(24));
    printer.print_datetime(&instant, &mut text).expect("a string takes it");
    text + "Z"
}

/// [`read_instant`] for a text with an offset, in milliseconds. `None` for any other.
pub fn instant_ms(text: &str) -> Option<u64> {
    read_instant(text).and_then(Written::absolute_ms).ok()
}

/// [`read_duration`] without the reason for a refusal.
pub fn duration_ms(text: &str) -> Option<u64> {
    read_duration(text).ok()
}

/// Writes a duration for [`duration_ms`], such as `1d12h`, `1m30s` or `1500ms`.
pub fn duration(ms: u64) -> String {
    if !ms.is_multiple_of(1_000) {
        return format!("{ms}ms");
    }
    let mut left = ms / 1_000;
    let parts = [('d', 86_400), ('h', 3_600), ('m', 60), ('s', 1)].map(|(unit, seconds)| {
        let count = left / seconds;
        left %= seconds;
        (count != 0).then(|| format!("{count}{unit}"))
    });
    let text: String = parts.into_iter().flatten().collect();
    if text.is_empty() { "0s".to_owned() } else { text }
}

/// Reads an HTTP date in any of its three forms (RFC 9110, 5.6.7), such as `Sun, 06 Nov 1994 08:49:37 GMT`, in milliseconds. `None` for
/// any other text.
pub fn http_date_ms(text: &str) -> Option<u64> {
    if let Ok(instant) = httpdate::parse_http_date(text) {
        return u64::try_from(instant.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok();
    }
    // The RFC encourages recipients to take the looser dates of mail too. Java writes the day with one digit.
    let instant =
        rfc2822::DateTimeParser::new().parse_timestamp(text.strip_suffix("GMT").map(|t| format!("{t}+0000"))?);
    u64::try_from(instant.ok()?.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn known_instants() {
        assert_eq!(rfc3339_ms(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339_ms(1_234_567_890_123), "2009-02-13T23:31:30.123Z");
        assert_eq!(rfc3339_ms(1_772_323_200_007), "2026-03-01T00:00:00.007Z");
        assert_eq!(rfc3339_ms(INSTANT_MS_MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(rfc3339_ms(u64::MAX), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn durations_are_read_and_others_refused() {
        for (text, ms) in [
            ("90s", 90_000),
            ("1h30m", 5_400_000),
            ("7d", 7 * DAY_MS),
            ("1d12h", 36 * 3_600_000),
            ("PT30M", 1_800_000),
        ] {
            assert_eq!(duration_ms(text), Some(ms), "{text}");
        }
        for text in ["", "d", "7", "-1d", "1d-2h", "1d 1x", "4294967296d", "4294967295d"] {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_written_for_people() {
        for (ms, text) in [
            (0, "0s"),
            (1_500, "1500ms"),
            (90_000, "1m30s"),
            (3_600_000, "1h"),
            (34_167_000, "9h29m27s"),
            (36 * 3_600_000, "1d12h"),
        ] {
            assert_eq!(duration(ms), text);
        }
    }

    #[test]
    fn http_dates_are_read_and_others_refused() {
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
            "Sun, 6 Nov 1994 08:49:37 GMT",
        ] {
            assert_eq!(http_date_ms(text), Some(784_111_777_000), "{text}");
        }
        assert_eq!(http_date_ms("Sunday, 01-Mar-26 00:00:00 GMT"), Some(1_772_323_200_000));
        assert_eq!(http_date_ms("Thu, 01 Jan 1970 00:00:00 GMT"), Some(0));
        for text in [
            "",
            "120",
            "GMT",
            "Sun, 31 Nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 24:00:00 GMT",
            "Sün GMT",
        ] {
            assert_eq!(http_date_ms(text), None, "{text}");
        }
    }

    #[test]
    fn instants_are_read_and_others_refused() {
        assert_eq!(instant_ms("2026-03-01T00:00:00Z"), Some(1_772_323_200_000));
        assert_eq!(instant_ms("2026-03-01T01:00:00.0079+01:00"), Some(1_772_323_200_008));
        assert_eq!(
            instant_ms("2026-03-01T00:00:00.00700000000000Z"),
            Some(1_772_323_200_007)
        );
        assert_eq!(
            instant_ms("2026-03-01T00:00:00.00700000000001Z"),
            Some(1_772_323_200_008)
        );
        assert_eq!(instant_ms("2026-03-01T23:59:00+23:59"), Some(1_772_323_200_000));
        assert_eq!(
            instant_ms("2026-02-28T18:30:00.1234567891-05:30"),
            Some(1_772_323_200_124)
        );
        assert_eq!(instant_ms("9999-12-31T00:00:00Z"), Some(253_402_214_400_000));
        assert_eq!(instant_ms("9999-12-31T23:59:59.999Z"), Some(INSTANT_MS_MAX));
        for text in [
            "",
            "2026-03-01",
            "2026-03-01T00:00:00",
            "2026-02-30T00:00:00Z",
            "1969-12-31T23:59:59Z",
            "9999-12-31T23:59:59-00:01",
            "2026-03-01T00:00:00+24:00",
            "2026-03-01T00:00:00+25:00",
            "2026-03-01T00:00:00+01:60",
            "2026-03-01T00:00:00+01:00:00",
            "2026-03-01T00:00:00.Z",
            "+002026-03-01T00:00:00Z",
            "2026-03-01T24:00:00Z",
            "2026-06-30T23:59:60Z",
            "2026-03-01T00:00:00é",
        ] {
            assert_eq!(instant_ms(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_instant_survives_writing_and_reading(ms in 0..=INSTANT_MS_MAX) {
            prop_assert_eq!(instant_ms(&rfc3339_ms(ms)), Some(ms));
        }

        #[test]
        fn every_duration_survives_writing_and_reading(ms in 0..=INSTANT_MS_MAX, whole: bool) {
            let ms = if whole { ms - ms % 1_000 } else { ms };
            prop_assert_eq!(duration_ms(&duration(ms)), Some(ms));
        }

        #[test]
        fn nothing_panics(text in ".{0,40}", near in "[A-Z][a-z]{2}, [0-9]{2} [A-Z][a-z]{2} [0-9]{4} [0-9:]{8} GMT") {
            let _ = (http_date_ms(&text), http_date_ms(&near), instant_ms(&text), instant_ms(&near));
            let _ = instant_ms(&format!("2026-03-01T00:00:00{text}"));
        }
    }
}
