//! Prefetches the rows of tasks that are due, or will be soon. `prepared.rs` caches them.

use bytes::Bytes;

use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::key::{self, Table};
use crate::store::kv::Row;
use crate::store::prepared::{self, PreparedRoom, Reserve};
use xcron_core::features::calendars;
use xcron_core::stored;
use xcron_core::task::{Task, TaskState};
use xcron_types::id::TaskKey;

/// Minimum number of tasks in one shard for which a range scan can be cheaper than point reads.
const RANGE_SCAN_KEYS_MIN: usize = 4;
/// A range scan pays off only while it reads fewer than this many rows for each wanted one.
const SCANNED_ROWS_PER_KEY_MAX: usize = 3;
/// An expiry time in the past. Such an entry stays cached only until expired entries are next evicted.
const ALREADY_EXPIRED_MS: u64 = 0;

/// Reads the rows of many tasks. It starts with range scans, and switches to point reads for good once a scan shows
/// that the tasks are too far apart.
struct BulkReader<'s> {
    store: &'s GroupStore,
    uses_range_scans: bool,
}

impl<'s> BulkReader<'s> {
    fn new(store: &'s GroupStore) -> Self {
        Self {
            store,
            uses_range_scans: true,
        }
    }

    /// Returns each task's row in `table`, or `None` where it has none. `keys` are sorted, and all in one shard.
    fn read(&mut self, table: Table, keys: &[TaskKey]) -> Result<Vec<Option<Bytes>>, StoreError> {
        if self.uses_range_scans && keys.len() >= RANGE_SCAN_KEYS_MIN {
            if let Some(rows) = self.try_range_scan(table, keys)? {
                return Ok(pick_values(rows, keys));
            }
            self.uses_range_scans = false;
        }

        let point_reads = keys.iter().map(|key| self.store.kv.get(table, &key::task(*key)));
        Ok(point_reads.collect::<Result<_, _>>()?)
    }

    /// Reads all rows from the first to the last of the sorted `keys`. Gives up and returns `None` if too many other
    /// rows lie between them.
    fn try_range_scan(&self, table: Table, keys: &[TaskKey]) -> Result<Option<Vec<Row>>, StoreError> {
        let first = key::task(keys[0]);
        let last = key::task(keys[keys.len() - 1]);
        // The end of a scan is exclusive. Appending a zero byte gives the next possible key.
        let after_last = [&last[..], &[0]].concat();

        let limit = SCANNED_ROWS_PER_KEY_MAX * keys.len();
        let scanned = self.store.kv.scan_bounded(table, &first, &after_last, limit)?;

        let is_complete = scanned.found.len() < limit && scanned.stopped_at.is_none();
        Ok(is_complete.then_some(scanned.found))
    }
}

/// Returns the value of each task's row among `rows`, or `None` where it has none. Both lists are sorted by storage
/// key, so one pass is enough.
fn pick_values(rows: Vec<Row>, tasks: &[TaskKey]) -> Vec<Option<Bytes>> {
    let mut rows = rows.into_iter().peekable();
    let mut values = Vec::with_capacity(tasks.len());

    for task in tasks {
        let wanted = key::task(*task);
        // Skip the rows of other tasks.
        while rows.next_if(|(key, _)| **key < wanted[..]).is_some() {}

        let row = rows.next_if(|(key, _)| **key == wanted);
        values.push(row.map(|(_, value)| value));
    }
    values
}

/// A task's encoded state and definition, from the prefetch cache or from disk.
enum TaskRows {
    Prefetched(prepared::Rows),
    FromDisk(DiskRows),
}

struct DiskRows {
    state: Bytes,
    definition: Bytes,
    /// The cache's invalidation counter from before the read. With it, the cache can tell whether a commit has made
    /// these rows stale.
    invalidations_before_read: u64,
}

impl TaskRows {
    #[inline]
    fn state(&self) -> &[u8] {
        match self {
            Self::Prefetched(rows) => rows.state(),
            Self::FromDisk(rows) => &rows.state[..],
        }
    }

    #[inline]
    fn definition(&self) -> &[u8] {
        match self {
            // A cache entry counts as prefetched only if it has the definition.
            Self::Prefetched(rows) => rows.task().unwrap_or_default(),
            Self::FromDisk(rows) => &rows.definition[..],
        }
    }
}

impl GroupStore {
    /// Prepares these tasks for their runs by prefetching their rows into a cache, so that the runs need not wait for
    /// the disk. Does blocking I/O.
    ///
    /// `reservation` says until when the rows stay cached, how large the cache may grow, and which namespace is
    /// charged. Prefetching stops once that namespace's share of the cache is full.
    pub fn prepare(&self, mut tasks: Vec<TaskKey>, reservation: Reserve<'_>) -> Result<(), StoreError> {
        // Sort by storage key, which puts the tasks of each shard next to each other.
        tasks.sort_by_cached_key(|task| key::task(*task));
        tasks.dedup();

        let mut reader = BulkReader::new(self);
        for tasks_of_shard in tasks.chunk_by(|task, next| task.shard() == next.shard()) {
            self.prefetch_shard(&mut reader, tasks_of_shard, reservation)?;

            let tasks_that_still_fit = self.room_to_prepare(reservation).free;
            if tasks_that_still_fit == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Reads the states and definitions of `tasks` into the prefetch cache. The tasks are sorted, and all in one shard.
    fn prefetch_shard(
        &self,
        reader: &mut BulkReader<'_>,
        tasks: &[TaskKey],
        reservation: Reserve<'_>,
    ) -> Result<(), StoreError> {
        let cache = &self.prepared;
        // Note this counter before reading, so that the cache can reject the rows if a commit happens meanwhile.
        let invalidations = cache.invalidations();
        let states = reader.read(Table::State, tasks);
        let definitions = reader.read(Table::Task, tasks);

        for ((task, state), definition) in tasks.iter().zip(states?).zip(definitions?) {
            if let (Some(state), Some(definition)) = (state, definition) {
                let rows = prepared::Rows::new(&state, &definition);
                // If the cache rejects the rows, the run reads them from disk instead.
                cache.try_insert(*task, rows, invalidations, reservation);
            }
        }
        Ok(())
    }

    pub fn room_to_prepare(&self, reservation: Reserve<'_>) -> PreparedRoom {
        self.prepared.room(reservation)
    }

    /// Loads a task in order to send its callback, and returns the result of `read(definition, state, was_prefetched)`.
    /// Returns `None` if the task does not exist. The definition and state are read separately, so a concurrent edit
    /// can leave them at different revisions.
    ///
    /// The values are passed to a closure because they are large, and returning them would copy them twice.
    ///
    /// A state that is read from disk is cached briefly, within the cache's size limit `cache_bytes_max`.
    pub fn for_attempt<T>(
        &self,
        key: TaskKey,
        cache_bytes_max: usize,
        read: impl FnOnce(Task, TaskState, bool) -> T,
    ) -> Result<Option<T>, StoreError> {
        let Some(rows) = self.rows_from_cache_or_disk(key)? else {
            return Ok(None);
        };

        // `decoded` only adds the group's id to a decoding error.
        let mut task = self.decoded(stored::decode_task(rows.definition()))?;
        // Decrypt the callback's headers, which are stored encrypted.
        self.header_keys.open_in_place(&mut task);
        calendars::attach(self, &mut task)?;
        let state = self.decoded(stored::decode_state(rows.state()))?;

        // Recording the attempt's outcome reads the state again, so save that second trip to the disk.
        if let TaskRows::FromDisk(disk_rows) = &rows {
            self.cache_state_briefly(key, disk_rows, task.id.namespace(), cache_bytes_max);
        }

        let was_prefetched = matches!(rows, TaskRows::Prefetched(_));
        Ok(Some(read(task, state, was_prefetched)))
    }

    /// Returns a task's encoded rows, from the prefetch cache if it has both. Returns `None` if the task does not
    /// exist.
    #[inline]
    fn rows_from_cache_or_disk(&self, key: TaskKey) -> Result<Option<TaskRows>, StoreError> {
        let cache = &self.prepared;
        // An entry may hold only the state, without the definition.
        if let Some(cached) = cache.get(key)
            && cached.task().is_some()
        {
            return Ok(Some(TaskRows::Prefetched(cached)));
        }

        // The caller may cache the state. With this counter, the cache can reject it if a commit happens meanwhile.
        let invalidations_before_read = cache.invalidations();
        let Some((state, definition)) = self.stored_rows(key)? else {
            return Ok(None);
        };
        Ok(Some(TaskRows::FromDisk(DiskRows {
            state,
            definition,
            invalidations_before_read,
        })))
    }

    /// Caches a task's state until the cache next evicts its expired entries. Does nothing if the state has changed
    /// since it was read, or if `namespace` has used up its share of `cache_bytes_max`.
    #[inline]
    fn cache_state_briefly(&self, key: TaskKey, rows: &DiskRows, namespace: &str, cache_bytes_max: usize) {
        let cache = &self.prepared;
        let cache_terms = Reserve {
            namespace,
            until_ms: ALREADY_EXPIRED_MS,
            bytes_max: cache_bytes_max,
        };
        let entry = prepared::Rows::state_only(&rows.state);
        cache.try_insert(key, entry, rows.invalidations_before_read, cache_terms);
    }

    fn stored_rows(&self, key: TaskKey) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        let key = key::task(key);
        let Some(state) = self.kv.get(Table::State, &key)? else {
            return Ok(None);
        };
        Ok(self.kv.get(Table::Task, &key)?.map(|task| (state, task)))
    }

    /// Evicts the prefetched rows that expired before `now_ms`.
    pub fn expire_prepared(&self, now_ms: u64) {
        self.prepared.expire(now_ms);
    }

    /// Returns the memory that the prefetched rows use, in bytes.
    pub fn prepared_bytes(&self) -> usize {
        self.prepared.bytes()
    }
}
