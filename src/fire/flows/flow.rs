//! One limited flow on this node: the turns that its ledger has given, and when to ask for more.

use std::collections::{BTreeMap, VecDeque};

use crate::Metrics;
use crate::flows::expected::ExpectedFires;
use crate::flows::followers::{LimitedQueue, Stage, share, uncleared_load};
use crate::flows::{Ledgers, Pass};
use crate::queues::TargetLoad;
use xcron_core::flow::{Ask, Grant, Pace, Rate, TELL_US};
use xcron_core::target::Target;
use xcron_runtime::metrics::Gauge;

/// When to ask again after a question without an answer, in microseconds.
const AGAIN_US: u64 = 100_000;
/// Shortest time between two questions about a flow, in microseconds.
const AGAIN_US_MIN: u64 = 1_000;
/// After this time without an answer, a node goes on with its own part of the rate, in microseconds. It is longer than an election, and
/// than the turns that an earlier leader has given.
const ALONE_US: u64 = 3_000_000;
/// A question that is open for this long may mean that the ledger's node has died, and its last turns are over. The node then bridges
/// the election with a part of the rate, in microseconds.
const BRIDGE_AFTER_US: u64 = 100_000;
/// The ledger may only be slow. So a bridge has at most as many turns as the rate gives in the first time, and there is at most one in
/// the second: 4 % for each node that gets no answer. In microseconds.
const BRIDGE_US: u64 = 400_000;
const BRIDGE_EVERY_US: u64 = 10_000_000;

/// A limited flow on this node.
#[derive(Clone, Debug)]
pub(super) struct Flow {
    /// As the directory has it.
    pub(super) name: String,
    waiting: Gauge,
    in_flight: Gauge,
    /// `None`: it is paused.
    pub(super) pace: Option<Pace>,
    /// The turns of each answer, oldest first. Other nodes have those in between.
    turns: VecDeque<Turns>,
    /// When to ask for more.
    ask_at_us: u64,
    /// When to ask for more after an answer that gave all that was asked for. The ledger's own time is for those who got less.
    satisfied_at_us: Option<u64>,
    /// How many it has asked for last, and when.
    asked: (u32, u64),
    pub(super) expected: ExpectedFires,
    /// How many of the expected fires it should ask for now.
    pub(super) ahead: usize,
    /// The slots that this node held at its last request to the ledger. If it holds fewer now, other nodes can have them.
    told: usize,
    /// The flow's running jobs on this node. If they exceed `told_jobs`, the number at the last request, the ledger must know at once.
    pub(super) jobs: usize,
    told_jobs: usize,
    is_asking: bool,
    /// Since when there was no answer.
    silent_since_us: Option<u64>,
    /// When the oldest question without an answer was asked.
    open_since_us: Option<u64>,
    /// Turns that this node takes without the ledger, and when it may do so again.
    bridge: Turns,
    bridge_from_us: u64,
    /// The last turn that has come.
    last_us: Option<u64>,
    pub(super) stage: Stage,
    /// For each queue, the runs that have passed this limit and wait for the next (`flows/followers.rs`).
    cleared: BTreeMap<Target, usize>,
    /// Which of the queues under this limit gets the next permit.
    next_sharer: usize,
}

/// Callbacks that may begin at fixed times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Turns {
    left: u32,
    next_us: u64,
    interval_us: u64,
}

impl Turns {
    /// Takes those whose time has come.
    fn take(&mut self, now_us: u64) -> u32 {
        let Some(late_us) = now_us.checked_sub(self.next_us) else {
            return 0;
        };
        let come = late_us.checked_div(self.interval_us).map_or(u64::MAX, |come| come + 1);
        let come = u32::try_from(come).unwrap_or(u32::MAX).min(self.left);
        self.left -= come;
        self.next_us += u64::from(come) * self.interval_us;
        come
    }
}

impl Flow {
    pub(super) fn new(name: &str, pace: Option<Pace>, metrics: &Metrics) -> Self {
        Self {
            name: name.to_owned(),
            waiting: metrics.flow_waiting.of(name),
            in_flight: metrics.flow_in_flight.of(name),
            pace,
            turns: VecDeque::new(),
            ask_at_us: 0,
            satisfied_at_us: None,
            asked: (0, 0),
            expected: ExpectedFires::default(),
            ahead: 0,
            told: 0,
            jobs: 0,
            told_jobs: 0,
            is_asking: false,
            silent_since_us: None,
            open_since_us: None,
            bridge: Turns::default(),
            bridge_from_us: 0,
            last_us: None,
            stage: Stage::of(name),
            cleared: BTreeMap::new(),
            next_sharer: 0,
        }
    }

    pub(super) fn change(&mut self, pace: Option<Pace>) {
        if self.pace == pace {
            return;
        }
        // Turns that were given at another rate do not fit the new one.
        let rate = |pace: Option<Pace>| pace.map(|pace| pace.rate);
        if rate(self.pace) != rate(pace) {
            (self.turns, self.bridge) = Default::default();
        }
        (self.pace, self.ask_at_us) = (pace, 0);
    }

    /// Applies this flow's limits to the `queues` that share them, and lowers each queue's `ready` to the runs that pass.
    pub(super) fn apply(
        &mut self,
        target: Target,
        queues: &mut [&mut LimitedQueue],
        ledgers: &dyn Ledgers,
        pass: &mut Pass<'_>,
    ) {
        self.waiting
            .set(queues.iter().map(|queue| queue.load.wanting).sum::<usize>());
        self.in_flight
            .set(queues.iter().map(|queue| queue.load.held).sum::<usize>());

        let cleared_before = std::mem::take(&mut self.cleared);
        let mut total = TargetLoad { wanting: 0, held: 0 };
        let mut wanted = Vec::new();
        let mut oldest_due_ms = u64::MAX;
        for queue in queues.iter_mut() {
            let mut load = TargetLoad {
                wanting: queue.ready,
                ..queue.load
            };
            queue.ready = 0;
            if queue.limits.last() != Some(&target) && self.pace.is_some() {
                // Runs may have been deleted since they were cleared.
                queue.ready = cleared_before
                    .get(&queue.flow)
                    .map_or(0, |cleared| load.wanting.min(*cleared));
                load = uncleared_load(load, queue.ready, self.pace);
            }

            total.wanting += load.wanting;
            total.held += load.held;
            wanted.push(load.wanting);
            if load.wanting > 0 {
                oldest_due_ms = oldest_due_ms.min(queue.oldest_due_ms);
            }
        }

        let count = self.advance(target, total, oldest_due_ms, ledgers, pass);
        let shares = share(count, &wanted, &mut self.next_sharer);
        for (queue, passed) in queues.iter_mut().zip(shares) {
            if queue.limits.last() == Some(&target) {
                queue.permits = passed;
            } else {
                queue.ready += passed as usize;
                self.cleared.insert(queue.flow, queue.ready);
            }
        }
    }

    /// The runs that have got the queue's `permits` count as in flight from now on, and no longer as cleared.
    pub(super) fn note_permits(&mut self, queue: &LimitedQueue) {
        if let Some(cleared) = self.cleared.get_mut(&queue.flow) {
            *cleared = cleared.saturating_sub(queue.permits as usize);
        }
    }

    /// Takes the turns whose time has come, and asks the ledger for more. Returns how many callbacks may begin.
    fn advance(
        &mut self,
        target: Target,
        mut load: TargetLoad,
        oldest_due_ms: u64,
        ledgers: &dyn Ledgers,
        pass: &mut Pass<'_>,
    ) -> u32 {
        let Some(pace) = self.pace else { return 0 };
        let now_us = pass.now_us;
        load.held += self.jobs;

        // A turn that was asked for in advance waits for its fire.
        let is_early = self.ahead > 0 && load.wanting == 0;
        let begin = if is_early { 0 } else { self.take_turns(now_us) };
        self.expected.note_begun(begin as usize);
        let bridged = self.bridge(pace, pass.led, now_us);

        let wanting = load.wanting.max(self.ahead);
        if let Some(ask) = self.ask(TargetLoad { wanting, ..load }, begin, now_us) {
            self.is_asking = true;
            self.asked = (ask.wanted, now_us);
            self.satisfied_at_us = None;
            self.open_since_us.get_or_insert(now_us);
            self.told = load.held + begin as usize;
            self.told_jobs = self.jobs;

            let asked = ledgers.ask_by_age(target, ask, pace, oldest_due_ms);
            pass.asking.push(Box::pin(async move { (target, asked.await) }));
        } else if self.is_alone(now_us) && load.wanting > 0 && self.turns.is_empty() && self.jobs == 0 {
            self.bridge.left = 0;
            self.turns.extend(own_part(pace, pass.led, now_us));
        }

        pass.next_us = pass.next_us.min(self.next_pass_us(load, is_early, now_us));
        if load.wanting > begin as usize {
            begin + bridged
        } else {
            begin
        }
    }

    /// When this flow next has something to do by itself.
    fn next_pass_us(&self, load: TargetLoad, is_early: bool, now_us: u64) -> u64 {
        let turn_us = if is_early {
            None
        } else {
            self.turns.front().map(|turns| turns.next_us)
        };
        let must_ask = !self.is_asking && (load.wanting > 0 || load.held > 0 || self.told > 0);

        let times = [
            turn_us,
            self.expected.next_us(),
            self.satisfied_at_us.filter(|at_us| *at_us > now_us),
            self.bridge_at_us(),
            must_ask.then_some(self.ask_at_us),
        ];
        times.into_iter().flatten().min().unwrap_or(u64::MAX)
    }

    /// Takes over the ledger's answer. `None` means that there was none.
    pub(super) fn answered(&mut self, grant: Option<Grant>, now_us: u64) {
        self.is_asking = false;
        let Some(grant) = grant else {
            self.ask_at_us = now_us + AGAIN_US;
            self.silent_since_us.get_or_insert(now_us);
            return;
        };
        (self.silent_since_us, self.open_since_us) = (None, None);
        // The bridge ends where the ledger's turns begin.
        self.bridge.left = { self.bridge }.take(now_us + grant.after_us);
        // A ledger on this node answers at once: without a pause, this loop would leave no time for anything else.
        self.ask_at_us = now_us + grant.again_us.max(AGAIN_US_MIN);
        self.satisfied_at_us = (grant.count >= self.asked.0).then_some(now_us + AGAIN_US_MIN);
        self.expected.note_round_trip(now_us.saturating_sub(self.asked.1));
        self.told += grant.count as usize;
        if grant.count > 0 {
            self.turns.push_back(Turns {
                left: grant.count,
                next_us: now_us + grant.after_us,
                interval_us: grant.interval_us,
            });
        }
    }

    /// Takes the turns whose time has come.
    fn take_turns(&mut self, now_us: u64) -> u32 {
        let mut come = 0;
        for turns in self.turns.iter_mut().filter(|turns| turns.next_us <= now_us) {
            come += turns.take(now_us);
            self.last_us = Some(turns.next_us - turns.interval_us);
        }
        self.turns.retain(|turns| turns.left > 0);
        come
    }

    /// The request that is due to the ledger now, if any. `begin` callbacks begin at this moment.
    fn ask(&self, load: TargetLoad, begin: u32, now_us: u64) -> Option<Ask> {
        let given = begin as usize + self.turns.iter().map(|turns| turns.left as usize).sum::<usize>();
        let wanted = load.wanting.saturating_sub(given);
        let held = load.held + given;
        // With fewer on the way, there is room for more at once, here or on another node.
        let is_counted = self.pace.is_some_and(|pace| pace.concurrency.is_some());
        let has_ended = is_counted && held < self.told;
        let is_new = wanted > 0 && self.satisfied_at_us.is_some_and(|at_us| now_us >= at_us);
        let is_due = is_new || now_us >= self.ask_at_us && (wanted > 0 || held > 0 || self.told > 0);
        (!self.is_asking && (is_due || has_ended || self.jobs > self.told_jobs)).then(|| Ask {
            wanted: u32::try_from(wanted).unwrap_or(u32::MAX),
            held: u32::try_from(held).unwrap_or(u32::MAX),
            last_ago_us: self.last_us.map(|last_us| now_us.saturating_sub(last_us)),
        })
    }

    /// When the bridge has its next turn, or begins.
    fn bridge_at_us(&self) -> Option<u64> {
        if self.bridge.left > 0 {
            return Some(self.bridge.next_us);
        }
        let begins_us = self.open_since_us.map(|since_us| since_us + BRIDGE_AFTER_US);
        begins_us.filter(|begins_us| *begins_us >= self.bridge_from_us)
    }

    /// Takes the turns of the bridge whose time has come. Only the ledger knows how many callbacks are on their way, so a flow with
    /// a concurrency has none.
    fn bridge(&mut self, pace: Pace, (led, all): (usize, usize), now_us: u64) -> u32 {
        if self.bridge_at_us().is_none_or(|at_us| now_us < at_us) {
            return 0;
        }
        let may_bridge = pace.concurrency.is_none() && led > 0;
        let rate = if may_bridge { pace.rate } else { None };
        let whole_us = rate.map_or(u64::MAX, Rate::interval_us);
        if self.bridge.left == 0 {
            // The others share the part of the ledger's node, which leads about as many groups as this one.
            let surviving = all.saturating_sub(led).max(led);
            self.bridge.interval_us = whole_us.saturating_mul(surviving as u64) / led.max(1) as u64;
            self.bridge.left = u32::try_from(BRIDGE_US / whole_us).unwrap_or(u32::MAX);
            self.bridge.next_us = (now_us - BRIDGE_AFTER_US).saturating_add(self.bridge.interval_us);
            self.bridge_from_us = now_us + BRIDGE_EVERY_US;
        }
        if rate.is_none() {
            self.bridge.left = 0;
        }
        self.bridge.take(now_us)
    }

    fn is_alone(&self, now_us: u64) -> bool {
        self.silent_since_us
            .is_some_and(|since_us| now_us >= since_us + ALONE_US)
    }
}

/// One callback at this node's part of the rate, for a time without the ledger. All nodes together stay below the whole. A flow without
/// a rate goes on slowly.
fn own_part(pace: Pace, (led, all): (usize, usize), now_us: u64) -> Option<Turns> {
    let interval_us = pace.rate.map_or(TELL_US, Rate::interval_us);
    let times = (all as u64).checked_div(led as u64)?;
    Some(Turns {
        left: 1,
        next_us: now_us + interval_us.saturating_mul(times),
        interval_us,
    })
}
