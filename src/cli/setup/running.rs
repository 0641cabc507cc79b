//! Asks a running cluster for its members and settings, and brings a join file up to date with them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::Context;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::installed::SETTINGS;
use crate::online::Api;
use crate::setup::join_file::{ALLOW_TARGETS, JoinFile, default_settings};
use xcron_runtime::secret::key_fingerprints;
use xcron_types::cluster::{ClusterStatus, NodeSettings, NodeStatus};

pub(super) const GET_CURRENT_FILE: &str = "run 'xcron setup --print-join-file' on any node for a current file";

pub(super) struct RunningCluster {
    /// The cluster host that responded. `api` connects to it with the operator token.
    pub host: String,
    pub api: Api,
    pub membership: ClusterStatus,
    /// Each node's settings, by node id.
    pub settings_by_node: BTreeMap<String, NodeSettings>,
}

impl RunningCluster {
    /// Asks the node on `host` for the cluster's members and their settings.
    pub(super) async fn query(file: &JoinFile, host: &str) -> anyhow::Result<Self> {
        let api = file.connect_as_operator(host)?;
        let membership = api.sdk().cluster().await?;

        let settings = api.sdk().cluster_settings().await;
        let settings =
            settings.with_context(|| CliError::new(Exit::Failed, format!("cannot read the settings from {host}")))?;

        Ok(Self {
            host: host.to_owned(),
            api,
            membership,
            settings_by_node: settings.nodes,
        })
    }

    /// Queries all hosts of the join file concurrently, and returns the cluster as one of them reports it.
    ///
    /// Returns `None` if every host is unreachable or has yet to join a cluster. Any other error is returned only if no
    /// host reports a cluster.
    pub(super) async fn find(file: &JoinFile) -> anyhow::Result<Option<Self>> {
        let mut responses: FuturesUnordered<_> = file.hosts.iter().map(|host| Self::query(file, host)).collect();
        let mut last_error = None;

        while let Some(response) = responses.next().await {
            match response {
                Ok(cluster) => return Ok(Some(cluster)),
                Err(error) => match Exit::of_error(&error) {
                    // The host is unreachable, or has yet to join a cluster.
                    Exit::Unavailable => {}
                    Exit::Unauthorised => {
                        let text = "the cluster refuses the secret in the join file";
                        last_error = Some(CliError::new(Exit::Unauthorised, text).next(GET_CURRENT_FILE).into());
                    }
                    _ => last_error = Some(error),
                },
            }
        }

        last_error.map_or(Ok(None), Err)
    }

    pub(super) fn name_of(&self, node: &NodeStatus) -> Option<&str> {
        self.membership.names.get(&node.id).map(String::as_str)
    }

    /// The host that the node has reported, or else its IP address.
    pub(super) fn host_of(&self, node: &NodeStatus) -> Option<String> {
        let reported = self
            .settings_by_node
            .get(&node.id)
            .map(|settings| settings.host.clone());
        reported.or_else(|| Some(node.peer.parse::<SocketAddr>().ok()?.ip().to_string()))
    }

    /// The nodes that count as members: not draining, and either responding or possibly still holding replicas.
    pub(super) fn members(&self) -> impl Iterator<Item = &NodeStatus> {
        self.membership
            .nodes
            .iter()
            .filter(|node| !node.draining && (node.responds || node.replicas != Some(0)))
    }

    /// Looks for a key that some node currently uses but the join file lacks, and describes it for a message.
    /// `key_file` names the keys to compare, such as [`NodeSettings::SECRET`].
    pub(super) fn describe_missing_key(&self, file: &JoinFile, key_file: &str) -> Option<String> {
        let known_fingerprints = key_fingerprints(file.key_file_text(key_file));

        for node in self.settings_by_node.values() {
            // A key file can hold several keys. The first is the current one.
            if let Some(fingerprint) = node.keys_in(key_file).first()
                && !known_fingerprints.contains(fingerprint)
            {
                return Some(format!("the key that {} has first in its {key_file}", node.host));
            }
        }
        None
    }

    /// Updates the join file with the current members' hosts, and with the most common value of each setting.
    pub(super) fn update_join_file(&self, file: &mut JoinFile) {
        let hosts: BTreeSet<_> = self.members().filter_map(|node| self.host_of(node)).collect();
        file.hosts = hosts.into_iter().collect();

        for (key, default) in default_settings() {
            if let Some(value) = self.most_common_value(&key) {
                store_setting(file, key, value, &default);
            }
        }
    }

    /// Returns the value that most nodes have for the setting `key`, and warns if the nodes disagree. `None` if no node
    /// reports the setting.
    fn most_common_value(&self, key: &str) -> Option<&str> {
        let values: Vec<_> = self
            .settings_by_node
            .values()
            .filter_map(|node| node.settings.get(key))
            .collect();
        let occurrences = |value: &String| values.iter().filter(|other| **other == value).count();
        let value = values.iter().copied().max_by_key(|value| occurrences(value))?;

        if occurrences(value) < values.len() {
            complain(&format!("warning: the nodes disagree on {key}; using {value}"));
        }
        Some(value.as_str())
    }
}

/// Stores the cluster's `value` of a setting in the join file. Both `value` and `default` are TOML text.
fn store_setting(file: &mut JoinFile, key: String, value: &str, default: &str) {
    // This setting has its own field, which holds the string without its TOML quotes.
    if key == ALLOW_TARGETS {
        value.trim_matches('"').clone_into(&mut file.allow_targets);
        return;
    }

    // The file lists only the settings that differ from their defaults.
    if value == default {
        file.settings.remove(&key);
        return;
    }

    // The API masks a secret value with `***`, which must not be stored. Keep the join file's own value, if it has one.
    let is_masked = value.contains("***");
    if is_masked {
        if !file.settings.contains_key(&key) {
            complain(&format!(
                "warning: {key} is secret and not in the join file: set it in each new {SETTINGS}"
            ));
        }
        return;
    }

    file.settings.insert(key, value.to_owned());
}
