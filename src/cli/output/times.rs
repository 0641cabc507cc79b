//! Formats the timestamps of a response: as the server sent them for a pipe, and in a time zone for a terminal.

use std::fmt::Display;

use jiff::Timestamp;
use jiff::tz::TimeZone;

/// How timestamps are printed. The default leaves them unchanged.
#[derive(Clone, Debug, Default)]
pub(crate) struct Times {
    zone: Option<TimeZone>,
    has_millis: bool,
}

impl Times {
    /// A formatter for the IANA time zone `zone`. Falls back to UTC if the zone is missing or unknown to this build.
    pub(super) fn local(zone: Option<&str>, has_millis: bool) -> Self {
        let zone = zone.and_then(|name| TimeZone::get(name).ok());
        Self {
            zone: Some(zone.unwrap_or(TimeZone::UTC)),
            has_millis,
        }
    }

    /// Formats an RFC 3339 timestamp. Any other string, such as "never", is returned unchanged.
    pub(crate) fn format(&self, timestamp: impl Display) -> String {
        let timestamp = timestamp.to_string();
        let (Some(zone), Ok(instant)) = (&self.zone, timestamp.parse::<Timestamp>()) else {
            return timestamp;
        };
        let local = instant.to_zoned_datetime(zone.clone());
        let millis = if self.has_millis { "%.3f" } else { "" };
        // Print a numeric offset, because abbreviations are ambiguous: CST is both Chicago and Shanghai.
        let offset = if local.offset().is_zero() { "UTC" } else { "%:z" };
        local.strftime(&format!("%F %T{millis} {offset}")).to_string()
    }

    /// Formats the timestamps in a sentence from the server. A part in parentheses may be the user's note, so formatting stops there.
    pub(crate) fn format_within(&self, sentence: &str) -> String {
        let (own, rest) = sentence.split_at(sentence.find(" (").unwrap_or(sentence.len()));
        let word = |word: &str| {
            let bare = word.trim_end_matches(['.', ',', ':']);
            self.format(bare) + &word[bare.len()..]
        };
        own.split(' ').map(word).collect::<Vec<_>>().join(" ") + rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUMMER: &str = "2027-07-01T23:00:00.007Z";

    #[test]
    fn a_local_time_has_the_offset_of_its_date() {
        let berlin = Times::local(Some("Europe/Berlin"), false);
        assert_eq!(berlin.format(SUMMER), "2027-07-02 01:00:00 +02:00");
        assert_eq!(berlin.format("2027-01-01T23:00:00Z"), "2027-01-02 00:00:00 +01:00");
    }

    #[test]
    fn an_unknown_zone_falls_back_to_utc() {
        let times = Times::local(Some("Mars/Base"), true);
        assert_eq!(times.format(SUMMER), "2027-07-01 23:00:00.007 UTC");
    }

    #[test]
    fn a_sentence_gets_local_times_except_in_its_note() {
        let formatted =
            Times::local(None, false).format_within(&format!("Paused since {SUMMER}, for now ({SUMMER} x)."));
        assert_eq!(
            formatted,
            format!("Paused since 2027-07-01 23:00:00 UTC, for now ({SUMMER} x).")
        );
    }

    #[test]
    fn other_strings_and_piped_timestamps_are_unchanged() {
        assert_eq!(Times::local(None, false).format("never"), "never");
        assert_eq!(Times::default().format(SUMMER), SUMMER);
    }
}
