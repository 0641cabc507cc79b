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
use crate::format1::records::{Meta, Payload, Promised, Rows};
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
                let Some((last, _)) = rows.last() else { break };
                from = [last, &[0][..]].concat();

                for (row, value) in rows {
                    // A row with a malformed key must change the sum too.
                    let hash = key::parse_task(&row).map_or(1, |key| digest_of_row(key, &value));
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

/// Builds the replica of `group` from the format 1 replica of `source`. If the two ids differ, only the Raft state is
/// migrated, without tasks.
pub(super) struct GroupMigration<'a> {
    pub old_state: &'a OldState,
    pub old_log: &'a Wal,
    pub source: GroupId,
    pub group: GroupId,
    pub identity: &'a Identity,
    pub kv: &'a Arc<dyn Kv>,
    pub log: &'a Wal,
}

/// The group's state after the log entries that have been translated so far.
struct ReplayState<'a> {
    generation: u64,
    /// The current rows of each task that the translated entries have touched. `None` means that the task does not
    /// exist.
    tasks: BTreeMap<TaskKey, Option<Rows>>,
    fingerprint: &'a mut Fingerprint,
}

impl GroupMigration<'_> {
    /// Migrates the replica, and adds its tasks to `fingerprint`.
    ///
    /// The votes come first, then the rows of the store, and last the log entries that the store has not applied yet.
    pub async fn run(&self, writer: &mut Writer, fingerprint: &mut Fingerprint) -> Result<(), MigrationError> {
        let stored_log = self.old_log.group(self.source.0);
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

        let keeps_replica = self.migrate_votes(writer, vote, last_entry).await?;
        if !keeps_replica {
            return Ok(());
        }

        let meta = self.old_state.meta(self.source)?;
        let position = meta.as_ref().map(|meta| old::read("position", &meta.position));
        let position = convert::position(&position.transpose()?.unwrap_or_default());
        let meta = meta.unwrap_or_default();
        let applied = position.applied;

        // The log must connect to the state. It may end before the state only if a leader can send the rest.
        let is_alone = position.members.is_only_voter(self.identity.node);
        if applied.index < purged.index || (is_alone && last_entry.index < applied.index) {
            return Err(MigrationError::Damaged(format!(
                "group {}: the state is at entry {}, but the log covers the entries after {} up to {}",
                self.source, applied.index, purged.index, last_entry.index
            )));
        }

        self.write_rows(&meta, &position, fingerprint)?;
        if applied.index > 0 {
            let mark = records::encode(&applied);
            self.write_to_log(writer, |done| self.log.purge(self.group.0, applied.index, mark, done))?;
        }

        // Keep the unapplied entries only if the log contains the last applied entry, or starts right after it. After a
        // snapshot is installed, the log may still hold entries that another leader has replaced.
        if applied.index < last_entry.index
            && (applied == purged || self.id_at_old_index(applied.index - 1)? == applied)
        {
            // The new indexes are the old ones plus 1, so `applied.index` is the old index of the first unapplied
            // entry.
            let committed = stored_log.committed.as_deref().map(|id| old::read("commit index", id));
            let committed: Option<old::LogId> = committed.transpose()?.flatten();
            let replay = ReplayState {
                generation: meta.generation,
                tasks: BTreeMap::new(),
                fingerprint,
            };
            self.write_entries(writer, applied.index..last_entry.index, committed, replay)?;
        }
        Ok(())
    }

    /// Carries over the votes of this replica and of a removed one. Returns whether the replica itself is kept.
    ///
    /// Raft forbids voting twice in a term, so a node remembers its vote even for a replica that it no longer has.
    /// `last` is the id of this replica's last log entry.
    async fn migrate_votes(
        &self,
        writer: &mut Writer,
        vote: Option<Vote>,
        last: LogId,
    ) -> Result<bool, MigrationError> {
        let departure = self.old_state.departure(self.source)?;
        let is_being_removed = departure.as_ref().is_some_and(|(_, is_done)| !is_done);
        let removed_replica = departure.map(|(promised, _)| promised);

        // A replica that was being removed or installing a snapshot has incomplete rows, so it is dropped. The leader
        // sends the rows again if the node is still a member.
        let is_dropped = is_being_removed || self.old_state.is_installing(self.source)?;
        if is_dropped {
            self.store_last_vote(&removed_replica.unwrap_or_default(), vote, last)
                .await?;
        } else if let Some(removed_replica) = removed_replica {
            // The current replica keeps its own vote and log, so store only those of the removed one.
            self.store_last_vote(&removed_replica, None, LogId::default()).await?;
        }

        if !is_being_removed && let Some(vote) = vote {
            self.write_to_log(writer, |done| {
                self.log.save_vote(self.group.0, records::encode(&vote), done);
            })?;
        }
        Ok(!is_dropped)
    }

    /// Reads the log entry at a format 1 index, and returns its id in the current format.
    fn id_at_old_index(&self, index: u64) -> Result<LogId, MigrationError> {
        let entries = self.old_log.read(self.source.0, index, index + 1, BATCH_BYTES_MAX)?;
        let entry = entries.first().ok_or_else(|| self.missing(index))?;
        let (id, _): (old::LogId, Payload<'_>) = old::read("log entry", entry)?;
        Ok(convert::log_id(id))
    }

    fn missing(&self, index: u64) -> MigrationError {
        MigrationError::Damaged(format!("group {}: log entry {index} is missing", self.source))
    }

    /// Stores the last vote and last log id of a removed replica, in the format of `cluster/raft/tombstone.rs`, so that
    /// a later replica on this node cannot cast a conflicting vote.
    async fn store_last_vote(&self, earlier: &Promised, vote: Option<Vote>, last: LogId) -> Result<(), MigrationError> {
        let vote = vote.or(earlier.vote.map(convert::vote)).unwrap_or_default();
        let last = last.max(earlier.last.map(convert::log_id).unwrap_or_default());
        let departure = Departure {
            is_done: true,
            promised: records::encode(&(vote, last)).into(),
        };
        Ok(departure::keep(self.kv.as_ref(), self.group, &departure).await?)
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

    /// Converts the group's tasks, and writes them to the new store in batches.
    fn write_rows(
        &self,
        old_meta: &Meta,
        position: &AppliedPosition,
        fingerprint: &mut Fingerprint,
    ) -> Result<(), MigrationError> {
        let (store, mut meta) = GroupStore::open(self.kv.clone(), self.identity.groups, self.group)?;
        meta.applied = records::encode(position).into();
        meta.state.generation = old_meta.generation;
        meta.state.leader = old_meta.leader;

        let mut batch = Vec::new();
        let mut batch_bytes = 0;
        // The directory group is built from another group's Raft state, and takes none of that group's tasks.
        if self.source == self.group {
            let groups = self.identity.groups;
            self.old_state
                .each_task(groups, self.group, old_meta.digest, |key, rows| {
                    let rows = convert::rows(rows);
                    // The task is new to the checksum, so there are no earlier rows to subtract.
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

        // Even an empty last batch is written, because it stores the group's log position.
        if position.applied.index > 0 {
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
        // The entries before the range are applied, and so committed. This is the new index of the last of them.
        let mut commit_index = next_old_index;
        let mut voter_change_index = None;

        while next_old_index < end {
            // An entry's new index is its old one plus 1.
            let first_new_index = next_old_index + 1;
            let mut entries = Vec::new();
            for bytes in self.old_log.read(self.source.0, next_old_index, end, BATCH_BYTES_MAX)? {
                let (id, payload): (old::LogId, Payload<'_>) = old::read("log entry", &bytes)?;
                if id.index != next_old_index {
                    return Err(self.missing(next_old_index));
                }
                next_old_index += 1;
                let new_index = id.index + 1;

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
                self.log.append(self.group.0, first_new_index, entries, done);
            })?;
        }

        // Refuse to migrate a log with an uncommitted membership change. In format 1 such a change takes effect once it
        // is in the log, but in the current format only once it is committed. After a migration, this replica could
        // therefore elect a leader among the old voters, while the new voters may have continued without them.
        if voter_change_index.is_some_and(|index| index > commit_index) {
            return Err(MigrationError::ChangingVoters(self.source));
        }
        self.log.save_committed(self.group.0, records::encode(&commit_index));
        Ok(())
    }

    /// Applies one entry's format 1 operations in memory, and returns encoded operations that store the resulting rows.
    fn translate(&self, bytes: &[u8], replay: &mut ReplayState<'_>) -> Result<Vec<u8>, MigrationError> {
        let mut ops = Vec::new();
        for op in old::read::<Vec<old::Op<'_>>>("operations", bytes)? {
            if let old::Op::Lead(node) = op {
                replay.generation += 1;
                ops.push(EncodedOps::one(&Op::Lead { node }));
            }

            // The directory takes only the leaders from its source, and none of the tasks.
            if self.source != self.group {
                continue;
            }
            let Some(key) = machine::task_of(&op, replay.generation) else {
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
