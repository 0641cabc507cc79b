//! Prefetches the rows of tasks that are due, or will be soon. `prepared.rs` caches them.

use bytes::Bytes;

use crate::store::error::StoreError;
use crate::store::group::GroupStore;
use crate::store::key::{self, Table};
use crate::store::prepared::{self, PreparedRoom, Reserve};
use xcron_core::features::calendars;
use xcron_core::stored;
use xcron_core::task::{Task, TaskState};
use xcron_types::id::TaskKey;

/// Minimum number of tasks in one shard for which a range scan can be cheaper than point reads.
const RANGE_SCAN_KEYS_MIN: usize = 4;
/// A range scan pays off only while it reads fewer than this many rows for each wanted one.
const SCANNED_ROWS_PER_KEY_MAX: usize = 3;

impl GroupStore {
    /// Prefetches the rows of these tasks into the cache `self.prepared`, so that their runs need not wait for the
    /// disk. Does blocking I/O.
    ///
    /// `reservation` has the cache's size limit, the rows' expiry time, and the namespace to charge. Prefetching stops
    /// once that namespace's share of the cache is full. A commit that changes a task evicts its rows.
    pub fn prepare(&self, mut keys: Vec<TaskKey>, reservation: Reserve<'_>) -> Result<(), StoreError> {
        keys.sort_by_cached_key(|key| key::task(*key));
        keys.dedup();

        // Start with range scans. `rows_of` clears this flag once the tasks prove too far apart for them.
        let mut is_dense = true;
        for shard_keys in keys.chunk_by(|key, next| key.shard() == next.shard()) {
            // Read the counter first, so that the cache can reject rows that change during the read.
            let invalidations = self.prepared.invalidations();
            let states = self.rows_of(Table::State, shard_keys, &mut is_dense);
            let tasks = self.rows_of(Table::Task, shard_keys, &mut is_dense);

            for ((key, state), task) in shard_keys.iter().zip(states?).zip(tasks?) {
                if let Some((state, task)) = state.zip(task) {
                    let rows = prepared::Rows::new(&state, &task);
                    self.prepared.try_insert(*key, rows, invalidations, reservation);
                }
            }

            if self.room_to_prepare(reservation).free == 0 {
                break;
            }
        }

        Ok(())
    }

    /// Reads the rows for the sorted `keys` of one shard, with a range scan if possible. If the scan meets too many
    /// unrelated rows, clears `is_dense`, so that later calls use point reads.
    fn rows_of(&self, table: Table, keys: &[TaskKey], is_dense: &mut bool) -> Result<Vec<Option<Bytes>>, StoreError> {
        let row_keys = keys.iter().map(|key| key::task(*key));

        if *is_dense && keys.len() >= RANGE_SCAN_KEYS_MIN {
            let first = key::task(keys[0]);
            let last = key::task(keys[keys.len() - 1]);
            let after_last = [&last[..], &[0]].concat();
            let limit = SCANNED_ROWS_PER_KEY_MAX * keys.len();
            let scanned = self.kv.scan_bounded(table, &first, &after_last, limit)?;

            *is_dense = scanned.found.len() < limit && scanned.stopped_at.is_none();
            if *is_dense {
                // Both lists are sorted, so one pass skips the unrelated rows and picks the wanted ones.
                let mut rows = scanned.found.into_iter().peekable();
                let values = row_keys.map(|wanted| {
                    while rows.next_if(|(key, _)| **key < wanted[..]).is_some() {}
                    rows.next_if(|(key, _)| **key == wanted).map(|(_, value)| value)
                });
                return Ok(values.collect());
            }
        }

        let point_reads = row_keys.map(|key| self.kv.get(table, &key));
        Ok(point_reads.collect::<Result<_, _>>()?)
    }

    pub fn room_to_prepare(&self, reservation: Reserve<'_>) -> PreparedRoom {
        self.prepared.room(reservation)
    }

    /// Loads a task in order to send its callback, and calls `read` with its definition, its state, and whether they
    /// were prefetched. Returns `None` if the task does not exist. The definition and state may be of different
    /// revisions.
    ///
    /// A state that was not prefetched is cached, because recording the attempt's outcome reads it again. Passing the
    /// values to the closure `read` avoids copying a kilobyte twice, as returning them would.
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

        // The rows came from the store. The cache rejects the state if a commit has happened since it was read.
        if let Some(invalidations) = invalidations_before_read {
            let reservation = Reserve {
                namespace: task.id.namespace(),
                // The entry is evicted when the attempt's outcome is committed, or else by the next expiry sweep.
                until_ms: 0,
                bytes_max: cache_bytes_max,
            };
            let state_only = prepared::Rows::new(state_row, &[]);
            cache.try_insert(key, state_only, invalidations, reservation);
        }

        Ok(Some(read(task, state, prefetched.is_some())))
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
