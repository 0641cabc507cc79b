//! The adaptive limit on requests in flight to one target (doc/design/delivery.md#connections-to-receivers). Pure; all times are monotonic.
//!
//! A request is admitted, then connected, then finished. Admission needs room under two bounds:
//!
//! - `load_limit` bounds the *load*, the summed weight of the requests in flight, so that none times out in the
//!   target's queue. Response times and timeouts adjust it after each round.
//! - `slow_start_limit`, the design's *ramp*, is twice the requests that the target was seen to take at once. This
//!   protects a small server before any round has ended.
//!
//! For example, nginx takes every connection, so slow start soon stops mattering. If the workers behind it finish 16
//! requests a second, the load limit goes from 32 requests to 40, which they finish in a quarter of a 10 s timeout.
//!
//! *Timeout* here means the one that a task or the node states, and otherwise 10 s. The default of five minutes is for
//! slow handlers, and is no reason to build a queue of minutes.
//!
//! Each path may exceed both bounds up to an equal share of them, so that requests which hang on one path block no
//! other.

use std::time::Duration;

use crate::deliver::limiter::paths::Paths;
use crate::deliver::limiter::round::{Round, RoundSummary};

mod paths;
mod round;

/// The initial and lowest slow-start limit on requests in flight. Fits the shortest listen queue in common
/// use, which holds five connections.
const SLOW_START_MIN: u64 = 4;
/// The weight with which a request counts against the target's load limit, given a 10 s timeout and one sending node.
/// See [`RequestClass::new`].
const UNIT: u64 = 1_024;
const INITIAL_LOAD_LIMIT: u64 = 32 * UNIT;
/// Number of priority requests that may exceed the load limit, so that a hanging flow does not block the target's other
/// flows.
const RESERVE: u64 = 2;
/// A request's whole timeout, in the unit that the limiter uses for response times. They are counted in thousandths of
/// the timeout, so that tasks with different timeouts can be compared.
const WHOLE_TIMEOUT: u64 = 1_000;
const FOUR_FIFTHS_OF_TIMEOUT: u64 = WHOLE_TIMEOUT * 4 / 5;
const HALF_OF_TIMEOUT: u64 = WHOLE_TIMEOUT / 2;
const THIRD_OF_TIMEOUT: u64 = WHOLE_TIMEOUT / 3;
const QUARTER_OF_TIMEOUT: u64 = WHOLE_TIMEOUT / 4;
/// Longest exchange that can count as served without queueing. A slower one probably waited behind other senders, even
/// if it is the fastest that this node has seen.
const PROMPT_MAX: Duration = Duration::from_secs(1);
/// How many slow responses in a row it takes to infer a queue. Fewer may just be slow requests, such as an export.
const QUEUE_SAMPLES_MIN: u64 = 3;
/// How many requests at the start of a burst are assumed to meet no queue at the target.
const BURST_START_REQUESTS: u64 = 2;
/// After this long without a request, a load limit that was cut returns to its initial value.
const LOAD_LIMIT_RECOVERY_TIME: Duration = Duration::from_secs(10);
/// About the most requests that a node sends in a second. Further connections would only wait for its CPU.
const NODE_REQUESTS_PER_SECOND: u64 = 10_000;
/// The pause before each trial connection, which is empty and tests whether the target has a free worker.
pub(super) const TRIAL_INTERVAL: Duration = Duration::from_millis(20);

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
pub(super) struct RequestClass {
    pub(super) timeout: Duration,
    weight: u64,
    pub(super) precedence: Precedence,
    /// The hash of the URL's path.
    pub(super) path: u64,
}

impl RequestClass {
    pub(super) const ORDINARY: Self = Self {
        timeout: Duration::from_secs(10),
        weight: UNIT,
        precedence: Precedence::Normal,
        path: 0,
    };

    /// Computes a request's weight under the target's concurrency limit. A timeout above 10 s tolerates a
    /// longer queue, so it lowers the weight. The weight is multiplied by the number of sending `nodes`, so that a
    /// whole cluster starts no more requests at first than a single node would.
    pub(super) fn new(timeout: Duration, nodes: usize, precedence: Precedence) -> Self {
        Self {
            timeout,
            weight: (UNIT * nodes.max(1) as u64 * 10).div_ceil(timeout.as_secs().max(10)),
            precedence,
            path: 0,
        }
    }

    pub(super) fn on_path(self, path: u64) -> Self {
        Self { path, ..self }
    }

    fn permille_of_timeout(self, time: Duration) -> u64 {
        let share = time.as_micros() * u128::from(WHOLE_TIMEOUT) / self.timeout.as_micros().max(1);
        u32::try_from(share).unwrap_or(u32::MAX).into()
    }
}

/// How many requests of one class may be in flight to a target.
#[derive(Clone, Copy)]
pub(super) struct InFlightLimits {
    pub(super) current: usize,
    pub(super) after_slow_start: usize,
    /// More requests than this would only lengthen a queue.
    pub(super) worthwhile: usize,
}

/// An admitted request, with the limiter's counters at its admission.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    request_class: RequestClass,
    pub(super) admitted_at: Duration,
    load_at_admission: u64,
    finished_count_at_admission: u64,
    /// Whether this is one of the first two requests after an idle period, which cannot queue behind this node's other
    /// requests.
    pub(super) is_at_burst_start: bool,
    /// The request's position among all that got a connection, from 1.
    connection_order: Option<u64>,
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

#[derive(Debug, Default)]
pub(super) struct Limiter {
    slow_start_limit: u64,
    in_flight: u64,
    load_limit: u64,
    /// The summed weight of the requests in flight.
    load: u64,
    paths: Paths,
    round: Round,
    /// The target's response time when requests do not queue there, in thousandths of the timeout.
    baseline_time: u64,
    /// Whether requests have queued at the target since this limiter was last idle. If so, `load_limit` follows the
    /// target's throughput.
    is_target_queueing: bool,
    /// The number of responses sampled in the latest rounds, as long as each of those rounds looked like a queue.
    consecutive_delayed_responses: u64,
    last_finished_at: Duration,
    previous_round: RoundSummary,
    /// How many requests have ever got a connection, and how many of those have finished.
    connected_count: u64,
    finished_count: u64,
    admitted_since_idle: u64,
    /// The shortest response time on a new connection since this limiter was last idle.
    quickest_on_new_connection: Duration,
    next_trial: Duration,
}

impl Limiter {
    pub(super) fn new() -> Self {
        Self {
            slow_start_limit: SLOW_START_MIN,
            load_limit: INITIAL_LOAD_LIMIT,
            ..Self::default()
        }
    }

    /// Converts the limits into numbers of requests of this class.
    pub(super) fn limits(&self, request_class: RequestClass) -> InFlightLimits {
        let requests_max = self.load_limit.div_ceil(request_class.weight);
        InFlightLimits {
            current: usize::try_from(requests_max.min(self.slow_start_limit)).unwrap_or(usize::MAX),
            after_slow_start: usize::try_from(requests_max).unwrap_or(usize::MAX),
            worthwhile: usize::try_from(requests_max.min(self.worthwhile_requests(request_class))).unwrap_or(0),
        }
    }

    /// Estimates up to how many requests in flight raise the throughput. The load limit does not tell, because it
    /// allows a queue of seconds, for which a small server's proxy has too few connections.
    fn worthwhile_requests(&self, request_class: RequestClass) -> u64 {
        let round = &self.previous_round;
        let unqueued_time = self.baseline_time.min(round.quickest_response);
        let timeout_ms = u64::try_from(request_class.timeout.as_millis()).unwrap_or(0);
        let sendable = NODE_REQUESTS_PER_SECOND * (unqueued_time * timeout_ms / WHOLE_TIMEOUT) / 1_000;

        let has_queued = 4 * round.quickest_response > 5 * self.baseline_time;
        if !has_queued {
            return sendable;
        }
        // Half as much again as the target handles at once keeps it busy, and discovers any spare capacity.
        let handled_at_once = round.load_finishable_within(unqueued_time) / request_class.weight;
        sendable.min(handled_at_once * 3 / 2)
    }

    /// Returns whether the limits let a request of this class start now.
    pub(super) fn has_room(&self, request_class: RequestClass) -> bool {
        self.has_room_after_reserving(request_class, 0)
    }

    /// Returns whether the request may start while leaving capacity for `others` similar requests.
    pub(super) fn has_room_after_reserving(&self, request_class: RequestClass, others: u64) -> bool {
        request_class.precedence == Precedence::Exempt
            || self.in_flight + others < self.slow_start_limit && self.fits_load_limit(request_class, others)
            || self
                .paths
                .is_within_share(request_class, others, self.slow_start_limit, self.load_limit)
    }

    fn fits_load_limit(&self, request_class: RequestClass, others: u64) -> bool {
        let reserve = RESERVE * u64::from(request_class.precedence == Precedence::Priority);
        self.load + others * request_class.weight < self.load_limit + reserve * request_class.weight
    }

    /// Counts a request as in flight, unless it is exempt from the limits. The caller must have checked
    /// [`Self::has_room`].
    ///
    /// The caller must pass the returned ticket to [`Self::finish`]. The ticket records the current load, against which
    /// the response time is judged.
    pub(super) fn admit(&mut self, request_class: RequestClass, now: Duration) -> Ticket {
        if self.in_flight == 0 {
            self.reset_after_idle_period(now);
        }

        if request_class.precedence != Precedence::Exempt {
            self.in_flight += 1;
            self.admitted_since_idle += 1;
            self.load += request_class.weight;
            self.paths.add(request_class);
            // The next adjustment of the limit needs the highest load of this measurement round.
            self.round.peak_load = self.round.peak_load.max(self.load);
        }

        Ticket {
            request_class,
            admitted_at: now,
            load_at_admission: self.load,
            finished_count_at_admission: self.finished_count,
            // The first requests after an idle period show how fast the target is without a queue.
            is_at_burst_start: self.admitted_since_idle <= BURST_START_REQUESTS,
            // Set by `mark_connected`, once the request has a connection.
            connection_order: None,
        }
    }

    /// Resets the measurements, and any outdated limits, for the first request after an idle period.
    fn reset_after_idle_period(&mut self, now: Duration) {
        self.reset_outdated_limits(now);

        self.is_target_queueing = false;
        self.consecutive_delayed_responses = 0;
        self.admitted_since_idle = 0;
        self.quickest_on_new_connection = Duration::MAX;
        self.next_trial = self.next_trial.max(now + TRIAL_INTERVAL);
        self.begin_round(now);
    }

    /// Returns the limits to their initial values where the last burst is a poor guide for the next one.
    fn reset_outdated_limits(&mut self, now: Duration) {
        // Undo increases if the target was saturated. This node may have had it to itself at the end of the last
        // burst, but must now share it with the other nodes again.
        if self.is_target_queueing {
            self.load_limit = self.load_limit.min(INITIAL_LOAD_LIMIT);
            self.slow_start_limit = SLOW_START_MIN;
        }

        // Undo decreases once the target has had time to recover.
        if now >= self.last_finished_at + LOAD_LIMIT_RECOVERY_TIME {
            self.load_limit = self.load_limit.max(INITIAL_LOAD_LIMIT);
        }
    }

    /// Records that a request has a connection. Only a TLS handshake raises the slow-start limit, because the kernel
    /// completes a TCP handshake before the server accepts the connection.
    pub(super) fn mark_connected(&mut self, ticket: &mut Ticket, has_tls: bool) {
        self.connected_count += 1;
        ticket.connection_order = Some(self.connected_count);
        if has_tls {
            self.raise_slow_start_limit_for(self.awaiting_response());
        }
    }

    pub(super) fn awaiting_response(&self) -> u64 {
        self.connected_count - self.finished_count
    }

    /// Lets slow start allow at least twice the number of `requests` that the target has just taken at once.
    pub(super) fn raise_slow_start_limit_for(&mut self, requests: u64) {
        self.slow_start_limit = self.slow_start_limit.max(2 * requests);
    }

    /// Starts a trial connection if one is due and only the slow-start limit holds a request back. Returns the trial
    /// connection's position in the sequence of connections.
    ///
    /// A trial connection is empty, so a server closes it as soon as a worker accepts it. Without TLS, this is the
    /// only way to detect free workers before the first response.
    pub(super) fn begin_trial(&mut self, request_class: RequestClass, now: Duration) -> Option<u64> {
        if now < self.next_trial || !self.fits_load_limit(request_class, 0) {
            return None;
        }

        self.next_trial = Duration::MAX;
        Some(self.connected_count + 1)
    }

    /// Ends a trial connection for a free worker, and raises the slow-start limit to reflect the connections that the
    /// server accepted at once. `position` comes from [`Self::begin_trial`], or is `None` if the server did not close
    /// the trial connection.
    pub(super) fn finish_trial(&mut self, position: Option<u64>, now: Duration) {
        self.raise_slow_start_limit_for(position.unwrap_or(0).saturating_sub(self.finished_count));
        self.next_trial = now + TRIAL_INTERVAL;
    }

    /// Stops counting a request as in flight, and adjusts the concurrency limits according to its outcome.
    pub(super) fn finish(&mut self, ticket: Ticket, outcome: Outcome, now: Duration) {
        // `finished_count` counts only requests that got a connection, exempt or not. Subtracting it from
        // `connected_count` then gives the number of requests that await a response.
        let was_connected = ticket.connection_order.is_some();
        if was_connected {
            self.finished_count += 1;
        }

        // A request that is exempt from the limits was never counted as in flight.
        if ticket.request_class.precedence == Precedence::Exempt {
            return;
        }
        self.last_finished_at = now;
        self.in_flight -= 1;
        self.load -= ticket.request_class.weight;
        self.paths.remove(ticket.request_class);

        match outcome {
            Outcome::Response { is_new_connection } => self.record_response(ticket, is_new_connection, now),
            Outcome::Timeout => self.record_timeout(ticket, now),
            // The TCP handshake got no reply, so the target's listen queue may be full. The slow-start limit protects
            // that queue, by capping the number of requests in flight.
            Outcome::Dropped => self.lower_slow_start_limit(),
            // Any other end, such as a refused connection, says nothing about the target's load.
            Outcome::Unknown => {}
        }
    }

    /// Counts a response in the current round of measurements, and adjusts the limits to how long it took.
    fn record_response(&mut self, ticket: Ticket, is_new_connection: bool, now: Duration) {
        let took = now.saturating_sub(ticket.admitted_at);
        let relative_time = ticket.request_class.permille_of_timeout(took);
        self.round.answered_load += ticket.request_class.weight;

        // The first requests of a burst meet no queue, so later response times are compared with theirs.
        if ticket.is_at_burst_start {
            self.baseline_time = relative_time;
        }
        if is_new_connection {
            self.adjust_slow_start_limit(ticket, took);
        }
        self.record_response_time(ticket, relative_time, now);
    }

    /// Counts a timeout in the current round of measurements. The time waited serves as the request's response time.
    fn record_timeout(&mut self, ticket: Ticket, now: Duration) {
        let waited = now.saturating_sub(ticket.admitted_at);
        let relative_time = ticket.request_class.permille_of_timeout(waited);
        self.round.timed_out_load += ticket.request_class.weight;
        self.record_response_time(ticket, relative_time, now);
    }

    /// Adds a request's response time, in thousandths of its timeout, to the current round of measurements. If that
    /// completes the round, adjusts the load limit and starts the next round.
    fn record_response_time(&mut self, ticket: Ticket, response_permille: u64, now: Duration) {
        self.halve_load_if_queued_too_long(ticket, response_permille);
        self.round
            .sample_if_near_peak(ticket.load_at_admission, response_permille);

        if self.round.is_over() {
            self.adjust_load_limit(ticket.request_class, now);
            self.begin_round(now);
        }
    }

    /// Cuts the load limit at once if the target's queue has made a request take over half its timeout. The adjustment
    /// at the end of the round would come too late.
    fn halve_load_if_queued_too_long(&mut self, ticket: Ticket, response_permille: u64) {
        // A queue keeps requests in order. One that was overtaken was slow for a reason of its own.
        let has_finished_in_order = ticket
            .connection_order
            .is_some_and(|order| self.finished_count <= order);

        if self.is_target_queueing && response_permille > HALF_OF_TIMEOUT && has_finished_in_order {
            let one_request = ticket.request_class.weight;
            self.load_limit = self.load_limit.min(ticket.load_at_admission / 2).max(one_request);
        }
    }

    /// Adjusts the slow-start limit after a response on a new connection. A response far slower than the quickest
    /// lowers it, and evidence that the server handles several requests at once raises it.
    fn adjust_slow_start_limit(&mut self, ticket: Ticket, took: Duration) {
        const SLOWDOWN_MAX: u32 = 4;
        const TIMING_NOISE: Duration = TRIAL_INTERVAL;

        self.quickest_on_new_connection = self.quickest_on_new_connection.min(took);
        if took > SLOWDOWN_MAX * self.quickest_on_new_connection + TIMING_NOISE {
            self.lower_slow_start_limit();
        }

        self.raise_slow_start_limit_for(self.requests_served_at_once(ticket, took));
    }

    /// Estimates how many requests the server was handling at once, from one that has just finished after `took`.
    ///
    /// For example, take the 10th request to get a connection. If 6 had finished when it started, and it did not have
    /// to wait, the server was handling 4 at once. If it may have waited, only the requests that it overtook count.
    fn requests_served_at_once(&self, ticket: Ticket, took: Duration) -> u64 {
        let nearly_quickest = self.quickest_on_new_connection * 3 / 2;
        let was_served_without_waiting = took <= PROMPT_MAX.min(nearly_quickest);

        let connected_count = ticket.connection_order.unwrap_or(0);
        let finished_count = if was_served_without_waiting {
            ticket.finished_count_at_admission
        } else {
            self.finished_count
        };
        connected_count.saturating_sub(finished_count)
    }

    /// Lowers the slow-start limit on requests in flight by one. A single lost packet thus costs little, while the many
    /// drops of a full listen queue remove the whole excess.
    fn lower_slow_start_limit(&mut self) {
        self.slow_start_limit = (self.slow_start_limit - 1).max(SLOW_START_MIN);
    }

    /// Sets how much load may be in flight, from the round of measurements that has just ended. `request_class` belongs
    /// to the round's last request.
    fn adjust_load_limit(&mut self, request_class: RequestClass, now: Duration) {
        let Some(round) = self.round.summarise(request_class, now) else {
            return;
        };

        self.detect_queue_at_target(&round);
        self.lower_baseline_if_faster(&round);
        self.previous_round = round;

        // Always leave room for one request.
        self.load_limit = self
            .next_load_limit(&round, request_class.weight)
            .max(request_class.weight);
    }

    /// Updates `is_target_queueing` from the latest `round` of measurements. A queue shows as responses that take
    /// longer than `baseline_time`, the target's estimated response time without a queue.
    fn detect_queue_at_target(&mut self, round: &RoundSummary) {
        // If the target's handler is slow by itself, sending less would not help. Its time becomes the new baseline.
        if round.shows_slow_handler(&self.previous_round) {
            self.baseline_time = round.typical_response_time();
            self.is_target_queueing = false;
        }

        // Only several delayed responses in a row are evidence of a queue. After a change of baseline above, the round
        // is judged against the new one.
        if round.delayed_every_request(self.baseline_time) {
            self.consecutive_delayed_responses += round.samples;
        } else {
            self.consecutive_delayed_responses = 0;
        }
        // There is no `else`: the flag outlasts the delays. Only a slow handler or an idle period clears it.
        if self.consecutive_delayed_responses >= QUEUE_SAMPLES_MIN {
            self.is_target_queueing = true;
        }
    }

    /// Lowers the estimate of the target's response time without a queue, if `round` was faster than that.
    fn lower_baseline_if_faster(&mut self, round: &RoundSummary) {
        // The typical time is only inferred from the round's length. It cannot really be below the quickest response.
        let typical_time = round.typical_response_time().max(round.quickest_response);
        if typical_time < self.baseline_time {
            self.baseline_time = typical_time;
        }
    }

    /// Chooses the next load limit from the latest `round` of measurements, so that requests finish well within their
    /// timeout.
    ///
    /// The load is the summed weight of the requests in flight, and `request_weight` is the weight of one. A request
    /// with a long timeout weighs less.
    fn next_load_limit(&self, round: &RoundSummary, request_weight: u64) -> u64 {
        // Response times are in thousandths of the timeout. A queue delays every request, so judge it by the quickest.
        let is_queue_too_long = self.is_target_queueing && round.quickest_response > THIRD_OF_TIMEOUT;
        if is_queue_too_long {
            return self.load_limit_to_shorten_queue(round);
        }

        if round.had_many_timeouts() {
            return self.load_limit_after_timeouts(round);
        }

        // A round that used less than half of the limit has not tested it.
        if 2 * round.peak_load < self.load_limit {
            return self.load_limit;
        }

        self.load_limit_for_healthy_target(round, request_weight)
    }

    /// Chooses the next load limit for a target whose queue is too long. It is the lowest of the current limit, half
    /// of the round's peak load, and the load that the target can finish in half a timeout.
    fn load_limit_to_shorten_queue(&self, round: &RoundSummary) -> u64 {
        let half_of_peak = round.peak_load / 2;
        let finishable_load = round.load_finishable_within(HALF_OF_TIMEOUT);
        self.load_limit.min(half_of_peak).min(finishable_load)
    }

    /// Chooses the next load limit after a round with many timeouts: at most half of the load that got a response.
    fn load_limit_after_timeouts(&self, round: &RoundSummary) -> u64 {
        // Timeouts need not come from overload, so they do not cut the limit below its initial value. The flow's
        // circuit breaker deals with a target that is down.
        let reduced_limit = (round.answered_load / 2).max(INITIAL_LOAD_LIMIT);
        self.load_limit.min(reduced_limit)
    }

    /// Chooses the next load limit for a target that has kept up during `round`. The load is the summed weight of the
    /// requests in flight, and `request_weight` is the weight of one.
    ///
    /// For example, a target with a short queue finishes 16 requests a second, and the timeout is 10 s. It is allowed
    /// the 40 requests that it finishes in a quarter of the timeout. A target without a queue gets a larger fraction.
    fn load_limit_for_healthy_target(&self, round: &RoundSummary, request_weight: u64) -> u64 {
        // The target queues requests, but has kept up, so its queue is short. Allow at least 1/16 more than its
        // recent load, to discover any spare capacity.
        if self.is_target_queueing {
            let recent_load = self.load_limit.min(round.peak_load);
            let slightly_more = recent_load * 17 / 16;
            return round.load_finishable_within(QUARTER_OF_TIMEOUT).max(slightly_more);
        }

        // The target has served many requests together almost as fast as a single one, so raise the limit boldly. Even
        // if its throughput rises no further, requests will use only 80% of their timeout.
        if round.was_fast_and_parallel(request_weight) {
            return round.load_finishable_within(FOUR_FIFTHS_OF_TIMEOUT);
        }

        // Otherwise aim for a third of the timeout, but allow at least 50% more than the round's peak.
        let increased_peak = round.peak_load * 3 / 2;
        round.load_finishable_within(THIRD_OF_TIMEOUT).max(increased_peak)
    }

    fn begin_round(&mut self, now: Duration) {
        self.round = Round::begin(now, self.load);
    }
}

#[cfg(test)]
mod tests;
