//! The sender's state for one target: open connections, attempts waiting for a connection, and the target's observed
//! behaviour.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use xcron_core::target::Target;
use xcron_runtime::clock::Clock;

use crate::deliver::HeldAttempts;
use crate::deliver::endpoint::state::{State, Waiter};
use crate::deliver::limiter::{InFlightLimits, Limiter, Outcome, Precedence, RequestClass, TRIAL_INTERVAL, Ticket};
use crate::deliver::link::Link;

mod state;

/// A target that has responded within this time is taken to be reachable.
const REACHED_WITHIN: Duration = Duration::from_secs(5);

pub(super) struct Endpoint {
    state: Mutex<State>,
    /// Counts keep-alive connections: each connection that stayed open after a response holds a clone.
    keep_alive_token: Arc<()>,
    has_tls: bool,
    idle_max: usize,
    clock: Arc<dyn Clock>,
}

/// What to do with one attempt in the target's queue.
#[expect(
    clippy::large_enum_variant,
    reason = "it is only returned, and a box would cost each request an allocation"
)]
enum QueueDecision {
    Grant(RequestSlot),
    /// The attempt stays queued, and will get a connection that is being opened in advance.
    WaitForPromisedConnection,
    /// The attempt stays queued, but a later one may still proceed.
    Skip,
    /// The concurrency limit is reached, so this attempt stays queued, and so do the later ones for its path.
    LimitReached,
}

/// An attempt's permission to leave the target's queue: to send on an open connection, to connect, or for a trial.
pub(super) enum RequestSlot {
    Send(Link, Permit),
    Connect(Permit),
    /// The attempt opens an empty connection to test whether the target has a free worker, and then waits in the queue
    /// again.
    Trial(TrialConnection),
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
    pub(super) fn was_target_busy_with_our_requests(&self) -> bool {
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

/// An empty connection that tests whether the target has a free worker. See [`Limiter::begin_trial`].
pub(super) struct TrialConnection {
    endpoint: Arc<Endpoint>,
    position: u64,
    was_accepted: bool,
}

impl TrialConnection {
    pub(super) fn finish(mut self, was_accepted: bool) {
        self.was_accepted = was_accepted;
    }
}

impl Drop for TrialConnection {
    fn drop(&mut self) {
        let now = self.endpoint.clock.monotonic();
        let mut state = self.endpoint.state.lock();
        state
            .limiter
            .finish_trial(self.was_accepted.then_some(self.position), now);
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

    /// The highest limit on requests in flight that any path of this target has.
    pub(super) fn limit(&self) -> u64 {
        self.state.lock().limiter.highest_limit()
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

    /// Takes a pooled connection and a permit to send on it, without queueing. Returns `None` if there is no such
    /// connection, the target's concurrency limit is reached, or other attempts are waiting.
    pub(super) fn try_take_connection(self: &Arc<Self>, request_class: RequestClass) -> Option<(Link, Permit)> {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        if !state.waiting.is_empty() || !state.limiter.has_room(request_class) {
            return None;
        }

        let link = state.take_open_connection(now)?;
        let permit = self.admit_connected(&mut state, request_class, now);
        Some((link, permit))
    }

    /// Counts a request against the target's concurrency limit, and returns its permit.
    fn admit(self: &Arc<Self>, state: &mut State, request_class: RequestClass, now: Duration) -> Permit {
        Permit {
            endpoint: self.clone(),
            ticket: state.limiter.admit(request_class, now),
            outcome: Outcome::Unknown,
        }
    }

    /// Like [`Self::admit`], for a request that already has an open connection.
    fn admit_connected(self: &Arc<Self>, state: &mut State, request_class: RequestClass, now: Duration) -> Permit {
        let mut permit = self.admit(state, request_class, now);
        state.limiter.mark_connected(&mut permit.ticket, self.has_tls);
        permit
    }

    /// Queues an attempt until it gets a slot: permission to use a pooled connection, to open a new one, or to test the
    /// target for spare capacity. Attempts are served by the priority of their `request_class`, and then in order of
    /// arrival.
    ///
    /// `flow` identifies the group of tasks that the attempt belongs to, and is used only for statistics.
    pub(super) async fn wait_for_slot(
        self: &Arc<Self>,
        flow: Target,
        request_class: RequestClass,
        needs_new_connection: bool,
    ) -> RequestSlot {
        let (slot_sender, slot_receiver) = oneshot::channel();
        {
            let mut state = self.state.lock();
            state.enqueue(Waiter {
                flow,
                request_class,
                needs_new_connection,
                slot_sender,
            });
            if !std::mem::replace(&mut state.is_served_periodically, true) {
                tokio::spawn(self.clone().serve_periodically());
            }
            self.serve_waiters(state);
        }

        // The channel cannot be closed: the queue keeps our sender for as long as we are waiting.
        slot_receiver.await.expect("only a waiter that has left is dropped")
    }

    /// Serves the queue until it is empty, so that trial connections and probes start even if no request ends.
    async fn serve_periodically(self: Arc<Self>) {
        loop {
            tokio::time::sleep(TRIAL_INTERVAL).await;
            let mut state = self.state.lock();
            state.waiting.retain(|waiter| !waiter.slot_sender.is_closed());
            if state.waiting.is_empty() {
                state.is_served_periodically = false;
                return;
            }

            let probe = self.dequeue_probe(&mut state);
            self.serve_waiters(state);
            if let Some((waiter, slot)) = probe {
                drop(waiter.slot_sender.send(slot));
            }
        }
    }

    /// Admits the newest run beyond its path's limit, if the requests there have been silent for long enough.
    fn dequeue_probe(self: &Arc<Self>, state: &mut State) -> Option<(Waiter, RequestSlot)> {
        let now = self.clock.monotonic();
        let classes = state.waiting.iter().map(|waiter| waiter.request_class).enumerate();
        let (index, request_class) = classes
            .filter(|(_, class)| !state.limiter.has_room(*class) && state.limiter.may_probe(*class, now))
            .max_by_key(|(_, class)| class.due_ms)?;

        let waiter = state.waiting.remove(index)?;
        Some((waiter, RequestSlot::Connect(self.admit(state, request_class, now))))
    }

    /// Wakes each queued attempt that can proceed now, and gives it its slot. Releases the lock on `state`.
    fn serve_waiters(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.waiting.is_empty() {
            return;
        }
        let ready_waiters = self.dequeue_ready_waiters(&mut state);

        // Unlock first. If an attempt has just been cancelled, its slot is dropped here, which takes the same lock.
        drop(state);
        for (waiter, slot) in ready_waiters {
            drop(waiter.slot_sender.send(slot));
        }
    }

    /// Walks the queue in order, and removes the attempts that can proceed now. Returns each with its slot, which says
    /// how it may proceed. Also removes the cancelled attempts that it meets.
    fn dequeue_ready_waiters(self: &Arc<Self>, state: &mut State) -> Vec<(Waiter, RequestSlot)> {
        let now = self.clock.monotonic();
        let mut ready_waiters = Vec::new();
        // Connections that are still being opened in advance are promised to the queued attempts, one each.
        let mut promised_connections = 0;

        // `index` advances only past attempts that stay queued, because a removal moves the next attempt to `index`.
        let mut index = 0;
        while let Some(waiter) = state.waiting.get(index) {
            let was_cancelled = waiter.slot_sender.is_closed();
            if was_cancelled {
                state.waiting.remove(index);
                continue;
            }

            match self.try_admit_waiter(state, index, promised_connections, now) {
                QueueDecision::Grant(slot) => {
                    let waiter = state.waiting.remove(index).expect("the loop has just read this waiter");
                    ready_waiters.push((waiter, slot));
                }
                QueueDecision::WaitForPromisedConnection => {
                    promised_connections += 1;
                    index += 1;
                }
                QueueDecision::Skip => index += 1,
                QueueDecision::LimitReached => {
                    let path = state.waiting[index].request_class.path;
                    let rest = state.waiting.range(index..);
                    index += rest.take_while(|waiter| waiter.request_class.path == path).count();
                }
            }
        }
        ready_waiters
    }

    /// Tries to get a connection for the attempt at `index` in the queue. In order of preference, that is a pooled
    /// connection, one that is still being opened in advance, or a new one.
    ///
    /// `promised_connections` is how many attempts ahead of this one wait for a connection that is being opened. For
    /// example, if 3 are being opened and 2 are promised, this attempt waits for the third.
    fn try_admit_waiter(
        self: &Arc<Self>,
        state: &mut State,
        index: usize,
        promised_connections: usize,
        now: Duration,
    ) -> QueueDecision {
        let request_class = state.waiting[index].request_class;
        if !state.limiter.has_room(request_class) {
            return self.decide_at_concurrency_limit(state, request_class, now);
        }

        let may_use_pool = !state.waiting[index].needs_new_connection;
        if may_use_pool {
            if let Some(link) = state.take_open_connection(now) {
                let permit = self.admit_connected(state, request_class, now);
                return QueueDecision::Grant(RequestSlot::Send(link, permit));
            }
            let connections_being_opened = state.preconnecting;
            if connections_being_opened > promised_connections {
                return QueueDecision::WaitForPromisedConnection;
            }
        }

        // Each attempt with a promised connection will soon need room under the concurrency limit, so leave it free.
        let reserved_requests = promised_connections as u64;
        if !state.limiter.has_room_after_reserving(request_class, reserved_requests) {
            // This attempt stays queued, but a later one may still fit.
            return QueueDecision::Skip;
        }
        let permit = self.admit(state, request_class, now);
        QueueDecision::Grant(RequestSlot::Connect(permit))
    }

    /// Decides what a queued attempt does while the target's concurrency limit is reached. Usually it keeps waiting.
    /// Now and then it is asked to open a test connection, which raises the limit if the target accepts it.
    fn decide_at_concurrency_limit(
        self: &Arc<Self>,
        state: &mut State,
        request_class: RequestClass,
        now: Duration,
    ) -> QueueDecision {
        match self.begin_trial(state, request_class, now) {
            Some(trial) => QueueDecision::Grant(RequestSlot::Trial(trial)),
            None => QueueDecision::LimitReached,
        }
    }

    /// Starts a trial connection if one is due. A target with TLS needs none, because each handshake shows that a
    /// worker is free.
    fn begin_trial(
        self: &Arc<Self>,
        state: &mut State,
        request_class: RequestClass,
        now: Duration,
    ) -> Option<TrialConnection> {
        if self.has_tls {
            return None;
        }

        let position = state.limiter.begin_trial(request_class, now)?;
        Some(TrialConnection {
            endpoint: self.clone(),
            position,
            was_accepted: false,
        })
    }

    /// Returns a connection to the pool after a response, or closes it if it cannot be kept.
    ///
    /// `permit` is dropped only when this function returns. That admits the next attempt, which then finds the
    /// connection in the pool.
    pub(super) fn release_after_response(&self, mut link: Link, mut permit: Permit, status: StatusCode) {
        permit.outcome = match status.as_u16() {
            // Cloudflare has a status of its own for an origin's timeout.
            504 | 524 => Outcome::Timeout,
            429 | 502 | 503 | 520..=530 => Outcome::Unknown,
            // A connection that has waited in the pool is not new, even if this was its first request.
            _ => Outcome::Response {
                is_new_connection: !link.was_idle(),
            },
        };
        let now = self.clock.monotonic();
        let can_stay_open = link.may_be_pooled() && link.connection.is_usable();

        let mut state = self.state.lock();
        state.reached_at = Some(now);
        self.track_keep_alive(&mut state, &mut link, can_stay_open);

        // Reuse is disabled after a pooled connection broke. Keep just one then, to test whether it stays open.
        let idle_max = if state.is_reuse_disabled() { 1 } else { self.idle_max };
        if can_stay_open && state.idle.len() < idle_max {
            link.start_idle_timeout(now);
            state.idle.push(link);
            return;
        }

        drop(state);
        link.connection.close();
    }

    /// Updates what is known about the target's keep-alive support, after a response on `link`. `can_stay_open` is
    /// whether the connection is still usable after that response.
    fn track_keep_alive(&self, state: &mut State, link: &mut Link, can_stay_open: bool) {
        // Count the connections that have stayed open after an earlier response, which shows how many the target can
        // hold at once. Each has a clone of `keep_alive_token`, and the endpoint has the original.
        let keep_alive_connections = Arc::strong_count(&self.keep_alive_token) - 1;

        if link.was_kept_alive() {
            // The connection had stayed open after an earlier response, and has now served another request.
            state.note_successful_reuse(keep_alive_connections);
        } else if can_stay_open {
            // This was the connection's first response. From now on, it counts as a keep-alive connection.
            state.note_new_keep_alive_connection(keep_alive_connections);
            link.keep_alive_token = Some(self.keep_alive_token.clone());
        } else if link.may_be_pooled() {
            // This node wanted to keep the connection, but the target has left it unusable.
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

    /// Works out how many more connections are needed to have `count` open at the time `due`, and returns a
    /// `PendingConnection` for each.
    ///
    /// The caller opens the connections. Until then, attempts wait for them instead of opening their own.
    pub(super) fn announce_missing_connections(
        self: &Arc<Self>,
        count: usize,
        due: Duration,
    ) -> Vec<PendingConnection> {
        let mut state = self.state.lock();
        state.preconnected.retain_mut(|link| link.connection.is_usable());

        // `idle` connections have served a request, and `preconnected` ones were opened in advance.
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

        let mut expired_idle: Vec<Link> = state.idle.extract_if(.., |link| is_expired(link)).collect();
        for link in &mut expired_idle {
            // If the connection is still open after idling so long, the target supports keep-alive.
            state.learn_from_expired_connection(link, now);
        }

        let (expired_preconnected, preconnected): (VecDeque<_>, _) = state.preconnected.drain(..).partition(is_expired);
        state.preconnected = preconnected;
        drop(state);

        for link in expired_idle.into_iter().chain(expired_preconnected) {
            link.connection.close();
        }
    }
}
