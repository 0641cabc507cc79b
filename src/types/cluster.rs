//! Requests and responses of `/v1/cluster`, `/v1/activity`, `/v1/clock` and `/v1/limits`, and the health of a node.

mod activity;
mod names;
mod problem;
mod settings;
mod status;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use activity::{ActiveNamespace, Activity, ClusterChange, DueSoon, NodeDisk, Period};
pub use names::{AmbiguousName, is_node_name};
pub(crate) use problem::if_understood;
pub use problem::{AffectedGroups, ClusterProblem, NodeAddress, StandDownCause};
pub use settings::{ClusterSettings, KeyFingerprint, NodeSettings};
pub use status::{ClusterStatus, DrainQuery, GroupStatus, NodeStatus, StatusQuery};

/// The response of `/healthz` and `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeHealth {
    /// `ok` from `/healthz`; `ready` or `not ready` from `/readyz`.
    pub status: String,
    /// Why the node is not ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// A newly initialized cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterFounded {
    /// The cluster's id, in hexadecimal.
    pub cluster: String,
    /// The id of the cluster's first node.
    pub node: String,
    /// The `join` addresses that did not respond. Another cluster may exist there.
    pub silent: Vec<String>,
}

/// A request to change the number of replicas of every group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct SetReplicas {
    /// The number of replicas that each group should have: 1, 3, 5 or 7. Null means the highest `replicas` setting of
    /// any node.
    // Without `deserialize_with`, serde would read a missing field as null.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schemars(required, extend("type" = ["integer", "null"]), range(min = 1, max = crate::limits::REPLICAS_MAX))]
    pub replicas: Option<u8>,
}

/// The new number of replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Replicas {
    /// The number of replicas that each group should have. Null means the highest `replicas` setting of any node.
    pub replicas: Option<u8>,
    /// A warning about the remaining fault tolerance, if the number of replicas was lowered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// A node has started to drain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct NodeDraining {
    /// Always true.
    pub draining: bool,
    /// Effects of a write that you may not expect, in sentences. Omitted if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl NodeDraining {
    /// The response to a request that has started a drain.
    pub fn new(notes: Vec<String>) -> Self {
        Self { draining: true, notes }
    }
}

/// A dead node was removed, and its replicas are being replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeRemoved {
    /// Always true.
    pub removed: bool,
    /// A warning about the remaining fault tolerance, if too few nodes are left.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The response to accepting a clock jump. The node trusts its wall clock again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClockAccepted {
    /// How far the clock jumped, in milliseconds.
    pub moved_ms: i64,
}

/// Runs are no longer on hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FiringResumed {
    /// Always false.
    pub firing_held: bool,
}

/// The query string of `POST /v1/cluster/verify`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VerifyQuery {
    /// Continue this verification instead of starting a new one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern("^[0-9a-f]{16}$"), example = &"5f1c0e7a9b3d2468")]
    pub run: Option<String>,
}

/// The results so far of one verification of all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Verification {
    /// The verification's id. Send it as `run` to poll for more results.
    pub run: String,
    /// The number of groups that are queued or being checked. The verification is finished at 0.
    pub pending: usize,
    /// The number of groups in the cluster, including the directory.
    pub groups: usize,
    /// The number of groups whose replicas are all intact and equal.
    pub intact: usize,
    /// Groups without a result: they are pending, or have no leader that can verify them.
    pub unverified: Vec<u16>,
    /// The replicas that failed verification or could not be compared.
    pub findings: Vec<ReplicaFinding>,
}

/// A replica that is not known to be intact.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaFinding {
    /// The group's number.
    pub group: u16,
    /// The id of the node that holds the replica.
    pub node: String,
    /// The verification's result for this replica.
    pub result: ReplicaResult,
    /// An explanation of the result.
    pub cause: String,
}

crate::named_enum! {
    /// The result of verifying a replica. A `damaged` replica is out of service until the leader has repaired it. If it
    /// is `disputed`, no replica is known to be correct, and nothing is changed. `unknown` means that it could not be
    /// checked or compared.
    pub enum ReplicaResult {
        Damaged = "damaged",
        Disputed = "disputed",
        #[serde(other)]
        Unknown = "unknown",
    }
}

/// The limits on requests to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RequestLimits {
    /// The rate limit per token, or per address without a token. Null means unlimited.
    pub requests_per_second: Option<u32>,
    /// The maximum size of a request body.
    pub request_bytes: usize,
    /// The maximum size of a batch sent as a JSON array. NDJSON batches have no size limit.
    pub batch_bytes: usize,
    /// The maximum size of one item in a batch.
    pub batch_item_bytes: usize,
    /// The maximum size of a callback's body.
    pub callback_body_bytes: usize,
    /// The maximum number of labels on a task.
    pub labels: usize,
    /// The maximum `page_size` of a list.
    pub page_size: usize,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_may_be_null_but_not_missing() {
        let parse = serde_json::from_str::<SetReplicas>;
        assert_eq!(parse(r#"{"replicas":null}"#).ok(), Some(SetReplicas { replicas: None }));
        assert!(parse("{}").is_err());
    }

    #[test]
    fn a_result_from_a_newer_server_is_unknown() {
        let result = serde_json::from_str::<ReplicaResult>(r#""quarantined""#);
        assert_eq!(result.ok(), Some(ReplicaResult::Unknown));
    }
}
