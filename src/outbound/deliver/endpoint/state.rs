//! What an endpoint keeps under its lock: the queue of attempts, the open connections, and what it has learned about
//! the target's keep-alive support.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::oneshot;
use xcron_core::target::Target;

use crate::deliver::endpoint::RequestSlot;
use crate::deliver::limiter::{Limiter, RequestClass};
use crate::deliver::link::Link;

/// Minimum time for which connection reuse stays disabled after a reused connection broke. Afterwards, a connection
/// that survives idling enables reuse again, so that one receiver restart does not cost a handshake on every later
/// request.
const REUSE_DISABLED_MIN: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct State {
    pub(super) limiter: Limiter,
    pub(super) waiting: VecDeque<Waiter>,
    /// Whether the background task runs that serves `waiting` at intervals.
    pub(super) is_served_periodically: bool,
    /// Idle connections. The most recently used is taken first, so that surplus ones expire.
    pub(super) idle: Vec<Link>,
    /// Connections opened in advance. The oldest is taken first, because a single-threaded server is blocked on it.
    pub(super) preconnected: VecDeque<Link>,
    /// Number of connections currently being opened in advance.
    pub(super) preconnecting: usize,
    /// The largest number of connections that the target has kept open while serving a new one.
    pub(super) tolerated_idle_connections: usize,
    /// Set when the target keeps a new connection open after responding, which makes it worth testing a second one.
    pub(super) is_parallelism_test_due: bool,
    pub(super) reuse: Reuse,
    /// Time that the latest connection took to complete its TCP handshake, and its total setup time.
    pub(super) connect_times: Option<(Duration, Duration)>,
    pub(super) reached_at: Option<Duration>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Reuse {
    #[default]
    Untried,
    Works,
    DisabledSince(Duration),
}

pub(super) struct Waiter {
    pub(super) flow: Target,
    pub(super) request_class: RequestClass,
    pub(super) needs_new_connection: bool,
    pub(super) slot_sender: oneshot::Sender<RequestSlot>,
}

impl State {
    /// Takes a usable connection from the pool. Closes the expired and broken ones that it meets.
    pub(super) fn take_open_connection(&mut self, now: Duration) -> Option<Link> {
        while let Some(mut link) = self.pop_pooled_connection() {
            if link.is_expired_at(now) {
                link.connection.close();
                continue;
            }

            // Whether the target really supports keep-alive is unknown until a connection has served a second request.
            // Mark this connection if it is about to test that. One that was opened in advance has served no request
            // yet, so it is not marked.
            link.is_first_reuse = link.was_kept_alive() && self.reuse == Reuse::Untried;
            if link.connection.is_usable() {
                return Some(link);
            }

            // The target has closed the connection. If reuse has not worked yet, stop relying on it.
            if link.is_first_reuse {
                self.disable_reuse(now);
            }
            link.connection.close();
        }
        None
    }

    /// Removes the next connection from the pool. Those opened in advance come first. Those that have served a request
    /// come next, unless reuse is disabled.
    fn pop_pooled_connection(&mut self) -> Option<Link> {
        match self.preconnected.pop_front() {
            Some(link) => Some(link),
            None if self.is_reuse_disabled() => None,
            None => self.idle.pop(),
        }
    }

    /// Queues a waiter behind all those of the same or a higher precedence.
    pub(super) fn enqueue(&mut self, waiter: Waiter) {
        let precedence = waiter.request_class.precedence;
        let index = self
            .waiting
            .partition_point(|other| other.request_class.precedence >= precedence);
        self.waiting.insert(index, waiter);
    }

    /// Records that a connection has served a further request, while the target had `open_connections` open.
    pub(super) fn note_successful_reuse(&mut self, open_connections: usize) {
        self.limiter.raise_slow_start_limit_for(open_connections as u64);
        if self.reuse == Reuse::Untried {
            self.reuse = Reuse::Works;
        }
    }

    /// Records that the target served a new connection while `other_connections` stayed open. Idle connections can
    /// block a server with few workers, and this shows that so many do not. It is not trusted while reuse is disabled.
    pub(super) fn note_new_keep_alive_connection(&mut self, other_connections: usize) {
        let is_trusted = !self.is_reuse_disabled();
        if is_trusted {
            self.tolerated_idle_connections = self.tolerated_idle_connections.max(other_connections);
        }
        self.is_parallelism_test_due = is_trusted;
    }

    /// Checks whether the target kept `link` open for its whole idle time, which shows that it supports keep-alive.
    pub(super) fn learn_from_expired_connection(&mut self, link: &mut Link, now: Duration) {
        if link.connection.is_usable() {
            self.reenable_reuse_if_due(now);
        } else if self.reuse == Reuse::Untried {
            self.note_no_keep_alive();
        }
    }

    /// Records that the target has closed a connection that this node wanted to keep.
    pub(super) fn note_no_keep_alive(&mut self) {
        self.tolerated_idle_connections = 0;
        self.is_parallelism_test_due = false;
    }

    pub(super) fn is_reuse_disabled(&self) -> bool {
        matches!(self.reuse, Reuse::DisabledSince(_))
    }

    pub(super) fn disable_reuse(&mut self, now: Duration) {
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
