//! Finds out how a worker and the cluster's nodes reach each other, so that no job depends on one node.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use url::Url;

use crate::online::Api;
use xcron_types::cluster::{ClusterSettings, NodeStatus};

/// The entry of a node's `public_url` that stands for the origins of all nodes.
const ALL_NODES: &str = "{nodes}";

/// The nodes of a cluster, as far as the current token may see them.
pub(super) struct Nodes {
    /// The URL through which the import reaches the cluster.
    api_url: Url,
    members: Vec<NodeStatus>,
    /// Empty unless the token is an admin's.
    settings: ClusterSettings,
}

impl Nodes {
    pub(super) async fn fetch(api: &Api) -> anyhow::Result<Self> {
        let client = api.auxiliary_client();
        let mut members = client.cluster().await.map_or_default(|status| status.nodes);
        members.retain(|node| !node.left && node.successor.is_none());

        let settings = if members.len() > 1 {
            client.cluster_settings().await.unwrap_or_default()
        } else {
            ClusterSettings::default()
        };
        Ok(Self {
            api_url: Url::parse(api.url())?,
            members,
            settings,
        })
    }

    /// Whether the nodes are on several machines, so that a loopback address cannot lead all of them to one worker.
    pub(super) fn are_on_several_machines(&self) -> bool {
        let addresses = self
            .members
            .iter()
            .filter_map(|node| node.peer.parse::<SocketAddr>().ok());
        let hosts: BTreeSet<_> = addresses.map(|peer| peer.ip()).filter(|ip| !ip.is_loopback()).collect();
        hosts.len() > 1
    }

    /// The origin that the import itself uses.
    pub(super) fn own_origin(&self) -> String {
        self.api_url.origin().ascii_serialization()
    }

    /// The origins to which a worker can report, beginning with [`Self::own_origin`]. `None` if those of the other
    /// nodes are unknown.
    pub(super) fn origins(&self) -> Option<Vec<String>> {
        let mut origins = vec![self.own_origin()];
        match self.members.len() {
            0 => return None,
            1 => return Some(origins),
            _ => {}
        }

        let mut others = self.public_origins();
        if others.is_empty() {
            others = self.members.iter().map(|node| self.origin_at(&node.api)).collect();
            // Through a proxy or a tunnel, the nodes' addresses may be those of other machines.
            if !others.contains(&origins[0].replace("//localhost:", "//127.0.0.1:")) {
                return None;
            }
        }

        for origin in others {
            if !origins.contains(&origin) {
                origins.push(origin);
            }
        }
        Some(origins)
    }

    /// The origins in the nodes' `public_url`. These have the host names for which the nodes' certificates are valid.
    fn public_origins(&self) -> Vec<String> {
        let lists = self
            .settings
            .nodes
            .values()
            .filter_map(|node| node.settings.get("public_url"));
        let entries: BTreeSet<&str> = lists.flat_map(|list| list.trim_matches('"').split(',')).collect();

        let mut origins = Vec::new();
        for entry in entries.into_iter().map(str::trim) {
            if entry == ALL_NODES {
                origins.extend(self.members.iter().map(|node| self.origin_by_host(node)));
            } else if let Ok(url) = Url::parse(entry) {
                origins.push(url.origin().ascii_serialization());
            }
        }
        origins
    }

    /// A node's origin with its host name. Only the IP address is known of a node that is down.
    fn origin_by_host(&self, node: &NodeStatus) -> String {
        let host = self.settings.nodes.get(&node.id).map(|settings| &settings.host);
        match (host, node.api.rsplit_once(':')) {
            (Some(host), Some((_, port))) if !host.contains(':') => self.origin_at(&format!("{host}:{port}")),
            _ => self.origin_at(&node.api),
        }
    }

    fn origin_at(&self, address: &str) -> String {
        let origin = format!("{}://{address}", self.api_url.scheme());
        // A URL omits its scheme's default port.
        Url::parse(&origin).map_or(origin, |url| url.origin().ascii_serialization())
    }
}

#[cfg(test)]
mod tests {
    use xcron_types::cluster::NodeSettings;

    use super::*;

    /// Two nodes on the machines `10.0.0.N`, with the names `nN`.
    fn nodes(api_url: &str, public_url: Option<&str>) -> Nodes {
        let mut nodes = Nodes {
            api_url: api_url.parse().expect("a URL"),
            members: Vec::new(),
            settings: ClusterSettings::default(),
        };
        for number in 1..=2 {
            nodes.members.push(NodeStatus {
                id: number.to_string(),
                api: format!("10.0.0.{number}:8000"),
                peer: format!("10.0.0.{number}:8001"),
                ..NodeStatus::default()
            });
            if let Some(list) = public_url {
                let mut settings = NodeSettings::default();
                settings.host = format!("n{number}");
                settings.settings.insert("public_url".to_owned(), format!("{list:?}"));
                nodes.settings.nodes.insert(number.to_string(), settings);
            }
        }
        nodes
    }

    #[test]
    fn a_worker_reports_to_the_public_origins() {
        let origins = nodes("https://n2:8000", Some("https://lb,{nodes}")).origins();
        assert_eq!(
            origins.expect("known"),
            ["https://n2:8000", "https://lb", "https://n1:8000"]
        );
    }

    #[test]
    fn the_addresses_of_the_nodes_count_only_if_the_import_uses_one() {
        let origins = nodes("http://10.0.0.2:8000", None).origins();
        assert_eq!(
            origins.expect("known"),
            ["http://10.0.0.2:8000", "http://10.0.0.1:8000"]
        );
        assert_eq!(nodes("https://proxy", None).origins(), None);
    }

    #[test]
    fn nodes_on_loopback_addresses_share_a_machine() {
        let mut nodes = nodes("http://localhost:8000", None);
        assert!(nodes.are_on_several_machines());

        for node in &mut nodes.members {
            node.peer = node.peer.replace("10.", "127.");
        }
        assert!(!nodes.are_on_several_machines());
    }
}
