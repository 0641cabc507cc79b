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
use xcron_storage::wal::{Done, GroupLog, Wal, Writer};
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::SHARDS;

/// Maximum size of one batch of rows or log entries.
const BATCH_BYTES_MAX: usize = 1 << 20;
const SCAN_ROWS: usize = 256;
/// What a row with a malformed key adds to a [`Fingerprint`]. It is not 0, so that such a row changes the sum.
const MALFORMED_ROW_HASH: u64 = 1;

/// A checksum of all tasks, with which the migration verifies its result: the wrapping sum of the hashes of their
/// definition rows and state rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Computes the fingerprint of a store: the wrapping sum of the hashes of all task definitions and states.
    pub fn of(kv: &dyn Kv) -> Result<Self, KvError> {
        let mut sum = 0_u64;
        for table in [Table::Task, Table::State] {
            // Read the rows of all shards, one page at a time.
            let mut from = key::shard(0).to_vec();
            loop {
                let rows = kv.scan(table, &from, &key::shard(SHARDS), SCAN_ROWS)?;
                let Some((last_key, _)) = rows.last() else { break };
                from = first_key_after(last_key);

                for (row_key, value) in rows {
                    let hash = key::parse_task(&row_key).map_or(MALFORMED_ROW_HASH, |key| digest_of_row(key, &value));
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
    /// The new index of the entry that has begun a change of voters, until a later entry completes that change.
    voter_change_index: Option<u64>,
}

/// The entries that a format 1 log covers, as ids in the current format.
#[derive(Clone, Copy)]
struct LogSpan {
    /// The last entry that was deleted from the front of the log. The log starts after it.
    purged: LogId,
    /// The log's last entry. Equals `purged` if the log is empty.
    last: LogId,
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

/// Returns the vote that is saved in a format 1 log, converted to the current format.
fn saved_vote(log: &GroupLog) -> Result<Option<Vote>, MigrationError> {
    let Some(bytes) = log.vote.as_deref() else {
        return Ok(None);
    };
    let vote: old::Vote = old::read("vote", bytes)?;
    Ok(Some(convert::vote(vote)))
}

/// Returns the id of the last entry that a format 1 log has saved as committed, if any.
fn saved_commit(log: &GroupLog) -> Result<Option<old::LogId>, MigrationError> {
    let Some(bytes) = log.committed.as_deref() else {
        return Ok(None);
    };
    let committed: Option<old::LogId> = old::read("commit index", bytes)?;
    Ok(committed)
}

impl GroupMigration<'_> {
    /// Migrates the replica, and adds its tasks to `fingerprint`.
    ///
    /// The Raft votes come first, then the rows of the store, and last the log entries that are not applied yet.
    pub async fn run(&self, writer: &mut Writer, fingerprint: &mut Fingerprint) -> Result<(), MigrationError> {
        let stored_log = self.old_log.group(self.old_group.0);
        let vote = saved_vote(&stored_log)?;
        let span = self.log_span(&stored_log)?;

        let removal = self.old_state.last_removal(self.old_group)?;
        let condition = self.condition(removal.as_ref())?;
        let earlier_tombstone = removal.map(|removal| removal.tombstone);
        self.migrate_votes(writer, condition, earlier_tombstone, vote, span.last)
            .await?;
        if condition != ReplicaCondition::Complete {
            // Do not migrate incomplete rows. The leader sends them again if this node is still a member.
            return Ok(());
        }

        let (meta, position) = self.read_meta_and_position()?;
        self.require_log_to_reach_state(span, &position)?;
        self.write_rows(&meta, &position, fingerprint)?;
        self.start_new_log_after(writer, position.applied)?;

        if self.log_continues_after(span, position.applied)? {
            let unapplied = to_old_index(position.applied.index + 1)..to_old_index(span.last.index + 1);
            let committed = saved_commit(&stored_log)?;
            let replay = ReplayState {
                leader_generation: meta.generation,
                tasks: BTreeMap::new(),
                fingerprint,
                voter_change_index: None,
            };
            self.write_entries(writer, unapplied, committed, replay)?;
        }
        Ok(())
    }

    /// Returns where the group's format 1 log starts and ends.
    fn log_span(&self, stored_log: &GroupLog) -> Result<LogSpan, MigrationError> {
        let purged = match &stored_log.purged {
            Some((_, mark)) => convert::log_id(old::read("purge mark", mark)?),
            None => LogId::default(),
        };
        let last = match stored_log.last_index {
            Some(index) => self.id_at_old_index(index)?,
            None => purged,
        };
        Ok(LogSpan { purged, last })
    }

    /// Reads the group's format 1 metadata, and how far its store has applied the log. Both have their default values
    /// if no entry was ever applied.
    fn read_meta_and_position(&self) -> Result<(Meta, AppliedPosition), MigrationError> {
        let meta = self.old_state.meta(self.old_group)?;
        let position: old::Position = match &meta {
            Some(meta) => old::read("position", &meta.position)?,
            None => old::Position::default(),
        };
        Ok((meta.unwrap_or_default(), convert::position(&position)))
    }

    /// Fails if entries are missing between the old log and the `position` up to which the store has applied it.
    fn require_log_to_reach_state(&self, span: LogSpan, position: &AppliedPosition) -> Result<(), MigrationError> {
        let applied = position.applied;
        let starts_too_late = applied.index < span.purged.index;
        let ends_too_early = span.last.index < applied.index;

        // A log may end too early if another node can send the rest.
        let is_only_voter = position.members.is_only_voter(self.identity.node);
        if starts_too_late || (ends_too_early && is_only_voter) {
            return Err(MigrationError::Damaged(format!(
                "group {}: the state is at entry {}, but the log covers the entries after {} up to {}",
                self.old_group, applied.index, span.purged.index, span.last.index
            )));
        }
        Ok(())
    }

    /// Makes the new log start after the entry `applied`, by marking all entries up to it as purged. The migrated rows
    /// already contain their effects.
    fn start_new_log_after(&self, writer: &mut Writer, applied: LogId) -> Result<(), MigrationError> {
        let has_applied_entries = applied.index > 0;
        if !has_applied_entries {
            return Ok(());
        }

        let mark = records::encode(&applied);
        self.write_to_log(writer, |done| {
            self.log.purge(self.new_group.0, applied.index, mark, done);
        })
    }

    /// Whether the old log has valid entries after the entry `applied`.
    ///
    /// After a snapshot is installed, the log may still hold entries that another leader has replaced. So later entries
    /// are valid only if the log starts right after `applied`, or contains that very entry.
    fn log_continues_after(&self, span: LogSpan, applied: LogId) -> Result<bool, MigrationError> {
        if span.last.index <= applied.index {
            return Ok(false);
        }
        if applied == span.purged {
            return Ok(true);
        }

        let logged = self.id_at_old_index(to_old_index(applied.index))?;
        Ok(logged == applied)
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
    /// A replica keeps its `vote` in its log. A deleted replica leaves a tombstone with its vote and the id of its
    /// `last_entry`. `earlier_tombstone` comes from the last deletion of this group's replica on this node, if any.
    async fn migrate_votes(
        &self,
        writer: &mut Writer,
        condition: ReplicaCondition,
        earlier_tombstone: Option<Tombstone>,
        vote: Option<Vote>,
        last_entry: LogId,
    ) -> Result<(), MigrationError> {
        if condition != ReplicaCondition::Complete {
            // An incomplete replica is not migrated. That amounts to deleting it, so it needs a tombstone.
            self.store_tombstone(&earlier_tombstone.unwrap_or_default(), vote, last_entry)
                .await?;
        } else if let Some(earlier_tombstone) = earlier_tombstone {
            // The current replica is kept, so copy the tombstone without adding its vote or last entry.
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

    /// Converts the group's tasks, and writes them to the new store in batches, with the code that restores backups.
    ///
    /// Verifies the old rows against the checksum `old_meta.digest`. Adds the new rows to the checksum `fingerprint`,
    /// against which the finished store is verified later.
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

        // Write the last batch even if it is empty, because `restore` also stores `meta` with the log position. A
        // replica that has never applied an entry has nothing to store.
        let has_applied_entries = position.applied.index > 0;
        if has_applied_entries {
            store.restore(&mut meta, batch)?;
        }
        Ok(())
    }

    /// Translates the unapplied log entries, and appends them to the new log in batches. Then saves the commit index.
    ///
    /// `old_indexes` are the entries' indexes in format 1. `committed` is the last entry that is known to be committed.
    fn write_entries(
        &self,
        writer: &mut Writer,
        old_indexes: Range<u64>,
        committed: Option<old::LogId>,
        mut replay: ReplayState<'_>,
    ) -> Result<(), MigrationError> {
        let Range {
            start: mut next_old_index,
            end,
        } = old_indexes;
        // The entries before the range are applied, and so committed.
        let mut commit_index = to_new_index(next_old_index) - 1;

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

                entries.push(self.translate_entry(id, &payload, &mut replay)?);
                if Some(id) == committed {
                    commit_index = to_new_index(id.index);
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
        if replay.voter_change_index.is_some_and(|index| index > commit_index) {
            return Err(MigrationError::ChangingVoters(self.old_group));
        }
        self.log
            .save_committed(self.new_group.0, records::encode(&commit_index));
        Ok(())
    }

    /// Converts one log entry to the current format, and encodes it. Updates `replay` with the entry's effects.
    fn translate_entry(
        &self,
        id: old::LogId,
        payload: &Payload<'_>,
        replay: &mut ReplayState<'_>,
    ) -> Result<Bytes, MigrationError> {
        let ops;
        let content = match payload {
            Payload::Blank => Content::Blank,
            Payload::Operations(old_ops) => {
                ops = self.translate_operations(old_ops, replay)?;
                Content::Operations(&ops)
            }
            Payload::Members(members) => {
                // While the voters change, the membership lists both the old set and the new set.
                let is_changing_voters = members.voters.len() > 1;
                replay.voter_change_index = is_changing_voters.then_some(to_new_index(id.index));
                Content::Members(convert::members(members))
            }
        };

        let term = convert::log_id(id).term;
        Ok(records::encode(&EntryRecord { term, content }))
    }

    /// Converts the encoded format 1 operations of one log entry to the current format. Updates `replay` with their
    /// effects.
    fn translate_operations(&self, bytes: &[u8], replay: &mut ReplayState<'_>) -> Result<Vec<u8>, MigrationError> {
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
            // Skip an operation that concerns no task, or that is outdated because the leader has changed.
            if let Some(key) = machine::task_of(&op, replay.leader_generation) {
                let migrated = self.replay_on_task(key, &op, replay)?;
                ops.push(migrated);
            }
        }
        Ok(op::join(ops.iter()))
    }

    /// Applies a format 1 operation to the task `key` in `replay`. Returns an operation in the current format that
    /// stores the task's resulting rows.
    fn replay_on_task(
        &self,
        key: TaskKey,
        op: &old::Op<'_>,
        replay: &mut ReplayState<'_>,
    ) -> Result<EncodedOps, MigrationError> {
        // Load the task from the old store on first use. `None` means that the task does not exist.
        let old_rows = match replay.tasks.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(self.old_state.task(key)?),
        };

        let before = old_rows.as_ref().map(convert::rows);
        let has_new_definition = machine::apply(op, old_rows)?;
        let after = old_rows.as_ref().map(convert::rows);
        replay.fingerprint.replace(key, before.as_ref(), after.as_ref());

        // The definition is logged only if it has changed. An operation without a state removes the task.
        let (task, state) = match after {
            Some(rows) if has_new_definition => (rows.task, Some(rows.state)),
            Some(rows) => (None, Some(rows.state)),
            None => (None, None),
        };
        Ok(EncodedOps::one(&Op::Migrated { key, task, state }))
    }
}
