//! The rows of tasks that will run soon, kept in memory so that neither their attempt nor its outcome waits for the disk.
//!
//! Every commit drops the rows of the tasks that it writes, before anybody learns of it. So a read returns what the tables have, and no
//! operation needs to know of this (doc/decisions/056-bursts.md).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use xcron_runtime::fast_map::FastMap;
use xcron_types::id::TaskKey;

/// Memory of an entry besides its rows, in bytes.
const ENTRY_BYTES: usize = 128;
/// What an entry is expected to need while there is none.
const USUAL_BYTES: usize = 512;

/// About how many tasks a namespace has prepared in a group, and how many more fit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PreparedRoom {
    pub used: usize,
    pub free: usize,
}

/// For whom and how long rows are kept, and the bound of the whole group.
#[derive(Clone, Copy, Debug)]
pub struct Reserve<'a> {
    pub namespace: &'a str,
    /// In milliseconds since the Unix epoch.
    pub until_ms: u64,
    pub bytes_max: usize,
}

#[derive(Debug, Default)]
pub(super) struct Prepared {
    entries: Mutex<Entries>,
    /// Lets reads skip the lock, as those of creates nearly always can.
    has_any: AtomicBool,
    /// Rises with each commit, under the lock.
    commits: AtomicU64,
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

/// The state of a task, and perhaps its definition, as they are stored.
#[derive(Clone, Debug)]
pub(super) struct Rows {
    bytes: Arc<[u8]>,
    state_bytes: usize,
}

impl Rows {
    /// Copies them: a row that was read holds a whole block of its file in memory.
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
    /// The bytes that a namespace has, and its share: three quarters of what the others leave.
    fn share(&self, reserve: Reserve<'_>) -> (usize, usize) {
        let own = self.namespaces.get(reserve.namespace).copied().unwrap_or(0);
        (own, reserve.bytes_max.saturating_sub(self.bytes - own) / 4 * 3)
    }

    fn remove(&mut self, key: TaskKey) {
        let Some(entry) = self.tasks.remove(&key) else { return };
        self.bytes -= entry.rows.weight();
        match self.namespaces.get_mut(&entry.namespace) {
            Some(own) if *own > entry.rows.weight() => *own -= entry.rows.weight(),
            _ => drop(self.namespaces.remove(&entry.namespace)),
        }
    }
}

impl Prepared {
    pub(super) fn get(&self, key: TaskKey) -> Option<Rows> {
        if !self.has_any.load(Ordering::SeqCst) {
            return None;
        }
        self.entries.lock().tasks.get(&key).map(|entry| entry.rows.clone())
    }

    pub(super) fn room(&self, reserve: Reserve<'_>) -> PreparedRoom {
        let entries = self.entries.lock();
        let (own, share) = entries.share(reserve);
        let each = entries.bytes.checked_div(entries.tasks.len()).unwrap_or(USUAL_BYTES);
        PreparedRoom {
            used: own / each,
            free: share.saturating_sub(own) / each,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.lock().bytes
    }

    /// Must be read before the rows that are given to [`Self::keep`].
    pub(super) fn commits(&self) -> u64 {
        self.commits.load(Ordering::SeqCst)
    }

    /// Keeps the rows if there is room, unless a commit may have replaced them since they were read.
    pub(super) fn keep(&self, key: TaskKey, rows: Rows, commits: u64, reserve: Reserve<'_>) -> bool {
        let mut entries = self.entries.lock();
        let (own, share) = entries.share(reserve);
        if self.commits() != commits || own + rows.weight() > share {
            return false;
        }
        entries.remove(key);
        let known = entries.namespaces.get_key_value(reserve.namespace);
        let namespace = known.map_or_else(|| reserve.namespace.into(), |(name, _)| name.clone());
        entries.bytes += rows.weight();
        *entries.namespaces.entry(namespace.clone()).or_default() += rows.weight();
        let until_ms = reserve.until_ms;
        entries.tasks.insert(
            key,
            Entry {
                rows,
                namespace,
                until_ms,
            },
        );
        self.has_any.store(true, Ordering::SeqCst);
        true
    }

    /// The rows of these tasks have just been committed.
    pub(super) fn discard(&self, keys: impl Iterator<Item = TaskKey>) {
        let mut entries = self.entries.lock();
        self.commits.fetch_add(1, Ordering::SeqCst);
        if entries.tasks.is_empty() {
            return;
        }
        keys.for_each(|key| entries.remove(key));
        self.has_any.store(!entries.tasks.is_empty(), Ordering::SeqCst);
    }

    /// Drops what was to be kept until before `now_ms`, and gives unused memory back.
    pub(super) fn expire(&self, now_ms: u64) {
        let mut entries = self.entries.lock();
        self.commits.fetch_add(1, Ordering::SeqCst);
        let old = entries.tasks.iter().filter(|(_, entry)| entry.until_ms < now_ms);
        for key in old.map(|(key, _)| *key).collect::<Vec<_>>() {
            entries.remove(key);
        }
        let count = entries.tasks.len();
        entries.tasks.shrink_to(2 * count);
        self.has_any.store(count > 0, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> TaskKey {
        TaskKey([number; 16])
    }

    fn keep(prepared: &Prepared, number: u8, namespace: &str, commits: u64) -> bool {
        let reserve = Reserve {
            namespace,
            until_ms: number.into(),
            bytes_max: 16 * 200,
        };
        prepared.keep(key(number), Rows::new(&[1; 2], &[2; 70]), commits, reserve)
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
        let commits = prepared.commits();
        prepared.discard([key(1)].into_iter());
        assert!(!keep(&prepared, 1, "a", commits) && prepared.get(key(1)).is_none());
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
