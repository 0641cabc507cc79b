//! Encrypts list cursors, so that a client can neither read nor change them, and every node of the cluster can decrypt
//! them.
//!
//! The format is a 16-byte tag, the ciphertext, and a 16-byte Poly1305 tag. The first tag is an HMAC of the list's
//! identity and the position in that list, from which a single-use encryption key is derived. So no random nonce is
//! needed, and the same position always gives the same token.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};

use crate::secret::{ClusterSecret, Key};

const TAG_BYTES: usize = 16;
/// HMAC input prefix for computing the tag. It differs from `FOR_CIPHER`, to separate the two uses of the key.
const FOR_TAG: &[u8] = &[1];
const FOR_CIPHER: &[u8] = &[2];

impl ClusterSecret {
    /// Encrypts and authenticates a list cursor with the first key of the cluster secret. `list` identifies the list
    /// that the cursor belongs to, and decrypting requires the same value.
    pub fn seal_position(&self, list: &[u8], position: &[u8]) -> Vec<u8> {
        let key = self.keys.borrow().pages[0];
        let signature = sign(&key, &[FOR_TAG, &(list.len() as u64).to_be_bytes(), list, position]);
        let tag = &signature.as_ref()[..TAG_BYTES];

        let mut sealed = position.to_vec();
        cipher(&key, tag)
            .seal_in_place_append_tag(nonce(), Aad::from(list), &mut sealed)
            .expect("a position is short");
        [tag, &sealed].concat()
    }

    /// Decrypts the result of [`Self::seal_position`], trying each key. Returns `None` if it is invalid or belongs to
    /// another list.
    pub fn open_position(&self, list: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (tag, sealed) = sealed.split_at_checked(TAG_BYTES)?;
        self.keys.borrow().pages.iter().find_map(|key| {
            let mut bytes = sealed.to_vec();
            let position = cipher(key, tag).open_in_place(nonce(), Aad::from(list), &mut bytes);
            position.ok().map(|position| position.to_vec())
        })
    }
}

fn sign(key: &Key, parts: &[&[u8]]) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(HMAC_SHA256, key), &parts.concat())
}

fn cipher(key: &Key, tag: &[u8]) -> LessSafeKey {
    let key = UnboundKey::new(&CHACHA20_POLY1305, sign(key, &[FOR_CIPHER, tag]).as_ref());
    LessSafeKey::new(key.expect("HMAC-SHA256 gives a key's 32 bytes"))
}

/// Returns an all-zero nonce. This is safe because each derived key encrypts only one plaintext.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: &str = "the old key of this cluster";
    const NEW: &str = "the new key of this cluster";

    fn secret(keys: &[&str]) -> ClusterSecret {
        ClusterSecret::parse(&keys.join("\n")).expect("valid")
    }

    #[test]
    fn a_position_opens_with_any_key_of_the_cluster_and_no_other() {
        let sealed = secret(&[OLD]).seal_position(b"list", b"position");
        let open = |keys| secret(keys).open_position(b"list", &sealed);
        assert_eq!(open(&[NEW, OLD]), Some(b"position".to_vec()));
        assert_eq!(open(&[NEW]), None);
    }

    /// The format must not change, because nodes of different releases read each other's tokens. The expected bytes
    /// come from an independent implementation.
    #[test]
    fn the_bytes_are_frozen() {
        let sealed = secret(&[OLD]).seal_position(b"list", b"position");
        assert_eq!(
            sealed,
            [
                233, 239, 225, 234, 75, 243, 31, 142, 212, 200, 6, 86, 123, 137, 234, 240, 225, 212, 225, 96, 23, 4,
                96, 12, 125, 131, 127, 73, 109, 22, 97, 228, 117, 75, 127, 99, 83, 83, 206, 156
            ]
        );
    }
}
