//! Exchanges the counts of the quotas with the other nodes.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::sync::watch;

use crate::router::call::{Router, STALE_DEADLINE};
use crate::router::quotas::ROUND;
use crate::router::wire::{self, Codec};
use xcron_core::directory::Directory;

impl Router {
    /// Keeps the quotas of namespaces until it is dropped.
    pub async fn keep_quotas(self: Arc<Self>, directory: watch::Receiver<Option<Arc<Directory>>>) {
        let quotas = self.0.replicas.quotas();
        loop {
            let known = directory.borrow().clone();
            let names = match known {
                Some(directory) => quotas.begin(&directory, self.groups()).await,
                None => Vec::new(),
            };
            if !names.is_empty() {
                let request = wire::QUOTA_USAGE_REQUEST.encode(&names);
                let others = self.0.hints.live().into_iter().filter(|node| *node != self.0.node);
                let sent = join_all(others.map(|node| self.send(Some(node), request.clone(), STALE_DEADLINE))).await;
                let usages = sent
                    .iter()
                    .flatten()
                    .filter_map(|bytes| wire::QUOTA_USAGE_REPLY.decode(bytes));
                quotas.accounts.lock().learn(&names, &usages.collect::<Vec<_>>());
            }
            tokio::time::sleep(ROUND).await;
        }
    }
}
