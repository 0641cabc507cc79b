//! Fingerprints of the cluster secret, by which a restored cluster notices that it signs with another secret than its backup.

use crate::backup::file;

/// The signing secrets of this name, in the default namespace, stand for the cluster's secret.
pub const FINGERPRINT_NAME: &str = "xcron.backup";
pub const OTHER_SECRET: &str = "The cluster secret is not that of the backup, so receivers with an old signing secret \
    refuse all callbacks. Give each receiver its new one, or restart the nodes with the old secret if it has not leaked";

/// One for each signing secret of [`FINGERPRINT_NAME`].
pub fn fingerprints(signing_secrets: &[String]) -> Vec<String> {
    signing_secrets
        .iter()
        .map(|secret| file::checksum(secret.as_bytes())[..16].to_owned())
        .collect()
}

pub fn is_other_secret(of_backup: &[String], own: &[String]) -> bool {
    !of_backup.is_empty() && !own.iter().any(|key| of_backup.contains(key))
}
