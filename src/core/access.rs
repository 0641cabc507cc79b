//! Who may use the API: the scopes, and tokens as the directory stores them.
//!
//! A token is a random text that only its owner has. The directory stores its SHA-256, from which nobody can compute it.
//! `server/auth/access.rs` compares it with requests.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

pub use xcron_types::tokens::Scope;

/// Every token begins with this, so that tools which search for leaked secrets can know one.
pub const TOKEN_PREFIX: &str = "xcron_";

/// The SHA-256 of a token.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenDigest([u8; 32]);

impl TokenDigest {
    pub fn of(token: &str) -> Self {
        Self(Sha256::digest(token).into())
    }
}

impl fmt::Debug for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenDigest(not shown)")
    }
}

/// A token in the directory. Its fields are frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub digest: TokenDigest,
    pub scope: Scope,
    /// The only namespace that it can use; `None`: all of them, and the cluster.
    pub namespace: Option<String>,
    /// In milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// From then on it is refused, in milliseconds since the Unix epoch.
    pub expire_ms: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_are_ordered_and_have_names() {
        assert!(Scope::ALL.is_sorted());
        for scope in Scope::ALL {
            assert_eq!(Scope::parse(scope.name()), Some(scope));
        }
        assert_eq!(Scope::parse("root"), None);
    }

    #[test]
    fn a_digest_is_never_shown() {
        let digest = TokenDigest::of("xcron_a");
        assert_eq!(digest, TokenDigest::of("xcron_a"));
        assert_ne!(digest, TokenDigest::of("xcron_b"));
        assert_eq!(format!("{digest:?}"), "TokenDigest(not shown)");
    }
}
