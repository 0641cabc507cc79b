//! Suggests an IANA name in the error for an unknown time zone. The suggestion is never applied silently.

use std::str::FromStr;

use jiff::tz::TimeZoneDatabase;
use windows_timezones::WindowsTimezone;

use xcron_types::text::plain;

/// Minimum Jaro similarity at which an unknown name is treated as a typo of a zone's name.
const SIMILAR: f64 = 0.9;

/// Common places and abbreviations that are not IANA names, with the zone to suggest.
const KNOWN: [(&[&str], &str); 8] = [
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

    let city = city_of(name);
    if let Some((_, zone)) = KNOWN.iter().find(|(names, _)| names.contains(&city.as_str())) {
        return Some((*zone).to_owned());
    }
    if name.contains(|c: char| c.is_ascii_digit()) {
        return for_offset(&city);
    }

    // Assume a typing error, and pick the zone with the most similar city.
    let database = TimeZoneDatabase::bundled();
    let (_, closest) = database
        .available()
        .map(|zone| zone.to_string())
        .map(|zone| (strsim::jaro(&city, &city_of(&zone)), zone))
        .filter(|(similarity, _)| *similarity >= SIMILAR)
        .max_by(|a, b| a.0.total_cmp(&b.0))?;
    Some(closest)
}

/// The last part of a zone's name, normalised for comparison: `America/New York` gives `new_york`.
fn city_of(name: &str) -> String {
    let city = name.rsplit('/').next().unwrap_or_default();
    city.replace(' ', "_").to_lowercase()
}

/// Suggests a zone for a UTC offset such as `gmt+8`, `utc+08:00` or `+0800`.
fn for_offset(name: &str) -> Option<String> {
    let offset = name
        .trim_start_matches("gmt")
        .trim_start_matches("utc")
        .replace(':', "");
    if !offset.starts_with(['+', '-']) {
        return None;
    }

    let number: i32 = offset.parse().ok()?;
    let has_minutes = offset.len() > 3;
    let (hours, minutes) = if has_minutes {
        (number / 100, number % 100)
    } else {
        (number, 0)
    };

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
