//! One target as the sender knows it: its open connections, the queue of attempts that wait for one, and what it has shown of itself.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::timeout;
use xcron_runtime::clock::Clock;
use xcron_types::limits::KEPT_CONNECTION_IDLE_MS;

use crate::deliver::admission::{Admission, SILENCE, Ticket};
use crate::deliver::connection::Connection;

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
    /// The same for each that it has accepted by a TLS handshake, until its first response.
    working: Arc<()>,
    idle_max: usize,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct State {
    admission: Admission,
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
    needs_new: bool,
    turn: oneshot::Sender<Turn>,
}

/// What an attempt gets when it leaves the queue.
pub(super) enum Turn {
    Send(Link),
    Connect(Pending),
}

/// An open connection.
pub(super) struct Link {
    pub(super) connection: Box<Connection>,
    /// See [`crate::deliver::pool::Pool::place`]. Without one it is closed after its request.
    place: Option<(OwnedSemaphorePermit, Duration)>,
    /// Until when it may lie idle. `None` while it is with the attempt that has opened it.
    usable_until: Option<Duration>,
    alive: Option<Arc<()>>,
    working: Option<Arc<()>>,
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
            working: None,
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

/// A new connection that its target is not known to have accepted.
pub(super) struct Pending {
    endpoint: Arc<Endpoint>,
    ticket: Ticket,
}

impl Pending {
    pub(super) fn is_probe(&self) -> bool {
        self.ticket.is_probe
    }

    pub(super) fn shook_hands(self, link: &mut Link) {
        link.working = Some(self.endpoint.working.clone());
        self.accepted();
    }

    pub(super) fn accepted(self) {
        let (now, mut state) = (self.endpoint.clock.monotonic(), self.endpoint.state.lock());
        let is_concurrent = state.held > 0 && state.reuse == Reuse::Works;
        state.admission.accepted(self.ticket, is_concurrent, now);
    }

    /// How long its TCP handshake should take, if that is known and our other connections may have filled the listen queue.
    pub(super) fn usual_tcp_time(&self) -> Option<Duration> {
        let (tcp, _) = self.endpoint.state.lock().connect_times?;
        (self.ticket.ahead > 0).then_some(tcp)
    }

    /// Whether it has waited behind our other connections, which the target was accepting or working on.
    pub(super) fn was_crowded_out(&self) -> bool {
        Arc::strong_count(&self.endpoint.working) > 1
            || self.ticket.ahead > 0 && self.endpoint.state.lock().admission.has_progressed(self.ticket)
    }

    pub(super) fn overflowed(self) {
        let now = self.endpoint.clock.monotonic();
        self.endpoint.state.lock().admission.overflowed(self.ticket, now);
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let mut state = self.endpoint.state.lock();
        state.admission.release(self.ticket, self.endpoint.clock.monotonic());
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
            admission: Admission::new(has_tls),
            ..State::default()
        });
        Self {
            state,
            alive: Arc::default(),
            working: Arc::default(),
            idle_max,
            clock,
        }
    }

    /// How many new connections may wait to be accepted.
    pub(super) fn limit(&self) -> usize {
        self.state.lock().admission.limit()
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

    /// A connection that can take a request now. If there is one, no attempt waits that could use it.
    pub(super) fn take(&self) -> Option<Link> {
        let now = self.clock.monotonic();
        self.state.lock().take(now)
    }

    /// Waits in the queue.
    pub(super) async fn turn(self: &Arc<Self>, needs_new: bool) -> Turn {
        let (turn, mut given) = oneshot::channel();
        self.state.lock().waiting.push_back(Waiter { needs_new, turn });
        loop {
            // Silence calls for a probe, and no event tells of silence.
            self.serve(self.state.lock());
            if let Ok(turn) = timeout(SILENCE, &mut given).await {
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
            let needs_new = waiter.needs_new;
            let turn = if waiter.turn.is_closed() {
                None
            } else if !needs_new && let Some(link) = state.take(now) {
                Some(Turn::Send(link))
            } else if !needs_new && coming > 0 {
                (coming, index) = (coming - 1, index + 1);
                continue;
            } else if let Some(ticket) = state.admission.admit(now) {
                Some(Turn::Connect(Pending {
                    endpoint: self.clone(),
                    ticket,
                }))
            } else if needs_new {
                index += 1;
                continue;
            } else {
                break;
            };
            turns.extend(state.waiting.remove(index).zip(turn));
        }
        // A turn that nobody takes locks the state when it is dropped.
        drop(state);
        for (waiter, turn) in turns {
            drop(waiter.turn.send(turn));
        }
    }

    /// Takes a connection back after a response.
    pub(super) fn responded(self: &Arc<Self>, mut link: Link) {
        let (now, is_usable) = (
            self.clock.monotonic(),
            link.may_be_kept() && link.connection.is_usable(),
        );
        let mut state = self.state.lock();
        (state.reached_at, link.working) = (Some(now), None);
        if link.alive.is_some() {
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
            state.idle.push(link);
            return self.serve(state);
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
