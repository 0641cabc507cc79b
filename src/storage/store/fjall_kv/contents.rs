//! What the store holds, as its callers and its threads share it: the open memtable, the layers below it, and how far saving is.
//!
//! Owns the locks. None that a reader takes is held during I/O. `flusher.rs` and `merger.rs` do the work on the disk.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use bytes::Bytes;
use fjall::{Database, Keyspace};
use parking_lot::{Condvar, Mutex};

use crate::store::fjall_kv::layers::Layers;
use crate::store::fjall_kv::memtable::{Memtable, RowKey, Value};
use crate::store::fjall_kv::runs::{Filters, Runs};
use crate::store::fjall_kv::tombstones::{Poll, RowCount};
use crate::store::key::Table;
use crate::store::kv::{BACKLOG_FULL, KvError, Row, Scanned};

/// Commits wait while the memory holds so many full memtables.
pub(super) const MEMTABLES_MAX: usize = 3;
/// With so many unmerged runs of a table the backlog is full. With some more, nothing is flushed until they are merged.
pub(super) const UNMERGED_FULL: usize = 48;
pub(super) const UNMERGED_MAX: usize = 52;
/// From so many on, two merges run at the same time. With fewer, the fires keep that processor.
pub(super) const UNMERGED_URGENT: usize = 28;
/// A memtable that would take more than so many polls to fill is sealed at this part of its size.
const CALM_POLLS: usize = 120;
const CALM_PART: usize = 4;
/// How often, and how many times, the store's threads look whether readers still hold layers that were replaced.
const RETIRE_POLL_INTERVAL: Duration = Duration::from_millis(1);
const RETIRE_POLLS_MAX: u32 = 20;

pub(super) struct Contents {
    pub(super) path: Arc<Path>,
    pub(super) database: Database,
    pub(super) tables: [Keyspace; Table::ALL.len()],
    /// A memtable is sealed when so many bytes were written to it.
    pub(super) memtable_bytes: usize,
    /// Fires often find it locked. The lock of `parking_lot` then yields the processor several times, which on a busy machine takes tens of
    /// milliseconds.
    rows: RwLock<Rows>,
    /// Held from reading the runs of a table until they are in the layers, so that older ones never replace newer ones.
    reading_runs: Mutex<()>,
    progress: Mutex<Progress>,
    progressed: Condvar,
    /// Every create asks for these two, so they need no lock.
    held_bytes: AtomicUsize,
    unmerged: AtomicUsize,
    /// The bytes written to the open memtable at the last poll.
    polled_bytes: AtomicUsize,
    /// For each table, whether tombstones have stopped a scan since the last poll.
    has_stopped_a_scan: [AtomicBool; Table::ALL.len()],
    failure: OnceLock<KvError>,
}

struct Rows {
    open: Memtable,
    below: Arc<Layers>,
}

/// Requests to the flusher are numbered from 1.
#[derive(Default)]
struct Progress {
    asked: u64,
    done: u64,
    /// One of the open requests wants all rows in the files of the tables.
    wants_files: bool,
    /// Number of merges that run.
    merges: usize,
    /// For each table that is to be rewritten, the request that brings its tombstones into files first.
    rewrites: [Option<u64>; Table::ALL.len()],
    is_closed: bool,
}

impl Progress {
    fn take_rewrite(&mut self, tables: &[Table]) -> Option<Merge> {
        let is_flushed = |table: &&Table| {
            self.rewrites[**table as usize]
                .take_if(|flush| *flush <= self.done)
                .is_some()
        };
        tables.iter().find(is_flushed).copied().map(Merge::Whole)
    }
}

/// The next work of a merger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merge {
    /// Whatever the levels of the table need.
    Levels(Table),
    /// All its files, which drops its tombstones.
    Whole(Table),
}

/// All requests to the flusher that were open at one moment.
pub(super) struct Request {
    number: u64,
    pub(super) wants_files: bool,
}

impl Contents {
    /// `checkpoint` has the rows that are on disk, and may be missing in the tables.
    pub(super) fn new(
        path: &Path,
        (database, tables): (Database, [Keyspace; Table::ALL.len()]),
        checkpoint: Option<Memtable>,
        memtable_bytes: usize,
    ) -> Self {
        let below = Arc::new(Layers {
            path: path.into(),
            sealed: checkpoint.into_iter().map(Arc::new).collect(),
            runs: tables
                .each_ref()
                .map(|table| Arc::new(Runs::of(table, &Filters::new()))),
        });
        let open = Memtable::default();
        let contents = Self {
            path: path.into(),
            database,
            tables,
            memtable_bytes,
            rows: RwLock::new(Rows { open, below }),
            reading_runs: Mutex::default(),
            progress: Mutex::default(),
            progressed: Condvar::new(),
            held_bytes: AtomicUsize::new(0),
            unmerged: AtomicUsize::new(0),
            polled_bytes: AtomicUsize::new(0),
            has_stopped_a_scan: Default::default(),
            failure: OnceLock::new(),
        };
        contents.measure(&contents.read());
        contents
    }

    fn read(&self) -> RwLockReadGuard<'_, Rows> {
        self.rows.read().expect("nothing panics under this lock")
    }

    fn write(&self) -> RwLockWriteGuard<'_, Rows> {
        self.rows.write().expect("nothing panics under this lock")
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.held_bytes.load(Ordering::Relaxed)
    }

    pub(super) fn layers(&self) -> Arc<Layers> {
        self.read().below.clone()
    }

    /// Makes all of the rows visible at once. Waits while the memory is full.
    pub(super) fn put(&self, written: Vec<(Table, RowKey, Value)>) -> Result<(), KvError> {
        let has_room = || self.held_bytes.load(Ordering::Relaxed) < MEMTABLES_MAX * self.memtable_bytes;
        if !has_room() {
            self.seal();
            self.ask(false);
            self.wait(|_| has_room())?;
        }
        self.put_at_once(written)
    }

    /// The same without the wait.
    pub(super) fn put_at_once(&self, written: Vec<(Table, RowKey, Value)>) -> Result<(), KvError> {
        self.check()?;
        let mut rows = self.write();
        for (table, key, value) in written {
            rows.open.put(table, key, value);
        }
        self.measure(&rows);
        let is_full = rows.open.written_bytes >= self.memtable_bytes;
        drop(rows);
        if is_full {
            self.seal();
        }
        Ok(())
    }

    /// Moves the open memtable into the layers, from where it is saved. Returns the layers, which now have everything.
    pub(super) fn seal(&self) -> Arc<Layers> {
        let mut rows = self.write();
        let Rows { open, below } = &mut *rows;
        if open.is_empty() {
            return below.clone();
        }
        Arc::make_mut(below).sealed.insert(0, Arc::new(std::mem::take(open)));
        let layers = below.clone();
        drop(rows);
        self.ask(false);
        layers
    }

    /// Waits until everything that was put before is on disk; with `wants_files`, in the files of the tables.
    pub(super) fn save(&self, wants_files: bool) -> Result<(), KvError> {
        self.seal();
        let number = self.ask(wants_files);
        self.wait(|progress| progress.done >= number)
    }

    fn ask(&self, wants_files: bool) -> u64 {
        let mut progress = self.progress.lock();
        progress.asked += 1;
        progress.wants_files |= wants_files;
        self.progressed.notify_all();
        progress.asked
    }

    fn wait(&self, is_reached: impl Fn(&Progress) -> bool) -> Result<(), KvError> {
        let goes_on = |progress: &mut Progress| !is_reached(progress) && self.check().is_ok();
        self.progressed.wait_while(&mut self.progress.lock(), goes_on);
        self.check()
    }

    /// Waits for requests to the flusher. `None` when the store is closed and there is none.
    pub(super) fn next_request(&self) -> Option<Request> {
        let mut progress = self.progress.lock();
        let is_idle = |progress: &mut Progress| progress.asked == progress.done && !progress.is_closed;
        self.progressed.wait_while(&mut progress, is_idle);
        (progress.asked > progress.done).then(|| Request {
            number: progress.asked,
            wants_files: std::mem::take(&mut progress.wants_files),
        })
    }

    pub(super) fn finish(&self, request: &Request) {
        self.progress.lock().done = request.number;
        self.progressed.notify_all();
    }

    /// Waits while the merger is so far behind that another run would make all reads slow.
    pub(super) fn wait_for_merger(&self) -> Result<(), KvError> {
        self.wait(|progress| progress.is_closed || self.unmerged.load(Ordering::Relaxed) < UNMERGED_MAX)
    }

    /// Waits until a merge may begin, and `choose` names a table for it or one of `tables` is to be rewritten. `None` when the store is
    /// closed.
    pub(super) fn begin_merge(&self, tables: &[Table], choose: impl Fn(&Layers) -> Option<Table>) -> Option<Merge> {
        let mut progress = self.progress.lock();
        while !progress.is_closed {
            let may_begin = progress.merges == 0 || self.unmerged.load(Ordering::Relaxed) >= UNMERGED_URGENT;
            let chosen = || choose(&self.layers()).map(Merge::Levels);
            if may_begin && let Some(merge) = chosen().or_else(|| progress.take_rewrite(tables)) {
                progress.merges += 1;
                return Some(merge);
            }
            self.progressed.wait(&mut progress);
        }
        None
    }

    /// Only an import or a burst needs a whole memtable. At other times a large one holds memory, and lengthens the replay after a crash.
    pub(super) fn seal_if_calm(&self, bytes_min: usize) {
        let rows = self.read();
        let (bytes, written) = (rows.open.held_bytes, rows.open.written_bytes);
        drop(rows);
        // A burst mostly replaces rows, so only the written bytes show it.
        let grown = written.checked_sub(self.polled_bytes.swap(written, Ordering::Relaxed));
        if bytes > bytes_min.max(self.memtable_bytes / CALM_PART)
            && grown.is_some_and(|grown| grown < self.memtable_bytes / CALM_POLLS)
        {
            self.seal();
        }
    }

    pub(super) fn poll(&self, table: Table) -> Poll {
        let rows = self.read();
        let (open, below) = (rows.open.count(table), rows.below.clone());
        drop(rows);
        Poll {
            rows: [open, below.count(table)].into_iter().sum::<RowCount>(),
            disk_bytes: below.runs[table as usize].disk_bytes(),
            has_stopped_a_scan: self.has_stopped_a_scan[table as usize].swap(false, Ordering::Relaxed),
        }
    }

    /// Has the table flushed and then rewritten without its tombstones. Does not wait.
    pub(super) fn ask_for_rewrite(&self, table: Table) {
        if self.progress.lock().rewrites[table as usize].is_none() {
            self.seal();
            let flush = self.ask(true);
            self.progress.lock().rewrites[table as usize] = Some(flush);
            self.progressed.notify_all();
        }
    }

    pub(super) fn end_merge(&self) {
        self.progress.lock().merges -= 1;
        self.progressed.notify_all();
    }

    /// The `count` oldest sealed memtables are saved. `kept` has those of their rows that are not in the files of the tables.
    pub(super) fn replace_sealed(&self, count: usize, kept: Option<Arc<Memtable>>) {
        self.change(|layers| {
            layers.sealed.truncate(layers.sealed.len() - count);
            layers.sealed.extend(kept);
        });
    }

    /// Reads go to the files that the table has now. `filters` are those of new files.
    pub(super) fn read_runs(&self, table: Table, mut filters: Filters) {
        let reading = self.reading_runs.lock();
        let replaced = self.layers().runs[table as usize].clone();
        filters.extend(replaced.filters());
        let runs = Arc::new(Runs::of(&self.tables[table as usize], &filters));
        self.change(|layers| layers.runs[table as usize] = runs);
        drop(reading);
        retire(replaced);
    }

    fn change(&self, change: impl FnOnce(&mut Layers)) {
        let mut rows = self.write();
        change(Arc::make_mut(&mut rows.below));
        self.measure(&rows);
        drop(rows);
        let _progress = self.progress.lock();
        self.progressed.notify_all();
    }

    fn measure(&self, Rows { open, below }: &Rows) {
        let sealed: usize = below.sealed.iter().map(|rows| rows.held_bytes).sum();
        self.held_bytes.store(open.held_bytes + sealed, Ordering::Relaxed);
        let unmerged = below.runs.iter().map(|runs| runs.unmerged).max();
        self.unmerged.store(unmerged.unwrap_or(0), Ordering::Relaxed);
    }

    /// See [`crate::store::Kv::backlog`]. That of the memory rises between two memtables and almost three.
    pub(super) fn backlog(&self) -> usize {
        let runs = (BACKLOG_FULL + self.unmerged.load(Ordering::Relaxed)).saturating_sub(UNMERGED_FULL);
        let above = (self.held_bytes.load(Ordering::Relaxed)).saturating_sub((MEMTABLES_MAX - 1) * self.memtable_bytes);
        runs.max(above * (BACKLOG_FULL + 1) / self.memtable_bytes)
            .min(BACKLOG_FULL)
    }

    /// The threads end: the flusher when all requests are done, the mergers after their merges.
    pub(super) fn close(&self) {
        self.progress.lock().is_closed = true;
        self.progressed.notify_all();
    }

    /// From now on every write gets this error.
    pub(super) fn fail(&self, error: KvError) {
        self.failure.get_or_init(|| error);
        self.close();
    }

    pub(super) fn check(&self) -> Result<(), KvError> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }
}

/// Drops this after the readers that hold it at the moment. The last one frees the memory or deletes the files, which takes long.
pub(super) fn retire<T>(replaced: Arc<T>) {
    for _ in (0..RETIRE_POLLS_MAX).take_while(|_| Arc::strong_count(&replaced) > 1) {
        std::thread::sleep(RETIRE_POLL_INTERVAL);
    }
    drop(replaced);
}

impl Contents {
    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, KvError> {
        let (key, rows) = (RowKey::new(key), self.read());
        if let Some(value) = rows.open.get(table, &key) {
            return Ok(value.clone().map(Bytes::from_owner));
        }
        let below = rows.below.clone();
        drop(rows);
        below.find(table, &key)
    }

    /// See [`Layers::scan_below`].
    pub(super) fn scan(
        &self,
        table: Table,
        (from, to): (&[u8], &[u8]),
        (limit, skipped_max): (usize, usize),
    ) -> Result<Scanned<Row, Bytes>, KvError> {
        let (from, to, rows) = (RowKey::new(from), RowKey::new(to), self.read());
        // Nothing hides a row of the open memtable, so the scan ends at the latest with `limit` of them, or one tombstone too many.
        let (mut open, mut left) = (Vec::new(), limit);
        for (key, value) in rows.open.rows(table, &from) {
            if left == 0 || open.len() - (limit - left) > skipped_max || *key >= to {
                break;
            }
            left -= usize::from(value.is_some());
            open.push((key.clone(), value.clone()));
        }
        let below = rows.below.clone();
        drop(rows);
        let open = open.iter().map(|(key, value)| (key, value));
        let scanned = below.scan_below(open, table, (&from, &to), (limit, skipped_max))?;
        if scanned.stopped_at.is_some() {
            self.has_stopped_a_scan[table as usize].store(true, Ordering::Relaxed);
        }
        Ok(scanned)
    }
}
