//! Reads and writes auxiliary rows (replicated state outside any task, such as stored responses) while a batch of log
//! entries is applied.

use std::collections::btree_map::Entry;

use bytes::Bytes;

use crate::apply::{Batch, Changes, View};
use crate::auxiliary::{AuxKey, AuxRow};

/// An auxiliary row that this batch has read, with its value before and after the batch. `None` means that the row is
/// absent.
pub(crate) struct TouchedRow {
    before: Option<Bytes>,
    after: Option<Bytes>,
}

impl<V: View> Batch<'_, V> {
    /// Reads and decodes an auxiliary row, including the changes that this batch has made so far.
    pub(crate) fn row<R: AuxRow>(&mut self, key: &AuxKey) -> Result<Option<R>, V::Error> {
        let decoded = self.touch_row(key.clone())?.after.as_deref().map(R::decode);
        decoded
            .transpose()
            .or_else(|error| self.view.unreadable(error).map_or(Ok(None), Err))
    }

    pub(crate) fn put_row<R: AuxRow>(&mut self, key: AuxKey, row: &R) -> Result<(), V::Error> {
        self.restore_row(key, row.encode().into())
    }

    /// Removes an auxiliary row, and returns whether it existed.
    pub(crate) fn remove_row(&mut self, key: AuxKey) -> Result<bool, V::Error> {
        Ok(self.touch_row(key)?.after.take().is_some())
    }

    /// Writes an auxiliary row that is already encoded, such as one from a backup.
    pub fn restore_row(&mut self, key: AuxKey, value: Bytes) -> Result<(), V::Error> {
        self.touch_row(key)?.after = Some(value);
        Ok(())
    }

    fn touch_row(&mut self, key: AuxKey) -> Result<&mut TouchedRow, V::Error> {
        Ok(match self.rows.entry(key) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let before = self.view.auxiliary(entry.key())?;
                let after = before.clone();
                entry.insert(TouchedRow { before, after })
            }
        })
    }
}

/// Adds one row's change to `changes`, and returns the group's `digest` updated for that change.
pub(crate) fn collect(key: AuxKey, row: TouchedRow, changes: &mut Changes, digest: u64) -> u64 {
    if row.before == row.after {
        return digest;
    }
    let hash = |value: &Option<Bytes>| value.as_ref().map_or(0, |value| key.digest(value));
    let digest = digest.wrapping_sub(hash(&row.before)).wrapping_add(hash(&row.after));
    changes.auxiliary.push((key, row.after.map(Vec::from)));
    digest
}
