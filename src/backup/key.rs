//! Encrypts the files of a backup with ChaCha20-Poly1305: a random nonce, the ciphertext, and the tag.

use std::path::Path;

use anyhow::{Context, anyhow};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};

use crate::error::{BackupError, FailureKind, usage};
use xcron_core::backup::file::checksum;
use xcron_runtime::secret::{PEM_REFUSAL, derive, has_public_key, key_lines, read_key_file};

#[derive(Clone)]
pub struct BackupKey {
    /// A fingerprint that identifies the key in a backup's manifest.
    pub id: String,
    /// True if the key is a boilerplate line of a PEM file, such as its BEGIN line, so anybody can decrypt the backup.
    pub is_public: bool,
    cipher: LessSafeKey,
}

pub const PUBLIC_KEY_WARNING: &str = "the backup key is the first line of a PEM or SSH key file, which is public. \
    Rotate it: put the output of 'xcron key generate' on the first line of the key file";

/// The keys available for decrypting backups.
pub struct Keys {
    pub all: Vec<BackupKey>,
    /// The error to return when a backup needs a key that is not in `all`.
    missing: BackupError,
}

impl Keys {
    /// Looks up the key that a manifest names, and fails if it is missing. Returns `None` for an unencrypted backup.
    pub fn find(&self, id: Option<&String>) -> anyhow::Result<Option<BackupKey>> {
        let Some(id) = id else {
            return Ok(None);
        };

        match self.all.iter().find(|key| key.id == *id) {
            Some(key) => Ok(Some(key.clone())),
            None => Err(self.missing.clone().into()),
        }
    }
}

/// The file with the keys of a backup, one on each line. A backup without such a file is not encrypted.
#[derive(Clone, Copy)]
pub struct KeySource<'a> {
    path: Option<&'a Path>,
}

impl<'a> KeySource<'a> {
    pub fn new(path: Option<&'a Path>) -> Self {
        Self { path }
    }

    /// Reads all keys, of which the first encrypts new backups. Returns no keys without `--key-file`.
    pub fn read(&self) -> anyhow::Result<Vec<BackupKey>> {
        match self.path {
            Some(path) => read(path),
            None => Ok(Vec::new()),
        }
    }

    /// Whether the key file is a regular file. A pipe cannot be read a second time.
    pub(crate) fn is_reloadable(&self) -> bool {
        self.path.is_some_and(Path::is_file)
    }

    /// Reads the keys for decrypting a backup. An unreadable key file is reported only when a key is actually needed.
    pub fn for_reading(&self) -> Keys {
        let keys = self.read();

        // Prepare the error that `Keys::find` returns later, if a backup needs a key that is not among these.
        let missing_key_error = match (&keys, self.path) {
            (Err(error), _) => BackupError::new(FailureKind::of(error), format!("{error:#}")),
            (Ok(_), Some(path)) => BackupError::new(
                FailureKind::Usage,
                format!("{} does not contain the key of this backup", path.display()),
            ),
            (Ok(_), None) => BackupError::new(FailureKind::Usage, "this backup is encrypted: pass --key-file"),
        };

        Keys {
            all: keys.unwrap_or_default(),
            missing: missing_key_error,
        }
    }
}

pub fn pem_refusal() -> anyhow::Error {
    usage(format!("--key-file: {PEM_REFUSAL}"))
}

/// Reads the backup encryption keys from a file that has one key on each line.
///
/// A user may pass a PEM or SSH key file by mistake. Lines such as `-----BEGIN PRIVATE KEY-----` then become keys that
/// anybody can guess. Such keys are still returned, because existing backups may be encrypted with them. They have
/// `is_public` set, so that callers can refuse them or warn.
fn read(path: &Path) -> anyhow::Result<Vec<BackupKey>> {
    let name = path.display();
    let text = read_without_byte_order_mark(path).with_context(|| format!("cannot read {name}"))?;
    let is_pem_or_ssh_file = has_pem_or_ssh_boilerplate(&text);

    let lines = match key_lines(&text) {
        Ok(lines) => lines,
        // Tell the user that this is the wrong kind of file, rather than which of its lines is invalid.
        Err(_) if is_pem_or_ssh_file => return Err(usage(format!("{name}: {PEM_REFUSAL}"))),
        Err(error) => return Err(usage(format!("{name}: {error}"))),
    };

    let mut keys = Vec::new();
    for line in lines {
        // A PEM file may start with descriptive text, which is guessable too. Unlike key material, it has spaces.
        let is_description = is_pem_or_ssh_file && line.contains(' ');
        let is_guessable = has_pem_or_ssh_boilerplate(line) || is_description;
        keys.push(BackupKey::of(line, is_guessable));
    }
    Ok(keys)
}

/// Reads a key file, and removes a leading byte order mark, so that it does not become part of the first key.
fn read_without_byte_order_mark(path: &Path) -> std::io::Result<String> {
    const BYTE_ORDER_MARK: char = '\u{feff}';

    let (mut text, _) = read_key_file(path)?;
    while text.starts_with(BYTE_ORDER_MARK) {
        text.remove(0);
    }
    Ok(text)
}

/// Whether `text` has a line that is no secret, such as `-----BEGIN PRIVATE KEY-----` or an SSH public key.
fn has_pem_or_ssh_boilerplate(text: &str) -> bool {
    has_public_key(text)
}

impl BackupKey {
    fn of(line: &str, is_public: bool) -> Self {
        let key = UnboundKey::new(&CHACHA20_POLY1305, &derive(line, b"backup")).expect("the length is right");
        Self {
            id: checksum(&derive(line, b"backup id"))[..16].to_owned(),
            is_public,
            cipher: LessSafeKey::new(key),
        }
    }

    pub(crate) fn encrypt(&self, mut file: Vec<u8>) -> anyhow::Result<Vec<u8>> {
        let failed = |_| anyhow!("cannot encrypt the backup");
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).map_err(failed)?.expose();
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut file)
            .map_err(failed)?;
        Ok([&nonce[..], &file].concat())
    }

    pub(crate) fn decrypt(&self, file: &[u8]) -> Option<Vec<u8>> {
        let (nonce, ciphertext) = file.split_first_chunk()?;
        let nonce = Nonce::assume_unique_for_key(*nonce);

        let mut buffer = ciphertext.to_vec();
        let plain_length = self.cipher.open_in_place(nonce, Aad::empty(), &mut buffer).ok()?.len();
        buffer.truncate(plain_length);
        Some(buffer)
    }
}
