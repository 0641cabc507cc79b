//! The index of facets and ids: finds the tasks of a group that have a label, a target, or failed fires, or whose ids begin alike.
//!
//! A row for each task and facet, except for targets that have had many tasks. Their tasks are found soon by reading
//! all tasks, so they have no rows, and a create costs nothing for them. This depends on the sizes of the applied
//! batches, so replicas may differ in it.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::key::{self, Table};
use crate::store::kv::{Row, Scanned, Write};
use xcron_core::apply::{FacetChange, IdChange};
use xcron_core::secondary_index::Facet;
use xcron_types::id::TaskKey;
use xcron_types::limits::TARGET_ROWS_MAX;

/// Tasks that an index has, each with the text from which on it is found.
pub type Indexed = Scanned<(Vec<u8>, TaskKey), Vec<u8>>;
/// When a fire has failed, and its task.
type FailedAt = (u64, TaskKey);

/// Number of tasks in a group that have a facet. Only counted for targets, failed fires, and pending tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FacetCount {
    /// Of a common facet, the number when it became one.
    pub tasks: u64,
    /// More than `TARGET_ROWS_MAX` tasks have had it at the same time. From then on it has no rows and is not counted.
    pub is_common: bool,
}

impl FacetCount {
    fn encode(self) -> Vec<u8> {
        [&self.tasks.to_be_bytes()[..], &[self.is_common.into()]].concat()
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (is_common, tasks) = bytes.split_last()?;
        Some(Self {
            tasks: u64::from_be_bytes(tasks.try_into().ok()?),
            is_common: *is_common != 0,
        })
    }
}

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

    /// The rows to write for the changes of a batch. `common` remembers the facets without rows. Called under the lock of all writers.
    pub(super) fn facet_writes(
        &self,
        changes: &[FacetChange],
        common: &mut BTreeSet<Facet>,
    ) -> Result<Vec<Write>, StoreError> {
        let (mut writes, mut counted): (Vec<Write>, BTreeMap<Facet, Vec<FacetChange>>) = Default::default();
        for change in changes {
            match change.facet {
                Facet::Label(_) | Facet::FailedAt(_) | Facet::Paused | Facet::Running | Facet::Retrying => {
                    writes.push(self.facet_row(change));
                }
                Facet::Target(_) if common.contains(&change.facet) => {}
                Facet::Target(_) | Facet::Failed | Facet::Pending(_) | Facet::Jobs(_) | Facet::Calendar(_) => {
                    counted.entry(change.facet).or_default().push(*change);
                }
            }
        }
        for (facet, changes) in counted {
            let before = self.facet_count(facet)?;
            if before.is_common {
                common.insert(facet);
                continue;
            }
            let added = changes.iter().filter(|change| change.is_there).count() as u64;
            let tasks = (before.tasks + added).saturating_sub(changes.len() as u64 - added);
            let is_common = matches!(facet, Facet::Target(_)) && tasks > TARGET_ROWS_MAX;
            let after = FacetCount { tasks, is_common };
            writes.push(Write {
                table: Table::Facet,
                key: key::facet_count(self.group(), facet).to_vec(),
                value: (tasks > 0).then(|| after.encode()),
            });
            if matches!(facet, Facet::Pending(_) | Facet::Jobs(_) | Facet::Calendar(_)) {
                continue;
            }
            if is_common {
                let (start, end) = self.facet_range(facet);
                let stored = self.kv().scan(Table::Facet, &start, &end, usize::MAX)?;
                writes.extend(stored.into_iter().map(|(key, _)| Write {
                    table: Table::Facet,
                    key: key.into(),
                    value: None,
                }));
            } else {
                writes.extend(changes.iter().map(|change| self.facet_row(change)));
            }
        }
        Ok(writes)
    }

    /// The rows to write for the ids of a batch.
    pub(super) fn id_writes(&self, changes: &[IdChange]) -> impl Iterator<Item = Write> {
        changes.iter().map(|change| Write {
            table: Table::Facet,
            key: key::id(self.group(), &change.id),
            value: change.is_there.then(Vec::new),
        })
    }

    fn facet_row(&self, change: &FacetChange) -> Write {
        Write {
            table: Table::Facet,
            key: key::facet(self.group(), change.facet, change.key),
            value: change.is_there.then(Vec::new),
        }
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
