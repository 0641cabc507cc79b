//! The changes of one commit, already in the form that the memtable keeps.
//!
//! An order writes about a dozen small rows. Short keys and values need no allocation in this form, whereas a vector for
//! each would cost as much as storing the rows.

use crate::store::fjall_kv::row_map::{RowKey, Value};
use crate::store::key::Table;

/// Enough for the rows of one order, so that most batches never grow.
const USUAL_ROWS: usize = 14;

/// Changes of rows, in the order in which they were added.
#[derive(Debug)]
pub struct WriteBatch {
    pub(super) rows: Vec<(Table, RowKey, Value)>,
}

impl WriteBatch {
    pub(crate) fn new() -> Self {
        Self {
            rows: Vec::with_capacity(USUAL_ROWS),
        }
    }

    /// Sets a row, or removes the row if `value` is `None`.
    pub(crate) fn set(&mut self, table: Table, key: &[u8], value: Option<&[u8]>) {
        self.rows.push((table, RowKey::new(key), value.map(Into::into)));
    }

    /// The table of each change.
    pub(crate) fn tables(&self) -> impl Iterator<Item = Table> {
        self.rows.iter().map(|(table, ..)| *table)
    }

    /// The table, key and value of each change.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Table, &[u8], Option<&[u8]>)> {
        self.rows
            .iter()
            .map(|(table, key, value)| (*table, &*key.bytes, value.as_deref()))
    }
}
