//! Formats numbers, durations, ids and untrusted text for the dashboard's pages.

use std::fmt::Display;

use crate::arg::Arg;
use xcron_types::cluster::ClusterStatus;
use xcron_types::json::{Duration, Timestamp};
use xcron_types::text::{escaped, escaped_except};
use xcron_types::v1::TaskInfo;

/// Enough digits of a node id to tell nodes apart.
const ID_DIGITS: usize = 8;
const EXCERPT_CHARS_MAX: usize = 100;

/// A number with thousands separators.
pub(crate) fn grouped(number: impl Display) -> String {
    let mut text = number.to_string();
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// A number divided by a unit, with one decimal.
pub(crate) fn tenths(number: impl Arg<u64>, unit: u64) -> String {
    let tenths = number.value().saturating_mul(10) / unit;
    format!("{}.{}", grouped(tenths / 10), tenths % 10)
}

/// The task list's filter parameter for this name: `target` for a URL, and `flow` otherwise.
pub(crate) fn filter_of(name: &str) -> &'static str {
    if name.contains("://") { "target" } else { "flow" }
}

/// Shortens a node id for display.
pub(crate) fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

/// A node's name and the start of its id, which tells it from a namesake that it has replaced.
pub(crate) fn node_label(cluster: &ClusterStatus, id: &str) -> String {
    match cluster.names.get(id) {
        Some(name) => format!("{name} ({})", short(id)),
        None => short(id).to_owned(),
    }
}

/// A task's display name: its `name`, or else its id.
pub(crate) fn title_of(task: &TaskInfo) -> &str {
    task.definition.name.as_deref().unwrap_or(&task.id)
}

/// The task's fixed delay, if a scheduled run is open. Pages then show it instead of the next due time, which is only an
/// estimate and may look overdue.
pub(crate) fn delay_after_open_run(task: &TaskInfo) -> Option<Duration> {
    let schedule = &task.definition.schedule;
    if schedule.fixed_delay != Some(true) || task.next_due_at.is_none() {
        return None;
    }

    // Only scheduled runs have a number, and only they move the next due time.
    let is_open = task.running.iter().any(|job| job.run > 0) || task.retrying.iter().any(|retry| retry.run > 0);
    if is_open { schedule.every?.duration() } else { None }
}

/// Formats a duration as a person would say it: `12 ms`, `7.3 s`, `26 s`, `4 min 30 s`, `14 min` or `2 h 5 min`.
pub(crate) fn elapsed(ms: impl Arg<u64>) -> String {
    const SECOND_MS: u64 = 1_000;
    const MINUTE_MS: u64 = 60 * SECOND_MS;
    const HOUR_MS: u64 = 60 * MINUTE_MS;

    let ms = ms.value();
    let rounded = |unit_ms: u64| ms.saturating_add(unit_ms / 2) / unit_ms;
    let tenths_of_second = rounded(100);

    if ms < SECOND_MS {
        format!("{ms} ms")
    } else if tenths_of_second < 100 && !tenths_of_second.is_multiple_of(10) {
        format!("{} s", tenths(tenths_of_second, 10))
    } else if rounded(SECOND_MS) < 10 * 60 {
        in_two_units(rounded(SECOND_MS), "s", 60, "min")
    } else if rounded(MINUTE_MS) < 10 * 60 {
        in_two_units(rounded(MINUTE_MS), "min", 60, "h")
    } else {
        in_two_units(rounded(HOUR_MS), "h", 24, "d")
    }
}

/// Writes `count` of a small unit as, for example, `4 min 30 s`. A part that is zero is left out.
fn in_two_units(count: u64, small_unit: &str, per_large_unit: u64, large_unit: &str) -> String {
    match (count / per_large_unit, count % per_large_unit) {
        (0, small) => format!("{small} {small_unit}"),
        (large, 0) => format!("{large} {large_unit}"),
        (large, small) => format!("{large} {large_unit} {small} {small_unit}"),
    }
}

/// Formats the signed time from a run's due time to `at`, such as `+12 ms`.
pub(crate) fn offset(due_at: impl Arg<Timestamp>, at: impl Arg<Timestamp>) -> String {
    let due_at = due_at.value();
    let at = at.value();
    let sign = if at < due_at { '−' } else { '+' };
    format!("{sign}{}", elapsed(at.as_millis().abs_diff(due_at.as_millis())))
}

/// Escapes control characters except line feeds and tabs. HTML escaping is left to the templates.
pub(crate) fn lines(text: &str) -> String {
    escaped_except(&text.replace("\r\n", "\n"), &['\n', '\t']).into_owned()
}

/// Collapses a text to one line, truncates it, and escapes control characters.
pub(crate) fn excerpt(text: impl AsRef<str>) -> String {
    let line = text.as_ref().split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", escaped(&line[..end])),
        None => escaped(&line).into_owned(),
    }
}

pub(crate) fn percent(progress: impl Arg<f64>) -> String {
    format!("{:.0}%", (progress.value() * 100.0).round())
}

/// Formats `part / whole` as a percentage for an SVG attribute.
pub(crate) fn share(part: u64, whole: u64) -> String {
    let hundredths = u128::from(part) * 10_000 / u128::from(whole.max(1));
    format!("{}.{:02}%", hundredths / 100, hundredths % 100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_easy_to_read() {
        assert_eq!(
            [0, 999, 1_000, 123_456, 1_234_567].map(grouped),
            ["0", "999", "1,000", "123,456", "1,234,567"]
        );
        assert_eq!(tenths(1_234_567, 1_000), "1,234.5");
    }

    #[test]
    fn a_duration_is_rounded_as_a_person_would_say_it() {
        for (ms, expected) in [
            (12, "12 ms"),
            (2_000, "2 s"),
            (7_360, "7.4 s"),
            (26_200, "26 s"),
            (59_800, "1 min"),
            (90_250, "1 min 30 s"),
            (14 * 60_000 + 41_000, "15 min"),
            (125 * 60_000 + 7_000, "2 h 5 min"),
            (27 * 3_600_000 + 60_000, "1 d 3 h"),
        ] {
            assert_eq!(elapsed(ms), expected);
        }
    }
}
