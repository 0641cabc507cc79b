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

/// The indexes in [`WaitQueues`] for flows without and with priority.
const NO_PRIORITY: usize = 0;
const PRIORITY: usize = 1;
const PRIORITY_LEVELS: usize = 2;

/// Hosts or flows waiting for a permit, ordered by permits held, then round-robin position, then key.
type WaitQueue<K> = BTreeSet<(usize, u64, K)>;
/// Two wait queues for each level of `Health` (how reliably a flow's target responds). Index 0 is for flows without
/// priority, and index 1 for flows that may use reserved permits.
type WaitQueues<K> = [[WaitQueue<K>; PRIORITY_LEVELS]; Health::ALL.len()];

/// The properties of a flow that determine its position in the wait queues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Standing {
    pub(super) health: Health,
    pub(super) permits: usize,
    pub(super) turn: u64,
    pub(super) wants_permit: bool,
    /// Whether the flow may use reserved permits, because it holds none or has just received a response.
    pub(super) has_priority: bool,
}

#[derive(Debug)]
struct Host<K> {
    permits: [usize; Health::ALL.len()],
    turn: u64,
    flows: WaitQueues<K>,
}

#[derive(Debug)]
pub(super) struct Share<K> {
    permits: [usize; Health::ALL.len()],
    hosts: FastMap<K, Host<K>>,
    wait_queues: WaitQueues<K>,
}

impl<K> Default for Share<K> {
    fn default() -> Self {
        Self {
            permits: Default::default(),
            hosts: FastMap::default(),
            wait_queues: Default::default(),
        }
    }
}

impl<K: Copy + Ord + Hash> Share<K> {
    pub(super) fn permits(&self) -> usize {
        self.permits.iter().sum()
    }

    pub(super) fn wants_permit(&self) -> bool {
        self.wait_queues.iter().flatten().any(|line| !line.is_empty())
    }

    /// Updates the permit counts and wait queues after the state of `flow` has changed from `before` to `after`.
    ///
    /// Flows wait for permits within their host, and hosts within the namespace. Both have one queue for each priority
    /// and each level of health, which says how reliably a receiver responds.
    pub(super) fn update(&mut self, host_key: K, flow: K, before: Standing, after: Standing) {
        let host = self.hosts.entry(host_key).or_insert_with(|| Host {
            permits: Default::default(),
            turn: after.turn,
            flows: Default::default(),
        });

        // The host's sort key is about to change, so take it out of the wait queues, and put it back afterwards.
        for (health, priority) in host.nonempty_queue_indexes() {
            self.wait_queues[health][priority].remove(&(host.permits[health], host.turn, host_key));
        }
        host.update_flow(flow, before, after);
        for (health, priority) in host.nonempty_queue_indexes() {
            self.wait_queues[health][priority].insert((host.permits[health], host.turn, host_key));
        }

        self.permits[before.health as usize] -= before.permits;
        self.permits[after.health as usize] += after.permits;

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
    /// The host that holds the fewest permits wins, and within it the flow that holds the fewest. Flows are classed by
    /// how reliably their receiver responds, from `Health::Answers` (reliably) down to `Health::Silent`. Worse levels
    /// have lower caps, so that hanging requests cannot take every permit.
    pub(super) fn next(&self, free: usize, cost: usize) -> Option<K> {
        let namespace_max = self.namespace_permits_max(free);
        let mut available = usize::MAX;
        let mut best = None;

        for health in Health::ALL {
            // The levels go from best to worst, and each cap covers all worse levels too. So a flow must fit under
            // every cap so far.
            available = available.min(self.room_under_cap(health, namespace_max, cost));
            if available < cost {
                break;
            }

            // Reserve the second half of the permits for flows with priority, which hold no permit or have just had a
            // response. Hanging hosts then cannot take them all. Worse health levels are capped at half or less anyway.
            let is_scarce = matches!(health, Health::Answers | Health::Unknown) && available <= namespace_max / 2;
            let lowest_priority = if is_scarce { PRIORITY } else { NO_PRIORITY };

            // The queues are sorted by permits held, so only the first flow of the first host can win.
            let level = health as usize;
            for priority in lowest_priority..PRIORITY_LEVELS {
                let Some(&(host_permits, host_turn, host)) = self.wait_queues[level][priority].first() else {
                    continue;
                };
                let &(flow_permits, flow_turn, flow) = self.hosts[&host].flows[level][priority].first()?;

                // Even without competition, no single flow or host may take all that is available.
                let may_take = leaves_enough_for_others(health, flow_permits, host_permits, available);
                // The lowest rank wins. Round-robin positions (turns) break ties.
                let rank = (host_permits, host_turn, flow_permits, flow_turn, flow);
                if may_take && best.is_none_or(|best| rank < best) {
                    best = Some(rank);
                }
            }
        }

        best.map(|(.., flow)| flow)
    }

    /// The namespace may hold three quarters of the permits that other namespaces leave: its own and the `free` ones.
    fn namespace_permits_max(&self, free: usize) -> usize {
        ((self.permits() + free) * TAKEN_PER_FREE).div_ceil(TAKEN_PER_FREE + 1)
    }

    /// How many more permits fit under the cap for flows of this `health` or worse. The cap is at least `cost`, so that
    /// one request is always possible.
    fn room_under_cap(&self, health: Health, namespace_max: usize, cost: usize) -> usize {
        let used: usize = self.permits[health as usize..].iter().sum();
        let cap = permit_cap(health, namespace_max).max(cost);
        cap.saturating_sub(used)
    }
}

impl<K: Copy + Ord> Host<K> {
    /// Requeues `flow` within this host after its state has changed from `before` to `after`, and updates the host's
    /// permit counts and round-robin position.
    fn update_flow(&mut self, flow: K, before: Standing, after: Standing) {
        let old_health = before.health as usize;
        let new_health = after.health as usize;
        if before.wants_permit {
            let queue = &mut self.flows[old_health][usize::from(before.has_priority)];
            queue.remove(&(before.permits, before.turn, flow));
        }
        if after.wants_permit {
            let queue = &mut self.flows[new_health][usize::from(after.has_priority)];
            queue.insert((after.permits, after.turn, flow));
        }

        self.permits[old_health] -= before.permits;
        self.permits[new_health] += after.permits;
        if after.permits > before.permits {
            // The host was just served, so it goes to the back of the round robin.
            self.turn = after.turn;
        }
    }
}

impl<K> Host<K> {
    /// Whether none of the host's flows holds a permit or waits for one.
    fn is_idle(&self) -> bool {
        self.nonempty_queue_indexes().next().is_none() && self.permits == [0; Health::ALL.len()]
    }

    /// Returns the `(health, priority)` indexes of the queues in which this host has waiting flows.
    fn nonempty_queue_indexes(&self) -> impl Iterator<Item = (usize, usize)> {
        let all = (0..Health::ALL.len()).flat_map(|health| [(health, NO_PRIORITY), (health, PRIORITY)]);
        all.filter(|(health, priority)| !self.flows[*health][*priority].is_empty())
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

/// Whether a flow and its host, which hold these numbers of permits, may take another of those still `available`.
///
/// For example, of 100 permits a single flow gets 50, and a host with many flows 75. A flow whose target is not known
/// to respond gets only 12, because its requests may all hang.
fn leaves_enough_for_others(health: Health, flow_permits: usize, host_permits: usize, available: usize) -> bool {
    let free_per_flow_permit = if health == Health::Unknown {
        UNKNOWN_FREE_FACTOR
    } else {
        1
    };
    flow_permits * free_per_flow_permit < available && host_permits < available * TAKEN_PER_FREE
}
