//! The nodes that have announced that they will stop soon. `graceful_shutdown.rs` defines what this means for a group.

use std::collections::BTreeMap;

use parking_lot::{RwLock, RwLockReadGuard};

use xcron_types::id::NodeId;

/// The nodes that will stop soon, with the number of the run that announced it.
#[derive(Debug, Default)]
pub(super) struct Departing(RwLock<BTreeMap<NodeId, u64>>);

impl Departing {
    /// The node has announced that its `run` will stop soon.
    pub(super) fn begin(&self, node: NodeId, run: u64) {
        let mut departing = self.0.write();
        let last = departing.entry(node).or_default();
        *last = run.max(*last);
    }

    /// This run of the node has stopped.
    pub(super) fn end(&self, node: NodeId, run: u64) {
        let mut departing = self.0.write();
        if departing.get(&node).is_some_and(|last| *last <= run) {
            departing.remove(&node);
        }
    }

    /// The nodes that will stop soon, and their runs.
    pub(super) fn nodes(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, u64>> {
        self.0.read()
    }
}
