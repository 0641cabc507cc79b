//! How pages show attempts. What a target or a job has written stays text: the templates escape markup, and this escapes the rest.

use std::borrow::Borrow;

use xcron_types::fires::Attempt;
use xcron_types::instant::duration;
use xcron_types::json::Timestamp;
use xcron_types::text::{escaped, escaped_except};

const EXCERPT_CHARS_MAX: usize = 100;

/// The time from a run's scheduled time to `at`.
pub(crate) fn offset(due_at: impl Borrow<Timestamp>, at: impl Borrow<Timestamp>) -> String {
    let (due_at, at) = (due_at.borrow(), at.borrow());
    let sign = if at < due_at { '−' } else { '+' };
    match at.as_millis().abs_diff(due_at.as_millis()) {
        ms @ ..10_000 => format!("{sign}{ms} ms"),
        ms => format!("{sign}{}", duration(ms - ms % 1_000)),
    }
}

/// Text with its lines and tabs, and without other control characters.
pub(crate) fn lines(text: &str) -> String {
    escaped_except(&text.replace("\r\n", "\n"), &['\n', '\t']).into_owned()
}

/// The start of what the last attempt got, on one line.
pub(crate) fn excerpt(log: &[Attempt]) -> String {
    let summary = log.last().map(Attempt::summary).unwrap_or_default();
    let line = summary.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", escaped(&line[..end])),
        None => escaped(&line).into_owned(),
    }
}

pub(crate) fn percent(progress: impl Borrow<f64>) -> String {
    format!("{:.0}%", (progress.borrow() * 100.0).round())
}
