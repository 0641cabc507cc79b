//! Bounds how many parts of batches a node reads and writes at a time, so that outcomes of fires wait behind few.

use std::num::NonZero;
use std::time::Duration;

use parking_lot::Mutex;

use xcron_core::share::FairShare;
use xcron_runtime::fair_queue::FairQueue;
use xcron_types::id::Namespace;

/// Parts of batches that are written at the same time. One thread applies them, and other writes wait for it: some 7 ms for each.
const WRITTEN_AT_ONCE: usize = 24;
/// While the node fires, a part takes so many places.
const BESIDE_FIRES: u32 = 4;
/// How often a part that has not ended looks whether it may be waiting for a leader.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The places for the batches of a node.
#[derive(Debug)]
pub struct BatchPlaces {
    /// Only half of the processors read items. If all did, batches would move in step: the runtime and the apply thread would wait for
    /// each other in turns.
    reading: FairQueue,
    writing: FairQueue,
    /// Number of parts of each namespace that pause at the moment.
    pausing: Mutex<FairShare<Namespace>>,
}

impl Default for BatchPlaces {
    fn default() -> Self {
        let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
        Self {
            reading: FairQueue::new(processors.div_ceil(2)),
            writing: FairQueue::new(WRITTEN_AT_ONCE),
            pausing: Mutex::default(),
        }
    }
}

/// Counts a part while it pauses.
struct Pausing<'a>(&'a BatchPlaces, &'a Namespace);

impl Drop for Pausing<'_> {
    fn drop(&mut self) {
        self.0.pausing.lock().remove(self.1, 1);
    }
}

impl BatchPlaces {
    /// How long a part must pause, if the store needs `own` for it, and what counts it meanwhile. The namespaces that pause share the
    /// store's time, and the parts of each share its part, so more clients do not get more through. There is no queue, so a small part is
    /// never behind large ones.
    pub(super) fn pause<'a>(&'a self, namespace: &'a Namespace, own: Duration) -> (Duration, impl Sized) {
        let mut pausing = self.pausing.lock();
        pausing.add(namespace.clone(), 1);
        let factor = u32::try_from(pausing.held_by(namespace) * pausing.holders()).unwrap_or(u32::MAX);
        (own * factor, Pausing(self, namespace))
    }

    /// Reads items. `read` cannot wait, so a place is free again within milliseconds.
    pub(super) async fn read<T>(&self, namespace: &Namespace, read: impl FnOnce() -> T) -> T {
        let _place = self.reading.acquire(namespace.as_str(), 1).await;
        read()
    }

    pub(super) async fn to_write<'a>(&'a self, namespace: &Namespace, is_firing: bool) -> impl Sized + use<'a> {
        let places = if is_firing { BESIDE_FIRES } else { 1 };
        self.writing.acquire(namespace.as_str(), places).await
    }
}

/// Holds `place` during `write`, unless a group has no leader: parts that wait for one must not hold up the others. Slowness alone frees
/// no place, since more parts would make all slower still.
pub(super) async fn hold<T>(place: impl Sized, lacks_leader: impl Fn() -> bool, write: impl Future<Output = T>) -> T {
    let mut write = std::pin::pin!(write);
    loop {
        if let Ok(written) = tokio::time::timeout(POLL_INTERVAL, &mut write).await {
            return written;
        }
        if lacks_leader() {
            drop(place);
            return write.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::future::join_all;

    use tokio::sync::Semaphore;

    use super::*;

    /// Most of 100 parts that wait at a time for a very slow store.
    async fn waiting_max(is_firing: bool, lacks_leader: bool) -> Option<usize> {
        let (places, store, waiting) = (BatchPlaces::default(), Semaphore::new(1), Cell::new(0));
        let own = Namespace::default();
        let write = async || {
            let seen = waiting.replace(waiting.get() + 1) + 1;
            let _turn = store.acquire().await;
            tokio::time::sleep(POLL_INTERVAL * 10).await;
            waiting.set(waiting.get() - 1);
            seen
        };
        let part = async |_| hold(places.to_write(&own, is_firing).await, || lacks_leader, write()).await;
        join_all((0..100).map(part)).await.into_iter().max()
    }

    fn namespaces() -> [Namespace; 2] {
        ["a", "b"].map(|name| Namespace::parse(name).expect("a name"))
    }

    #[test]
    fn parts_that_pause_share_the_time_of_the_store() {
        let (places, second, [a, b]) = (BatchPlaces::default(), Duration::from_secs(1), namespaces());
        let large: Vec<_> = (0..3).map(|_| places.pause(&a, second)).collect();
        assert_eq!(large[2].0, 3 * second);
        assert_eq!(
            places.pause(&a, second / 1_000).0,
            second / 250,
            "a small part is behind none"
        );
        assert_eq!(places.pause(&b, second).0, 2 * second, "another namespace has half");
        drop(large);
        assert_eq!(places.pause(&a, second).0, second);
    }

    #[tokio::test(start_paused = true)]
    async fn another_namespace_gets_the_next_place_however_many_parts_wait() {
        let (places, begun, [a, b]) = (BatchPlaces::default(), Cell::new(0), namespaces());
        let part = async |namespace| {
            let _place = places.to_write(namespace, false).await;
            let before = begun.replace(begun.get() + 1);
            tokio::time::sleep(POLL_INTERVAL).await;
            before
        };
        let flood = join_all((0..10 * WRITTEN_AT_ONCE).map(|_| part(&a)));
        let late = async {
            tokio::time::sleep(POLL_INTERVAL / 2).await;
            part(&b).await
        };
        let (_, before) = tokio::join!(flood, late);
        assert!((WRITTEN_AT_ONCE..2 * WRITTEN_AT_ONCE).contains(&before), "{before}");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_parts_keep_their_places_unless_a_leader_is_missing() {
        assert_eq!(waiting_max(false, false).await, Some(WRITTEN_AT_ONCE));
        assert_eq!(waiting_max(true, false).await, Some(6));
        assert_eq!(waiting_max(false, true).await, Some(100));
    }
}
