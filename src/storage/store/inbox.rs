//! The snapshots that this node receives: one at a time for each group, from one sender. The spool of a snapshot that
//! is being installed is never overwritten. The calls write and sync, so they run on blocking threads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use crate::store::installing::{Installing, Installs};
use crate::store::receiving::Receiving;
use crate::store::snapshot::{ChunkError, Snapshot};
use crate::store::spool::Spools;
use xcron_types::id::{GroupCount, GroupId, NodeId};

/// The snapshots that are being received.
#[derive(Debug)]
pub struct Inbox {
    spools: Arc<dyn Spools>,
    groups: GroupCount,
    /// Each transfer has its own lock while it is written, so that one group does not wait for another.
    receiving: Mutex<BTreeMap<GroupId, Arc<Mutex<Transfer>>>>,
    installing: Installs,
}

/// The transfer from one sender. `receiving` is `None` after the transfer was finished.
#[derive(Debug)]
struct Transfer {
    sender: NodeId,
    receiving: Option<Receiving>,
}

impl Inbox {
    /// Creates an inbox that writes to `spools`.
    pub fn new(spools: Arc<dyn Spools>, groups: GroupCount) -> Self {
        Self {
            spools,
            groups,
            receiving: Mutex::default(),
            installing: Arc::default(),
        }
    }

    /// Stores a chunk. A first chunk always starts a new transfer, from any sender: the leader has changed, or it did
    /// not get an answer.
    pub fn take(&self, group: GroupId, from: NodeId, chunk: &[u8]) -> Result<(), ChunkError> {
        let is_first = Receiving::number(chunk)? == 0;
        let slot = {
            let mut receiving = self.receiving.lock();
            let new = || {
                let transfer = Transfer {
                    sender: from,
                    receiving: None,
                };
                Arc::new(Mutex::new(transfer))
            };
            receiving.entry(group).or_insert_with(new).clone()
        };
        let mut transfer = slot.lock();
        if is_first {
            if self.is_installing(group) {
                return Err(ChunkError::Installing);
            }
            *transfer = Transfer {
                sender: from,
                receiving: Some(Receiving::begin(self.spools.clone(), self.groups, group)?),
            };
        }
        if transfer.sender != from {
            return Err(ChunkError::Incomplete);
        }
        let receiving = transfer.receiving.as_mut().ok_or(ChunkError::Incomplete)?;
        receiving.take(chunk)
    }

    /// Whether a snapshot of the group is being installed or will be soon.
    pub fn is_installing(&self, group: GroupId) -> bool {
        self.installing.lock().contains_key(&group)
    }

    /// Number of finished steps of the group's install. `None` if there is no install.
    pub fn progress(&self, group: GroupId) -> Option<u64> {
        let installing = self.installing.lock();
        installing.get(&group).map(|steps| steps.load(Ordering::Relaxed))
    }

    /// Forgets the transfer of the group.
    pub fn forget(&self, group: GroupId) {
        self.receiving.lock().remove(&group);
    }

    /// The complete snapshot that `from` has sent. It is on disk.
    pub fn finish(&self, group: GroupId, from: NodeId) -> Result<Snapshot, ChunkError> {
        let slot = self
            .receiving
            .lock()
            .get(&group)
            .cloned()
            .ok_or(ChunkError::Incomplete)?;
        let mut transfer = slot.lock();
        if transfer.sender != from {
            return Err(ChunkError::Incomplete);
        }
        let receiving = transfer.receiving.take().ok_or(ChunkError::Incomplete)?;
        let installing = Installing::begin(&self.installing, group).ok_or(ChunkError::Installing)?;
        receiving.finish(installing)
    }
}
