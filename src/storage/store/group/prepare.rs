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

/// Minimum number of tasks in one shard for which a range scan is cheaper than point reads, provided that at least one
/// in `SPARSE` of the scanned rows is wanted.
const SCANNED_MIN: usize = 4;
const SPARSE: usize = 3;

impl GroupStore {
    /// Prefetches the rows of these tasks, as far as their namespace's share of the cache allows. A commit that changes
    /// a task evicts its rows. Does blocking I/O.
    pub fn prepare(&self, mut keys: Vec<TaskKey>, reserve: Reserve<'_>) -> Result<(), StoreError> {
        keys.sort_by_cached_key(|key| key::task(*key));
        keys.dedup();
        let mut is_dense = true;
        for keys in keys.chunk_by(|one, next| one.shard() == next.shard()) {
            let commits = self.prepared.commits();
            let [states, tasks] = [Table::State, Table::Task].map(|table| self.rows_of(table, keys, &mut is_dense));
            for ((key, state), task) in keys.iter().zip(states?).zip(tasks?) {
                if let Some((state, task)) = state.zip(task) {
                    self.prepared
                        .keep(*key, prepared::Rows::new(&state, &task), commits, reserve);
                }
            }
            if self.room_to_prepare(reserve).free == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Reads the rows for the sorted `keys` of one shard, with a range scan if possible. If the scan meets too many
    /// unrelated rows, clears `is_dense`, so that later calls use point reads.
    fn rows_of(&self, table: Table, keys: &[TaskKey], is_dense: &mut bool) -> Result<Vec<Option<Bytes>>, StoreError> {
        let stored = keys.iter().map(|key| key::task(*key));
        if *is_dense && keys.len() >= SCANNED_MIN {
            let (end, limit) = (
                [&key::task(keys[keys.len() - 1])[..], &[0]].concat(),
                SPARSE * keys.len(),
            );
            let scanned = self.kv.scan_bounded(table, &key::task(keys[0]), &end, limit)?;
            *is_dense = scanned.found.len() < limit && scanned.stopped_at.is_none();
            if *is_dense {
                let mut rows = scanned.found.into_iter().peekable();
                let value = |key: [u8; 18]| {
                    while rows.next_if(|(other, _)| **other < key[..]).is_some() {}
                    rows.next_if(|(found, _)| **found == key).map(|(_, value)| value)
                };
                return Ok(stored.map(value).collect());
            }
        }
        Ok(stored.map(|key| self.kv.get(table, &key)).collect::<Result<_, _>>()?)
    }

    pub fn room_to_prepare(&self, reserve: Reserve<'_>) -> PreparedRoom {
        self.prepared.room(reserve)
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
        bytes_max: usize,
        read: impl FnOnce(Task, TaskState, bool) -> T,
    ) -> Result<Option<T>, StoreError> {
        let prepared = self.prepared.get(key);
        let on_disk;
        let prepared = prepared.as_ref().and_then(|rows| Some((rows.state(), rows.task()?)));
        let (state_row, task_row, commits) = if let Some((state, task)) = prepared {
            (state, task, None)
        } else {
            let commits = self.prepared.commits();
            on_disk = self.stored_rows(key)?;
            let Some((state, task)) = &on_disk else { return Ok(None) };
            (&state[..], &task[..], Some(commits))
        };
        let mut task = self.decoded(stored::decode_task(task_row))?;
        self.header_keys.open_in_place(&mut task);
        calendars::attach(self, &mut task)?;
        let state = self.decoded(stored::decode_state(state_row))?;
        if let Some(commits) = commits {
            let reserve = Reserve {
                namespace: task.id.namespace(),
                // The entry is evicted when the attempt's outcome is committed, or else by the next expiry sweep.
                until_ms: 0,
                bytes_max,
            };
            self.prepared
                .keep(key, prepared::Rows::new(state_row, &[]), commits, reserve);
        }
        Ok(Some(read(task, state, commits.is_none())))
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
