//! The headers of a callback request.
//!
//! They are a public interface: a target may rely on each of them.

use std::cell::RefCell;
use std::sync::Arc;

use http::header::ACCEPT_ENCODING;
use http::header::{ACCEPT, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use uuid::Uuid;

use crate::deliver::site::Site;
use crate::deliver::{Attempt, Extras};
use xcron_core::signing::Signer;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::FireId;
use xcron_types::instant::rfc3339_ms;
use xcron_types::webhook;

/// The value of `User-Agent`.
pub(super) const AGENT: &str = concat!("xcron/", env!("CARGO_PKG_VERSION"));
/// The headers that every request gets, unless the task has its own.
pub(super) const DEFAULTS: [(HeaderName, &str); 3] =
    [(ACCEPT, "*/*"), (ACCEPT_ENCODING, "identity"), (USER_AGENT, AGENT)];

/// Names and values, as a task has them.
type Listed = Arc<[(String, String)]>;

// The runs of a burst mostly have the same of both, so each thread keeps the last.
thread_local! {
    static LAST_HEADERS: RefCell<Option<(Listed, Arc<HeaderMap>)>> = const { RefCell::new(None) };
    static LAST_DUE: RefCell<Option<(u64, String)>> = const { RefCell::new(None) };
}

/// The headers of the task. None has the name of one of [`write_webhook_headers`].
pub(super) fn task_headers(listed: &Listed) -> Arc<HeaderMap> {
    LAST_HEADERS.with_borrow_mut(|last| Arc::clone(remembered(last, listed, || Arc::new(parsed(listed)))))
}

fn parsed(listed: &Listed) -> HeaderMap {
    // Both were checked when the task was created.
    let parse = |(name, value): &(String, String)| {
        // Unlike `parse`, `from_bytes` accepts text beyond ASCII.
        Some((name.parse().ok()?, HeaderValue::from_bytes(value.as_bytes()).ok()?))
    };
    let mut headers = HeaderMap::new();
    for (name, value) in listed.iter().filter_map(parse) {
        headers.insert::<HeaderName>(name, value);
    }
    headers
}

fn remembered<'a, K: Clone + PartialEq, T>(
    last: &'a mut Option<(K, T)>,
    key: &K,
    compute: impl FnOnce() -> T,
) -> &'a T {
    last.take_if(|(known, _)| known != key);
    &last.get_or_insert_with(|| (key.clone(), compute())).1
}

/// Gives `put` the name and the value of each header that xcron sets for this attempt. Each value is valid in a header.
pub(super) fn write_webhook_headers(
    attempt: &Attempt,
    extras: &Extras,
    secret: &ClusterSecret,
    mut put: impl FnMut(&'static str, &str),
) {
    let (mut fire_id, mut number) = (String::with_capacity(32), itoa::Buffer::new());
    attempt.fire_id.write_to(&mut fire_id);
    let (timestamp, namespace) = (number.format(attempt.now_ms / 1_000), attempt.task_id.namespace());
    put(webhook::SIGNATURE, &signatures(attempt, secret, &fire_id, timestamp));
    put(webhook::ID, &fire_id);
    put(webhook::TIMESTAMP, timestamp);
    put(webhook::NAMESPACE, valid(namespace));
    put(webhook::TRACEPARENT, &traceparent(attempt.fire_id, attempt.attempt));
    if let Some(batch) = &extras.reading.batch {
        return put(webhook::BATCH, number.format(batch.runs.len()));
    }
    put(webhook::TASK_ID, valid(attempt.task_id.id()));
    LAST_DUE.with_borrow_mut(|last| {
        let due = remembered(last, &attempt.due_ms, || rfc3339_ms(attempt.due_ms));
        put(webhook::DUE, due);
    });
    put(webhook::TRIGGER, attempt.trigger.name());
    if let Some(run) = attempt.trigger.period() {
        put(webhook::PERIOD, &run.label());
    }
    put(webhook::ATTEMPT, number.format(attempt.attempt));
    put(webhook::RUN, number.format(attempt.run));
    put(webhook::GENERATION, number.format(attempt.generation));
    if let Some(to) = &extras.report_to {
        put(webhook::REPORT_URL, valid(&to.url));
        put(webhook::REPORT_ORIGINS, valid(&to.origins));
        for (name, value) in &to.others {
            put(name, valid(value));
        }
    }
}

/// The value of `webhook-signature`.
fn signatures(attempt: &Attempt, secret: &ClusterSecret, id: &str, timestamp: &str) -> String {
    let sign = |subject: &str| secret.sign_callback(attempt.task_id.namespace(), subject, id, timestamp, &attempt.body);
    let former_origins: &[String] = match &attempt.sign_with {
        Signer::Named(name) => return sign(name),
        Signer::Target => &[],
        Signer::MovedTarget(origins) => origins,
    };

    // The origin comes from the URL that is being called, so no request gets the signature of another target.
    let Some(site) = Site::of(&attempt.url) else {
        return String::new();
    };
    let mut signatures = sign(&site.name);
    for origin in former_origins {
        signatures.push(' ');
        signatures.push_str(&sign(origin));
    }
    signatures
}

pub(super) fn add_defaults(headers: &mut HeaderMap) {
    for (name, value) in DEFAULTS {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}

/// Text that is not valid in a header becomes empty, so none can add a line. This never happens to a task id, which the API has checked.
fn valid(text: &str) -> &str {
    let is_valid = text.bytes().all(|byte| !byte.is_ascii_control() || byte == b'\t');
    if is_valid { text } else { "" }
}

/// W3C trace context. The fire is the trace, and each attempt is a span of it. So the traces of a target can be found by fire id,
/// and attempts of one fire are together. The ids are computed and not random: a repetition sends the same bytes.
pub fn traceparent(fire_id: FireId, attempt: u16) -> String {
    let span = mix(fire_id.low_half().wrapping_add(u64::from(attempt)));
    let mut digits = [0; 32];
    // Not `format!`, which takes several times as long.
    let mut text = String::with_capacity(55);
    text.push_str("00-");
    fire_id.write_to(&mut text);
    text.push('-');
    text.push_str(&Uuid::from_u128(span.into()).simple().encode_lower(&mut digits)[16..]);
    // Flag 01 means "sampled": without it, many targets would not record these requests.
    text + "-01"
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
        let fire_id = FireId::parse("a037969387e65d81c692da75d980e3b0").expect("32 digits");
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
        assert_eq!(valid("a\r\nb: c"), "");
        assert_eq!(valid("a\té"), "a\té");
    }

    #[test]
    fn a_task_never_gets_the_headers_of_the_one_before() {
        for value in ["1", "1", "2", "1"] {
            let headers = task_headers(&[("A".to_owned(), value.to_owned())].into());
            assert_eq!(headers["a"], value);
        }
    }
}
