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
use crate::format1::machine::{self, NewDefinition};
use crate::format1::old_replica::{
    LogSpan, OldReplica, ReplicaCondition, Tombstone, saved_commit, saved_vote, to_new_index, to_old_index,
};
use crate::format1::records as old;
use crate::format1::records::{Meta, Payload, Removal, Rows};
use crate::format1::row_writer::{BATCH_BYTES_MAX, RowWriter};
use crate::format1::state::OldState;
use crate::raft::records::{self, AppliedPosition, Content, EntryRecord, LogId};
use xcron_core::apply::digest_of_row;
use xcron_core::op::{self, EncodedOps, Op};
use xcron_storage::identity::Identity;
use xcron_storage::store::departure::{self, Departure};
use xcron_storage::store::key::{self, Table};
use xcron_storage::store::{GroupStore, Kv, KvError};
use xcron_storage::wal::{Done, GroupLog, Wal, Writer};
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::SHARDS;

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
                    // A malformed key also changes the sum, so that the store fails its verification.
                    let hash = key::parse_task(&row_key).map_or(MALFORMED_ROW_HASH, |key| digest_of_row(key, &value));
                    sum = sum.wrapping_add(hash);
                }
            }
        }
        Ok(Self(sum))
    }

    fn add(&mut self, key: TaskKey, rows: &NewRows) {
        self.replace(key, None, Some(rows));
    }

    /// Subtracts a task's rows `before` a change, and adds those `after` it. `None` means that the task does not exist.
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
    unfinished_voter_change_index: Option<u64>,
    /// The entry that the old log has saved as its last committed one.
    saved_commit: Option<old::LogId>,
    /// The new index of the last entry so far that is known to be committed.
    committed_new_index: u64,
}

impl ReplayState<'_> {
    /// Whether the log ends in the middle of a change of voters that is not known to be committed.
    fn has_uncommitted_voter_change(&self) -> bool {
        self.unfinished_voter_change_index
            .is_some_and(|index| index > self.committed_new_index)
    }
}

/// Builds the operation that stores a task's `rows`, or that removes the task if there are none.
fn store_rows_op(key: TaskKey, rows: Option<NewRows>, new_definition: NewDefinition) -> EncodedOps {
    let (task, state) = match rows {
        Some(rows) if new_definition == NewDefinition::Stored => (rows.task, Some(rows.state)),
        // An unchanged definition is not logged again.
        Some(rows) => (None, Some(rows.state)),
        None => (None, None),
    };
    EncodedOps::one(&Op::Migrated { key, task, state })
}

impl GroupMigration<'_> {
    /// Migrates this node's replica of the group, and adds its tasks to the checksum `fingerprint`.
    pub async fn run(&self, writer: &mut Writer, fingerprint: &mut Fingerprint) -> Result<(), MigrationError> {
        let replica = self.read_old_replica()?;
        self.migrate_votes(writer, &replica).await?;

        // The data of an incomplete replica is dropped. The leader sends it again if this node is still a member.
        if replica.condition == ReplicaCondition::Complete {
            self.migrate_rows_and_log(writer, &replica, fingerprint)?;
        }
        Ok(())
    }

    /// Reads what format 1 has stored about the group's replica, apart from its rows and log entries.
    fn read_old_replica(&self) -> Result<OldReplica, MigrationError> {
        let log = self.old_log.group(self.old_group.0);
        let vote = saved_vote(&log)?;
        let log_span = self.log_span(&log)?;

        // This node may once have deleted a replica of the group. That removal has left a tombstone, which holds the
        // replica's last vote and the id of its last log entry.
        let last_removal = self.old_state.last_removal(self.old_group)?;
        let condition = self.detect_unfinished_removal_or_install(last_removal.as_ref())?;
        let earlier_tombstone = last_removal.map(|removal| Tombstone::from_old_format(&removal.tombstone));
        Ok(OldReplica {
            condition,
            log,
            log_span,
            vote,
            earlier_tombstone,
        })
    }

    /// Migrates the replica's rows, and then the log entries that are not applied to those rows yet. Adds the resulting
    /// tasks to the checksum `fingerprint`.
    ///
    /// Format 1 counts log entries from 0, and the current format from 1. So each entry has an old and a new index.
    /// `last_applied` and `replica.log_span` already use new indexes.
    fn migrate_rows_and_log(
        &self,
        writer: &mut Writer,
        replica: &OldReplica,
        fingerprint: &mut Fingerprint,
    ) -> Result<(), MigrationError> {
        let (old_meta, applied_position) = self.read_meta_and_position()?;
        let last_applied = applied_position.applied;
        self.require_no_gap_between_log_and_rows(replica.log_span, &applied_position)?;
        self.write_rows(&old_meta, &applied_position, fingerprint)?;
        self.start_new_log_after(writer, last_applied)?;

        if !self.log_continues_after(replica.log_span, last_applied)? {
            return Ok(());
        }
        // Translating an entry needs the group's state before it, which `replay` tracks.
        let replay = ReplayState {
            leader_generation: old_meta.generation,
            tasks: BTreeMap::new(),
            fingerprint,
            unfinished_voter_change_index: None,
            // The last committed entry, according to the old log.
            saved_commit: saved_commit(&replica.log)?,
            // An applied entry is always committed. This advances when the translation reaches `saved_commit`.
            committed_new_index: last_applied.index,
        };
        self.write_entries(writer, replica.log_span.old_indexes_after(last_applied), replay)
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

    /// Fails if the old log does not connect to `position`, which says how far the log has been applied to the rows.
    ///
    /// The log holds the entries after `span.purged`, up to and including `span.last`.
    fn require_no_gap_between_log_and_rows(
        &self,
        span: LogSpan,
        position: &AppliedPosition,
    ) -> Result<(), MigrationError> {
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

    /// Whether the new group is the one for the cluster's settings. Format 1 has no such group, so it copies the Raft
    /// history of another group, but none of that group's tasks.
    fn is_settings_group(&self) -> bool {
        self.old_group != self.new_group
    }

    fn detect_unfinished_removal_or_install(
        &self,
        last_removal: Option<&Removal>,
    ) -> Result<ReplicaCondition, MigrationError> {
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
    /// Votes are stored in two places. A member of the group has its vote in its log. A replica whose data is deleted
    /// leaves its vote in a tombstone. A new tombstone also covers the earlier one, which it replaces.
    async fn migrate_votes(&self, writer: &mut Writer, replica: &OldReplica) -> Result<(), MigrationError> {
        match replica.condition {
            ReplicaCondition::Complete => {
                if let Some(earlier_tombstone) = replica.earlier_tombstone {
                    self.store_tombstone(earlier_tombstone).await?;
                }
                self.save_vote_in_log(writer, replica)
            }
            // The node has left the group, and the migration drops the rest of its data.
            ReplicaCondition::PartlyRemoved => self.store_tombstone(replica.tombstone()).await,
            // The migration drops the half-installed data, but the node remains a member. So the vote is stored in both
            // places.
            ReplicaCondition::InstallingSnapshot => {
                self.store_tombstone(replica.tombstone()).await?;
                self.save_vote_in_log(writer, replica)
            }
        }
    }

    /// Saves the replica's Raft vote in the new log, if it has voted.
    fn save_vote_in_log(&self, writer: &mut Writer, replica: &OldReplica) -> Result<(), MigrationError> {
        let Some(vote) = replica.vote else { return Ok(()) };
        self.write_to_log(writer, |done| {
            self.log.save_vote(self.new_group.0, records::encode(&vote), done);
        })
    }

    /// Reads the log entry at a format 1 index, and returns its id in the current format.
    fn id_at_old_index(&self, index: u64) -> Result<LogId, MigrationError> {
        let entries = self.old_log.read(self.old_group.0, index, index + 1, BATCH_BYTES_MAX)?;
        let entry = entries.first().ok_or_else(|| self.missing_entry_error(index))?;
        let (id, _): (old::LogId, Payload<'_>) = old::read("log entry", entry)?;
        Ok(convert::log_id(id))
    }

    fn missing_entry_error(&self, index: u64) -> MigrationError {
        MigrationError::Damaged(format!("group {}: log entry {index} is missing", self.old_group))
    }

    /// Stores the tombstone of a deleted replica in the new store, in the format of `cluster/raft/tombstone.rs`.
    async fn store_tombstone(&self, tombstone: Tombstone) -> Result<(), MigrationError> {
        let departure = Departure {
            is_done: true,
            promised: records::encode(&(tombstone.vote, tombstone.last_entry)).into(),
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

    /// Writes the group's tasks and metadata to the new store, and adds the tasks to the checksum `fingerprint`.
    /// `position` says how far the Raft log has been applied to these tasks.
    fn write_rows(
        &self,
        old_meta: &Meta,
        position: &AppliedPosition,
        fingerprint: &mut Fingerprint,
    ) -> Result<(), MigrationError> {
        let mut row_writer = self.open_row_writer(old_meta, position)?;

        // The group for the cluster's settings holds no tasks.
        if !self.is_settings_group() {
            self.copy_tasks(old_meta, &mut row_writer, fingerprint)?;
        }

        // A replica that has never applied a log entry has nothing to store, not even metadata.
        let has_applied_entries = position.applied.index > 0;
        if has_applied_entries {
            row_writer.flush_rows_and_metadata()?;
        }
        Ok(())
    }

    /// Opens the group in the new store for writing. Its leader comes from `old_meta`, and its log is applied up to
    /// `position`.
    fn open_row_writer(&self, old_meta: &Meta, position: &AppliedPosition) -> Result<RowWriter, MigrationError> {
        let (store, mut new_meta) = GroupStore::open(self.kv.clone(), self.identity.groups, self.new_group)?;
        new_meta.applied = records::encode(position).into();
        new_meta.state.generation = old_meta.generation;
        new_meta.state.leader = old_meta.leader;
        Ok(RowWriter::new(store, new_meta))
    }

    /// Converts each task of the group, and adds it to `row_writer` and to `new_checksum`. Fails if the old tasks are
    /// damaged, which the old store's own checksum reveals.
    fn copy_tasks(
        &self,
        old_meta: &Meta,
        row_writer: &mut RowWriter,
        new_checksum: &mut Fingerprint,
    ) -> Result<(), MigrationError> {
        let old_checksum = old_meta.digest;
        // The old store has all tasks in one table. The number of groups and this group's id select the range to read.
        // A group with tasks has the same id in both formats.
        let group_count = self.identity.groups;
        self.old_state
            .visit_and_verify_tasks(group_count, self.new_group, old_checksum, |key, old_rows| {
                let new_rows = convert::rows(old_rows);
                new_checksum.add(key, &new_rows);
                row_writer.add_task(key, new_rows)?;
                Ok(())
            })
    }

    /// Translates the format 1 log entries at `old_indexes`, and appends them to the new log in batches. Then saves how
    /// far the new log is committed.
    fn write_entries(
        &self,
        writer: &mut Writer,
        old_indexes: Range<u64>,
        mut replay: ReplayState<'_>,
    ) -> Result<(), MigrationError> {
        let mut remaining = old_indexes;
        while !remaining.is_empty() {
            let entries = self.translate_first_batch(&remaining, &mut replay)?;
            let first_new_index = to_new_index(remaining.start);
            remaining.start += entries.len() as u64;

            self.write_to_log(writer, |done| {
                self.log.append(self.new_group.0, first_new_index, entries, done);
            })?;
        }
        self.save_commit_index(&replay)
    }

    /// Reads one batch of format 1 log entries from the start of `old_indexes`, and translates them. Returns at least
    /// one entry, or fails if the log has a gap.
    ///
    /// `replay` is the group's state after the entries translated so far. Each entry is applied to it.
    fn translate_first_batch(
        &self,
        old_indexes: &Range<u64>,
        replay: &mut ReplayState<'_>,
    ) -> Result<Vec<Bytes>, MigrationError> {
        let old_entries = self
            .old_log
            .read(self.old_group.0, old_indexes.start, old_indexes.end, BATCH_BYTES_MAX)?;
        if old_entries.is_empty() {
            return Err(self.missing_entry_error(old_indexes.start));
        }

        let mut new_entries = Vec::new();
        for (bytes, expected_index) in old_entries.into_iter().zip(old_indexes.start..) {
            let (id, payload): (old::LogId, Payload<'_>) = old::read("log entry", &bytes)?;
            if id.index != expected_index {
                return Err(self.missing_entry_error(expected_index));
            }

            new_entries.push(self.translate_entry(id, &payload, replay)?);
            // If the old log has saved this entry as its last committed one, the new log must commit it too.
            if Some(id) == replay.saved_commit {
                replay.committed_new_index = to_new_index(id.index);
            }
        }
        Ok(new_entries)
    }

    /// Saves how far the new log is committed. Fails if the log has an uncommitted change of voters.
    ///
    /// In format 1, such a change takes effect once it is in the log. In the current format, it must be committed
    /// first. So the migrated replica could elect a leader among the old voters, while the new voters have another.
    fn save_commit_index(&self, replay: &ReplayState<'_>) -> Result<(), MigrationError> {
        if replay.has_uncommitted_voter_change() {
            return Err(MigrationError::ChangingVoters(self.old_group));
        }
        self.log
            .save_committed(self.new_group.0, records::encode(&replay.committed_new_index));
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
                let voter_sets = &members.voters;
                let is_changing_voters = voter_sets.len() > 1;
                // `save_commit_index` fails the migration if the log ends with this change unfinished and uncommitted.
                replay.unfinished_voter_change_index = is_changing_voters.then_some(to_new_index(id.index));
                Content::Members(convert::members(members))
            }
        };

        let term = convert::log_id(id).term;
        Ok(records::encode(&EntryRecord { term, content }))
    }

    /// Converts the encoded format 1 operations of one log entry to the current format. Updates `replay` with their
    /// effects. Operations that concern neither the leader nor a task of the new group are dropped.
    fn translate_operations(&self, bytes: &[u8], replay: &mut ReplayState<'_>) -> Result<Vec<u8>, MigrationError> {
        let old_ops: Vec<old::Op<'_>> = old::read("operations", bytes)?;

        let mut new_ops = Vec::new();
        for op in old_ops {
            if let old::Op::Lead(new_leader) = op {
                replay.leader_generation += 1;
                new_ops.push(EncodedOps::one(&Op::Lead { node: new_leader }));
            } else if let Some(key) = self.task_affected_by(&op, replay.leader_generation) {
                new_ops.push(self.replay_on_task(key, &op, replay)?);
            }
        }
        Ok(op::join(new_ops.iter()))
    }

    /// Returns the task of the new group that `op` may change. Returns `None` if there is none, or if `op` reports on a
    /// run of another leader than the one with `leader_generation`.
    fn task_affected_by(&self, op: &old::Op<'_>, leader_generation: u64) -> Option<TaskKey> {
        // The group for the cluster's settings holds no tasks.
        if self.is_settings_group() {
            return None;
        }
        machine::task_of(op, leader_generation)
    }

    /// Applies a format 1 operation to the in-memory copy of the task `key` in `replay`. Returns an operation in the
    /// current format that stores the result.
    fn replay_on_task(
        &self,
        key: TaskKey,
        op: &old::Op<'_>,
        replay: &mut ReplayState<'_>,
    ) -> Result<EncodedOps, MigrationError> {
        let task: &mut Option<Rows> = self.load_task_once(key, &mut replay.tasks)?;

        // `task` has the rows in format 1, and `convert::rows` translates them to the current format.
        let converted_before = task.as_ref().map(convert::rows);
        // This changes `task` in place: from `None` if it creates the task, and to `None` if it expires it.
        let new_definition = machine::apply(op, task)?;
        let converted_after = task.as_ref().map(convert::rows);

        // Keep the expected checksum of the new store up to date: take out the former rows, and add the new ones.
        replay
            .fingerprint
            .replace(key, converted_before.as_ref(), converted_after.as_ref());
        Ok(store_rows_op(key, converted_after, new_definition))
    }

    /// Returns a task's entry in `cache`, which is loaded from the old store on first use. The entry is `None` while
    /// the task does not exist.
    fn load_task_once<'c>(
        &self,
        key: TaskKey,
        cache: &'c mut BTreeMap<TaskKey, Option<Rows>>,
    ) -> Result<&'c mut Option<Rows>, MigrationError> {
        Ok(match cache.entry(key) {
            Entry::Occupied(cached) => cached.into_mut(),
            Entry::Vacant(vacant) => vacant.insert(self.old_state.task(key)?),
        })
    }
}
