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
use xcron_types::cluster::{NamedStatus, NodeSettings, NodeStatus};

pub(super) const GET_CURRENT_FILE: &str = "run 'xcron setup --print-join-file' on any node for a current file";

pub(super) struct RunningCluster {
    /// The cluster host that responded. `api` connects to it with the operator token.
    pub host: String,
    pub api: Api,
    pub named: NamedStatus,
    /// Each node's settings, by node id. Empty if the host runs release 0.3.0, which does not report them.
    pub nodes: BTreeMap<String, NodeSettings>,
}

impl RunningCluster {
    pub(super) async fn at(file: &JoinFile, host: &str) -> anyhow::Result<Self> {
        let api = file.connect_as_operator(host)?;
        let named = api.sdk().cluster_with_names().await?;
        let nodes = match api.sdk().cluster_settings().await.map_err(anyhow::Error::from) {
            Err(error) if Exit::of_error(&error) == Exit::NotFound => BTreeMap::new(),
            settings => {
                settings
                    .context(CliError::new(
                        Exit::Failed,
                        format!("cannot read the settings from {host}"),
                    ))?
                    .nodes
            }
        };
        Ok(Self {
            host: host.to_owned(),
            api,
            named,
            nodes,
        })
    }

    /// Contacts all hosts of the join file concurrently, and returns one that belongs to a running cluster. `None` if
    /// all are unreachable or still waiting to join one.
    pub(super) async fn find(file: &JoinFile) -> anyhow::Result<Option<Self>> {
        let mut asked: FuturesUnordered<_> = file.hosts.iter().map(|host| Self::at(file, host)).collect();
        let (mut older, mut refusal) = (None, None);
        while let Some(response) = asked.next().await {
            match response.map_err(|error| (Exit::of_error(&error), error)) {
                Ok(cluster) if cluster.nodes.is_empty() => older = Some(cluster),
                Ok(cluster) => return Ok(Some(cluster)),
                Err((Exit::Unavailable, _)) => {}
                Err((exit @ Exit::Unauthorised, _)) => {
                    let error = CliError::new(exit, "the cluster refuses the secret in the join file");
                    refusal = Some(error.next(GET_CURRENT_FILE).into());
                }
                Err((_, error)) => refusal = Some(error),
            }
        }
        refusal.filter(|_| older.is_none()).map_or(Ok(older), Err)
    }

    pub(super) fn name_of(&self, node: &NodeStatus) -> Option<&str> {
        self.named.names.get(&node.id).map(String::as_str)
    }

    /// The host that the node has reported, or else its IP address.
    pub(super) fn host_of(&self, node: &NodeStatus) -> Option<String> {
        let reported = self.nodes.get(&node.id).map(|settings| settings.host.clone());
        reported.or_else(|| Some(node.peer.parse::<SocketAddr>().ok()?.ip().to_string()))
    }

    /// The nodes that count as members: not draining, and either responding or possibly still holding replicas.
    pub(super) fn members(&self) -> impl Iterator<Item = &NodeStatus> {
        self.named
            .status
            .nodes
            .iter()
            .filter(|node| !node.draining && (node.responds || node.replicas != Some(0)))
    }

    /// Checks whether the join file lacks a key that some node currently uses, which is the first key in that node's
    /// key file. `kind` selects the cluster secret, the header keys or the backup keys. Returns a description of the
    /// missing key for a message, or `None` if none is missing.
    pub(super) fn missing_key(&self, file: &JoinFile, kind: &str) -> Option<String> {
        let known = key_fingerprints(match kind {
            NodeSettings::SECRET => &file.secret,
            NodeSettings::HEADER_KEYS => file.header_keys.as_deref().unwrap_or_default(),
            _ => file
                .backup_key
                .as_deref()
                .unwrap_or_default()
                .trim_start_matches('\u{feff}'),
        });
        let node = self
            .nodes
            .values()
            .find(|node| node.keys_in(kind).first().is_some_and(|key| !known.contains(key)))?;
        Some(format!("the key that {} has first in its {kind}", node.host))
    }

    /// Updates the join file with the current members' hosts, and with the most common value of each setting.
    pub(super) fn update(&self, file: &mut JoinFile) {
        let hosts: BTreeSet<_> = self.members().filter_map(|node| self.host_of(node)).collect();
        file.hosts = hosts.into_iter().collect();
        for (key, default) in default_settings() {
            let values: Vec<_> = self.nodes.values().filter_map(|node| node.settings.get(&key)).collect();
            let count = |value: &String| values.iter().filter(|other| **other == value).count();
            let Some(value) = values.iter().copied().max_by_key(|value| count(value)) else {
                continue;
            };
            if count(value) < values.len() {
                complain(&format!("warning: the nodes disagree on {key}; using {value}"));
            }
            if key == ALLOW_TARGETS {
                value.trim_matches('"').clone_into(&mut file.allow_targets);
            } else if *value == default {
                file.settings.remove(&key);
            } else if !value.contains("***") {
                file.settings.insert(key, value.clone());
            } else if !file.settings.contains_key(&key) {
                complain(&format!(
                    "warning: {key} is secret and not in the join file: set it in each new {SETTINGS}"
                ));
            }
        }
    }
}
