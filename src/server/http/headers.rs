//! The request headers that handlers take as arguments: preconditions, and the idempotency key.

use hyper::header::{HeaderMap, HeaderName, IF_MATCH, IF_NONE_MATCH};
use sha2::{Digest, Sha256};

use crate::http::error::ApiError;
use crate::http::input::{Incoming, Input};
use crate::http::signature::Signature;
use xcron_core::intent::Condition;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
const KEY_BYTES_MAX: usize = 255;

/// A hash of the `Idempotency-Key` header, or `None` if the request has none.
pub(crate) struct IdempotencyKey(pub(crate) Option<u128>);

impl Input for IdempotencyKey {
    fn describe(signature: &mut Signature) {
        signature.header(
            "Idempotency-Key",
            "^[!-~]([ -~]{0,253}[!-~])?$",
            "A unique string for this request. A retry with the same key is applied only once.",
            "order-4711",
        );
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let mut values = request.parts.headers.get_all(IDEMPOTENCY_KEY).iter();
        let Some(value) = values.next() else {
            return Ok(Self(None));
        };

        if values.next().is_some() || value.is_empty() || value.len() > KEY_BYTES_MAX {
            return Err(ApiError::malformed(format!(
                "the Idempotency-Key header must be sent once, with 1 to {KEY_BYTES_MAX} bytes"
            )));
        }
        Ok(Self(Some(key_of(&Sha256::digest(value)))))
    }
}

/// Derives an idempotency key from the first half of a SHA-256 digest. Never returns 0, which stands for "no key".
pub(crate) fn key_of(digest: &[u8]) -> u128 {
    let half: [u8; 16] = digest[..16].try_into().expect("a digest has 32 bytes");
    u128::from_be_bytes(half).max(1)
}

/// The `If-Match` precondition of a write to an existing task.
pub(crate) struct IfMatch(pub(crate) Condition);

impl Input for IfMatch {
    fn describe(signature: &mut Signature) {
        signature.header(
            "If-Match",
            "^(\\*|\"[1-9][0-9]{0,8}\")$",
            "Apply the request only if the task still has this `ETag`.",
            "*",
        );
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        parse_precondition(&request.parts.headers).map(Self)
    }
}

/// The `If-Match` or `If-None-Match` precondition of a write that may create the task.
pub(crate) struct Conditions(pub(crate) Condition);

impl Input for Conditions {
    fn describe(signature: &mut Signature) {
        IfMatch::describe(signature);
        let description = "With `*`, apply the request only if the task does not exist.";
        signature.header("If-None-Match", "^\\*$", description, "");
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        parse_precondition(&request.parts.headers).map(Self)
    }
}

/// Rejects a request with `If-Match` or `If-None-Match`. Used by routes that do not check preconditions, so that a
/// client cannot rely on one by mistake.
pub(crate) struct NoConditions;

impl Input for NoConditions {
    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        let headers = &request.parts.headers;
        match parse_precondition(headers)? {
            Condition::None if !headers.contains_key(IF_MATCH) => Ok(Self),
            _ => Err(ApiError::malformed(
                "this endpoint does not support If-Match or If-None-Match",
            )),
        }
    }
}

/// Parses `If-Match` and `If-None-Match` into the precondition of a write.
///
/// `If-Match: "3"` requires the task to be at revision 3. `If-None-Match: *` requires that it does not exist.
fn parse_precondition(headers: &HeaderMap) -> Result<Condition, ApiError> {
    let revision = if_match(headers)?;
    let mut if_none_match = headers.get_all(IF_NONE_MATCH).iter();
    let Some(value) = if_none_match.next() else {
        return Ok(revision.map_or(Condition::None, Condition::Revision));
    };

    let is_single_wildcard = if_none_match.next().is_none() && value.as_bytes().trim_ascii() == b"*";
    if !is_single_wildcard || revision.is_some() {
        return Err(ApiError::malformed(
            "the If-None-Match header must be *, and cannot be combined with If-Match",
        ));
    }
    Ok(Condition::Absent)
}

/// Parses the revision in `If-Match`. Returns `None` if the header is absent or `*`, both of which accept any revision.
pub(crate) fn if_match(headers: &HeaderMap) -> Result<Option<u32>, ApiError> {
    let invalid =
        || ApiError::malformed("the If-Match header must be * or one ETag, such as \"3\" including the quotes");

    let mut values = headers.get_all(IF_MATCH).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(invalid());
    }

    let text = value.to_str().unwrap_or_default().trim();
    if text == "*" {
        return Ok(None);
    }

    let revision = parse_etag(text).ok_or_else(invalid)?;
    Ok(Some(revision))
}

/// Parses a quoted revision. Tags are compared as text, so `"03"` and `"+3"` do not stand for revision 3.
fn parse_etag(text: &str) -> Option<u32> {
    let digits = text.strip_prefix('"')?.strip_suffix('"')?;
    let revision: u32 = digits.parse().ok()?;
    (revision.to_string() == digits).then_some(revision)
}
