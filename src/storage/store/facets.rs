//! The index of facets and ids: finds the tasks of a group that have a label, a target, or failed fires, or whose ids begin alike.
//!
//! A row for each task and facet, except for targets that have had many tasks. Their tasks are found soon by reading
//! all tasks, so they have no rows, and a create costs nothing for them. This depends on the sizes of the applied
//! batches, so replicas may differ in it.

use bytes::Bytes;

use crate::store::error::StoreError;
use crate::store::facet_counts::{FacetCount, KnownFacets};
use crate::store::fjall_kv::write_batch::WriteBatch;
use crate::store::group::GroupStore;
use crate::store::key::{self, Table};
use crate::store::kv::{Row, Scanned};
use xcron_core::apply::{FacetChange, IdChange};
use xcron_core::secondary_index::Facet;
use xcron_types::id::TaskKey;
use xcron_types::limits::TARGET_ROWS_MAX;

/// Tasks that an index has, each with the text from which on it is found.
pub type Indexed = Scanned<(Vec<u8>, TaskKey), Vec<u8>>;
/// When a fire has failed, and its task.
type FailedAt = (u64, TaskKey);

impl GroupStore {
    pub fn facet_count(&self, facet: Facet) -> Result<FacetCount, StoreError> {
        let stored = self.kv().get(Table::Facet, &key::facet_count(self.group(), facet))?;
        let decode = |bytes: Bytes| FacetCount::decode(&bytes).ok_or_else(|| self.torn());
        Ok(stored.map(decode).transpose()?.unwrap_or_default())
    }

    /// Up to `limit` tasks with this facet, in the order of their states. `from` is the key of a state, from which on they are read.
    /// `None`: there are too many for the index, so all tasks must be read.
    pub fn with_facet_bounded(&self, facet: Facet, from: &[u8], limit: usize) -> Result<Option<Indexed>, StoreError> {
        let (start, end) = self.facet_range(facet);
        let rows = self
            .kv()
            .scan_bounded(Table::Facet, &[&start, from].concat(), &end, limit)?;
        // Asked after the scan: the rows may have been removed in the meantime.
        if self.facet_count(facet)?.is_common {
            return Ok(None);
        }
        let state_key = |row: Bytes| row.get(start.len()..).map(<[u8]>::to_vec);
        let task = |(row, _): Row| state_key(row).and_then(|row| key::parse_task(&row).map(|key| (row, key)));
        rows.parse(task, state_key).map(Some).ok_or_else(|| self.torn())
    }

    fn facet_range(&self, facet: Facet) -> (Vec<u8>, Vec<u8>) {
        let start = key::facet_start(self.group(), facet);
        // Above the key of any state.
        (start.to_vec(), [&start[..], &[0xff; 3]].concat())
    }

    /// Up to `limit` tasks whose ids begin with `start` (`core::facet::id_text`), in order, each with its whole text. `from` is the text
    /// from which on they are read.
    pub fn with_ids_bounded(&self, start: &str, from: &[u8], limit: usize) -> Result<Indexed, StoreError> {
        let first = key::id_start(self.group(), start.as_bytes().max(from));
        // Above every character of an id.
        let end = [&key::id_start(self.group(), start.as_bytes())[..], &[0xff]].concat();
        let rows = self.kv().scan_bounded(Table::Facet, &first, &end, limit)?;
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
        let first = key::facet(self.group(), Facet::FailedAt(from.0), from.1);
        let end = key::facet_start(self.group(), Facet::FailedAt(to_ms));
        let rows = self.kv().scan_bounded(Table::Facet, &first, &end, limit)?;
        let failed = |row: Bytes| key::parse_failed_at(&row);
        rows.parse(|(row, _)| failed(row), failed).ok_or_else(|| self.torn())
    }

    /// Adds the rows for the changes of a batch. Called under the lock of all writers.
    pub(super) fn write_facets(
        &self,
        changes: &[FacetChange],
        known: &mut KnownFacets,
        batch: &mut WriteBatch,
    ) -> Result<(), StoreError> {
        let mut counted = Vec::with_capacity(changes.len());
        for change in changes {
            match change.facet {
                Facet::Label(_) | Facet::FailedAt(_) | Facet::Paused | Facet::Running | Facet::Retrying => {
                    self.write_facet(change, batch);
                }
                Facet::Target(_) if known.common.contains(&change.facet) => {}
                Facet::Target(_) | Facet::Failed | Facet::Pending(_) | Facet::Jobs(_) | Facet::Calendar(_) => {
                    counted.push(change);
                }
            }
        }

        counted.sort_by_key(|change| change.facet);
        let mut counts = Vec::with_capacity(2);
        for changes in counted.chunk_by(|one, next| one.facet == next.facet) {
            let facet = changes[0].facet;
            let before = match known.last_counts.binary_search_by_key(&facet, |(facet, _)| *facet) {
                Ok(index) => known.last_counts[index].1,
                Err(_) => self.facet_count(facet)?,
            };

            if before.is_common {
                known.common.insert(facet);
            } else {
                counts.push((facet, self.write_counted_facet(facet, before, changes, batch)?));
            }
        }

        // If the commit fails, these counts are wrong, but a store that has failed is never written again.
        known.last_counts = counts;
        Ok(())
    }

    /// Updates the count of one facet, and its rows if the facet has any. Returns the new count.
    fn write_counted_facet(
        &self,
        facet: Facet,
        before: FacetCount,
        changes: &[&FacetChange],
        batch: &mut WriteBatch,
    ) -> Result<FacetCount, StoreError> {
        let added = changes.iter().filter(|change| change.is_there).count() as u64;
        let tasks = (before.tasks + added).saturating_sub(changes.len() as u64 - added);
        let is_common = matches!(facet, Facet::Target(_)) && tasks > TARGET_ROWS_MAX;

        let after = FacetCount { tasks, is_common };
        let count_key = key::facet_count(self.group(), facet);
        batch.set(Table::Facet, &count_key, (tasks > 0).then_some(&after.encode()));

        if is_common {
            let (start, end) = self.facet_range(facet);
            for (key, _) in self.kv().scan(Table::Facet, &start, &end, usize::MAX)? {
                batch.set(Table::Facet, &key, None);
            }
        } else if matches!(facet, Facet::Target(_) | Facet::Failed) {
            for change in changes {
                self.write_facet(change, batch);
            }
        }
        Ok(after)
    }

    pub(super) fn write_id(&self, change: &IdChange, batch: &mut WriteBatch) {
        let key = key::id(self.group(), &change.id);
        batch.set(Table::Facet, &key, change.is_there.then_some(&[]));
    }

    fn write_facet(&self, change: &FacetChange, batch: &mut WriteBatch) {
        let key = key::facet(self.group(), change.facet, change.key);
        batch.set(Table::Facet, &key, change.is_there.then_some(&[]));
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
