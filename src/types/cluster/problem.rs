//! The problems of a cluster as values, so that programs can tell them apart and show them in any language.
//! `problem/text.rs` has their wording.

#[cfg(test)]
mod tests;
mod text;

use std::borrow::Cow;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};

/// A problem of the cluster. `Display` gives its English message. Nodes are named by their hexadecimal ids.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "code", rename_all = "snake_case")]
#[non_exhaustive]
pub enum ClusterProblem {
    /// Gossip of another cluster arrives from the address `from`.
    ForeignCluster { cluster: String, from: String },
    /// The replica of `group`, and `more` other replicas on the node, have failed verification.
    FaultyReplicas {
        node: String,
        group: u16,
        more: usize,
        cause: String,
        repairable: bool,
    },
    /// Groups that hold tasks have no leader. Unless `all_responded`, a silent node may still lead them.
    NoLeader {
        leaderless: usize,
        groups: usize,
        all_responded: bool,
    },
    /// Like `NoLeader`, for a token that may not see the details of the cluster.
    TasksWithoutLeader,
    /// Only the directory (the group for cluster settings) has no leader.
    NoDirectoryLeader,
    /// Groups have members that gossip does not know.
    NoContact { nodes: Vec<NodeAddress> },
    /// The node cannot connect to live peers. `starved` is an end of these links that is short of CPU time.
    LinksCut {
        node: String,
        peers: Vec<NodeAddress>,
        starved: Option<String>,
    },
    /// The node responds over TCP, but its gossip does not arrive. `starved` means that it is short of CPU time.
    GossipMissing {
        node: String,
        address: String,
        starved: bool,
    },
    /// The node leads groups according to gossip, but does not respond over TCP.
    LeaderSilent {
        node: String,
        address: String,
        starved: bool,
    },
    /// The node's store makes no progress.
    StoreStalled { node: String, starved: bool },
    /// The node's store cannot keep up with the writes.
    StoreBehind { node: String },
    /// The node gives up its leaderships.
    StandingDown { node: String, cause: StandDownCause },
    /// A node that holds replicas is dead.
    NodeDead { node: String, dead_secs: u64 },
    /// A node that holds replicas is dead, and cannot return because `successor` has its address.
    NodeReplaced { node: String, successor: String },
    /// The node is draining while another is dead.
    DrainWaiting { node: String },
    /// Groups lack replicas. `nodes_needed` more nodes must run to hold them; `stopped` has the short ids of those
    /// that could be restarted.
    TooFewReplicas {
        fewest: usize,
        wanted: usize,
        affected: AffectedGroups,
        nodes_needed: usize,
        stopped: Vec<String>,
    },
    /// Groups have enough replicas, but too few of them vote yet.
    TooFewVoters {
        fewest: usize,
        wanted: usize,
        affected: AffectedGroups,
    },
    /// The node's disk is too full to accept new tasks.
    DiskFull { node: String },
    /// The node's clock is too far from those of its peers.
    ClockSkew { node: String, offset_ms: i64 },
    /// The cluster was restored only to test a backup.
    Rehearsal,
    /// An operator has frozen the cluster.
    Frozen,
    /// No task has run since this RFC 3339 time, because runs are on hold.
    RunsOnHold { since: String },
    /// Several running nodes have the same name.
    SharedName { name: String, nodes: Vec<String> },
    /// No leader has recently confirmed the node's copy of the directory.
    StaleDirectory { node: String, age_secs: u64 },
    /// One zone holds a majority of the voters of `exposed` groups.
    ZoneMajority {
        zone: String,
        exposed: usize,
        groups: usize,
    },
    /// An outage of these zones has left too few to survive another.
    ZonesLost { zones: Vec<String> },
    /// The node has no zone, although others have one.
    ZoneMissing { node: String },
    /// The names of two zones differ only in letter case.
    ZonesAlike { zone: String, similar: String },
    /// The node lacks the disk space for its share of its zone's replicas.
    ZoneLacksSpace { node: String, missing_mib: u64 },
    /// The continuous backup has saved nothing since this RFC 3339 time.
    BackupBehind { since: String },
    /// The continuous backup reports an error.
    BackupFailing { detail: String },
    /// A problem of which only the English message is known.
    Other { message: String },
}

/// A node, and where its peers reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NodeAddress {
    /// The node's id, in hexadecimal.
    pub node: String,
    /// The node's last known peer address, if any.
    pub address: Option<String>,
}

impl NodeAddress {
    /// Pairs a node's id with its address.
    pub fn new(node: String, address: Option<String>) -> Self {
        Self { node, address }
    }
}

/// Why a node gives up its leaderships.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StandDownCause {
    /// The node's disk is much slower than those of its peers.
    Disk,
    /// The node is short of CPU time.
    Cpu,
    /// The node keeps losing contact with its followers.
    Network,
    /// The node cannot connect to a callback target that its peers reach.
    Egress,
}

/// The groups that lack replicas or voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "scope", rename_all = "snake_case")]
#[non_exhaustive]
pub enum AffectedGroups {
    /// Every group that holds tasks.
    All,
    /// `count` of the `total` groups that hold tasks.
    Part { count: usize, total: usize },
    /// Only the directory (the group for cluster settings).
    Directory,
}

// The schema is open, so that generated clients accept new codes.
impl JsonSchema for ClusterProblem {
    fn schema_name() -> Cow<'static, str> {
        "ClusterProblem".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "description": "A problem of the cluster. The other fields depend on `code`, and hold the values in its message.",
            "properties": {
                "code": {
                    "type": "string",
                    "description": "The kind of problem, such as `no_leader` or `node_dead`. More codes may be added."
                }
            },
            "required": ["code"],
            "additionalProperties": true
        })
    }
}

/// Reads a field with typed problems, and leaves it empty if a node has sent one that this crate does not
/// know. Nothing is lost, because the English messages are sent beside the field.
pub(crate) fn if_understood<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    let json = serde_json::Value::deserialize(deserializer)?;
    Ok(T::deserialize(json).unwrap_or_default())
}
