//! Writes a group's converted tasks to the new store in batches, with the code that restores backups.

use bytes::Bytes;

use crate::format1::convert::NewRows;
use xcron_core::backup::BackupRow;
use xcron_storage::store::{GroupMeta, GroupStore, StoreError};
use xcron_types::id::TaskKey;

/// Maximum size of one batch of rows or log entries.
pub(super) const BATCH_BYTES_MAX: usize = 1 << 20;

pub(super) struct RowWriter {
    store: GroupStore,
    meta: GroupMeta,
    batch: Vec<BackupRow>,
    batch_bytes: usize,
}

impl RowWriter {
    pub(super) fn new(store: GroupStore, meta: GroupMeta) -> Self {
        Self {
            store,
            meta,
            batch: Vec::new(),
            batch_bytes: 0,
        }
    }

    /// Adds a task's definition and state to the batch, and writes the batch if it is full.
    pub(super) fn add_task(&mut self, key: TaskKey, rows: NewRows) -> Result<(), StoreError> {
        self.batch_bytes += rows.state.len() + rows.task.as_ref().map_or(0, Bytes::len);
        if let Some(definition) = rows.task {
            self.batch.push(BackupRow::Task(key, definition));
        }
        self.batch.push(BackupRow::State(key, rows.state));

        if self.batch_bytes >= BATCH_BYTES_MAX {
            self.flush_rows_and_metadata()?;
        }
        Ok(())
    }

    /// Writes the current batch. Stores the group's metadata too, even if the batch is empty.
    pub(super) fn flush_rows_and_metadata(&mut self) -> Result<(), StoreError> {
        self.batch_bytes = 0;
        self.store.restore(&mut self.meta, std::mem::take(&mut self.batch))
    }
}
