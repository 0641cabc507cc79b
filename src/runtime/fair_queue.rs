//! Permits for which namespaces take turns.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A namespace waits for and holds no more permits than there are, and its further work queues apart. So one alone can use all of them, and
/// another still gets the next that is freed.
#[derive(Debug)]
pub struct FairQueue {
    permits: usize,
    all: Arc<Semaphore>,
    own: InUse<String, Semaphore>,
}

/// Dropping it frees its permits.
pub type FairPermit = [OwnedSemaphorePermit; 2];

impl FairQueue {
    pub fn new(permits: usize) -> Self {
        Self {
            permits,
            all: Arc::new(Semaphore::new(permits)),
            own: InUse::default(),
        }
    }

    /// Dropping the future leaves the queue.
    pub async fn acquire(&self, namespace: &str, permits: u32) -> FairPermit {
        let own = self.own.get(namespace.to_owned(), || Semaphore::new(self.permits));
        let own = own.acquire_many_owned(permits).await;
        [self.all.clone().acquire_many_owned(permits).await, own].map(|permit| permit.expect("it is never closed"))
    }
}

/// One value for each key, for as long as somebody holds it.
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
        values.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            values.retain(|_, value| value.strong_count() > 0);
            let value = Arc::new(create());
            values.insert(key, Arc::downgrade(&value));
            value
        })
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
