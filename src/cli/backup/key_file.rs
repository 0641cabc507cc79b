//! The flags that name the keys of an encrypted backup.

use std::path::{Path, PathBuf};

use crate::exit::{CliError, Exit};
use xcron_backup::key::KeySource;
use xcron_backup::location::is_in_s3;

/// Stands for `--key-file` where a backup is written, so that a service's environment can set it.
pub(crate) const KEY_FILE_VARIABLE: &str = "XCRON_BACKUP_KEY_FILE";
/// In the place of a file or a location, this is the choice to do without.
pub(crate) const NONE: &str = "none";

/// The keys with which a backup is read.
#[derive(Debug, Default, clap::Args)]
pub(crate) struct KeyFile {
    /// The backup's encryption keys, one on each line; the first one encrypts
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl KeyFile {
    pub(super) fn source(&self) -> KeySource<'_> {
        KeySource::new(self.key_file.as_deref())
    }
}

/// The keys with which a backup is written.
#[derive(Debug, clap::Args)]
pub(super) struct KeyChoice {
    /// The backup's encryption keys, one on each line, of which the first encrypts; or 'none'. Required for S3
    #[arg(long, value_name = "FILE", env = KEY_FILE_VARIABLE, hide_env_values = true)]
    key_file: Option<PathBuf>,
}

impl KeyChoice {
    pub(super) fn source_for(&self, location: &str) -> anyhow::Result<KeySource<'_>> {
        let flag = format!("--key-file (or {KEY_FILE_VARIABLE})");
        Ok(KeySource::new(chosen_key_file(
            self.key_file.as_deref(),
            location,
            &flag,
        )?))
    }
}

/// Returns the file with the key of a backup to `location`, or `None` if there is none. Fails if the backup would leave
/// the machine, and the operator has made no choice. `flag` is how the error names the option.
pub(crate) fn chosen_key_file<'p>(
    given: Option<&'p Path>,
    location: &str,
    flag: &str,
) -> anyhow::Result<Option<&'p Path>> {
    if given.is_none() && is_in_s3(location) {
        let problem = "a backup contains secrets, so one in S3 needs a key; nothing was saved";
        let advice = format!(
            "save the output of 'xcron key generate' in a file, keep a copy elsewhere, and name the file in {flag}. \
             The value '{NONE}' uploads the backup unencrypted"
        );
        return Err(CliError::new(Exit::Usage, problem).next(advice).into());
    }
    Ok(given.filter(|path| path.as_os_str() != NONE))
}
