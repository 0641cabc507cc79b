//! One group's part of the store: reads its tasks, commits the changes of each batch of entries, and scans the due index.
//!
//! `raft/machine.rs` is the only writer.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use xcron_core::auxiliary::{AuxRow, Freeze, FreezeStage};
use xcron_core::features::alerts::rules::RuleSet;
use xcron_core::history::KnownRules;

use crate::header_keys::HeaderKeys;
use crate::store::alert_rules::DecodedRules;
use crate::store::commits::{Commits, GroupMeta};
use crate::store::error::StoreError;
use crate::store::fjall_kv::write_batch::WriteBatch;
use crate::store::index_counts::KnownIndexTerms;
use crate::store::key::{self, Fact, Table};
use crate::store::kv::{Kv, Row, Scanned, Write, lock_unless_stalled};
use crate::store::prepared::Prepared;
use crate::store::recent_work::RecentWork;
use xcron_core::apply::{Changes, DueEntry, View, digest_of_row};
use xcron_core::auxiliary::AuxKey;
use xcron_core::directory::Directory;
use xcron_core::features::calendars;
use xcron_core::stored::{self, RecordError};
use xcron_core::task::{HistoryPage, Task, TaskState};
use xcron_types::id::{GroupCount, GroupId, TaskKey};

mod prepare;

const LOWEST_KEY: TaskKey = TaskKey([0; 16]);

/// An entry of the due index.
pub type Due = (u64, TaskKey, DueEntry);

/// A row of the state table: its stored key, the key of the task, and its state.
pub type TaskRow = (Vec<u8>, TaskKey, TaskState);

/// One group's rows in the store.
#[derive(Debug)]
pub struct GroupStore {
    kv: Arc<dyn Kv>,
    groups: GroupCount,
    group: GroupId,
    /// They open the tasks that are read.
    pub header_keys: HeaderKeys,
    /// Shared by all groups of a node.
    pub decoded_rules: Arc<DecodedRules>,
    /// Locked during every commit of rows or of the mark. So a new entry before the mark and a change of the mark
    /// cannot happen at the same time. A commit waits for a stalled store, so the runtime never takes this lock.
    mark: Mutex<Mark>,
    /// A copy of the mark's instant for readers. Changed under the lock.
    low_water_ms: AtomicU64,
    known_rules: KnownRules,
    prepared: Prepared,
    recent_work: RecentWork,
    /// A copy of what the row of [`Freeze`] says, because each write and each attempt asks.
    freeze: Mutex<FreezeStage>,
}

/// The low-water mark, whether it may change, and what the writer knows about the stored rows.
#[derive(Clone, Debug)]
struct Mark {
    /// The due index has no entry before this instant.
    at_ms: u64,
    rows: Rows,
    commits: Commits,
    index_terms: KnownIndexTerms,
}

/// What is happening to the group's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rows {
    /// The rows are consistent, and entries are applied to them.
    Whole,
    /// They are being replaced by the rows of a snapshot. The mark stays at 0 until all new rows are there, so that no
    /// due time is missed.
    Replaced,
    /// They will be removed.
    Closed,
}

impl GroupStore {
    /// Opens the group's rows and checks that no table lacks a commit.
    pub fn open(kv: Arc<dyn Kv>, groups: GroupCount, group: GroupId) -> Result<(Self, GroupMeta), StoreError> {
        let (meta, commits) = Commits::load(kv.as_ref(), group)?;
        let low_water = kv.get(Table::Due, &key::fact(Fact::LowWater, group))?;
        let low_water = low_water.and_then(|bytes| Some(u64::from_be_bytes(bytes.as_ref().try_into().ok()?)));
        let store = Self::with_mark(kv, groups, group, low_water.unwrap_or(0), commits);
        store.read_freeze();
        Ok((store, meta))
    }

    /// The group's rows without any check. Only for replacing or removing them.
    pub(super) fn unchecked(kv: Arc<dyn Kv>, groups: GroupCount, group: GroupId) -> Self {
        Self::with_mark(kv, groups, group, 0, Commits::default())
    }

    fn with_mark(kv: Arc<dyn Kv>, groups: GroupCount, group: GroupId, at_ms: u64, commits: Commits) -> Self {
        Self {
            kv,
            groups,
            group,
            header_keys: HeaderKeys::default(),
            decoded_rules: Arc::default(),
            low_water_ms: AtomicU64::new(at_ms),
            known_rules: KnownRules::default(),
            prepared: Prepared::default(),
            recent_work: RecentWork::default(),
            freeze: Mutex::new(FreezeStage::Ended),
            mark: Mutex::new(Mark {
                at_ms,
                rows: Rows::Whole,
                commits,
                index_terms: KnownIndexTerms::default(),
            }),
        }
    }

    /// The group.
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The number of groups in the store.
    pub fn groups(&self) -> GroupCount {
        self.groups
    }

    /// [`FreezeStage::Ended`] unless the group is frozen.
    pub fn freeze_stage(&self) -> FreezeStage {
        *self.freeze.lock()
    }

    /// A damaged store must still open, to be salvaged or repaired.
    fn read_freeze(&self) {
        let row = self.row::<Freeze>(&Freeze::key([], self.home())).ok().flatten();
        *self.freeze.lock() = row.map_or(FreezeStage::Ended, |row| row.stage);
    }

    /// The last few tasks of `only_namespace`, or of each namespace, that have entered an index of unfinished work.
    pub fn recently_unfinished(&self, only_namespace: Option<&str>) -> Vec<TaskKey> {
        self.recent_work.tasks(only_namespace)
    }

    /// The key-value store.
    pub fn kv(&self) -> &Arc<dyn Kv> {
        &self.kv
    }

    /// Writes the changes of a batch of entries together with the position after it, all or nothing. Takes the rows of
    /// tasks and states out of `changes`.
    pub fn commit(&self, meta: &GroupMeta, changes: &mut Changes) -> Result<(), StoreError> {
        let written = changes.tasks.iter().chain(&changes.states);
        let written: Vec<TaskKey> = written.map(|(key, _)| *key).collect();
        let changes_freeze = changes.auxiliary.iter().any(|(key, _)| key.kind == Freeze::KIND);
        self.recent_work.note(changes);
        let mut batch = self.take_rows(changes);

        let mut mark = self.whole("an entry is applied")?;
        self.write_index_terms(&changes.index_terms, &mut mark.index_terms, &mut batch)?;

        let added_dues = changes.dues.iter().filter(|due| due.after.is_some());
        let lowest = added_dues.map(|due| due.at_ms).min();
        let lowered = lowest.filter(|lowest| lowest < &mark.at_ms);
        if let Some(at_ms) = lowered {
            let write = self.low_water_write(at_ms);
            batch.set(write.table, &write.key, write.value.as_deref());
        }

        let mut commits = mark.commits;
        commits.record(self.group, meta, &mut batch);
        self.kv.commit_batch(batch)?;

        self.prepared.discard(written.into_iter());
        if changes_freeze {
            self.read_freeze();
        }
        mark.commits = commits;
        if let Some(at_ms) = lowered {
            self.move_mark(&mut mark, at_ms);
        }
        Ok(())
    }

    /// Collects the changes that do not depend on stored rows, and so need no lock.
    fn take_rows(&self, changes: &mut Changes) -> WriteBatch {
        let mut batch = WriteBatch::new();

        for (key, value) in changes.tasks.drain(..) {
            batch.set(Table::Task, &key::task(key), value.as_deref());
        }
        for (key, value) in changes.states.drain(..) {
            batch.set(Table::State, &key::task(key), value.as_deref());
        }
        for (key, number, value) in changes.pages.drain(..) {
            batch.set(Table::History, &key::page(key, number), value.as_deref());
        }
        if let Some(row) = changes.directory.take() {
            batch.set(Table::State, &key::directory(), Some(&row));
        }
        for (key, value) in changes.auxiliary.drain(..) {
            batch.set(Table::IndexTerm, &key::auxiliary(self.group, &key), value.as_deref());
        }

        for change in &changes.ids {
            self.write_id(change, &mut batch);
        }
        for due in &changes.dues {
            let value = due.after.map(key::due_entry);
            let key = key::due(self.group, due.at_ms, due.key);
            batch.set(Table::Due, &key, value.as_ref().map(|value| &value[..]));
        }
        batch
    }

    /// Up to `limit` entries of the due index, from `from` on and before `to_ms`, in order. Steps over any number of removed entries.
    pub fn dues(&self, from: (u64, TaskKey), to_ms: u64, limit: usize) -> Result<Vec<Due>, StoreError> {
        let (first, end) = (key::due(self.group, from.0, from.1), key::due_from(self.group, to_ms));
        let found = self.kv.scan(Table::Due, &first, &end, limit)?;
        Ok(self
            .parse_dues(Scanned {
                found,
                stopped_at: None,
            })?
            .found)
    }

    /// The same for the runtime's threads: it may stop early.
    pub fn dues_bounded(
        &self,
        from: (u64, TaskKey),
        to_ms: u64,
        limit: usize,
    ) -> Result<Scanned<Due, (u64, TaskKey)>, StoreError> {
        let (first, end) = (key::due(self.group, from.0, from.1), key::due_from(self.group, to_ms));
        self.parse_dues(self.kv.scan_bounded(Table::Due, &first, &end, limit)?)
    }

    fn parse_dues(&self, rows: Scanned<Row, Bytes>) -> Result<Scanned<Due, (u64, TaskKey)>, StoreError> {
        let position = |key: Bytes| key::parse_due(&key).map(|(_, at_ms, key)| (at_ms, key));
        let due = |(key, entry): Row| {
            let (at_ms, key) = position(key)?;
            Some((at_ms, key, key::parse_due_entry(&entry)?))
        };
        rows.parse(due, position).ok_or_else(|| StoreError::Torn {
            group: self.group,
            what: "the due index contains a row with an unexpected layout".into(),
        })
    }

    /// Up to `limit` states of the group's tasks with their stored keys, from the key `from` on. If `from` is empty,
    /// starts at the first one. Also returns the key from which to continue, unless the last state was read.
    pub fn states_bounded(&self, from: &[u8], limit: usize) -> Result<(Vec<TaskRow>, Option<Vec<u8>>), StoreError> {
        self.states_where(from, limit, |_, _| Ok(true))
    }

    /// Like [`Self::states_bounded`], but steps over plain one-shots and deleted tasks without decoding them, unless they
    /// have a ledger. Those tasks count towards `limit`.
    pub fn schedules_bounded(&self, from: &[u8], limit: usize) -> Result<(Vec<TaskRow>, Option<Vec<u8>>), StoreError> {
        self.states_where(from, limit, |row_key, state| {
            let outline = self.decoded(stored::outline_state(state))?;
            if outline.has_ledger {
                return Ok(true);
            }
            // Most states belong to ended orders, and looking for their definitions could read the disk.
            if outline.is_past_only_due_time {
                return Ok(false);
            }

            let task = self.kv.get(Table::Task, row_key)?;
            Ok(task.is_some_and(|task| !stored::is_plain_one_shot(&task)))
        })
    }

    /// Decodes the scanned states for whose stored key and value `is_wanted` holds.
    fn states_where(
        &self,
        from: &[u8],
        limit: usize,
        is_wanted: impl Fn(&[u8], &[u8]) -> Result<bool, StoreError>,
    ) -> Result<(Vec<TaskRow>, Option<Vec<u8>>), StoreError> {
        let Scanned { found, stopped_at } = self.task_rows(Table::State, from, limit)?;
        let next = match found.last() {
            Some((row, _)) if found.len() == limit => Some([row, &[0][..]].concat()),
            _ => stopped_at.map(Vec::from),
        };

        let mut states = Vec::new();
        for (row, value) in found {
            let key = key::parse_task(&row).ok_or_else(|| StoreError::Torn {
                group: self.group,
                what: "the state table contains a row with an unexpected layout".into(),
            })?;
            if is_wanted(&row, &value)? {
                states.push((row.to_vec(), key, self.decoded(stored::decode_state(&value))?));
            }
        }
        Ok((states, next))
    }

    /// The first task with pages of history from the key `from` on, if the scan finds one, and the key from which to continue.
    pub fn next_with_history(&self, from: &[u8]) -> Result<(Option<TaskKey>, Option<Vec<u8>>), StoreError> {
        let Scanned { found, stopped_at } = self.task_rows(Table::History, from, 1)?;
        let task = (found.first()).and_then(|(page, _)| key::parse_task(page.split_last_chunk::<4>()?.0));
        let behind = task.map(|task| key::page(task, u32::MAX).to_vec());
        Ok((task, behind.or(stopped_at.map(Vec::from))))
    }

    /// The group's rows in a table whose keys begin with the shard.
    fn task_rows(&self, table: Table, from: &[u8], limit: usize) -> Result<Scanned<Row, Bytes>, StoreError> {
        let shards = self.groups.shards_of(self.group);
        let (first, end) = (key::shard(shards.start), key::shard(shards.end));
        Ok(self.kv.scan_bounded(table, from.max(&first), &end, limit)?)
    }

    /// The due index is empty before this instant. Every scan starts here, so that it skips the tombstones of removed
    /// entries.
    pub fn low_water_ms(&self) -> u64 {
        self.low_water_ms.load(Ordering::SeqCst)
    }

    fn move_mark(&self, mark: &mut Mark, at_ms: u64) {
        mark.at_ms = at_ms;
        self.low_water_ms.store(at_ms, Ordering::SeqCst);
    }

    /// Raises the low-water mark to the first entry, but not above `to_ms`. The mark is local to this replica and is
    /// not synced: after a crash an older mark only makes the next scan longer. It does not change while the rows are
    /// being replaced or removed, or while a commit waits for a stalled store. Blocks.
    pub fn raise_low_water(&self, to_ms: u64) -> Result<u64, StoreError> {
        let Some(mut mark) = lock_unless_stalled(&self.mark, self.kv.as_ref()) else {
            return Ok(self.low_water_ms());
        };
        if mark.rows != Rows::Whole {
            return Ok(mark.at_ms);
        }
        let first = self.dues((mark.at_ms, LOWEST_KEY), to_ms, 1)?;
        let raised = first.first().map_or(to_ms, |(at_ms, ..)| *at_ms);
        if raised > mark.at_ms {
            self.kv.commit_fact(self.low_water_write(raised))?;
            self.move_mark(&mut mark, raised);
        }
        Ok(mark.at_ms)
    }

    /// Lowers the mark to the first entry before it, if there is one. That would be a bug, and no scan would find this
    /// entry. Reads the tombstones of all removed entries, without the lock, so that commits do not wait.
    pub fn heal_low_water(&self) -> Result<Option<Due>, StoreError> {
        let below = self.dues((0, LOWEST_KEY), self.low_water_ms(), 1)?;
        let Some(found) = below.first().copied() else {
            return Ok(None);
        };
        let mut mark = self.mark.lock();
        // The entry may have been added, and fired, after the scan.
        let row = key::due(self.group, found.0, found.1);
        if mark.rows != Rows::Whole || mark.at_ms <= found.0 || self.kv.get(Table::Due, &row)?.is_none() {
            return Ok(None);
        }
        self.kv.commit_fact(self.low_water_write(found.0))?;
        self.move_mark(&mut mark, found.0);
        Ok(Some(found))
    }

    /// Whether the rows are consistent: they are not being replaced or removed. Blocks.
    pub fn is_whole(&self) -> bool {
        self.mark.lock().rows == Rows::Whole
    }

    /// From now on, the rows may only be removed. Blocks.
    pub fn close(&self) {
        self.mark.lock().rows = Rows::Closed;
    }

    /// Stores that the rows are damaged, until a snapshot replaces them. Rows that are being removed need no mark.
    pub fn mark_damaged(&self, cause: &str) -> Result<(), StoreError> {
        let mark = self.mark.lock();
        if mark.rows == Rows::Whole {
            self.kv
                .commit(vec![self.fact_write(Fact::Damaged, Some(cause.into()))])?;
        }
        Ok(())
    }

    /// Why the rows were marked as damaged, if they were.
    pub fn damage(&self) -> Result<Option<String>, StoreError> {
        let cause = self.kv.get(Table::State, &key::fact(Fact::Damaged, self.group))?;
        Ok(cause.map(|cause| String::from_utf8_lossy(&cause).into_owned()))
    }

    /// Starts to replace the rows. This is stored, so the next process knows it too. The mark is set to 0 and stays
    /// there. Uses one batch, under the lock of all writers.
    pub(super) fn begin_replacing(&self) -> Result<(), StoreError> {
        let mut mark = self.whole("a snapshot is installed")?;
        self.kv.commit(vec![
            self.low_water_write(0),
            self.fact_write(Fact::Installing, Some(Vec::new())),
        ])?;
        *mark = Mark {
            at_ms: 0,
            rows: Rows::Replaced,
            commits: Commits::default(),
            index_terms: KnownIndexTerms::default(),
        };
        self.move_mark(&mut mark, 0);
        Ok(())
    }

    /// Ends the replacement. The rows are consistent again, at the position in `meta`.
    pub(super) fn end_replacing(&self, meta: &GroupMeta) -> Result<(), StoreError> {
        let mut mark = self.mark.lock();
        let mut writes = mark.commits.rows(self.group, meta);
        writes.extend([self.low_water_write(0), self.fact_write(Fact::Installing, None)]);
        writes.push(self.fact_write(Fact::Damaged, None));
        self.kv.commit(writes)?;
        self.expire_prepared(u64::MAX);
        self.read_freeze();
        // Markers decide which operations are proposed and how they are applied, so they must follow the new rows.
        self.known_rules.forget();
        mark.rows = Rows::Whole;
        Ok(())
    }

    /// Locks the mark, if the rows may be written. `what` names the operation for the error text.
    fn whole(&self, what: &str) -> Result<MutexGuard<'_, Mark>, StoreError> {
        let mark = self.mark.lock();
        match mark.rows {
            Rows::Whole => Ok(mark),
            Rows::Replaced | Rows::Closed => Err(StoreError::Torn {
                group: self.group,
                what: format!("{what} while the rows are being replaced or removed"),
            }),
        }
    }

    fn fact_write(&self, fact: Fact, value: Option<Vec<u8>>) -> Write {
        Write {
            table: Table::State,
            key: key::fact(fact, self.group).to_vec(),
            value,
        }
    }

    fn low_water_write(&self, at_ms: u64) -> Write {
        let key = key::fact(Fact::LowWater, self.group).to_vec();
        Write {
            table: Table::Due,
            key,
            value: Some(at_ms.to_be_bytes().to_vec()),
        }
    }

    /// Whether the task exists and is recurring. This is cheaper than reading its whole state.
    pub fn is_recurring(&self, key: TaskKey) -> Result<bool, StoreError> {
        Ok(self.read_state(key, stored::is_state_recurring)? == Some(true))
    }

    /// Decodes the row of a task's state, from the prefetched rows if it is among them.
    fn read_state<T>(
        &self,
        key: TaskKey,
        decode: impl FnOnce(&[u8]) -> Result<T, RecordError>,
    ) -> Result<Option<T>, StoreError> {
        let decoded = if let Some(rows) = self.prepared.get(key) {
            decode(rows.state())
        } else if let Some(row) = self.kv.get(Table::State, &key::task(key))? {
            decode(&row)
        } else {
            return Ok(None);
        };

        match decoded {
            Ok(value) => Ok(Some(value)),
            Err(error) => self.decoded(Err(error)),
        }
    }

    /// Enough to show a task, but not to compute its due times.
    pub fn task_without_calendar(&self, key: TaskKey) -> Result<Option<Task>, StoreError> {
        let Some(bytes) = self.kv.get(Table::Task, &key::task(key))? else {
            return Ok(None);
        };
        let mut task = self.decoded(stored::decode_task(&bytes))?;
        self.header_keys.open_in_place(&mut task);
        Ok(Some(task))
    }

    /// See [`stored::has_rezoned_exclusion`].
    pub fn has_rezoned_exclusion(&self, key: TaskKey) -> Result<bool, StoreError> {
        Ok((self.kv.get(Table::Task, &key::task(key))?).is_some_and(|bytes| stored::has_rezoned_exclusion(&bytes)))
    }

    /// The revision of the directory, if this is its group.
    pub fn directory_revision(&self) -> Result<u64, StoreError> {
        let bytes = self.kv.get(Table::State, &key::directory())?;
        bytes.map_or(Ok(0), |bytes| self.decoded(stored::directory_revision(&bytes)))
    }

    pub(super) fn decoded<T>(&self, result: Result<T, RecordError>) -> Result<T, StoreError> {
        result.map_err(|error| StoreError::Record {
            group: self.group,
            error,
        })
    }
}

impl View for GroupStore {
    type Error = StoreError;

    fn state(&self, key: TaskKey) -> Result<Option<TaskState>, StoreError> {
        self.read_state(key, stored::decode_state)
    }

    fn state_with_digest(&self, key: TaskKey) -> Result<Option<(TaskState, u64)>, StoreError> {
        self.read_state(key, |row| Ok((stored::decode_state(row)?, digest_of_row(key, row))))
    }

    fn task(&self, key: TaskKey) -> Result<Option<Task>, StoreError> {
        let Some(mut task) = self.task_without_calendar(key)? else {
            return Ok(None);
        };
        calendars::attach(self, &mut task)?;
        Ok(Some(task))
    }

    fn page(&self, key: TaskKey, number: u32) -> Result<Option<HistoryPage>, StoreError> {
        let bytes = self.kv.get(Table::History, &key::page(key, number))?;
        bytes.map(|bytes| self.decoded(stored::decode_page(&bytes))).transpose()
    }

    fn directory(&self) -> Result<Directory, StoreError> {
        let bytes = self.kv.get(Table::State, &key::directory())?;
        let found = bytes.map(|bytes| self.decoded(stored::decode_directory(&bytes)));
        Ok(found.transpose()?.unwrap_or_default())
    }

    fn auxiliary(&self, key: &AuxKey) -> Result<Option<Bytes>, StoreError> {
        Ok(self.kv.get(Table::IndexTerm, &key::auxiliary(self.group, key))?)
    }

    fn decode_alert_rules(&self, bytes: &[u8]) -> Result<Arc<RuleSet>, RecordError> {
        self.decoded_rules.decode(bytes)
    }

    fn known_rules(&self) -> Option<&KnownRules> {
        Some(&self.known_rules)
    }

    fn home(&self) -> TaskKey {
        TaskKey(u128::from(self.groups.shards_of(self.group).start).to_be_bytes())
    }

    fn unreadable(&self, error: RecordError) -> Option<StoreError> {
        self.decoded::<()>(Err(error)).err()
    }
}

#[cfg(test)]
mod tests;
