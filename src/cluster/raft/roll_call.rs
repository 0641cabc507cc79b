//! Asks the members of a group whether they are there now. Placement does so before it takes a vote or a replica away, or gives a vote.
//!
//! Gossip calls a node alive for some seconds after its death, and in a quiet group its log stays caught up.

use std::time::Duration;

use crate::raft::error::ChangeError;
use crate::raft::group::Group;
use crate::raft::members::Standing;
use crate::raft::replica::Replica;
use xcron_types::id::nodes_text;

/// The time of five heartbeats.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Group {
    /// Succeeds when every member that seems alive and caught up has answered a request that was sent after this call.
    pub(crate) async fn probe_members(&self, standing: &Standing) -> Result<(), ChangeError> {
        let began = self.parts().clock.monotonic();
        let mut silent = self.members().ready(&standing.alive, self.parts().node);
        self.with(Replica::beat_soon);
        loop {
            self.with(|replica| silent.retain(|node| !replica.has_confirmed(*node, began)));
            if silent.is_empty() {
                return Ok(());
            }
            if self.parts().clock.monotonic() >= began + ANSWER_TIMEOUT {
                return Err(ChangeError(format!("no response from {}", nodes_text(&silent))));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
