//! Brings a base backup up to date, by replaying the Raft log entries that a continuous backup has saved since. The
//! replay happens in a scratch store with the same Raft groups as the original cluster.

use std::path::Path;
use std::sync::Arc;

use crate::config::Config;
use crate::node::restore::RestoreError;
use xcron_cluster::raft::recover;
use xcron_core::apply::GroupState;
use xcron_core::backup::log::{LogRead, LogSlice};
use xcron_core::backup::{BackupPart, BrokenBackup};
use xcron_core::task::TaskView;
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::store::{GroupMeta, GroupStore, Kv, StoreError};

/// A scratch store in which logs are replayed on top of a base backup. All methods do blocking I/O.
pub struct Replaying {
    kv: Arc<dyn Kv>,
    groups: Vec<ReplayedGroup>,
}

struct ReplayedGroup {
    store: GroupStore,
    meta: GroupMeta,
    /// The index of the last log entry that the store contains.
    applied_index: u64,
}

impl ReplayedGroup {
    /// Applies the log entries of `slice` that the store does not have yet, and verifies the resulting state.
    ///
    /// For example, if the store is at index 12 and the slice has the entries 11 to 15, this applies 13 to 15.
    ///
    /// Calls `on_delete` with the last state of each task that the entries delete.
    fn replay(
        &mut self,
        slice: &LogSlice,
        on_delete: Option<&mut (dyn FnMut(TaskView) + '_)>,
    ) -> Result<(), RestoreError> {
        let index_before_slice = slice.after;
        if self.applied_index < index_before_slice {
            return Err(BrokenBackup::Gap.into());
        }
        if self.applied_index > slice.last() {
            // The store is newer than the whole slice, so even the slice's digest is outdated.
            return Ok(());
        }

        let applied_count = usize::try_from(self.applied_index - index_before_slice).expect("it is within the slice");
        let new_entries = &slice.entries[applied_count..];
        if !new_entries.is_empty() {
            let first_new_index = self.applied_index + 1;
            recover::replay_entries_with(&self.store, &mut self.meta, first_new_index, new_entries, on_delete)?;
        }
        self.applied_index = slice.last();

        // The digest is the hash that the original group's state had after the slice's last entry.
        if slice.digest.is_some_and(|digest| digest != self.meta.state.digest) {
            return Err(BrokenBackup::Digest(self.store.group()).into());
        }
        Ok(())
    }
}

impl Replaying {
    /// Opens the scratch store under `scratch`, with the memory and file limits from `config`.
    pub fn begin(scratch: &Path, config: &Config) -> Result<Self, RestoreError> {
        let kv = FjallKv::open_sized(&scratch.join("state"), config.store.memory(), config.files.tables)?;
        Ok(Self {
            kv: Arc::new(kv),
            groups: Vec::new(),
        })
    }

    /// Loads one part of the base backup, the full copy on which the logs are replayed. Parts must be verified already,
    /// and added in order.
    pub fn add(&mut self, BackupPart { head, from, rows, .. }: BackupPart) -> Result<(), RestoreError> {
        // Only the first part of a Raft group starts from the empty key.
        let begins_group = from.is_empty();
        if begins_group {
            let (store, mut meta) = GroupStore::open(self.kv.clone(), head.groups, head.group)?;
            // Start from the group's state in the backup, because the log's entries depend on it. The count of pending
            // tasks and the digest (a hash of the rows) start at 0, because restoring each row adds to them.
            meta.state = GroupState {
                pending: 0,
                digest: 0,
                ..head.state
            };
            self.groups.push(ReplayedGroup {
                store,
                meta,
                applied_index: head.log_index,
            });
        }

        // The part belongs to the group that began last. If none has begun, the backup's first part is missing.
        let group = self.groups.last_mut().ok_or(BrokenBackup::Gap)?;
        Ok(group.store.restore_exactly(&mut group.meta, rows)?)
    }

    /// Applies the Raft log entries in `read` that are not in the store yet. `read` has one slice of entries per group.
    ///
    /// Fails if entries are missing, or if a group's digest (the hash of its state) then differs from the recorded one.
    /// Calls `on_delete` with the last state of each task that the entries delete.
    pub fn replay_with(
        &mut self,
        read: &LogRead,
        mut on_delete: Option<&mut (dyn FnMut(TaskView) + '_)>,
    ) -> Result<(), RestoreError> {
        if read.slices.len() != self.groups.len() {
            return Err(BrokenBackup::Gap.into());
        }

        for (group, slice) in self.groups.iter_mut().zip(&read.slices) {
            group.replay(slice, on_delete.as_deref_mut())?;
        }
        Ok(())
    }

    /// Returns the replayed state as the parts of a backup.
    pub fn parts(&self) -> Box<dyn Iterator<Item = Result<BackupPart, StoreError>> + '_> {
        Box::new(
            self.groups
                .iter()
                .flat_map(|group| group.store.backup_view(group.applied_index, group.meta.state).parts()),
        )
    }
}
