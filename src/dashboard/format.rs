//! Formats numbers, durations, ids and untrusted text for the dashboard's pages.

use std::fmt::Display;

use crate::arg::Arg;
use xcron_types::instant::duration;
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
    if is_open { schedule.every } else { None }
}

/// Formats a duration with a precision that suits its length: `12 ms`, `7.3 s` or `1m30s`.
pub(crate) fn elapsed(ms: impl Arg<u64>) -> String {
    match ms.value() {
        ms @ ..1_000 => format!("{ms} ms"),
        ms @ ..60_000 => format!("{} s", tenths(ms, 1_000)),
        ms => duration(ms - ms % 1_000),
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
    fn only_a_short_time_has_milliseconds() {
        assert_eq!([12, 7_306, 90_250].map(elapsed), ["12 ms", "7.3 s", "1m30s"]);
    }
}
