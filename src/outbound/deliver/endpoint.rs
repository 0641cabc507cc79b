//! The sender's state for one target: open connections, attempts waiting for a connection, and the target's observed
//! behaviour.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::timeout;
use xcron_core::target::Target;
use xcron_runtime::clock::Clock;

use crate::deliver::HeldAttempts;
use crate::deliver::limiter::{InFlightLimits, Limiter, Outcome, PROBE_INTERVAL, Precedence, RequestClass, Ticket};
use crate::deliver::link::Link;

/// A target that has responded within this time is taken to be reachable.
const REACHED_WITHIN: Duration = Duration::from_secs(5);
/// Minimum time for which connection reuse stays disabled after a reused connection broke. Afterwards, a connection
/// that survives idling enables reuse again, so that one receiver restart does not cost a handshake on every later
/// request.
const REUSE_DISABLED_MIN: Duration = Duration::from_secs(10);

pub(super) struct Endpoint {
    state: Mutex<State>,
    /// Counts keep-alive connections: each connection that stayed open after a response holds a clone.
    keep_alive_token: Arc<()>,
    has_tls: bool,
    idle_max: usize,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct State {
    limiter: Limiter,
    waiting: VecDeque<Waiter>,
    /// Idle connections. The most recently used is taken first, so that surplus ones expire.
    idle: Vec<Link>,
    /// Connections opened in advance. The oldest is taken first, because a single-threaded server is blocked on it.
    preconnected: VecDeque<Link>,
    /// Number of connections currently being opened in advance.
    preconnecting: usize,
    /// The largest number of connections that the target has kept open while serving a new one.
    tolerated_idle_connections: usize,
    /// Set when the target keeps a new connection open after responding, which makes it worth testing a second one.
    is_parallelism_test_due: bool,
    reuse: Reuse,
    /// Time that the latest connection took to complete its TCP handshake, and its total setup time.
    connect_times: Option<(Duration, Duration)>,
    reached_at: Option<Duration>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Reuse {
    #[default]
    Untried,
    Works,
    DisabledSince(Duration),
}

struct Waiter {
    flow: Target,
    request_class: RequestClass,
    needs_new_connection: bool,
    slot_sender: oneshot::Sender<RequestSlot>,
}

/// An attempt's permission to leave the target's queue: to send on an open connection, to connect, or to probe.
pub(super) enum RequestSlot {
    Send(Link, Permit),
    Connect(Permit),
    /// The attempt opens an empty connection to test whether the target has a free worker, and then waits in the queue
    /// again.
    ProbeForFreeWorker(Probe),
}

/// A request's permit under the target's concurrency limit. Dropping the permit reports the outcome and admits the next
/// attempt.
pub(super) struct Permit {
    endpoint: Arc<Endpoint>,
    ticket: Ticket,
    outcome: Outcome,
}

impl Permit {
    pub(super) fn connected(&mut self) {
        self.endpoint
            .state
            .lock()
            .limiter
            .mark_connected(&mut self.ticket, self.endpoint.has_tls);
    }

    /// The expected duration of the TCP handshake, taken from the latest connection. A much slower handshake is
    /// restarted. `None` if there was no connection yet, or for the first requests after an idle period, which must
    /// wait to find out whether the target is down.
    pub(super) fn usual_tcp_time(&self) -> Option<Duration> {
        let (tcp, _) = self.endpoint.state.lock().connect_times?;
        (!self.ticket.is_at_burst_start).then_some(tcp)
    }

    /// Whether the target was busy with this node's other requests while this one tried to connect.
    pub(super) fn was_crowded_out(&self) -> bool {
        let state = self.endpoint.state.lock();
        state.reached_at > Some(self.ticket.admitted_at)
            || self.endpoint.has_tls && state.limiter.awaiting_response() > 0
    }

    pub(super) fn finish(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let now = self.endpoint.clock.monotonic();
        let mut state = self.endpoint.state.lock();
        state.limiter.finish(self.ticket, self.outcome, now);
        self.endpoint.serve_waiters(state);
    }
}

/// An empty connection that tests whether the target has a free worker. See [`Limiter::begin_probe`].
pub(super) struct Probe {
    endpoint: Arc<Endpoint>,
    position: u64,
    was_accepted: bool,
}

impl Probe {
    pub(super) fn finish(mut self, was_accepted: bool) {
        self.was_accepted = was_accepted;
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let now = self.endpoint.clock.monotonic();
        let mut state = self.endpoint.state.lock();
        state
            .limiter
            .finish_probe(self.was_accepted.then_some(self.position), now);
        self.endpoint.serve_waiters(state);
    }
}

/// Placeholder for a connection being opened in advance. An attempt waits for that connection instead of opening
/// another.
pub(super) struct PendingConnection(Arc<Endpoint>);

impl PendingConnection {
    /// Makes the opened connection available to attempts. If still unused at `until`, the connection is closed.
    pub(super) fn fulfil(self, mut link: Link, until: Duration) {
        link.usable_until = Some(until);
        self.0.state.lock().preconnected.push_back(link);
    }
}

impl Drop for PendingConnection {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.preconnecting -= 1;
        self.0.serve_waiters(state);
    }
}

impl Endpoint {
    pub(super) fn new(has_tls: bool, idle_max: usize, clock: Arc<dyn Clock>) -> Self {
        let state = Mutex::new(State {
            limiter: Limiter::new(),
            ..State::default()
        });
        Self {
            state,
            keep_alive_token: Arc::default(),
            has_tls,
            idle_max,
            clock,
        }
    }

    pub(super) fn limits(&self, request_class: RequestClass) -> InFlightLimits {
        self.state.lock().limiter.limits(request_class)
    }

    /// The current limit on requests in flight to this target, assuming a 10 s timeout and one sending node.
    pub(super) fn limit(&self) -> usize {
        self.limits(RequestClass::ORDINARY).current
    }

    /// Counts the attempts that are waiting because of this target's adaptive concurrency limit, and adds them to
    /// `held`, by flow.
    pub(super) fn count_held(&self, held: &mut BTreeMap<Target, HeldAttempts>) {
        let state = self.state.lock();
        let is_held =
            |waiter: &&Waiter| waiter.request_class.precedence != Precedence::Exempt && !waiter.slot_sender.is_closed();
        for waiter in state.waiting.iter().filter(is_held) {
            let flow = held.entry(waiter.flow).or_default();
            flow.count += 1;
            flow.limit = flow.limit.max(state.limiter.limits(waiter.request_class).current);
        }
    }

    /// Returns how many idle connections can be held open without blocking the target, as observed so far.
    pub(super) fn tolerated_idle_connections(&self) -> usize {
        self.state.lock().tolerated_idle_connections
    }

    /// Returns whether to test a second simultaneous connection: the target supports keep-alive, but has never had two
    /// at once. True only once per keep-alive response on a new connection.
    pub(super) fn claim_parallelism_test(&self) -> bool {
        let mut state = self.state.lock();
        std::mem::take(&mut state.is_parallelism_test_due) && state.tolerated_idle_connections == 0
    }

    /// Records that the target completed a TLS handshake while another connection was idle, so holding one open is
    /// safe.
    pub(super) fn note_idle_connection_tolerated(&self) {
        let mut state = self.state.lock();
        state.tolerated_idle_connections = state.tolerated_idle_connections.max(1);
    }

    pub(super) fn has_connections(&self) -> bool {
        let state = self.state.lock();
        state.idle.len() + state.preconnected.len() > 0
    }

    pub(super) fn note_connect_times(&self, tcp: Duration, whole: Duration) {
        self.state.lock().connect_times = Some((tcp, whole));
    }

    /// How long the latest connection took, and whether the target is known to be reachable.
    pub(super) fn connect_time(&self) -> (Duration, bool) {
        let now = self.clock.monotonic();
        let state = self.state.lock();

        let (_, setup_time) = state.connect_times.unwrap_or_default();
        let is_reachable =
            !state.preconnected.is_empty() || state.reached_at.is_some_and(|at| now < at + REACHED_WITHIN);
        (setup_time, is_reachable)
    }

    /// Takes an open connection without queueing. Returns `None` if there is none, the target's concurrency limit is
    /// reached, or other attempts are waiting.
    pub(super) fn try_take_slot(self: &Arc<Self>, request_class: RequestClass) -> Option<RequestSlot> {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        if !state.waiting.is_empty() || !state.limiter.has_room(request_class) {
            return None;
        }

        let link = state.take_open_connection(now)?;
        Some(self.admit(&mut state, request_class, Some(link), now))
    }

    /// Counts a request as in flight. The slot lets it send on `link`, or open a connection if there is none.
    fn admit(
        self: &Arc<Self>,
        state: &mut State,
        request_class: RequestClass,
        link: Option<Link>,
        now: Duration,
    ) -> RequestSlot {
        let mut permit = Permit {
            endpoint: self.clone(),
            ticket: state.limiter.admit(request_class, now),
            outcome: Outcome::Unknown,
        };
        let Some(link) = link else {
            return RequestSlot::Connect(permit);
        };
        // The connection is already open. With TLS, it also proves that the target has accepted one more connection,
        // which may raise the limit.
        state.limiter.mark_connected(&mut permit.ticket, self.has_tls);
        RequestSlot::Send(link, permit)
    }

    /// Queues an attempt until the target's concurrency limit lets it proceed. Attempts are served by the priority of
    /// their `request_class`, and then in order of arrival. `flow` only labels the attempt in statistics.
    pub(super) async fn wait_for_slot(
        self: &Arc<Self>,
        flow: Target,
        request_class: RequestClass,
        needs_new_connection: bool,
    ) -> RequestSlot {
        let (slot_sender, mut slot_receiver) = oneshot::channel();
        self.state.lock().enqueue(Waiter {
            flow,
            request_class,
            needs_new_connection,
            slot_sender,
        });

        loop {
            // A waiter may also be asked to probe whether the target has a free worker. No event signals that such a
            // probe is due, so poll.
            self.serve_waiters(self.state.lock());
            if let Ok(slot) = timeout(PROBE_INTERVAL, &mut slot_receiver).await {
                return slot.expect("only a waiter that has left is dropped");
            }
        }
    }

    /// Hands out connections, permits and probes to waiting attempts, in queue order.
    ///
    /// A waiter's `request_class` is its weight and priority under the target's concurrency limit.
    fn serve_waiters(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.waiting.is_empty() {
            return;
        }

        let now = self.clock.monotonic();
        let mut grants = Vec::new();
        // The number of waiters that will get one of the connections being opened in advance.
        let mut promised = 0;
        let mut index = 0;

        while let Some(waiter) = state.waiting.get(index) {
            let Waiter {
                request_class,
                needs_new_connection,
                ..
            } = *waiter;
            if waiter.slot_sender.is_closed() {
                state.waiting.remove(index);
                continue;
            }

            let slot = if !state.limiter.has_room(request_class) {
                // The limit is reached. If a test connection finds a free worker at the target, the limit can rise.
                let Some(probe) = self.begin_probe(&mut state, request_class, now) else {
                    break;
                };
                RequestSlot::ProbeForFreeWorker(probe)
            } else if !needs_new_connection && let Some(link) = state.take_open_connection(now) {
                self.admit(&mut state, request_class, Some(link), now)
            } else if !needs_new_connection && promised < state.preconnecting {
                // This waiter stays queued until a connection that is being opened in advance is ready.
                promised += 1;
                index += 1;
                continue;
            } else if state.limiter.has_room_beside(request_class, promised as u64) {
                // This waiter opens its own connection.
                self.admit(&mut state, request_class, None, now)
            } else {
                // The remaining capacity is reserved for the promised connections, which would otherwise sit unused.
                index += 1;
                continue;
            };

            let waiter = state.waiting.remove(index).expect("the loop has just read this waiter");
            grants.push((waiter, slot));
        }

        // Unlock first: dropping a slot whose waiter has gone takes the same lock.
        drop(state);
        for (waiter, slot) in grants {
            drop(waiter.slot_sender.send(slot));
        }
    }

    /// Starts a probe if one is due. A target with TLS needs none, because each handshake shows that a worker is free.
    fn begin_probe(self: &Arc<Self>, state: &mut State, request_class: RequestClass, now: Duration) -> Option<Probe> {
        if self.has_tls {
            return None;
        }

        let position = state.limiter.begin_probe(request_class, now)?;
        Some(Probe {
            endpoint: self.clone(),
            position,
            was_accepted: false,
        })
    }

    /// Returns a connection to the pool after a response, or closes it if it cannot be kept.
    ///
    /// `permit` is dropped only when this function returns. That admits the next attempt, which then finds the
    /// connection in the pool.
    pub(super) fn release_after_response(&self, mut link: Link, mut permit: Permit) {
        permit.outcome = Outcome::Response {
            is_new_connection: !link.was_idle(),
        };
        let now = self.clock.monotonic();
        let can_stay_open = link.may_be_pooled() && link.connection.is_usable();

        let mut state = self.state.lock();
        state.reached_at = Some(now);
        self.track_keep_alive(&mut state, &mut link, can_stay_open);

        // While reuse is disabled, keep one idle connection, to see whether it survives.
        let idle_max = if state.is_reuse_disabled() { 1 } else { self.idle_max };
        if can_stay_open && state.idle.len() < idle_max {
            link.start_idle_timeout(now);
            state.idle.push(link);
            return;
        }

        drop(state);
        link.connection.close();
    }

    /// Learns from a response on `link` whether the target supports keep-alive, and on how many connections at once.
    fn track_keep_alive(&self, state: &mut State, link: &mut Link, can_stay_open: bool) {
        // Each keep-alive connection holds a clone of `keep_alive_token`, and the endpoint holds the original.
        let open_connections = Arc::strong_count(&self.keep_alive_token) - 1;

        if link.was_kept_alive() {
            // The target has served a further request on the same connection.
            state.limiter.raise_slow_start_limit_for(open_connections as u64);
            if state.reuse == Reuse::Untried {
                state.reuse = Reuse::Works;
            }
        } else if can_stay_open {
            // A server with few workers can be blocked by idle connections. This one has served a new connection while
            // the others stayed open, so it tolerates that many. After a reused connection broke, that is not trusted.
            let is_trusted = !state.is_reuse_disabled();
            if is_trusted {
                state.tolerated_idle_connections = state.tolerated_idle_connections.max(open_connections);
            }
            link.keep_alive_token = Some(self.keep_alive_token.clone());
            state.is_parallelism_test_due = is_trusted;
        } else if link.may_be_pooled() {
            // The pool had room for the connection, but the target has left it unusable.
            state.note_no_keep_alive();
        }
    }

    /// Returns a connection on which this attempt sent nothing. A never-used connection is closed instead, because it
    /// may be blocking the target.
    pub(super) fn give_back(self: &Arc<Self>, link: Link) {
        if !link.was_kept_alive() {
            return link.connection.close();
        }
        let mut state = self.state.lock();
        state.idle.push(link);
        self.serve_waiters(state);
    }

    /// Records that the target closed this connection unexpectedly. Disables reuse if it was a keep-alive connection.
    pub(super) fn note_broken(&self, link: &Link) {
        if link.was_kept_alive() {
            self.state.lock().disable_reuse(self.clock.monotonic());
        }
    }

    /// Returns one placeholder for each connection that must be opened for the target to have `count` at `due`.
    /// While a placeholder exists, an attempt waits for its connection.
    pub(super) fn announce_missing_connections(
        self: &Arc<Self>,
        count: usize,
        due: Duration,
    ) -> Vec<PendingConnection> {
        let mut state = self.state.lock();
        state.preconnected.retain_mut(|link| link.connection.is_usable());

        let links = state.idle.iter().chain(&state.preconnected);
        let open_at_due = links.filter(|link| !link.is_expired_at(due)).count();
        let missing = count
            .min(self.idle_max)
            .saturating_sub(open_at_due + state.preconnecting);

        state.preconnecting += missing;
        (0..missing).map(|_| PendingConnection(self.clone())).collect()
    }

    /// Closes the expired connections: those left idle after a response, and those opened in advance but never used.
    pub(super) fn close_expired(&self) {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        let is_expired = |link: &Link| link.is_expired_at(now);

        // A connection that has survived its idle time shows that the target supports keep-alive. If reuse was disabled
        // because an earlier connection broke, it can then be tried again.
        let mut expired_idle: Vec<Link> = state.idle.extract_if(.., |link| is_expired(link)).collect();
        for link in &mut expired_idle {
            if link.connection.is_usable() {
                state.reenable_reuse_if_due(now);
            } else if state.reuse == Reuse::Untried {
                state.note_no_keep_alive();
            }
        }

        let (expired_preconnected, preconnected): (VecDeque<_>, _) = state.preconnected.drain(..).partition(is_expired);
        state.preconnected = preconnected;
        drop(state);

        for link in expired_idle.into_iter().chain(expired_preconnected) {
            link.connection.close();
        }
    }
}

impl State {
    /// Takes a usable open connection, preferring those opened in advance. Closes the unusable ones that it meets.
    fn take_open_connection(&mut self, now: Duration) -> Option<Link> {
        loop {
            let mut link = match self.preconnected.pop_front() {
                Some(link) => link,
                None if self.is_reuse_disabled() => return None,
                None => self.idle.pop()?,
            };
            link.is_reuse_unproven = link.was_kept_alive() && self.reuse == Reuse::Untried;

            let is_fresh = !link.is_expired_at(now);
            if is_fresh && link.connection.is_usable() {
                return Some(link);
            }

            // The target has closed the very first connection that was to be reused.
            if is_fresh && link.is_reuse_unproven {
                self.disable_reuse(now);
            }
            link.connection.close();
        }
    }

    /// Queues a waiter behind all those of the same or a higher precedence.
    fn enqueue(&mut self, waiter: Waiter) {
        let precedence = waiter.request_class.precedence;
        let index = self
            .waiting
            .partition_point(|other| other.request_class.precedence >= precedence);
        self.waiting.insert(index, waiter);
    }

    /// Records that the target has closed a connection that this node wanted to keep.
    fn note_no_keep_alive(&mut self) {
        self.tolerated_idle_connections = 0;
        self.is_parallelism_test_due = false;
    }

    fn is_reuse_disabled(&self) -> bool {
        matches!(self.reuse, Reuse::DisabledSince(_))
    }

    fn disable_reuse(&mut self, now: Duration) {
        self.reuse = Reuse::DisabledSince(now);
        self.tolerated_idle_connections = 0;
        self.idle.clear();
    }

    fn reenable_reuse_if_due(&mut self, now: Duration) {
        if matches!(self.reuse, Reuse::DisabledSince(since) if now >= since + REUSE_DISABLED_MIN) {
            self.reuse = Reuse::Untried;
        }
    }
}
