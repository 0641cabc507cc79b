//! Migrates the replica of one group: its rows, its Raft vote, and its unapplied log entries.
//!
//! Each entry keeps its position and its leader, and is marked as committed only if it was known to be. The entry's
//! operations are replaced by the rows that they produce. Those rows depend only on the log up to that entry, so
//! replicas that migrate at different positions end up identical.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;

use crate::format1::convert::{self, NewRows};
use crate::format1::error::MigrationError;
use crate::format1::machine;
use crate::format1::records as old;
use crate::format1::records::{Meta, Payload, Removal, Rows, Tombstone};
use crate::format1::state::OldState;
use crate::raft::records::{self, AppliedPosition, Content, EntryRecord, LogId, Vote};
use xcron_core::apply::digest_of_row;
use xcron_core::backup::BackupRow;
use xcron_core::op::{self, EncodedOps, Op};
use xcron_storage::identity::Identity;
use xcron_storage::store::departure::{self, Departure};
use xcron_storage::store::key::{self, Table};
use xcron_storage::store::{GroupStore, Kv, KvError};
use xcron_storage::wal::{Done, Wal, Writer};
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::SHARDS;

/// Maximum size of one batch of rows or log entries.
const BATCH_BYTES_MAX: usize = 1 << 20;
const SCAN_ROWS: usize = 256;

/// A checksum of all tasks, with which the migration verifies its result: the wrapping sum of the hashes of their
/// definition rows and state rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Computes the fingerprint of all tasks in a store.
    pub fn of(kv: &dyn Kv) -> Result<Self, KvError> {
        let mut sum = 0_u64;
        for table in [Table::Task, Table::State] {
            let mut from = key::shard(0).to_vec();
            loop {
                let rows = kv.scan(table, &from, &key::shard(SHARDS), SCAN_ROWS)?;
                let Some((last_key, _)) = rows.last() else { break };
                from = first_key_after(last_key);

                for (row_key, value) in rows {
                    // A row with a malformed key must change the sum too.
                    let hash = key::parse_task(&row_key).map_or(1, |key| digest_of_row(key, &value));
                    sum = sum.wrapping_add(hash);
                }
            }
        }
        Ok(Self(sum))
    }

    fn replace(&mut self, key: TaskKey, before: Option<&NewRows>, after: Option<&NewRows>) {
        let hash = |rows: &NewRows| {
            let task = rows.task.as_ref().map_or(0, |task| digest_of_row(key, task));
            task.wrapping_add(digest_of_row(key, &rows.state))
        };
        self.0 = (self.0.wrapping_sub(before.map_or(0, hash))).wrapping_add(after.map_or(0, hash));
    }
}

/// Returns the lowest key that sorts after `key`.
fn first_key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0][..]].concat()
}

/// Builds the replica of `new_group` from the format 1 replica of `old_group`. The two ids differ only for the
/// directory group, which format 1 lacks.
pub(super) struct GroupMigration<'a> {
    pub old_state: &'a OldState,
    pub old_log: &'a Wal,
    pub old_group: GroupId,
    pub new_group: GroupId,
    pub identity: &'a Identity,
    pub kv: &'a Arc<dyn Kv>,
    pub log: &'a Wal,
}

/// The group's state after the log entries that have been translated so far.
struct ReplayState<'a> {
    /// Rises with each new leader.
    leader_generation: u64,
    /// The current rows of each task that the translated entries have touched. `None` means that the task does not
    /// exist.
    tasks: BTreeMap<TaskKey, Option<Rows>>,
    fingerprint: &'a mut Fingerprint,
}

/// The condition in which the old release has left a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplicaCondition {
    Complete,
    PartlyRemoved,
    InstallingSnapshot,
}

/// Converts a log index of format 1, which counts from 0, to the current format, which counts from 1.
fn to_new_index(old_index: u64) -> u64 {
    old_index + 1
}

fn to_old_index(new_index: u64) -> u64 {
    new_index - 1
}

impl GroupMigration<'_> {
    /// Migrates the replica, and adds its tasks to `fingerprint`.
    ///
    /// The votes come first, then the rows of the store, and last the log entries that the store has not applied yet.
    /// The old log counts its entries from 0, whereas the converted ids and the new log count from 1.
    pub async fn run(&self, writer: &mut Writer, fingerprint: &mut Fingerprint) -> Result<(), MigrationError> {
        let stored_log = self.old_log.group(self.old_group.0);
        let vote = stored_log
            .vote
            .as_deref()
            .map(|vote| old::read("vote", vote))
            .transpose()?;
        let vote = vote.map(convert::vote);
        let purged = stored_log
            .purged
            .as_ref()
            .map(|(_, mark)| old::read("purge mark", mark));
        let purged = purged.transpose()?.map(convert::log_id).unwrap_or_default();
        let last_entry = match stored_log.last_index {
            Some(index) => self.id_at_old_index(index)?,
            None => purged,
        };

        let removal = self.old_state.last_removal(self.old_group)?;
        let condition = self.condition(removal.as_ref())?;
        let earlier_tombstone = removal.map(|removal| removal.tombstone);
        self.migrate_votes(writer, condition, earlier_tombstone, vote, last_entry)
            .await?;
        if condition != ReplicaCondition::Complete {
            // Drop the incomplete rows. The leader sends them again if this node is still a member.
            return Ok(());
        }

        let meta = self.old_state.meta(self.old_group)?;
        let position = meta.as_ref().map(|meta| old::read("position", &meta.position));
        let position = convert::position(&position.transpose()?.unwrap_or_default());
        let meta = meta.unwrap_or_default();
        let applied = position.applied;

        // The log must connect to the state. It may end before the state only if a leader can send the rest.
        let is_alone = position.members.is_only_voter(self.identity.node);
        if applied.index < purged.index || (is_alone && last_entry.index < applied.index) {
            return Err(MigrationError::Damaged(format!(
                "group {}: the state is at entry {}, but the log covers the entries after {} up to {}",
                self.old_group, applied.index, purged.index, last_entry.index
            )));
        }

        self.write_rows(&meta, &position, fingerprint)?;
        if applied.index > 0 {
            // The rows replace the applied entries. Marking those as purged makes the new log start after them.
            let mark = records::encode(&applied);
            self.write_to_log(writer, |done| {
                self.log.purge(self.new_group.0, applied.index, mark, done);
            })?;
        }

        // Keep the unapplied entries only if the log contains the last applied entry, or starts right after it. After a
        // snapshot is installed, the log may still hold entries that another leader has replaced.
        if applied.index < last_entry.index
            && (applied == purged || self.id_at_old_index(to_old_index(applied.index))? == applied)
        {
            let unapplied = to_old_index(applied.index + 1)..to_old_index(last_entry.index + 1);
            let committed = stored_log.committed.as_deref().map(|id| old::read("commit index", id));
            let committed: Option<old::LogId> = committed.transpose()?.flatten();
            let replay = ReplayState {
                leader_generation: meta.generation,
                tasks: BTreeMap::new(),
                fingerprint,
            };
            self.write_entries(writer, unapplied, committed, replay)?;
        }
        Ok(())
    }

    /// Whether the new group is the directory, which copies the Raft history of another group, but none of its tasks.
    fn is_directory_group(&self) -> bool {
        self.old_group != self.new_group
    }

    fn condition(&self, last_removal: Option<&Removal>) -> Result<ReplicaCondition, MigrationError> {
        if last_removal.is_some_and(|removal| !removal.is_done) {
            Ok(ReplicaCondition::PartlyRemoved)
        } else if self.old_state.is_installing(self.old_group)? {
            Ok(ReplicaCondition::InstallingSnapshot)
        } else {
            Ok(ReplicaCondition::Complete)
        }
    }

    /// Carries over this node's Raft votes in the group, so that it can never vote twice in a term.
    ///
    /// A replica keeps its `vote` in its log. When a replica is deleted, its vote and the id of its `last_entry` go
    /// into a tombstone. `earlier_tombstone` is the one that the old release has stored, if any.
    async fn migrate_votes(
        &self,
        writer: &mut Writer,
        condition: ReplicaCondition,
        earlier_tombstone: Option<Tombstone>,
        vote: Option<Vote>,
        last_entry: LogId,
    ) -> Result<(), MigrationError> {
        if condition != ReplicaCondition::Complete {
            // The migration drops an incomplete replica's rows and entries, which counts as a deletion.
            self.store_tombstone(&earlier_tombstone.unwrap_or_default(), vote, last_entry)
                .await?;
        } else if let Some(earlier_tombstone) = earlier_tombstone {
            // The replica stays, so the tombstone of its predecessor is copied with nothing added.
            self.store_tombstone(&earlier_tombstone, None, LogId::default()).await?;
        }

        // A replica that was installing a snapshot has lost its rows, but restarts as a member, and so needs its vote.
        let is_still_member = matches!(
            condition,
            ReplicaCondition::Complete | ReplicaCondition::InstallingSnapshot
        );
        if is_still_member && let Some(vote) = vote {
            self.write_to_log(writer, |done| {
                self.log.save_vote(self.new_group.0, records::encode(&vote), done);
            })?;
        }
        Ok(())
    }

    /// Reads the log entry at a format 1 index, and returns its id in the current format.
    fn id_at_old_index(&self, index: u64) -> Result<LogId, MigrationError> {
        let entries = self.old_log.read(self.old_group.0, index, index + 1, BATCH_BYTES_MAX)?;
        let entry = entries.first().ok_or_else(|| self.missing(index))?;
        let (id, _): (old::LogId, Payload<'_>) = old::read("log entry", entry)?;
        Ok(convert::log_id(id))
    }

    fn missing(&self, index: u64) -> MigrationError {
        MigrationError::Damaged(format!("group {}: log entry {index} is missing", self.old_group))
    }

    /// Stores the last vote and last log id of a removed replica, in the format of `cluster/raft/tombstone.rs`, so that
    /// a later replica on this node cannot cast a conflicting vote.
    async fn store_tombstone(
        &self,
        earlier: &Tombstone,
        vote: Option<Vote>,
        last: LogId,
    ) -> Result<(), MigrationError> {
        let vote = vote.or(earlier.vote.map(convert::vote)).unwrap_or_default();
        let last = last.max(earlier.last.map(convert::log_id).unwrap_or_default());
        let departure = Departure {
            is_done: true,
            promised: records::encode(&(vote, last)).into(),
        };
        Ok(departure::keep(self.kv.as_ref(), self.new_group, &departure).await?)
    }

    /// Submits a write to the new log, and runs the writer until that write has finished.
    fn write_to_log(&self, writer: &mut Writer, submit: impl FnOnce(Done)) -> Result<(), MigrationError> {
        let (done, result) = mpsc::channel();
        submit(Box::new(move |result| drop(done.send(result))));
        loop {
            if let Some(result) = result.try_recv().ok().or_else(|| self.log.failure().map(Err)) {
                return Ok(result?);
            }
            writer.step(Some(Duration::ZERO));
        }
    }

    /// Converts the group's tasks, and writes them to the new store in batches, in the same way as a backup is
    /// restored.
    ///
    /// Two checksums guard this. The old rows are verified against `old_meta.digest`, and the new rows are added to
    /// `fingerprint`, against which the finished store is verified later.
    fn write_rows(
        &self,
        old_meta: &Meta,
        position: &AppliedPosition,
        fingerprint: &mut Fingerprint,
    ) -> Result<(), MigrationError> {
        let (store, mut meta) = GroupStore::open(self.kv.clone(), self.identity.groups, self.new_group)?;
        meta.applied = records::encode(position).into();
        meta.state.generation = old_meta.generation;
        meta.state.leader = old_meta.leader;

        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        // The directory group is built from another group's Raft state, and takes none of that group's tasks.
        if !self.is_directory_group() {
            let groups = self.identity.groups;
            self.old_state
                .visit_and_verify_tasks(groups, self.new_group, old_meta.digest, |key, rows| {
                    let rows = convert::rows(rows);
                    // The task is new to the fingerprint, so there are no earlier rows to subtract.
                    fingerprint.replace(key, None, Some(&rows));

                    batch_bytes += rows.state.len() + rows.task.as_ref().map_or(0, Bytes::len);
                    batch.extend(rows.task.map(|task| BackupRow::Task(key, task)));
                    batch.push(BackupRow::State(key, rows.state));
                    if batch_bytes >= BATCH_BYTES_MAX {
                        batch_bytes = 0;
                        store.restore(&mut meta, std::mem::take(&mut batch))?;
                    }
                    Ok(())
                })?;
        }

        // The last batch also stores the log position, so it is needed even if it is empty. Only a replica that has
        // never applied an entry has neither tasks nor a position.
        let has_applied_entries = position.applied.index > 0;
        if has_applied_entries {
            store.restore(&mut meta, batch)?;
        }
        Ok(())
    }

    /// Translates the log entries with the format 1 `indexes`, and appends them to the new log.
    fn write_entries(
        &self,
        writer: &mut Writer,
        indexes: Range<u64>,
        committed: Option<old::LogId>,
        mut replay: ReplayState<'_>,
    ) -> Result<(), MigrationError> {
        let Range {
            start: mut next_old_index,
            end,
        } = indexes;
        // The entries before the range are applied, and so committed.
        let mut commit_index = to_new_index(next_old_index) - 1;
        let mut voter_change_index = None;

        while next_old_index < end {
            let first_new_index = to_new_index(next_old_index);
            let old_entries = self
                .old_log
                .read(self.old_group.0, next_old_index, end, BATCH_BYTES_MAX)?;
            let mut entries = Vec::new();
            for bytes in old_entries {
                let (id, payload): (old::LogId, Payload<'_>) = old::read("log entry", &bytes)?;
                if id.index != next_old_index {
                    return Err(self.missing(next_old_index));
                }
                next_old_index += 1;
                let new_index = to_new_index(id.index);

                let ops;
                let content = match payload {
                    Payload::Blank => Content::Blank,
                    Payload::Operations(old_ops) => {
                        ops = self.translate(old_ops, &mut replay)?;
                        Content::Operations(&ops)
                    }
                    Payload::Members(members) => {
                        // Two sets of voters mean that a change of voters is under way.
                        voter_change_index = (members.voters.len() > 1).then_some(new_index);
                        Content::Members(convert::members(&members))
                    }
                };

                let term = convert::log_id(id).term;
                entries.push(records::encode(&EntryRecord { term, content }));
                if Some(id) == committed {
                    commit_index = new_index;
                }
            }

            if entries.is_empty() {
                return Err(self.missing(next_old_index));
            }
            self.write_to_log(writer, |done| {
                self.log.append(self.new_group.0, first_new_index, entries, done);
            })?;
        }

        // Refuse to migrate a log with an uncommitted membership change. In format 1 such a change takes effect once it
        // is in the log, but in the current format only once it is committed. After a migration, this replica could
        // therefore elect a leader among the old voters, while the new voters may have continued without them.
        if voter_change_index.is_some_and(|index| index > commit_index) {
            return Err(MigrationError::ChangingVoters(self.old_group));
        }
        self.log
            .save_committed(self.new_group.0, records::encode(&commit_index));
        Ok(())
    }

    /// Applies one entry's format 1 operations in memory, and returns encoded operations that store the resulting rows.
    fn translate(&self, bytes: &[u8], replay: &mut ReplayState<'_>) -> Result<Vec<u8>, MigrationError> {
        let mut ops = Vec::new();
        for op in old::read::<Vec<old::Op<'_>>>("operations", bytes)? {
            if let old::Op::Lead(node) = op {
                replay.leader_generation += 1;
                ops.push(EncodedOps::one(&Op::Lead { node }));
            }

            // The directory group copies only the changes of leader, and none of the tasks.
            if self.is_directory_group() {
                continue;
            }
            // Skip an operation that concerns no task, or that an earlier leader has proposed for one of its runs.
            let Some(key) = machine::task_of(&op, replay.leader_generation) else {
                continue;
            };
            let rows = match replay.tasks.entry(key) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(self.old_state.task(key)?),
            };

            let before = rows.as_ref().map(convert::rows);
            let has_new_definition = machine::apply(&op, rows)?;
            let after = rows.as_ref().map(convert::rows);
            replay.fingerprint.replace(key, before.as_ref(), after.as_ref());

            // The definition is logged only if it has changed. Without a state, the task does not exist any more.
            let (task, state) = match after {
                Some(rows) if has_new_definition => (rows.task, Some(rows.state)),
                Some(rows) => (None, Some(rows.state)),
                None => (None, None),
            };
            ops.push(EncodedOps::one(&Op::Migrated { key, task, state }));
        }
        Ok(op::join(ops.iter()))
    }
}
