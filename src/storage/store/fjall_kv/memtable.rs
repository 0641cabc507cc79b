//! The newest rows of all tables, in memory and in order. A later write of a row replaces the earlier one.
//!
//! Knows no file and no lock. `layers.rs` reads it, `flusher.rs` writes it to disk.

use fjall::Slice;

use crate::store::fjall_kv::row_map::RowMap;
pub(super) use crate::store::fjall_kv::row_map::{RowKey, RowRef, Value};
use crate::store::fjall_kv::tombstones::RowCount;
use crate::store::key::Table;

/// Memory of a row besides its key and value, in bytes.
const ROW_BYTES: usize = 128;
/// Key and value weigh at least so many times their length. They go to disk twice, and that must fit into the disk's reserve.
const DISK_FACTOR: usize = 3;

#[derive(Clone, Debug)]
pub(super) struct Memtable {
    tables: [RowMap; Table::ALL.len()],
    tombstones: [u64; Table::ALL.len()],
    /// The weight of the rows that it has, in bytes. Never less than their memory, apart from the unused part
    /// of each bucket's first node, which is about a megabyte in all with 64 groups.
    pub(super) held_bytes: usize,
    /// The same with the rows that were replaced. It tells how much of the log a start after a crash must apply again.
    pub(super) written_bytes: usize,
}

impl Default for Memtable {
    fn default() -> Self {
        Self {
            tables: Table::ALL.map(RowMap::new),
            tombstones: Default::default(),
            held_bytes: 0,
            written_bytes: 0,
        }
    }
}

fn weight(key_bytes: usize, value: Option<&Slice>) -> usize {
    let bytes = key_bytes + value.map_or(0, |value| value.len());
    (ROW_BYTES + bytes).max(DISK_FACTOR * bytes)
}

impl Memtable {
    pub(super) fn put(&mut self, table: Table, key: RowKey, value: Value) {
        let key_bytes = key.bytes.len();
        let added = weight(key_bytes, value.as_ref());
        self.held_bytes += added;
        self.written_bytes += added;
        self.tombstones[table as usize] += u64::from(value.is_none());
        if let Some(replaced) = self.tables[table as usize].insert(key, value) {
            self.tombstones[table as usize] -= u64::from(replaced.is_none());
            self.held_bytes -= weight(key_bytes, replaced.as_ref());
        }
    }

    pub(super) fn count(&self, table: Table) -> RowCount {
        RowCount {
            all: self.tables[table as usize].len() as u64,
            tombstones: self.tombstones[table as usize],
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.held_bytes == 0
    }

    /// `None` if it says nothing about this row.
    pub(super) fn get(&self, table: Table, key: &RowKey) -> Option<&Value> {
        self.tables[table as usize].get(key)
    }

    /// The rows from `from` on.
    pub(super) fn rows<'a>(&'a self, table: Table, from: &RowKey) -> impl Iterator<Item = RowRef<'a>> + use<'a> {
        self.tables[table as usize].rows_from(from)
    }
}

/// Joins sorted rows. Of equal keys, the row of the earliest source stays.
pub(super) fn newest<'a>(
    sources: impl Iterator<Item = impl Iterator<Item = RowRef<'a>>>,
) -> impl Iterator<Item = RowRef<'a>> {
    let mut sources: Vec<_> = sources.map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        if let [only] = &mut sources[..] {
            return only.next();
        }
        let heads = sources.iter_mut().filter_map(|source| source.peek().copied());
        let first = heads.min_by_key(|(key, _)| *key)?;
        for source in &mut sources {
            source.next_if(|(key, _)| *key == first.0);
        }
        Some(first)
    })
}
