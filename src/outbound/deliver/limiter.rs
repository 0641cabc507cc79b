//! The adaptive limit on requests in flight to one target (doc/design/delivery.md#connections-to-receivers). Pure; all times are monotonic.
//!
//! A request is admitted, then connected, then finished. Admission needs room under two bounds:
//!
//! - `capacity` keeps requests from timing out in the target's queue. Response times and timeouts adjust it after each round.
//! - `ramp` is twice the requests that the target was seen to take at once. It protects a small server before any round has ended.
//!
//! For example, nginx takes every connection, so the ramp soon stops mattering. If the workers behind it finish 16 requests a second,
//! the capacity goes from 32 to 40, which they finish in a quarter of a 10 s timeout.

use std::time::Duration;

/// The initial and lowest slow-start limit (`ramp`) on requests in flight. Fits the shortest listen queue in common
/// use, which holds five connections.
const RAMP_MIN: u64 = 4;
/// The weight with which a request counts against the target's capacity, given a 10 s timeout and one sending node. See
/// [`Demand::new`].
const UNIT: u64 = 1_024;
const CAPACITY_FIRST: u64 = 32 * UNIT;
/// Number of priority requests that may exceed the capacity, so that a hanging flow does not block the target's other
/// flows.
const RESERVE: u64 = 2;
/// A request's whole timeout, in the unit that the limiter uses for response times. They are counted in thousandths of
/// the timeout, so that tasks with different timeouts can be compared.
const WHOLE_TIMEOUT: u64 = 1_000;
/// Longest exchange that can count as served without queueing. A slower one probably waited behind other senders, even
/// if it is the fastest that this node has seen.
const PROMPT_MAX: Duration = Duration::from_secs(1);
/// How many slow responses in a row it takes to infer a queue. Fewer may just be slow requests, such as an export.
const QUEUE_EVIDENCE: u64 = 3;
/// After this long without a request, a capacity that was cut returns to its initial value.
const FORGET_AFTER: Duration = Duration::from_secs(10);
/// The pause before each probe, an empty connection that tests whether the target has a free worker.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(20);

/// A request's rank in the queue for its target, from the lowest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Precedence {
    #[default]
    Normal,
    /// The request is queued ahead of `Normal` ones, so that it does not wait behind another flow's burst.
    Priority,
    /// The request is already limited in another way, for example by its flow's explicit `concurrency`. It neither
    /// waits for the target's adaptive limit nor counts towards it.
    Exempt,
}

/// The weight and priority of one request under its target's adaptive concurrency limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Demand {
    timeout: Duration,
    load: u64,
    pub(super) precedence: Precedence,
}

impl Demand {
    pub(super) const ORDINARY: Self = Self {
        timeout: Duration::from_secs(10),
        load: UNIT,
        precedence: Precedence::Normal,
    };

    /// Computes a request's weight (`load`) under the target's concurrency limit. A timeout above 10 s tolerates a
    /// longer queue, so it lowers the weight. The weight is multiplied by the number of sending `nodes`, so that a
    /// whole cluster starts no more requests at first than a single node would.
    pub(super) fn new(timeout: Duration, nodes: usize, precedence: Precedence) -> Self {
        Self {
            timeout,
            load: (UNIT * nodes.max(1) as u64 * 10).div_ceil(timeout.as_secs().max(10)),
            precedence,
        }
    }

    fn share_of_timeout(self, time: Duration) -> u64 {
        let share = time.as_micros() * u128::from(WHOLE_TIMEOUT) / self.timeout.as_micros().max(1);
        u32::try_from(share).unwrap_or(u32::MAX).into()
    }
}

/// An admitted request, with the limiter's counters at its admission.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    demand: Demand,
    pub(super) admitted_at: Duration,
    load: u64,
    finished: u64,
    /// Whether this is one of the first two requests after an idle period, which cannot queue behind this node's other
    /// requests.
    pub(super) is_baseline: bool,
    /// The request's position among all that got a connection, from 1.
    position: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Response {
        is_new_connection: bool,
    },
    Timeout,
    /// The connection attempt got no reply, because a packet was lost or the listen queue was full.
    Dropped,
    /// Any other end, which says nothing about the target's load.
    Unknown,
}

/// Measurements for one adjustment of the capacity. A round ends when as much load has finished as was in flight at its
/// peak.
#[derive(Debug, Default)]
struct Round {
    began: Duration,
    peak: u64,
    answered: u64,
    timed_out: u64,
    /// The shortest response time among requests sent near the round's peak load. The minimum reveals queueing: a queue
    /// delays every request, whereas an uneven handler delays only some.
    quickest: Option<u64>,
    /// The number of response times from which `quickest` was taken.
    samples: u64,
}

#[derive(Debug, Default)]
pub(super) struct Limiter {
    ramp: u64,
    in_flight: u64,
    capacity: u64,
    load: u64,
    round: Round,
    /// The target's response time when requests do not queue there, in thousandths of the timeout.
    baseline: u64,
    /// Whether requests have queued at the target since this limiter was last idle. If so, `capacity` follows the
    /// target's throughput.
    has_queued: bool,
    /// The samples of the latest rounds, as long as each of them looked like a queue.
    slow_samples: u64,
    last_finished_at: Duration,
    /// The previous round's peak load and shortest response time.
    last_round: (u64, u64),
    /// How many requests have ever got a connection, and how many of those have finished.
    connected: u64,
    finished: u64,
    admitted_since_idle: u64,
    /// The shortest response time on a new connection since this limiter was last idle.
    quickest_on_new_connection: Duration,
    next_probe: Duration,
}

impl Limiter {
    pub(super) fn new() -> Self {
        Self {
            ramp: RAMP_MIN,
            capacity: CAPACITY_FIRST,
            ..Self::default()
        }
    }

    /// Returns two in-flight limits for requests like `demand`: the current one, and the one that applies after
    /// ramp-up.
    pub(super) fn limits(&self, demand: Demand) -> [usize; 2] {
        let most = self.capacity.div_ceil(demand.load);
        [most.min(self.ramp), most].map(|limit| usize::try_from(limit).unwrap_or(usize::MAX))
    }

    /// Returns whether the request may start while leaving capacity for `others` similar requests.
    pub(super) fn has_room(&self, demand: Demand, others: u64) -> bool {
        demand.precedence == Precedence::Exempt
            || self.in_flight + others < self.ramp && self.has_capacity(demand, others)
    }

    fn has_capacity(&self, demand: Demand, others: u64) -> bool {
        let reserve = RESERVE * u64::from(demand.precedence == Precedence::Priority);
        self.load + others * demand.load < self.capacity + reserve * demand.load
    }

    /// Counts a request as in flight. The caller must have checked [`Self::has_room`], and must pass the ticket to
    /// [`Self::finish`].
    pub(super) fn admit(&mut self, demand: Demand, now: Duration) -> Ticket {
        if self.in_flight == 0 {
            self.begin_burst(now);
        }

        if demand.precedence != Precedence::Exempt {
            self.in_flight += 1;
            self.admitted_since_idle += 1;
            self.load += demand.load;
            self.round.peak = self.round.peak.max(self.load);
        }

        Ticket {
            demand,
            admitted_at: now,
            load: self.load,
            finished: self.finished,
            is_baseline: self.admitted_since_idle <= 2,
            position: None,
        }
    }

    /// Resets the measurements for the first request after an idle period.
    fn begin_burst(&mut self, now: Duration) {
        if self.has_queued {
            // Start the new burst with low limits. This node may have had the target to itself at the end of the last
            // burst, but must now share it with the other nodes again.
            self.has_queued = false;
            self.capacity = self.capacity.min(CAPACITY_FIRST);
            self.ramp = RAMP_MIN;
        }
        if now >= self.last_finished_at + FORGET_AFTER {
            self.capacity = self.capacity.max(CAPACITY_FIRST);
        }

        self.slow_samples = 0;
        self.admitted_since_idle = 0;
        self.quickest_on_new_connection = Duration::MAX;
        self.next_probe = self.next_probe.max(now + PROBE_INTERVAL);
        self.begin_round(now);
    }

    /// Records that a request has a connection. Only a TLS handshake raises the slow-start limit, because the kernel
    /// completes a TCP handshake before the server accepts the connection.
    pub(super) fn connect(&mut self, ticket: &mut Ticket, has_tls: bool) {
        self.connected += 1;
        ticket.position = Some(self.connected);
        if has_tls {
            self.takes_at_once(self.awaiting_response());
        }
    }

    pub(super) fn awaiting_response(&self) -> u64 {
        self.connected - self.finished
    }

    pub(super) fn takes_at_once(&mut self, requests: u64) {
        self.ramp = self.ramp.max(2 * requests);
    }

    /// Starts a probe if one is due and only the slow-start limit holds a request back. Returns the probe's position in
    /// the sequence of connections.
    ///
    /// A probe is an empty connection, which a server closes as soon as a worker accepts it. Without TLS, this is the
    /// only way to detect free workers before the first response.
    pub(super) fn begin_probe(&mut self, demand: Demand, now: Duration) -> Option<u64> {
        if now < self.next_probe || !self.has_capacity(demand, 0) {
            return None;
        }

        self.next_probe = Duration::MAX;
        Some(self.connected + 1)
    }

    /// Ends a probe for a free worker, and raises the slow-start limit to reflect the connections that the server
    /// accepted at once. `position` comes from [`Self::begin_probe`], or is `None` if the server did not close the
    /// probe.
    pub(super) fn finish_probe(&mut self, position: Option<u64>, now: Duration) {
        self.takes_at_once(position.unwrap_or(0).saturating_sub(self.finished));
        self.next_probe = now + PROBE_INTERVAL;
    }

    /// Stops counting a request as in flight, and adjusts the limits according to its outcome and response time.
    ///
    /// The capacity is adjusted once per round, which ends when as much load has finished as was in flight at its peak.
    pub(super) fn finish(&mut self, ticket: Ticket, outcome: Outcome, now: Duration) {
        let demand = ticket.demand;
        // Only a request that got a connection has a position.
        if ticket.position.is_some() {
            self.finished += 1;
        }
        if demand.precedence == Precedence::Exempt {
            return;
        }

        self.last_finished_at = now;
        self.in_flight -= 1;
        self.load -= demand.load;

        let took = now.saturating_sub(ticket.admitted_at);
        let response_time = demand.share_of_timeout(took);
        match outcome {
            Outcome::Response { is_new_connection } => {
                self.round.answered += demand.load;
                if ticket.is_baseline {
                    self.baseline = response_time;
                }
                if is_new_connection {
                    self.adjust_ramp(ticket, took);
                }
            }
            Outcome::Timeout => self.round.timed_out += demand.load,
            Outcome::Dropped => return self.lower_ramp(),
            Outcome::Unknown => return,
        }

        let is_in_order = ticket.position.is_some_and(|position| self.finished <= position);
        if self.has_queued && response_time > WHOLE_TIMEOUT / 2 && is_in_order {
            // This request took over half its timeout and no later one overtook it, so the target's queue is too long.
            // Halve the load now, because the regular adjustment would come too late.
            self.capacity = self.capacity.min(ticket.load / 2).max(demand.load);
        }

        let was_sent_near_peak = 4 * ticket.load > 3 * self.round.peak;
        if was_sent_near_peak {
            let quickest = self.round.quickest.unwrap_or(response_time);
            self.round.quickest = Some(quickest.min(response_time));
            self.round.samples += 1;
        }

        let is_round_over = self.round.answered + self.round.timed_out >= self.round.peak;
        if is_round_over {
            self.adjust_capacity(demand, now);
            self.begin_round(now);
        }
    }

    /// Adjusts the slow-start limit (`ramp`) after a response on a new connection. A response far slower than the
    /// quickest lowers it, and evidence that the server handles several requests at once raises it.
    fn adjust_ramp(&mut self, ticket: Ticket, took: Duration) {
        self.quickest_on_new_connection = self.quickest_on_new_connection.min(took);
        if took > 4 * self.quickest_on_new_connection + PROBE_INTERVAL {
            self.lower_ramp();
        }
        // Estimate the server's parallelism. A fast request ran alongside all that were in flight at its start; a
        // slower one at least alongside those that it overtook.
        let is_prompt = took <= PROMPT_MAX.min(self.quickest_on_new_connection * 3 / 2);
        let finished_before = if is_prompt { ticket.finished } else { self.finished };
        let served_at_once = ticket.position.unwrap_or(0).saturating_sub(finished_before);
        self.takes_at_once(served_at_once);
    }

    /// Lowers the slow-start limit on requests in flight by one. A single lost packet thus costs little, while the many
    /// drops of a full listen queue remove the whole excess.
    fn lower_ramp(&mut self) {
        self.ramp = (self.ramp - 1).max(RAMP_MIN);
    }

    /// Sets the capacity from the measurements of the round that has just ended.
    fn adjust_capacity(&mut self, demand: Demand, now: Duration) {
        let Some(quickest) = self.round.quickest else { return };
        let round_time = demand.share_of_timeout(now.saturating_sub(self.round.began)).max(1);

        self.detect_queue(quickest, round_time);
        self.capacity = self.next_capacity(demand, quickest, round_time).max(demand.load);
    }

    /// Decides whether a round's delays come from a queue at the target or from a slow handler. `quickest` is the
    /// round's shortest response time. Both times are in thousandths of the timeout.
    fn detect_queue(&mut self, quickest: u64, round_time: u64) {
        let round = &self.round;
        let (last_peak, last_quickest) = self.last_round;
        self.last_round = (round.peak, quickest);

        // If lowering the load did not speed up the responses, or some were fast at full load, the delay comes from a
        // slow handler. It becomes the new baseline.
        let load_has_dropped = 3 * round.peak <= 2 * last_peak;
        let is_as_slow_with_less_load = load_has_dropped && quickest.abs_diff(last_quickest) <= quickest / 16;
        let had_fast_response = quickest <= round_time / 8;
        let is_slow_round = round.timed_out == 0 && round_time > WHOLE_TIMEOUT / 3;
        if is_slow_round && (is_as_slow_with_less_load || had_fast_response) {
            self.baseline = round_time;
            self.has_queued = false;
        }

        // A queue delays every request, so even the quickest is noticeably slower than the baseline.
        let queue_threshold = (self.baseline * 9 / 8).max(round_time / 8).max(WHOLE_TIMEOUT / 16);
        if round.answered > 0 && quickest > queue_threshold {
            self.slow_samples += round.samples;
        } else {
            self.slow_samples = 0;
        }
        self.has_queued |= self.slow_samples >= QUEUE_EVIDENCE;

        self.baseline = self.baseline.min(quickest.max(round_time));
    }

    /// Chooses the capacity for the next round, so that requests finish well within their timeout.
    ///
    /// The capacity is the load that may be in flight. `quickest` is the last round's shortest response time, and
    /// `round_time` its duration, both in thousandths of the timeout.
    fn next_capacity(&self, demand: Demand, quickest: u64, round_time: u64) -> u64 {
        let peak = self.round.peak;
        let answered = self.round.answered;
        // The load that the target would finish in `time` at this round's throughput, with growth limited to eightfold.
        let finished_within = |time: u64| (answered * time / round_time).min(8 * peak);

        // The target's queue is dangerously long, so at least halve the load.
        if self.has_queued && quickest > WHOLE_TIMEOUT / 3 {
            return self.capacity.min(peak / 2).min(finished_within(WHOLE_TIMEOUT / 2));
        }

        // Many requests timed out, but perhaps not from overload, so do not cut the capacity below its initial value.
        // The flow's circuit breaker deals with a target that is down.
        if 8 * self.round.timed_out > peak {
            return self.capacity.min(CAPACITY_FIRST.max(answered / 2));
        }

        // A round that used less than half of the capacity has not tested it.
        if 2 * peak < self.capacity {
            return self.capacity;
        }

        // The queue is tolerable. Follow the target's throughput, and keep growing slightly.
        if self.has_queued {
            return finished_within(WHOLE_TIMEOUT / 4).max(self.capacity.min(peak) * 17 / 16);
        }

        // If the target served all requests quickly and in parallel, allow what it can finish in 80% of the timeout,
        // even without any further worker. Otherwise grow more carefully.
        let was_parallel = peak >= 8 * demand.load && round_time <= (quickest * 5 / 4).min(WHOLE_TIMEOUT / 8);
        if was_parallel {
            finished_within(WHOLE_TIMEOUT * 4 / 5)
        } else {
            finished_within(WHOLE_TIMEOUT / 3).max(peak * 3 / 2)
        }
    }

    fn begin_round(&mut self, now: Duration) {
        self.round = Round {
            began: now,
            peak: self.load,
            ..Round::default()
        };
    }
}

#[cfg(test)]
mod tests;
