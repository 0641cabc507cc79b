//! Suggests an IANA name in the error for an unknown time zone. The suggestion is never applied silently.

use std::str::FromStr;

use jiff::tz::TimeZoneDatabase;
use windows_timezones::WindowsTimezone;

use xcron_types::text::plain;

/// Minimum Jaro similarity at which an unknown name is treated as a typo of a zone's name.
const SIMILARITY_MIN: f64 = 0.9;

/// Common places and abbreviations that are not IANA names, with the zone to suggest.
const ALIASES: [(&[&str], &str); 8] = [
    (
        &[
            "beijing",
            "peking",
            "china",
            "shenzhen",
            "guangzhou",
            "hangzhou",
            "北京",
        ],
        "Asia/Shanghai",
    ),
    (&["cst"], "Asia/Shanghai or America/Chicago"),
    (&["ist", "delhi", "new_delhi", "mumbai", "india"], "Asia/Kolkata"),
    (&["jst", "osaka"], "Asia/Tokyo"),
    (&["pst", "pdt", "san_francisco", "seattle"], "America/Los_Angeles"),
    (&["edt", "washington"], "America/New_York"),
    (&["cest", "frankfurt"], "Europe/Berlin"),
    (&["bst"], "Europe/London"),
];

pub(super) fn advice(name: &str) -> String {
    match suggestion(plain(name).trim()) {
        Some(meant) => format!("did you mean {meant}?"),
        None => "use an IANA name such as Europe/Berlin or UTC".to_owned(),
    }
}

/// Guesses which IANA time zone a user meant by the unknown `name`.
fn suggestion(name: &str) -> Option<String> {
    if let Ok(windows) = WindowsTimezone::from_str(name) {
        return Some(windows.tzdb_id().to_owned());
    }

    // The last part is not always a city: `America/New York` gives `new_york`, but `Etc/GMT+8` gives `gmt+8`.
    let last_part = city_of(name);
    if let Some((_, zone)) = ALIASES.iter().find(|(names, _)| names.contains(&last_part.as_str())) {
        return Some((*zone).to_owned());
    }

    // A name with digits is probably a UTC offset, such as `GMT+8`.
    if name.contains(|c: char| c.is_ascii_digit()) {
        return suggestion_for_offset(&last_part);
    }

    zone_with_similar_city(&last_part)
}

/// The zone whose city is most similar to `city`, if they are close enough for the difference to be a typo.
fn zone_with_similar_city(city: &str) -> Option<String> {
    let database = TimeZoneDatabase::bundled();
    let (_, closest) = database
        .available()
        .map(|zone| zone.to_string())
        .map(|zone| (strsim::jaro(city, &city_of(&zone)), zone))
        .filter(|(similarity, _)| *similarity >= SIMILARITY_MIN)
        .max_by(|(one, _), (other, _)| one.total_cmp(other))?;
    Some(closest)
}

/// The last part of a zone's name, normalised for comparison: `America/New York` gives `new_york`.
fn city_of(name: &str) -> String {
    let city = name.rsplit('/').next().unwrap_or_default();
    city.replace(' ', "_").to_lowercase()
}

/// Suggests a zone for a UTC offset such as `gmt+8`, `utc+08:00` or `+0800`. The result is text for an error message.
fn suggestion_for_offset(name: &str) -> Option<String> {
    let (hours, minutes) = parse_offset(name)?;

    // The `Etc/GMT` zones exist only for whole hours. For the most common offsets, suggest a city too.
    let city_suggestion = match (hours, minutes) {
        (5, 30) => return Some("Asia/Kolkata".to_owned()),
        (8, 0) => "Asia/Shanghai, or ",
        (9, 0) => "Asia/Tokyo, or ",
        (-12..=14, 0) => "",
        _ => return None,
    };
    Some(format!(
        "{city_suggestion}Etc/GMT{:+} (its sign is reversed, and it has no daylight saving time)",
        -hours
    ))
}

/// Parses a UTC offset such as `gmt+8` or `-03:30` into hours and minutes, which both have the offset's sign.
fn parse_offset(name: &str) -> Option<(i32, i32)> {
    let offset = name
        .trim_start_matches("gmt")
        .trim_start_matches("utc")
        .replace(':', "");
    if !offset.starts_with(['+', '-']) {
        return None;
    }

    // Without the colon, `+05:30` is the number 530.
    let number: i32 = offset.parse().ok()?;
    let has_minutes = offset.len() > "+hh".len();
    if has_minutes {
        Some((number / 100, number % 100))
    } else {
        Some((number, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_from_elsewhere_get_the_zone_that_is_meant() {
        for (name, meant) in [
            ("Asia/Beijing", "Asia/Shanghai"),
            ("GMT+8", "Asia/Shanghai, or Etc/GMT-8 "),
            ("UTC-05:00", "Etc/GMT+5 "),
            ("China Standard Time", "Asia/Shanghai"),
            ("W. Europe Standard Time", "Europe/Berlin"),
            ("America/New York", "America/New_York"),
            ("Asia/Shangai", "Asia/Shanghai"),
        ] {
            assert!(
                advice(name).starts_with(&format!("did you mean {meant}")),
                "{name}: {}",
                advice(name)
            );
        }
        assert!(advice("Mars/Olympus").starts_with("use an IANA name"));
    }
}
