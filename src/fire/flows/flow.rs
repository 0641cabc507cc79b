//! One limited flow on this node: the rate-limit slots that its limiter (in `Ledgers`) has granted, and when to ask for
//! more.

use std::collections::{BTreeMap, VecDeque};

use crate::Metrics;
use crate::flows::expected::ExpectedFires;
use crate::flows::followers::{LimitedQueue, Stage, share, uncleared_load};
use crate::flows::{Ledgers, Pass};
use crate::queues::TargetLoad;
use xcron_core::flow::{Ask, Grant, Pace, Rate, TELL_US};
use xcron_core::target::Target;
use xcron_runtime::metrics::Gauge;

/// When to ask again after a request without an answer, in microseconds.
const RETRY_AFTER_US: u64 = 100_000;
/// Shortest time between two requests about a flow, in microseconds.
const REQUEST_GAP_US_MIN: u64 = 1_000;
/// After this time without an answer, a node goes on with its own part of the rate, in microseconds. It is longer than an election, and
/// than the slots that an earlier leader has given.
const UNREACHABLE_AFTER_US: u64 = 3_000_000;
/// A request that is open for this long may mean that the limiter's node has died, and its last slots are over. The
/// node then bridges the election with a part of the rate, in microseconds.
const BRIDGE_AFTER_US: u64 = 100_000;
/// The limiter may only be slow. So a bridge has at most the slots that the rate gives in this time, and there is at
/// most one bridge per [`BRIDGE_EVERY_US`]: 4% extra for each node that gets no response. In microseconds.
const BRIDGE_US: u64 = 400_000;
const BRIDGE_EVERY_US: u64 = 10_000_000;

/// A limited flow on this node.
#[derive(Clone, Debug)]
pub(super) struct Flow {
    /// The flow's key in the directory.
    pub(super) name: String,
    waiting: Gauge,
    in_flight: Gauge,
    /// The flow's limits, or `None` while it is paused.
    pub(super) pace: Option<Pace>,
    /// The slots of each answer, oldest first. Other nodes have those in between.
    slots: VecDeque<RateSlots>,
    /// When to ask for more.
    ask_at_us: u64,
    /// When to ask for more after an answer that gave all that was asked for. The limiter's own time is for those who
    /// got less.
    may_ask_early_at_us: Option<u64>,
    /// The number of slots in the latest request, and its time.
    asked: (u32, u64),
    pub(super) expected: ExpectedFires,
    /// How many of the expected fires it should ask for now.
    pub(super) ahead: usize,
    /// The slots that this node held at its last request to the limiter. If it holds fewer now, other nodes can have
    /// them.
    reported_slots: usize,
    /// The flow's running jobs on this node. If they exceed `reported_jobs`, the number at the last request, the
    /// limiter must know at once.
    pub(super) jobs: usize,
    reported_jobs: usize,
    is_asking: bool,
    /// The time since which requests to the limiter have failed.
    silent_since_us: Option<u64>,
    /// When the oldest request without an answer was asked.
    unanswered_since_us: Option<u64>,
    /// Slots that this node takes without the limiter, and when it may do so again.
    bridge: RateSlots,
    next_bridge_from_us: u64,
    /// The time of the latest slot that was taken.
    last_us: Option<u64>,
    pub(super) stage: Stage,
    /// For each queue, the runs that have passed this limit and wait for the next (`flows/followers.rs`).
    cleared: BTreeMap<Target, usize>,
    /// Which of the queues under this limit gets the next permit.
    next_sharer: usize,
}

/// Callbacks that may begin at fixed times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RateSlots {
    left: u32,
    next_us: u64,
    interval_us: u64,
}

impl RateSlots {
    /// Takes the slots whose time has come, and returns their number.
    fn take(&mut self, now_us: u64) -> u32 {
        let Some(late_us) = now_us.checked_sub(self.next_us) else {
            return 0;
        };

        // With an interval of zero, all slots are due at once.
        let due = late_us
            .checked_div(self.interval_us)
            .map_or(u64::MAX, |passed| passed + 1);
        let taken = u32::try_from(due).unwrap_or(u32::MAX).min(self.left);

        self.left -= taken;
        self.next_us += u64::from(taken) * self.interval_us;
        taken
    }
}

impl Flow {
    /// Creates a flow that holds no slots yet, and may ask its limiter at once. A `pace` of `None` means that it is
    /// paused.
    pub(super) fn new(name: &str, pace: Option<Pace>, metrics: &Metrics) -> Self {
        Self {
            name: name.to_owned(),
            waiting: metrics.flow_waiting.of(name),
            in_flight: metrics.flow_in_flight.of(name),
            pace,
            slots: VecDeque::new(),
            ask_at_us: 0,
            may_ask_early_at_us: None,
            asked: (0, 0),
            expected: ExpectedFires::default(),
            ahead: 0,
            reported_slots: 0,
            jobs: 0,
            reported_jobs: 0,
            is_asking: false,
            silent_since_us: None,
            unanswered_since_us: None,
            bridge: RateSlots::default(),
            next_bridge_from_us: 0,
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

        // Slots that were granted at another rate do not fit the new one.
        if self.pace.map(|old| old.rate) != pace.map(|new| new.rate) {
            self.slots = VecDeque::new();
            self.bridge = RateSlots::default();
        }

        self.pace = pace;
        self.ask_at_us = 0;
    }

    /// Applies this flow's limits to the `queues` that share them, and lowers each queue's `ready` to the runs that pass.
    ///
    /// A queue may be under several limits in turn, such as its handler's and then its host's, and `target` identifies
    /// this one. A run that has passed it and waits for a later one is *cleared*, and keeps its slot meanwhile.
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

        // Add up the queues' demand. Runs that have already cleared this limit, and wait for a later one, need no slot.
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
            let has_later_limit = queue.limits.last() != Some(&target);
            if has_later_limit && self.pace.is_some() {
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

        // Divide the available slots. Only a queue's last limit lets its runs start.
        let available_slots = self.advance(target, total, oldest_due_ms, ledgers, pass);
        let shares = share(available_slots, &wanted, &mut self.next_sharer);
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

    /// Takes the slots whose time has come, and asks the limiter for more. Returns how many callbacks may begin.
    ///
    /// A slot is the permission to start one run. The limiter, which may be on another node, grants them for the whole
    /// cluster.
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

        // A slot that was asked for in advance waits for its fire.
        let is_early = self.ahead > 0 && load.wanting == 0;
        let starting = if is_early { 0 } else { self.take_due_slots(now_us) };
        self.expected.note_begun(starting as usize);
        // While the limiter's response is late, this node bridges the gap with a few slots of its own.
        let (led_groups, all_groups) = pass.led;
        let bridged = self.take_bridge_slots(pace, led_groups, all_groups, now_us);

        let wanting = load.wanting.max(self.ahead);
        if let Some(ask) = self.next_request(TargetLoad { wanting, ..load }, starting, now_us) {
            self.is_asking = true;
            self.asked = (ask.wanted, now_us);
            self.may_ask_early_at_us = None;
            self.unanswered_since_us.get_or_insert(now_us);
            self.reported_slots = load.held + starting as usize;
            self.reported_jobs = self.jobs;

            let response = ledgers.ask_by_age(target, ask, pace, oldest_due_ms);
            pass.asking.push(Box::pin(async move { (target, response.await) }));
        } else if self.is_limiter_unreachable(now_us) && load.wanting > 0 && self.slots.is_empty() && self.jobs == 0 {
            // The limiter has been silent for longer than an election, so continue at this node's share of the rate.
            self.bridge.left = 0;
            self.slots.extend(fallback_slot(pace, led_groups, all_groups, now_us));
        }

        pass.next_us = pass.next_us.min(self.next_pass_us(load, is_early, now_us));
        if load.wanting > starting as usize {
            starting + bridged
        } else {
            starting
        }
    }

    /// Returns when the flow must next be advanced even if nothing else happens, or `u64::MAX` for never. `is_early`
    /// means that its slots were requested for runs that are not due yet, so the times of those slots do not count.
    fn next_pass_us(&self, load: TargetLoad, is_early: bool, now_us: u64) -> u64 {
        let next_slot_us = if is_early {
            None
        } else {
            self.slots.front().map(|slots| slots.next_us)
        };
        let must_ask = !self.is_asking && (load.wanting > 0 || load.held > 0 || self.reported_slots > 0);

        let times = [
            next_slot_us,
            self.expected.next_us(),
            self.may_ask_early_at_us.filter(|at_us| *at_us > now_us),
            self.bridge_at_us(),
            must_ask.then_some(self.ask_at_us),
        ];
        times.into_iter().flatten().min().unwrap_or(u64::MAX)
    }

    /// Applies the limiter's response to a request for slots. `None` means that the limiter did not respond.
    pub(super) fn answered(&mut self, grant: Option<Grant>, now_us: u64) {
        self.is_asking = false;
        let Some(grant) = grant else {
            self.ask_at_us = now_us + RETRY_AFTER_US;
            self.silent_since_us.get_or_insert(now_us);
            return;
        };
        self.silent_since_us = None;
        self.unanswered_since_us = None;

        // Of the slots that this node gave itself while waiting, keep only those before the first granted slot.
        let first_slot_us = now_us + grant.after_us;
        let mut bridge = self.bridge;
        self.bridge.left = bridge.take(first_slot_us);

        // A limiter on this node responds at once: without a pause, the loop would leave no time for anything else.
        self.ask_at_us = now_us + grant.again_us.max(REQUEST_GAP_US_MIN);

        let (asked_count, asked_at_us) = self.asked;
        // A node that got all it asked for may ask again soon. Others wait for the time that the limiter has set.
        let is_satisfied = grant.count >= asked_count;
        self.may_ask_early_at_us = is_satisfied.then_some(now_us + REQUEST_GAP_US_MIN);
        self.expected.note_round_trip(now_us.saturating_sub(asked_at_us));

        self.reported_slots += grant.count as usize;
        if grant.count > 0 {
            self.slots.push_back(RateSlots {
                left: grant.count,
                next_us: first_slot_us,
                interval_us: grant.interval_us,
            });
        }
    }

    /// Takes the slots whose time has come.
    fn take_due_slots(&mut self, now_us: u64) -> u32 {
        let mut taken = 0;
        for slots in self.slots.iter_mut().filter(|slots| slots.next_us <= now_us) {
            taken += slots.take(now_us);
            self.last_us = Some(slots.next_us - slots.interval_us);
        }

        self.slots.retain(|slots| slots.left > 0);
        taken
    }

    /// Returns the request to send to the limiter now, if any. `starting` callbacks begin at this moment.
    fn next_request(&self, load: TargetLoad, starting: u32, now_us: u64) -> Option<Ask> {
        if self.is_asking {
            return None;
        }

        let unused: usize = self.slots.iter().map(|slots| slots.left as usize).sum();
        let granted = starting as usize + unused;
        let wanted = load.wanting.saturating_sub(granted);
        let held = load.held + granted;

        // Under a concurrency limit, a finished callback makes room for another at once, here or on another node.
        let limits_concurrency = self.pace.is_some_and(|pace| pace.concurrency.is_some());
        let has_freed_slots = limits_concurrency && held < self.reported_slots;
        let has_new_jobs = self.jobs > self.reported_jobs;
        let has_new_demand = wanted > 0 && self.may_ask_early_at_us.is_some_and(|at_us| now_us >= at_us);
        let is_active = wanted > 0 || held > 0 || self.reported_slots > 0;
        let is_renewal_due = is_active && now_us >= self.ask_at_us;
        if !(has_freed_slots || has_new_jobs || has_new_demand || is_renewal_due) {
            return None;
        }

        Some(Ask {
            wanted: u32::try_from(wanted).unwrap_or(u32::MAX),
            held: u32::try_from(held).unwrap_or(u32::MAX),
            last_ago_us: self.last_us.map(|last_us| now_us.saturating_sub(last_us)),
        })
    }

    /// When the bridge has its next slot, or begins.
    fn bridge_at_us(&self) -> Option<u64> {
        if self.bridge.left > 0 {
            return Some(self.bridge.next_us);
        }
        let begins_us = self.unanswered_since_us.map(|since_us| since_us + BRIDGE_AFTER_US);
        begins_us.filter(|begins_us| *begins_us >= self.next_bridge_from_us)
    }

    /// Takes the due slots of the bridge: a few slots that this node gives itself while the limiter's group may be
    /// electing a leader. Only the limiter knows how many callbacks are in flight, so a concurrency limit allows none.
    fn take_bridge_slots(&mut self, pace: Pace, led_groups: usize, all_groups: usize, now_us: u64) -> u32 {
        if self.bridge_at_us().is_none_or(|at_us| now_us < at_us) {
            return 0;
        }

        let may_bridge = pace.concurrency.is_none() && led_groups > 0;
        let rate = if may_bridge { pace.rate } else { None };
        // Without a rate, the endless interval gives a bridge of no slots.
        let flow_interval_us = rate.map_or(u64::MAX, Rate::interval_us);

        if self.bridge.left == 0 {
            // Start a bridge. The surviving nodes share the whole rate, and the limiter's node is assumed to have led
            // about as many groups as this one.
            let surviving_groups = all_groups.saturating_sub(led_groups).max(led_groups);
            let interval_us = flow_interval_us.saturating_mul(surviving_groups as u64) / led_groups.max(1) as u64;
            self.bridge = RateSlots {
                left: u32::try_from(BRIDGE_US / flow_interval_us).unwrap_or(u32::MAX),
                next_us: (now_us - BRIDGE_AFTER_US).saturating_add(interval_us),
                interval_us,
            };
            self.next_bridge_from_us = now_us + BRIDGE_EVERY_US;
        }

        if rate.is_none() {
            self.bridge.left = 0;
        }
        self.bridge.take(now_us)
    }

    fn is_limiter_unreachable(&self, now_us: u64) -> bool {
        self.silent_since_us
            .is_some_and(|since_us| now_us >= since_us + UNREACHABLE_AFTER_US)
    }
}

/// Returns one slot at this node's share of the rate, for use while the limiter is unreachable. All nodes together stay
/// within the rate. A flow without a rate continues slowly.
fn fallback_slot(pace: Pace, led_groups: usize, all_groups: usize, now_us: u64) -> Option<RateSlots> {
    let interval_us = pace.rate.map_or(TELL_US, Rate::interval_us);
    let nodes = (all_groups as u64).checked_div(led_groups as u64)?;
    Some(RateSlots {
        left: 1,
        next_us: now_us + interval_us.saturating_mul(nodes),
        interval_us,
    })
}
