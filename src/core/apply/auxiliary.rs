//! Reads and writes auxiliary rows (replicated state outside any task, such as stored responses) while a batch of log
//! entries is applied.

use std::collections::btree_map::Entry;

use bytes::Bytes;

use crate::apply::touched::TouchedRow;
use crate::apply::{Batch, View};
use crate::auxiliary::{AuxKey, AuxRow};
use crate::stored::RecordError;

impl<V: View> Batch<'_, V> {
    /// Reads and decodes an auxiliary row, including the changes that this batch has made so far.
    pub(crate) fn row<R: AuxRow>(&mut self, key: &AuxKey) -> Result<Option<R>, V::Error> {
        self.decode_row(key, R::decode)
    }

    pub(crate) fn decode_row<T>(
        &mut self,
        key: &AuxKey,
        decode: impl FnOnce(&[u8]) -> Result<T, RecordError>,
    ) -> Result<Option<T>, V::Error> {
        let Some(bytes) = &self.touch_row(key.clone())?.after else {
            return Ok(None);
        };

        match decode(bytes) {
            Ok(row) => Ok(Some(row)),
            Err(error) => self.view.unreadable(error).map_or(Ok(None), Err),
        }
    }

    pub(crate) fn put_row<R: AuxRow>(&mut self, key: AuxKey, row: &R) -> Result<(), V::Error> {
        self.restore_row(key, row.encode().into())
    }

    /// Whether this batch has read or written the row, and it exists now.
    pub(crate) fn has_loaded_row(&self, key: &AuxKey) -> bool {
        self.rows.get(key).is_some_and(|row| row.after.is_some())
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
