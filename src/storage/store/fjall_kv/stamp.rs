//! Verifies that a checkpoint (a file with the rows that are not yet flushed to table files) belongs to the table files
//! next to it. Random ids called stamps link the two. They are written by `flusher.rs` and checked by `open.rs`.
//!
//! A stale checkpoint, or one from another node, has a valid checksum but would hide newer rows. So each checkpoint has
//! a row with two stamps: that of the table files it is based on, and a random one of its own. A flush writes this row
//! before all others, so the table files always have one of the two stamps.

use std::sync::Arc;

use crate::store::commits;
use crate::store::fjall_kv::errors::damaged;
use crate::store::fjall_kv::layers::Layers;
use crate::store::fjall_kv::memtable::{Memtable, RowKey};
use crate::store::key::{self, Fact, Table};
use crate::store::kv::KvError;
use xcron_runtime::entropy::Entropy;
use xcron_types::id::GroupId;

/// The table that holds the stamp row. It must be flushed before the other tables.
pub(super) const TABLE: Table = Table::State;

/// A random id that links a checkpoint to table files. All zeros for tables that were never flushed with a stamp.
type Stamp = [u8; 8];

/// A checkpoint's own stamp, and the stamp of the table files that it is based on (`below`).
pub(super) struct Stamps {
    below: Stamp,
    own: Stamp,
}

impl Stamps {
    /// Initialises both stamps from the table files, before the first checkpoint is written.
    pub(super) fn new(layers: &Layers) -> Result<Self, KvError> {
        of_files(layers).map(|below| Self { below, own: below })
    }

    /// Draws a random stamp for a new checkpoint.
    pub(super) fn renew(&mut self, entropy: &dyn Entropy) {
        self.own = entropy.next_u64().to_be_bytes();
    }

    /// Records that the checkpoint's rows have been flushed, so the table files now have its stamp.
    pub(super) fn flushed(&mut self) {
        self.below = self.own;
    }

    /// Returns the `sealed` memtables, preceded by a new one that holds only the stamp row.
    pub(super) fn above(&self, sealed: &[Arc<Memtable>]) -> Vec<Arc<Memtable>> {
        let stamps = [self.below, self.own];
        let mut memtable = Memtable::default();
        memtable.put(TABLE, RowKey::new(&key::STAMP), Some(stamps.as_flattened().into()));

        [&[Arc::new(memtable)], sealed].concat()
    }
}

fn of_files(layers: &Layers) -> Result<Stamp, KvError> {
    let row = layers.runs[TABLE as usize].get(&key::STAMP)?;
    Ok(row.and_then(|row| row.last_chunk().copied()).unwrap_or_default())
}

/// Fails if the checkpoint is not based on the table files of `layers`.
pub(super) fn check(checkpoint: &Memtable, layers: &Layers) -> Result<(), KvError> {
    let belongs = match checkpoint.get(TABLE, &RowKey::new(&key::STAMP)) {
        Some(Some(stamps)) => stamps.as_chunks().0.contains(&of_files(layers)?),
        // An old checkpoint may have no stamp.
        _ => !is_checkpoint_stale(checkpoint, layers)?,
    };
    if belongs {
        return Ok(());
    }

    let reason = "it does not match the tables next to it; was one directory copied over another?";
    Err(damaged(&layers.path.join("checkpoint"), &reason))
}

/// Whether a checkpoint is stale, which means that it is behind the table files in `layers` for some Raft group. A
/// checkpoint is a saved copy of the rows that were not yet flushed to table files.
///
/// Each group has one row with the number of its last commit. For example, a checkpoint with commit 7 is stale if the
/// table files have commit 9.
fn is_checkpoint_stale(checkpoint: &Memtable, layers: &Layers) -> Result<bool, KvError> {
    // Skip the tasks' rows. The rows with commit numbers sort after them, under a reserved prefix.
    let start_key = RowKey::new(&key::RESERVED.to_be_bytes());

    for (row_key, value) in checkpoint.rows(Table::State, &start_key) {
        let Some(group) = group_of_commit_number_row(&row_key.bytes) else {
            continue;
        };
        // `None` means that the row was deleted.
        let Some(value) = value else { continue };

        // Installing a snapshot restarts a group's commit numbers at 1. A lower number then proves nothing.
        let has_lower_number = is_behind_table_files(layers, &row_key.bytes, value)?;
        if has_lower_number && !has_restarted_commit_numbers(checkpoint, group) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// If `row_key` is that of the row with a group's last commit number, returns the group.
fn group_of_commit_number_row(row_key: &[u8]) -> Option<GroupId> {
    // The number is part of the metadata row that says how far the group has applied its log.
    key::parse_fact(Fact::Applied, row_key)
}

/// Whether the table files have the row `row_key` with a higher commit number than that in `checkpoint_value`.
fn is_behind_table_files(layers: &Layers, row_key: &[u8], checkpoint_value: &[u8]) -> Result<bool, KvError> {
    // The files of a table are organised in sorted runs.
    let table_files = &layers.runs[Table::State as usize];
    let Some(flushed_value) = table_files.get(row_key)? else {
        return Ok(false);
    };
    Ok(commits::last(checkpoint_value) < commits::last(&flushed_value))
}

/// Whether the checkpoint shows that a group's commit numbers have restarted at 1. That happens when a snapshot is
/// installed or the replica is removed, and both write the group's `Installing` row.
fn has_restarted_commit_numbers(checkpoint: &Memtable, group: GroupId) -> bool {
    let installing = RowKey::new(&key::fact(Fact::Installing, group));
    checkpoint.get(Table::State, &installing).is_some()
}
