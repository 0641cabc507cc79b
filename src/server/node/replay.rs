//! Brings a base backup up to date, by replaying the Raft log entries that a continuous backup has saved since. The
//! replay happens in a scratch store with the same Raft groups as the original cluster.

use std::path::Path;
use std::sync::Arc;

use crate::config::Config;
use crate::node::restore::RestoreError;
use xcron_cluster::raft::recover;
use xcron_core::apply::GroupState;
use xcron_core::backup::log::LogRead;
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

impl Replaying {
    /// Opens the scratch store under `scratch`, with the memory and file limits from `config`.
    pub fn begin(scratch: &Path, config: &Config) -> Result<Self, RestoreError> {
        let kv = FjallKv::open_sized(&scratch.join("state"), config.store.memory(), config.files.tables)?;
        Ok(Self {
            kv: Arc::new(kv),
            groups: Vec::new(),
        })
    }

    /// Loads one part of the base backup. Parts must be verified already, and added in order.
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
            let ReplayedGroup {
                store,
                meta,
                applied_index,
            } = group;

            // The slice starts after the log index `slice.after`. If that is beyond the store, entries are missing.
            let already_applied = applied_index.checked_sub(slice.after).ok_or(BrokenBackup::Gap)?;
            let already_applied = usize::try_from(already_applied).unwrap_or(usize::MAX);
            let Some(entries) = slice.entries.get(already_applied..) else {
                // The store is past the end of the slice, so the slice's digest does not apply either.
                continue;
            };

            if !entries.is_empty() {
                recover::replay_entries_with(store, meta, *applied_index + 1, entries, on_delete.as_deref_mut())?;
            }
            *applied_index = slice.last();

            if slice.digest.is_some_and(|digest| digest != meta.state.digest) {
                return Err(BrokenBackup::Digest(store.group()).into());
            }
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
