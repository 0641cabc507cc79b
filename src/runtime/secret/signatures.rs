//! Signs callbacks with the secrets that are derived from the cluster's secret.

use std::cell::RefCell;

use crate::secret::{ClusterSecret, Key};
use xcron_types::signature::SigningSecret;

/// Signing secrets, with all inputs from which they were derived.
#[derive(Default)]
struct DerivedSecrets {
    keys: Vec<Key>,
    namespace: String,
    name: String,
    secrets: Vec<SigningSecret>,
}

thread_local! {
    /// The runs of a burst mostly share their secrets, and deriving those costs twice as much as a signature.
    static LAST_DERIVED: RefCell<DerivedSecrets> = RefCell::default();
}

impl ClusterSecret {
    /// Returns the value of a callback's `webhook-signature` header. It has one signature for each of the cluster's
    /// keys, so that a receiver accepts both the old and the new key during a rotation.
    ///
    /// A key does not sign directly: a signing secret is derived from it, `namespace` and the secret's `name`. That
    /// secret signs `id`, `timestamp` and `body`.
    pub fn sign_callback(&self, namespace: &str, name: &str, id: &str, timestamp: &str, body: &[u8]) -> String {
        LAST_DERIVED.with_borrow_mut(|cached| {
            let keys = self.keys.borrow();
            // Deriving the secrets costs more than signing, so each thread keeps those that it used last.
            let is_cached = cached.keys == keys.signing && cached.namespace == namespace && cached.name == name;
            if !is_cached {
                *cached = DerivedSecrets {
                    keys: keys.signing.clone(),
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                    secrets: keys.signing_secrets(namespace, name),
                };
            }
            drop(keys);

            let signatures = cached.secrets.iter().map(|secret| secret.sign(id, timestamp, body));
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
    fn a_rotation_applies_to_the_next_signature() {
        let secret = ClusterSecret::parse("the old key of the cluster").expect("valid");
        assert_signs_with_current_secrets(&secret, "shop", "orders");

        let both = ClusterSecret::parse("the new key of the cluster\nthe old key of the cluster").expect("valid");
        secret.replace(&both);
        assert_signs_with_current_secrets(&secret, "shop", "orders");
    }
}
