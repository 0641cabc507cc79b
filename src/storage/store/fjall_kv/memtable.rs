//! The newest rows of all tables, in memory and in order. A later write of a row replaces the earlier one.
//!
//! Knows no file and no lock. `layers.rs` reads it, `flusher.rs` writes it to disk.

use std::collections::BTreeMap;
use std::ops::Bound;

use fjall::Slice;

use crate::store::fjall_kv::tombstones::RowCount;
use crate::store::key::Table;

/// Memory of a row besides its key and value, in bytes.
const ROW_BYTES: usize = 128;
/// Key and value weigh at least so many times their length. They go to disk twice, and that must fit into the disk's reserve.
const DISK_FACTOR: usize = 3;

/// The key of a row, with the order of its bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RowKey {
    /// The first 16 bytes, filled up with zeros. They decide nearly every comparison, without a look at other memory.
    head: (u64, u64),
    pub(super) bytes: Slice,
}

impl RowKey {
    pub(super) fn new(bytes: &[u8]) -> Self {
        let mut head = [[0; 8]; 2];
        let length = bytes.len().min(16);
        head.as_flattened_mut()[..length].copy_from_slice(&bytes[..length]);
        Self {
            head: (u64::from_be_bytes(head[0]), u64::from_be_bytes(head[1])),
            bytes: bytes.into(),
        }
    }
}

/// The value of a row. `None` hides an older row with the same key.
pub(super) type Value = Option<Slice>;
pub(super) type RowRef<'a> = (&'a RowKey, &'a Value);

#[derive(Clone, Debug, Default)]
pub(super) struct Memtable {
    tables: [BTreeMap<RowKey, Value>; Table::ALL.len()],
    tombstones: [u64; Table::ALL.len()],
    /// The weight of the rows that it has, in bytes. Never less than their memory.
    pub(super) held_bytes: usize,
    /// The same with the rows that were replaced. It tells how much of the log a start after a crash must apply again.
    pub(super) written_bytes: usize,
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
        self.tables[table as usize].range((Bound::Included(from), Bound::Unbounded))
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn keys_have_the_order_of_their_bytes(
            common in prop::collection::vec(0_u8..2, 0..20),
            ends in prop::array::uniform2(prop::collection::vec(0_u8..3, 0..12)),
        ) {
            let [one, other] = ends.map(|end| [common.clone(), end].concat());
            prop_assert_eq!(RowKey::new(&one).cmp(&RowKey::new(&other)), one.cmp(&other));
        }
    }
}
