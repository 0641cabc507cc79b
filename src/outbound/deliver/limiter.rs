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
const TIMEOUT: u64 = 1_000;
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
        let share = time.as_micros() * u128::from(TIMEOUT) / self.timeout.as_micros().max(1);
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
    admitted_since_pause: u64,
    /// The shortest response time on a new connection since this limiter was last idle.
    quickest_new: Duration,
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
            if std::mem::take(&mut self.has_queued) {
                // Start the new burst with low limits. This node may have had the target to itself at the end of the
                // last burst, but must now share it with the other nodes again.
                (self.capacity, self.ramp) = (self.capacity.min(CAPACITY_FIRST), RAMP_MIN);
            }
            if now >= self.last_finished_at + FORGET_AFTER {
                self.capacity = self.capacity.max(CAPACITY_FIRST);
            }
            self.slow_samples = 0;
            (self.admitted_since_pause, self.quickest_new) = (0, Duration::MAX);
            self.next_probe = self.next_probe.max(now + PROBE_INTERVAL);
            self.begin_round(now);
        }
        if demand.precedence != Precedence::Exempt {
            self.in_flight += 1;
            self.admitted_since_pause += 1;
            self.load += demand.load;
            self.round.peak = self.round.peak.max(self.load);
        }
        Ticket {
            demand,
            admitted_at: now,
            load: self.load,
            finished: self.finished,
            is_baseline: self.admitted_since_pause <= 2,
            position: None,
        }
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
        (now >= self.next_probe && self.has_capacity(demand, 0)).then(|| {
            self.next_probe = Duration::MAX;
            self.connected + 1
        })
    }

    /// Ends a probe for a free worker, and raises the slow-start limit to reflect the connections that the server
    /// accepted at once. `position` comes from [`Self::begin_probe`], or is `None` if the server did not close the
    /// probe.
    pub(super) fn finish_probe(&mut self, position: Option<u64>, now: Duration) {
        self.takes_at_once(position.unwrap_or(0).saturating_sub(self.finished));
        self.next_probe = now + PROBE_INTERVAL;
    }

    pub(super) fn finish(&mut self, ticket: Ticket, outcome: Outcome, now: Duration) {
        let (demand, took) = (ticket.demand, now.saturating_sub(ticket.admitted_at));
        self.finished += u64::from(ticket.position.is_some());
        if demand.precedence == Precedence::Exempt {
            return;
        }
        self.last_finished_at = now;
        self.in_flight -= 1;
        self.load -= demand.load;
        let time = demand.share_of_timeout(took);
        match outcome {
            Outcome::Response { is_new_connection } => {
                self.round.answered += demand.load;
                if ticket.is_baseline {
                    self.baseline = time;
                }
                if is_new_connection {
                    self.adjust_ramp(ticket, took);
                }
            }
            Outcome::Timeout => self.round.timed_out += demand.load,
            Outcome::Dropped => return self.lower_ramp(),
            Outcome::Unknown => return,
        }
        if self.has_queued && time > TIMEOUT / 2 && Some(self.finished) <= ticket.position {
            // This request took over half its timeout and no later one overtook it, so the target's queue is too long.
            // Halve the load now, because the regular adjustment would come too late.
            self.capacity = self.capacity.min(ticket.load / 2).max(demand.load);
        }
        if 4 * ticket.load > 3 * self.round.peak {
            self.round.quickest = Some(self.round.quickest.map_or(time, |quickest| quickest.min(time)));
            self.round.samples += 1;
        }
        if self.round.answered + self.round.timed_out >= self.round.peak {
            self.adjust_capacity(demand, now);
            self.begin_round(now);
        }
    }

    fn adjust_ramp(&mut self, ticket: Ticket, took: Duration) {
        self.quickest_new = self.quickest_new.min(took);
        if took > 4 * self.quickest_new + PROBE_INTERVAL {
            self.lower_ramp();
        }
        // Estimate the server's parallelism. A fast request ran alongside all that were in flight at its start; a
        // slower one at least alongside those that it overtook.
        let is_prompt = took <= PROMPT_MAX.min(self.quickest_new * 3 / 2);
        let gone = if is_prompt { ticket.finished } else { self.finished };
        self.takes_at_once(ticket.position.unwrap_or(0).saturating_sub(gone));
    }

    /// Lowers the slow-start limit on requests in flight by one. A single lost packet thus costs little, while the many
    /// drops of a full listen queue remove the whole excess.
    fn lower_ramp(&mut self) {
        self.ramp = (self.ramp - 1).max(RAMP_MIN);
    }

    fn adjust_capacity(&mut self, demand: Demand, now: Duration) {
        let Round {
            began,
            peak,
            answered,
            timed_out,
            quickest: Some(quickest),
            samples,
        } = self.round
        else {
            return;
        };
        let length = demand.share_of_timeout(now.saturating_sub(began)).max(1);
        let finished_within = |time: u64| (answered * time / length).min(8 * peak);
        let (last_peak, last_quickest) = std::mem::replace(&mut self.last_round, (peak, quickest));
        let is_unrelieved = 3 * peak <= 2 * last_peak && quickest.abs_diff(last_quickest) <= quickest / 16;
        if timed_out == 0 && length > TIMEOUT / 3 && (is_unrelieved || quickest <= length / 8) {
            // Lowering the load did not speed up the responses, or some were fast at full load. So the delay comes from
            // a slow handler rather than a queue, and becomes the new baseline.
            (self.baseline, self.has_queued) = (length, false);
        }

        let looks_queued = answered > 0 && quickest > (self.baseline * 9 / 8).max(length / 8).max(TIMEOUT / 16);
        self.slow_samples = if looks_queued { self.slow_samples + samples } else { 0 };
        self.has_queued |= self.slow_samples >= QUEUE_EVIDENCE;

        self.baseline = self.baseline.min(quickest.max(length));
        let next = if self.has_queued && quickest > TIMEOUT / 3 {
            self.capacity.min(peak / 2).min(finished_within(TIMEOUT / 2))
        } else if 8 * timed_out > peak {
            // Many requests timed out, but perhaps not from overload, so do not cut the capacity below its initial
            // value. The flow's circuit breaker deals with a target that is down.
            self.capacity.min(CAPACITY_FIRST.max(answered / 2))
        } else if 2 * peak < self.capacity {
            self.capacity
        } else if self.has_queued {
            finished_within(TIMEOUT / 4).max(self.capacity.min(peak) * 17 / 16)
        } else if peak >= 8 * demand.load && length <= (quickest * 5 / 4).min(TIMEOUT / 8) {
            // The target served all requests of this round quickly and in parallel. Raise the capacity to what it can
            // finish in 80% of the timeout, even without any further worker.
            finished_within(TIMEOUT * 4 / 5)
        } else {
            finished_within(TIMEOUT / 3).max(peak * 3 / 2)
        };
        self.capacity = next.max(demand.load);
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
