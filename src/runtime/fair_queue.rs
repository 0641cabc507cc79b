//! A semaphore that is fair between namespaces.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A semaphore that is fair between namespaces.
///
/// Each namespace can hold or wait for at most the total number of permits, and its further requests wait in a queue of
/// its own. So a single namespace can use all permits, but another namespace still gets the next one that is released.
#[derive(Debug)]
pub struct FairQueue {
    permits: usize,
    all: Arc<Semaphore>,
    own: InUse<String, Semaphore>,
}

/// Permits acquired from a [`FairQueue`]. They are released on drop.
pub type FairPermit = [OwnedSemaphorePermit; 2];

impl FairQueue {
    pub fn new(permits: usize) -> Self {
        Self {
            permits,
            all: Arc::new(Semaphore::new(permits)),
            own: InUse::default(),
        }
    }

    /// Waits for `permits` permits on behalf of a namespace. Dropping the future cancels the wait.
    pub async fn acquire(&self, namespace: &str, permits: u32) -> FairPermit {
        // Wait in the namespace's own queue first, so that it cannot fill the shared one.
        let namespace_queue = self.own.get(namespace.to_owned(), || Semaphore::new(self.permits));
        let namespace_permit = namespace_queue.acquire_many_owned(permits).await;
        let shared_permit = self.all.clone().acquire_many_owned(permits).await;

        [shared_permit, namespace_permit].map(|permit| permit.expect("it is never closed"))
    }
}

/// A map of shared values that are created on demand, and forgotten once no caller holds them.
#[derive(Debug)]
pub struct InUse<K, V>(Mutex<BTreeMap<K, Weak<V>>>);

impl<K, V> Default for InUse<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord, V> InUse<K, V> {
    pub fn get(&self, key: K, create: impl FnOnce() -> V) -> Arc<V> {
        let mut values = self.0.lock();
        if let Some(value) = values.get(&key).and_then(Weak::upgrade) {
            return value;
        }

        values.retain(|_, value| value.strong_count() > 0);

        let value = Arc::new(create());
        values.insert(key, Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_nobody_holds_is_forgotten() {
        let values = InUse::default();
        let _held = values.get(0, || "held");
        for key in 1..9 {
            values.get(key, || "dropped");
        }
        assert_eq!((*values.get(0, || "new"), values.0.lock().len()), ("held", 2));
    }
}
