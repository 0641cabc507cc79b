//! Shares the permits for DNS lookups among namespaces. Lookups are limited because each needs a socket.
//!
//! A free permit goes to the namespace that holds the fewest. If none is free, a slow lookup of the namespace that
//! holds the most is cancelled. A namespace therefore loses lookups only while no other has more.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use xcron_types::limits::LOOKUP_PROMPT_MS;

#[derive(Debug)]
pub(super) struct Permits(Mutex<State>);

#[derive(Debug)]
struct State {
    free: usize,
    /// A counter that numbers the DNS lookups in their order of arrival.
    next: u64,
    /// Lookups per namespace. Namespaces without lookups are removed.
    shares: HashMap<Arc<str>, Share>,
}

/// The lookups of one namespace, oldest first.
#[derive(Debug, Default)]
struct Share {
    /// Lookups waiting for a permit. Each is notified when it gets one.
    waiting: BTreeMap<u64, Arc<Notify>>,
    running: BTreeSet<u64>,
    /// Running lookups that are slow enough to be preempted. Each is notified if it loses its permit.
    slow: BTreeMap<u64, Arc<Notify>>,
}

/// One DNS lookup's place in the wait queue, or its permit once it runs. Dropping the ticket gives up either.
struct Ticket<'a> {
    permits: &'a Permits,
    namespace: Arc<str>,
    number: u64,
}

impl Permits {
    pub(super) fn new(permits: usize) -> Self {
        Self(Mutex::new(State {
            free: permits.max(1),
            next: 0,
            shares: HashMap::new(),
        }))
    }

    /// Waits for a permit and runs the lookup. Returns `None` if the lookup was slow and another one preempted it.
    pub(super) async fn run<T>(&self, namespace: Arc<str>, lookup: impl Future<Output = T>) -> Option<T> {
        // The first notification grants the permit, and a second takes it away.
        let signal = Arc::new(Notify::new());
        let ticket = self.ticket(namespace);
        ticket.change(|share| share.waiting.insert(ticket.number, signal.clone()));
        signal.notified().await;

        let preempted = async {
            sleep(Duration::from_millis(LOOKUP_PROMPT_MS)).await;
            ticket.change(|share| share.slow.insert(ticket.number, signal.clone()));
            signal.notified().await;
        };

        tokio::select! {
            biased;
            result = lookup => Some(result),
            () = preempted => None,
        }
    }

    fn ticket(&self, namespace: Arc<str>) -> Ticket<'_> {
        let mut state = self.0.lock();
        state.next += 1;
        Ticket {
            permits: self,
            namespace,
            number: state.next,
        }
    }

    /// Returns the number of free permits, and the number of namespaces that have lookups.
    #[cfg(test)]
    pub(super) fn count(&self) -> (usize, usize) {
        let state = self.0.lock();
        (state.free, state.shares.len())
    }
}

impl Ticket<'_> {
    /// Applies `change` to the lookups of the ticket's namespace, and then redistributes the permits.
    fn change<T>(&self, change: impl FnOnce(&mut Share) -> T) {
        let state = &mut *self.permits.0.lock();
        let share = state.shares.entry(self.namespace.clone()).or_default();
        let running_before = share.running.len();
        change(share);
        state.free += running_before - share.running.len();
        if share.running.is_empty() && share.waiting.is_empty() {
            state.shares.remove(&self.namespace);
        }
        while state.start_one() || state.stop_one() {}
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.change(|share| {
            share.waiting.remove(&self.number);
            share.slow.remove(&self.number);
            share.running.remove(&self.number)
        });
    }
}

impl State {
    /// Gives a free permit to a waiting lookup. Returns `false` if there is no free permit or no waiter.
    fn start_one(&mut self) -> bool {
        if self.free == 0 {
            return false;
        }

        // Choose the namespace that holds the fewest permits. The oldest lookup breaks a tie.
        let waiting = self.shares.values_mut().filter(|share| !share.waiting.is_empty());
        let neediest = waiting.min_by_key(|share| (share.running.len(), share.waiting.keys().next().copied()));
        let Some(share) = neediest else { return false };

        let (number, signal) = share.waiting.pop_first().expect("it has a waiting lookup");
        share.running.insert(number);
        self.free -= 1;
        signal.notify_one();
        true
    }

    /// Preempts a slow lookup if a waiting one is entitled to its permit. Returns whether a permit was freed.
    fn stop_one(&mut self) -> bool {
        let waiting = self.shares.values().filter(|share| !share.waiting.is_empty());
        let Some(fewest_held) = waiting.map(|share| share.running.len()).min() else {
            return false;
        };
        let most_held = self.shares.values().map(|share| share.running.len()).max().unwrap_or(0);

        // A difference of one permit counts as fair. Otherwise the permit would move back and forth.
        let candidates = self.shares.values_mut().filter(|share| {
            let held = share.running.len();
            let has_entitled_waiter = held > fewest_held + 1 || !share.waiting.is_empty();
            let is_among_largest = held + 1 >= most_held;
            !share.slow.is_empty() && has_entitled_waiter && is_among_largest
        });
        let Some(share) = candidates.max_by_key(|share| share.running.len()) else {
            return false;
        };

        let (number, signal) = share.slow.pop_first().expect("it has a slow lookup");
        share.running.remove(&number);
        self.free += 1;
        signal.notify_one();
        true
    }
}
