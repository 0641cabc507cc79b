//! The flag that names the keys of an encrypted backup.

use std::path::PathBuf;

use xcron_backup::key::KeySource;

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
