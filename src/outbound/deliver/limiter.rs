//! The adaptive limit on requests in flight to one target (doc/design/delivery.md#connections-to-receivers). Pure; all
//! times are monotonic.
//!
//! A request is admitted, then connected, then finished. Admission needs room under two bounds:
//!
//! - The limit of the request's path settles where the receiver's throughput stops rising (`limiter/path_limit.rs`).
//! - `slow_start_limit` is twice the requests that the target was seen to take at once. This protects a small server's
//!   listen queue before any response has come.
//!
//! For example, nginx takes every connection, so slow start soon stops mattering. If four workers stand behind it, the
//! path's limit moves between six and eight.

use std::time::Duration;

use crate::deliver::limiter::path_limit::{PathLimit, Place};
use crate::deliver::limiter::paths::Paths;

mod path_limit;
mod paths;
mod round;

/// The initial and lowest slow-start limit on requests in flight. Fits the shortest listen queue in common
/// use, which holds five connections.
const SLOW_START_MIN: u64 = 4;
/// Number of priority requests that may exceed a path's limit, so that a quiet flow does not wait for the slow handlers
/// of another flow's burst.
const RESERVE: u64 = 2;
/// Longest exchange that can count as served without queueing. A slower one probably waited behind other senders, even
/// if it is the fastest that this node has seen.
const PROMPT_MAX: Duration = Duration::from_secs(1);
/// How many requests at the start of a burst are assumed to meet no queue at the target.
const BURST_START_REQUESTS: u64 = 2;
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

/// The properties of a request that its target's adaptive limit considers.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestClass {
    /// The timeout that the task or the node states, and otherwise 10 s. The default of five minutes is for slow
    /// handlers, and is no reason to risk a queue of minutes.
    pub(super) timeout: Duration,
    /// About how many nodes share the receiver, at least 1.
    nodes: u64,
    pub(super) precedence: Precedence,
    /// The hash of the URL's path.
    pub(super) path: u64,
    /// When the request's run was due, in milliseconds since the Unix epoch.
    pub(super) due_ms: u64,
}

impl RequestClass {
    pub(super) const ORDINARY: Self = Self {
        timeout: Duration::from_secs(10),
        nodes: 1,
        precedence: Precedence::Normal,
        path: 0,
        due_ms: 0,
    };

    pub(super) fn new(timeout: Duration, nodes: usize, precedence: Precedence) -> Self {
        Self {
            timeout,
            nodes: nodes.max(1) as u64,
            precedence,
            path: 0,
            due_ms: 0,
        }
    }

    pub(super) fn on_path(self, path: u64) -> Self {
        Self { path, ..self }
    }

    pub(super) fn due_at(self, due_ms: u64) -> Self {
        Self { due_ms, ..self }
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
    /// The index of the request's limit in [`Paths`], and its place there. `None` for an exempt request.
    place: Option<(usize, Place)>,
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
    /// This node or a gateway has given up waiting for the response.
    Timeout,
    /// The connection attempt got no reply, because a packet was lost or the listen queue was full.
    Dropped,
    /// Any other end, such as a proxy's quick refusal, which says nothing about the handler's time.
    Unknown,
}

#[derive(Debug, Default)]
pub(super) struct Limiter {
    slow_start_limit: u64,
    in_flight: u64,
    paths: Paths,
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
            ..Self::default()
        }
    }

    pub(super) fn limits(&self, request_class: RequestClass) -> InFlightLimits {
        let unused = PathLimit::default();
        let path = self.paths.get(request_class.path).unwrap_or(&unused);
        let requests_max = path.limit(request_class.nodes);

        let count = |requests: u64| usize::try_from(requests).unwrap_or(usize::MAX);
        InFlightLimits {
            current: count(requests_max.min(self.slow_start_limit)),
            after_slow_start: count(requests_max),
            worthwhile: count(requests_max.min(path.sendable())),
        }
    }

    /// The highest limit of any path.
    pub(super) fn highest_limit(&self) -> u64 {
        self.paths.highest_limit().min(self.slow_start_limit)
    }

    /// Returns whether the limits let a request of this class start now.
    pub(super) fn has_room(&self, request_class: RequestClass) -> bool {
        self.has_room_after_reserving(request_class, 0)
    }

    /// Returns whether the request may start while leaving capacity for `others` similar requests.
    pub(super) fn has_room_after_reserving(&self, request_class: RequestClass, others: u64) -> bool {
        request_class.precedence == Precedence::Exempt
            || self.fits_slow_start(request_class, others) && self.fits_path_limit(request_class, others)
    }

    /// Whether a request may exceed its path's limit, to find out whether the silent requests there are hanging. It
    /// should carry the newest run, because runs that hang tend to be due together.
    pub(super) fn may_probe(&self, request_class: RequestClass, now: Duration) -> bool {
        self.is_probe_due(request_class, now) && self.fits_slow_start(request_class, 0)
    }

    fn is_probe_due(&self, request_class: RequestClass, now: Duration) -> bool {
        let path = self.paths.get(request_class.path);
        path.is_some_and(|path| path.is_probe_due(request_class.due_ms, now))
    }

    /// Each path may exceed the slow-start limit up to an equal share of it, so that requests which hang on one path
    /// block no other.
    fn fits_slow_start(&self, request_class: RequestClass, others: u64) -> bool {
        if self.in_flight + others < self.slow_start_limit {
            return true;
        }

        let own = self.paths.get(request_class.path).map_or(0, PathLimit::in_flight);
        let paths = self.paths.count_busy() + u64::from(own == 0);
        (own + others + 1) * paths <= self.slow_start_limit
    }

    fn fits_path_limit(&self, request_class: RequestClass, others: u64) -> bool {
        let reserve = RESERVE * u64::from(request_class.precedence == Precedence::Priority);
        let unused = PathLimit::default();
        let path = self.paths.get(request_class.path).unwrap_or(&unused);
        path.load() + others < path.limit(request_class.nodes) + reserve
    }

    /// Counts a request as in flight, unless it is exempt from the limits. The caller must have checked
    /// [`Self::has_room`] or [`Self::may_probe`], and must pass the returned ticket to [`Self::finish`].
    pub(super) fn admit(&mut self, request_class: RequestClass, now: Duration) -> Ticket {
        if self.in_flight == 0 {
            self.reset_after_idle_period(now);
        }

        let mut place = None;
        if request_class.precedence != Precedence::Exempt {
            self.in_flight += 1;
            self.admitted_since_idle += 1;
            let index = self.paths.index_for(request_class.path, now);
            place = Some((
                index,
                self.paths
                    .at(index)
                    .admit(request_class.nodes, request_class.due_ms, now),
            ));
        }

        Ticket {
            request_class,
            admitted_at: now,
            place,
            finished_count_at_admission: self.finished_count,
            is_at_burst_start: self.admitted_since_idle <= BURST_START_REQUESTS,
            // Set by `mark_connected`, once the request has a connection.
            connection_order: None,
        }
    }

    fn reset_after_idle_period(&mut self, now: Duration) {
        self.admitted_since_idle = 0;
        self.quickest_on_new_connection = Duration::MAX;
        self.next_trial = self.next_trial.max(now + TRIAL_INTERVAL);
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
        let fits_path = self.fits_path_limit(request_class, 0) || self.is_probe_due(request_class, now);
        if now < self.next_trial || !fits_path || self.fits_slow_start(request_class, 0) {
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
        let Some((index, place)) = ticket.place else { return };
        self.in_flight -= 1;

        let path = self.paths.at(index);
        let RequestClass { nodes, timeout, .. } = ticket.request_class;
        match outcome {
            Outcome::Response { is_new_connection } => {
                path.note_response(place, nodes, timeout, now);
                if is_new_connection {
                    self.adjust_slow_start_limit(ticket, now.saturating_sub(ticket.admitted_at));
                }
            }
            Outcome::Timeout => path.note_timeout(place, nodes, now),
            // The TCP handshake got no reply, so the target's listen queue may be full. The slow-start limit protects
            // that queue, by capping the number of requests in flight.
            Outcome::Dropped => {
                path.note_unmeasured(place, now);
                self.lower_slow_start_limit();
            }
            Outcome::Unknown => path.note_unmeasured(place, now),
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
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
