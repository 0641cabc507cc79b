//! The response of `GET /v1/activity`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Timestamp;

/// The recent activity of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Activity {
    /// When these figures were collected.
    pub at: Timestamp,
    /// The number of `problems` in `GET /v1/cluster`.
    pub problems: usize,
    /// The number of Raft groups without a leader. Their tasks do not run, and are missing from the other figures.
    pub groups_without_leader: usize,
    /// The number of tasks with a run or a retry ahead.
    pub pending: u64,
    /// The tasks that are due within 1, 10 and 60 seconds.
    pub due: Vec<DueSoon>,
    /// The number of callbacks in flight.
    pub in_flight: u64,
    /// The number of runs that are due and waiting to start. Counts only those in memory.
    pub waiting: u64,
    /// Totals for the last minute.
    pub minute: Period,
    /// The number of attempts in the last minute, by how they ended, such as `http_200` or `timeout`.
    pub reasons: BTreeMap<String, u64>,
    /// Totals for each of the last 120 whole seconds, oldest first.
    pub seconds: Vec<Period>,
    /// Up to 50 namespaces with recent callbacks or flow limits, failing ones first.
    pub namespaces: Vec<ActiveNamespace>,
    /// The disks of the nodes that responded.
    pub nodes: Vec<NodeDisk>,
    /// Recent elections and replica moves, newest first. A node records them only while its activity is being polled.
    pub changes: Vec<ClusterChange>,
}

/// The tasks that are due within some time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DueSoon {
    /// The length of the time window, in seconds from now.
    pub within_secs: u64,
    /// The number of tasks.
    pub tasks: u64,
    /// Whether `tasks` is only a lower bound. Each node counts a few thousand tasks at most, and the tasks of a Raft
    /// group without a leader are not counted.
    pub more: bool,
}

/// Statistics for one time interval: how many first attempts ended in it, and how late they had started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Period {
    /// The start of the interval, in seconds since the Unix epoch.
    pub from_secs: u64,
    /// The number of runs.
    pub fires: u64,
    /// The median lateness (how late a run's first attempt started), overestimated by up to an eighth. Null without
    /// runs.
    pub p50_ms: Option<u64>,
    /// The 99th percentile of lateness, overestimated by up to an eighth. Null without runs.
    pub p99_ms: Option<u64>,
    /// The highest lateness. Null without runs.
    pub max_ms: Option<u64>,
}

/// The disk of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeDisk {
    /// The node's id.
    pub id: String,
    /// Free space.
    pub disk_free_bytes: u64,
    /// Used space.
    pub disk_used_bytes: u64,
    /// The duration of the latest log sync, in microseconds.
    pub sync_us: u64,
}

/// A namespace with recent callbacks or flow limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ActiveNamespace {
    /// The namespace's name.
    pub name: String,
    /// Whether the latest attempt failed in any of the namespace's flows.
    pub failing: bool,
}

/// A change in a node's liveness, leaderships or replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterChange {
    /// When the change was noticed.
    pub at: Timestamp,
    /// The node's id.
    pub node: String,
    /// The kind of change. `alive`, `lost` and `left` describe the node itself. `leads`: the node now leads `groups`.
    /// `no_leader`: it led them, and they now have no leader. `added`, `removed`: it gained or lost their replicas.
    pub change: String,
    /// The affected groups.
    pub groups: Vec<u16>,
}
