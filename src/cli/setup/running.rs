//! Asks a running cluster for its members and settings, and brings a join file up to date with them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::complain;
use crate::exit::{CliError, Exit};
use crate::installed::SETTINGS;
use crate::online::Api;
use crate::setup::join_file::{ALLOW_TARGETS, JoinFile, default_settings};
use xcron_runtime::secret::key_fingerprints;
use xcron_types::cluster::{NamedStatus, NodeSettings, NodeStatus};

pub(super) const GET_CURRENT_FILE: &str = "run 'xcron setup --print-join-file' on any node for a current file";

pub(super) struct RunningCluster {
    /// The cluster host that responded. `api` connects to it with the operator token.
    pub host: String,
    pub api: Api,
    pub membership: NamedStatus,
    /// Each node's settings, by node id. Empty if the host runs release 0.3.0, which does not report them.
    pub settings_by_node: BTreeMap<String, NodeSettings>,
}

impl RunningCluster {
    /// Asks the node on `host` for the cluster's members and their settings.
    pub(super) async fn at(file: &JoinFile, host: &str) -> anyhow::Result<Self> {
        let api = file.connect_as_operator(host)?;
        let membership = api.sdk().cluster_with_names().await?;

        let settings_by_node = match api.sdk().cluster_settings().await.map_err(anyhow::Error::from) {
            Ok(settings) => settings.nodes,
            // Release 0.3.0 does not have this route.
            Err(error) if Exit::of_error(&error) == Exit::NotFound => BTreeMap::new(),
            Err(error) => {
                let text = format!("cannot read the settings from {host}");
                return Err(error.context(CliError::new(Exit::Failed, text)));
            }
        };

        Ok(Self {
            host: host.to_owned(),
            api,
            membership,
            settings_by_node,
        })
    }

    /// Contacts all hosts of the join file concurrently, and returns one that belongs to a running cluster. `None` if
    /// all are unreachable or still waiting to join one.
    pub(super) async fn find(file: &JoinFile) -> anyhow::Result<Option<Self>> {
        let mut responses: FuturesUnordered<_> = file.hosts.iter().map(|host| Self::at(file, host)).collect();
        let mut fallback = None;
        let mut refusal = None;

        while let Some(response) = responses.next().await {
            match response {
                Ok(cluster) if cluster.release_reports_settings() => return Ok(Some(cluster)),
                // This host runs an older release, so keep waiting for a newer one.
                Ok(cluster) => fallback = Some(cluster),
                Err(error) => match Exit::of_error(&error) {
                    Exit::Unavailable => {}
                    Exit::Unauthorised => {
                        let text = "the cluster refuses the secret in the join file";
                        refusal = Some(CliError::new(Exit::Unauthorised, text).next(GET_CURRENT_FILE).into());
                    }
                    _ => refusal = Some(error),
                },
            }
        }

        match refusal {
            Some(error) if fallback.is_none() => Err(error),
            _ => Ok(fallback),
        }
    }

    /// Whether the responding host's release is new enough to report the nodes' settings.
    pub(super) fn release_reports_settings(&self) -> bool {
        !self.settings_by_node.is_empty()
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
            .status
            .nodes
            .iter()
            .filter(|node| !node.draining && (node.responds || node.replicas != Some(0)))
    }

    /// Checks whether the join file lacks a key that some node currently uses, which is the first key in that node's
    /// key file. `kind` selects the cluster secret, the header keys or the backup keys. Returns a description of the
    /// missing key for a message, or `None` if none is missing.
    pub(super) fn missing_key(&self, file: &JoinFile, kind: &str) -> Option<String> {
        let keys = match kind {
            NodeSettings::SECRET => &file.secret,
            NodeSettings::HEADER_KEYS => file.header_keys.as_deref().unwrap_or_default(),
            _ => {
                // The backup follower ignores a byte order mark in its key file.
                let text = file.backup_key.as_deref().unwrap_or_default();
                text.trim_start_matches('\u{feff}')
            }
        };
        let known_fingerprints = key_fingerprints(keys);

        for node in self.settings_by_node.values() {
            if let Some(fingerprint) = node.keys_in(kind).first()
                && !known_fingerprints.contains(fingerprint)
            {
                return Some(format!("the key that {} has first in its {kind}", node.host));
            }
        }
        None
    }

    /// Updates the join file with the current members' hosts, and with the most common value of each setting.
    pub(super) fn update_join_file(&self, file: &mut JoinFile) {
        let hosts: BTreeSet<_> = self.members().filter_map(|node| self.host_of(node)).collect();
        file.hosts = hosts.into_iter().collect();

        for (key, default) in default_settings() {
            let values: Vec<_> = self
                .settings_by_node
                .values()
                .filter_map(|node| node.settings.get(&key))
                .collect();
            let occurrences = |value: &String| values.iter().filter(|other| **other == value).count();
            let Some(value) = values.iter().copied().max_by_key(|value| occurrences(value)) else {
                continue;
            };
            if occurrences(value) < values.len() {
                complain(&format!("warning: the nodes disagree on {key}; using {value}"));
            }

            // The API masks secret values, so the join file keeps its own copy of those.
            let is_masked = value.contains("***");
            if key == ALLOW_TARGETS {
                value.trim_matches('"').clone_into(&mut file.allow_targets);
            } else if *value == default {
                file.settings.remove(&key);
            } else if !is_masked {
                file.settings.insert(key, value.clone());
            } else if !file.settings.contains_key(&key) {
                complain(&format!(
                    "warning: {key} is secret and not in the join file: set it in each new {SETTINGS}"
                ));
            }
        }
    }
}
