//! Translates a response for `core::retry`: the status, and the headers by which a target controls its task.

use std::time::Duration;

use http::header::{HeaderMap, RETRY_AFTER};
use http::{Response, StatusCode};

use crate::deliver::BusyRule;
use xcron_core::retry::{TargetAnswer, Wish};
use xcron_types::instant::http_date_ms;
use xcron_types::webhook;

/// The headers that are read here, in `body.rs` and in `capture.rs`. The response to a callback has no others.
pub(super) const READ_HEADERS: [&str; 10] = [
    "retry-after",
    webhook::STOP,
    webhook::DELIVERY,
    webhook::BUSY,
    webhook::CAPTURE,
    webhook::HANDLER_MS,
    webhook::BATCH_MAX,
    "content-type",
    "content-encoding",
    "location",
];

/// The parts of a response that matter for the decision.
pub(super) fn summary<B>(response: &Response<B>, now_ms: u64) -> TargetAnswer {
    TargetAnswer::Status {
        code: response.status().as_u16(),
        retry_after_ms: retry_after_ms(response.headers(), now_ms),
        wish: wish(response.headers()),
    }
}

/// The end of the task outranks that of the fire. `webhook-delivery` is a header of other services that send webhooks.
fn wish(headers: &HeaderMap) -> Wish {
    if says(headers, webhook::STOP, "true") {
        Wish::EndTask
    } else if says(headers, webhook::DELIVERY, "abort-message") {
        Wish::EndFire
    } else {
        Wish::Nothing
    }
}

fn says(headers: &HeaderMap, name: &str, wanted: &str) -> bool {
    // Few headers are compared sooner than a name is parsed and hashed.
    let mut values = headers.iter().filter(|(other, _)| other.as_str() == name);
    values.any(|(_, value)| value.as_bytes().trim_ascii().eq_ignore_ascii_case(wanted.as_bytes()))
}

/// Whether the receiver had no free slot for the request.
pub(super) fn is_busy<B>(response: &Response<B>, rule: BusyRule) -> bool {
    if response.status() != StatusCode::TOO_MANY_REQUESTS {
        return false;
    }

    let says_busy = says(response.headers(), webhook::BUSY, "true");
    match rule {
        BusyRule::Never => false,
        BusyRule::Header => says_busy,
        BusyRule::Status => says_busy || !response.headers().contains_key(RETRY_AFTER),
    }
}

pub(super) fn asks_for_capture(headers: &HeaderMap) -> bool {
    says(headers, webhook::CAPTURE, "true")
}

/// The time that the receiver says its handler took. Invalid text counts as absent.
pub(super) fn handler_time(headers: &HeaderMap) -> Option<Duration> {
    number(headers, webhook::HANDLER_MS).map(Duration::from_millis)
}

/// The size of the batches that the receiver offers to take. Invalid text counts as absent.
pub(super) fn offered_batch(headers: &HeaderMap) -> Option<u16> {
    number(headers, webhook::BATCH_MAX)?.try_into().ok()
}

fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    let (_, value) = headers.iter().find(|(other, _)| other.as_str() == name)?;
    value.to_str().ok()?.trim().parse().ok()
}

/// `Retry-After` in milliseconds from `now_ms`. A date in the past is 0; invalid text counts as absent.
pub(super) fn retry_after_ms(headers: &HeaderMap, now_ms: u64) -> Option<u64> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Some(http_date_ms(text)?.saturating_sub(now_ms));
    }
    // Digits fail to parse only if the number is too large.
    let seconds = text.parse().unwrap_or(u64::MAX);
    Some(seconds.saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use reqwest::header::HeaderValue;

    use super::*;

    fn asked(text: &'static str, now_ms: u64) -> Option<u64> {
        let mut headers = HeaderMap::new();
        headers.insert(RETRY_AFTER, HeaderValue::from_static(text));
        retry_after_ms(&headers, now_ms)
    }

    #[test]
    fn only_a_429_that_meets_the_rule_is_busy() {
        for (status, header, wanted) in [
            (429, "xcron-busy", [false, true, true]),
            (429, "other", [false, false, true]),
            (429, "retry-after", [false; 3]),
            (503, "xcron-busy", [false; 3]),
        ] {
            let response = Response::builder().status(status).header(header, "true");
            let response = response.body(()).expect("valid");

            let rules = [BusyRule::Never, BusyRule::Header, BusyRule::Status];
            assert_eq!(rules.map(|rule| is_busy(&response, rule)), wanted, "{status} {header}");
        }
    }

    #[test]
    fn a_header_ends_the_fire_or_the_task() {
        for (name, value, wanted) in [
            ("xcron-stop", "true", Wish::EndTask),
            ("xcron-stop", " True ", Wish::EndTask),
            ("xcron-stop", "false", Wish::Nothing),
            ("webhook-delivery", "abort-message", Wish::EndFire),
            ("webhook-delivery", "abort", Wish::Nothing),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(value));
            assert_eq!(wish(&headers), wanted, "{name}: {value}");
        }
    }

    #[test]
    fn retry_after_is_read_in_all_forms() {
        assert_eq!(retry_after_ms(&HeaderMap::new(), 0), None);
        assert_eq!(asked("0", 9), Some(0));
        assert_eq!(asked("120", 9), Some(120_000));
        assert_eq!(asked(" 7 ", 9), Some(7_000));
        assert_eq!(asked("18446744073709551615", 9), Some(u64::MAX));
        assert_eq!(asked("99999999999999999999999999", 9), Some(u64::MAX));
        assert_eq!(asked("Sun, 06 Nov 1994 08:49:37 GMT", 784_111_770_000), Some(7_000));
        assert_eq!(asked("Sun, 06 Nov 1994 08:49:37 GMT", 784_111_778_000), Some(0));
        assert_eq!(asked("Sunday, 06-Nov-94 08:49:37 GMT", 784_111_770_000), Some(7_000));
        assert_eq!(asked("Sun Nov  6 08:49:37 1994", 784_111_770_000), Some(7_000));
        for text in ["", "-1", "+1", "1.5", "soon", "1 s", "Sun, 06 Nov 1994"] {
            assert_eq!(asked(text, 9), None, "{text}");
        }
    }
}
