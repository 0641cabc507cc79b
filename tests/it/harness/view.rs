//! The answer of `GET /v1/cluster`, and the check that the cluster is stable. `cluster.rs` sends the request.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::Deserialize;

/// Largest share of a node, in percent of the average. The result is rounded up.
const SHARE_PERCENT_MAX: usize = 105;

/// The cluster as one node reports it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct View {
    pub cluster: String,
    pub nodes: Vec<NodeView>,
    pub groups: Vec<GroupView>,
    pub directory: Option<GroupView>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct NodeView {
    pub id: String,
    pub api: SocketAddr,
    /// Whether the reporting node considers it alive.
    pub alive: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct GroupView {
    pub group: u16,
    pub leader: Option<String>,
    pub voters: BTreeSet<String>,
    pub learners: BTreeSet<String>,
    /// The nodes that should have a replica.
    pub planned: BTreeSet<String>,
}

impl View {
    /// The node with this API address.
    pub fn node_at(&self, api: SocketAddr) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.api == api)
    }

    pub fn ids(&self) -> BTreeSet<String> {
        self.nodes.iter().map(|node| node.id.clone()).collect()
    }

    /// Number of groups that each node leads. Nodes without a leadership are missing.
    pub fn led(&self) -> BTreeMap<&str, usize> {
        let mut led = BTreeMap::new();
        for leader in self.groups.iter().filter_map(|group| group.leader.as_deref()) {
            *led.entry(leader).or_default() += 1;
        }
        led
    }

    /// Number of replicas on each node.
    pub fn held(&self) -> BTreeMap<&str, usize> {
        let mut held = BTreeMap::new();
        for node in self.groups.iter().flat_map(|group| group.voters.union(&group.learners)) {
            *held.entry(node.as_str()).or_default() += 1;
        }
        held
    }

    /// The API address of the node that leads the most groups.
    pub fn busiest(&self) -> Option<SocketAddr> {
        let led = self.led();
        let (busiest, _) = led.into_iter().max_by_key(|(_, count)| *count)?;
        Some(self.nodes.iter().find(|node| node.id == busiest)?.api)
    }

    /// Why a cluster of exactly these nodes is not stable yet. `None` if each group has a leader and its planned replicas,
    /// and the load is even.
    pub fn unrest(&self, apis: &[SocketAddr]) -> Option<String> {
        let alive = self.nodes.iter().filter(|node| node.alive);
        let alive: BTreeSet<SocketAddr> = alive.map(|node| node.api).collect();
        if alive != apis.iter().copied().collect() {
            return Some(format!("it believes that {alive:?} live, and not {apis:?}"));
        }
        if self.groups.is_empty() {
            return Some("it shows no groups".to_owned());
        }
        for group in self.groups.iter().chain(&self.directory) {
            let held: BTreeSet<String> = group.voters.union(&group.learners).cloned().collect();
            // The largest odd number of replicas votes.
            let voting = group.planned.len().saturating_sub(1) | 1;
            if group.leader.is_none() || held != group.planned || group.voters.len() != voting {
                return Some(format!("not led, or not where it should be: {group:?}"));
            }
        }
        let copies: usize = self.groups.iter().map(|group| group.planned.len()).sum();
        let uneven = |what: &str, counts: BTreeMap<&str, usize>, total: usize| {
            let most = (total * SHARE_PERCENT_MAX).div_ceil(apis.len() * 100);
            let is_even = counts.len() == apis.len() && counts.values().all(|&count| count <= most);
            (!is_even).then(|| format!("{what}: {counts:?}, at most {most} each are even"))
        };
        let led = || uneven("led", self.led(), self.groups.len());
        // With two nodes, one votes in all groups.
        uneven("copies", self.held(), copies).or_else(|| if apis.len() == 2 { None } else { led() })
    }
}
