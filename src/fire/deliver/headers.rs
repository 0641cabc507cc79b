//! The headers of a callback request.
//!
//! They are a public interface: a target may rely on each of them.

use bytes::Bytes;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};

use crate::deliver::{Attempt, ReportTo};
use xcron_runtime::secret::ClusterSecret;
use xcron_types::instant::rfc3339_ms;
use xcron_types::webhook;

/// The value of `User-Agent`.
pub(super) const AGENT: &str = concat!("xcron/", env!("CARGO_PKG_VERSION"));

const WEBHOOK_ID: HeaderName = HeaderName::from_static(webhook::ID);
const WEBHOOK_TIMESTAMP: HeaderName = HeaderName::from_static(webhook::TIMESTAMP);
const WEBHOOK_SIGNATURE: HeaderName = HeaderName::from_static(webhook::SIGNATURE);
const TASK_ID: HeaderName = HeaderName::from_static(webhook::TASK_ID);
const NAMESPACE: HeaderName = HeaderName::from_static(webhook::NAMESPACE);
const DUE: HeaderName = HeaderName::from_static(webhook::DUE);
const TRIGGER: HeaderName = HeaderName::from_static(webhook::TRIGGER);
const ATTEMPT: HeaderName = HeaderName::from_static(webhook::ATTEMPT);
const RUN: HeaderName = HeaderName::from_static(webhook::RUN);
const GENERATION: HeaderName = HeaderName::from_static(webhook::GENERATION);
const TRACEPARENT: HeaderName = HeaderName::from_static(webhook::TRACEPARENT);
const REPORT_URL: HeaderName = HeaderName::from_static(webhook::REPORT_URL);
const REPORT_ORIGINS: HeaderName = HeaderName::from_static(webhook::REPORT_ORIGINS);

/// All headers of this attempt, except those that the client adds itself (host, length, user agent).
pub(super) fn callback_headers(attempt: &Attempt, secret: &ClusterSecret) -> HeaderMap {
    let fire_id = attempt.fire_id.to_string();
    // Includes room for those that the HTTP client adds.
    let mut headers = HeaderMap::with_capacity(16 + attempt.headers.len());
    for (name, value) in attempt.headers.iter() {
        // Both were checked when the task was created.
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value)) {
            headers.insert(name, value);
        }
    }
    let timestamp = (attempt.now_ms / 1_000).to_string();
    if let Some(name) = &attempt.sign_with {
        // One for each key of the cluster's secret. So a receiver accepts the old and the new one while the key is changed.
        let secrets = secret.signing_secrets(attempt.task_id.namespace(), name);
        let signatures = secrets
            .iter()
            .map(|secret| secret.sign(&fire_id, &timestamp, &attempt.body));
        headers.insert(WEBHOOK_SIGNATURE, text(signatures.collect::<Vec<_>>().join(" ")));
    }
    let (traceparent, due) = (traceparent(&fire_id, attempt.attempt), rfc3339_ms(attempt.due_ms));
    let texts = [
        (WEBHOOK_ID, fire_id.as_str()),
        (WEBHOOK_TIMESTAMP, &timestamp),
        (TASK_ID, attempt.task_id.id()),
        (NAMESPACE, attempt.task_id.namespace()),
        (DUE, &due),
        (TRACEPARENT, &traceparent),
    ];
    // One block of memory for all values.
    let mut all = Bytes::from(texts.each_ref().map(|(_, value)| *value).concat());
    for (name, value) in texts {
        headers.insert(name, text(all.split_to(value.len())));
    }
    headers.insert(TRIGGER, HeaderValue::from_static(attempt.trigger.name()));
    headers.insert(ATTEMPT, HeaderValue::from(attempt.attempt));
    headers.insert(RUN, HeaderValue::from(attempt.run));
    headers.insert(GENERATION, HeaderValue::from(attempt.generation));
    headers
}

pub(super) fn add_report_headers(headers: &mut HeaderMap, to: &ReportTo) {
    headers.insert(REPORT_URL, text(to.url.clone()));
    headers.insert(REPORT_ORIGINS, text(to.origins.clone()));
    for (name, value) in &to.others {
        headers.insert(*name, text(value.clone()));
    }
}

/// Text that is not valid in a header becomes empty. This never happens to a task id, which the API has checked.
fn text(text: impl Into<Bytes>) -> HeaderValue {
    HeaderValue::from_maybe_shared(text.into()).unwrap_or(HeaderValue::from_static(""))
}

/// W3C trace context. The fire is the trace, and each attempt is a span of it. So the traces of a target can be found by fire id,
/// and attempts of one fire are together. The ids are computed and not random: a repetition sends the same bytes.
pub fn traceparent(fire_id: &str, attempt: u16) -> String {
    let low = fire_id.get(16..).unwrap_or_default();
    let low = u64::from_str_radix(low, 16).unwrap_or_default();
    let span = mix(low.wrapping_add(u64::from(attempt)));
    // Flag 01 means "sampled": without it, many targets would not record these requests.
    ["00-", fire_id, "-", &format!("{span:016x}"), "-01"].concat()
}

/// Spreads similar values over all 64 bits (the finalizer of splitmix64). Never 0, which is not a valid span id.
fn mix(value: u64) -> u64 {
    let mut mixed = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (mixed ^ (mixed >> 31)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_frozen_valid_and_differ_by_attempt() {
        let fire_id = "a037969387e65d81c692da75d980e3b0";
        let first = traceparent(fire_id, 1);
        assert_eq!(first.len(), 55);
        assert_eq!(first, "00-a037969387e65d81c692da75d980e3b0-76bf6b6cae6840a6-01");
        let mut spans: Vec<String> = (0..=u16::MAX).map(|attempt| traceparent(fire_id, attempt)).collect();
        spans.sort();
        spans.dedup();
        assert_eq!(spans.len(), 65_536);
    }

    #[test]
    fn no_span_is_zero() {
        let maps_to_zero = 0_u64.wrapping_sub(0x9e37_79b9_7f4a_7c15);
        assert_eq!(mix(maps_to_zero), 1);
        // The first output of splitmix64 for seed 0.
        assert_eq!(mix(0), 0xe220_a839_7b1d_cdaf);
    }

    #[test]
    fn text_that_is_no_valid_header_becomes_empty() {
        assert_eq!(text("a\r\nb: c".to_owned()), "");
        assert_eq!(text("a".to_owned()), "a");
    }
}
