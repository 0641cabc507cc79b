//! A cache of prefetched rows for tasks that will run soon, so that neither an attempt nor its outcome waits for the
//! disk.
//!
//! Every commit evicts the tasks that it writes before the commit is announced. So a read always returns what the
//! tables have, and no operation needs to know about the cache (doc/design/delivery.md#bursts).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use xcron_runtime::fast_map::FastMap;
use xcron_types::id::TaskKey;

/// Memory overhead of a cache entry, in addition to its rows.
const ENTRY_BYTES: usize = 128;
/// The assumed size of an entry while the cache is empty, and no average can be computed.
const USUAL_BYTES: usize = 512;

/// Estimates of how many tasks a namespace has in a group's prefetch cache, and how many more fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreparedRoom {
    pub used: usize,
    pub free: usize,
}

/// The terms for caching prefetched rows: the namespace to charge, the expiry time, and the byte limit of the group's
/// whole cache.
#[derive(Clone, Copy, Debug)]
pub struct Reserve<'a> {
    pub namespace: &'a str,
    /// When the cached rows expire, in milliseconds since the Unix epoch.
    pub until_ms: u64,
    pub bytes_max: usize,
}

#[derive(Debug, Default)]
pub(super) struct Prepared {
    entries: Mutex<Entries>,
    /// Whether the cache has any entry. Lets reads skip the lock while the cache is empty, as it nearly always is
    /// during the reads that create tasks.
    has_any: AtomicBool,
    /// Incremented under the lock by each commit and each expiry, to detect rows that became stale between being read
    /// and being cached.
    invalidations: AtomicU64,
}

#[derive(Debug, Default)]
struct Entries {
    tasks: FastMap<TaskKey, Entry>,
    bytes: usize,
    namespaces: FastMap<Arc<str>, usize>,
}

#[derive(Debug)]
struct Entry {
    rows: Rows,
    namespace: Arc<str>,
    until_ms: u64,
}

/// A task's encoded state, optionally followed by its encoded definition.
#[derive(Clone, Debug)]
pub(super) struct Rows {
    bytes: Arc<[u8]>,
    state_bytes: usize,
}

impl Rows {
    /// Copies the rows, because a row read from the store keeps a whole file block in memory. An empty `task` means
    /// that only the state is cached.
    pub(super) fn new(state: &[u8], task: &[u8]) -> Self {
        Self {
            bytes: if task.is_empty() {
                state.into()
            } else {
                [state, task].concat().into()
            },
            state_bytes: state.len(),
        }
    }

    #[inline]
    pub(super) fn state_only(state: &[u8]) -> Self {
        Self::new(state, &[])
    }

    pub(super) fn state(&self) -> &[u8] {
        &self.bytes[..self.state_bytes]
    }

    pub(super) fn task(&self) -> Option<&[u8]> {
        Some(&self.bytes[self.state_bytes..]).filter(|task| !task.is_empty())
    }

    fn weight(&self) -> usize {
        ENTRY_BYTES + self.bytes.len()
    }
}

impl Entries {
    /// Returns the bytes that a namespace uses in the cache, and its limit: three quarters of the space that other
    /// namespaces leave.
    fn namespace_usage_and_limit(&self, reservation: Reserve<'_>) -> (usize, usize) {
        let own = self.namespaces.get(reservation.namespace).copied().unwrap_or(0);
        (own, reservation.bytes_max.saturating_sub(self.bytes - own) / 4 * 3)
    }

    /// Adds or replaces a task's entry, and charges its size to the namespace in `reservation`.
    fn insert(&mut self, key: TaskKey, rows: Rows, reservation: Reserve<'_>) {
        self.remove(key);

        // The entries of a namespace share one copy of its name.
        let namespace: Arc<str> = match self.namespaces.get_key_value(reservation.namespace) {
            Some((name, _)) => name.clone(),
            None => reservation.namespace.into(),
        };
        self.bytes += rows.weight();
        *self.namespaces.entry(namespace.clone()).or_default() += rows.weight();

        let entry = Entry {
            rows,
            namespace,
            until_ms: reservation.until_ms,
        };
        self.tasks.insert(key, entry);
    }

    fn remove(&mut self, key: TaskKey) {
        let Some(entry) = self.tasks.remove(&key) else { return };
        self.bytes -= entry.rows.weight();
        match self.namespaces.get_mut(&entry.namespace) {
            Some(own) if *own > entry.rows.weight() => *own -= entry.rows.weight(),
            _ => drop(self.namespaces.remove(&entry.namespace)),
        }
    }

    /// Removes the entries that expired before `now_ms`, and releases unused memory.
    fn remove_expired(&mut self, now_ms: u64) {
        let expired: Vec<_> = self
            .tasks
            .iter()
            .filter(|(_, entry)| entry.until_ms < now_ms)
            .map(|(key, _)| *key)
            .collect();
        for key in expired {
            self.remove(key);
        }

        // Leave room for the map to grow again.
        let capacity = 2 * self.tasks.len();
        self.tasks.shrink_to(capacity);
    }
}

impl Prepared {
    pub(super) fn get(&self, key: TaskKey) -> Option<Rows> {
        if !self.has_any.load(Ordering::SeqCst) {
            return None;
        }
        self.entries.lock().tasks.get(&key).map(|entry| entry.rows.clone())
    }

    pub(super) fn room(&self, reservation: Reserve<'_>) -> PreparedRoom {
        let entries = self.entries.lock();
        let (own, share) = entries.namespace_usage_and_limit(reservation);
        let each = entries.bytes.checked_div(entries.tasks.len()).unwrap_or(USUAL_BYTES);
        PreparedRoom {
            used: own / each,
            free: share.saturating_sub(own) / each,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.lock().bytes
    }

    /// Returns the number of invalidations so far. Call this before reading rows from the store, and pass the value to
    /// [`Self::try_insert`] with them.
    pub(super) fn invalidations(&self) -> u64 {
        self.invalidations.load(Ordering::SeqCst)
    }

    /// Caches a task's rows, charged to the namespace in `reservation` and with the expiry time given there. Returns
    /// `false` if the namespace has no room, or if the rows may be stale.
    ///
    /// Each commit or expiry pass that could evict entries counts as an invalidation. The rows may be stale if that
    /// count has changed since they were read.
    pub(super) fn try_insert(
        &self,
        key: TaskKey,
        rows: Rows,
        invalidations_before_read: u64,
        reservation: Reserve<'_>,
    ) -> bool {
        let mut entries = self.entries.lock();
        let (used_bytes, limit_bytes) = entries.namespace_usage_and_limit(reservation);
        let may_be_stale = self.invalidations() != invalidations_before_read;
        if may_be_stale || used_bytes + rows.weight() > limit_bytes {
            return false;
        }

        entries.insert(key, rows, reservation);
        // This flag lets `get` skip the lock while the cache is empty.
        self.has_any.store(true, Ordering::SeqCst);
        true
    }

    /// Evicts tasks whose rows a commit has just changed.
    pub(super) fn discard(&self, keys: impl Iterator<Item = TaskKey>) {
        let mut entries = self.entries.lock();
        self.reject_rows_being_read();
        if entries.tasks.is_empty() {
            return;
        }
        keys.for_each(|key| entries.remove(key));
        self.has_any.store(!entries.tasks.is_empty(), Ordering::SeqCst);
    }

    /// Evicts the entries that expired before `now_ms`. With `u64::MAX`, this clears the whole cache.
    pub(super) fn expire(&self, now_ms: u64) {
        let mut entries = self.entries.lock();
        // A concurrent read must not put stale rows back right after the cache has been cleared.
        self.reject_rows_being_read();

        entries.remove_expired(now_ms);
        self.has_any.store(!entries.tasks.is_empty(), Ordering::SeqCst);
    }

    /// Keeps the rows that other threads are reading from disk right now out of the cache. A reader notes this counter
    /// before it reads, and [`Self::try_insert`] refuses its rows if the counter has changed since.
    ///
    /// Call this while holding the lock on `entries`.
    fn reject_rows_being_read(&self) {
        self.invalidations.fetch_add(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> TaskKey {
        TaskKey([number; 16])
    }

    fn keep(prepared: &Prepared, number: u8, namespace: &str, invalidations: u64) -> bool {
        let reservation = Reserve {
            namespace,
            until_ms: number.into(),
            bytes_max: 16 * 200,
        };
        prepared.try_insert(key(number), Rows::new(&[1; 2], &[2; 70]), invalidations, reservation)
    }

    #[test]
    fn a_commit_drops_the_rows_of_its_tasks_alone() {
        let prepared = Prepared::default();
        assert!(keep(&prepared, 1, "a", 0) && keep(&prepared, 2, "a", 0));
        prepared.discard([key(1)].into_iter());
        assert!(prepared.get(key(1)).is_none());
        let rows = prepared.get(key(2)).expect("it is kept");
        assert_eq!((rows.state(), rows.task()), (&[1; 2][..], Some(&[2; 70][..])));
    }

    #[test]
    fn rows_that_were_read_before_a_commit_are_not_kept() {
        let prepared = Prepared::default();
        let invalidations = prepared.invalidations();
        prepared.discard([key(1)].into_iter());
        assert!(!keep(&prepared, 1, "a", invalidations) && prepared.get(key(1)).is_none());
    }

    #[test]
    fn a_namespace_leaves_room_for_others() {
        let prepared = Prepared::default();
        let fill = |namespace, first| {
            (first..first + 50)
                .filter(|n| keep(&prepared, *n, namespace, 0))
                .count()
        };
        assert_eq!([fill("a", 0), fill("b", 50)], [12, 3]);
    }

    #[test]
    fn expired_rows_make_room() {
        let prepared = Prepared::default();
        assert!(keep(&prepared, 1, "a", 0) && keep(&prepared, 2, "b", 0));
        prepared.expire(2);
        assert!(prepared.get(key(1)).is_none() && prepared.get(key(2)).is_some());
        prepared.expire(u64::MAX);
        assert_eq!(prepared.bytes(), 0);
        assert!(prepared.entries.lock().namespaces.is_empty());
    }
}
