//! For receivers: checks that a callback comes from your cluster.

use std::time::{Duration, SystemTime};

use http::HeaderMap;

use crate::error::Error;
use xcron_types::signature::SigningSecret;
use xcron_types::webhook;

/// How far a callback's timestamp may be from the receiver's clock.
const TOLERANCE: Duration = Duration::from_mins(5);

/// Why a callback is not authentic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("the header {0} is missing or invalid")]
    Header(&'static str),
    #[error("no signature matches the secret")]
    Mismatch,
    /// The callback's timestamp is more than five minutes from now, so the request may be a replay.
    #[error("the timestamp is more than five minutes from now")]
    Stale,
}

/// Verifies a callback's [Standard Webhooks](https://www.standardwebhooks.com) signature, and that it was sent within five minutes of `now`.
///
/// `body` must be the bytes as received. Get the secret from [`Client::get_secret`](crate::Client::get_secret) or `xcron secret`.
pub fn verify_callback(
    secret: &SigningSecret,
    headers: &HeaderMap,
    body: &[u8],
    now: SystemTime,
) -> Result<(), SignatureError> {
    let header = |name| {
        let value = headers.get(name).and_then(|value| value.to_str().ok());
        value.ok_or(SignatureError::Header(name))
    };
    let timestamp = header(webhook::TIMESTAMP)?;
    let sent_secs: u64 = timestamp
        .parse()
        .map_err(|_| SignatureError::Header(webhook::TIMESTAMP))?;
    let id = header(webhook::ID)?;
    let signatures = header(webhook::SIGNATURE)?;

    if !secret.verify(id, timestamp, body, signatures) {
        return Err(SignatureError::Mismatch);
    }

    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    if now.abs_diff(Duration::from_secs(sent_secs)) > TOLERANCE {
        return Err(SignatureError::Stale);
    }
    Ok(())
}

/// Returns whether a verified callback is a test call, which should get 200 and start no work.
///
/// Fails if the unsigned header `xcron-test` is set but the signed id is not a test id. Such a request may be a real
/// run, so neither do its work nor respond with a success.
pub fn is_test_call(headers: &HeaderMap) -> Result<bool, Error> {
    let prefix = webhook::TEST_ID_PREFIX.as_bytes();
    let has_test_id = headers
        .get(webhook::ID)
        .is_some_and(|id| id.as_bytes().starts_with(prefix));
    if !has_test_id && headers.get(webhook::TEST).is_some_and(|value| value == "true") {
        let reason = "nothing was run: xcron-test is set, but the webhook-id is not that of a test call";
        return Err(Error::Invalid(reason.to_owned()));
    }
    Ok(has_test_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    // The signature, body and timestamp below are the example from the Standard Webhooks specification.
    const SIGNATURE: &str = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
    const BODY: &str = r#"{"test": 2432232314}"#;
    const SENT_SECS: u64 = 1_614_265_330;

    fn verify(signatures: Option<&str>, body: &str, now_secs: u64) -> Result<(), SignatureError> {
        let secret = SigningSecret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("valid");
        let mut headers = HeaderMap::new();
        headers.insert("webhook-id", "msg_p5jXN8AQM9LWM0D4loKWxJek".parse().expect("valid"));
        headers.insert("webhook-timestamp", SENT_SECS.into());
        if let Some(signatures) = signatures {
            headers.insert("webhook-signature", signatures.parse().expect("valid"));
        }
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now_secs);
        verify_callback(&secret, &headers, body.as_bytes(), now)
    }

    #[test]
    fn one_right_signature_among_several_is_enough() {
        assert_eq!(verify(Some(&format!("v1,AAAA {SIGNATURE}")), BODY, SENT_SECS), Ok(()));
    }

    #[test]
    fn a_changed_body_is_refused() {
        assert_eq!(verify(Some(SIGNATURE), "{}", SENT_SECS), Err(SignatureError::Mismatch));
    }

    #[test]
    fn a_signature_cannot_be_reused_by_moving_part_of_the_body_into_the_id() {
        let secret = SigningSecret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("valid");
        let signature = secret.sign("run1", "1000", b"note.2000.tail");
        let mut headers = HeaderMap::new();
        headers.insert("webhook-id", "run1.1000.note".parse().expect("valid"));
        headers.insert("webhook-timestamp", "2000".parse().expect("valid"));
        headers.insert("webhook-signature", signature.parse().expect("valid"));
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(2000);
        assert_eq!(
            verify_callback(&secret, &headers, b"tail", now),
            Err(SignatureError::Mismatch)
        );
    }

    #[test]
    fn an_unsigned_callback_is_refused() {
        assert_eq!(
            verify(None, BODY, SENT_SECS),
            Err(SignatureError::Header("webhook-signature"))
        );
    }

    #[test]
    fn a_timestamp_may_be_five_minutes_off_in_either_direction() {
        let results = [SENT_SECS - 301, SENT_SECS - 300, SENT_SECS + 300, SENT_SECS + 301];
        let stale = Err(SignatureError::Stale);
        assert_eq!(
            results.map(|now| verify(Some(SIGNATURE), BODY, now)),
            [stale, Ok(()), Ok(()), stale]
        );
    }
}
