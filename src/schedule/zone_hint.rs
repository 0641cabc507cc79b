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

fn suggestion(name: &str) -> Option<String> {
    if let Ok(windows) = WindowsTimezone::from_str(name) {
        return Some(windows.tzdb_id().to_owned());
    }
    let city = |name: &str| {
        name.rsplit('/')
            .next()
            .unwrap_or_default()
            .replace(' ', "_")
            .to_lowercase()
    };
    let wanted = city(name);
    if let Some((_, zone)) = KNOWN.iter().find(|(names, _)| names.contains(&wanted.as_str())) {
        return Some((*zone).to_owned());
    }
    if name.contains(|c: char| c.is_ascii_digit()) {
        return for_offset(&wanted);
    }
    let zones = TimeZoneDatabase::bundled()
        .available()
        .map(|zone| zone.to_string())
        .collect::<Vec<_>>();
    let scored = zones
        .into_iter()
        .map(|zone| (strsim::jaro(&wanted, &city(&zone)), zone));
    let best = scored
        .filter(|(score, _)| *score >= SIMILAR)
        .max_by(|a, b| a.0.total_cmp(&b.0));
    best.map(|(_, zone)| zone)
}

/// Suggests a zone for a UTC offset such as `gmt+8`, `utc+08:00` or `+0800`.
fn for_offset(name: &str) -> Option<String> {
    let offset = name
        .trim_start_matches("gmt")
        .trim_start_matches("utc")
        .replace(':', "");
    let number: i32 = offset.parse().ok().filter(|_| offset.starts_with(['+', '-']))?;
    let (hours, minutes) = if offset.len() > 3 {
        (number / 100, number % 100)
    } else {
        (number, 0)
    };
    let city = match (hours, minutes) {
        (5, 30) => return Some("Asia/Kolkata".to_owned()),
        (8, 0) => "Asia/Shanghai, or ",
        (9, 0) => "Asia/Tokyo, or ",
        (-12..=14, 0) => "",
        _ => return None,
    };
    Some(format!(
        "{city}Etc/GMT{:+} (its sign is reversed, and it has no daylight saving time)",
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
