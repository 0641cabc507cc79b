//! Checks that a group's tables are consistent with each other, and computes the digest by which its replicas are
//! compared.
//!
//! The hashes of the task states and auxiliary rows must add up to the digest that was maintained while the log was
//! applied. The states also determine which rows the other tables must have. Expected and actual rows are compared as
//! sums of hashes, so the check needs one pass and constant memory, and adds no cost to writes.
//!
//! `snapshot.rs` supplies the rows. See doc/design/storage.md#replica-verification.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::store::index_counts::IndexCount;
use crate::store::key::{self, Table};
use crate::store::kv::{KvError, ReadKv};
use xcron_core::apply::{GroupState, digest_of_row, timers_of};
use xcron_core::secondary_index::{IndexTerm, index_terms_of, listed_id};
use xcron_core::stored;
use xcron_core::task::{Life, TaskState};
use xcron_core::verify::Digest;
use xcron_types::id::{GroupId, TaskKey};

/// The version of the digest algorithm. Increase it whenever the same rows would get a different digest.
const DIGEST_VERSION: u8 = 1;
/// Maximum number of callback targets for which the check caches whether they are indexed.
const TARGETS_KEPT: usize = 1_024;

type Sums = [u64; Table::ALL.len()];

/// Accumulates the consistency check of one group. Rows may be added in any order.
#[derive(Debug)]
pub(super) struct RowCheck {
    group: GroupId,
    expected_checksums: Sums,
    actual_checksums: Sums,
    /// The group's stored count of pending tasks, minus those seen so far. Must be 0 at the end.
    pending: u64,
    unreadable: Option<Table>,
    digest: u64,
    /// For each callback target seen so far, whether the store has stopped indexing its tasks.
    unindexed_cache: BTreeMap<IndexTerm, bool>,
}

fn add(sum: &mut u64, part: u64) {
    *sum = sum.wrapping_add(part);
}

fn hash(key: &[u8], value: &[u8]) -> u64 {
    xxh3_64_with_seed(value, xxh3_64(key))
}

/// Returns the checksum of a row that counts tasks: the hash of its key, once for each task. Returns `None` if the row
/// cannot be decoded.
fn counter_checksum(key: &[u8], value: &[u8]) -> Option<u64> {
    let count = IndexCount::decode(value)?;
    // The store stops counting once very many tasks share a callback target, so that count is outdated.
    let counted_tasks = if count.is_common { 0 } else { count.tasks };
    Some(hash(key, &[]).wrapping_mul(counted_tasks))
}

/// Whether the store has an index row for each task with this index term.
fn is_indexed(index_term: IndexTerm) -> bool {
    match index_term {
        IndexTerm::Label(_)
        | IndexTerm::FailedAt(_)
        | IndexTerm::Paused
        | IndexTerm::Running
        | IndexTerm::Retrying
        | IndexTerm::Target(_)
        | IndexTerm::Failed => true,
        IndexTerm::Pending(_) | IndexTerm::Jobs(_) | IndexTerm::Calendar(_) => false,
    }
}

/// Whether the store keeps a count of the tasks with this index term.
fn is_counted(index_term: IndexTerm) -> bool {
    match index_term {
        IndexTerm::Target(_)
        | IndexTerm::Failed
        | IndexTerm::Pending(_)
        | IndexTerm::Jobs(_)
        | IndexTerm::Calendar(_) => true,
        IndexTerm::Label(_) | IndexTerm::FailedAt(_) | IndexTerm::Paused | IndexTerm::Running | IndexTerm::Retrying => {
            false
        }
    }
}

impl RowCheck {
    pub fn new(group: GroupId, state: GroupState) -> Self {
        let mut expected = Sums::default();
        expected[Table::State as usize] = state.digest;
        Self {
            group,
            expected_checksums: expected,
            actual_checksums: Sums::default(),
            pending: state.pending,
            unreadable: None,
            digest: hash(&state.generation.to_be_bytes(), &[]),
            unindexed_cache: BTreeMap::new(),
        }
    }

    /// Adds one row to the digest, and to the checksum of its table. `view` is the snapshot that the row comes from.
    ///
    /// The digest covers all tables, and is compared with those of the other replicas. Each table also has a checksum,
    /// which is compared with the value that this replica's own task states predict.
    pub fn add_row(&mut self, view: &dyn ReadKv, table: Table, row_key: &[u8], value: &[u8]) -> Result<(), KvError> {
        self.add_to_digest(table, row_key, value);

        // `Table::IndexTerm` holds the secondary indexes, and also auxiliary rows such as stored responses. The group's
        // stored checksum covers those rows together with the task states, so they count towards `Table::State`.
        let is_auxiliary = table == Table::IndexTerm && key::is_auxiliary(row_key);
        if is_auxiliary {
            self.add_auxiliary_row_to_checksum(row_key, value);
            return Ok(());
        }

        // Checking a row decodes it, and yields the hash that it adds to its table's checksum.
        match self.check_row(view, table, row_key, value)? {
            Some(row_hash) => add(&mut self.actual_checksums[table as usize], row_hash),
            // The row cannot be decoded.
            None => self.unreadable = Some(table),
        }
        Ok(())
    }

    /// Adds an auxiliary row to the checksum of the task states, because the group's stored checksum covers both.
    fn add_auxiliary_row_to_checksum(&mut self, row_key: &[u8], value: &[u8]) {
        let Some(parsed_key) = key::parse_auxiliary(row_key) else {
            self.unreadable = Some(Table::IndexTerm);
            return;
        };
        let row_hash = parsed_key.digest(value);
        add(&mut self.actual_checksums[Table::State as usize], row_hash);
    }

    fn add_to_digest(&mut self, table: Table, key: &[u8], value: &[u8]) {
        // Leave out the index of tasks by callback target. That index can differ between healthy replicas, depending on
        // how each has batched the log entries.
        let is_target_index = table == Table::IndexTerm && key::is_of_target(key);
        if !is_target_index {
            let row_hash = hash(key, value);
            add(&mut self.digest, hash(&row_hash.to_be_bytes(), &[table as u8]));
        }
    }

    /// Returns a row's contribution to its table's checksum, or `None` if the row cannot be decoded.
    ///
    /// Each task state adds the rows that it predicts to the expected checksums. So only the predictable part of
    /// another row is hashed: a definition's revision, a whole timer, and just the key of a history or index (`IndexTerm`)
    /// row.
    fn check_row(&mut self, view: &dyn ReadKv, table: Table, key: &[u8], value: &[u8]) -> Result<Option<u64>, KvError> {
        Ok(match table {
            Table::Task => stored::decode_task(value)
                .ok()
                .map(|task| hash(key, &task.revision.to_be_bytes())),
            Table::State => self.add_state(view, key, value)?,
            Table::Due => Some(hash(key, value)),
            Table::IndexTerm if key::is_index_count(key) => counter_checksum(key, value),
            Table::History | Table::IndexTerm => Some(hash(key, &[])),
        })
    }

    /// Records which rows a task's state requires in the other tables, and returns the state's contribution to the
    /// digest. Returns `None` if the row cannot be decoded.
    fn add_state(&mut self, view: &dyn ReadKv, row: &[u8], value: &[u8]) -> Result<Option<u64>, KvError> {
        let Some(key) = key::parse_task(row) else {
            return Ok(None);
        };
        if self.group != GroupId::DIRECTORY {
            let Ok(state) = stored::decode_state(value) else {
                return Ok(None);
            };
            self.expect_rows(key, &state);
            self.expect_index_terms(view, key, &state)?;
        }
        Ok(Some(digest_of_row(key, value)))
    }

    fn expect(&mut self, table: Table, key: &[u8], value: &[u8]) {
        add(&mut self.expected_checksums[table as usize], hash(key, value));
    }

    /// Records the rows that a task's state requires in the other tables: its definition, its timers and its history
    /// pages. Also counts a pending task off the group's stored total.
    fn expect_rows(&mut self, key: TaskKey, state: &TaskState) {
        self.pending = self.pending.wrapping_sub(u64::from(state.life == Life::Pending));
        if state.life != Life::Deleted {
            self.expect(Table::Task, &key::task(key), &state.revision.to_be_bytes());
        }
        for (at_ms, entry) in timers_of(state) {
            self.expect(Table::Due, &key::due(self.group, at_ms, key), &key::due_entry(entry));
        }
        for number in state.pages.first..state.pages.end {
            // The state does not determine a page's content, so only its key is checked.
            self.expect(Table::History, &key::page(key, number), &[]);
        }
    }

    /// Records the index rows and counters that a task must have, so that the check notices if one is missing. An index term
    /// is a property by which tasks are listed or counted, such as a label.
    fn expect_index_terms(&mut self, view: &dyn ReadKv, key: TaskKey, state: &TaskState) -> Result<(), KvError> {
        // The index of ids omits deleted tasks.
        if let Some(id) = listed_id(state) {
            self.expect_index_key(&key::id(self.group, id));
        }

        let distinct_index_terms: BTreeSet<_> = index_terms_of(state).collect();
        for index_term in distinct_index_terms {
            // A callback target that very many tasks share is neither indexed nor counted.
            if matches!(index_term, IndexTerm::Target(_)) && self.is_unindexed_target(view, index_term)? {
                continue;
            }

            if is_indexed(index_term) {
                self.expect_index_key(&key::index_term(self.group, index_term, key));
            }
            if is_counted(index_term) {
                // A counter's checksum is the hash of its key times its count, so each task adds that hash once.
                self.expect_index_key(&key::index_count(self.group, index_term));
            }
        }

        Ok(())
    }

    /// Records that the table of indexes must have a row with this key. The row's value is not part of the hash.
    fn expect_index_key(&mut self, key: &[u8]) {
        self.expect(Table::IndexTerm, key, &[]);
    }

    /// Whether so many tasks share a callback `target` that the store no longer indexes them. Caches the result.
    fn is_unindexed_target(&mut self, view: &dyn ReadKv, target: IndexTerm) -> Result<bool, KvError> {
        if let Some(cached) = self.unindexed_cache.get(&target) {
            return Ok(*cached);
        }
        let is_unindexed = self.read_unindexed_flag(view, target)?;

        // Bound the memory of the cache by emptying it when it is full.
        if self.unindexed_cache.len() == TARGETS_KEPT {
            self.unindexed_cache.clear();
        }
        self.unindexed_cache.insert(target, is_unindexed);
        Ok(is_unindexed)
    }

    /// Reads whether the store has stopped indexing the tasks of a callback `target`. The row that counts those tasks
    /// has a flag for this, `is_common`.
    fn read_unindexed_flag(&self, view: &dyn ReadKv, target: IndexTerm) -> Result<bool, KvError> {
        let encoded = view.get(Table::IndexTerm, &key::index_count(self.group, target))?;
        let counter_row = encoded.and_then(|bytes| IndexCount::decode(&bytes));
        Ok(counter_row.is_some_and(|row| row.is_common))
    }

    /// Returns the digest of the rows added so far.
    pub fn digest(&self) -> Digest {
        Digest {
            version: DIGEST_VERSION,
            sum: self.digest,
        }
    }

    /// Describes the inconsistency that was found, if any. Call this after all rows have been added.
    pub fn fault(&self) -> Option<String> {
        let differs =
            |table: &Table| self.expected_checksums[*table as usize] != self.actual_checksums[*table as usize];
        if let Some(table) = self.unreadable {
            return Some(format!("table `{}` contains an unreadable row", table.name()));
        }
        if differs(&Table::State) || self.pending != 0 {
            return Some("table `state` does not match its digest".to_owned());
        }
        let table = Table::ALL.into_iter().find(differs)?;
        Some(format!("table `{}` does not match table `state`", table.name()))
    }
}

#[cfg(test)]
mod tests;
