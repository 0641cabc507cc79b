//! A cache keyed by host name, in which each entry is charged to one namespace. When the cache is full, the namespace
//! with the most entries loses its oldest.
//!
//! The cache does no I/O and is generic over its values.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use xcron_types::limits::NAMES_MAX;

#[derive(Debug, Default)]
pub(super) struct Cache<T> {
    entries: HashMap<Arc<str>, Entry<T>>,
    /// Usage per namespace. Namespaces without entries are removed.
    shares: HashMap<Arc<str>, Share>,
    /// The number of entries that are not pinned: at most [`NAMES_MAX`].
    idle: usize,
    next_rank: u64,
}

#[derive(Debug)]
struct Entry<T> {
    value: T,
    owner: Arc<str>,
    /// The entry's key in [`Share::idle`], or `None` while the entry is pinned against eviction.
    rank: Option<u64>,
}

#[derive(Debug, Default)]
struct Share {
    entries: usize,
    /// The names that may be removed, oldest first.
    idle: BTreeMap<u64, Arc<str>>,
}

impl<T: Default> Cache<T> {
    pub(super) fn get_mut(&mut self, name: &str) -> Option<&mut T> {
        self.entries.get_mut(name).map(|entry| &mut entry.value)
    }

    /// Returns the entry for `name`. A missing entry is created, pinned and charged to `namespace`.
    pub(super) fn entry(&mut self, name: &str, namespace: &str) -> &mut T {
        if !self.entries.contains_key(name) {
            let entry = Entry {
                value: T::default(),
                owner: namespace.into(),
                rank: None,
            };
            self.insert(name.into(), entry);
        }

        self.get_mut(name).expect("it is there now")
    }

    /// Makes `namespace` the owner of a host name that several namespaces use, if it has fewer entries than the current
    /// owner. Eviction hits the namespace with the most entries, so this protects the name. Returns whether the owner
    /// changed.
    pub(super) fn adopt(&mut self, name: &str, namespace: &str) -> bool {
        let count = |namespace: &str| self.shares.get(namespace).map_or(0, |share| share.entries);
        let has_more = |entry: &Entry<T>| *entry.owner != *namespace && count(&entry.owner) > count(namespace) + 1;
        let moves = self.entries.get(name).is_some_and(has_more);
        if moves {
            self.change(name, |entry| entry.owner = namespace.into());
        }
        moves
    }

    pub(super) fn owner(&self, name: &str) -> Option<Arc<str>> {
        self.entries.get(name).map(|entry| entry.owner.clone())
    }

    /// Keeps an entry from being removed.
    pub(super) fn pin(&mut self, name: &str) {
        self.change(name, |entry| entry.rank = None);
    }

    /// Unpins an entry and marks it as most recently used. Evicts one entry if the cache is over its limit.
    pub(super) fn release(&mut self, name: &str) {
        self.next_rank += 1;
        let rank = Some(self.next_rank);
        self.change(name, |entry| entry.rank = rank);
        if self.idle > NAMES_MAX {
            let largest = self.shares.values().max_by_key(|share| share.idle.len());
            if let Some(oldest) = largest.and_then(|share| share.idle.values().next().cloned()) {
                self.remove(&oldest);
            }
        }
    }

    fn change(&mut self, name: &str, change: impl FnOnce(&mut Entry<T>)) {
        if let Some((name, mut entry)) = self.remove(name) {
            change(&mut entry);
            self.insert(name, entry);
        }
    }

    fn insert(&mut self, name: Arc<str>, entry: Entry<T>) {
        let share = self.shares.entry(entry.owner.clone()).or_default();
        share.entries += 1;
        if let Some(rank) = entry.rank {
            share.idle.insert(rank, name.clone());
            self.idle += 1;
        }
        self.entries.insert(name, entry);
    }

    fn remove(&mut self, name: &str) -> Option<(Arc<str>, Entry<T>)> {
        let (name, entry) = self.entries.remove_entry(name)?;
        let share = self.shares.get_mut(&entry.owner).expect("each owner has a share");
        share.entries -= 1;
        if let Some(rank) = entry.rank {
            share.idle.remove(&rank);
            self.idle -= 1;
        }
        if share.entries == 0 {
            self.shares.remove(&entry.owner);
        }
        Some((name, entry))
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }
}
