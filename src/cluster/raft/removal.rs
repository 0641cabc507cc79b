//! Removes a replica that is no longer a member: stops it, and removes its data, its log and its received snapshots.
//!
//! `promise.rs` keeps the votes that it gave.

use std::time::Duration;

use crate::net::Service;
use crate::raft::error::StartError;
use crate::raft::groups::Groups;
use crate::raft::tombstone;
use crate::raft::wire::{self, RaftAnswer, RaftRequest};
use xcron_types::id::{GroupId, NodeId};

/// How long a leader may take to answer whether the replica is still a member.
const ASK_DEADLINE: Duration = Duration::from_secs(1);
/// How often to check whether the install of a snapshot has ended.
const INSTALL_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl Groups {
    /// Removes this node's replica of the group, if `leader` confirms that this node is no longer a member. Returns
    /// `false` if the leader does not confirm it.
    pub(crate) async fn remove_replica(&self, id: GroupId, leader: NodeId) -> Result<bool, StartError> {
        let Some(group) = self.get(id) else { return Ok(false) };
        if !self.is_removal_confirmed(id, leader).await {
            return Ok(false);
        }
        {
            let mut leaving = self.0.starting.lock().await;
            if self.get(id).is_none() || !leaving.insert(id) {
                return Ok(false);
            }
            self.0.slots.put(id, None);
        }
        group.end().await;
        // The leader may have added this node again in the meantime. The replica is stopped now and confirms no
        // entries, so the second answer stays valid until the replica is removed.
        let is_removal_confirmed = self.is_removal_confirmed(id, leader).await;
        while self.inbox().is_installing(id) {
            tokio::time::sleep(INSTALL_POLL_INTERVAL).await;
        }
        group.machine().close(&self.parts().blocking).await;
        let store = group.store().clone();
        self.parts().blocking.run(move || store.close()).await;
        let done = if is_removal_confirmed {
            self.inbox().forget(id);
            tombstone::begin(self.parts(), id, &group.with(|replica| replica.log().clone())).await
        } else {
            Ok(())
        };
        let mut leaving = self.0.starting.lock().await;
        leaving.remove(&id);
        if !is_removal_confirmed {
            self.host_now(id).await?;
        }
        if let Err(error) = &done {
            self.parts().failure.report(error.to_string());
        }
        done.map(|()| is_removal_confirmed)
    }

    async fn is_removal_confirmed(&self, id: GroupId, leader: NodeId) -> bool {
        let request = wire::encode_request(id, &RaftRequest::ConfirmRemoval);
        let call = &self.parts().call;
        let Ok(answer) = call.call(leader, Service::Raft, request, ASK_DEADLINE).await else {
            return false;
        };
        matches!(wire::decode_answer(&answer), Ok(RaftAnswer::RemovalConfirmed(true)))
    }
}
