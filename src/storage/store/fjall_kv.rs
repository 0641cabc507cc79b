//! The store of the state on fjall. With its parts in `fjall_kv/`, the only module that uses fjall.
//!
//! fjall keeps and merges the sorted files: one keyspace for each table. Its journal and its memtables are not used, because the Raft
//! log has every commit already. A commit goes to a memtable of our own. See doc/design/storage.md#the-store.
//!
//! A memtable has one small B-tree for each group, or for each 16 shards, so that a lookup visits few nodes.
//!
//! **Sealing.** A memtable is sealed, and queued for a flush, when it reaches its share of the memory budget, or when
//! a sync or a consistent view needs that. Commits wait once there are three memtables. A memtable that grows slowly
//! is sealed at a quarter of its size, but not below 64 MiB, which keeps the replay after a crash short. A burst of
//! runs does not count as slow growth although it mostly replaces rows, because a flush would delay its callbacks.
//!
//! **Flushing.** The rows of a sealed memtable go into one checksummed `checkpoint` file and, from 8 MiB, into a new
//! sorted file for each table. fjall ingests one table at a time, so the checkpoint is what keeps the tables
//! consistent across a crash. The checkpoint is written and freed in steps of 2 MiB, because the log's syncs wait
//! behind each step. On Linux, flushes and merges run at a lower priority, so that callbacks and creates come first on
//! a busy node.
//!
//! **Files.** All levels are compressed with LZ4. Merged files have partitioned filters and indexes, so that a cache
//! miss reads only kilobytes. fjall fixes both options when a data directory is created. An old directory may have them
//! only from the third level on, until the node is replaced. An orderly stop flushes
//! everything, which a downgrade needs.
//!
//! **Reading.** Readers hold their own list of files, and take none of fjall's locks. A verification or a snapshot
//! holds only the files of its group, because a held file stays on disk after a merge.
//!
//! On an idle node, fjall keeps the tombstones of deleted rows indefinitely, and scans must step over them. So a table
//! is rewritten once tombstones make up a sixth of its rows, and a scan on the async runtime yields after 4,096 dead
//! rows.
//!
//! fjall fails permanently after one failed write, even in the background. The node checks for that every second, and
//! stops.
//!
//! Rejected:
//!
//! - One keyspace for all tables needs an irreversible conversion of every data directory.
//! - A small first level causes high write amplification.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::store::fjall_kv::write_batch::WriteBatch;
use crate::store::key::Table;
use crate::store::kv::{KeyRanges, Kv, KvError, ReadKv, Row, Scanned, Write};
use contents::Contents;
use errors::{damaged, refused};
use memtable::{RowKey, Value};
use tombstones::Watch;
use xcron_runtime::blocking::on_runtime;
use xcron_types::limits::SCAN_SKIPPED_ROWS_MAX;

mod checkpoint;
mod contents;
mod creation;
mod errors;
mod filter;
mod flusher;
mod journal;
mod layers;
mod memtable;
mod merger;
mod open;
mod row_map;
mod runs;
mod stamp;
mod tombstones;
mod verify;
pub(super) mod write_batch;

pub use open::StoreMemory;

/// A table is only rewritten if its remaining rows take at most 1/n of the free disk space, where n is this number.
const REWRITTEN_PART: u64 = 2;

/// From so many open tables on, a part of them is given to a second merge. The files of one merge are in the store's own share.
const TABLES_OPEN_FOR_TWO_MERGES: u32 = 256;
/// The open files of a merge: the unmerged ones, one of the next level, the new one, and those of the table's list of files.
const MERGE_FILES: u32 = 56;
const _: () = assert!(contents::UNMERGED_MAX + 4 <= MERGE_FILES as usize);

/// A thread with this niceness gets a third of the CPU time of a normal thread that competes with it.
const BACKGROUND_NICENESS: i32 = 5;

/// The thread that opens the database. Its panics mean damage on disk, and are reported as an error instead.
pub const OPENING_THREAD: &str = "xcron-open";

/// Checks the files of a fjall database in `path`, whatever its tables are called, apart from its journals. Changes nothing. fjall itself
/// deletes what a damaged list of files does not name, so this comes before it opens any directory.
pub fn verify(path: &Path) -> Result<(), KvError> {
    verify::check(path, verify::WHOLE_BYTES_MAX).map(drop)
}

/// A fjall database. Dropping it saves all commits, and waits for the merges that are running.
pub struct FjallKv {
    contents: Arc<Contents>,
    threads: Vec<JoinHandle<()>>,
    /// The tables of each thread that merges.
    shares: &'static [&'static [Table]],
    /// See [`Kv::removed`].
    removed: AtomicU64,
    tombstones: Mutex<[Watch; Table::ALL.len()]>,
}

impl std::fmt::Debug for FjallKv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FjallKv")
            .field("path", &self.contents.path)
            .finish_non_exhaustive()
    }
}

impl FjallKv {
    /// Opens or creates the database in `path`, with the cache and memtable sizes in `memory`. At most `tables_open_max`
    /// table files are kept open.
    pub fn open_sized(path: &Path, memory: StoreMemory, tables_open_max: u32) -> Result<Self, KvError> {
        Self::open_checking(path, memory, tables_open_max, verify::WHOLE_BYTES_MAX)
    }

    /// Opens a database to save what is readable: a damaged block fails only the reads that need it.
    pub fn open_to_salvage(path: &Path, cache_bytes: u64, tables_open_max: u32) -> Result<Self, KvError> {
        Self::open_checking(path, StoreMemory::of_cache(cache_bytes), tables_open_max, 0)
    }

    fn open_checking(
        path: &Path,
        memory: StoreMemory,
        tables_open_max: u32,
        whole_bytes_max: u64,
    ) -> Result<Self, KvError> {
        let (shares, tables_open_max): (&[&[Table]], _) = if tables_open_max >= TABLES_OPEN_FOR_TWO_MERGES {
            (&merger::SHARES, tables_open_max - MERGE_FILES)
        } else {
            (&[&Table::ALL], tables_open_max)
        };
        // fjall panics on some kinds of damage. On a separate thread, a panic can be turned into an error.
        let owned = path.to_owned();
        let opening = spawn(path, OPENING_THREAD, move || {
            open::open(&owned, memory, tables_open_max, whole_bytes_max)
        })?;
        let inconsistent = "the store's files are inconsistent and cannot be read";
        let contents = Arc::new(opening.join().map_err(|_| damaged(path, &inconsistent))??);
        let removed = Table::ALL.map(|table| contents.layers().count(table).tombstones);
        let mut kv = Self {
            removed: AtomicU64::new(removed.iter().sum()),
            tombstones: Mutex::default(),
            contents,
            threads: Vec::new(),
            shares,
        };
        kv.start("xcron-flush", flusher::flush)?;
        for tables in shares {
            kv.start("xcron-merge", move |contents| merger::merge(contents, tables))?;
        }
        Ok(kv)
    }

    fn put(&self, rows: Vec<(Table, RowKey, Value)>) -> Result<(), KvError> {
        let removed = rows.iter().filter(|(_, _, value)| value.is_none()).count();
        self.removed.fetch_add(removed as u64, Ordering::Relaxed);
        self.contents.put(rows)
    }

    /// Starts work in the background. If it fails, the store does.
    fn start(
        &mut self,
        name: &'static str,
        work: impl FnOnce(&Contents) -> Result<(), KvError> + Send + 'static,
    ) -> Result<(), KvError> {
        let contents = self.contents.clone();
        let thread = spawn(&self.contents.path, name, move || {
            yield_to_foreground();
            let panicked = |_| Err(refused(&contents.path, &format!("thread {name} panicked")));
            if let Err(error) = catch_unwind(AssertUnwindSafe(|| work(&contents))).unwrap_or_else(panicked) {
                contents.fail(error);
            }
        })?;
        self.threads.push(thread);
        Ok(())
    }
}

/// Checks the journals of a fjall database that is opened elsewhere, and cuts the last one after its last complete batch.
pub fn check_journals(path: &Path) -> Result<(), String> {
    journal::check(path).map(drop).map_err(|error| error.to_string())
}

/// Lowers the calling thread's priority, so that on a busy node, flushes and merges delay callbacks and creates less. They cannot
/// fall far behind, because commits wait when memtables or unmerged files pile up.
fn yield_to_foreground() {
    // Only Linux has a priority for each thread. If a sandbox forbids the call, the thread keeps its priority.
    if cfg!(target_os = "linux") {
        rustix::process::nice(BACKGROUND_NICENESS).ok();
    }
}

fn spawn<T: Send + 'static>(
    path: &Path,
    name: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, KvError> {
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(work);
    thread.map_err(|error| refused(path, &format!("cannot start a thread: {error}")))
}

impl Drop for FjallKv {
    fn drop(&mut self) {
        self.contents.seal();
        self.contents.close();
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

impl ReadKv for FjallKv {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        self.contents.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        Ok(self.contents.scan(table, (from, to), (limit, usize::MAX))?.found)
    }

    fn scan_bounded(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Scanned<Row, Bytes>, KvError> {
        self.contents.scan(table, (from, to), (limit, SCAN_SKIPPED_ROWS_MAX))
    }
}

fn row(Write { table, key, value }: Write) -> (Table, RowKey, Value) {
    (table, RowKey::new(&key), value.as_deref().map(Into::into))
}

impl Kv for FjallKv {
    fn commit(&self, writes: Vec<Write>) -> Result<(), KvError> {
        self.put(writes.into_iter().map(row).collect())
    }

    fn commit_batch(&self, batch: WriteBatch) -> Result<(), KvError> {
        self.put(batch.rows)
    }

    fn commit_fact(&self, write: Write) -> Result<(), KvError> {
        self.contents.put_at_once(vec![row(write)])
    }

    fn persist(&self) -> Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>> {
        let contents = self.contents.clone();
        Box::pin(on_runtime(move || contents.save(false)))
    }

    fn flush(&self) -> Result<(), KvError> {
        self.contents.save(true)
    }

    fn check(&self) -> Result<(), KvError> {
        self.contents.check()
    }

    fn backlog(&self) -> usize {
        self.contents.backlog()
    }

    fn removed(&self) -> u64 {
        self.removed.load(Ordering::Relaxed)
    }

    fn table_bytes(&self) -> u64 {
        self.contents.layers().runs.iter().map(|runs| runs.disk_bytes()).sum()
    }

    fn merge_bytes(&self) -> u64 {
        let layers = self.contents.layers();
        let merges = self.shares.iter().map(|tables| merger::merge_bytes(&layers, tables));
        // The disk's fixed reserve has room for memtables of the usual size.
        let reserved = contents::MEMTABLES_MAX as u64 * open::MEMTABLE_BYTES;
        merges.sum::<u64>() + (self.contents.held_bytes() as u64).saturating_sub(reserved)
    }

    fn give_back(&self, free_bytes: u64) -> Result<(), KvError> {
        // Removed rows take space until their removal is in the files.
        self.flush()?;
        // The remaining rows are written to new files before the old files are removed. So there must be space for both.
        let rewrite = |table| merger::rewrite(&self.contents, table, free_bytes / REWRITTEN_PART);
        Table::ALL.into_iter().try_for_each(rewrite)
    }

    fn tidy(&self, spare_bytes: u64) {
        self.contents
            .seal_if_calm(usize::try_from(open::MEMTABLE_BYTES).unwrap_or(usize::MAX));
        for (table, watch) in Table::ALL.into_iter().zip(&mut *self.tombstones.lock()) {
            if watch.is_due(self.contents.poll(table), spare_bytes / REWRITTEN_PART) {
                self.contents.ask_for_rewrite(table);
            }
        }
    }

    fn view(&self) -> Arc<dyn ReadKv> {
        self.contents.seal()
    }

    fn view_within(&self, ranges: &KeyRanges) -> Arc<dyn ReadKv> {
        let mut layers = Arc::unwrap_or_clone(self.contents.seal());
        for (runs, (from, to)) in layers.runs.iter_mut().zip(ranges) {
            *runs = Arc::new(runs.within(from, to));
        }
        Arc::new(layers)
    }
}

#[cfg(test)]
mod tests;
