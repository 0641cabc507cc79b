//! Exchanges the counts of the quotas with the other nodes.

use std::sync::Arc;

use tokio::sync::watch;

use crate::router::call::{Router, STALE_DEADLINE};
use crate::router::quotas::{self, AskUsage, Usage};
use crate::router::wire::{GroupCall, GroupReply};
use xcron_core::directory::Directory;

impl AskUsage for Router {
    async fn ask_usage(&self, names: &[String]) -> Vec<Vec<Usage>> {
        let call = GroupCall::<xcron_core::intent::Request>::Usage(names.to_vec()).encode();
        let others = self.0.hints.live().into_iter().filter(|node| *node != self.0.node);
        quotas::answers(others.map(|node| {
            let call = call.clone();
            async move {
                match self.send(node, call, STALE_DEADLINE).await {
                    Ok(GroupReply::Usage(usages)) => Some(usages),
                    _ => None,
                }
            }
        }))
        .await
    }
}

impl Router {
    /// Keeps the quotas of namespaces until it is dropped.
    pub async fn keep_quotas(self: Arc<Self>, directory: watch::Receiver<Option<Arc<Directory>>>) {
        quotas::keep(self.0.replicas.quotas(), self.groups(), self.as_ref(), directory).await;
    }
}
