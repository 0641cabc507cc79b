//! Public functions of earlier releases that the product no longer calls.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::net::{Offset, Peers};
use crate::raft::{ChangeError, Group, Groups, Standing, compact_followed_logs};
use xcron_types::id::NodeId;

/// Compacts the Raft logs of all groups on this node. Runs until the future is dropped, or the store fails.
pub async fn compact_logs(groups: Groups, is_short: impl Fn() -> bool + Send) {
    compact_followed_logs(groups, is_short, || None).await;
}

impl Peers {
    /// The clock offsets of all peers that have answered recently.
    pub fn offsets(&self) -> BTreeMap<NodeId, Offset> {
        self.offsets_since(Duration::ZERO)
    }
}

impl Group {
    /// An alias of [`Self::probe_members`], kept because release 0.1.0 used this name.
    pub async fn call_the_roll(&self, standing: &Standing) -> Result<(), ChangeError> {
        self.probe_members(standing).await
    }
}
