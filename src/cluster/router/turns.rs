//! Lets the edits of the directory take turns within lanes. Of each lane only one goes on to wait for the leader, so however many wait
//! in one lane, they delay the next edit of another lane by one.

use tokio::sync::OwnedMutexGuard;

use xcron_core::directory::Edit;
use xcron_runtime::fair_queue::InUse;

/// A namespace or none, and whether it is for revocations.
type Lane = (Option<String>, bool);

/// The lanes in which somebody waits or has the turn.
#[derive(Debug, Default)]
pub(super) struct Turns(InUse<Lane, tokio::sync::Mutex<()>>);

impl Turns {
    /// Waits for the earlier edits of the namespace. Revocations wait only for revocations.
    pub(super) async fn take(&self, namespace: Option<&str>, edit: &Edit) -> OwnedMutexGuard<()> {
        let lane = (namespace.map(str::to_owned), edit.is_revocation());
        self.0.get(lane, Default::default).lock_owned().await
    }
}
