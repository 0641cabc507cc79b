//! All rows that no commit changes any more: sealed memtables on top of the files. This is also a view of the store.
//!
//! A newer layer hides the rows of older ones. `contents.rs` replaces it as a whole, so a reader needs no lock.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fjall::SeqNo;
use lsm_tree::merge::Merger as Sorted;
use lsm_tree::{InternalValue, ValueType};

use crate::store::fjall_kv::errors::translate;
use crate::store::fjall_kv::memtable::{Memtable, RowKey, RowRef, newest};
use crate::store::fjall_kv::runs::{Runs, Versions};
use crate::store::fjall_kv::tombstones::RowCount;
use crate::store::key::Table;
use crate::store::kv::{KvError, ReadKv, Row, Scanned};

#[derive(Clone)]
pub(super) struct Layers {
    pub(super) path: Arc<Path>,
    /// The newest comes first.
    pub(super) sealed: Vec<Arc<Memtable>>,
    /// They may have rows of `sealed` already, but never newer ones.
    pub(super) runs: [Arc<Runs>; Table::ALL.len()],
}

impl Layers {
    pub(super) fn find(&self, table: Table, key: &RowKey) -> Result<Option<Bytes>, KvError> {
        let value = match self.sealed.iter().find_map(|rows| rows.get(table, key)) {
            Some(value) => value.clone(),
            None => self.runs[table as usize].get(&key.bytes)?,
        };
        Ok(value.map(Bytes::from_owner))
    }

    pub(super) fn count(&self, table: Table) -> RowCount {
        let sealed = self.sealed.iter().map(|rows| rows.count(table));
        sealed.chain([self.runs[table as usize].count()]).sum()
    }

    /// Up to `limit` rows with `from <= key < to`, as if the sorted rows `above` were the newest layer. Stops at the first key
    /// after `skipped_max` rows that were removed or hidden.
    pub(super) fn scan_below<'a>(
        &'a self,
        above: impl Iterator<Item = RowRef<'a>> + 'a,
        table: Table,
        (from, to): (&'a RowKey, &'a RowKey),
        (limit, skipped_max): (usize, usize),
    ) -> Result<Scanned<Row, Bytes>, KvError> {
        let (mut found, mut stopped_at) = (Vec::new(), None);
        if from >= to {
            return Ok(Scanned { found, stopped_at });
        }
        let sealed = newest(self.sealed.iter().map(move |rows| rows.rows(table, from)));
        let sealed = sealed.take_while(move |(key, _)| *key < to);
        let failed = Cell::new(self.path.as_ref());
        let mut sources = vec![versions(above, SeqNo::MAX), versions(sealed, SeqNo::MAX - 1)];
        sources.extend(self.runs[table as usize].ranges((&from.bytes, &to.bytes), &failed));
        let (mut sorted, mut skipped, mut last) = (Sorted::new(sources), 0, None);
        while found.len() < limit
            && let Some(version) = sorted.next()
        {
            let InternalValue { key, value } = version.map_err(|error| translate(failed.get(), error))?;
            if last.as_ref() == Some(&key.user_key) {
                skipped += 1;
                continue;
            }
            if skipped >= skipped_max {
                stopped_at = Some(Bytes::from_owner(key.user_key));
                break;
            }
            if key.is_tombstone() {
                skipped += 1;
            } else {
                found.push((Bytes::from_owner(key.user_key.clone()), Bytes::from_owner(value)));
            }
            last = Some(key.user_key);
        }
        Ok(Scanned { found, stopped_at })
    }
}

/// A row in the form of files. Of two versions of a row, that with the higher `number` is the newer one.
pub(super) fn version((key, value): RowRef<'_>, number: SeqNo) -> InternalValue {
    match value {
        Some(value) => InternalValue::from_components(key.bytes.clone(), value.clone(), number, ValueType::Value),
        None => InternalValue::new_tombstone(key.bytes.clone(), number),
    }
}

fn versions<'a>(rows: impl Iterator<Item = RowRef<'a>> + 'a, number: SeqNo) -> Versions<'a> {
    Box::new(rows.map(move |row| Ok(version(row, number))))
}

impl ReadKv for Layers {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.find(table, &RowKey::new(key))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let range = (&RowKey::new(from), &RowKey::new(to));
        Ok(self
            .scan_below(std::iter::empty(), table, range, (limit, usize::MAX))?
            .found)
    }
}
