//! One limited flow on this node: the rate-limit slots that its limiter (in `Ledgers`) has granted, and when to ask for
//! more.

use std::collections::{BTreeMap, VecDeque};

use crate::Metrics;
use crate::flows::child_flows::{LimitedQueue, Stage, demand_on_earlier_limit, share};
use crate::flows::expected::UpcomingRuns;
use crate::flows::slots::{LedGroups, RateSlots, SelfGrants, fallback_slot};
use crate::flows::{Iteration, Ledgers};
use crate::queues::TargetLoad;
use xcron_core::flow::{Ask, Grant, Pace, parts_of, timers_flow_of};
use xcron_core::target::Target;
use xcron_runtime::metrics::Gauge;

/// When to ask again after a request without an answer, in microseconds.
const RETRY_AFTER_US: u64 = 100_000;
/// Shortest time between two requests about a flow, in microseconds.
const REQUEST_GAP_US_MIN: u64 = 1_000;
/// After this time without an answer, a node goes on with its own part of the rate, in microseconds. It is longer than an election, and
/// than the slots that an earlier leader has given.
const UNREACHABLE_AFTER_US: u64 = 3_000_000;

/// A limited flow on this node.
#[derive(Clone, Debug)]
pub(super) struct Flow {
    /// The flow's key in the directory.
    pub(super) name: String,
    /// The gauges of waiting and in-flight runs. A pattern and its flows have none, because labels must be bounded.
    gauges: Option<[Gauge; 2]>,
    /// Only for a flow that has its limits from a pattern.
    pub(super) turn: Option<Turn>,
    /// The flow's limits, or `None` while it is paused.
    pub(super) pace: Option<Pace>,
    /// The slots of each answer, oldest first. Other nodes have those in between.
    granted_slots: VecDeque<RateSlots>,
    self_grants: SelfGrants,
    requests: LimiterRequests,
    pub(super) upcoming_runs: UpcomingRuns,
    /// The number of runs that are due so soon that their slots must be requested now.
    pub(super) runs_due_soon: usize,
    /// The flow's running jobs on this node.
    pub(super) running_jobs: usize,
    /// The time of the latest slot that was taken.
    last_slot_used_us: Option<u64>,
    /// When this limit applies, among the several that a run may be under.
    pub(super) stage: Stage,
    /// For each queue, the runs that have passed this limit and wait for the next (`flows/child_flows.rs`).
    slot_holders_by_queue: BTreeMap<Target, usize>,
    /// For a flow under a pattern: since when its next run has waited for its target's limit, by the wall clock.
    cleared_since_ms: Option<u64>,
    /// Which of the queues under this limit gets the next permit.
    round_robin_index: usize,
}

/// The time for which a flow under a pattern is active (`flows/patterns.rs`).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Turn {
    /// Whether the limiter has responded in this turn, and if so, whether it has granted any slot.
    was_granted: Option<bool>,
    pub(super) do_others_wait: bool,
}

impl Turn {
    fn is_over(self) -> bool {
        self.do_others_wait && self.was_granted.is_some()
    }
}

/// The state of this node's requests to the cluster's limiter for one flow. The default has sent none, and may send one
/// at once.
#[derive(Clone, Debug, Default)]
struct LimiterRequests {
    last: SentRequest,
    is_in_flight: bool,
    /// When to ask for more.
    next_periodic_us: u64,
    /// When to ask for more after an answer that gave all that was asked for. The limiter's own time is for those who
    /// got less.
    new_demand_allowed_at_us: Option<u64>,
    /// The slots that this node held at its last request. If it holds fewer now, other nodes can have them.
    slots_known_to_limiter: usize,
    /// The flow's running jobs on this node at its last request. If there are more now, the limiter must know at once.
    jobs_known_to_limiter: usize,
    /// The time since which requests have failed.
    failing_since_us: Option<u64>,
}

/// The slots that the queues under one limit want and hold.
struct Demand {
    /// The runs that wait for a slot, in all queues together.
    waiting_runs: usize,
    waiting_runs_by_queue: Vec<usize>,
    /// The slots held by requests in flight, running long jobs, and runs that wait for a later limit.
    occupied_slots: usize,
    /// The earliest due time among the queues that want slots, or `u64::MAX` if none does.
    oldest_due_ms: u64,
}

/// A request to the limiter.
#[derive(Clone, Copy, Debug, Default)]
struct SentRequest {
    wanted_slots: u32,
    sent_us: u64,
}

impl LimiterRequests {
    /// Records a request that has failed, and schedules another try.
    fn note_failure(&mut self, now_us: u64) {
        self.is_in_flight = false;
        self.next_periodic_us = now_us + RETRY_AFTER_US;
        self.failing_since_us.get_or_insert(now_us);
    }

    /// Records the limiter's response to the last request, and schedules the next request.
    fn note_grant(&mut self, grant: Grant, now_us: u64) {
        self.is_in_flight = false;
        self.failing_since_us = None;
        // The limiter counts these slots as held by this node, until a later request reports that they are free.
        self.slots_known_to_limiter += grant.count as usize;

        // A limiter on this node responds at once: without a pause, the loop would leave no time for anything else.
        self.next_periodic_us = now_us + grant.again_us.max(REQUEST_GAP_US_MIN);

        // A node that got all it asked for may ask again soon. Others wait for the time that the limiter has set.
        let is_satisfied = grant.count >= self.last.wanted_slots;
        self.new_demand_allowed_at_us = is_satisfied.then_some(now_us + REQUEST_GAP_US_MIN);
    }
}

/// The slots, each of which lets one run pass a limit, that have come due on this node.
#[derive(Clone, Copy)]
struct DueSlots {
    /// Those that the cluster's limiter has granted.
    granted: u32,
    /// Those that this node has granted itself, because the limiter is silent.
    self_granted: u32,
}

impl DueSlots {
    /// Returns how many of the slots to use for `waiting_runs`. Self-granted slots may exceed the flow's rate, so they
    /// are discarded if the limiter's slots are enough.
    fn usable_count(self, waiting_runs: usize) -> u32 {
        let Self { granted, self_granted } = self;
        if waiting_runs > granted as usize {
            granted + self_granted
        } else {
            granted
        }
    }
}

impl Flow {
    /// Creates this node's state for the flow `name`: a set of tasks that share the rate and concurrency limits in
    /// `pace`. A paused flow has no `pace`.
    ///
    /// The node starts without slots (permissions to start one run each). It has to request them from the cluster's
    /// limiter.
    pub(super) fn new(name: &str, pace: Option<Pace>, metrics: Option<&Metrics>) -> Self {
        // A run may have to pass several flows' limits in turn, such as its handler's and then its host's. The name
        // tells which kind of flow this is, and so at which stage its limit applies.
        let stage = Stage::of(name);

        Self {
            name: name.to_owned(),
            pace,
            stage,

            gauges: metrics.map(|metrics| [metrics.flow_waiting.of(name), metrics.flow_in_flight.of(name)]),
            turn: None,

            granted_slots: VecDeque::new(),
            self_grants: SelfGrants::default(),
            last_slot_used_us: None,
            requests: LimiterRequests::default(),

            upcoming_runs: UpcomingRuns::default(),
            runs_due_soon: 0,
            running_jobs: 0,
            slot_holders_by_queue: BTreeMap::new(),
            cleared_since_ms: None,
            round_robin_index: 0,
        }
    }

    pub(super) fn change(&mut self, pace: Option<Pace>) {
        if self.pace == pace {
            return;
        }

        // Slots that were granted at another rate do not fit the new one.
        if self.pace.map(|old| old.rate) != pace.map(|new| new.rate) {
            self.granted_slots = VecDeque::new();
            self.self_grants.end_series();
        }

        self.pace = pace;
        self.requests.next_periodic_us = 0;
    }

    /// Lets as many waiting runs pass this flow's limit as it allows now. `limit_key` identifies this flow, and
    /// `queues` hold the runs that are under its limit.
    ///
    /// Each run that passes uses one slot. The cluster's `limiter` hands out the slots, so that all nodes together keep
    /// to the limit. For example, with 5 slots and three busy queues, they get 2, 2 and 1.
    pub(super) fn apply(
        &mut self,
        limit_key: Target,
        queues: &mut [&mut LimitedQueue],
        limiter: &dyn Ledgers,
        iteration: &mut Iteration<'_>,
    ) {
        self.update_gauges(queues);

        let mut demand = self.collect_demand(limit_key, queues);
        if let Some(turn) = self.turn {
            // Hundreds of these flows may be at their limit, and must not keep asking in vain.
            let concurrency = self.pace.and_then(|pace| pace.concurrency).unwrap_or(u32::MAX) as usize;
            let obtainable = if turn.is_over() {
                0
            } else {
                concurrency.saturating_sub(demand.occupied_slots)
            };
            demand.waiting_runs = demand.waiting_runs.min(obtainable);
        }

        let slot_count = self.take_and_request_slots(limit_key, &demand, limiter, iteration);
        let slots_by_queue = share(slot_count, &demand.waiting_runs_by_queue, &mut self.round_robin_index);
        self.let_runs_pass(limit_key, queues, slots_by_queue);

        if timers_flow_of(parts_of(&self.name).1).is_none() && self.stage == Stage::Own {
            self.rank_by_time_cleared(queues, iteration.now_ms);
        }
    }

    /// Ranks a customer's runs at their target's limit by when they passed their own. By due time, the nodes with one
    /// customer's old backlog would get all of the target's slots, and other customers would wait for its end.
    fn rank_by_time_cleared(&mut self, queues: &mut [&mut LimitedQueue], now_ms: u64) {
        match queues {
            [queue] if queue.runs_at_next_limit > 0 => {
                queue.oldest_due_ms = *self.cleared_since_ms.get_or_insert(now_ms);
            }
            _ => self.cleared_since_ms = None,
        }
    }

    /// Lets runs pass this flow's limit, `limit_key`. Each queue passes as many runs as it has in `slots_by_queue`.
    ///
    /// A run may have to pass several limits in turn, such as its handler's and then its host's. It starts after the
    /// last, and until then holds its slots of the earlier ones.
    fn let_runs_pass(&mut self, limit_key: Target, queues: &mut [&mut LimitedQueue], slots_by_queue: Vec<u32>) {
        let mut slot_holders_by_queue = BTreeMap::new();

        for (queue, new_slots) in queues.iter_mut().zip(slots_by_queue) {
            if queue.is_last_limit(limit_key) {
                queue.may_start = new_slots;
                queue.runs_at_next_limit = 0;
            } else {
                // The runs that passed this limit earlier, and those that pass it now, all wait at the next limit.
                let slot_holders = self.count_slot_holders(queue) + new_slots as usize;
                queue.runs_at_next_limit = slot_holders;
                slot_holders_by_queue.insert(queue.flow, slot_holders);
            }
        }

        self.slot_holders_by_queue = slot_holders_by_queue;
    }

    /// Adds up how many slots the `queues` want and occupy under this flow's limit, `limit_key`. A slot lets one run
    /// pass the limit.
    fn collect_demand(&self, limit_key: Target, queues: &[&mut LimitedQueue]) -> Demand {
        let mut demand = Demand {
            waiting_runs: 0,
            waiting_runs_by_queue: Vec::new(),
            // A long job keeps its slot after its request has ended.
            occupied_slots: self.running_jobs,
            oldest_due_ms: u64::MAX,
        };

        for queue in queues {
            let TargetLoad {
                wanting: waiting_runs,
                held: occupied_slots,
            } = self.load_of_queue(limit_key, queue);

            demand.waiting_runs += waiting_runs;
            demand.waiting_runs_by_queue.push(waiting_runs);
            demand.occupied_slots += occupied_slots;
            if waiting_runs > 0 {
                demand.oldest_due_ms = demand.oldest_due_ms.min(queue.oldest_due_ms);
            }
        }
        demand
    }

    /// Returns how many slots one queue wants and holds under this flow's limit, `limit_key`.
    fn load_of_queue(&self, limit_key: Target, queue: &LimitedQueue) -> TargetLoad {
        // Only the runs that have passed all earlier limits have reached this one.
        let load = TargetLoad {
            wanting: queue.runs_at_next_limit,
            held: queue.load.held,
        };
        if queue.is_last_limit(limit_key) || self.is_paused() {
            return load;
        }

        // Some of those runs have passed this limit too, and hold its slots while they wait for a later one.
        demand_on_earlier_limit(load, self.count_slot_holders(queue), self.pace)
    }

    /// Counts the queue's runs that have passed this limit earlier, and still hold their slots while they wait for a
    /// later limit.
    fn count_slot_holders(&self, queue: &LimitedQueue) -> usize {
        // A pause takes their slots away.
        if self.is_paused() {
            return 0;
        }

        let recorded = self.slot_holders_by_queue.get(&queue.flow).copied().unwrap_or(0);
        // Some of them may have been deleted since.
        recorded.min(queue.runs_at_next_limit)
    }

    fn is_paused(&self) -> bool {
        self.pace.is_none()
    }

    fn update_gauges(&self, queues: &[&mut LimitedQueue]) {
        if let Some([waiting, in_flight]) = &self.gauges {
            waiting.set(queues.iter().map(|queue| queue.load.wanting).sum::<usize>());
            in_flight.set(queues.iter().map(|queue| queue.load.held).sum::<usize>());
        }
    }

    /// Whether a flow under a pattern uses one of its host's places. One that only waits for its jobs does not.
    pub(super) fn takes_place(&self, load: TargetLoad) -> bool {
        self.is_busy(load) || self.running_jobs == 0
    }

    fn is_busy(&self, load: TargetLoad) -> bool {
        let has_cleared_runs = self.slot_holders_by_queue.values().any(|cleared| *cleared > 0);
        load.held > 0 || has_cleared_runs || !self.granted_slots.is_empty() || self.requests.is_in_flight
    }

    /// Whether a flow under a pattern can be dropped from memory, because it holds nothing and asks for nothing.
    pub(super) fn may_end_turn(&self, load: TargetLoad) -> bool {
        let has_concurrency = self.pace.is_some_and(|pace| pace.concurrency.is_some());
        let owes_report = has_concurrency && self.requests.slots_known_to_limiter > 0;
        let wants_slots = load.wanting > 0 && !self.turn.is_some_and(Turn::is_over);
        !self.is_busy(load) && self.running_jobs == 0 && !owes_report && !wants_slots
    }

    /// When the flow may ask again, if it has got no slot in its turn.
    pub(super) fn refused_until_us(&self) -> Option<u64> {
        (self.turn?.was_granted == Some(false)).then_some(self.requests.next_periodic_us)
    }

    /// The queue's runs that may start count as in flight from now on, and no longer as cleared.
    pub(super) fn note_permits(&mut self, queue: &LimitedQueue) {
        self.cleared_since_ms = None;
        if let Some(cleared) = self.slot_holders_by_queue.get_mut(&queue.flow) {
            *cleared = cleared.saturating_sub(queue.may_start as usize);
        }
    }

    /// Returns how many runs may pass the flow's limit now, and asks the cluster's `limiter` for more slots if needed.
    /// A slot is a permission for one run to pass at a given time.
    fn take_and_request_slots(
        &mut self,
        flow_key: Target,
        demand: &Demand,
        limiter: &dyn Ledgers,
        iteration: &mut Iteration<'_>,
    ) -> u32 {
        let Some(pace) = self.pace else {
            // The flow is paused.
            return 0;
        };
        let now_us = iteration.now_us;

        // While the limiter's response is late, as during an election, this node grants itself a few slots.
        let due_slots = DueSlots {
            granted: self.take_granted_slots(demand.waiting_runs, now_us),
            self_granted: self.self_grants.take_due_slots(pace, iteration.groups, now_us),
        };

        if let Some(request) = self.next_request(demand, due_slots.granted, now_us) {
            self.note_request_sent(request, demand.occupied_slots + due_slots.granted as usize, now_us);
            // The due time lets the limiter favour the node whose runs have waited longest.
            let response = limiter.ask(flow_key, request, pace, demand.oldest_due_ms);
            iteration.deliver_response_later(flow_key, response);
        } else if self.is_limiter_unreachable(now_us) && demand.waiting_runs > 0 {
            // The outage has outlasted an election. Keep the flow going at this node's share of the rate.
            self.schedule_slot_during_long_outage(pace, iteration.groups, now_us);
        }

        iteration.run_again_by(self.next_wake_up_us(demand.waiting_runs, demand.occupied_slots, now_us));
        due_slots.usable_count(demand.waiting_runs)
    }

    /// Takes the slots from the limiter whose time has come, unless they are being saved for runs that are due soon.
    /// Returns their number.
    fn take_granted_slots(&mut self, waiting_runs: usize, now_us: u64) -> u32 {
        let taken = if self.saves_slots_for_upcoming_runs(waiting_runs) {
            0
        } else {
            self.take_due_slots(now_us)
        };
        // The runs that get these slots no longer need any requested in advance.
        self.upcoming_runs.note_begun(taken as usize);
        taken
    }

    /// Whether the flow's slots were requested in advance, and must wait for their runs to come due.
    fn saves_slots_for_upcoming_runs(&self, waiting_runs: usize) -> bool {
        self.runs_due_soon > 0 && waiting_runs == 0
    }

    fn note_request_sent(&mut self, request: Ask, occupied_slots: usize, now_us: u64) {
        self.requests.is_in_flight = true;
        self.requests.last = SentRequest {
            wanted_slots: request.wanted,
            sent_us: now_us,
        };
        self.requests.new_demand_allowed_at_us = None;
        self.self_grants.note_request_sent(now_us);
        self.requests.slots_known_to_limiter = occupied_slots;
        self.requests.jobs_known_to_limiter = self.running_jobs;
    }

    /// Schedules one slot at a time at this node's share of the rate, during an outage that is longer than an election.
    /// Adds none while a long job is running, because jobs would pile up beyond the concurrency limit.
    fn schedule_slot_during_long_outage(&mut self, pace: Pace, groups: LedGroups, now_us: u64) {
        if self.granted_slots.is_empty() && self.running_jobs == 0 {
            self.self_grants.end_series();
            self.granted_slots.extend(fallback_slot(pace, groups, now_us));
        }
    }

    /// Returns when the flow next needs attention even if nothing else happens, or `u64::MAX` for never.
    fn next_wake_up_us(&self, waiting_runs: usize, occupied_slots: usize, now_us: u64) -> u64 {
        let slot_us = self.next_slot_time_us(waiting_runs);
        let request_us = self.next_request_time_us(waiting_runs, occupied_slots, now_us);
        slot_us.into_iter().chain(request_us).min().unwrap_or(u64::MAX)
    }

    /// When the next slot (a permission to start one run) comes due, whether the limiter or this node grants it.
    fn next_slot_time_us(&self, waiting_runs: usize) -> Option<u64> {
        let granted_us = if self.saves_slots_for_upcoming_runs(waiting_runs) {
            None
        } else {
            self.granted_slots.front().map(|slots| slots.next_us)
        };
        granted_us.into_iter().chain(self.self_grants.next_slot_us()).min()
    }

    /// When this node may next have a reason to send the limiter a request.
    fn next_request_time_us(&self, waiting_runs: usize, occupied_slots: usize, now_us: u64) -> Option<u64> {
        let for_upcoming_runs = self.upcoming_runs.next_us();
        let for_new_demand = self.requests.new_demand_allowed_at_us.filter(|at_us| *at_us > now_us);
        let needs_renewal = !self.requests.is_in_flight && self.needs_periodic_requests(waiting_runs, occupied_slots);
        let for_renewal = needs_renewal.then_some(self.requests.next_periodic_us);

        [for_upcoming_runs, for_new_demand, for_renewal]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether this node wants slots, holds some, or has yet to tell the limiter that it has freed its last ones.
    fn needs_periodic_requests(&self, wanted_slots: usize, held_slots: usize) -> bool {
        wanted_slots > 0 || held_slots > 0 || self.requests.slots_known_to_limiter > 0
    }

    /// Applies the limiter's response to a request for slots (permissions to start one run each). `None` means that the
    /// request has failed.
    pub(super) fn apply_limiter_response(&mut self, grant: Option<Grant>, now_us: u64) {
        let Some(grant) = grant else {
            self.requests.note_failure(now_us);
            self.note_response_in_turn(false);
            return;
        };

        // The round trip decides how far ahead of their due time upcoming runs request their slots.
        let round_trip_us = now_us.saturating_sub(self.requests.last.sent_us);
        self.upcoming_runs.note_round_trip(round_trip_us);

        self.requests.note_grant(grant, now_us);
        self.note_response_in_turn(grant.count > 0);
        self.add_granted_slots(grant, now_us);
    }

    fn note_response_in_turn(&mut self, is_granted: bool) {
        if let Some(turn) = &mut self.turn
            && self.requests.last.wanted_slots > 0
        {
            *turn.was_granted.get_or_insert(false) |= is_granted;
        }
    }

    /// Stores the evenly spaced slots of a `grant` that has arrived at `now_us`. They take over from any slots that
    /// this node has granted itself while it waited.
    fn add_granted_slots(&mut self, grant: Grant, now_us: u64) {
        let first_slot_us = now_us + grant.after_us;
        self.self_grants.hand_over_to_limiter(first_slot_us);

        if grant.count > 0 {
            self.granted_slots.push_back(RateSlots {
                left: grant.count,
                next_us: first_slot_us,
                interval_us: grant.interval_us,
            });
        }
    }

    /// Takes the slots whose time has come.
    fn take_due_slots(&mut self, now_us: u64) -> u32 {
        let mut taken = 0;
        for slots in self.granted_slots.iter_mut().filter(|slots| slots.next_us <= now_us) {
            taken += slots.take(now_us);
            self.last_slot_used_us = Some(slots.next_us - slots.interval_us);
        }

        self.granted_slots.retain(|slots| slots.left > 0);
        taken
    }

    /// Returns the request to send to the limiter now, if any. It says how many more slots (permissions to start one
    /// run each) this node wants, and how many it holds. `slots_due_now` counts the granted slots that the caller is
    /// about to give to waiting runs.
    ///
    /// For example, 10 runs wait, 2 are in flight, and the node has 3 unused slots. It wants 7 more, and holds 5.
    fn next_request(&self, demand: &Demand, slots_due_now: u32, now_us: u64) -> Option<Ask> {
        if self.requests.is_in_flight {
            return None;
        }

        let unused_slots = slots_due_now as usize + self.count_future_slots();
        // Take the maximum and not the sum: a run that was counted as due soon may also be waiting by now.
        let runs_needing_slots = demand.waiting_runs.max(self.runs_due_soon);
        let wanted = runs_needing_slots.saturating_sub(unused_slots);
        let held = demand.occupied_slots + unused_slots;
        if !self.has_reason_to_ask(wanted, held, now_us) {
            return None;
        }

        let time_since_last_slot_us = self.last_slot_used_us.map(|used_us| now_us.saturating_sub(used_us));
        Some(Ask {
            wanted: u32::try_from(wanted).unwrap_or(u32::MAX),
            held: u32::try_from(held).unwrap_or(u32::MAX),
            last_ago_us: time_since_last_slot_us,
        })
    }

    /// Counts the slots that the limiter has granted, and that this node has not taken yet.
    fn count_future_slots(&self) -> usize {
        self.granted_slots.iter().map(|slots| slots.left as usize).sum()
    }

    /// Whether to contact the limiter now, given that this node wants `wanted` more slots and holds `held`.
    fn has_reason_to_ask(&self, wanted: usize, held: usize, now_us: u64) -> bool {
        // Under a concurrency limit, a finished callback makes room for another at once, here or on another node.
        let limits_concurrency = self.pace.is_some_and(|pace| pace.concurrency.is_some());
        let has_freed_slots = limits_concurrency && held < self.requests.slots_known_to_limiter;

        // Running jobs that were taken over from another leader occupy slots that the limiter has not granted to this
        // node. The limiter must hear of them at once.
        let has_new_jobs = self.running_jobs > self.requests.jobs_known_to_limiter;

        // Only a node whose last request was granted in full may ask for more before its next periodic request.
        let may_ask_early = self
            .requests
            .new_demand_allowed_at_us
            .is_some_and(|at_us| now_us >= at_us);
        let is_periodic_request_due =
            self.needs_periodic_requests(wanted, held) && now_us >= self.requests.next_periodic_us;

        has_freed_slots || has_new_jobs || (wanted > 0 && may_ask_early) || is_periodic_request_due
    }

    fn is_limiter_unreachable(&self, now_us: u64) -> bool {
        self.requests
            .failing_since_us
            .is_some_and(|since_us| now_us >= since_us + UNREACHABLE_AFTER_US)
    }
}
