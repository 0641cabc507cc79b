//! One target as the sender knows it: its open connections, the queue of attempts that wait for one, and what it has shown of itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;
use xcron_runtime::clock::Clock;
use xcron_types::limits::KEPT_CONNECTION_IDLE_MS;

use crate::deliver::connection::Connection;
use crate::deliver::limiter::{Demand, Limiter, Outcome, PROBE_INTERVAL, Ticket};

const IDLE: Duration = Duration::from_millis(KEPT_CONNECTION_IDLE_MS);
/// A target that has responded within this time is taken to be reachable.
const REACHED_WITHIN: Duration = Duration::from_secs(5);
/// How long reuse stays off at least. After that, a connection that stays open while it is idle turns it on again: one restart of a
/// receiver must not cost a handshake for every later request.
const NO_REUSE_MIN: Duration = Duration::from_secs(10);

pub(super) struct Endpoint {
    state: Mutex<State>,
    /// Has a further handle for each connection that has stayed open after a response.
    alive: Arc<()>,
    has_tls: bool,
    idle_max: usize,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct State {
    limiter: Limiter,
    waiting: VecDeque<Waiter>,
    /// The one that was used last is taken first, so that a surplus expires.
    idle: Vec<Link>,
    /// Opened in advance. The oldest is taken first: a server with one thread is waiting on it.
    unused: VecDeque<Link>,
    /// How many are being opened in advance.
    coming: usize,
    /// The most connections that it has held open while it served a new one.
    held: usize,
    /// It has kept its latest new connection alive.
    keeps_alive: bool,
    reuse: Reuse,
    /// How long the latest connection took until its TCP handshake, and in all.
    connect_times: Option<(Duration, Duration)>,
    reached_at: Option<Duration>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Reuse {
    #[default]
    Untried,
    Works,
    Broke(Duration),
}

struct Waiter {
    demand: Demand,
    needs_new: bool,
    turn: oneshot::Sender<Turn>,
}

/// What an attempt gets when it leaves the queue.
pub(super) enum Turn {
    Send(Link, Permit),
    Connect(Permit),
    /// The attempt opens a probe, and queues again.
    Probe(Probe),
}

/// An open connection.
pub(super) struct Link {
    pub(super) connection: Box<Connection>,
    /// See [`crate::deliver::pool::Pool::place`]. Without one it is closed after its request.
    place: Option<(OwnedSemaphorePermit, Duration)>,
    /// Until when it may lie idle. `None` while it is with the attempt that has opened it.
    usable_until: Option<Duration>,
    alive: Option<Arc<()>>,
    /// Its target has never served two requests on one connection, and may be about to close this one.
    pub(super) is_on_trial: bool,
}

impl Link {
    pub(super) fn new(connection: Connection, place: Option<(OwnedSemaphorePermit, Duration)>) -> Self {
        Self {
            connection: Box::new(connection),
            place,
            usable_until: None,
            alive: None,
            is_on_trial: false,
        }
    }

    pub(super) fn may_be_kept(&self) -> bool {
        self.place.is_some()
    }

    pub(super) fn was_idle(&self) -> bool {
        self.usable_until.is_some()
    }
}

/// A request's place under the limit. Dropping the permit reports its outcome, and lets the next attempt begin.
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
            .connect(&mut self.ticket, self.endpoint.has_tls);
    }

    /// How long the TCP handshake should take. `None` for the first requests after a pause, which must find out whether the target is down.
    pub(super) fn usual_tcp_time(&self) -> Option<Duration> {
        let (tcp, _) = self.endpoint.state.lock().connect_times?;
        (!self.ticket.is_baseline).then_some(tcp)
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
        let (now, mut state) = (self.endpoint.clock.monotonic(), self.endpoint.state.lock());
        state.limiter.finish(self.ticket, self.outcome, now);
        self.endpoint.serve(state);
    }
}

/// See [`Limiter::begin_probe`].
pub(super) struct Probe {
    endpoint: Arc<Endpoint>,
    position: u64,
    was_taken: bool,
}

impl Probe {
    pub(super) fn finish(mut self, was_taken: bool) {
        self.was_taken = was_taken;
    }
}

impl Drop for Probe {
    fn drop(&mut self) {
        let (now, mut state) = (self.endpoint.clock.monotonic(), self.endpoint.state.lock());
        state.limiter.finish_probe(self.was_taken.then_some(self.position), now);
        self.endpoint.serve(state);
    }
}

/// A connection that is being opened in advance. An attempt waits for it, and opens no other.
pub(super) struct Coming(Arc<Endpoint>);

impl Coming {
    /// Unless it is used, it is closed at `until`.
    pub(super) fn arrived(self, mut link: Link, until: Duration) {
        link.usable_until = Some(until);
        self.0.state.lock().unused.push_back(link);
    }
}

impl Drop for Coming {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.coming -= 1;
        self.0.serve(state);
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
            alive: Arc::default(),
            has_tls,
            idle_max,
            clock,
        }
    }

    /// See [`Limiter::limits`].
    pub(super) fn limits(&self, demand: Demand) -> [usize; 2] {
        self.state.lock().limiter.limits(demand)
    }

    /// The limit for ordinary requests of a single node.
    pub(super) fn limit(&self) -> usize {
        self.limits(Demand::ORDINARY)[0]
    }

    /// How many idle connections are known not to keep it from serving others.
    pub(super) fn may_hold(&self) -> usize {
        self.state.lock().held
    }

    /// Whether it keeps connections alive, but has never had two at a time. True only once after each such response.
    pub(super) fn is_worth_a_trial(&self) -> bool {
        let mut state = self.state.lock();
        std::mem::take(&mut state.keeps_alive) && state.held == 0
    }

    /// It has completed a TLS handshake while another connection was idle.
    pub(super) fn served_another(&self) {
        let mut state = self.state.lock();
        state.held = state.held.max(1);
    }

    pub(super) fn has_connections(&self) -> bool {
        let state = self.state.lock();
        state.idle.len() + state.unused.len() > 0
    }

    pub(super) fn note_connect_times(&self, tcp: Duration, whole: Duration) {
        self.state.lock().connect_times = Some((tcp, whole));
    }

    /// How long the latest connection took, and whether the target is known to be reachable.
    pub(super) fn connect_time(&self) -> (Duration, bool) {
        let (now, state) = (self.clock.monotonic(), self.state.lock());
        (
            state.connect_times.unwrap_or_default().1,
            !state.unused.is_empty() || state.reached_at.is_some_and(|at| now < at + REACHED_WITHIN),
        )
    }

    /// An open connection, if the request need not wait for the limit or for earlier attempts.
    pub(super) fn take(self: &Arc<Self>, demand: Demand) -> Option<Turn> {
        let (now, mut state) = (self.clock.monotonic(), self.state.lock());
        let link = (state.waiting.is_empty() && state.limiter.has_room(demand, 0)).then(|| state.take(now))??;
        Some(self.admit(&mut state, demand, Some(link), now))
    }

    fn admit(self: &Arc<Self>, state: &mut State, demand: Demand, link: Option<Link>, now: Duration) -> Turn {
        let mut permit = Permit {
            endpoint: self.clone(),
            ticket: state.limiter.admit(demand, now),
            outcome: Outcome::Unknown,
        };
        let Some(link) = link else { return Turn::Connect(permit) };
        state.limiter.connect(&mut permit.ticket, self.has_tls);
        Turn::Send(link, permit)
    }

    /// Waits in the queue, which is ordered by precedence and then by age.
    pub(super) async fn turn(self: &Arc<Self>, demand: Demand, needs_new: bool) -> Turn {
        let (turn, mut given) = oneshot::channel();
        {
            let mut state = self.state.lock();
            let index = state
                .waiting
                .partition_point(|other| other.demand.precedence >= demand.precedence);
            state.waiting.insert(
                index,
                Waiter {
                    demand,
                    needs_new,
                    turn,
                },
            );
        }
        loop {
            // No event announces that a probe is due.
            self.serve(self.state.lock());
            if let Ok(turn) = timeout(PROBE_INTERVAL, &mut given).await {
                return turn.expect("only a waiter that has left is dropped");
            }
        }
    }

    /// Gives the waiting attempts what there is for them, oldest first.
    fn serve(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.waiting.is_empty() {
            return;
        }
        let (now, mut turns, mut index) = (self.clock.monotonic(), Vec::new(), 0);
        let mut coming = state.coming;
        while let Some(waiter) = state.waiting.get(index) {
            let (demand, needs_new) = (waiter.demand, waiter.needs_new);
            let turn = if waiter.turn.is_closed() {
                None
            } else if !state.limiter.has_room(demand, 0) {
                let probe = (!self.has_tls).then(|| state.limiter.begin_probe(demand, now));
                let Some(position) = probe.flatten() else { break };
                Some(Turn::Probe(Probe {
                    endpoint: self.clone(),
                    position,
                    was_taken: false,
                }))
            } else if !needs_new && let Some(link) = state.take(now) {
                Some(self.admit(&mut state, demand, Some(link), now))
            } else if !needs_new && coming > 0 || !state.limiter.has_room(demand, (state.coming - coming) as u64) {
                // Attempts that wait for a coming connection keep their room under the limit, or it would lie unused when it arrives.
                (coming, index) = (coming.saturating_sub(usize::from(!needs_new)), index + 1);
                continue;
            } else {
                Some(self.admit(&mut state, demand, None, now))
            };
            turns.extend(state.waiting.remove(index).zip(turn));
        }
        // A turn that nobody takes locks the state when it is dropped.
        drop(state);
        for (waiter, turn) in turns {
            drop(waiter.turn.send(turn));
        }
    }

    /// Takes a connection back after a response. The permit is dropped last, so that the next attempt finds the connection.
    pub(super) fn responded(&self, mut link: Link, mut permit: Permit) {
        permit.outcome = Outcome::Response {
            is_new_connection: !link.was_idle(),
        };
        let (now, is_usable) = (
            self.clock.monotonic(),
            link.may_be_kept() && link.connection.is_usable(),
        );
        let mut state = self.state.lock();
        state.reached_at = Some(now);
        if link.alive.is_some() {
            state.limiter.takes_at_once(Arc::strong_count(&self.alive) as u64 - 1);
            if state.reuse == Reuse::Untried {
                state.reuse = Reuse::Works;
            }
        } else if is_usable {
            if !matches!(state.reuse, Reuse::Broke(_)) {
                state.held = state.held.max(Arc::strong_count(&self.alive) - 1);
            }
            (link.alive, state.keeps_alive) = (Some(self.alive.clone()), !matches!(state.reuse, Reuse::Broke(_)));
        } else if link.may_be_kept() {
            (state.held, state.keeps_alive) = (0, false);
        }
        let room = if matches!(state.reuse, Reuse::Broke(_)) {
            1
        } else {
            self.idle_max
        };
        if is_usable && state.idle.len() < room {
            link.usable_until = link.place.as_ref().map(|(_, old_at)| (now + IDLE).min(*old_at));
            return state.idle.push(link);
        }
        drop(state);
        link.connection.close();
    }

    /// Takes a connection back on which nothing was sent. A new one is closed: the target may be waiting on it.
    pub(super) fn give_back(self: &Arc<Self>, link: Link) {
        if link.alive.is_none() {
            return link.connection.close();
        }
        let mut state = self.state.lock();
        state.idle.push(link);
        self.serve(state);
    }

    /// The target has ended this connection without notice.
    pub(super) fn broke(&self, link: &Link) {
        if link.alive.is_some() {
            self.state.lock().stop_reuse(self.clock.monotonic());
        }
    }

    /// As many connections as it lacks to have `count` at `due`.
    pub(super) fn lacking(self: &Arc<Self>, count: usize, due: Duration) -> Vec<Coming> {
        let mut state = self.state.lock();
        state.unused.retain_mut(|link| link.connection.is_usable());
        let open = state
            .idle
            .iter()
            .chain(&state.unused)
            .filter(|link| Some(due) < link.usable_until);
        let lacking = open.count() + state.coming..count.min(self.idle_max);
        state.coming += lacking.len();
        lacking.map(|_| Coming(self.clone())).collect()
    }

    pub(super) fn close_expired(&self) {
        let (now, mut state) = (self.clock.monotonic(), self.state.lock());
        let is_over = |link: &Link| link.usable_until <= Some(now);
        let mut over: Vec<Link> = state.idle.extract_if(.., |link| is_over(link)).collect();
        for link in &mut over {
            match (state.reuse, link.connection.is_usable()) {
                (Reuse::Broke(at), true) if now >= at + NO_REUSE_MIN => state.reuse = Reuse::Untried,
                (Reuse::Untried, false) => (state.held, state.keeps_alive) = (0, false),
                _ => {}
            }
        }
        let (late, others): (VecDeque<_>, _) = state.unused.drain(..).partition(is_over);
        state.unused = others;
        drop(state);
        for link in over.into_iter().chain(late) {
            link.connection.close();
        }
    }
}

impl State {
    fn take(&mut self, now: Duration) -> Option<Link> {
        loop {
            let may_reuse = !matches!(self.reuse, Reuse::Broke(_));
            let mut link = self.unused.pop_front().or_else(|| self.idle.pop_if(|_| may_reuse))?;
            link.is_on_trial = link.alive.is_some() && self.reuse == Reuse::Untried;
            if Some(now) < link.usable_until {
                if link.connection.is_usable() {
                    return Some(link);
                } else if link.is_on_trial {
                    self.stop_reuse(now);
                }
            }
            link.connection.close();
        }
    }

    fn stop_reuse(&mut self, now: Duration) {
        (self.reuse, self.held) = (Reuse::Broke(now), 0);
        self.idle.clear();
    }
}
