//! How a group treats nodes that will stop soon (`departing.rs`).
//!
//! Their confirmations still count for operations that have already begun. But a new fire that needs their vote may
//! never get its outcome recorded. For example, when a cluster is stopped node by node, the last node would call
//! targets and could not record the outcomes. `cluster.rs` reports the departures, and `group.rs` asks about them.

use std::time::Duration;

use futures_util::future::join_all;

use crate::raft::group::Group;
use crate::raft::groups::Groups;
use xcron_types::id::NodeId;

impl Groups {
    /// Records that the node's `run` will stop soon. From now on nothing starts that needs its vote.
    pub(crate) fn begin_departure(&self, node: NodeId, run: u64) {
        self.0.shared.departing.begin(node, run);
    }

    /// Records that this run of the node has stopped.
    pub(crate) fn end_departure(&self, node: NodeId, run: u64) {
        self.0.shared.departing.end(node, run);
    }

    /// Whether the node will stop soon.
    pub(crate) fn is_departing(&self, node: NodeId) -> bool {
        self.0.shared.departing.nodes().contains_key(&node)
    }

    /// Waits for the fires whose outcomes need a node that will stop soon. Waits at most for `longest`.
    pub(crate) async fn settle_fires(&self, longest: Duration) {
        let stranded = self
            .iter()
            .filter(|group| group.leads().is_some() && !group.has_lasting_quorum());
        let settled = stranded.map(async |group| group.0.fires.none().await);
        // If this takes longer, a target does not answer its callback.
        drop(tokio::time::timeout(longest, join_all(settled)).await);
    }
}

impl Group {
    /// Whether this leader has a majority without the nodes that will stop soon.
    pub(super) fn has_lasting_quorum(&self) -> bool {
        let departing = self.0.shared.departing.nodes();
        if departing.is_empty() {
            return true;
        }
        self.with(|replica| {
            let stays = |node| node == self.parts().node || !departing.contains_key(&node) && replica.is_in_touch(node);
            replica.log().members.is_quorum(stays)
        })
    }
}
