//! Chooses the key with which `xcron backup follow` encrypts, and picks up a rotated key.

use crate::follow::Follower;
use crate::key::{BackupKey, KeySource, PUBLIC_KEY_WARNING, pem_refusal};
use crate::location::is_in_s3;
use crate::problems::Work;
use crate::series::Histories;

impl Follower {
    /// The key that encrypts new backups, which is the first in the key file. `None` if they are not encrypted.
    pub(super) fn encryption_key(&self) -> Option<&BackupKey> {
        self.keys.first()
    }

    /// Reads the key file again, so that a key can be rotated without a restart. If the file is unusable, reports a
    /// problem and keeps the previous keys.
    ///
    /// `is_reloadable` is false if there is no file, or if it is a pipe, which cannot be read twice.
    pub(super) fn refresh_keys(&mut self, key_file: KeySource<'_>, is_reloadable: bool) {
        let result = if is_reloadable {
            self.reload_keys(key_file)
        } else {
            Ok(())
        };

        match result {
            Ok(()) => self.report_whether_key_is_guessable(),
            Err(error) => {
                let problem = format!("the previous key stays in use: {error:#}");
                self.problems.set(Work::Key, problem);
            }
        }
    }

    /// Replaces the keys with those in the file. Fails if that would switch to a key that anybody can guess.
    fn reload_keys(&mut self, key_file: KeySource<'_>) -> anyhow::Result<()> {
        let keys = key_file.read()?;

        let new_key = keys.first();
        let changes_key = key_id(new_key) != key_id(self.encryption_key());
        if changes_key && new_key.is_some_and(is_guessable) {
            return Err(pem_refusal());
        }

        self.keys = keys;
        Ok(())
    }

    /// Reports a problem if anybody can guess the encryption key. Otherwise clears any earlier problem with the key.
    fn report_whether_key_is_guessable(&mut self) {
        if self.encryption_key().is_some_and(is_guessable) {
            self.problems.set(Work::Key, PUBLIC_KEY_WARNING.to_owned());
        } else {
            self.problems.clear(Work::Key);
        }
    }

    /// Refuses a guessable key, unless a backup in a directory uses it already: an upgrade must not stop that backup.
    pub(super) fn check_key(&self, histories: &Histories) -> anyhow::Result<()> {
        let Some(key) = self.encryption_key().filter(|key| is_guessable(key)) else {
            return Ok(());
        };

        let mut all_series = histories.values().flatten();
        let is_in_use = all_series.any(|series| key_id(series.location.key.as_ref()) == Some(&key.id));
        if is_in_use && !is_in_s3(&self.root.text) {
            Ok(())
        } else {
            Err(pem_refusal())
        }
    }
}

/// Whether the key is text that everybody knows, such as the line `-----BEGIN PRIVATE KEY-----`.
fn is_guessable(key: &BackupKey) -> bool {
    key.is_public
}

pub(super) fn key_id(key: Option<&BackupKey>) -> Option<&String> {
    key.map(|key| &key.id)
}
