//! How pages show times, numbers, ids and schedules.

use std::borrow::Borrow;
use std::fmt::Display;

use askama::filters::Safe;

use crate::language::Locale;
use xcron_types::json::Timestamp;
use xcron_types::task::Schedule;
use xcron_types::tasks::Task;

/// Enough digits of a node id to tell nodes apart.
const ID_DIGITS: usize = 8;

pub(crate) trait TimestampExt {
    /// Plain text, such as `2026-12-24 08:00:00 UTC`.
    fn utc(&self) -> String;

    /// The same as a `<time>` element, to which the script adds the relative time.
    fn html(&self) -> Safe<String>;
}

impl TimestampExt for Timestamp {
    fn utc(&self) -> String {
        let text = self.to_string().trim_end_matches('Z').replacen('T', " ", 1);
        format!("{} UTC", text.strip_suffix(".000").unwrap_or(&text))
    }

    fn html(&self) -> Safe<String> {
        Safe(format!("<time datetime=\"{self}\">{}</time>", self.utc()))
    }
}

/// A number with thousands separators.
pub(crate) fn grouped(number: impl Display) -> String {
    let mut text = number.to_string();
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// A number divided by a unit, with one decimal.
pub(crate) fn tenths(number: impl Borrow<u64>, unit: u64) -> String {
    let tenths = number.borrow().saturating_mul(10) / unit;
    format!("{}.{}", grouped(tenths / 10), tenths % 10)
}

/// The filter that finds the tasks of a target or a flow.
pub(crate) fn filter_of(name: &str) -> &'static str {
    if name.contains("://") { "target" } else { "flow" }
}

/// The start of a node id.
pub(crate) fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

/// `paused` takes precedence over the task's status.
pub(crate) fn status_of(task: &Task) -> &'static str {
    if task.paused.is_some() {
        "paused"
    } else {
        task.status.name()
    }
}

/// A schedule in a few words.
pub(crate) fn summary(schedule: &Schedule, locale: impl Borrow<Locale>) -> String {
    let locale = locale.borrow();
    if let Some(expression) = &schedule.cron {
        format!("{expression} {}", schedule.timezone.as_deref().unwrap_or("UTC"))
    } else if let Some(entries) = &schedule.any {
        locale.t("{} schedules").with(entries.len()).into()
    } else if let Some(interval) = schedule.every {
        locale.t("every {}").with(interval).into()
    } else if let Some(delay) = schedule.after {
        locale.t("after {}").with(delay).into()
    } else {
        locale.t("once").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_name_their_zone() {
        let text = |text: &str| text.parse::<Timestamp>().expect("valid").utc();
        assert_eq!(text("2026-12-24T00:00:00.000Z"), "2026-12-24 00:00:00 UTC");
        assert_eq!(text("2026-12-24T00:00:00.250Z"), "2026-12-24 00:00:00.250 UTC");
    }

    #[test]
    fn numbers_are_easy_to_read() {
        assert_eq!(
            [0, 999, 1_000, 123_456, 1_234_567].map(grouped),
            ["0", "999", "1,000", "123,456", "1,234,567"]
        );
        assert_eq!(tenths(1_234_567, 1_000), "1,234.5");
    }

    #[test]
    fn every_kind_of_schedule_has_a_summary() {
        for (json, words) in [
            (r#"{"cron":"0 1 * * *"}"#, "0 1 * * * UTC"),
            (
                r#"{"cron":"0 1 * * *","timezone":"Asia/Tokyo"}"#,
                "0 1 * * * Asia/Tokyo",
            ),
            (r#"{"every":"5s"}"#, "every 5s"),
            (r#"{"after":"30m"}"#, "after 30m"),
            (r#"{"at":"2030-01-01T00:00:00Z"}"#, "once"),
            (r#"{"any":[{"every":"5s"},{"every":"7s"}]}"#, "2 schedules"),
        ] {
            let schedule = serde_json::from_str(json).expect("valid");
            assert_eq!(summary(&schedule, Locale::default()), words);
        }
    }
}
