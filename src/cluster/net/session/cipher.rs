//! Noise's cipher `ChaChaPoly`, computed by ring.
//!
//! snow's default implementation spends most of its time on setup when messages are short, as those between nodes are.
//! snow can use ring itself, but that feature also brings ciphers and a random source that xcron does not need.

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use snow::types::Cipher;

/// Number of bytes that encryption adds.
pub(super) const TAG_BYTES: usize = 16;

/// snow sets the key before it uses a cipher, and its callers never repeat a nonce.
#[derive(Default)]
pub(super) struct ChaChaPoly(Option<LessSafeKey>);

impl ChaChaPoly {
    fn key(&self) -> &LessSafeKey {
        self.0.as_ref().expect("snow sets the key first")
    }
}

/// Four zero bytes and the counter in little-endian order, as section 12.3 of the Noise specification says.
fn nonce_of(counter: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[4..].copy_from_slice(&counter.to_le_bytes());
    Nonce::assume_unique_for_key(nonce)
}

impl Cipher for ChaChaPoly {
    fn name(&self) -> &'static str {
        "ChaChaPoly"
    }

    fn set(&mut self, key: &[u8; 32]) {
        let key = UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has the cipher's length");
        self.0 = Some(LessSafeKey::new(key));
    }

    fn encrypt(&self, nonce: u64, authtext: &[u8], plaintext: &[u8], out: &mut [u8]) -> usize {
        let (text, rest) = out.split_at_mut(plaintext.len());
        text.copy_from_slice(plaintext);

        let tag = self
            .key()
            .seal_in_place_separate_tag(nonce_of(nonce), Aad::from(authtext), text);
        rest[..TAG_BYTES].copy_from_slice(tag.expect("a Noise message is short enough").as_ref());
        plaintext.len() + TAG_BYTES
    }

    fn decrypt(&self, nonce: u64, authtext: &[u8], ciphertext: &[u8], out: &mut [u8]) -> Result<usize, snow::Error> {
        let (encrypted, tag) = ciphertext.split_last_chunk::<TAG_BYTES>().ok_or(snow::Error::Decrypt)?;
        let text = out.get_mut(..encrypted.len()).ok_or(snow::Error::Decrypt)?;
        text.copy_from_slice(encrypted);

        self.key()
            .open_in_place_separate_tag(nonce_of(nonce), Aad::from(authtext), Tag::from(*tag), text, 0..)
            .map_err(|_| snow::Error::Decrypt)?;
        Ok(encrypted.len())
    }
}

#[cfg(test)]
mod tests {
    use snow::params::CipherChoice;
    use snow::resolvers::{CryptoResolver, DefaultResolver};

    use super::*;

    const NONCE: u64 = 0x0102_0304_0506_0708;

    fn sealed(cipher: &mut dyn Cipher, plaintext: &[u8]) -> Vec<u8> {
        cipher.set(&[7; 32]);
        let mut out = vec![0; plaintext.len() + TAG_BYTES];
        assert_eq!(cipher.encrypt(NONCE, b"handshake", plaintext, &mut out), out.len());
        out
    }

    #[test]
    fn messages_are_those_of_the_default_cipher_of_snow() {
        let mut reference = DefaultResolver
            .resolve_cipher(&CipherChoice::ChaChaPoly)
            .expect("enabled");
        let mut own = ChaChaPoly::default();

        for length in [0, 1, 64, 65, 5_000] {
            let plaintext = vec![9; length];
            let message = sealed(reference.as_mut(), &plaintext);
            assert_eq!(sealed(&mut own, &plaintext), message);

            let mut opened = vec![0; length];
            assert_eq!(
                own.decrypt(NONCE, b"handshake", &message, &mut opened).ok(),
                Some(length)
            );
            assert_eq!(opened, plaintext);
        }
    }

    #[test]
    fn a_changed_or_shortened_message_is_refused() {
        let mut cipher = ChaChaPoly::default();
        let message = sealed(&mut cipher, b"vote");

        for index in 0..message.len() {
            let mut changed = message.clone();
            changed[index] ^= 1;
            assert!(cipher.decrypt(NONCE, b"handshake", &changed, &mut [0; 4]).is_err());
            assert!(
                cipher
                    .decrypt(NONCE, b"handshake", &message[..index], &mut [0; 4])
                    .is_err()
            );
        }
    }
}
