//! `xcron setup --print-join-file`: combines the keys on this machine with the members and settings of the running cluster.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;

use crate::complain;
use crate::exit::{CliError, Exit, usage};
use crate::installed::{SETTINGS, read_variables};
use crate::profile::{Profile, Profiles};
use crate::setup::join_file::JoinFile;
use crate::setup::node::{PROFILE_NAME, read_text};
use crate::setup::running::RunningCluster;
use crate::setup::tokens::{new_admin_token, revoke_unheld};
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_runtime::secret::read_key_file;
use xcron_server::config::{AUTHORITY_KEY_FILE, Config, load_file};
use xcron_types::cluster::NodeSettings;
use xcron_types::tokens::Scope;

/// Builds an up-to-date join file, with which another machine can join the cluster. The keys come from this node's
/// settings `directory`, and the hosts and settings come from the running cluster.
pub(super) async fn build_join_file(directory: &Path) -> anyhow::Result<JoinFile> {
    let config = load_file(&directory.join(SETTINGS)).map_err(|error| {
        usage(format!(
            "{error}; run this as root, on a node that 'xcron setup' or 'xcron join' has made"
        ))
    })?;
    let mut file = from_local_files(directory, &config)?;

    let cluster = RunningCluster::query(&file, &config.host())
        .await
        .context("cannot read the current members and settings from this node")?;
    check_keys(&file, &cluster)?;

    cluster.update_join_file(&mut file);
    file.token = find_or_create_admin_token(&file, &cluster, directory).await?;
    Ok(file)
}

/// Fills a join file with the keys and secret settings on this machine, which the API never reveals.
fn from_local_files(directory: &Path, config: &Config) -> anyhow::Result<JoinFile> {
    let settings = toml::from_str(&read_text(directory, SETTINGS)?)?;
    let mut file = JoinFile {
        port: config.listen.port(),
        // This node stands in for the first one. If `xcron join` cannot reach the cluster, it compares its `--zone`
        // with this zone.
        first_zone: config.zone.clone(),
        settings: secret_settings(&settings),
        secret: read_keys(&config.secret_file)?,
        ..JoinFile::default()
    };

    // These optional keys encrypt the secret HTTP headers of stored tasks.
    let has_header_keys = config.header_key_file != Path::new("");
    if has_header_keys {
        file.header_keys = Some(read_keys(&config.header_key_file)?);
    }
    file.authority = read_text(directory, "ca.pem")?;
    file.authority_key = read_text(directory, AUTHORITY_KEY_FILE)?;

    let backup_key_file = directory.join(NodeSettings::BACKUP_KEYS);
    if backup_key_file.try_exists()? {
        file.backup_key = Some(read_keys(&backup_key_file)?);
    }

    // This is the environment of the continuous backup service, `xcron backup follow`.
    file.backup = read_variables(&directory.join("follow.env"))?;
    // These two variables refer to this machine's node, and every other machine writes its own.
    file.backup.remove("XCRON_API");
    file.backup.remove("XCRON_CA_FILE");

    Ok(file)
}

fn read_keys(path: &Path) -> anyhow::Result<String> {
    let (text, _) = read_key_file(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text)
}

/// Fails if a node uses a key that the join file lacks, and warns of the nodes whose keys are unknown.
fn check_keys(file: &JoinFile, cluster: &RunningCluster) -> anyhow::Result<()> {
    for key_file in [
        NodeSettings::SECRET,
        NodeSettings::HEADER_KEYS,
        NodeSettings::BACKUP_KEYS,
    ] {
        if let Some(missing_key) = cluster.describe_missing_key(file, key_file) {
            let text = format!("this machine lacks {missing_key}, so a restore could fail");
            let advice = "copy the current key file to every machine";
            return Err(CliError::new(Exit::Conflict, text).next(advice).into());
        }
    }

    for node in cluster.members() {
        if !cluster.settings_by_node.contains_key(&node.id) {
            let name = cluster.name_of(node).unwrap_or(&node.id);
            complain(&format!(
                "warning: node {name} has not reported its keys; if it has newer ones, this file lacks them"
            ));
        }
    }
    Ok(())
}

/// Reads from the local settings file the secret settings whose values the API masks.
fn secret_settings(settings: &toml::Table) -> BTreeMap<String, String> {
    let mut secrets = BTreeMap::new();
    if let Some(url) = settings.get("watchdog_url") {
        secrets.insert("watchdog_url".to_owned(), url.to_string());
    }
    if let Some(proxy) = settings.get("fire").and_then(|fire| fire.get("proxy")) {
        secrets.insert("fire.proxy".to_owned(), proxy.to_string());
    }
    secrets
}

/// Returns a valid admin token from this machine's saved CLI profiles. If there is none, creates a token and saves it
/// in a new profile.
async fn find_or_create_admin_token(
    file: &JoinFile,
    cluster: &RunningCluster,
    directory: &Path,
) -> anyhow::Result<String> {
    let url = file.url(&cluster.host);
    for token in Profiles::read()?.with_api(&url).filter_map(|profile| profile.token) {
        if is_admin_token(file, &cluster.host, &token).await? {
            return Ok(token);
        }
    }

    // Add 32 random bits to the name, so that it differs from the names of earlier tokens.
    let name = format!("admin-{:08x}", SystemEntropy::default().next_u64() >> 32);
    let ca_file = directory.canonicalize()?.join("ca.pem");
    let token = new_admin_token(&cluster.api, &name).await?;

    let profile = Profile {
        api: url,
        token: Some(token.clone()),
        ca_file: Some(ca_file),
    };
    if let Err(error) = Profiles::read().and_then(|profiles| profiles.add_new(PROFILE_NAME, profile)) {
        revoke_unheld(&cluster.api, &name).await?;
        return Err(error);
    }

    complain(&format!(
        "created the token {name} for the join file, because this machine had no valid one"
    ));
    Ok(token)
}

/// Whether `token` is valid, and has the name and the rights that `xcron setup` gives its admin tokens.
async fn is_admin_token(file: &JoinFile, host: &str, token: &str) -> anyhow::Result<bool> {
    let api = file.connect(host, token.to_owned())?;
    match api.sdk().whoami().await.map_err(anyhow::Error::from) {
        Ok(owner) => Ok(owner.name.starts_with("admin") && owner.has(Scope::Admin) && owner.namespace.is_none()),
        Err(error) if Exit::of_error(&error) == Exit::Unauthorised => Ok(false),
        Err(error) => Err(error),
    }
}
