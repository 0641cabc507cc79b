//! `xcron setup --print-join-file`: combines the keys on this machine with the members and settings of the running cluster.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, ensure};

use crate::complain;
use crate::exit::{CliError, Exit, usage};
use crate::installed::{SETTINGS, read_variables};
use crate::profile::{Profile, Profiles};
use crate::setup::join_file::JoinFile;
use crate::setup::node::new_admin_token;
use crate::setup::running::RunningCluster;
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_runtime::secret::read_key_file;
use xcron_server::config::{AUTHORITY_KEY_FILE, load_file};
use xcron_types::cluster::NodeSettings;
use xcron_types::text_file::{self, Comments};
use xcron_types::tokens::Scope;

pub(super) async fn join_file(directory: &Path) -> anyhow::Result<JoinFile> {
    let config = load_file(&directory.join(SETTINGS)).map_err(|error| {
        usage(format!(
            "{error}; run this as root, on a node that 'xcron setup' or 'xcron join' has made"
        ))
    })?;
    let unreadable = |path: &Path| format!("cannot read {}", path.display());
    let keys = |path: &Path| {
        read_key_file(path)
            .map(|(text, _)| text)
            .with_context(|| unreadable(path))
    };
    let text = |name: &str| {
        let path = directory.join(name);
        text_file::read(&path, Comments::Trailing).with_context(|| unreadable(&path))
    };
    let backup_key = directory.join(NodeSettings::BACKUP_KEYS);
    let mut file = JoinFile {
        port: config.listen.port(),
        first_zone: config.zone.clone(),
        settings: masked_settings(&toml::from_str(&text(SETTINGS)?)?),
        secret: keys(&config.secret_file)?,
        header_keys: (config.header_key_file != Path::new(""))
            .then(|| keys(&config.header_key_file))
            .transpose()?,
        authority: text("ca.pem")?,
        authority_key: text(AUTHORITY_KEY_FILE)?,
        backup_key: backup_key.try_exists()?.then(|| keys(&backup_key)).transpose()?,
        backup: read_variables(&directory.join("follow.env"))?,
        ..JoinFile::default()
    };
    // Leave `XCRON_API` and `XCRON_CA_FILE` out of the join file, because each machine sets them for its own node.
    file.backup
        .retain(|name, _| name != "XCRON_API" && name != "XCRON_CA_FILE");
    let cluster = RunningCluster::at(&file, &config.host())
        .await
        .context("cannot read the current members and settings from this node")?;
    ensure!(
        !cluster.nodes.is_empty(),
        "this node still runs an older release: restart it first"
    );
    for kind in [
        NodeSettings::SECRET,
        NodeSettings::HEADER_KEYS,
        NodeSettings::BACKUP_KEYS,
    ] {
        if let Some(key) = cluster.missing_key(&file, kind) {
            let error = CliError::new(
                Exit::Conflict,
                format!("this machine lacks {key}, so a restore could fail"),
            );
            return Err(error.next("copy the current key file to every machine").into());
        }
    }
    for node in cluster.members().filter(|node| !cluster.nodes.contains_key(&node.id)) {
        let name = cluster.name_of(node).unwrap_or(&node.id);
        complain(&format!(
            "warning: node {name} has not reported its keys; if it has newer ones, this file lacks them"
        ));
    }
    cluster.update(&mut file);
    file.token = admin_token(&file, &cluster, directory).await?;
    Ok(file)
}

/// Reads from the local settings file the secret settings whose values the API masks.
fn masked_settings(own: &toml::Table) -> BTreeMap<String, String> {
    let proxy = own.get("fire").and_then(|fire| fire.get("proxy"));
    let values = [("watchdog_url", own.get("watchdog_url")), ("fire.proxy", proxy)].into_iter();
    values
        .filter_map(|(key, value)| Some((key.to_owned(), value?.to_string())))
        .collect()
}

/// Returns the admin token from this machine's CLI profile. If it is missing or revoked, creates a new one and saves it
/// in a profile.
async fn admin_token(file: &JoinFile, cluster: &RunningCluster, directory: &Path) -> anyhow::Result<String> {
    let api = file.url(&cluster.host);
    for token in Profiles::read()?.with_api(&api).filter_map(|profile| profile.token) {
        match file
            .connect(&cluster.host, token.clone())?
            .sdk()
            .whoami()
            .await
            .map_err(anyhow::Error::from)
        {
            Ok(owner) if owner.name.starts_with("admin") && owner.has(Scope::Admin) && owner.namespace.is_none() => {
                return Ok(token);
            }
            Err(error) if Exit::of_error(&error) != Exit::Unauthorised => return Err(error),
            _ => {}
        }
    }
    let name = format!("admin-{:08x}", SystemEntropy::default().next_u64() >> 32);
    let token = new_admin_token(&cluster.api, &name).await?;
    complain(&format!(
        "created the token {name} for the join file, because this machine had no valid one"
    ));
    let ca_file = Some(directory.canonicalize()?.join("ca.pem"));
    Profiles::read()?.add_new(
        "production",
        Profile {
            api,
            token: Some(token.clone()),
            ca_file,
        },
    )?;
    Ok(token)
}
