//! A table of names in which each entry counts for one namespace. When it is full, the namespace with the most entries loses its
//! oldest.
//!
//! Pure. It does not know what an entry holds.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use xcron_types::limits::NAMES_MAX;

#[derive(Debug, Default)]
pub(super) struct Cache<T> {
    entries: HashMap<Arc<str>, Entry<T>>,
    /// Only namespaces with an entry have one.
    shares: HashMap<Arc<str>, Share>,
    /// The number of entries that are not pinned: at most [`NAMES_MAX`].
    idle: usize,
    next_rank: u64,
}

#[derive(Debug)]
struct Entry<T> {
    value: T,
    owner: Arc<str>,
    /// Its key in [`Share::idle`]; `None` while it is pinned.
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

    /// The entry of a name. A new one counts for `namespace`, and is pinned.
    pub(super) fn entry(&mut self, name: &str, namespace: &str) -> &mut T {
        if !self.entries.contains_key(name) {
            let (value, owner) = (T::default(), namespace.into());
            let rank = None;
            self.insert(name.into(), Entry { value, owner, rank });
        }
        self.get_mut(name).expect("it is there now")
    }

    /// Lets a name that two namespaces use count for the one with fewer names, so that it does not share the fate of the other's
    /// many names. Returns whether the owner has changed.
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

    /// Makes an entry the newest of those that may be removed, and removes one if they are too many.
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
