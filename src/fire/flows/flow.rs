//! One limited flow on this node: the rate-limit slots that its limiter (in `Ledgers`) has granted, and when to ask for
//! more.

use std::collections::{BTreeMap, VecDeque};

use crate::Metrics;
use crate::flows::expected::UpcomingRuns;
use crate::flows::followers::{LimitedQueue, Stage, demand_on_earlier_limit, share};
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
/// node then grants itself a part of the rate, to bridge the election. In microseconds.
const SELF_GRANT_AFTER_US: u64 = 100_000;
/// The limiter may only be slow. So a node grants itself at most the slots that the rate gives in this time, and does
/// so at most once per [`SELF_GRANT_EVERY_US`]: 4% extra for each node that gets no response. In microseconds.
const SELF_GRANT_SPAN_US: u64 = 400_000;
const SELF_GRANT_EVERY_US: u64 = 10_000_000;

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
    granted_slots: VecDeque<RateSlots>,
    /// When to ask for more.
    next_request_us: u64,
    /// When to ask for more after an answer that gave all that was asked for. The limiter's own time is for those who
    /// got less.
    new_demand_allowed_at_us: Option<u64>,
    last_request: SentRequest,
    pub(super) upcoming_runs: UpcomingRuns,
    /// The number of runs that are due so soon that their slots must be requested now.
    pub(super) runs_due_soon: usize,
    /// The slots that this node held at its last request to the limiter. If it holds fewer now, other nodes can have
    /// them.
    slots_known_to_limiter: usize,
    /// The flow's running jobs on this node. If they exceed `jobs_known_to_limiter`, the number at the last request,
    /// the limiter must know at once.
    pub(super) running_jobs: usize,
    jobs_known_to_limiter: usize,
    has_request_in_flight: bool,
    /// The time since which requests to the limiter have failed.
    requests_failing_since_us: Option<u64>,
    /// When the oldest request without an answer was asked.
    oldest_unanswered_request_us: Option<u64>,
    /// Slots that this node takes without the limiter, and when it may do so again.
    self_granted_slots: RateSlots,
    may_self_grant_from_us: u64,
    /// The time of the latest slot that was taken.
    last_slot_used_us: Option<u64>,
    /// When this limit applies, among the several that a run may be under.
    pub(super) stage: Stage,
    /// For each queue, the runs that have passed this limit and wait for the next (`flows/followers.rs`).
    waiting_for_later_limit: BTreeMap<Target, usize>,
    /// Which of the queues under this limit gets the next permit.
    round_robin_index: usize,
}

/// The slots that the queues under one limit want and hold.
struct Demand {
    total: TargetLoad,
    wanted_by_queue: Vec<usize>,
    /// The earliest due time among the queues that want slots, or `u64::MAX` if none does.
    oldest_due_ms: u64,
}

/// A request to the limiter.
#[derive(Clone, Copy, Debug, Default)]
struct SentRequest {
    wanted_slots: u32,
    sent_us: u64,
}

/// Callbacks that may begin at fixed times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RateSlots {
    left: u32,
    next_us: u64,
    interval_us: u64,
}

impl RateSlots {
    /// Returns a short series of start times for runs, which this node uses while the cluster's rate limiter is silent.
    ///
    /// The limiter's node has presumably died, so the other nodes divide `rate` by the Raft groups that they lead. This
    /// one leads `led_groups`, at least one, of `all_groups`. For example, at 100 runs a second on three nodes, each of
    /// the two survivors starts a run every 20 ms.
    fn self_granted(rate: Rate, led_groups: usize, all_groups: usize, now_us: u64) -> Self {
        // Assume that the dead node led about as many groups as this one.
        let surviving_groups = all_groups.saturating_sub(led_groups).max(led_groups);
        let node_interval_us = rate.interval_us().saturating_mul(surviving_groups as u64) / led_groups as u64;

        // If the limiter is in fact alive, it still grants the whole rate to others, and these slots come on top. So
        // take only as many as the rate allows in a short time.
        let slot_count = SELF_GRANT_SPAN_US / rate.interval_us();

        // Backdate the series, to make up for the time already spent waiting for the limiter.
        let waiting_since_us = now_us - SELF_GRANT_AFTER_US;
        Self {
            left: u32::try_from(slot_count).unwrap_or(u32::MAX),
            next_us: waiting_since_us.saturating_add(node_interval_us),
            interval_us: node_interval_us,
        }
    }

    /// Counts the slots whose time is `at_us` or earlier.
    fn count_due_by(&self, at_us: u64) -> u32 {
        let Some(late_us) = at_us.checked_sub(self.next_us) else {
            return 0;
        };

        // With an interval of zero, all slots are due at once.
        let due = late_us
            .checked_div(self.interval_us)
            .map_or(u64::MAX, |passed| passed + 1);
        u32::try_from(due).unwrap_or(u32::MAX).min(self.left)
    }

    /// Takes the slots whose time has come, and returns their number.
    fn take(&mut self, now_us: u64) -> u32 {
        let taken = self.count_due_by(now_us);
        self.left -= taken;
        self.next_us += u64::from(taken) * self.interval_us;
        taken
    }

    fn discard_after(&mut self, at_us: u64) {
        self.left = self.count_due_by(at_us);
    }
}

impl Flow {
    /// Creates this node's state for a flow: a set of tasks that share the limits in `pace`, which is `None` while the
    /// flow is paused. The node has no slots (permissions to start one run each) yet, and may ask the cluster's limiter
    /// for some at once.
    pub(super) fn new(name: &str, pace: Option<Pace>, metrics: &Metrics) -> Self {
        Self {
            name: name.to_owned(),
            waiting: metrics.flow_waiting.of(name),
            in_flight: metrics.flow_in_flight.of(name),
            pace,
            granted_slots: VecDeque::new(),
            next_request_us: 0,
            new_demand_allowed_at_us: None,
            last_request: SentRequest::default(),
            upcoming_runs: UpcomingRuns::default(),
            runs_due_soon: 0,
            slots_known_to_limiter: 0,
            running_jobs: 0,
            jobs_known_to_limiter: 0,
            has_request_in_flight: false,
            requests_failing_since_us: None,
            oldest_unanswered_request_us: None,
            self_granted_slots: RateSlots::default(),
            may_self_grant_from_us: 0,
            last_slot_used_us: None,
            stage: Stage::of(name),
            waiting_for_later_limit: BTreeMap::new(),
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
            self.self_granted_slots = RateSlots::default();
        }

        self.pace = pace;
        self.next_request_us = 0;
    }

    /// Applies this flow's limit, `limit_key`, to the `queues` that are under it. Takes the slots that are available
    /// now, each of which lets one run pass, and divides them among the queues round robin.
    ///
    /// A run may have to pass several limits in turn, such as its handler's and then its host's. It starts after the
    /// last. `pass` is the current iteration of the caller's loop over all limits.
    pub(super) fn apply(
        &mut self,
        limit_key: Target,
        queues: &mut [&mut LimitedQueue],
        limiter: &dyn Ledgers,
        pass: &mut Pass<'_>,
    ) {
        self.update_gauges(queues);

        let demand = self.collect_demand(limit_key, queues);
        let available_slots = self.take_and_request_slots(limit_key, &demand, limiter, pass);
        let slots_by_queue = share(available_slots, &demand.wanted_by_queue, &mut self.round_robin_index);

        for (queue, slots) in queues.iter_mut().zip(slots_by_queue) {
            if queue.is_last_limit(limit_key) {
                // These runs may start.
                queue.permits = slots;
            } else {
                // These runs are ready for the queue's next limit, and keep their slots while they wait for it.
                queue.ready += slots as usize;
                let queue_key = queue.flow;
                self.waiting_for_later_limit.insert(queue_key, queue.ready);
            }
        }
    }

    /// Adds up how many slots the queues want and hold under the limit `limit_key`. A slot lets one run pass the limit.
    ///
    /// A run passes several limits in turn, and keeps its slots while it waits for a later one. On entry, `queue.ready`
    /// counts the runs that have passed all earlier limits. On return, it counts those that have also passed this one.
    fn collect_demand(&mut self, limit_key: Target, queues: &mut [&mut LimitedQueue]) -> Demand {
        let is_paused = self.pace.is_none();
        let slot_holders_by_queue = std::mem::take(&mut self.waiting_for_later_limit);
        let mut demand = Demand {
            total: TargetLoad { wanting: 0, held: 0 },
            wanted_by_queue: Vec::new(),
            oldest_due_ms: u64::MAX,
        };

        for queue in queues {
            let arriving_runs = queue.ready;
            let mut load = TargetLoad {
                wanting: arriving_runs,
                ..queue.load
            };

            // After its last limit, a run starts at once. A pause takes the slots of waiting runs away.
            let may_hold_slots = !queue.is_last_limit(limit_key) && !is_paused;
            if may_hold_slots {
                // Some of the runs that got a slot earlier may have been deleted since.
                let slot_holders = slot_holders_by_queue
                    .get(&queue.flow)
                    .map_or(0, |runs| arriving_runs.min(*runs));
                load = demand_on_earlier_limit(load, slot_holders, self.pace);
                queue.ready = slot_holders;
            } else {
                queue.ready = 0;
            }

            demand.total.wanting += load.wanting;
            demand.total.held += load.held;
            demand.wanted_by_queue.push(load.wanting);
            if load.wanting > 0 {
                demand.oldest_due_ms = demand.oldest_due_ms.min(queue.oldest_due_ms);
            }
        }
        demand
    }

    fn update_gauges(&self, queues: &[&mut LimitedQueue]) {
        self.waiting
            .set(queues.iter().map(|queue| queue.load.wanting).sum::<usize>());
        self.in_flight
            .set(queues.iter().map(|queue| queue.load.held).sum::<usize>());
    }

    /// The runs that have got the queue's `permits` count as in flight from now on, and no longer as cleared.
    pub(super) fn note_permits(&mut self, queue: &LimitedQueue) {
        if let Some(cleared) = self.waiting_for_later_limit.get_mut(&queue.flow) {
            *cleared = cleared.saturating_sub(queue.permits as usize);
        }
    }

    /// Returns how many of the flow's runs may start now, and asks the cluster's `limiter` for more slots if needed. A
    /// slot is a permission to start one run at a given time.
    ///
    /// Adds the request, and the time at which the flow next needs attention, to the caller's loop state in `pass`.
    fn take_and_request_slots(
        &mut self,
        flow_key: Target,
        demand: &Demand,
        limiter: &dyn Ledgers,
        pass: &mut Pass<'_>,
    ) -> u32 {
        let Some(pace) = self.pace else {
            // The flow is paused.
            return 0;
        };
        let now_us = pass.now_us;
        let waiting_runs = demand.total.wanting;
        // A long job keeps its slot after its request has ended.
        let occupied_slots = demand.total.held + self.running_jobs;

        let granted = if self.saves_slots_for_upcoming_runs(waiting_runs) {
            0
        } else {
            self.take_due_slots(now_us)
        };
        self.upcoming_runs.note_begun(granted as usize);

        // While the limiter is silent, this node grants itself slots, in proportion to the Raft groups that it leads.
        let (led_groups, all_groups) = pass.led;
        let self_granted = self.take_self_granted_slots(pace, led_groups, all_groups, now_us);

        if let Some(request) = self.next_request(waiting_runs, occupied_slots, granted, now_us) {
            self.note_request_sent(request, occupied_slots + granted as usize, now_us);
            // The due time lets the limiter favour the node whose runs have waited longest.
            let response = limiter.ask_by_age(flow_key, request, pace, demand.oldest_due_ms);
            pass.asking.push(Box::pin(async move { (flow_key, response.await) }));
        } else if self.is_limiter_unreachable(now_us) && waiting_runs > 0 {
            self.schedule_slot_during_long_outage(pace, led_groups, all_groups, now_us);
        }

        let wake_up_us = self.next_wake_up_us(waiting_runs, occupied_slots, now_us);
        pass.next_us = pass.next_us.min(wake_up_us);

        // Self-granted slots may exceed the rate, so use them only if the limiter's slots are not enough.
        if waiting_runs > granted as usize {
            granted + self_granted
        } else {
            granted
        }
    }

    /// Whether the flow's slots were requested in advance, and must wait for their runs to come due.
    fn saves_slots_for_upcoming_runs(&self, waiting_runs: usize) -> bool {
        self.runs_due_soon > 0 && waiting_runs == 0
    }

    fn note_request_sent(&mut self, request: Ask, occupied_slots: usize, now_us: u64) {
        self.has_request_in_flight = true;
        self.last_request = SentRequest {
            wanted_slots: request.wanted,
            sent_us: now_us,
        };
        self.new_demand_allowed_at_us = None;
        self.oldest_unanswered_request_us.get_or_insert(now_us);
        self.slots_known_to_limiter = occupied_slots;
        self.jobs_known_to_limiter = self.running_jobs;
    }

    /// Schedules one slot at a time at this node's share of the rate, during an outage that is longer than an election.
    /// Adds none while a long job is running, because jobs would pile up beyond the concurrency limit.
    fn schedule_slot_during_long_outage(&mut self, pace: Pace, led_groups: usize, all_groups: usize, now_us: u64) {
        if self.granted_slots.is_empty() && self.running_jobs == 0 {
            self.self_granted_slots.left = 0;
            self.granted_slots
                .extend(fallback_slot(pace, led_groups, all_groups, now_us));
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
        granted_us.into_iter().chain(self.next_self_granted_slot_us()).min()
    }

    /// When this node may next have a reason to send the limiter a request.
    fn next_request_time_us(&self, waiting_runs: usize, occupied_slots: usize, now_us: u64) -> Option<u64> {
        let for_upcoming_runs = self.upcoming_runs.next_us();
        let for_new_demand = self.new_demand_allowed_at_us.filter(|at_us| *at_us > now_us);
        let needs_renewal = !self.has_request_in_flight && self.needs_periodic_requests(waiting_runs, occupied_slots);
        let for_renewal = needs_renewal.then_some(self.next_request_us);

        [for_upcoming_runs, for_new_demand, for_renewal]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether this node wants slots, holds some, or has yet to tell the limiter that it has freed its last ones.
    fn needs_periodic_requests(&self, wanted_slots: usize, held_slots: usize) -> bool {
        wanted_slots > 0 || held_slots > 0 || self.slots_known_to_limiter > 0
    }

    /// Applies the limiter's response to a request for slots (permissions to start one run each). `None` means that the
    /// request has failed.
    pub(super) fn apply_limiter_response(&mut self, grant: Option<Grant>, now_us: u64) {
        self.has_request_in_flight = false;
        let Some(grant) = grant else {
            self.next_request_us = now_us + RETRY_AFTER_US;
            self.requests_failing_since_us.get_or_insert(now_us);
            return;
        };
        self.requests_failing_since_us = None;
        self.oldest_unanswered_request_us = None;

        // Of the slots that this node gave itself while waiting, keep only those before the first granted slot.
        let first_slot_us = now_us + grant.after_us;
        self.self_granted_slots.discard_after(first_slot_us);

        self.schedule_next_request(grant, now_us);
        // The round trip decides how far ahead of their due time upcoming runs request their slots.
        let round_trip_us = now_us.saturating_sub(self.last_request.sent_us);
        self.upcoming_runs.note_round_trip(round_trip_us);

        // The limiter counts these slots as held by this node, until a later request reports that they are free.
        self.slots_known_to_limiter += grant.count as usize;
        if grant.count > 0 {
            self.granted_slots.push_back(RateSlots {
                left: grant.count,
                next_us: first_slot_us,
                interval_us: grant.interval_us,
            });
        }
    }

    fn schedule_next_request(&mut self, grant: Grant, now_us: u64) {
        // A limiter on this node responds at once: without a pause, the loop would leave no time for anything else.
        self.next_request_us = now_us + grant.again_us.max(REQUEST_GAP_US_MIN);

        // A node that got all it asked for may ask again soon. Others wait for the time that the limiter has set.
        let is_satisfied = grant.count >= self.last_request.wanted_slots;
        self.new_demand_allowed_at_us = is_satisfied.then_some(now_us + REQUEST_GAP_US_MIN);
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

    /// Returns the request to send to the limiter now, if any. A request says how many more slots (permissions to start
    /// one run each) this node wants, and how many it holds.
    ///
    /// `occupied_slots` counts callbacks in flight and running long jobs. Another `starting` runs begin at this moment.
    fn next_request(&self, waiting_runs: usize, occupied_slots: usize, starting: u32, now_us: u64) -> Option<Ask> {
        if self.has_request_in_flight {
            return None;
        }

        let unused: usize = self.granted_slots.iter().map(|slots| slots.left as usize).sum();
        let granted = starting as usize + unused;
        let wanted = waiting_runs.max(self.runs_due_soon).saturating_sub(granted);
        let held = occupied_slots + granted;
        if !self.has_reason_to_ask(wanted, held, now_us) {
            return None;
        }

        Some(Ask {
            wanted: u32::try_from(wanted).unwrap_or(u32::MAX),
            held: u32::try_from(held).unwrap_or(u32::MAX),
            last_ago_us: self.last_slot_used_us.map(|used_us| now_us.saturating_sub(used_us)),
        })
    }

    /// Whether to contact the limiter now, given that this node wants `wanted` more slots and holds `held`.
    fn has_reason_to_ask(&self, wanted: usize, held: usize, now_us: u64) -> bool {
        // Under a concurrency limit, a finished callback makes room for another at once, here or on another node.
        let limits_concurrency = self.pace.is_some_and(|pace| pace.concurrency.is_some());
        let has_freed_slots = limits_concurrency && held < self.slots_known_to_limiter;

        // Running jobs that were taken over from another leader occupy slots that the limiter has not granted here.
        let has_new_jobs = self.running_jobs > self.jobs_known_to_limiter;

        // Only a node whose last request was granted in full may ask for more before its next periodic request.
        let may_ask_early = self.new_demand_allowed_at_us.is_some_and(|at_us| now_us >= at_us);
        let is_periodic_request_due = self.needs_periodic_requests(wanted, held) && now_us >= self.next_request_us;

        has_freed_slots || has_new_jobs || (wanted > 0 && may_ask_early) || is_periodic_request_due
    }

    /// When the next self-granted slot is due, or when this node may begin to grant itself slots.
    fn next_self_granted_slot_us(&self) -> Option<u64> {
        if self.self_granted_slots.left > 0 {
            return Some(self.self_granted_slots.next_us);
        }
        let begins_us = self
            .oldest_unanswered_request_us
            .map(|since_us| since_us + SELF_GRANT_AFTER_US);
        begins_us.filter(|begins_us| *begins_us >= self.may_self_grant_from_us)
    }

    /// Returns how many runs may start now without the consent of the cluster's limiter. When the limiter's response is
    /// late, as during an election, this node grants itself a short series of evenly spaced start times (slots), at
    /// most once per [`SELF_GRANT_EVERY_US`].
    fn take_self_granted_slots(&mut self, pace: Pace, led_groups: usize, all_groups: usize, now_us: u64) -> u32 {
        if self.next_self_granted_slot_us().is_none_or(|at_us| now_us < at_us) {
            return 0;
        }

        let starts_series = self.self_granted_slots.left == 0;
        if starts_series {
            // Start the cooldown even if no slots are granted below, or the caller would try again without pause.
            self.may_self_grant_from_us = now_us + SELF_GRANT_EVERY_US;
        }

        let Some(rate) = rate_for_self_grants(pace, led_groups) else {
            self.self_granted_slots.left = 0;
            return 0;
        };
        if starts_series {
            self.self_granted_slots = RateSlots::self_granted(rate, led_groups, all_groups, now_us);
        }
        self.self_granted_slots.take(now_us)
    }

    fn is_limiter_unreachable(&self, now_us: u64) -> bool {
        self.requests_failing_since_us
            .is_some_and(|since_us| now_us >= since_us + UNREACHABLE_AFTER_US)
    }
}

/// Returns the rate of which this node may take a share without the limiter, or `None` if it may take nothing.
///
/// Its share follows from the Raft groups that it leads, so it must lead one. A concurrency limit cannot be shared this
/// way, because only the limiter knows how many callbacks are in flight.
fn rate_for_self_grants(pace: Pace, led_groups: usize) -> Option<Rate> {
    if pace.concurrency.is_none() && led_groups > 0 {
        pace.rate
    } else {
        None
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
