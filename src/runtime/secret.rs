//! The cluster secret, which only the nodes of one cluster know. Owns the format of its file and the keys derived from
//! it. The caller reads the file. `net` uses the peer keys to authenticate nodes, and gossip uses its own keys.
//!
//! A secret can have several keys, so that it can be changed without downtime: add the new key as the second line on
//! every node, then make it the first line, then remove the old key. A running node reads its file again (`node/secret.rs`).

mod checksum;
mod page_tokens;
mod public;
mod reports;
mod signatures;

use std::fmt;
use std::io;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac::{self, HMAC_SHA256};
use tokio::sync::watch;

use crate::entropy::Entropy;
use xcron_core::access::{TOKEN_PREFIX, TokenDigest};
use xcron_types::cluster::KeyFingerprint;
use xcron_types::signature::SigningSecret;
use xcron_types::text_file::{self, Comments};

pub use public::{PEM_REFUSAL, PEM_WARNING, has_public_key};

/// Minimum number of characters of a key. Shorter keys can be guessed.
const KEY_CHARACTERS_MIN: usize = 16;
/// Maximum number of keys. Every key is tried on the first message of a connection.
const KEYS_MAX: usize = 8;
/// These values are part of the key derivation. If one of them changes, nodes of different releases cannot communicate.
const SALT: &[u8] = b"xcron cluster secret 1";
const PEER: &[u8] = b"peer connections";
const GOSSIP: &[u8] = b"gossip";
const SIGNATURES: &[u8] = b"callback signatures";
const OPERATOR: &[u8] = b"operator token";
const PAGES: &[u8] = b"page tokens";
const REPORTS: &[u8] = b"job reports";
const FINGERPRINT: &[u8] = b"fingerprint";

/// A key for a cipher, derived from a line of the secret.
pub type Key = [u8; 32];

/// Why a text is not a valid cluster secret. Never contains a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// It has no key.
    #[error("the file contains no key: add a line with at least {KEY_CHARACTERS_MIN} characters")]
    Empty,
    /// A key is too short.
    #[error("line {line}: the key has {characters} characters; use at least {KEY_CHARACTERS_MIN} random characters")]
    Short {
        /// Line number, from 1.
        line: usize,
        characters: usize,
    },
    /// A key has a control character. The file is probably not a secret.
    #[error("line {line} contains a control character: the file must be text, one key per line")]
    Control {
        /// Line number, from 1.
        line: usize,
    },
    /// A key that xcron has generated was changed.
    #[error("line {line}: the key is damaged (checksum mismatch). Copy the file from another node or from a backup")]
    Damaged {
        /// Line number, from 1.
        line: usize,
    },
    /// A key is listed twice, probably by a mistake while changing the secret.
    #[error("line {line} repeats the key on line {first}: remove one of them")]
    Repeated {
        /// Line number, from 1.
        line: usize,
        first: usize,
    },
    /// There are too many keys.
    #[error("the file contains more than {KEYS_MAX} keys: remove those that are no longer in use")]
    TooMany,
}

/// Cheap handle to the keys of a cluster. All copies of it change together ([`Self::replace`]).
#[derive(Clone)]
pub struct ClusterSecret {
    keys: watch::Sender<Keys>,
    is_generated: bool,
}

/// The first key of each kind is used, and the others are accepted too.
#[derive(Clone, PartialEq, Eq)]
struct Keys {
    peer: Vec<Key>,
    gossip: Vec<Key>,
    signing: Vec<Key>,
    pages: Vec<Key>,
    reports: Vec<Key>,
    fingerprints: Vec<KeyFingerprint>,
    /// The tokens of those who know the secret, and their digests.
    operators: Vec<(String, TokenDigest)>,
}

impl Keys {
    fn signing_secrets(&self, namespace: &str, name: &str) -> Vec<SigningSecret> {
        // A namespace has no slash. `name` may be an origin, which no other name equals, because those have no slash either.
        let of = format!("{namespace}/{name}");
        let keys = self.signing.iter().map(|key| hmac::Key::new(HMAC_SHA256, key));
        keys.map(|key| SigningSecret::new(hmac::sign(&key, of.as_bytes()).as_ref()))
            .collect()
    }
}

impl ClusterSecret {
    /// Parses the text of a secret file: one key per line. Spaces around a key, empty lines, and lines that begin with
    /// `#` are ignored.
    pub fn parse(text: &str) -> Result<Self, SecretError> {
        let keys = key_lines(text)?;
        let operator = |key: &&str| {
            let token = format!("{TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode(derive(key, OPERATOR)));
            let digest = TokenDigest::of(&token);
            (token, digest)
        };
        let keys = watch::Sender::new(Keys {
            operators: keys.iter().map(operator).collect(),
            peer: keys.iter().map(|key| derive(key, PEER)).collect(),
            gossip: keys.iter().map(|key| derive(key, GOSSIP)).collect(),
            signing: keys.iter().map(|key| derive(key, SIGNATURES)).collect(),
            pages: keys.iter().map(|key| derive(key, PAGES)).collect(),
            reports: keys.iter().map(|key| derive(key, REPORTS)).collect(),
            fingerprints: key_fingerprints(text),
        });
        Ok(Self {
            keys,
            is_generated: false,
        })
    }

    /// Creates a secret with one random key. Returns the text of its file too.
    pub fn generate(entropy: &dyn Entropy) -> (String, Self) {
        let [a, b, c, d]: [u64; 4] = std::array::from_fn(|_| entropy.next_u64());
        // Without a comment, which one changed bit would turn into a key.
        let text = checksum::with_checksum(&format!("{a:016x}{b:016x}{c:016x}{d:016x}")) + "\n";
        let secret = Self::parse(&text).expect("a generated key is long enough");
        (
            text,
            Self {
                is_generated: true,
                ..secret
            },
        )
    }

    /// Whether this process has made the secret. Then no older cluster has it.
    pub fn is_generated(&self) -> bool {
        self.is_generated
    }

    /// Identifies the keys in use, so that nodes can compare them.
    pub fn fingerprints(&self) -> Vec<KeyFingerprint> {
        self.keys.borrow().fingerprints.clone()
    }

    /// Completes when `key` is not one of [`Self::peer_keys`].
    pub async fn until_removed(&self, key: Key) {
        // The sender lives as long as `self`, so waiting cannot fail.
        drop(self.keys.subscribe().wait_for(|keys| !keys.peer.contains(&key)).await);
    }

    /// The keys that authenticate peer connections. The first one is used for new connections.
    pub fn peer_keys(&self) -> Vec<Key> {
        self.keys.borrow().peer.clone()
    }

    /// The secrets that sign the callbacks of this namespace with this name or origin: one for each key, the first key's first. Nobody can
    /// compute another one, or the key, from such a secret.
    pub fn signing_secrets(&self, namespace: &str, name: &str) -> Vec<SigningSecret> {
        self.keys.borrow().signing_secrets(namespace, name)
    }

    /// The same secrets as texts for receivers.
    pub fn signing_texts(&self, namespace: &str, name: &str) -> Vec<String> {
        let secrets = self.signing_secrets(namespace, name);
        secrets.iter().map(SigningSecret::text).collect()
    }

    /// The tokens of whoever knows the secret, one for each key. They may do everything, and need no directory: with one, a cluster is
    /// founded, and the first other token is made.
    pub fn operator_tokens(&self) -> Vec<String> {
        self.keys
            .borrow()
            .operators
            .iter()
            .map(|(token, _)| token.clone())
            .collect()
    }

    /// Whether it is one of [`Self::operator_tokens`].
    pub fn is_operator(&self, token: TokenDigest) -> bool {
        self.keys.borrow().operators.iter().any(|(_, digest)| *digest == token)
    }

    /// The keys that seal gossip. The first one is used for sending.
    pub fn gossip_keys(&self) -> Vec<Key> {
        self.keys.borrow().gossip.clone()
    }

    /// Whether one of the keys is in both. Otherwise nodes with the one do not hear those with the other.
    pub fn has_key_of(&self, other: &Self) -> bool {
        let own = self.keys.borrow();
        other.keys.borrow().peer.iter().any(|key| own.peer.contains(key))
    }

    /// From now on this handle and all copies of it have the keys of `other`. `false` if they have them already.
    pub fn replace(&self, other: &Self) -> bool {
        let keys = other.keys.borrow().clone();
        self.keys.send_if_modified(|own| {
            let is_new = *own != keys;
            *own = keys;
            is_new
        })
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSecret({} keys, not shown)", self.keys.borrow().peer.len())
    }
}

/// The keys in the text of a file.
pub fn key_lines(text: &str) -> Result<Vec<&str>, SecretError> {
    let mut keys: Vec<(usize, &str)> = Vec::new();
    for (at, line) in text.lines().enumerate() {
        let (line, key) = (at + 1, line.trim());
        if key.is_empty() || key.starts_with('#') {
            continue;
        }
        if key.chars().any(char::is_control) {
            return Err(SecretError::Control { line });
        }
        if checksum::is_damaged(key) {
            return Err(SecretError::Damaged { line });
        }
        let characters = key.chars().count();
        if characters < KEY_CHARACTERS_MIN {
            return Err(SecretError::Short { line, characters });
        }
        if let Some(&(first, _)) = keys.iter().find(|(_, known)| *known == key) {
            return Err(SecretError::Repeated { line, first });
        }
        if keys.len() == KEYS_MAX {
            return Err(SecretError::TooMany);
        }
        keys.push((line, key));
    }
    if keys.is_empty() {
        return Err(SecretError::Empty);
    }
    Ok(keys.into_iter().map(|(_, key)| key).collect())
}

/// Identifies the keys in the text of a file. An invalid file has none.
pub fn key_fingerprints(text: &str) -> Vec<KeyFingerprint> {
    let of_line = |line: &str| {
        let mut fingerprint = KeyFingerprint::default();
        fingerprint.id = URL_SAFE_NO_PAD.encode(&derive(line, FINGERPRINT)[..9]);
        fingerprint.public = has_public_key(line);
        fingerprint
    };
    key_lines(text).unwrap_or_default().into_iter().map(of_line).collect()
}

/// Derives a key for one purpose, so that a leaked key of one protocol cannot be used in another.
pub fn derive(line: &str, purpose: &[u8]) -> Key {
    let mut key = Key::default();
    let purposes = [purpose];
    Salt::new(HKDF_SHA256, SALT)
        .extract(line.as_bytes())
        .expand(&purposes, HKDF_SHA256)
        .and_then(|material| material.fill(&mut key))
        .expect("HKDF-SHA256 gives keys of its digest's length");
    key
}

/// What a user must know if the byte order mark of a file is part of its first key.
pub const BOM_WARNING: &str = "this file begins with a byte order mark (BOM), which counts as part of its first key: a copy without it is \
     another secret. To get rid of it, rotate to a new key";

/// Reads a file of keys, and whether [`BOM_WARNING`] applies. A UTF-8 file that is valid with its BOM keeps it: clusters run on such keys.
pub fn read_key_file(path: &Path) -> io::Result<(String, bool)> {
    let bytes = text_file::bytes_at(path)?;
    match std::str::from_utf8(&bytes) {
        Ok(text) if key_lines(text).is_ok() => Ok((text.to_owned(), text.starts_with('\u{feff}'))),
        _ => Ok((text_file::decode(&bytes, Comments::Lines)?, false)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::SystemEntropy;

    const KEYS: [&str; KEYS_MAX + 1] = ["1", "2", "3", "4", "5", "6", "7", "8", "9"];
    const OLD: &str = "correct horse battery staple";
    const NEW: &str = "0123456789abcdef";

    fn parse(text: &str) -> ClusterSecret {
        ClusterSecret::parse(text).expect("valid")
    }

    fn refusal(text: &str) -> String {
        ClusterSecret::parse(text).expect_err("refused").to_string()
    }

    #[test]
    fn derived_keys_are_frozen() {
        let secret = parse(OLD);
        let halves = |key: Key| {
            let (high, low) = key.split_at(16);
            [high, low].map(|half| u128::from_be_bytes(half.try_into().expect("16 bytes")))
        };
        assert_eq!(halves(secret.peer_keys()[0]), PEER_HALVES);
        assert_eq!(halves(secret.gossip_keys()[0]), GOSSIP_HALVES);
    }

    // Computed with an independent implementation of RFC 5869.
    const PEER_HALVES: [u128; 2] = [
        0x8209_af65_24c8_93a7_8bb3_ccda_9689_313c,
        0xc456_a062_3026_a657_b17f_d764_8802_1696,
    ];
    const GOSSIP_HALVES: [u128; 2] = [
        0x6572_d34d_beaf_2e11_2566_4b1a_240c_3782,
        0x9c66_25ca_577a_61d3_9b4d_19ac_8536_5e08,
    ];

    #[test]
    fn signing_secrets_are_frozen_and_differ_by_key_namespace_and_name() {
        let both = parse(&format!("{OLD}\n{NEW}"));
        let of = |namespace, name| both.signing_secrets(namespace, name);
        assert_eq!(of("default", "billing")[0].text(), SIGNING);
        assert_eq!(
            of("default", "billing")[1..],
            parse(NEW).signing_secrets("default", "billing")
        );
        assert_ne!(of("default", "billing"), of("default", "other"));
        assert_ne!(of("default", "billing"), of("other", "billing"));
    }

    // Computed with an independent implementation.
    const SIGNING: &str = "whsec_Q/AnVbjxSCOR7/VHfE2HeDkhdjaGTiyI3RwogBJLPjc=";

    #[test]
    fn the_first_line_is_the_primary_key() {
        let both = parse(&format!("# keys\r\n\r\n  {NEW}  \r\n{OLD}\n\n# end"));
        assert_eq!(
            both.peer_keys(),
            [parse(NEW).peer_keys(), parse(OLD).peer_keys()].concat()
        );
        assert_eq!(
            both.gossip_keys(),
            [parse(NEW).gossip_keys(), parse(OLD).gossip_keys()].concat()
        );
        assert_ne!(both.peer_keys(), both.gossip_keys());
    }

    #[test]
    fn a_bad_file_is_refused_with_the_line_number_and_without_the_key() {
        for (text, what) in [
            (String::new(), "contains no key"),
            ("# only a comment\n\n".into(), "contains no key"),
            (format!("{OLD}\n\nshort-key\n"), "line 3: the key has 9 characters"),
            ("fifteen-letters".into(), "line 1: the key has 15"),
            (format!("{OLD}\n{NEW}\0\n"), "line 2 contains a control"),
            (
                format!("# a\n{NEW}\n{OLD}\n {NEW}\n"),
                "line 4 repeats the key on line 2",
            ),
            (KEYS.map(|n| NEW.to_owned() + n).join("\n"), "more than 8 keys"),
        ] {
            let refusal = refusal(&text);
            assert!(refusal.contains(what), "{text:?}: {refusal}");
            assert!(!refusal.contains(OLD) && !refusal.contains(NEW), "{refusal}");
        }
        // Characters are counted, not bytes: this key has 15 characters of two bytes each.
        assert!(refusal(&"ü".repeat(15)).contains("15 characters"));
        assert_eq!(parse(&"ü".repeat(16)).peer_keys().len(), 1);
    }

    #[test]
    fn a_generated_secret_can_be_read_back_and_differs_each_time() {
        let entropy = SystemEntropy::default();
        let (text, secret) = ClusterSecret::generate(&entropy);
        assert_eq!(parse(&text).peer_keys(), secret.peer_keys());
        let (_, other) = ClusterSecret::generate(&entropy);
        assert_ne!(other.peer_keys(), secret.peer_keys());
    }

    #[test]
    fn all_copies_of_a_secret_change_together() {
        let (secret, new) = (parse(OLD), parse(NEW));
        let copy = secret.clone();
        assert!(secret.replace(&new) && !secret.replace(&new));
        assert_eq!(copy.gossip_keys(), new.gossip_keys());
        assert_ne!(copy.peer_keys(), parse(OLD).peer_keys());
    }

    #[test]
    fn debug_shows_no_key() {
        assert_eq!(format!("{:?}", parse(OLD)), "ClusterSecret(1 keys, not shown)");
    }
}
