//! The response of `GET /v1/cluster`, and what can be derived from it.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::problem::{ClusterProblem, if_understood};

/// The query string of `GET /v1/cluster`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StatusQuery {
    /// Accept a status that is up to about a second old. Use it for polling: its cost does not grow with the number of clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = true)]
    pub cached: Option<bool>,
}

/// The query string of a drain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct DrainQuery {
    /// Drain the node although too few nodes are left for its replicas. Defaults to `false`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(example = false)]
    pub allow_fewer_replicas: Option<bool>,
}

/// The status of a cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// The cluster's problems, most severe first. Empty if the cluster is healthy.
    #[serde(default)]
    pub problems: Vec<String>,
    /// The number of replicas that every group should have.
    pub copies_wanted: usize,
    /// The nodes discovered through gossip.
    pub nodes: Vec<NodeStatus>,
    /// The groups that hold tasks.
    pub groups: Vec<GroupStatus>,
    /// The group that holds tokens, flows and quotas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub directory: Option<GroupStatus>,
    /// The name of each node that has one, by node id. A node that was replaced has the same name as its successor.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub names: BTreeMap<String, String>,
    /// The code and the values of each entry of `problems`, in the same order.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "if_understood")]
    pub(super) problem_details: Vec<ClusterProblem>,
}

/// The status of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the JSON")]
pub struct NodeStatus {
    /// The node's id, in hexadecimal.
    pub id: String,
    /// The address at which clients reach the node.
    pub api: String,
    /// The address at which other nodes reach the node.
    pub peer: String,
    /// The node's failure domain, such as a rack. Empty if not set.
    pub zone: String,
    /// The xcron version that the node runs.
    pub version: String,
    /// The commit that the node's binary was built from, if known.
    #[serde(default)]
    pub commit: Option<String>,
    /// The release of the node's time zone database, such as `2026a`.
    #[serde(default)]
    pub tzdata: Option<String>,
    /// Whether gossip messages from the node are arriving.
    pub alive: bool,
    /// Whether the node is moving its replicas to other nodes.
    pub draining: bool,
    /// Whether the node has left the cluster cleanly. Such a node is not `alive`, but does not count as a problem.
    #[serde(default)]
    pub left: bool,
    /// A live node that has taken over this node's address, so that this node cannot return there.
    #[serde(default)]
    pub successor: Option<String>,
    /// The seconds since `alive` last changed, as seen by the responding node.
    #[serde(default)]
    pub since_secs: u64,
    /// The number of groups that the node leads.
    pub led: usize,
    /// The number of groups with a replica on the node, as their leaders report. Null while any group has no leader.
    pub replicas: Option<usize>,
    /// Whether the node's disk is too full to accept new tasks.
    #[serde(default)]
    pub disk_reserve: bool,
    /// How fit the node is to lead groups: `healthy`, `busy`, `returning`, `recovering`, `store_behind`,
    /// `losing_leases`, `egress_blocked`, `disk_reserve` or `stalled`.
    #[serde(default)]
    pub health: String,
    /// Whether this node responded over TCP to the node that reports the status.
    #[serde(default)]
    pub responds: bool,
    /// The live nodes that this node cannot reach over TCP.
    #[serde(default)]
    pub unreachable: Vec<String>,
    /// The offset of the node's wall clock from its peers' median, in milliseconds, as the node itself reports.
    pub clock_offset_ms: i64,
}

/// The status of one Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    /// The group's number.
    pub group: u16,
    /// The leader's id. Null during an election, or if the leader has not responded.
    pub leader: Option<String>,
    /// Set instead of `leader` if a live node claims the leadership in gossip but has not responded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gossiped_leader: Option<String>,
    /// A counter that increases each time the group gets a new leader.
    pub generation: u64,
    /// The members that vote.
    pub voters: Vec<String>,
    /// The members that receive the log but do not vote.
    pub learners: Vec<String>,
    /// The nodes that should hold the group, leader first.
    pub planned: Vec<String>,
    /// How many log entries the slowest replica is behind.
    pub lag: u64,
    /// The number of caught-up replicas on live nodes. Null if no leader has responded; the members are then unknown too.
    pub copies: Option<usize>,
}

impl NodeStatus {
    /// Whether the node is dead without having left cleanly, and still holds replicas or may do so.
    pub fn is_missing(&self) -> bool {
        !self.alive && !self.responds && !self.left && self.replicas != Some(0)
    }

    /// Whether the node can hold replicas: it runs and is not draining.
    pub fn is_eligible(&self) -> bool {
        (self.alive || self.responds) && !self.draining
    }
}

impl GroupStatus {
    /// Whether the group has no known leader: none has responded, and no node claims the leadership in gossip.
    pub fn is_leaderless(&self) -> bool {
        self.leader.is_none() && self.gossiped_leader.is_none()
    }

    /// Whether `node` is a voter or learner of this Raft group, as the group's leader reports.
    pub fn holds(&self, node: &String) -> bool {
        self.voters.contains(node) || self.learners.contains(node)
    }
}

impl ClusterStatus {
    /// Returns every Raft group: those that hold tasks, and the directory (the group that holds tokens, flows and
    /// quotas).
    pub fn all_groups(&self) -> impl Iterator<Item = &GroupStatus> {
        self.groups.iter().chain(&self.directory)
    }

    /// The number of nodes that can hold replicas.
    pub fn eligible_nodes(&self) -> usize {
        self.nodes.iter().filter(|node| node.is_eligible()).count()
    }

    /// The number of groups that have no leader, or fewer replicas or voters than the live nodes allow.
    pub fn unsettled(&self) -> usize {
        let replicas = self.eligible_nodes().min(self.copies_wanted);
        // Groups have an odd number of voters, so round down to an odd number.
        let voters = replicas.saturating_sub(1) | 1;
        let is_settled = |group: &&GroupStatus| {
            group.leader.is_some() && group.copies.is_some_and(|held| held >= replicas) && group.voters.len() >= voters
        };
        self.all_groups().filter(|group| !is_settled(group)).count()
    }

    /// Whether a broken link or a slow store keeps a running node from working.
    pub fn has_impaired_node(&self) -> bool {
        let has_silent_leader = self.all_groups().any(|group| group.gossiped_leader.is_some());
        has_silent_leader || self.nodes.iter().any(|node| self.is_impaired(node))
    }

    /// Whether a node is running but not working properly. A node that is down does not count as impaired.
    fn is_impaired(&self, node: &NodeStatus) -> bool {
        let is_gossip_arriving = node.alive;
        if !is_gossip_arriving {
            // If the node still responds over TCP, it is running and its gossip is blocked. Otherwise it is down.
            return node.responds;
        }

        let has_bad_health = matches!(
            node.health.as_str(),
            "stalled" | "store_behind" | "losing_leases" | "egress_blocked"
        );
        let cannot_reach_live_peer = self
            .nodes
            .iter()
            .any(|peer| peer.alive && node.unreachable.contains(&peer.id));
        has_bad_health || cannot_reach_live_peer
    }

    /// The ids of all nodes, including group members that gossip does not know.
    pub fn node_ids(&self) -> BTreeSet<&String> {
        let members = self
            .all_groups()
            .flat_map(|group| group.voters.iter().chain(&group.learners));
        self.nodes.iter().map(|node| &node.id).chain(members).collect()
    }

    /// Counts the Raft groups that have `node` as a member, including the directory (the group for cluster settings).
    /// `None` unless the leaders of all groups have responded.
    pub fn replicas_on(&self, node: &String) -> Option<usize> {
        let holds = |group: &GroupStatus| group.holds(node) || group.leader.as_ref() == Some(node);
        self.all_groups()
            .map(|group| group.copies.map(|_| usize::from(holds(group))))
            .sum()
    }
}
