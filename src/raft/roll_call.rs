//! Asks the members of a group whether they are there now. Placement does so before it takes a vote or a replica away, or gives a vote.
//!
//! Gossip calls a node alive for some seconds after its death, and in a quiet group its log stays caught up.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::type_config::TypeConfigExt;

use crate::id::{NodeId, nodes_text};
use crate::raft::group::{ChangeError, Group, is_within};
use crate::raft::members::Standing;
use crate::raft::types::TypeConfig;

/// The time of three heartbeats.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Group {
    /// Succeeds when every member that seems alive and caught up has answered a request that was sent after this call.
    pub async fn call_the_roll(&self, standing: &Standing) -> Result<(), ChangeError> {
        let (began, own) = (TypeConfig::now(), *self.raft().node_id());
        let mut silent = self.members().ready(&standing.alive, own);
        silent.remove(&own);
        let sent = self.raft().trigger().heartbeat().await;
        sent.map_err(|error| ChangeError(error.to_string()))?;
        loop {
            let acked = self.raft().data_metrics().borrow_watched().heartbeat.clone();
            let acked = acked
                .into_iter()
                .flatten()
                .filter(|(_, sent)| sent.is_some_and(|sent| *sent >= began));
            silent = &silent - &acked.map(|(node, _)| node).collect::<BTreeSet<NodeId>>();
            if silent.is_empty() {
                return Ok(());
            }
            if !is_within(Some(began), ANSWER_TIMEOUT) {
                return Err(ChangeError(format!("no answer from {}", nodes_text(&silent))));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
