//! Describes this node's settings and keys, for `xcron join` and for the comparison in the health report.

use std::path::PathBuf;

use crate::config::Config;
use xcron_runtime::secret::{ClusterSecret, key_fingerprints, read_key_file};
use xcron_storage::header_keys::HeaderKeys;
use xcron_types::cluster::NodeSettings;

pub(super) struct OwnSettings {
    /// The settings and key fingerprints that change only with a restart.
    at_startup: NodeSettings,
    secret: ClusterSecret,
    /// The path of the backup key, on a machine prepared by `xcron setup`. The node never uses that key, but reports
    /// its fingerprint because join files printed on this machine contain it.
    backup_key_file: Option<PathBuf>,
}

impl OwnSettings {
    /// Collects the settings and key fingerprints that this node reports, so that they can be compared with its peers'.
    pub(super) fn new(config: &Config, secret: ClusterSecret, header_keys: &HeaderKeys) -> Self {
        let mut at_startup = NodeSettings::default();
        at_startup.host = config.host();
        at_startup.settings = config.shared_settings();
        at_startup
            .keys
            .insert(NodeSettings::HEADER_KEYS.to_owned(), header_keys.fingerprints());

        // `xcron setup` puts the backup key next to the TLS certificate. If this machine was prepared in another way,
        // the key's location is unknown.
        let backup_key_file = if config.is_set_up() {
            Some(config.tls_cert_file.with_file_name(NodeSettings::BACKUP_KEYS))
        } else {
            None
        };

        Self {
            at_startup,
            secret,
            backup_key_file,
        }
    }

    pub(super) fn current(&self) -> NodeSettings {
        let mut settings = self.at_startup.clone();
        settings
            .keys
            .insert(NodeSettings::SECRET.to_owned(), self.secret.fingerprints());

        if let Some(Ok((text, _))) = self.backup_key_file.as_deref().map(read_key_file) {
            let keys = key_fingerprints(text.trim_start_matches('\u{feff}'));
            settings.keys.insert(NodeSettings::BACKUP_KEYS.to_owned(), keys);
        }
        settings
    }
}
