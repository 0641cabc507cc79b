//! Reads the headers of a callback, for the targets of `bench`, `dev` and `listen`, and shows them to people.
//!
//! A missing or unreadable header is `None`, not an error: the caller decides what it means.

use hyper::header::{HeaderMap, HeaderValue};

use xcron_types::text::JSON_BLANKS;
use xcron_types::webhook;

/// Bytes of a body that are printed.
const SHOWN_BYTES_MAX: usize = 200;

/// The headers of a callback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceivedCallback<'a> {
    /// `xcron-task-id`.
    pub task_id: Option<&'a [u8]>,
    /// `webhook-id`: the id of the fire, the same for each attempt.
    pub fire_id: Option<&'a [u8]>,
    /// `xcron-due`, in milliseconds since the epoch.
    pub due_ms: Option<u64>,
    /// `xcron-attempt`, from 1.
    pub attempt: Option<u32>,
}

impl<'a> ReceivedCallback<'a> {
    pub fn from_headers(headers: &'a HeaderMap) -> Self {
        let text = |name: &str| {
            headers
                .get(name)
                .map(HeaderValue::as_bytes)
                .filter(|value| !value.is_empty())
        };
        Self {
            task_id: text(webhook::TASK_ID),
            fire_id: text(webhook::ID),
            due_ms: text(webhook::DUE).and_then(instant_ms),
            attempt: text(webhook::ATTEMPT)
                .and_then(number)
                .and_then(|n| u32::try_from(n).ok()),
        }
    }

    /// How long after its due time it has arrived, for people.
    pub fn lateness(&self, now_ms: u64) -> String {
        self.due_ms
            .map_or_else(|| "no due".to_owned(), |due_ms| lateness(due_ms, now_ms))
    }
}

pub fn lateness(due_ms: u64, now_ms: u64) -> String {
    match now_ms.checked_sub(due_ms) {
        Some(late_ms) => format!("+{late_ms} ms"),
        None => format!("{} ms EARLY", due_ms - now_ms),
    }
}

/// The runs in a request, if it is a batch.
pub fn batched_runs(headers: &HeaderMap, body: &[u8]) -> Option<Vec<webhook::BatchedRun>> {
    headers
        .get(webhook::BATCH)
        .and_then(|_| serde_json::from_slice(body).ok())
}

/// The beginning of a body, without line ends. Other control characters are escaped when it is printed.
pub fn shown(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(&body[..body.len().min(SHOWN_BYTES_MAX)]);
    let rest = if body.len() > SHOWN_BYTES_MAX { "..." } else { "" };
    text.replace(JSON_BLANKS, " ") + rest
}

/// Milliseconds since the epoch of `YYYY-MM-DDThh:mm:ss.mmmZ`, the only form in a callback. Years from 1970.
pub fn instant_ms(text: &[u8]) -> Option<u64> {
    let separators = [
        (4, b'-'),
        (7, b'-'),
        (10, b'T'),
        (13, b':'),
        (16, b':'),
        (19, b'.'),
        (23, b'Z'),
    ];
    if text.len() != 24 || separators.iter().any(|&(at, byte)| text[at] != byte) {
        return None;
    }
    let field = |from: usize, to: usize, least: u64, most: u64| {
        number(&text[from..to]).filter(|value| (least..=most).contains(value))
    };
    let days = days_from_epoch(field(0, 4, 1970, 9999)?, field(5, 7, 1, 12)?, field(8, 10, 1, 31)?);
    let (hour, minute) = (field(11, 13, 0, 23)?, field(14, 16, 0, 59)?);
    let (second, milli) = (field(17, 19, 0, 59)?, field(20, 23, 0, 999)?);
    Some((((days * 24 + hour) * 60 + minute) * 60 + second) * 1_000 + milli)
}

/// Days from 1970-01-01. The calculation uses years that begin in March, so the leap day is the last day of a year.
fn days_from_epoch(year: u64, month: u64, day: u64) -> u64 {
    let (year, month) = if month > 2 {
        (year, month - 3)
    } else {
        (year - 1, month + 9)
    };
    let days_before_month = (153 * month + 2) / 5;
    year * 365 + year / 4 - year / 100 + year / 400 + days_before_month + day - 1 - 719_468
}

fn number(digits: &[u8]) -> Option<u64> {
    if digits.is_empty() || digits.len() > 18 {
        return None;
    }
    digits.iter().try_fold(0, |sum: u64, digit| {
        digit.is_ascii_digit().then(|| sum * 10 + u64::from(digit - b'0'))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn instants_are_read_exactly() {
        for (text, ms) in [
            ("1970-01-01T00:00:00.000Z", 0),
            ("2000-02-29T23:59:59.999Z", 951_868_799_999),
            ("2001-09-09T01:46:40.000Z", 1_000_000_000_000),
            ("2024-12-31T00:00:00.007Z", 1_735_603_200_007),
            ("9999-12-31T23:59:59.999Z", xcron_types::limits::INSTANT_MS_MAX),
        ] {
            assert_eq!(instant_ms(text.as_bytes()), Some(ms), "{text}");
        }
    }

    #[test]
    fn other_forms_are_refused() {
        for text in [
            "",
            "2024-12-31T00:00:00Z",
            "2024-12-31T00:00:00.000z",
            "2024-13-31T00:00:00.000Z",
            "2024-12-31T24:00:00.000Z",
            "2024-12-31T00:00:00.000+00:00",
            "1969-12-31T00:00:00.000Z",
            "+024-12-31T00:00:00.000Z",
        ] {
            assert_eq!(instant_ms(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn headers_are_optional() {
        let mut headers = HeaderMap::new();
        let nothing = ReceivedCallback {
            task_id: None,
            fire_id: None,
            due_ms: None,
            attempt: None,
        };
        assert_eq!(ReceivedCallback::from_headers(&headers), nothing);
        headers.insert("xcron-attempt", "2".parse().expect("a header value"));
        headers.insert("xcron-due", "soon".parse().expect("a header value"));
        assert_eq!(
            ReceivedCallback::from_headers(&headers),
            ReceivedCallback {
                attempt: Some(2),
                ..nothing
            }
        );
    }
}
