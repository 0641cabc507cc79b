//! Migrates a data directory of format 1 when a node starts. See doc/design/storage.md#migrating-data-format-1.
//!
//! The new log and state are written to a subdirectory and verified. One atomic write of the identity file then commits
//! the migration. After a crash before that write, the old files are intact and the migration starts again. After a
//! later crash, the next start finishes moving the new files into place.
//!
//! - `records.rs` decodes the old records, `machine.rs` applies the old operations, and `convert.rs` converts records
//!   to the current format.
//! - `state.rs` reads the old store, and `old_replica.rs` describes one group's replica in it.
//! - `group.rs` migrates one group, and writes its rows through `row_writer.rs`.
//!
//! The entries that a node has applied become a snapshot. Later entries run through the old state machine, and
//! `Op::Migrated` carries the resulting rows. The old library allowed several leaders per term, so a new term combines
//! the old one with the upper 32 bits of the leader's id.
//!
//! Known limits: A node with an uncommitted joint consensus is refused. Two leaders of one term must not share those
//! 32 bits (one pair in four billion).
//!
//! Rejected:
//!
//! - Translating each operation: today's operations keep different outcomes and counters, so replicas would diverge.
//! - Applying the whole log: this would commit entries that another leader may have replaced.

mod convert;
mod error;
mod files;
mod group;
mod machine;
mod old_replica;
mod records;
mod row_writer;
mod state;

use std::path::Path;
use std::sync::Arc;

use crate::raft::recover;
use xcron_runtime::clock::SystemClock;
use xcron_runtime::disk::Disk;
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_storage::identity::{
    DataDirectory, IDENTITY_FILE, IDENTITY_MIGRATED, IDENTITY_V1, Identity, IdentityStore, LOG_DIRECTORY,
    SPOOL_DIRECTORY, STATE_DIRECTORY, Stage,
};
use xcron_storage::store::fjall_kv::{self, FjallKv, StoreMemory};
use xcron_storage::store::overlay::Overlay;
use xcron_storage::store::{Kv, KvError};
use xcron_storage::wal::{self, Wal, Writer};
use xcron_types::id::GroupId;

pub use error::MigrationError;

use group::{Fingerprint, GroupMigration};
use state::OldState;

/// The subdirectory in which the new files are made.
const WORK_DIRECTORY: &str = "format1-migration";
/// Cache size of each store that is opened for the migration.
const CACHE_BYTES: u64 = 32 << 20;
const TABLES_OPEN_MAX: u32 = 64;
/// Free disk space required, as a multiple of the old store's size. The new store has more indexes, and its compactions
/// need space too.
const GROWTH_FACTOR: u64 = 4;
/// Free disk space required regardless of the data's size: for the first two segments of the new log, and a copy of the
/// old store's journal.
const FIXED_BYTES: u64 = 160 << 20;

/// Migrates the data directory if it has format 1. The work runs on a detached thread, so that it cannot delay a
/// shutdown.
///
/// Otherwise this only removes the work directory, which a crash at the very end of a migration can leave behind.
pub async fn migrate(data: Arc<DataDirectory>, disk: impl Disk) -> Result<(), MigrationError> {
    // The identity file's first byte gives its format. `IDENTITY_MIGRATED` means that files remain to be moved.
    let version = data.identity_record()?.and_then(|record| record.first().copied());
    if !matches!(version, Some(IDENTITY_V1 | IDENTITY_MIGRATED)) {
        return files::remove(&data.path().join(WORK_DIRECTORY));
    }

    let path = data.path().to_owned();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().name("xcron-migrate".to_owned());
    let work = move || drop(sender.send(migrate_now(&data, &disk)));
    thread.spawn(work).map_err(files::io_error_at(&path))?;
    receiver.await.expect("the migration has panicked")
}

/// Migrates the data directory, or finishes a migration that a crash has interrupted.
fn migrate_now(data: &DataDirectory, disk: &dyn Disk) -> Result<(), MigrationError> {
    let work_directory = data.path().join(WORK_DIRECTORY);
    let identity_record = data.identity_record()?.unwrap_or_default();

    // The record's first byte is `IDENTITY_V1` until the migration is committed, and then `IDENTITY_MIGRATED` until the
    // new files are in place.
    let has_old_format = identity_record.first() == Some(&IDENTITY_V1);
    if has_old_format {
        tracing::info!(directory = %data.path().display(), "migrating the data directory from format 1");
        // Discard what an interrupted attempt has left behind.
        files::remove(&work_directory)?;

        let prepared =
            records::identity(&identity_record).and_then(|identity| prepare(data, &work_directory, &identity, disk));
        if let Err(error) = prepared {
            // Free the disk space. A failure to clean up is ignored, because the operator needs to see the original
            // error.
            drop(files::remove(&work_directory));
            return Err(error.before_commit(data.path()));
        }

        // This write commits the migration. From here on, a restart only moves the new files into place.
        data.save_identity_record(&[IDENTITY_MIGRATED])?;
    }

    move_into_place(data.path(), &work_directory)?;
    tracing::info!(directory = %data.path().display(), "migration finished");
    Ok(())
}

/// Builds and verifies the complete migrated data directory in `work_directory`.
fn prepare(
    data: &DataDirectory,
    work_directory: &Path,
    identity: &Identity,
    disk: &dyn Disk,
) -> Result<(), MigrationError> {
    let old_state = data.state();
    require_free_space(data, &old_state, disk)?;

    let migrated = DataDirectory::open(work_directory)?;
    // A node that is still creating or joining its cluster has no data to migrate.
    if is_established_member(identity) {
        require_log_and_state(data, identity)?;
        fjall_kv::verify(&old_state)?;

        // Opening a store changes its files, so read from a copy.
        let copy = work_directory.join("old-state");
        files::copy(&old_state, &copy)?;
        let (old_log, _unused_writer) = open_log(data)?;
        let fingerprint = migrate_groups(&OldState::open(&copy)?, &old_log, &migrated, identity)?;
        files::remove(&copy)?;

        verify(&migrated, identity, fingerprint)?;
    }
    Ok(migrated.save(identity)?)
}

/// Fails if the disk lacks the space to migrate the store at `old_state`.
fn require_free_space(data: &DataDirectory, old_state: &Path, disk: &dyn Disk) -> Result<(), MigrationError> {
    let needed_bytes = FIXED_BYTES + GROWTH_FACTOR * files::allocated_bytes(old_state);
    let space = disk.room().map_err(files::io_error_at(data.path()))?;

    // Some file systems report a total size of 0. Skip the check on those.
    if space.total_bytes > 0 && space.free_bytes < needed_bytes {
        return Err(MigrationError::Space {
            needed_bytes,
            free_bytes: space.free_bytes,
        });
    }
    Ok(())
}

/// Fails if the node has lost the directory of its log or of its state.
fn require_log_and_state(data: &DataDirectory, identity: &Identity) -> Result<(), MigrationError> {
    data.with_its_data(identity.clone())?;
    Ok(())
}

/// Whether the node is an established member of its cluster. One that is still founding or joining it has acknowledged
/// no writes.
fn is_established_member(identity: &Identity) -> bool {
    identity.stage == Stage::Settled
}

/// Migrates every Raft group into `new`. Returns the fingerprint (a checksum of all tasks) that the new store must have
/// once the new logs are fully applied.
fn migrate_groups(
    old_state: &OldState,
    old_log: &Wal,
    new: &DataDirectory,
    identity: &Identity,
) -> Result<Fingerprint, MigrationError> {
    // The store's API is async, but the migration runs on a plain thread.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .map_err(files::io_error_at(new.path()))?;
    let kv = open_state(new)?;
    let (log, mut writer) = open_log(new)?;

    let mut fingerprint = Fingerprint::default();
    for group in all_group_ids(identity) {
        let migration = GroupMigration {
            old_state,
            old_log,
            // The two ids differ only for the group of the cluster's settings, which format 1 lacks.
            old_group: source_group_of(group),
            new_group: group,
            identity,
            kv: &kv,
            log: &log,
        };
        runtime.block_on(migration.run(&mut writer, &mut fingerprint))?;
    }

    runtime.block_on(async { kv.persist().await })?;
    flush_and_close(log, writer)?;
    Ok(fingerprint)
}

/// Returns the ids of all Raft groups: those that hold tasks, and then the one that holds the cluster's settings.
fn all_group_ids(identity: &Identity) -> impl Iterator<Item = GroupId> {
    identity.groups.with_directory()
}

/// Returns the format 1 group from which `new_group` is built.
///
/// Format 1 has no group for the cluster's settings (`GroupId::DIRECTORY`). That group takes over the Raft history of
/// group 0, so that all nodes agree on its members.
fn source_group_of(new_group: GroupId) -> GroupId {
    if new_group == GroupId::DIRECTORY {
        GroupId(0)
    } else {
        new_group
    }
}

/// Finishes the log's pending writes, and closes it.
fn flush_and_close(log: Wal, writer: Writer) -> Result<(), MigrationError> {
    // The writer runs until the log's last handle is gone.
    drop(log);
    match writer.run() {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

/// Checks the migrated files: opens them as a starting node does, replays the logs in memory, and compares the
/// fingerprint of all tasks with `written`.
fn verify(new: &DataDirectory, identity: &Identity, written: Fingerprint) -> Result<(), MigrationError> {
    let (log, _idle) = open_log(new)?;
    let kv: Arc<dyn Kv> = Arc::new(Overlay::new(open_state(new)?));
    recover::replay(&log, &kv, identity.groups)?;
    if Fingerprint::of(kv.as_ref())? == written {
        Ok(())
    } else {
        Err(MigrationError::Differs)
    }
}

/// Replaces the old files in `data` with the migrated ones from `work_directory`, the identity file last. Safe to
/// repeat after a crash at any point.
fn move_into_place(data: &Path, work_directory: &Path) -> Result<(), MigrationError> {
    let stored_identity = DataDirectory::open(work_directory)?.stored()?;
    let identity = stored_identity.ok_or_else(|| MigrationError::Lost(work_directory.to_owned()))?;

    // Discard the snapshots received from other nodes, which are in the old format.
    files::remove(&data.join(SPOOL_DIRECTORY))?;
    for name in [LOG_DIRECTORY, STATE_DIRECTORY] {
        replace_subdirectory(data, work_directory, name, &identity)?;
    }

    files::rename(work_directory, data, IDENTITY_FILE)?;
    files::remove(work_directory)
}

/// Replaces the subdirectory `name` of `data` with its migrated copy from `work_directory`. Safe to repeat.
fn replace_subdirectory(
    data: &Path,
    work_directory: &Path,
    name: &str,
    identity: &Identity,
) -> Result<(), MigrationError> {
    let has_migrated_copy = work_directory
        .join(name)
        .try_exists()
        .map_err(files::io_error_at(work_directory))?;

    if has_migrated_copy {
        files::remove(&data.join(name))?;
        files::rename(work_directory, data, name)
    } else if is_established_member(identity) {
        // A member's data is always migrated, so an earlier attempt must have moved the copy before it crashed.
        Ok(())
    } else {
        // The node was still creating or joining its cluster, so nothing was migrated. Discard its old files.
        files::remove(&data.join(name))
    }
}

fn open_state(data: &DataDirectory) -> Result<Arc<dyn Kv>, KvError> {
    let memory = StoreMemory::of_cache(CACHE_BYTES);
    Ok(Arc::new(FjallKv::open_sized(&data.state(), memory, TABLES_OPEN_MAX)?))
}

/// Opens a write-ahead log of either format, since both use the same framing. Nothing is appended unless the caller
/// runs the returned writer.
fn open_log(data: &DataDirectory) -> Result<(Wal, Writer), MigrationError> {
    let options = wal::Options {
        new_log_id: SystemEntropy::default().next_u64(),
        ..wal::Options::default()
    };
    let files = Arc::new(data.open_log()?);
    let clock = Arc::new(SystemClock::default());
    Ok(wal::open(files, options, clock, Arc::default(), Arc::default())?)
}

#[cfg(test)]
mod tests;
