//! Signs callbacks with the secrets that are derived from the cluster's secret.

use std::cell::RefCell;
use std::collections::BTreeMap;

use crate::secret::{ClusterSecret, Key};
use xcron_types::signature::SigningSecret;

/// Most subjects whose secrets one thread keeps. With one key, each takes about half a kilobyte.
const CACHED_SUBJECTS_MAX: usize = 1_024;

/// The signing secrets that were derived from `keys`.
#[derive(Default)]
struct DerivedSecrets {
    keys: Vec<Key>,
    /// By namespace and subject, joined with a slash.
    secrets: BTreeMap<String, Vec<SigningSecret>>,
    /// The latest key of `secrets`, kept for its allocation.
    wanted: String,
}

thread_local! {
    /// The runs of a burst mostly share their secrets, and deriving those costs twice as much as a signature.
    static DERIVED: RefCell<DerivedSecrets> = RefCell::default();
}

impl ClusterSecret {
    /// Returns the value of a callback's `webhook-signature` header. It has one signature for each of the cluster's
    /// keys, so that a receiver accepts both the old and the new key during a rotation.
    ///
    /// A key does not sign directly: a signing secret is derived from it, `namespace` and `subject`, which is a name or
    /// an origin. That secret signs `id`, `timestamp` and `body`.
    pub fn sign_callback(&self, namespace: &str, subject: &str, id: &str, timestamp: &str, body: &[u8]) -> String {
        DERIVED.with_borrow_mut(|cached| {
            cached.wanted.clear();
            cached.wanted.extend([namespace, "/", subject]);

            let keys = self.keys.borrow();
            if cached.keys != keys.signing || cached.secrets.len() > CACHED_SUBJECTS_MAX {
                cached.keys.clone_from(&keys.signing);
                cached.secrets.clear();
            }
            if !cached.secrets.contains_key(&cached.wanted) {
                let secrets = keys.signing_secrets(namespace, subject);
                cached.secrets.insert(cached.wanted.clone(), secrets);
            }
            drop(keys);

            let secrets = &cached.secrets[&cached.wanted];
            let signatures = secrets.iter().map(|secret| secret.sign(id, timestamp, body));
            signatures.reduce(|all, next| all + " " + &next).unwrap_or_default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_signs_with_current_secrets(secret: &ClusterSecret, namespace: &str, name: &str) {
        let secrets = secret.signing_secrets(namespace, name);
        let expected: Vec<_> = secrets.iter().map(|secret| secret.sign("id", "1", b"{}")).collect();
        assert_eq!(
            secret.sign_callback(namespace, name, "id", "1", b"{}"),
            expected.join(" ")
        );
    }

    #[test]
    fn a_callback_is_never_signed_with_the_secret_of_the_previous_one() {
        let secret = ClusterSecret::parse("the old key of the cluster").expect("valid");
        for (namespace, name) in [
            ("shop", "orders"),
            ("shop", "orders"),
            ("bank", "orders"),
            ("bank", "fees"),
        ] {
            assert_signs_with_current_secrets(&secret, namespace, name);
        }
    }

    #[test]
    fn the_cache_is_bounded() {
        let secret = ClusterSecret::parse("the old key of the cluster").expect("valid");
        for port in 0..2 * CACHED_SUBJECTS_MAX {
            secret.sign_callback("shop", &format!("http://shop:{port}"), "id", "1", b"{}");
        }
        assert!(DERIVED.with_borrow(|cached| cached.secrets.len()) <= CACHED_SUBJECTS_MAX + 1);
    }

    #[test]
    fn a_rotation_applies_to_the_next_signature() {
        let secret = ClusterSecret::parse("the old key of the cluster").expect("valid");
        assert_signs_with_current_secrets(&secret, "shop", "orders");

        let both = ClusterSecret::parse("the new key of the cluster\nthe old key of the cluster").expect("valid");
        secret.replace(&both);
        assert_signs_with_current_secrets(&secret, "shop", "orders");
    }
}
