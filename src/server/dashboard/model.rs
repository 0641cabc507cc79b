//! What the pages read in the answers of the API, and how they show it.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt::{self, Display};

use askama::filters::HtmlSafe;
use serde::Deserialize;
use serde_json::Value;

use xcron_types::instant::{instant_ms, rfc3339_ms};
use xcron_types::language::Language;

/// Digits of a node's id that tell it apart.
const ID_DIGITS: usize = 8;

/// Milliseconds since the Unix epoch. Shown in UTC with its zone; the script adds how far away it is.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(from = "String")]
pub(super) struct Instant(pub(super) u64);

impl From<String> for Instant {
    fn from(text: String) -> Self {
        Self::read(&text)
    }
}

impl Instant {
    pub(super) fn read(text: &str) -> Self {
        Self(instant_ms(text).unwrap_or_default())
    }

    pub(super) fn rfc3339(self) -> String {
        rfc3339_ms(self.0)
    }

    pub(super) fn text(self) -> String {
        let text = self.rfc3339().trim_end_matches('Z').replacen('T', " ", 1);
        format!("{} UTC", text.strip_suffix(".000").unwrap_or(&text))
    }
}

impl Display for Instant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<time datetime=\"{}\">{}</time>", self.rfc3339(), self.text())
    }
}

impl HtmlSafe for Instant {}

/// A number with commas between its thousands.
pub(super) fn grouped(number: impl Display) -> String {
    let mut text = number.to_string();
    for at in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(at, ',');
    }
    text
}

/// A number divided by a unit, with one decimal.
pub(super) fn tenths(number: impl Borrow<u64>, unit: u64) -> String {
    let tenths = number.borrow().saturating_mul(10) / unit;
    format!("{}.{}", grouped(tenths / 10), tenths % 10)
}

/// The filter that finds the tasks of a target or a flow.
pub(super) fn filter_of(name: &str) -> &'static str {
    if name.contains("://") { "target" } else { "flow" }
}

/// The beginning of a node's id.
pub(super) fn short(id: &str) -> &str {
    id.get(..ID_DIGITS).unwrap_or(id)
}

/// A part of a list. It can be empty although there is more: the API looks at a limited number of entries for each.
#[derive(Deserialize)]
pub(super) struct List<T> {
    #[serde(
        alias = "tasks",
        alias = "fires",
        alias = "flows",
        alias = "tokens",
        alias = "namespaces"
    )]
    pub(super) entries: Vec<T>,
    pub(super) next_page_token: Option<String>,
    /// The groups that have not answered.
    #[serde(default)]
    pub(super) incomplete: Vec<Value>,
}

impl<T> Default for List<T> {
    fn default() -> Self {
        Self {
            entries: Vec::new(),
            next_page_token: None,
            incomplete: Vec::new(),
        }
    }
}

impl<T> List<T> {
    /// Adds the part behind this one.
    pub(super) fn append(&mut self, mut other: Self) {
        self.entries.append(&mut other.entries);
        other
            .incomplete
            .retain(|new| self.incomplete.iter().all(|known| known["group"] != new["group"]));
        self.incomplete.append(&mut other.incomplete);
        self.next_page_token = other.next_page_token;
    }
}

#[derive(Deserialize)]
pub(super) struct Task {
    pub(super) id: String,
    pub(super) revision: u32,
    pub(super) status: String,
    pub(super) name: Option<String>,
    #[serde(default)]
    pub(super) labels: BTreeMap<String, String>,
    pub(super) schedule: Value,
    pub(super) callback: Callback,
    pub(super) created_at: Instant,
    pub(super) next_due_at: Option<Instant>,
    pub(super) next_start_at: Option<Instant>,
    pub(super) counts: Counts,
    pub(super) paused: Option<Paused>,
    pub(super) retrying: Vec<Retrying>,
    pub(super) outcomes: Vec<Outcome>,
}

#[derive(Deserialize)]
pub(super) struct Callback {
    pub(super) method: Option<String>,
    pub(super) url: String,
}

#[derive(Deserialize)]
pub(super) struct Counts {
    pub(super) delivered: u64,
    pub(super) failed: u64,
    pub(super) skipped: u64,
    pub(super) cancelled: u64,
}

#[derive(Deserialize)]
pub(super) struct Paused {
    pub(super) at: Instant,
    pub(super) note: String,
    pub(super) until: Option<Instant>,
}

#[derive(Deserialize)]
pub(super) struct Retrying {
    pub(super) due_at: Instant,
    pub(super) attempts: u32,
    pub(super) retry_at: Instant,
    pub(super) reason: String,
}

#[derive(Deserialize)]
pub(super) struct Outcome {
    pub(super) verdict: String,
    pub(super) reason: String,
}

impl Task {
    /// `paused` counts more than `pending`.
    pub(super) fn shown_status(&self) -> &str {
        if self.paused.is_some() { "paused" } else { &self.status }
    }

    pub(super) fn latest(&self) -> Option<&Outcome> {
        self.outcomes.last()
    }

    /// The schedule in a few words.
    pub(super) fn rhythm(&self, language: impl Borrow<Language>) -> String {
        rhythm(&self.schedule, *language.borrow())
    }
}

fn rhythm(schedule: &Value, language: Language) -> String {
    let text = |name: &str| schedule[name].as_str();
    if let Some(line) = text("cron") {
        format!("{line} {}", text("timezone").unwrap_or("UTC"))
    } else if let Some(all) = schedule["any"].as_array() {
        language.t("{} schedules").with(all.len()).into()
    } else if let Some(time) = text("every") {
        language.t("every {}").with(time).into()
    } else if let Some(time) = text("after") {
        language.t("after {}").with(time).into()
    } else {
        language.t("once").into()
    }
}

#[derive(Deserialize)]
pub(super) struct Due {
    pub(super) at: Instant,
    pub(super) local: Option<String>,
}

/// A task or a schedule in words, and its next due times.
#[derive(Default, Deserialize)]
pub(super) struct Told<T> {
    pub(super) text: T,
    pub(super) next: Vec<Due>,
    #[serde(default)]
    pub(super) notes: Vec<String>,
}

#[derive(Deserialize)]
pub(super) struct FailedFire {
    pub(super) task: String,
    pub(super) fire_id: Option<String>,
    pub(super) due_at: Instant,
    pub(super) at: Instant,
    pub(super) attempts: u32,
    pub(super) reason: String,
    pub(super) sent: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn instants_have_their_zone() {
        let text = |text: &str| Instant::read(text).text();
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
    fn every_kind_of_schedule_has_words() {
        for (schedule, words) in [
            (json!({"cron": "0 1 * * *"}), "0 1 * * * UTC"),
            (
                json!({"cron": "0 1 * * *", "timezone": "Asia/Tokyo"}),
                "0 1 * * * Asia/Tokyo",
            ),
            (json!({"every": "5s"}), "every 5s"),
            (json!({"after": "30m"}), "after 30m"),
            (json!({"any": [{"every": "5s"}, {"every": "7s"}]}), "2 schedules"),
        ] {
            assert_eq!(rhythm(&schedule, Language::English), words);
        }
    }
}
