//! Signatures of callbacks by the rules of Standard Webhooks (<https://www.standardwebhooks.com>): HMAC-SHA256 over id, time and
//! body.
//!
//! `secret.rs` derives the secrets, `outbound/deliver/` signs, and `xcron listen` checks.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac::{Context, HMAC_SHA256, Key};

/// Stands before every secret.
const SECRET: &str = "whsec_";
/// Stands before every signature: its kind.
const KIND: &str = "v1,";

/// The secret that a receiver needs to check signatures.
#[derive(Clone)]
pub struct SigningSecret {
    bytes: Vec<u8>,
    /// Prepared once, because that takes as long as signing a short body.
    key: Box<Key>,
}

impl PartialEq for SigningSecret {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for SigningSecret {}

impl SigningSecret {
    pub fn new(bytes: &[u8]) -> Self {
        Self {
            bytes: bytes.to_vec(),
            key: Box::new(Key::new(HMAC_SHA256, bytes)),
        }
    }

    /// Reads the text of a secret, which begins with `whsec_`.
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = STANDARD.decode(text.strip_prefix(SECRET)?).ok()?;
        (!bytes.is_empty()).then(|| Self::new(&bytes))
    }

    /// The text for receivers.
    pub fn text(&self) -> String {
        format!("{SECRET}{}", STANDARD.encode(&self.bytes))
    }

    /// Whether one of the space-separated `signatures` of the `webhook-signature` header is right. It compares in constant time.
    ///
    /// An `id` with a dot is never valid, because the signed text could then be split into another id, timestamp and body.
    pub fn verify(&self, id: &str, timestamp: &str, body: &[u8], signatures: &str) -> bool {
        if id.contains('.') {
            return false;
        }
        let message = [id.as_bytes(), b".", timestamp.as_bytes(), b".", body].concat();
        let mut tags =
            (signatures.split(' ')).filter_map(|signature| STANDARD.decode(signature.strip_prefix(KIND)?).ok());
        tags.any(|tag| ring::hmac::verify(&self.key, &message, &tag).is_ok())
    }

    /// The signature of a request with this `webhook-id`, `webhook-timestamp` and body.
    pub fn sign(&self, id: &str, timestamp: &str, body: &[u8]) -> String {
        let mut context = Context::with_key(&self.key);
        for part in [id.as_bytes(), b".", timestamp.as_bytes(), b".", body] {
            context.update(part);
        }
        [KIND, &STANDARD.encode(context.sign())].concat()
    }
}

/// The HMAC-SHA256 of a message in base64, with which chat services sign requests.
pub fn hmac_sha256_base64(key: &[u8], message: &[u8]) -> String {
    STANDARD.encode(ring::hmac::sign(&Key::new(HMAC_SHA256, key), message))
}

impl fmt::Debug for SigningSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningSecret(not shown)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_is_that_of_the_standard() {
        // The example of the specification.
        let secret = SigningSecret::parse("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("valid");
        let signature = secret.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", br#"{"test": 2432232314}"#);
        assert_eq!(signature, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
        assert_eq!(SigningSecret::parse(&secret.text()), Some(secret.clone()));
        assert_eq!(format!("{secret:?}"), "SigningSecret(not shown)");
        for wrong in ["", "whsec_", "whsec_?", "MfKQ"] {
            assert_eq!(SigningSecret::parse(wrong), None, "{wrong}");
        }
    }
}
