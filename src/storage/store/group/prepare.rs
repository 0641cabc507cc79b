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
const UNTIL_NEXT_EXPIRY: u64 = 0;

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

impl GroupStore {
    /// Prefetches the rows of these tasks into a cache, so that their runs need not wait for the disk. Does blocking
    /// I/O.
    ///
    /// `reservation` has the cache's size limit, the rows' expiry time, and the namespace to charge. Prefetching stops
    /// once that namespace's share of the cache is full.
    pub fn prepare(&self, mut keys: Vec<TaskKey>, reservation: Reserve<'_>) -> Result<(), StoreError> {
        // Read in storage order, in which the tasks of a shard are adjacent.
        keys.sort_by_cached_key(|key| key::task(*key));
        keys.dedup();

        let cache = &self.prepared;
        let mut reader = BulkReader::new(self);
        for shard_keys in keys.chunk_by(|key, next| key.shard() == next.shard()) {
            // Note this counter before reading, so that the cache can reject the rows if a commit happens meanwhile.
            let invalidations = cache.invalidations();
            let states = reader.read(Table::State, shard_keys);
            let definitions = reader.read(Table::Task, shard_keys);

            for ((key, state), definition) in shard_keys.iter().zip(states?).zip(definitions?) {
                if let (Some(state), Some(definition)) = (state, definition) {
                    let rows = prepared::Rows::new(&state, &definition);
                    cache.try_insert(*key, rows, invalidations, reservation);
                }
            }

            if self.room_to_prepare(reservation).free == 0 {
                break;
            }
        }

        Ok(())
    }

    pub fn room_to_prepare(&self, reservation: Reserve<'_>) -> PreparedRoom {
        self.prepared.room(reservation)
    }

    /// Loads a task in order to send its callback, and returns the result of `read(definition, state, was_prefetched)`.
    /// Returns `None` if the task does not exist. The definition and state may be of different revisions.
    ///
    /// The values are passed to a closure because they are large, and returning them would copy them twice.
    pub fn for_attempt<T>(
        &self,
        key: TaskKey,
        cache_bytes_max: usize,
        read: impl FnOnce(Task, TaskState, bool) -> T,
    ) -> Result<Option<T>, StoreError> {
        // A prefetched entry has both the state and the definition. An entry with only a state counts as a miss.
        let cache = &self.prepared;
        let entry = cache.get(key);
        let prefetched = entry.as_ref().and_then(|rows| Some((rows.state(), rows.task()?)));

        // On a miss, read from disk. Note the cache's invalidation counter first, so that the cache can later tell
        // whether a commit has made these rows stale.
        let on_disk;
        let (state_row, task_row, invalidations_before_read) = if let Some((state, task)) = prefetched {
            (state, task, None)
        } else {
            let invalidations = cache.invalidations();
            on_disk = self.stored_rows(key)?;
            let Some((state, task)) = &on_disk else { return Ok(None) };
            (&state[..], &task[..], Some(invalidations))
        };

        let mut task = self.decoded(stored::decode_task(task_row))?;
        // Decrypt the callback's headers, and load the task's calendar.
        self.header_keys.open_in_place(&mut task);
        calendars::attach(self, &mut task)?;
        let state = self.decoded(stored::decode_state(state_row))?;

        // After a cache miss, cache the state, because recording the attempt's outcome reads it again.
        if let Some(invalidations) = invalidations_before_read {
            let reservation = Reserve {
                namespace: task.id.namespace(),
                until_ms: UNTIL_NEXT_EXPIRY,
                bytes_max: cache_bytes_max,
            };
            cache.try_insert(key, prepared::Rows::state_only(state_row), invalidations, reservation);
        }

        let was_prefetched = prefetched.is_some();
        Ok(Some(read(task, state, was_prefetched)))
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
