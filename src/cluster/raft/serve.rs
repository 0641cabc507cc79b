//! Takes the messages and requests of other nodes. Passes each to its group, and starts a replica when a leader contacts this
//! node for the first time. A request for a vote starts none, because an empty replica would vote for any candidate.
//!
//! Owns no state: `store` keeps the snapshots that are being received.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::net::Lane;
use crate::raft::error::StartError;
use crate::raft::groups::Groups;
use crate::raft::installs::Wanted;
use crate::raft::records;
use crate::raft::wire::{self, RaftAnswer, RaftRequest};
use xcron_core::stored::RecordError;
use xcron_types::id::{GroupId, NodeHex, NodeId};

impl Groups {
    /// Takes a bundle of messages from another node.
    pub fn hear(&self, from: NodeId, bundle: &[u8]) {
        if let Err(error) = self.receive(from, bundle)
            && let Some(unlogged) = self.0.log_limit.line("unreadable", self.parts().clock.monotonic())
        {
            tracing::warn!(node = %NodeHex(from), %error, unlogged, "cannot decode Raft messages from peer");
        }
    }

    fn receive(&self, from: NodeId, bundle: &[u8]) -> Result<(), RecordError> {
        let now = self.parts().clock.monotonic();
        let (mut confirmations, mut missing) = (Vec::new(), BTreeSet::new());
        for message in wire::decode_bundle(bundle)? {
            if let Some(group) = self.get(message.group) {
                confirmations.extend(group.with(|replica| replica.receive(from, message, now))?);
            } else if message.body.is_from_leader() && self.count().position(message.group).is_some() {
                missing.insert(message.group);
            }
        }
        if !confirmations.is_empty() {
            self.parts()
                .call
                .tell(from, Lane::Urgent, records::encode(&confirmations));
        }
        if !missing.is_empty() {
            self.host_soon(missing);
        }
        Ok(())
    }

    /// Starts replicas, unless too many are being started. The next heartbeat asks again.
    fn host_soon(&self, ids: BTreeSet<GroupId>) {
        let Ok(place) = self.0.hosting.clone().try_acquire_owned() else {
            return;
        };
        let groups = self.clone();
        tokio::spawn(async move {
            for id in ids {
                match groups.host(id).await {
                    Ok(_) | Err(StartError::Leaving(_)) => {}
                    Err(error) => groups.parts().failure.report(error.to_string()),
                }
            }
            drop(place);
        });
    }

    /// Answers one request from another node.
    pub async fn answer(&self, from: NodeId, request: &[u8]) -> Bytes {
        records::encode(&self.execute(from, request).await.unwrap_or_else(RaftAnswer::Failed))
    }

    async fn execute(&self, from: NodeId, request: &[u8]) -> Result<RaftAnswer, String> {
        let (id, request) = wire::decode_request(request).map_err(|error| error.to_string())?;
        let group = self
            .get(id)
            .ok_or_else(|| format!("this node has no replica of group {id}"))?;
        match request {
            RaftRequest::ConfirmRemoval => Ok(RaftAnswer::RemovalConfirmed(group.confirms_removal(from))),
            RaftRequest::Chunk(chunk) => {
                let inbox = self.inbox().clone();
                let taken = self.parts().blocking.run(move || inbox.take(id, from, &chunk)).await;
                taken.map(|()| RaftAnswer::Stored).map_err(|error| error.to_string())
            }
            RaftRequest::Install { term, last } => Ok(self.install(&group, Wanted { from, term, last }).await),
            RaftRequest::Check { after, pace } => Ok(self.begin_check(&group, after, pace)),
            RaftRequest::CheckResult { after } => self.check_result(id, after).await,
            RaftRequest::Verdict(integrity) => {
                group.set_integrity(integrity);
                Ok(RaftAnswer::Accepted)
            }
            RaftRequest::Repair => {
                group.with(|replica| replica.repair(from));
                Ok(RaftAnswer::Accepted)
            }
        }
    }
}
