//! The request headers of `/v1/tasks`: conditions of a write, and the idempotency key.

use hyper::header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH};
use sha2::{Digest, Sha256};

use crate::http::error::{ApiError, Kind};
use xcron_core::intent::Condition;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Longest idempotency key, in bytes.
const KEY_BYTES_MAX: usize = 255;

fn malformed(message: impl Into<String>) -> ApiError {
    ApiError::new(Kind::Malformed, message)
}

/// The condition of a write. `If-Match` names a revision. `If-None-Match: *` requires that the task does not exist.
pub(super) fn condition(headers: &HeaderMap) -> Result<Condition, ApiError> {
    let revision = if_match(headers)?;
    let mut absent = headers.get_all(IF_NONE_MATCH).iter();
    match (absent.next(), absent.next(), revision) {
        (None, _, None) => Ok(Condition::None),
        (None, _, Some(revision)) => Ok(Condition::Revision(revision)),
        (Some(value), None, None) if value.as_bytes().trim_ascii() == b"*" => Ok(Condition::Absent),
        _ => Err(malformed(
            "the header If-None-Match must be * (the task must not exist), and cannot be combined with If-Match",
        )),
    }
}

/// The revision in `If-Match`. `None` accepts any revision.
fn if_match(headers: &HeaderMap) -> Result<Option<u32>, ApiError> {
    let mut all = headers.get_all(IF_MATCH).iter();
    let (first, second) = (all.next(), all.next());
    let Some(value) = first else { return Ok(None) };
    let text = value.to_str().unwrap_or_default().trim();
    if text == "*" && second.is_none() {
        return Ok(None);
    }
    let inner = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let revision = inner.and_then(|digits| digits.parse().ok().filter(|number: &u32| number.to_string() == digits));
    revision.filter(|_| second.is_none()).map(Some).ok_or_else(|| {
        malformed("the header If-Match must be one ETag of this task, such as \"3\" with its quotes, or *")
    })
}

/// The stored key of a request. It depends on the whole request, so another request with the same `Idempotency-Key` counts as
/// a new one.
pub(super) fn request_key(key: Option<u128>, call: &str, condition: Condition, body: &[u8]) -> Option<u128> {
    let mut digest = Sha256::new();
    digest.update(key?.to_be_bytes());
    digest.update(format!("{call} {condition:?} "));
    digest.update(body);
    Some(number(&digest.finalize()))
}

/// The first half of a digest, but never 0, which stands for "no key".
fn number(digest: &[u8]) -> u128 {
    let half: [u8; 16] = digest[..16].try_into().expect("a digest has 32 bytes");
    u128::from_be_bytes(half).max(1)
}

/// For calls that do not check the revision. They refuse a condition, because a client would believe that it was checked.
pub(super) fn refuse_conditions(headers: &HeaderMap) -> Result<(), ApiError> {
    match condition(headers)? {
        Condition::None if !headers.contains_key(IF_MATCH) => Ok(()),
        _ => Err(malformed(
            "this call does not check the revision: leave out the headers If-Match and If-None-Match",
        )),
    }
}

/// A digest of the header `Idempotency-Key`.
pub(super) fn idempotency_key(headers: &HeaderMap) -> Result<Option<u128>, ApiError> {
    let mut all = headers.get_all(IDEMPOTENCY_KEY).iter();
    let Some(value) = all.next() else { return Ok(None) };
    let text = value.as_bytes();
    if all.next().is_some() || text.is_empty() || text.len() > KEY_BYTES_MAX {
        return Err(malformed(format!(
            "the header Idempotency-Key must stand once and have 1 to {KEY_BYTES_MAX} bytes"
        )));
    }
    Ok(Some(number(&Sha256::digest(text))))
}
