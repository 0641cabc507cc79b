//! Merges the files of fjall's tables, on a thread of its own. Used by `fjall_kv.rs`.
//!
//! A worker of fjall that merges writes no memory to the disk meanwhile, and then every commit waits for seconds. With several workers,
//! the first one spins, and a merge that had to wait for another one is forgotten.

use std::cmp::Reverse;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

use fjall::compaction::Leveled;
use fjall::{AbstractTree, Database, Keyspace};

use crate::store::kv::BACKLOG_FULL;

/// New files of a table are merged when there are this many. Keys are hashes, so each merge rewrites the whole next level.
pub(super) const MERGED_AT_ONCE: u8 = 12;
/// With so many new files, or sealed memory tables, the backlog is full. fjall stops every commit at 30 and at 4.
pub(super) const NEW_FILES_MAX: usize = 28;
const SEALED_MAX: usize = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The strategy for fjall's own worker: it never finds enough to merge.
pub(super) fn left_to_merger() -> Arc<Leveled> {
    Arc::new(Leveled::default().with_l0_threshold(u8::MAX))
}

/// See [`crate::store::Kv::backlog`].
pub(super) fn backlog(table: &Keyspace) -> usize {
    let files = BACKLOG_FULL.saturating_sub(NEW_FILES_MAX.saturating_sub(table.tree.l0_run_count()));
    let sealed = table.sealed_memtable_count().saturating_sub(1) * BACKLOG_FULL / (SEALED_MAX - 1);
    files.max(sealed).min(BACKLOG_FULL)
}

/// Dropping it waits for the merge that is running.
pub(super) struct Merger {
    running: Option<(Sender<()>, JoinHandle<()>)>,
    error: Arc<OnceLock<fjall::Error>>,
}

impl Merger {
    pub(super) fn start(database: Database, tables: Vec<Keyspace>) -> io::Result<Self> {
        let ((stop, stopped), error) = (channel(), Arc::new(OnceLock::new()));
        let failed = Arc::clone(&error);
        let thread = std::thread::Builder::new().name("xcron-merge".to_owned());
        let thread = thread.spawn(move || {
            let merged = catch_unwind(AssertUnwindSafe(|| merge(&database, &tables, &stopped)));
            if let Err(error) = merged.unwrap_or(Err(fjall::Error::Poisoned)) {
                drop(failed.set(error));
            }
        })?;
        Ok(Self {
            running: Some((stop, thread)),
            error,
        })
    }

    /// Why nothing is merged any more.
    pub(super) fn check(&self) -> Result<(), &fjall::Error> {
        self.error.get().map_or(Ok(()), Err)
    }
}

impl Drop for Merger {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

fn merge(database: &Database, tables: &[Keyspace], stopped: &Receiver<()>) -> fjall::Result<()> {
    let strategy = Arc::new(Leveled::default().with_l0_threshold(MERGED_AT_ONCE));
    // A merge makes a new version. So a table is looked at again until there is nothing to merge.
    let version = |table: &Keyspace| Some(table.tree.current_version().id());
    let (mut looked_at, mut pause) = (vec![None; tables.len()], Duration::ZERO);
    while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let changed = tables
            .iter()
            .zip(&mut looked_at)
            .filter(|(table, seen)| version(table) != **seen);
        pause = POLL_INTERVAL;
        if let Some((table, seen)) = changed.min_by_key(|(table, _)| Reverse(table.tree.l0_run_count())) {
            (*seen, pause) = (version(table), Duration::ZERO);
            let unused_before = database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
            table.tree.compact(strategy.clone(), unused_before)?;
        }
    }
    Ok(())
}
