//! Reads or creates the file of the cluster's secret.

use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::config::Config;
use crate::node::certificate::CertificateFiles;
use crate::node::error::BootstrapError;
use crate::node::world::{Basics, World};
use xcron_cluster::gossip::Membership;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::secret::{BOM_WARNING, ClusterSecret, PEM_REFUSAL, has_public_key, key_lines, read_key_file};
use xcron_storage::header_keys::HeaderKeys;
use xcron_storage::identity::{DataDirectory, SECRET_FILE};

/// Why a new secret is not taken over.
const UNKNOWN_KEYS: &str = "it contains none of the keys in use, so the nodes would lose contact. Add the new key on its own line, and \
     remove the old one once every node has the new one";

const MARK_REFUSAL: &str = "a key has an invisible mark, such as a byte order mark (BOM), so a copy without it would be another key. \
     Replace the file's text with the output of 'xcron key generate', saved as UTF-8 without a BOM";

const READABLE_BY_ALL: u32 = 0o004;

/// The secret of a node that has opened its world. A world with neither a secret nor peers gets one for this run.
pub(super) fn in_use<P>(basics: &Basics, world: &World<P>) -> ClusterSecret {
    let known = basics.secret.get().or(world.peers.as_ref().map(|peers| &peers.secret));
    (known.cloned()).unwrap_or_else(|| ClusterSecret::generate(basics.entropy.as_ref()).1)
}

/// Reads the secret from its file. A node that does not join others creates a secret if there is none.
pub(super) fn secret(
    config: &Config,
    data: &DataDirectory,
    entropy: &dyn Entropy,
) -> Result<(PathBuf, ClusterSecret), BootstrapError> {
    let is_joining = !config.join.0.is_empty();
    let is_named = config.secret_file != Path::new("");
    let path = path(config);
    match read_keys(&path) {
        Ok(text) => match ClusterSecret::parse(&text) {
            Ok(secret) => Ok((path, secret)),
            Err(error) => Err(BootstrapError::Secret { path, error }),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound && !is_named => {
            if is_joining {
                return Err(BootstrapError::NoSecret { path });
            }
            if data.stored().is_ok_and(|identity| identity.is_some()) {
                tracing::warn!(
                    path = %path.display(),
                    "the cluster secret file was missing; generated a new one. Receivers will reject signed callbacks \
                     until they have the new secrets ('xcron secret NAME')"
                );
            }
            let (text, secret) = ClusterSecret::generate(entropy);
            write_private(&path, &text).map_err(|error| BootstrapError::SecretFile {
                path: path.clone(),
                what: "cannot be written",
                error,
            })?;
            Ok((path, secret))
        }
        Err(error) => Err(BootstrapError::SecretFile {
            path,
            what: "cannot be read",
            error,
        }),
    }
}

/// Reads the keys for the headers of tasks, if a file is named.
pub(super) fn header_keys(config: &Config) -> Result<HeaderKeys, BootstrapError> {
    let path = &config.header_key_file;
    if path == Path::new("") {
        return Ok(HeaderKeys::default());
    }
    let refused = |what: String| BootstrapError::HeaderKeys {
        path: path.clone(),
        what,
    };
    let text = read_keys(path).map_err(|error| refused(error.to_string()))?;
    HeaderKeys::parse(&text).map_err(|error| refused(error.to_string()))
}

/// Reads the secret, the keys and the certificate as a start would, but makes none. For `xcron doctor`.
pub fn check_files(config: &Config, now_ms: u64) -> Result<(), String> {
    header_keys(config).map_err(|error| error.to_string())?;
    let path = path(config);
    if config.secret_file != Path::new("") || !config.join.0.is_empty() || path.exists() {
        let text = read_keys(&path).map_err(|error| error.to_string());
        let secret = text.and_then(|text| ClusterSecret::parse(&text).map_err(|error| error.to_string()));
        secret.map_err(|why| format!("secret_file {}: {why}", path.display()))?;
    }
    if config.tls_cert_file != Path::new("") {
        let files =
            CertificateFiles::load(&config.tls_cert_file, &config.tls_key_file).map_err(|error| error.to_string())?;
        if files.expiry_secs().is_some_and(|secs| secs < now_ms / 1_000) {
            return Err(format!("{} has expired: renew it", config.tls_cert_file.display()));
        }
    }
    Ok(())
}

/// The node's key files that contain a public key.
pub fn public_key_files(config: &Config) -> Vec<PathBuf> {
    key_files_where(config, has_public_key)
}

/// The node's key files whose text passes `test`.
fn key_files_where(config: &Config, test: fn(&str) -> bool) -> Vec<PathBuf> {
    // A pipe can be read only once, so it is left for the node to read. The health report still covers its public keys.
    let files = [path(config), config.header_key_file.clone()]
        .into_iter()
        .filter(|path| path.is_file());
    files
        .filter(|path| read_key_file(path).is_ok_and(|(text, _)| test(&text)))
        .collect()
}

/// Whether a key contains a byte order mark or a character without width, which a copy of the key would lose.
fn has_invisible_mark(text: &str) -> bool {
    let is_mark = |letter| matches!(letter, '\u{feff}' | '\u{200b}'..='\u{200f}' | '\u{2060}');
    key_lines(text).is_ok_and(|keys| keys.iter().any(|key| key.contains(is_mark)))
}

/// Why this node must not initialise an empty cluster. The node may still join or restore a cluster that depends on such a key.
pub(super) fn refusal_of_new_cluster(config: &Config) -> Option<BootstrapError> {
    let (path, refusal) = match public_key_files(config).into_iter().next() {
        Some(path) => (path, PEM_REFUSAL),
        None => (
            key_files_where(config, has_invisible_mark).into_iter().next()?,
            MARK_REFUSAL,
        ),
    };

    let advice = format!("{refusal}, and start the node again");
    Some(if path == config.header_key_file {
        BootstrapError::HeaderKeys { path, what: advice }
    } else {
        BootstrapError::SecretFile {
            path,
            what: "refused for a new cluster",
            error: io::Error::other(advice),
        }
    })
}

/// Warns about files with secrets that every user of the machine can read.
pub(super) fn warn_about_readable(config: &Config, secret: &Path) {
    for path in [
        secret,
        &config.header_key_file,
        &config.tls_key_file,
        &config.fire.credentials_file,
    ] {
        let mode = fs::metadata(path).map_or(0, |file| file.permissions().mode());
        if mode & READABLE_BY_ALL != 0 {
            tracing::warn!(path = %path.display(), "this file contains secrets but is world-readable: use chmod 600");
        }
    }
}

fn path(config: &Config) -> PathBuf {
    if config.secret_file == Path::new("") {
        config.data.join(SECRET_FILE)
    } else {
        config.secret_file.clone()
    }
}

/// Reads the file again, and takes over its keys. So the secret can be changed without a restart.
pub(super) fn renew(path: &Path, secret: &ClusterSecret, gossip: Option<&Membership>) -> Result<(), String> {
    // The start has warned of a BOM.
    let (text, _) = read_key_file(path).map_err(|error| error.to_string())?;
    if has_public_key(&text) && !secret.fingerprints().iter().any(|key| key.public) {
        return Err(PEM_REFUSAL.to_owned());
    }
    let found = ClusterSecret::parse(&text).map_err(|error| error.to_string())?;
    if !secret.has_key_of(&found) {
        return Err(UNKNOWN_KEYS.to_owned());
    }
    // Two keys may be too alike for gossip. Then neither part changes.
    let changed = gossip.map_or(Ok(()), |gossip| gossip.change_keys(&found.gossip_keys()));
    changed.map_err(|error| error.to_string())?;
    if secret.replace(&found) {
        tracing::info!(path = %path.display(), "the cluster secret changed; using the new keys");
    }
    Ok(())
}

fn read_keys(path: &Path) -> io::Result<String> {
    let (text, has_bom) = read_key_file(path)?;
    if has_bom {
        tracing::warn!(path = %path.display(), "{BOM_WARNING}");
    }
    if has_public_key(&text) {
        // No cluster runs on an invalid file, and an error about its lines would suggest shortening it.
        key_lines(&text).map_err(|_| io::Error::other(PEM_REFUSAL))?;
    }
    Ok(text)
}

fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}
