//! The store of the state on fjall. With `merger.rs`, the only module that uses fjall.
//!
//! One database per node, one keyspace per table, and one journal for all. A commit is not fsynced: see
//! doc/decisions/001-log.md.

use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use fjall::config::FilterPolicy;
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, OwnedWriteBatch, PersistMode, Readable};

use crate::blocking::on_runtime;
use crate::store::creation::Creation;
use crate::store::journal::{self, JournalError};
use crate::store::key::Table;
use crate::store::kv::{Kv, KvError, ReadKv, Row, Write};
use crate::store::merger::{self, Merger};
use crate::store::write_back::WriteBack;

/// Maximum size of the journal, in bytes. The journal is replayed at every start, so this determines how long a start takes.
const JOURNAL_BYTES_MAX: u64 = 96 << 20;
/// When a table has this many bytes in memory, they are written to disk.
const MEMTABLE_BYTES_MAX: u64 = 16 << 20;

/// After so many requests to seal a full table, the worker counts as busy.
const SEAL_REQUESTS_MAX: u64 = 8;

/// Threads of fjall. They only write memory to the disk: see `merger.rs`.
const WORKERS: usize = 1;

/// Smallest number of open table files that fjall accepts.
const TABLES_OPEN_MIN: usize = 10;

/// A table is only rewritten if its files take at most 1/n of the free disk space, where n is this number.
const REWRITTEN_PART: u64 = 2;
/// How often, and how many times, to check whether a table's memory was written to disk.
const WRITE_OUT_POLL_INTERVAL: Duration = Duration::from_millis(20);
const WRITE_OUT_POLLS_MAX: u32 = 1_000;

/// The thread that opens the database. Its panics mean damage on disk, and are reported as an error instead.
pub const OPENING_THREAD: &str = "xcron-open";

/// A fjall database.
pub struct FjallKv {
    path: PathBuf,
    merger: Merger,
    /// Every create asks for the backlog. The tables, whose locks are held during syncs, are only asked while there is one.
    has_backlog: AtomicBool,
    database: Database,
    tables: [Keyspace; Table::ALL.len()],
    /// Number of rows that were removed since the start.
    removed: AtomicU64,
    write_back: WriteBack,
    /// How often a table was found full since none was.
    seal_requests: AtomicU64,
}

impl std::fmt::Debug for FjallKv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FjallKv")
            .field("path", &self.path)
            .finish_non_exhaustive()
    }
}

impl FjallKv {
    /// Opens or creates the database in `path`. At most `tables_open_max` table files are kept open.
    pub fn open(path: &Path, cache_bytes: u64, tables_open_max: u32) -> Result<Self, KvError> {
        // fjall panics on some kinds of damage. On a separate thread, a panic can be turned into an error.
        let (owned, name) = (path.to_owned(), OPENING_THREAD.to_owned());
        let opening = std::thread::Builder::new()
            .name(name)
            .spawn(move || Self::open_here(&owned, cache_bytes, tables_open_max));
        let opening = opening.map_err(|error| KvError::Disk {
            path: path.display().to_string(),
            what: format!("cannot start a thread: {error}"),
        })?;
        opening.join().unwrap_or_else(|_| {
            Err(KvError::Damaged {
                path: path.display().to_string(),
                what: "the store could not read its files, because they are inconsistent".into(),
            })
        })
    }

    fn open_here(path: &Path, cache_bytes: u64, tables_open_max: u32) -> Result<Self, KvError> {
        let fail = |error: fjall::Error| translate(path, &error);
        let refused = |error: std::io::Error| KvError::Disk {
            path: path.display().to_string(),
            what: error.to_string(),
        };
        let creation = Creation::begin(path).map_err(refused)?;
        journal::check(path).map_err(|error| match error {
            JournalError::Io { .. } => KvError::Disk {
                path: path.display().to_string(),
                what: error.to_string(),
            },
            JournalError::OutOfLine { .. } | JournalError::Damaged { .. } | JournalError::Missing { .. } => {
                KvError::Damaged {
                    path: path.display().to_string(),
                    what: error.to_string(),
                }
            }
        })?;
        let database = Database::builder(path)
            .cache_size(cache_bytes)
            .max_journaling_size(JOURNAL_BYTES_MAX)
            .worker_threads(WORKERS)
            .max_cached_files(Some((tables_open_max as usize).max(TABLES_OPEN_MIN)))
            .open()
            .map_err(fail)?;
        let mut stored = database.list_keyspace_names().into_iter();
        if let Some(other) = stored.find(|name| Table::ALL.iter().all(|table| table.name() != &**name)) {
            return Err(KvError::OtherRelease {
                path: path.display().to_string(),
                table: other.to_string(),
            });
        }
        let open = |table: Table| database.keyspace(table.name(), || options(table)).map_err(fail);
        let tables = [
            open(Table::Task)?,
            open(Table::State)?,
            open(Table::Due)?,
            open(Table::History)?,
            open(Table::Facet)?,
        ];
        // fjall does not sync the new directories. Without this sync, a table could be missing after a power failure.
        sync_directories(path).map_err(refused)?;
        creation.map_or(Ok(()), Creation::finish).map_err(refused)?;
        Ok(Self {
            path: path.to_owned(),
            merger: Merger::start(database.clone(), tables.to_vec()).map_err(refused)?,
            has_backlog: AtomicBool::new(true),
            database,
            tables,
            removed: AtomicU64::new(0),
            seal_requests: AtomicU64::new(0),
            write_back: WriteBack::start(path.to_owned()).map_err(refused)?,
        })
    }

    /// Seals the memory of full tables if fjall's worker is too busy to. fjall asks it again at every commit, in a queue of 1,000 to
    /// which the worker itself must add: once that is full the worker waits for ever, and memory and journal grow without end. Sealed
    /// tables are also what makes commits wait for the disk.
    fn seal_full_tables(&self) -> fjall::Result<()> {
        let mut is_any_full = false;
        for table in self
            .tables
            .iter()
            .filter(|table| table.tree.active_memtable().size() > MEMTABLE_BYTES_MAX)
        {
            is_any_full = true;
            if self.seal_requests.fetch_add(1, Ordering::Relaxed) >= SEAL_REQUESTS_MAX {
                table.rotate_memtable()?;
            }
        }
        if !is_any_full {
            self.seal_requests.store(0, Ordering::Relaxed);
        }
        Ok(())
    }

    fn measure_backlog(&self) -> usize {
        let backlog = self.tables.iter().map(merger::backlog).max().unwrap_or(0);
        self.has_backlog.store(backlog > 0, Ordering::Relaxed);
        backlog
    }

    fn table(&self, table: Table) -> &Keyspace {
        &self.tables[table as usize]
    }
}

/// The settings of a new table.
fn options(table: Table) -> KeyspaceCreateOptions {
    let options = KeyspaceCreateOptions::default()
        .max_memtable_size(MEMTABLE_BYTES_MAX)
        .compaction_strategy(merger::left_to_merger());
    match table {
        // It is only scanned, and a scan uses no filter.
        Table::Due => options.filter_policy(FilterPolicy::disabled()),
        // Only the definitions of tasks with a state are read.
        Table::Task => options.expect_point_read_hits(true),
        Table::State | Table::History | Table::Facet => options,
    }
}

impl ReadKv for FjallKv {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let value = self
            .table(table)
            .get(key)
            .map_err(|error| translate(&self.path, &error))?;
        Ok(value.map(Bytes::from_owner))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        collect(&self.path, self.table(table).range::<&[u8], _>(bounds(from, to)), limit)
    }
}

impl Kv for FjallKv {
    fn commit(&self, mut writes: Vec<Write>) -> Result<(), KvError> {
        self.merger.check().map_err(|error| translate(&self.path, error))?;
        // Neighbours take the same way through a table's memory, which is then in the processor's cache.
        writes.sort_by(|one, other| (one.table, &one.key).cmp(&(other.table, &other.key)));
        let batch = OwnedWriteBatch::with_capacity(self.database.clone(), writes.len());
        let mut batch = batch.durability(Some(PersistMode::Buffer));
        let removed = writes.iter().filter(|write| write.value.is_none()).count();
        self.removed.fetch_add(removed as u64, Ordering::Relaxed);
        let bytes = |write: &Write| write.key.len() + write.value.as_ref().map_or(0, Vec::len);
        self.write_back.note_written(writes.iter().map(bytes).sum());
        for Write { table, key, value } in writes {
            match value {
                Some(value) => batch.insert(self.table(table), key, value),
                None => batch.remove(self.table(table), key),
            }
        }
        let committed = batch.commit().and_then(|()| self.seal_full_tables());
        self.measure_backlog();
        committed.map_err(|error| translate(&self.path, &error))
    }

    fn persist(&self) -> Pin<Box<dyn Future<Output = Result<(), KvError>> + Send>> {
        let (database, path) = (self.database.clone(), self.path.clone());
        let sync = move || {
            database
                .persist(PersistMode::SyncAll)
                .map_err(|error| translate(&path, &error))
        };
        Box::pin(on_runtime(sync))
    }

    fn check(&self) -> Result<(), KvError> {
        self.merger.check().map_err(|error| translate(&self.path, error))?;
        // This call reports an earlier failure without a write. It only passes buffered data to the operating system,
        // without a sync.
        let checked = self.database.persist(PersistMode::Buffer);
        checked.map_err(|error| translate(&self.path, &error))
    }

    fn backlog(&self) -> usize {
        if self.has_backlog.load(Ordering::Relaxed) {
            self.measure_backlog()
        } else {
            0
        }
    }

    fn removed(&self) -> u64 {
        self.removed.load(Ordering::Relaxed)
    }

    fn table_bytes(&self) -> u64 {
        self.tables.iter().map(Keyspace::disk_space).sum()
    }

    fn give_back(&self, free_bytes: u64) -> Result<(), KvError> {
        let fail = |error: fjall::Error| translate(&self.path, &error);
        for table in &self.tables {
            // Removed rows take space until the table's memory is written to disk.
            table.rotate_memtable().map_err(fail)?;
            let mut looks = 0;
            while table.sealed_memtable_count() > 0 {
                if looks == WRITE_OUT_POLLS_MAX {
                    // The disk is busy, or the store has failed. In that case the next call returns the error.
                    return Ok(());
                }
                looks += 1;
                std::thread::sleep(WRITE_OUT_POLL_INTERVAL);
            }
            // The remaining rows are written to new files before the old files are removed. So there must be space for both.
            if table.disk_space() <= free_bytes / REWRITTEN_PART {
                table.major_compact().map_err(fail)?;
            }
        }
        Ok(())
    }

    fn view(&self) -> Arc<dyn ReadKv> {
        Arc::new(FjallView {
            path: self.path.clone(),
            snapshot: self.database.snapshot(),
            tables: self.tables.clone(),
        })
    }
}

struct FjallView {
    path: PathBuf,
    snapshot: fjall::Snapshot,
    tables: [Keyspace; Table::ALL.len()],
}

impl ReadKv for FjallView {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let value = self.snapshot.get(&self.tables[table as usize], key);
        Ok(value
            .map_err(|error| translate(&self.path, &error))?
            .map(Bytes::from_owner))
    }

    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let rows = self
            .snapshot
            .range::<&[u8], _>(&self.tables[table as usize], bounds(from, to));
        collect(&self.path, rows, limit)
    }
}

fn bounds<'a>(from: &'a [u8], to: &'a [u8]) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    // A reversed range would panic inside the tree. Here it is empty.
    (Bound::Included(from), Bound::Excluded(to.max(from)))
}

fn collect(path: &Path, rows: fjall::Iter, limit: usize) -> Result<Vec<Row>, KvError> {
    let row = |guard: fjall::Guard| {
        let (key, value) = guard.into_inner().map_err(|error| translate(path, &error))?;
        Ok((Bytes::from_owner(key), Bytes::from_owner(value)))
    };
    rows.take(limit).map(row).collect()
}

/// Syncs all directories in `path` and `path` itself, so that the names in them are durable.
fn sync_directories(path: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_directories(&entry.path())?;
        }
    }
    std::fs::File::open(path)?.sync_all()
}

fn translate(path: &Path, error: &fjall::Error) -> KvError {
    let (path, what) = (path.display().to_string(), error.to_string());
    match error {
        fjall::Error::Locked => KvError::InUse { path },
        fjall::Error::Poisoned => KvError::Disk {
            path,
            what: "an earlier write failed, maybe in the background: the disk is full or failing".into(),
        },
        error if is_refusal(error) => KvError::Disk { path, what },
        _ => KvError::Damaged { path, what },
    }
}

/// Whether the operating system refused an operation, as opposed to damaged data. A missing, shortened or unexpected
/// file, or an invalid offset, means that the directory was changed, so it counts as damage.
fn is_refusal(error: &fjall::Error) -> bool {
    use std::io::ErrorKind::{AlreadyExists, InvalidData, InvalidInput, NotFound, UnexpectedEof};
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if let Some(io) = error.downcast_ref::<std::io::Error>() {
            return !matches!(
                io.kind(),
                AlreadyExists | InvalidData | InvalidInput | NotFound | UnexpectedEof
            );
        }
        cause = error.source();
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::BACKLOG_FULL;

    const ROWS: u64 = 2_000;

    fn write(row: u64, value: Option<Vec<u8>>) -> Write {
        Write {
            table: Table::Task,
            key: row.to_be_bytes().to_vec(),
            value,
        }
    }

    /// Bytes of all table files.
    fn on_disk(kv: &FjallKv) -> u64 {
        kv.tables.iter().map(Keyspace::disk_space).sum()
    }

    #[test]
    fn a_full_table_is_sealed_while_the_worker_is_busy() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let database = Database::builder(directory.path())
            .worker_threads_unchecked(0)
            .open()
            .expect("it is created");
        let kv = FjallKv {
            tables: Table::ALL.map(|table| database.keyspace(table.name(), || options(table)).expect("a table")),
            merger: Merger::start(database.clone(), Vec::new()).expect("a thread"),
            has_backlog: AtomicBool::new(false),
            database,
            path: directory.path().to_owned(),
            removed: AtomicU64::new(0),
            seal_requests: AtomicU64::new(0),
            write_back: WriteBack::start(directory.path().to_owned()).expect("a thread"),
        };
        for row in 0..ROWS {
            kv.commit(vec![write(row, Some(vec![0; 20_000]))])
                .expect("it is written");
        }
        assert_eq!(kv.table(Table::Task).sealed_memtable_count(), 2, "of 40 MB");
        assert_eq!(kv.backlog(), BACKLOG_FULL / 2);
    }

    #[test]
    fn unmerged_files_are_a_backlog_that_ends_without_further_commits() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut kv = FjallKv::open(directory.path(), 1 << 20, 100).expect("it opens");
        // As if the merge of another table took long.
        kv.merger = Merger::start(kv.database.clone(), Vec::new()).expect("a thread");
        let rows = |value: usize| {
            [0, ROWS]
                .map(|row| write(row, Some(value.to_be_bytes().to_vec())))
                .into()
        };
        let last = (0..=merger::NEW_FILES_MAX + 1).find(|file| {
            kv.table(Table::Task).rotate_memtable_and_wait().expect("it is written");
            kv.commit(rows(*file)).expect("commits go on");
            assert!(*file > usize::from(merger::MERGED_AT_ONCE) || kv.backlog() == 0);
            kv.backlog() == BACKLOG_FULL
        });
        let last = last.expect("fjall's worker does not merge");
        kv.merger = Merger::start(kv.database.clone(), kv.tables.to_vec()).expect("a thread");
        let has_ended = |_| {
            std::thread::sleep(WRITE_OUT_POLL_INTERVAL);
            kv.backlog() == 0
        };
        assert!((0..WRITE_OUT_POLLS_MAX).any(has_ended));
        let row = kv.get(Table::Task, &ROWS.to_be_bytes()).expect("readable");
        assert_eq!(row.as_deref(), Some(&last.to_be_bytes()[..]));
    }

    #[test]
    fn an_interrupted_creation_starts_again_and_a_complete_store_is_kept() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("state");
        let open = || FjallKv::open(&path, 1 << 20, 100);
        drop(open().expect("it is created"));
        let names = || {
            let files = std::fs::read_dir(&path).expect("it is there");
            let mut names: Vec<PathBuf> = files.map(|file| file.expect("readable").path()).collect();
            names.sort();
            names
        };
        let whole = names();
        assert!(whole.len() > 2, "{whole:?}");
        for kept in 0..=whole.len() {
            // The state after a kill: the mark, and only some of the files.
            drop(Creation::begin(&directory.path().join("other")).expect("writable"));
            std::fs::rename(
                directory.path().join("other.unfinished"),
                path.with_extension("unfinished"),
            )
            .expect("free");
            for file in names().into_iter().skip(kept) {
                let removed = if file.is_dir() {
                    std::fs::remove_dir_all(&file)
                } else {
                    std::fs::remove_file(&file)
                };
                removed.expect("it was there");
            }
            let kv = open().unwrap_or_else(|error| panic!("{kept} files were there: {error}"));
            kv.commit(vec![write(1, Some(vec![7]))]).expect("there is room");
            drop(kv);
            let kv = open().expect("it opens again");
            let row = kv.get(Table::Task, &1_u64.to_be_bytes()).expect("readable");
            assert_eq!(row.as_deref(), Some(&[7][..]), "a complete store is kept");
        }
    }

    #[test]
    fn the_state_of_another_release_is_refused_and_left_alone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let database = Database::builder(directory.path()).open().expect("it is created");
        let table = database.keyspace("spec", KeyspaceCreateOptions::default);
        let table = table.expect("it is created");
        table.insert("key", "value").expect("there is room");
        drop((table, database));
        for _ in 0..2 {
            let refused = FjallKv::open(directory.path(), 1 << 20, 100).expect_err("an unknown table");
            assert!(
                matches!(&refused, KvError::OtherRelease { table, .. } if table == "spec"),
                "{refused}"
            );
            assert!(!refused.to_string().contains("rejoin"), "this is not damage: {refused}");
        }
    }

    #[test]
    fn the_space_of_removed_rows_is_freed_without_further_writes() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let kv = FjallKv::open(directory.path(), 1 << 20, 100).expect("it opens");
        let mut random = 1_u64;
        let mut noise = || {
            // Random values cannot be compressed.
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            random.to_be_bytes()
        };
        for row in 0..ROWS {
            let value = (0..1_024).flat_map(|_| noise()).collect();
            kv.commit(vec![write(row, Some(value))]).expect("there is room");
        }
        kv.give_back(u64::MAX).expect("there is room");
        let full = on_disk(&kv);
        assert!(full > ROWS * 8_000, "{full}");
        for row in 1..ROWS {
            kv.commit(vec![write(row, None)]).expect("there is room");
        }
        assert_eq!(kv.removed(), ROWS - 1);
        kv.give_back(full).expect("there is not enough space");
        assert!(on_disk(&kv) >= full, "no table was rewritten");
        kv.give_back(2 * full + 1_000_000).expect("there is room");
        let left = on_disk(&kv);
        assert!(left < full / 100, "{left} of {full} bytes are left");
        let row = kv.get(Table::Task, &0_u64.to_be_bytes()).expect("it can be read");
        assert_eq!(row.map(|row| row.len()), Some(8_192));
        assert_eq!(
            kv.scan(Table::Task, &[], &[0xff; 9], 10).expect("it can be read").len(),
            1
        );
    }
}
