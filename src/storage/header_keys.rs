//! Encrypts the secret header values of tasks and the secrets of channels, so that no log, store or snapshot has them in plain text.
//!
//! A leader seals an operation before it proposes it (`router/`), and a task is opened when it is read (`store/`). The keys are
//! not those of the cluster's secret: that is changed often and lies in the data directory by default, while a task may wait for
//! years. See doc/operate/security.md.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac::{self, HMAC_SHA256};

use xcron_core::directory::Directory;
use xcron_core::features::alerts::channel::Channel;
use xcron_core::op::Op;
use xcron_core::stored;
use xcron_core::task::{SEALED, Task};
use xcron_runtime::secret::{SecretError, derive, key_fingerprints, key_lines};
use xcron_types::cluster::KeyFingerprint;
use xcron_types::id::TaskKey;

/// These values are part of the key derivation, and must never change.
const CIPHER: &[u8] = b"task headers";
const NONCES: &[u8] = b"task header nonces";

/// The first key seals, and all of them open. Without keys, nothing is encrypted.
#[derive(Clone, Debug, Default)]
pub struct HeaderKeys(Arc<[(LessSafeKey, hmac::Key)]>, Arc<[KeyFingerprint]>);

impl HeaderKeys {
    /// Parses a file of the same form as that of the cluster's secret.
    pub fn parse(text: &str) -> Result<Self, SecretError> {
        let key = |line| {
            let cipher = UnboundKey::new(&CHACHA20_POLY1305, &derive(line, CIPHER)).expect("a key has 32 bytes");
            (
                LessSafeKey::new(cipher),
                hmac::Key::new(HMAC_SHA256, &derive(line, NONCES)),
            )
        };
        Ok(Self(
            key_lines(text)?.into_iter().map(key).collect(),
            key_fingerprints(text).into(),
        ))
    }

    /// Identifies the keys, so that nodes can compare them.
    pub fn fingerprints(&self) -> Vec<KeyFingerprint> {
        self.1.to_vec()
    }

    /// Encrypts the secret values in the task that this operation stores.
    pub fn seal(&self, op: &mut Op<'_>) {
        let Some((first, encoded)) = self.0.first().zip(op.task_mut()) else {
            return;
        };
        let mut task = stored::decode_task(encoded).expect("a release reads what it writes");
        let (key, callback) = (task.id.key().0, &mut task.definition.callback);
        if callback.headers.is_empty() {
            return;
        }
        let mut headers = std::mem::take(&mut callback.headers);
        for (_, value) in headers
            .iter_mut()
            .filter(|(name, value)| callback.is_secret(name) && !value.starts_with(SEALED))
        {
            *value = sealed(first, key, value);
        }
        callback.headers = headers;
        *encoded = stored::encode_task(&task).into();
    }

    /// Decrypts the values that one of the keys has sealed. The others stay sealed.
    pub fn open(&self, mut task: Task) -> Task {
        self.open_in_place(&mut task);
        task
    }

    pub(crate) fn open_in_place(&self, task: &mut Task) {
        for (_, value) in &mut task.definition.callback.headers {
            if let Some(plain) = value
                .strip_prefix(SEALED)
                .and_then(|sealed| self.opened(task.id.key().0, sealed))
            {
                *value = plain;
            }
        }
    }

    /// Encrypts the secrets of the channel with this key in the directory.
    pub fn seal_channel(&self, key: &str, mut channel: Channel) -> Channel {
        if let Some(first) = self.0.first() {
            for secret in channel.secrets_mut().filter(|secret| !secret.0.starts_with(SEALED)) {
                secret.0 = sealed(first, owner_of(key), &secret.0);
            }
        }
        channel
    }

    /// Decrypts the secrets that one of the keys has sealed. The others stay sealed.
    pub fn open_channel(&self, key: &str, mut channel: Channel) -> Channel {
        for secret in channel.secrets_mut() {
            let sealed = secret.0.strip_prefix(SEALED);
            if let Some(plain) = sealed.and_then(|sealed| self.opened(owner_of(key), sealed)) {
                secret.0 = plain;
            }
        }
        channel
    }

    /// Decrypts the secrets of all channels.
    pub fn open_directory(&self, mut directory: Directory) -> Directory {
        for (key, channel) in &mut directory.channels {
            *channel = self.open_channel(key, channel.clone());
        }
        directory
    }

    fn opened(&self, owner: [u8; 16], sealed: &str) -> Option<String> {
        let bytes = STANDARD_NO_PAD.decode(sealed).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk()?;
        self.0.iter().find_map(|(cipher, _)| {
            let mut bytes = sealed.to_vec();
            let plain = cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(owner), &mut bytes);
            String::from_utf8(plain.ok()?.to_vec()).ok()
        })
    }
}

/// Binds a channel's secrets to it, as a task's key does. No id of a task has a space.
fn owner_of(channel_key: &str) -> [u8; 16] {
    TaskKey::of(format!("channel {channel_key}").as_bytes()).0
}

fn sealed((cipher, nonces): &(LessSafeKey, hmac::Key), owner: [u8; 16], value: &str) -> String {
    // A synthetic nonce, as in RFC 5297: it repeats only with the same value of the same owner.
    let digest = hmac::sign(nonces, &[&owner, value.as_bytes()].concat());
    let nonce: [u8; NONCE_LEN] = *digest.as_ref().first_chunk().expect("a digest is longer");
    let mut bytes = value.as_bytes().to_vec();
    let sealed = cipher.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(owner), &mut bytes);
    sealed.expect("a secret is short");
    format!(
        "{SEALED}{}",
        STANDARD_NO_PAD.encode([&nonce, bytes.as_slice()].concat())
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_core::op::Create;
    use xcron_core::target::Target;
    use xcron_core::task::testing::{once, task};
    use xcron_types::id::TaskId;

    #[test]
    fn a_sealed_value_is_frozen_and_opens_only_with_its_key_in_its_task() {
        let keys = |text| HeaderKeys::parse(text).expect("valid");
        let mut plain = task("t", once(1, "http://h/"));
        plain.definition.callback.headers = vec![("accept".into(), "a".into()), ("x-api-key".into(), "v".into())];
        let task = stored::encode_task(&plain).into();
        let mut op = Op::Create(Create {
            key: plain.id.key(),
            task,
            due_ms: 1,
            target: Target::default(),
            stamp: None,
        });
        keys("the old key of them").seal(&mut op);
        let sealed = stored::decode_task(op.task().expect("a create")).expect("valid");
        let headers = &sealed.definition.callback.headers;
        assert_eq!(
            [&headers[0].1, &headers[1].1],
            ["a", "\u{1}YLnJngJScXbpGbkzXQvh/bCoiE7ZRTa4/7ymbgc"]
        );
        assert_eq!(
            keys("the new key of them\nthe old key of them").open(sealed.clone()),
            plain
        );
        assert_eq!(keys("the new key of them").open(sealed.clone()), sealed);
        let moved = Task {
            id: TaskId::parse("other").expect("valid"),
            ..sealed
        };
        assert!(keys("the old key of them").open(moved).definition.callback.has_sealed());
    }
}
