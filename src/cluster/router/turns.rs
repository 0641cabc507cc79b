//! Queues edits of the directory (the replicated cluster settings) fairly. Each namespace has its own queues, and only
//! the first edit of each queue competes for the leader. A long queue therefore delays another queue by only one edit.

use tokio::sync::OwnedMutexGuard;

use xcron_core::directory::Edit;
use xcron_runtime::fair_queue::InUse;

/// Identifies a queue of edits: its namespace, if any, and whether it is the separate queue for token revocations.
type Lane = (Option<String>, bool);

/// One lock for each queue of directory edits that is in use.
#[derive(Debug, Default)]
pub(super) struct EditQueues(InUse<Lane, tokio::sync::Mutex<()>>);

impl EditQueues {
    /// Waits until the namespace's earlier edits have finished, and returns a guard to hold during this edit. Token
    /// revocations wait only for other revocations.
    pub(super) async fn take(&self, namespace: Option<&str>, edit: &Edit) -> OwnedMutexGuard<()> {
        let lane = (namespace.map(str::to_owned), edit.is_revocation());
        self.0.get(lane, Default::default).lock_owned().await
    }
}
