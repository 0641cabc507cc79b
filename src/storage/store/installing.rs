//! The running installs of snapshots: their progress, and the guard that protects the spool.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use xcron_types::id::GroupId;

/// The number of finished steps of each running install.
pub(super) type Installs = Arc<Mutex<BTreeMap<GroupId, Arc<AtomicU64>>>>;

/// While this exists, the group's spool cannot be overwritten.
#[derive(Debug)]
pub(super) struct Installing {
    group: GroupId,
    steps: Arc<AtomicU64>,
    all: Installs,
}

impl Installing {
    /// Starts an install of the group. `None` if another one is running.
    pub(super) fn begin(all: &Installs, group: GroupId) -> Option<Self> {
        let steps = Arc::<AtomicU64>::default();
        match all.lock().entry(group) {
            Entry::Occupied(_) => return None,
            Entry::Vacant(entry) => drop(entry.insert(steps.clone())),
        }
        Some(Self {
            group,
            steps,
            all: all.clone(),
        })
    }

    /// Counts one more finished step.
    pub(super) fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Installing {
    fn drop(&mut self) {
        self.all.lock().remove(&self.group);
    }
}
