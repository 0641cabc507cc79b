//! Encrypts the files of a backup with ChaCha20-Poly1305: a random nonce, the ciphertext, and the tag.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};

use crate::exit::{CliError, Exit, usage};
use xcron_core::backup::file::checksum;
use xcron_runtime::secret::{PEM_REFUSAL, derive, has_public_key, key_lines, read_key_file};

#[derive(Debug, Default, clap::Args)]
pub(crate) struct KeyFile {
    /// The backup's encryption keys, one on each line; the first one encrypts
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

#[derive(Clone)]
pub(super) struct BackupKey {
    /// A fingerprint that identifies the key in a backup's manifest.
    pub id: String,
    /// True if the key is a boilerplate line of a PEM file, such as its BEGIN line, so anybody can decrypt the backup.
    pub is_public: bool,
    cipher: LessSafeKey,
}

pub(super) const PUBLIC_KEY_WARNING: &str = "the backup key is the first line of a PEM or SSH key file, which is public. \
    Rotate it: put the output of 'xcron key generate' on the first line of the key file";

/// The keys available for decrypting backups.
pub(super) struct Keys {
    pub all: Vec<BackupKey>,
    /// The error to return when a backup needs a key that is not in `all`.
    missing: CliError,
}

impl Keys {
    /// Looks up the key that a manifest names, and fails if it is missing. Returns `None` for an unencrypted backup.
    pub(super) fn find(&self, id: Option<&String>) -> anyhow::Result<Option<BackupKey>> {
        let find = |id: &String| {
            self.all
                .iter()
                .find(|key| key.id == *id)
                .cloned()
                .ok_or_else(|| self.missing.clone())
        };
        Ok(id.map(find).transpose()?)
    }
}

impl KeyFile {
    /// Reads all keys, of which the first encrypts new backups. Returns no keys without `--key-file`.
    pub(super) fn read(&self) -> anyhow::Result<Vec<BackupKey>> {
        self.key_file.as_deref().map_or(Ok(Vec::new()), read)
    }

    /// Whether the key file is a regular file. A pipe cannot be read a second time.
    pub(super) fn is_reloadable(&self) -> bool {
        self.key_file.as_deref().is_some_and(Path::is_file)
    }

    /// Reads the keys for decrypting a backup. An unreadable key file is reported only when a key is actually needed.
    pub(super) fn for_reading(&self) -> Keys {
        let read = self.read();
        let missing = match (&read, &self.key_file) {
            (Err(error), _) => CliError::new(Exit::of_error(error), format!("{error:#}")),
            (_, Some(path)) => CliError::new(
                Exit::Usage,
                format!("{} does not contain the key of this backup", path.display()),
            ),
            (_, None) => CliError::new(Exit::Usage, "this backup is encrypted: pass --key-file"),
        };
        Keys {
            all: read.unwrap_or_default(),
            missing,
        }
    }
}

pub(super) fn pem_refusal() -> anyhow::Error {
    usage(format!("--key-file: {PEM_REFUSAL}"))
}

fn read(path: &Path) -> anyhow::Result<Vec<BackupKey>> {
    let (text, _) = read_key_file(path).with_context(|| format!("cannot read {}", path.display()))?;
    let is_pem = has_public_key(&text);
    let lines = key_lines(text.trim_start_matches('\u{feff}')).map_err(|error| {
        let why = if is_pem {
            PEM_REFUSAL.to_owned()
        } else {
            error.to_string()
        };
        usage(format!("{}: {why}", path.display()))
    })?;
    // Each line of the file is a key, so flag the guessable lines of a PEM file as public. These include any
    // description above the BEGIN line, which is recognised by its spaces: generated keys have none.
    Ok(lines
        .into_iter()
        .map(|line| BackupKey::of(line, has_public_key(line) || is_pem && line.contains(' ')))
        .collect())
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

    pub(super) fn encrypt(&self, mut file: Vec<u8>) -> anyhow::Result<Vec<u8>> {
        let failed = |_| anyhow!("cannot encrypt the backup");
        let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).map_err(failed)?.expose();
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut file)
            .map_err(failed)?;
        Ok([&nonce[..], &file].concat())
    }

    pub(super) fn decrypt(&self, file: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = file.split_first_chunk()?;
        let mut rest = rest.to_vec();
        let length = self
            .cipher
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), &mut rest)
            .ok()?
            .len();
        rest.truncate(length);
        Some(rest)
    }
}
