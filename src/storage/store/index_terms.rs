//! The secondary index, of terms and ids: finds the tasks of a group that have a label, a target, or failed fires, or whose ids begin alike.
//!
//! A row for each task and index term, except for targets that have had many tasks. Their tasks are found soon by reading
//! all tasks, so they have no rows, and a create costs nothing for them. This depends on the sizes of the applied
//! batches, so replicas may differ in it.

use bytes::Bytes;

use crate::store::error::StoreError;
use crate::store::fjall_kv::write_batch::WriteBatch;
use crate::store::group::GroupStore;
use crate::store::index_counts::{IndexCount, KnownIndexTerms};
use crate::store::key::{self, Table};
use crate::store::kv::{Row, Scanned};
use xcron_core::apply::{IdChange, IndexChange};
use xcron_core::secondary_index::IndexTerm;
use xcron_types::id::TaskKey;
use xcron_types::limits::TARGET_ROWS_MAX;

/// Tasks that an index has, each with the text from which on it is found.
pub type Indexed = Scanned<(Vec<u8>, TaskKey), Vec<u8>>;
/// When a fire has failed, and its task.
type FailedAt = (u64, TaskKey);

impl GroupStore {
    pub fn index_count(&self, index_term: IndexTerm) -> Result<IndexCount, StoreError> {
        let stored = self
            .kv()
            .get(Table::IndexTerm, &key::index_count(self.group(), index_term))?;
        let decode = |bytes: Bytes| IndexCount::decode(&bytes).ok_or_else(|| self.torn());
        Ok(stored.map(decode).transpose()?.unwrap_or_default())
    }

    /// Up to `limit` tasks with this index term, in the order of their states. `from` is the key of a state, from which on they are read.
    /// `None`: there are too many for the index, so all tasks must be read.
    pub fn with_index_term_bounded(
        &self,
        index_term: IndexTerm,
        from: &[u8],
        limit: usize,
    ) -> Result<Option<Indexed>, StoreError> {
        let (start, end) = self.index_term_range(index_term);
        let rows = self
            .kv()
            .scan_bounded(Table::IndexTerm, &[&start, from].concat(), &end, limit)?;
        // Asked after the scan: the rows may have been removed in the meantime.
        if self.index_count(index_term)?.is_common {
            return Ok(None);
        }
        let state_key = |row: Bytes| row.get(start.len()..).map(<[u8]>::to_vec);
        let task = |(row, _): Row| state_key(row).and_then(|row| key::parse_task(&row).map(|key| (row, key)));
        rows.parse(task, state_key).map(Some).ok_or_else(|| self.torn())
    }

    fn index_term_range(&self, index_term: IndexTerm) -> (Vec<u8>, Vec<u8>) {
        let start = key::index_term_start(self.group(), index_term);
        // Above the key of any state.
        (start.to_vec(), [&start[..], &[0xff; 3]].concat())
    }

    /// Up to `limit` tasks whose ids begin with `start` (`core::secondary_index::id_text`), in order, each with its whole text. `from` is the text
    /// from which on they are read.
    pub fn with_ids_bounded(&self, start: &str, from: &[u8], limit: usize) -> Result<Indexed, StoreError> {
        let first = key::id_start(self.group(), start.as_bytes().max(from));
        // Above every character of an id.
        let end = [&key::id_start(self.group(), start.as_bytes())[..], &[0xff]].concat();
        let rows = self.kv().scan_bounded(Table::IndexTerm, &first, &end, limit)?;
        let id = |row: Bytes| key::parse_id(&row).map(|(text, key)| (text.to_vec(), key));
        let ids = rows.parse(|(row, _)| id(row), |row| Some(id(row)?.0));
        ids.ok_or_else(|| self.torn())
    }

    /// The instants at which fires have failed, each with its task, from `from` on and before `to_ms`, at most `limit`.
    pub fn failed_fires_bounded(
        &self,
        from: (u64, TaskKey),
        to_ms: u64,
        limit: usize,
    ) -> Result<Scanned<FailedAt, FailedAt>, StoreError> {
        let first = key::index_term(self.group(), IndexTerm::FailedAt(from.0), from.1);
        let end = key::index_term_start(self.group(), IndexTerm::FailedAt(to_ms));
        let rows = self.kv().scan_bounded(Table::IndexTerm, &first, &end, limit)?;
        let failed = |row: Bytes| key::parse_failed_at(&row);
        rows.parse(|(row, _)| failed(row), failed).ok_or_else(|| self.torn())
    }

    /// Adds the rows for the changes of a batch. Called under the lock of all writers.
    pub(super) fn write_index_terms(
        &self,
        changes: &[IndexChange],
        known: &mut KnownIndexTerms,
        batch: &mut WriteBatch,
    ) -> Result<(), StoreError> {
        let mut counted = Vec::with_capacity(changes.len());
        for change in changes {
            match change.index_term {
                IndexTerm::Label(_)
                | IndexTerm::FailedAt(_)
                | IndexTerm::Paused
                | IndexTerm::Running
                | IndexTerm::Retrying => {
                    self.write_index_term(change, batch);
                }
                IndexTerm::Target(_) if known.common.contains(&change.index_term) => {}
                IndexTerm::Target(_)
                | IndexTerm::Failed
                | IndexTerm::Pending(_)
                | IndexTerm::Jobs(_)
                | IndexTerm::Calendar(_) => {
                    counted.push(change);
                }
            }
        }

        counted.sort_by_key(|change| change.index_term);
        let mut counts = Vec::with_capacity(2);
        for changes in counted.chunk_by(|one, next| one.index_term == next.index_term) {
            let index_term = changes[0].index_term;
            let before = match known
                .last_counts
                .binary_search_by_key(&index_term, |(index_term, _)| *index_term)
            {
                Ok(index) => known.last_counts[index].1,
                Err(_) => self.index_count(index_term)?,
            };

            if before.is_common {
                known.common.insert(index_term);
            } else {
                counts.push((
                    index_term,
                    self.write_counted_index_term(index_term, before, changes, batch)?,
                ));
            }
        }

        // If the commit fails, these counts are wrong, but a store that has failed is never written again.
        known.last_counts = counts;
        Ok(())
    }

    /// Updates the count of one index term, and its rows if the index term has any. Returns the new count.
    fn write_counted_index_term(
        &self,
        index_term: IndexTerm,
        before: IndexCount,
        changes: &[&IndexChange],
        batch: &mut WriteBatch,
    ) -> Result<IndexCount, StoreError> {
        let added = changes.iter().filter(|change| change.is_there).count() as u64;
        let tasks = (before.tasks + added).saturating_sub(changes.len() as u64 - added);
        let is_common = matches!(index_term, IndexTerm::Target(_)) && tasks > TARGET_ROWS_MAX;

        let after = IndexCount { tasks, is_common };
        let count_key = key::index_count(self.group(), index_term);
        batch.set(Table::IndexTerm, &count_key, (tasks > 0).then_some(&after.encode()));

        if is_common {
            let (start, end) = self.index_term_range(index_term);
            for (key, _) in self.kv().scan(Table::IndexTerm, &start, &end, usize::MAX)? {
                batch.set(Table::IndexTerm, &key, None);
            }
        } else if matches!(index_term, IndexTerm::Target(_) | IndexTerm::Failed) {
            for change in changes {
                self.write_index_term(change, batch);
            }
        }
        Ok(after)
    }

    pub(super) fn write_id(&self, change: &IdChange, batch: &mut WriteBatch) {
        let key = key::id(self.group(), &change.id);
        batch.set(Table::IndexTerm, &key, change.is_there.then_some(&[]));
    }

    fn write_index_term(&self, change: &IndexChange, batch: &mut WriteBatch) {
        let key = key::index_term(self.group(), change.index_term, change.key);
        batch.set(Table::IndexTerm, &key, change.is_there.then_some(&[]));
    }

    fn torn(&self) -> StoreError {
        StoreError::Torn {
            group: self.group(),
            what: "the secondary index contains a row with an unexpected layout".into(),
        }
    }
}

#[cfg(test)]
mod tests;
