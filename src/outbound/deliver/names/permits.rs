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

/// A lookup that has run for this long counts as slow, and may lose its permit.
const PREEMPTIBLE_AFTER: Duration = Duration::from_millis(LOOKUP_PROMPT_MS);

#[derive(Debug)]
pub(super) struct Permits(Mutex<State>);

#[derive(Debug)]
struct State {
    free: usize,
    /// A counter that numbers the DNS lookups in their order of arrival.
    next: u64,
    /// Lookups per namespace. Namespaces without lookups are removed.
    namespaces: HashMap<Arc<str>, NamespaceLookups>,
}

/// The lookups of one namespace, oldest first.
#[derive(Debug, Default)]
struct NamespaceLookups {
    /// Lookups waiting for a permit. Each is notified when it gets one.
    waiting: BTreeMap<u64, Arc<Notify>>,
    running: BTreeSet<u64>,
    /// Running lookups that are slow enough to be preempted. Each is notified if it loses its permit.
    slow: BTreeMap<u64, Arc<Notify>>,
}

impl NamespaceLookups {
    fn permits_held(&self) -> usize {
        self.running.len()
    }

    fn oldest_waiting_id(&self) -> Option<u64> {
        self.waiting.keys().next().copied()
    }

    /// Whether fairness lets a waiting lookup take one of this namespace's permits. A difference of one permit between
    /// namespaces counts as fair, because that permit would otherwise move back and forth.
    fn should_yield_permit(&self, fewest_held_by_waiter: usize, most_held: usize) -> bool {
        let is_among_largest = self.permits_held() + 1 >= most_held;
        let starves_another_namespace = self.permits_held() > fewest_held_by_waiter + 1;
        let blocks_own_lookups = !self.waiting.is_empty();

        is_among_largest && (starves_another_namespace || blocks_own_lookups)
    }
}

/// One DNS lookup's place in the wait queue, or its permit once it runs. Dropping the ticket gives up either.
struct Ticket<'a> {
    permits: &'a Permits,
    namespace: Arc<str>,
    /// Identifies the lookup. Ids increase in order of arrival.
    lookup_id: u64,
}

impl Permits {
    pub(super) fn new(permits: usize) -> Self {
        Self(Mutex::new(State {
            free: permits.max(1),
            next: 0,
            namespaces: HashMap::new(),
        }))
    }

    /// Waits for a permit and runs a DNS lookup. Returns `None` if the lookup was slow, and was cancelled to give its
    /// permit to another one.
    pub(super) async fn run<T>(&self, namespace: Arc<str>, lookup: impl Future<Output = T>) -> Option<T> {
        let signal = Arc::new(Notify::new());

        // Dropping the ticket leaves the queue, or releases the permit.
        let ticket = self.ticket(namespace);
        ticket.wait_for_permit(&signal).await;

        tokio::select! {
            biased;
            result = lookup => Some(result),
            () = ticket.wait_until_preempted(&signal) => None,
        }
    }

    fn ticket(&self, namespace: Arc<str>) -> Ticket<'_> {
        let mut state = self.0.lock();
        state.next += 1;
        Ticket {
            permits: self,
            namespace,
            lookup_id: state.next,
        }
    }

    /// Returns the number of free permits, and the number of namespaces that have lookups.
    #[cfg(test)]
    pub(super) fn count(&self) -> (usize, usize) {
        let state = self.0.lock();
        (state.free, state.namespaces.len())
    }
}

impl Ticket<'_> {
    /// Joins the namespace's queue, and waits until `signal` announces that this lookup has a permit.
    async fn wait_for_permit(&self, signal: &Arc<Notify>) {
        self.update_and_redistribute(|lookups| lookups.waiting.insert(self.lookup_id, signal.clone()));
        signal.notified().await;
    }

    /// Marks this lookup as slow after a delay, and then waits until `signal` announces that it has lost its permit.
    async fn wait_until_preempted(&self, signal: &Arc<Notify>) {
        sleep(PREEMPTIBLE_AFTER).await;
        self.update_and_redistribute(|lookups| lookups.slow.insert(self.lookup_id, signal.clone()));
        signal.notified().await;
    }

    /// Applies `change` to the lookups of the ticket's namespace, and then redistributes the permits.
    fn update_and_redistribute<T>(&self, change: impl FnOnce(&mut NamespaceLookups) -> T) {
        let state = &mut *self.permits.0.lock();
        let lookups = state.namespaces.entry(self.namespace.clone()).or_default();
        let running_before = lookups.permits_held();
        change(lookups);
        state.free += running_before - lookups.permits_held();
        if lookups.running.is_empty() && lookups.waiting.is_empty() {
            state.namespaces.remove(&self.namespace);
        }
        while state.grant_one() || state.preempt_one() {}
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.update_and_redistribute(|lookups| {
            lookups.waiting.remove(&self.lookup_id);
            lookups.slow.remove(&self.lookup_id);
            lookups.running.remove(&self.lookup_id)
        });
    }
}

impl State {
    /// Lets one waiting DNS lookup run, which uses up a free permit. Returns `false` if no permit is free or no lookup
    /// is waiting.
    fn grant_one(&mut self) -> bool {
        if self.free == 0 {
            return false;
        }

        // Choose the namespace that holds the fewest permits. The oldest lookup breaks a tie.
        let with_waiters = self
            .namespaces
            .values_mut()
            .filter(|lookups| !lookups.waiting.is_empty());
        let chosen = with_waiters.min_by_key(|lookups| (lookups.permits_held(), lookups.oldest_waiting_id()));
        let Some(lookups) = chosen else { return false };

        let (lookup_id, signal) = lookups.waiting.pop_first().expect("it has a waiting lookup");
        lookups.running.insert(lookup_id);
        self.free -= 1;
        signal.notify_one();
        true
    }

    /// Frees a permit for a waiting DNS lookup by cancelling a slow one. Returns whether a lookup was cancelled.
    fn preempt_one(&mut self) -> bool {
        let Some(victim) = self.namespace_to_preempt() else {
            return false;
        };

        let (oldest_slow_id, cancel_signal) = victim.slow.pop_first().expect("it has a slow lookup");
        victim.running.remove(&oldest_slow_id);
        self.free += 1;
        cancel_signal.notify_one();
        true
    }

    /// Chooses the namespace that must give up a permit. Among those that have a slow lookup and can fairly
    /// lose it, this is the one with the most permits. Returns `None` if there is none, or if no lookup is waiting.
    fn namespace_to_preempt(&mut self) -> Option<&mut NamespaceLookups> {
        let with_waiters = self.namespaces.values().filter(|lookups| !lookups.waiting.is_empty());
        let fewest_held_by_waiter = with_waiters.map(NamespaceLookups::permits_held).min()?;
        let most_held = self.namespaces.values().map(NamespaceLookups::permits_held).max()?;

        self.namespaces
            .values_mut()
            .filter(|lookups| !lookups.slow.is_empty() && lookups.should_yield_permit(fewest_held_by_waiter, most_held))
            .max_by_key(|lookups| lookups.permits_held())
    }
}
