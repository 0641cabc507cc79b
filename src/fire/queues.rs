//! Fair and bounded dispatch: chooses the next target among those with waiting fires.
//!
//! Pure; `fire/dispatch.rs` calls it under a lock. A place is a request in flight. Three rules protect targets from each other
//! (doc/decisions/018-targets.md). A target may take a further place only while more places are free than it has; before its
//! first answer, eight times as many must be free. A target that does not answer gets only a few places. Some places are reserved
//! for targets that have answered, half are closed to those whose requests often hang, and most to those that are known not to answer.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use crate::core::activity::{Breaker, FlowActivity};

/// Places for a target that does not answer. They test whether it has recovered.
pub const PROBES: usize = 4;
/// Consecutive attempts without an answer after which a target counts as silent.
const SILENCES: u32 = 3;
/// A target without an answer so far takes a further place only while this many times more places are free than it has. It may
/// never answer, and more such targets may follow.
const UNKNOWN_FREE_FACTOR: usize = 8;
/// So many answers make up for one request that hung. A target with more such requests than that becomes erratic.
const HUNG_WEIGHT: u32 = 8;
/// A target is erratic from three such requests on. More than eight are not held against it.
const HUNG_ERRATIC: u32 = SILENCES * HUNG_WEIGHT;
const HUNG_MAX: u32 = 8 * HUNG_WEIGHT;
/// Most idle targets whose health is remembered.
const REMEMBERED_MAX: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueLimits {
    pub in_flight_max: usize,
    pub in_flight_per_target_max: usize,
}

impl QueueLimits {
    /// Places for targets of this health and all worse ones. The rest is reserved for better ones.
    fn places(&self, health: Health) -> usize {
        let all = self.in_flight_max;
        match health {
            Health::Answers => all,
            Health::Unknown => all - all / 8,
            Health::Erratic => all.div_ceil(2),
            Health::Silent => (all / 4).max(1).min(all),
        }
    }
}

/// What the end of an attempt tells about its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// It has answered, with any status but those of the next kind.
    Answer,
    /// It has answered that it gets too many requests: 429 or 503.
    TooMuch,
    /// No connection, or no answer in time.
    Silence,
    /// No answer in time to a request that had failed before.
    RetryTimeout,
}

/// What is known of a target, the best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Answers = 0,
    Unknown = 1,
    /// It answers, but many of its requests hang.
    Erratic = 2,
    /// Several attempts in a row had no answer.
    Silent = 3,
}

impl Health {
    const ALL: [Self; 4] = [Self::Answers, Self::Unknown, Self::Erratic, Self::Silent];

    /// How many places must be free for each place that such a target has, before it gets a further one.
    fn free_factor(self) -> usize {
        match self {
            Self::Answers | Self::Erratic | Self::Silent => 1,
            Self::Unknown => UNKNOWN_FREE_FACTOR,
        }
    }
}

#[derive(Debug)]
struct TargetQueue<T> {
    waiting: VecDeque<T>,
    in_flight: usize,
    /// Most places that it may have, as its recent answers allow.
    allowed: usize,
    /// Consecutive attempts without an answer.
    silences: u32,
    /// Rises with each missing answer that is blamed on its request, and falls with each answer.
    hung: u32,
    /// Of the attempts that were answered, when the latest one began.
    answered_began: Option<Duration>,
    /// When it was last served. Among equal targets the lowest turn is next.
    turn: u64,
    /// Its key in `Queues::idle`.
    idle: Option<u64>,
}

impl<T> TargetQueue<T> {
    fn health(&self) -> Health {
        if self.silences >= SILENCES {
            Health::Silent
        } else if self.hung >= HUNG_ERRATIC {
            Health::Erratic
        } else if self.answered_began.is_some() {
            Health::Answers
        } else {
            Health::Unknown
        }
    }

    fn is_ready(&self) -> bool {
        !self.waiting.is_empty() && self.in_flight < self.allowed
    }

    fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight == 0
    }

    /// There is nothing to remember: no answer and no failure yet.
    fn has_no_history(&self) -> bool {
        self.answered_began.is_none() && self.silences == 0
    }

    /// Whether a missing answer tells only about its request. With fewer places, a few such requests would hold all of them.
    fn blames_request(&self, reaction: Reaction, began: Duration) -> bool {
        let was_overtaken = self.answered_began >= Some(began);
        was_overtaken || reaction == Reaction::RetryTimeout && self.answered_began.is_some()
    }

    /// Additive increase, multiplicative decrease.
    fn record_reaction(&mut self, reaction: Reaction, began: Duration, limits: &QueueLimits) {
        if matches!(reaction, Reaction::Answer | Reaction::TooMuch) {
            (self.answered_began, self.silences) = (self.answered_began.max(Some(began)), 0);
            self.hung = self.hung.saturating_sub(1);
        } else if self.blames_request(reaction, began) {
            self.hung = (self.hung + HUNG_WEIGHT).min(HUNG_MAX);
            return;
        } else {
            self.silences = self.silences.saturating_add(1);
        }
        let most = limits.in_flight_per_target_max;
        self.allowed = match reaction {
            Reaction::Answer => (self.allowed + 1).min(most),
            Reaction::TooMuch | Reaction::Silence | Reaction::RetryTimeout => (self.allowed / 2).max(PROBES.min(most)),
        };
    }
}

/// The waiting items of many targets.
#[derive(Debug)]
pub struct Queues<K, T> {
    limits: QueueLimits,
    targets: HashMap<K, TargetQueue<T>>,
    /// Targets with waiting items that are below their own limit, by health. Fewest in flight first, then by turn.
    ready: [BTreeSet<(usize, u64, K)>; Health::ALL.len()],
    /// Number of items in flight, by the health of their targets.
    flying: [usize; Health::ALL.len()],
    /// Idle targets that are remembered, the oldest first.
    idle: BTreeMap<u64, K>,
    turns: u64,
    waiting: usize,
    /// Targets whose items begin only with a permit, and how many permits they have.
    permits: HashMap<K, u32>,
}

/// What a target has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetLoad {
    /// Items that wait for a permit.
    pub wanting: usize,
    /// Items in flight, and permits that are not used yet.
    pub held: usize,
}

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    pub fn new(limits: QueueLimits) -> Self {
        Self {
            limits,
            targets: HashMap::new(),
            ready: Default::default(),
            flying: Default::default(),
            idle: BTreeMap::new(),
            turns: 0,
            waiting: 0,
            permits: HashMap::new(),
        }
    }

    pub fn push(&mut self, target: K, item: T) {
        self.turns += 1;
        self.targets.entry(target).or_insert_with(|| TargetQueue {
            waiting: VecDeque::new(),
            in_flight: 0,
            allowed: self.limits.in_flight_per_target_max,
            silences: 0,
            hung: 0,
            answered_began: None,
            turn: self.turns,
            idle: None,
        });
        self.waiting += 1;
        self.change(target, |queue| queue.waiting.push_back(item));
    }

    /// The next item that may start. It is in flight until [`Self::finish`] is called for its target.
    pub fn pop(&mut self) -> Option<(K, T)> {
        let heads = Health::ALL.into_iter().filter_map(|health| {
            let head = self.ready[health as usize].first()?;
            // A target that has more places than are free leaves them to targets that have fewer.
            (head.0 * health.free_factor() < self.free(health)).then_some(*head)
        });
        let (.., target) = heads.min()?;
        if let Some(permits) = self.permits.get_mut(&target) {
            *permits -= 1;
        }
        self.turns += 1;
        self.waiting -= 1;
        let turn = self.turns;
        let item = self.change(target, |queue| {
            queue.in_flight += 1;
            queue.turn = turn;
            queue.waiting.pop_front()
        });
        item.flatten().map(|item| (target, item))
    }

    pub fn finish(&mut self, target: K) {
        self.change(target, |queue| queue.in_flight = queue.in_flight.saturating_sub(1));
    }

    /// Records the result of an attempt for the health of its target. `began` is the monotonic time of its start.
    pub fn record_reaction(&mut self, target: K, reaction: Reaction, began: Duration) {
        let limits = self.limits;
        self.change(target, |queue| queue.record_reaction(reaction, began, &limits));
    }

    /// Drops the waiting items for which `keep` returns false.
    pub fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        let targets: Vec<_> = self.targets.keys().copied().collect();
        for target in targets {
            let dropped = self.change(target, |queue| {
                let before = queue.waiting.len();
                queue.waiting.retain(&mut keep);
                before - queue.waiting.len()
            });
            self.waiting -= dropped.unwrap_or(0);
        }
    }

    /// From now on the items of these targets, and no others, begin only with a permit.
    pub fn limit(&mut self, targets: &BTreeSet<K>) {
        let freed = self.permits.keys().filter(|target| !targets.contains(target));
        let changed: Vec<K> = freed.copied().chain(targets.iter().copied()).collect();
        self.permits.retain(|target, _| targets.contains(target));
        for target in targets {
            self.permits.entry(*target).or_insert(0);
        }
        for target in changed {
            self.change(target, |_| ());
        }
    }

    /// So many more items of the target may begin. Those that it does not need are dropped.
    pub fn permit(&mut self, target: K, count: u32) {
        let Some(permits) = self
            .permits
            .get_mut(&target)
            .filter(|_| self.targets.contains_key(&target))
        else {
            return;
        };
        *permits = permits.saturating_add(count);
        self.change(target, |_| ());
    }

    /// Whether the items of the target begin only with a permit.
    pub fn needs_permit(&self, target: K) -> bool {
        !self.permits.is_empty() && self.permits.contains_key(&target)
    }

    /// What a target with permits has.
    pub fn load(&self, target: K) -> TargetLoad {
        let permits = self.permits.get(&target).map_or(0, |permits| *permits as usize);
        let queue = self.targets.get(&target);
        TargetLoad {
            wanting: queue.map_or(0, |queue| queue.waiting.len()).saturating_sub(permits),
            held: queue.map_or(0, |queue| queue.in_flight) + permits,
        }
    }

    /// What a target has, for people. The queues know neither `attempts` nor `is_failing`.
    pub fn activity(&self, target: K) -> FlowActivity {
        let Some(queue) = self.targets.get(&target) else {
            return FlowActivity::default();
        };
        let is_slowed = queue.allowed < self.limits.in_flight_per_target_max && queue.in_flight >= queue.allowed;
        FlowActivity {
            attempts: 0,
            is_failing: false,
            in_flight: queue.in_flight as u64,
            waiting: queue.waiting.len() as u64,
            breaker: match queue.health() {
                Health::Silent => Breaker::Open,
                _ if is_slowed => Breaker::Slowed,
                _ => Breaker::Closed,
            },
        }
    }

    /// Whether the target is known not to answer.
    pub fn is_silent(&self, target: K) -> bool {
        let queue = self.targets.get(&target);
        queue.is_some_and(|queue| queue.health() == Health::Silent)
    }

    /// Targets that do not answer, and have items.
    pub fn silent(&self) -> usize {
        let silent = self
            .targets
            .values()
            .filter(|queue| queue.health() == Health::Silent)
            .count();
        silent - self.idle.values().filter(|target| self.is_silent(**target)).count()
    }

    pub fn waiting(&self) -> usize {
        self.waiting
    }

    pub fn in_flight(&self) -> usize {
        self.flying.iter().sum()
    }

    /// Number of free places for a target of this health.
    fn free(&self, health: Health) -> usize {
        // The places of one health are shared with all worse ones.
        let used_from = |from: usize| self.flying[from..].iter().sum::<usize>();
        let of = |health: Health| self.limits.places(health).saturating_sub(used_from(health as usize));
        let above = Health::ALL.into_iter().take(health as usize + 1);
        above.map(of).min().unwrap_or(0)
    }

    /// Changes the queue of one target, and keeps all indexes and counters up to date.
    fn change<R>(&mut self, target: K, change: impl FnOnce(&mut TargetQueue<T>) -> R) -> Option<R> {
        let queue = self.targets.get_mut(&target)?;
        let before = queue.health() as usize;
        self.ready[before].remove(&(queue.in_flight, queue.turn, target));
        self.flying[before] -= queue.in_flight;
        if let Some(since) = queue.idle.take() {
            self.idle.remove(&since);
        }
        let result = change(queue);
        let after = queue.health() as usize;
        self.flying[after] += queue.in_flight;
        let mut is_permitted = true;
        // Most nodes have no such target.
        if !self.permits.is_empty()
            && let Some(permits) = self.permits.get_mut(&target)
        {
            let waiting = u32::try_from(queue.waiting.len()).unwrap_or(u32::MAX);
            *permits = waiting.min(*permits);
            is_permitted = *permits > 0;
        }
        if queue.is_ready() && is_permitted {
            self.ready[after].insert((queue.in_flight, queue.turn, target));
        } else if queue.is_idle() {
            self.remember_idle(target);
        }
        Some(result)
    }

    /// Remembers an idle target, if there is something to remember. At the limit the oldest one is forgotten.
    fn remember_idle(&mut self, target: K) {
        self.turns += 1;
        match self.targets.get_mut(&target) {
            Some(queue) if !queue.has_no_history() => {
                queue.idle = Some(self.turns);
                self.idle.insert(self.turns, target);
            }
            _ => {
                self.targets.remove(&target);
            }
        }
        if self.idle.len() > REMEMBERED_MAX
            && let Some((_, oldest)) = self.idle.pop_first()
        {
            self.targets.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests;
