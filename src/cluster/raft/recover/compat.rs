//! Public functions of earlier releases that the product no longer calls.

use bytes::Bytes;

use crate::raft::recover::replay_entries_with;
use xcron_storage::store::{GroupMeta, GroupStore, StoreError};

/// Applies a backup's Raft log entries to `store`. `first` is the log index of the first entry. Blocks the calling
/// thread.
pub fn replay_entries(
    store: &GroupStore,
    meta: &mut GroupMeta,
    first: u64,
    entries: &[Bytes],
) -> Result<(), StoreError> {
    replay_entries_with(store, meta, first, entries, None)
}
