//! Lets the edits of the directory take turns within lanes. Of each lane only one goes on to wait for the leader, so however many wait
//! in one lane, they delay the next edit of another lane by one.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use xcron_core::directory::Edit;

/// A namespace or none, and whether it is for revocations.
type Lane = (Option<String>, bool);

/// The lanes in which somebody waits or has the turn.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<BTreeMap<Lane, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    /// Waits for the earlier edits of the namespace. Revocations wait only for revocations.
    pub(super) async fn take(&self, namespace: Option<&str>, edit: &Edit) -> OwnedMutexGuard<()> {
        let lane = {
            let mut lanes = self.0.lock();
            lanes.retain(|_, lane| lane.strong_count() > 0);
            let entry = lanes
                .entry((namespace.map(str::to_owned), edit.is_revocation()))
                .or_default();
            let lane = entry.upgrade().unwrap_or_default();
            *entry = Arc::downgrade(&lane);
            lane
        };
        lane.lock_owned().await
    }
}
