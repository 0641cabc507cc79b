//! Shares a namespace's concurrency permits among its flows. The next permit goes to the host that holds the fewest,
//! and there to the flow that holds the fewest. See doc/design/isolation.md#shares-of-callbacks.

use std::collections::BTreeSet;
use std::hash::Hash;

use crate::queues::health::Health;
use xcron_runtime::fast_map::FastMap;

/// A namespace, or a host within it, may hold this many concurrency permits for each one that it leaves free: three
/// quarters of those available.
const TAKEN_PER_FREE: usize = 3;
/// A flow whose target is not known to respond gets another concurrency permit only while the free permits exceed this
/// multiple of those that it holds.
pub(super) const UNKNOWN_FREE_FACTOR: usize = 8;

/// Whether a waiting flow may use the reserved permits.
#[derive(Clone, Copy)]
enum Priority {
    Normal = 0,
    /// The flow holds no permit, or has just received a response.
    High = 1,
}

impl Priority {
    const ALL: [Self; 2] = [Self::Normal, Self::High];

    /// The priorities of the flows that may get a permit.
    fn eligible(are_permits_scarce: bool) -> &'static [Self] {
        if are_permits_scarce { &[Self::High] } else { &Self::ALL }
    }
}

/// A class of waiting flows, which has a queue of its own.
#[derive(Clone, Copy)]
struct Class {
    /// How reliably the flows' receivers respond.
    health: Health,
    priority: Priority,
}

/// A host or flow in a wait queue. The field order is the queue's: whoever holds the fewest permits comes first, and
/// among those the one that was served longest ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Waiter<K> {
    permits: usize,
    /// Rises each time that the host or flow is served.
    turn: u64,
    key: K,
}

/// A flow that competes for the next permit. The lowest wins, so its host's share counts before its own.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate<K> {
    host_permits: usize,
    host_turn: u64,
    flow: Waiter<K>,
}

/// Hosts or flows that wait for a permit, in one queue for each [`Class`].
#[derive(Debug)]
struct WaitQueues<K> {
    by_health_and_priority: [[BTreeSet<Waiter<K>>; Priority::ALL.len()]; Health::ALL.len()],
}

impl<K> WaitQueues<K> {
    fn new() -> Self {
        Self {
            by_health_and_priority: Default::default(),
        }
    }

    fn queue(&self, class: Class) -> &BTreeSet<Waiter<K>> {
        &self.by_health_and_priority[class.health as usize][class.priority as usize]
    }

    fn queue_mut(&mut self, class: Class) -> &mut BTreeSet<Waiter<K>> {
        &mut self.by_health_and_priority[class.health as usize][class.priority as usize]
    }

    fn is_empty(&self) -> bool {
        self.by_health_and_priority.iter().flatten().all(BTreeSet::is_empty)
    }

    /// The classes in which someone waits.
    fn occupied_classes(&self) -> impl Iterator<Item = Class> {
        let classes_of = |health| Priority::ALL.map(|priority| Class { health, priority });
        let all = Health::ALL.into_iter().flat_map(classes_of);
        all.filter(move |class| !self.queue(*class).is_empty())
    }
}

/// The permits that the flows of a host or a namespace hold.
#[derive(Debug, Default)]
struct HeldPermits {
    by_health: [usize; Health::ALL.len()],
}

impl HeldPermits {
    fn total(&self) -> usize {
        self.by_health.iter().sum()
    }

    fn with_health(&self, health: Health) -> usize {
        self.by_health[health as usize]
    }

    fn with_health_or_worse(&self, health: Health) -> usize {
        self.by_health[health as usize..].iter().sum()
    }

    /// Counts a flow's permits as they are `after` a change, instead of as they were `before`.
    fn recount_flow(&mut self, before: QueuePosition, after: QueuePosition) {
        self.by_health[before.health as usize] -= before.permits;
        self.by_health[after.health as usize] += after.permits;
    }
}

/// The properties of a flow that determine its position in the wait queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QueuePosition {
    pub(super) health: Health,
    pub(super) permits: usize,
    /// The permits that decide the flow's rank: without those of slow paths, which must not hold up its other paths.
    pub(super) quick_permits: usize,
    pub(super) turn: u64,
    pub(super) wants_permit: bool,
    /// Whether the flow may use reserved permits, because it has no request except on slow paths, or has just
    /// received a response.
    pub(super) has_priority: bool,
}

impl QueuePosition {
    fn class(self) -> Class {
        let priority = if self.has_priority {
            Priority::High
        } else {
            Priority::Normal
        };
        Class {
            health: self.health,
            priority,
        }
    }

    fn waiter<K>(self, flow: K) -> Waiter<K> {
        Waiter {
            permits: self.quick_permits,
            turn: self.turn,
            key: flow,
        }
    }
}

#[derive(Debug)]
struct Host<K> {
    permits: HeldPermits,
    turn: u64,
    waiting_flows: WaitQueues<K>,
}

/// The permits of one namespace, and its hosts and flows that wait for more.
#[derive(Debug)]
pub(super) struct Share<K> {
    permits: HeldPermits,
    hosts: FastMap<K, Host<K>>,
    /// A host waits in each class in which one of its flows waits.
    waiting_hosts: WaitQueues<K>,
}

impl<K> Default for Share<K> {
    fn default() -> Self {
        Self {
            permits: HeldPermits::default(),
            hosts: FastMap::default(),
            waiting_hosts: WaitQueues::new(),
        }
    }
}

impl<K: Copy + Ord + Hash> Share<K> {
    pub(super) fn permits(&self) -> usize {
        self.permits.total()
    }

    /// Whether the namespace holds half of what it may, given `free` permits on the node.
    pub(super) fn is_scarce(&self, free: usize) -> bool {
        2 * self.permits() >= self.namespace_permits_max(free)
    }

    pub(super) fn wants_permit(&self) -> bool {
        !self.waiting_hosts.is_empty()
    }

    /// Updates this namespace's permit counts and wait queues after a change of `flow`, for example because it has
    /// started a request. `before` and `after` say how many permits it holds, and whether it waits for another.
    ///
    /// Flows wait for permits within their host, and hosts within the namespace. The key type `K` identifies both.
    pub(super) fn update(&mut self, host_key: K, flow: K, before: QueuePosition, after: QueuePosition) {
        // A new host joins the round robin at the same position as its first flow.
        let host = self.hosts.entry(host_key).or_insert_with(|| Host::new(after.turn));

        // The host's place in the queues depends on its flows, so take it out while they change.
        host.leave_queues(host_key, &mut self.waiting_hosts);
        host.update_flow(flow, before, after);
        host.join_queues(host_key, &mut self.waiting_hosts);

        self.permits.recount_flow(before, after);
        if host.is_idle() {
            self.hosts.remove(&host_key);
        }
    }

    /// Updates the round-robin position of a host that was just served. The host must not be in a wait queue.
    pub(super) fn served(&mut self, key: K, turn: u64) {
        if let Some(host) = self.hosts.get_mut(&key) {
            host.turn = turn;
        }
    }

    /// Picks which of this namespace's flows (queues of runs) gets the next `cost` concurrency permits, given `free`
    /// permits on the node. `None` if no flow qualifies.
    ///
    /// The host that holds the fewest permits wins, and within it the flow that holds the fewest. Flows wait in
    /// classes, by their priority and by their health: how reliably their receiver responds.
    pub(super) fn next(&self, free: usize, cost: usize) -> Option<K> {
        let namespace_max = self.namespace_permits_max(free);
        let mut best: Option<Candidate<K>> = None;

        for (health, available) in self.available_permits_by_health(namespace_max, cost) {
            // Once half of `namespace_max` or less is left, only flows with priority get permits, so that hanging hosts
            // cannot take them all. The other health levels are capped at half or less anyway.
            let is_scarce = matches!(health, Health::Answers | Health::Unknown) && available <= namespace_max / 2;

            for &priority in Priority::eligible(is_scarce) {
                let class = Class { health, priority };
                let Some(&first_host) = self.waiting_hosts.queue(class).first() else {
                    continue;
                };
                // This is never `None`, because a host waits in a class only while one of its flows does.
                let candidate = self.first_flow_of(first_host, class)?;

                let may_take = leaves_enough_for_others(health, candidate, available);
                if may_take && best.is_none_or(|best| candidate < best) {
                    best = Some(candidate);
                }
            }
        }

        best.map(|winner| winner.flow.key)
    }

    /// Yields each level of health, best first, with the number of permits that its flows may still take. Stops at the
    /// first level that has fewer than `cost`.
    ///
    /// Worse levels have lower caps, so that hanging requests cannot take every permit. Each cap covers all worse
    /// levels too, so a flow must fit under its own cap and those of all better levels.
    fn available_permits_by_health(&self, namespace_max: usize, cost: usize) -> impl Iterator<Item = (Health, usize)> {
        let mut available = usize::MAX;
        Health::ALL.into_iter().map_while(move |health| {
            available = available.min(self.room_under_cap(health, namespace_max, cost));
            (available >= cost).then_some((health, available))
        })
    }

    /// Returns the `host`'s first waiting flow of this `class`. A host that waits in a class always has one.
    fn first_flow_of(&self, host: Waiter<K>, class: Class) -> Option<Candidate<K>> {
        let flow = *self.hosts[&host.key].waiting_flows.queue(class).first()?;
        Some(Candidate {
            host_permits: host.permits,
            host_turn: host.turn,
            flow,
        })
    }

    /// The namespace may hold three quarters of the permits that other namespaces leave: its own and the `free` ones.
    fn namespace_permits_max(&self, free: usize) -> usize {
        ((self.permits() + free) * TAKEN_PER_FREE).div_ceil(TAKEN_PER_FREE + 1)
    }

    /// How many more permits fit under the cap for flows of this `health` or worse. The cap is at least `cost`, so that
    /// one request is always possible.
    fn room_under_cap(&self, health: Health, namespace_max: usize, cost: usize) -> usize {
        let used = self.permits.with_health_or_worse(health);
        let cap = permit_cap(health, namespace_max).max(cost);
        cap.saturating_sub(used)
    }
}

impl<K: Copy + Ord> Host<K> {
    fn new(turn: u64) -> Self {
        Self {
            permits: HeldPermits::default(),
            turn,
            waiting_flows: WaitQueues::new(),
        }
    }

    /// Updates this host's wait queues and permit counts after the state of one of its flows has changed from `before`
    /// to `after`.
    fn update_flow(&mut self, flow: K, before: QueuePosition, after: QueuePosition) {
        if before.wants_permit {
            let old_queue = self.waiting_flows.queue_mut(before.class());
            old_queue.remove(&before.waiter(flow));
        }
        if after.wants_permit {
            let new_queue = self.waiting_flows.queue_mut(after.class());
            new_queue.insert(after.waiter(flow));
        }

        self.permits.recount_flow(before, after);

        // Among hosts with equally many permits, the lowest turn number is served first. A flow that was just served
        // has the highest number, so copying that number moves the host to the back.
        let was_served = after.permits > before.permits;
        if was_served {
            self.turn = after.turn;
        }
    }

    /// Adds this host to its namespace's queue for each class in which it has a waiting flow.
    fn join_queues(&self, key: K, waiting_hosts: &mut WaitQueues<K>) {
        for class in self.waiting_flows.occupied_classes() {
            waiting_hosts.queue_mut(class).insert(self.waiter(key, class));
        }
    }

    /// Undoes [`Self::join_queues`]. The host must not have changed since.
    fn leave_queues(&self, key: K, waiting_hosts: &mut WaitQueues<K>) {
        for class in self.waiting_flows.occupied_classes() {
            waiting_hosts.queue_mut(class).remove(&self.waiter(key, class));
        }
    }

    /// This host's entry in the queue of `class`. Only the permits of its flows with that class's health count there.
    fn waiter(&self, key: K, class: Class) -> Waiter<K> {
        Waiter {
            permits: self.permits.with_health(class.health),
            turn: self.turn,
            key,
        }
    }

    /// Whether none of the host's flows holds a permit or waits for one.
    fn is_idle(&self) -> bool {
        self.waiting_flows.is_empty() && self.permits.total() == 0
    }
}

/// Returns how many of `all` permits the flows at this health level or worse may hold together. The rest is reserved
/// for healthier flows.
fn permit_cap(health: Health, all: usize) -> usize {
    match health {
        Health::Answers => all,
        Health::Unknown => all - all / 8,
        Health::Erratic => all.div_ceil(2),
        Health::Silent => all / 4,
    }
}

/// Whether the `candidate` flow and its host may take another of the permits that are still `available`. Even without
/// competition, neither may take them all.
///
/// For example, of 100 permits a single flow gets 50, and a host with many flows 75. A flow whose target is not known
/// to respond gets only 12, because its requests may all hang.
fn leaves_enough_for_others<K: Copy>(health: Health, candidate: Candidate<K>, available: usize) -> bool {
    let free_per_flow_permit = if health == Health::Unknown {
        UNKNOWN_FREE_FACTOR
    } else {
        1
    };
    candidate.flow.permits * free_per_flow_permit < available && candidate.host_permits < available * TAKEN_PER_FREE
}
