//! Why a replica did not do a call. The search for the leader continues accordingly.

use serde::{Deserialize, Serialize};

use xcron_core::intent::Rejection;
use xcron_core::quota::Exceeded;
use xcron_storage::store::StoreError;
use xcron_types::id::NodeId;

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Refusal {
    /// Not done: this node does not lead the group. Carries the leader, if it is known.
    NotLeader(Option<NodeId>),
    /// Not done: too many operations are waiting.
    Overloaded,
    /// Not done: the free space of the leader's disk is reserved for deletes and fires.
    DiskReserve,
    /// It may have been done.
    Unknown,
    /// Not done, for this reason. Another try may succeed.
    Failed(String),
    /// Not done, and no other node would do it.
    Rejected(Rejection),
    /// Not done: the namespace has or creates too many tasks.
    Quota(Exceeded),
    /// Not done: what the leader's store can take before it has merged its files is reserved for deletes and fires.
    StoreBehind,
    /// Not done: its schedule takes a long search, and the request has had its share of them.
    Searches,
    /// Not done: the cluster is frozen.
    Frozen,
}

impl Refusal {
    /// Whether another try would end in the same way.
    pub(super) fn is_final(&self) -> bool {
        match self {
            Self::Rejected(_) | Self::DiskReserve | Self::Quota(_) | Self::Searches | Self::Frozen => true,
            Self::NotLeader(_) | Self::Overloaded | Self::StoreBehind | Self::Unknown | Self::Failed(_) => false,
        }
    }
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        Self::Failed(error.to_string())
    }
}
