//! Fair and bounded dispatch: chooses the next flow among those with waiting fires.
//!
//! Pure; `dispatch.rs` calls it under a lock. A request in flight holds a permit. Permits are shared first among namespaces (here),
//! then among hosts, then among flows (`queues/share.rs`). On each level the one with the fewest permits is next, and nobody takes
//! all that are free (doc/design/isolation.md#shares-of-callbacks). Tasks without a flow have that of their target.
//!
//! A flow permit is separate: it lets a limited flow start one more request.
//!
//! Each flow has a circuit breaker. A timeout counts only if no later request got a response, so a few hanging tasks
//! do not throttle their target. A target is *silent* after several attempts in a row without a response, and
//! *erratic* if its last attempt had none or many of its requests hang. Silent targets together get a quarter of a
//! namespace's share. Silent and erratic ones together get half, and with the unproven ones seven eighths.
//!
//! Known limits:
//!
//! - A flow with several hosts is charged to its first task's host.
//! - Hanging tasks can occupy all four permits of a throttled target. `queues/slow.rs` frees them only for other paths.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use xcron_core::activity::{Breaker, FlowActivity};
use xcron_core::quota::FireQuota;
use xcron_runtime::fast_map::FastMap;

use self::capacity::Capacity;
use self::child_flows::Parents;
use self::health::{Health, TrackRecord};
use self::patterns::Patterns;
use self::share::{QueuePosition, Share};
use self::slow::{SlowPaths, SlowUsage};

mod allowance;
mod batches;
mod busy;
mod capacity;
mod child_flows;
mod health;
mod patterns;
mod share;
mod slow;
mod succession;
mod wide;

pub use allowance::Allowance;
pub(crate) use capacity::LoadSignal;
pub use health::{PROBES, Reaction};
pub(crate) use patterns::{MatchedFlow, PatternFinder};
pub use slow::SlowLimits;

/// Most idle flows whose health is remembered.
const REMEMBERED_MAX: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    pub in_flight_max: usize,
    pub in_flight_per_target_max: usize,
}

/// For whom the requests of a flow count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlowOwner<K> {
    pub namespace: Arc<str>,
    /// Scheme, host and port.
    pub host: K,
}

/// The quotas of all namespaces.
#[derive(Clone)]
pub struct FireQuotas {
    pub of: Arc<dyn Fn(&str) -> FireQuota + Send + Sync>,
    /// How many groups this node leads, and how many there are.
    pub led: (usize, usize),
}

#[derive(Debug)]
struct FlowQueue<K, T> {
    owner: FlowOwner<K>,
    waiting: VecDeque<T>,
    slow: SlowPaths<T>,
    in_flight: usize,
    /// Of those in flight, how many take a second permit.
    connecting: usize,
    /// Connections for requests that need no permit (`queues/wide.rs`).
    reserved: usize,
    record: TrackRecord,
    /// `queues/busy.rs` says which flows have an estimate.
    capacity: Option<Capacity>,
    /// Some of its requests have carried several items.
    has_batches: bool,
    /// The batch size that the receiver has offered in its latest response.
    offered_batch: Option<u16>,
    /// When it was last served. Among equal flows the lowest turn is next.
    turn: u64,
    /// As its namespace knows it.
    standing: QueuePosition,
    /// Its key in `Queues::idle`.
    idle: Option<u64>,
}

#[derive(Debug)]
struct Space<K> {
    share: Share<K>,
    allowance: Allowance,
    in_flight: usize,
    waiting: usize,
    slow_usage: SlowUsage,
    /// See [`Allowance::next_at`].
    used_until: Duration,
    turn: u64,
}

/// The waiting items of many flows. `target` is the key of a flow.
pub struct Queues<K, T> {
    limits: QueueLimits,
    slow_limits: SlowLimits,
    slow_usage: SlowUsage,
    is_winding_down: bool,
    /// A request takes a second permit until it has its connection.
    counts_connecting: bool,
    by_flow: FastMap<K, FlowQueue<K, T>>,
    namespaces: BTreeMap<Arc<str>, Space<K>>,
    /// The namespaces that want a permit. Fewest permits first, then by turn.
    ready: BTreeSet<(usize, u64, Arc<str>)>,
    quotas: Option<FireQuotas>,
    /// Idle flows that are remembered, the oldest first.
    idle: BTreeMap<u64, K>,
    turns: u64,
    waiting: usize,
    in_flight: usize,
    permits: usize,
    /// Flows whose items begin only with a flow permit, and how many they have.
    flow_permits: FastMap<K, u32>,
    /// The flows with limits of their own.
    limited: BTreeSet<K>,
    /// The `concurrency` of each flow that has one.
    explicit: BTreeMap<K, usize>,
    /// The flows of timers that have items (`queues/child_flows.rs`).
    followers: BTreeMap<K, Parents<K>>,
    patterns: Patterns<K>,
}

/// What a flow has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetLoad {
    /// Items that wait for a flow permit.
    pub wanting: usize,
    /// Items in flight, and flow permits that are not used yet.
    pub held: usize,
}

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    pub fn new(limits: QueueLimits) -> Self {
        Self {
            limits,
            slow_limits: SlowLimits::default(),
            slow_usage: SlowUsage::default(),
            is_winding_down: false,
            counts_connecting: false,
            by_flow: FastMap::default(),
            namespaces: BTreeMap::new(),
            ready: BTreeSet::new(),
            quotas: None,
            idle: BTreeMap::new(),
            turns: 0,
            waiting: 0,
            in_flight: 0,
            permits: 0,
            flow_permits: FastMap::default(),
            limited: BTreeSet::new(),
            explicit: BTreeMap::new(),
            followers: BTreeMap::new(),
            patterns: Patterns::default(),
        }
    }

    /// For a node whose permits are open files: each request takes two until [`Self::connected`] is called for it.
    #[must_use]
    pub fn counting_connects(self, counts_connecting: bool) -> Self {
        Self {
            counts_connecting,
            ..self
        }
    }

    /// The owner of a flow, if it is known. A named flow may call another host after a pause.
    pub fn owner(&self, target: K) -> Option<FlowOwner<K>> {
        let queue = self.by_flow.get(&target)?;
        (queue.idle.is_none() || queue.owner.host == target).then(|| queue.owner.clone())
    }

    /// Adds an item. A flow keeps its owner until it is idle.
    pub fn push_for(&mut self, target: K, owner: &FlowOwner<K>, item: T) {
        self.turns += 1;
        let queue = self.by_flow.entry(target).or_insert_with(|| FlowQueue {
            owner: owner.clone(),
            waiting: VecDeque::new(),
            slow: SlowPaths::new(self.slow_limits, self.is_winding_down),
            in_flight: 0,
            connecting: 0,
            reserved: 0,
            record: TrackRecord::new(self.limits.in_flight_per_target_max),
            capacity: None,
            has_batches: false,
            offered_batch: None,
            turn: self.turns,
            standing: QueuePosition::default(),
            idle: None,
        });
        if queue.idle.is_some() {
            queue.owner = owner.clone();
        }
        // Behind other items, it changes nothing but the counts.
        if !queue.waiting.is_empty()
            && let Some(space) = self.namespaces.get_mut(&queue.owner.namespace)
        {
            queue.waiting.push_back(item);
            (space.waiting, self.waiting) = (space.waiting + 1, self.waiting + 1);
            return;
        }
        self.change(target, |queue| queue.waiting.push_back(item));
        if self.explicit.contains_key(&target) {
            self.set_width(target, 0);
        }
    }

    /// The next item that may start at the monotonic time `now`. It is in flight until [`Self::finish`] is called for its flow.
    pub fn pop_at(&mut self, now: Duration) -> Option<(K, T)> {
        let free = self.limits.in_flight_max.saturating_sub(self.permits);
        let extra = usize::from(self.counts_connecting);
        if free <= extra {
            return None;
        }
        let (name, target) = self.ready.iter().find_map(|(.., name)| {
            let space = &self.namespaces[name];
            let is_allowed = space.allowance.next_at(space.used_until) <= now;
            is_allowed.then(|| Some((name, space.share.next(free, 1 + extra)?)))?
        })?;
        let space = self.namespaces.get_mut(name)?;
        space.used_until = space.allowance.use_up(space.used_until, now);
        if let Some(granted) = self.flow_permits.get_mut(&target) {
            *granted -= 1;
        }
        self.turns += 1;
        let turn = self.turns;
        let item = self.change(target, |queue| {
            let item = queue.take_next();
            queue.in_flight += 1;
            queue.connecting += extra;
            queue.record.credit = queue.record.credit.saturating_sub(1);
            queue.turn = turn;
            item
        });
        item.flatten().map(|item| (target, item))
    }

    /// An item in flight gives back its second permit. This must come before its end.
    pub fn connected(&mut self, target: K) {
        self.change(target, |queue| queue.connecting = queue.connecting.saturating_sub(1));
    }

    pub fn finish(&mut self, target: K) {
        self.change(target, |queue| {
            queue.in_flight = queue.in_flight.saturating_sub(1);
            queue.slow.unclog();
        });
    }

    /// Records the result of an attempt for the health of its flow. `began` is the monotonic time of its start.
    pub fn record_reaction(&mut self, target: K, reaction: Reaction, began: Duration) {
        let Some(queue) = self.by_flow.get_mut(&target) else {
            return;
        };
        queue.record.note(reaction, began);
        // In a burst, most answers change nothing.
        let is_permitted = self.flow_permits.get(&target).is_none_or(|granted| *granted > 0);
        if queue.idle.is_some() || queue.standing_now(is_permitted) != queue.standing {
            self.change(target, |_| ());
        }
    }

    /// Drops the waiting items for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        let mut targets: Vec<_> = self.by_flow.keys().copied().collect();
        targets.sort_unstable();
        for target in targets {
            self.change(target, |queue| {
                queue.waiting.retain(&mut keep);
                queue.slow.aside_mut().for_each(|aside| aside.retain(&mut keep));
                queue.slow.unclog();
            });
        }
    }

    /// Takes the waiting items of a flow back for which `is_meant` returns true.
    pub fn withdraw(&mut self, target: K, is_meant: impl Fn(&T) -> bool) -> VecDeque<T> {
        let withdrawn = self.change(target, |queue| {
            let (meant, others) = queue.waiting.drain(..).partition(&is_meant);
            queue.waiting = others;
            meant
        });
        withdrawn.unwrap_or_default()
    }

    /// From now on these quotas hold. Namespaces with nothing to do or to remember at `now` are forgotten.
    pub fn set_quotas(&mut self, quotas: Option<FireQuotas>, now: Duration) {
        self.namespaces
            .retain(|_, space| space.in_flight + space.waiting > 0 || space.used_until > now);
        self.ready.clear();
        for (name, space) in &mut self.namespaces {
            space.allowance = allowance(quotas.as_ref(), name);
            self.ready.extend(space.key(name));
        }
        self.quotas = quotas;
    }

    /// When the rate of a namespace lets its next item start, if that is after `now`.
    pub fn next_turn(&self, now: Duration) -> Option<Duration> {
        self.quotas.as_ref()?;
        let spaces = self.ready.iter().map(|(.., name)| &self.namespaces[name]);
        let turns = spaces.map(|space| space.allowance.next_at(space.used_until));
        turns.filter(|at| *at > now).min()
    }

    /// Whether each attempt of this flow must be counted by a limit, so that an item may make only one.
    pub fn is_metered(&self, target: K) -> bool {
        self.counts_connecting || self.has_limits(target)
    }

    /// Whether an operator has limited this flow, or given its namespace a quota.
    pub fn has_limits(&self, target: K) -> bool {
        let space = || self.namespaces.get(&self.by_flow.get(&target)?.owner.namespace);
        let has_quota = || space().is_some_and(Space::has_quota);
        self.needs_permit(target) || has_quota()
    }

    /// From now on the items of these flows and of their followers, and those under a pattern, begin only with a
    /// flow permit.
    pub fn limit(&mut self, limited: &BTreeSet<K>) {
        self.limited.clone_from(limited);
        let mut targets = limited.clone();
        targets.extend(self.limited_child_flows());
        targets.extend(self.patterns.matched.keys());

        let freed = self.flow_permits.keys().filter(|target| !targets.contains(target));
        let changed: BTreeSet<K> = freed.copied().chain(targets.iter().copied()).collect();
        self.flow_permits.retain(|target, _| targets.contains(target));
        for target in targets {
            self.flow_permits.entry(target).or_insert(0);
        }
        for target in changed {
            self.change(target, |_| ());
        }
    }

    /// So many more items of the flow may begin. Those that it does not need are dropped.
    pub fn permit(&mut self, target: K, count: u32) {
        let Some(granted) = self
            .flow_permits
            .get_mut(&target)
            .filter(|_| self.by_flow.contains_key(&target))
        else {
            return;
        };
        *granted = granted.saturating_add(count);
        self.change(target, |_| ());
    }

    /// Whether the items of the flow begin only with a flow permit.
    pub fn needs_permit(&self, target: K) -> bool {
        !self.flow_permits.is_empty() && self.flow_permits.contains_key(&target)
    }

    /// What a limited flow has.
    pub fn load(&self, target: K) -> TargetLoad {
        let granted = self.flow_permits.get(&target).map_or(0, |granted| *granted as usize);
        let queue = self.by_flow.get(&target);
        TargetLoad {
            wanting: queue.map_or(0, FlowQueue::startable_count).saturating_sub(granted),
            held: queue.map_or(0, |queue| queue.in_flight) + granted,
        }
    }

    /// The flow's first item that has no flow permit yet.
    pub(crate) fn first_wanting(&self, target: K) -> Option<&T> {
        let granted = self.flow_permits.get(&target).map_or(0, |granted| *granted as usize);
        self.by_flow.get(&target)?.waiting.get(granted)
    }

    /// What a flow has, for people. The queues know neither `attempts` nor `is_failing`.
    pub fn activity(&self, target: K) -> FlowActivity {
        let Some(queue) = self.by_flow.get(&target) else {
            return FlowActivity::default();
        };
        let allowed = queue.record.allowed;
        let is_slowed = allowed < queue.record.width() && queue.in_flight >= allowed;
        FlowActivity {
            attempts: 0,
            is_failing: false,
            in_flight: queue.in_flight as u64,
            waiting: queue.waiting_count() as u64,
            breaker: match queue.record.health() {
                Health::Silent => Breaker::Open,
                _ if is_slowed => Breaker::Slowed,
                _ => Breaker::Closed,
            },
        }
    }

    /// Whether the target of the flow is known not to answer.
    pub fn is_silent(&self, target: K) -> bool {
        let queue = self.by_flow.get(&target);
        queue.is_some_and(|queue| queue.record.health() == Health::Silent)
    }

    /// Flows whose targets do not answer, and that have items.
    pub fn silent(&self) -> usize {
        let busy = self.by_flow.values().filter(|queue| queue.idle.is_none());
        busy.filter(|queue| queue.record.health() == Health::Silent).count()
    }

    /// The items of a flow that wait, and those in flight.
    pub fn counts(&self, target: K) -> (usize, usize) {
        let queue = self.by_flow.get(&target);
        queue.map_or((0, 0), |queue| (queue.waiting_count(), queue.in_flight))
    }

    /// How many items the flow may have in flight while its target responds. `None` if the flow has no queue.
    pub(crate) fn width(&self, target: K) -> Option<usize> {
        self.by_flow.get(&target).map(|queue| queue.record.width())
    }

    /// The most items that one flow of this namespace can have in flight, unless it is wide.
    pub fn in_flight_max(&self, namespace: &str) -> usize {
        let most = self.limits.in_flight_per_target_max;
        allowance(self.quotas.as_ref(), namespace)
            .in_flight_max()
            .map_or(most, |own| own.min(most))
    }

    pub fn waiting(&self) -> usize {
        self.waiting
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Changes the queue of one flow, and keeps all indexes and counters up to date.
    fn change<R>(&mut self, target: K, change: impl FnOnce(&mut FlowQueue<K, T>) -> R) -> Option<R> {
        let queue = self.by_flow.get_mut(&target)?;
        if let Some(since) = queue.idle.take() {
            self.idle.remove(&since);
        }
        let (before, waiting, in_flight) = (queue.standing, queue.waiting_count(), queue.in_flight);
        let slow_before = queue.slow_usage();
        let result = change(queue);
        queue.slow.forget_idle_paths();
        let mut flow_permits = None;
        // Most nodes have no such flow.
        if !self.flow_permits.is_empty()
            && let Some(granted) = self.flow_permits.get_mut(&target)
        {
            *granted = u32::try_from(queue.startable_count()).unwrap_or(u32::MAX).min(*granted);
            flow_permits = Some(*granted as usize);
        }
        let usual_max = self.limits.in_flight_per_target_max;
        if queue.reserved > 0 || queue.record.width() > usual_max {
            let space = self.namespaces.get(&queue.owner.namespace);
            let of_namespace = space.map_or(slow_before, |space| space.slow_usage);
            let reservable = self.slow_limits.reservable(self.slow_usage, of_namespace, slow_before);
            let startable = flow_permits.unwrap_or_else(|| queue.startable_count());
            queue.reserve_connections(startable, usual_max, reservable);
        }
        let after = queue.stand(flow_permits != Some(0));
        let name = &queue.owner.namespace;
        if !self.namespaces.contains_key(name) {
            let space = Space::new(allowance(self.quotas.as_ref(), name), after.turn);
            self.namespaces.insert(name.clone(), space);
        }
        let space = self.namespaces.get_mut(name)?;
        let key = space.key(name);
        if after != before {
            space.share.update(queue.owner.host, target, before, after);
        }
        for count in [&mut space.waiting, &mut self.waiting] {
            *count = *count + queue.waiting_count() - waiting;
        }
        for usage in [&mut space.slow_usage, &mut self.slow_usage] {
            usage.recount(slow_before, queue.slow_usage());
        }
        for count in [&mut space.in_flight, &mut self.in_flight] {
            *count = *count + queue.in_flight - in_flight;
        }
        self.permits = self.permits + after.permits - before.permits;
        if queue.in_flight > in_flight {
            space.turn = after.turn;
        }
        let new_key = space.key(name);
        if new_key != key {
            key.map(|key| self.ready.remove(&key));
            self.ready.extend(new_key);
        }
        if queue.waiting_count() == 0 && queue.in_flight == 0 {
            self.stop_following(target);
            self.forget_name(target);
            self.remember_idle(target);
        }
        Some(result)
    }

    /// Remembers an idle flow, if there is something to remember. At the limit the oldest one is forgotten.
    fn remember_idle(&mut self, target: K) {
        self.turns += 1;
        match self.by_flow.get_mut(&target) {
            Some(queue) if !queue.record.is_blank() => {
                queue.record.rest();
                queue.record.set_width(self.limits.in_flight_per_target_max);
                queue.capacity = None;
                queue.offered_batch = None;
                queue.idle = Some(self.turns);
                self.idle.insert(self.turns, target);
            }
            _ => {
                self.by_flow.remove(&target);
            }
        }
        if self.idle.len() > REMEMBERED_MAX
            && let Some((_, oldest)) = self.idle.pop_first()
        {
            self.by_flow.remove(&oldest);
        }
    }
}

fn allowance(quotas: Option<&FireQuotas>, namespace: &str) -> Allowance {
    quotas.map_or_else(Allowance::default, |quotas| {
        Allowance::of((quotas.of)(namespace), quotas.led)
    })
}

impl<K, T> FlowQueue<K, T> {
    /// Brings its standing up to date.
    fn stand(&mut self, is_permitted: bool) -> QueuePosition {
        self.standing = self.standing_now(is_permitted);
        self.standing
    }

    fn standing_now(&self, is_permitted: bool) -> QueuePosition {
        let without_permit = self.slow.usage().without_permit.max(self.reserved.min(self.in_flight));
        let permits = self.in_flight + self.connecting - without_permit;
        let quick_requests = self.in_flight - self.slow.on_known_paths();
        QueuePosition {
            health: self.record.health(),
            permits,
            quick_permits: permits.min(quick_requests + self.connecting),
            turn: self.turn,
            wants_permit: is_permitted && self.has_room() && self.startable_count() > 0,
            has_priority: quick_requests == 0 || self.record.credit > 0,
        }
    }
}

impl<K: Copy + Ord + Hash> Space<K> {
    fn new(allowance: Allowance, turn: u64) -> Self {
        Self {
            share: Share::default(),
            allowance,
            in_flight: 0,
            waiting: 0,
            slow_usage: SlowUsage::default(),
            used_until: Duration::ZERO,
            turn,
        }
    }

    /// Whether a quota limits the namespace's rate or its requests in flight.
    fn has_quota(&self) -> bool {
        let unlimited = Allowance::default();
        self.allowance != unlimited
    }

    /// Its key among those that want a permit, if it does.
    fn key(&self, name: &Arc<str>) -> Option<(usize, u64, Arc<str>)> {
        let wants_permit = self.share.wants_permit() && self.allowance.has_permit(self.in_flight);
        wants_permit.then(|| (self.share.permits(), self.turn, name.clone()))
    }
}

#[cfg(test)]
mod tests;
