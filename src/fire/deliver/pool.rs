//! The connections that a node keeps between attempts, and those that it opens before a due time (doc/decisions/056-bursts.md).
//!
//! Their number is bounded for each target and for all together. An attempt that finds no room makes a connection of its own.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::deliver::connection::Connection;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::fast_map::FastMap;
use xcron_types::limits::{KEPT_CONNECTION_IDLE_MS, KEPT_CONNECTION_MS_MAX, KEPT_CONNECTION_MS_MIN, WATCHED_FLOWS_MAX};

const IDLE: Duration = Duration::from_millis(KEPT_CONNECTION_IDLE_MS);
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// A target that has responded within this time is taken to be reachable.
const REACHED_WITHIN: Duration = Duration::from_secs(5);
/// How long the time to connect to a target is remembered.
const REMEMBERED: Duration = Duration::from_hours(25);

/// The TLS settings of a connection, by their number, and its scheme, host and port.
pub(super) type Key = (u64, Arc<str>);

pub(super) struct Pool {
    inner: Mutex<Inner>,
    /// One for each connection, whether it is idle, in use or being opened.
    places: Arc<Semaphore>,
    idle_per_target: usize,
    numbers: AtomicU64,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

#[derive(Default)]
struct Inner {
    targets: FastMap<Key, Target>,
    is_sweeping: bool,
}

#[derive(Default)]
struct Target {
    /// The one that was used last is taken first, so that a surplus expires.
    idle: Vec<Kept>,
    /// Opened in advance. The oldest is taken first: a server with one thread is waiting on it.
    unused: VecDeque<Kept>,
    opening: usize,
    connect_time: Duration,
    reached_at: Option<Duration>,
    /// It has closed the connection after its last response.
    closes: bool,
}

/// A connection with its place in the pool.
pub(super) struct Kept {
    pub(super) connection: Box<Connection>,
    /// When it is replaced even if it is busy, and when it has been idle for too long.
    old_at: Duration,
    usable_until: Duration,
    _place: OwnedSemaphorePermit,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl Pool {
    pub(super) fn new(
        (idle_per_target, total): (usize, usize),
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Arc<Self> {
        Arc::new(Self {
            inner: Mutex::default(),
            places: Arc::new(Semaphore::new(total.min(Semaphore::MAX_PERMITS))),
            idle_per_target,
            numbers: AtomicU64::new(0),
            clock,
            entropy,
        })
    }

    /// A new number for a [`Key`].
    pub(super) fn number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// A connection that can take a request now.
    pub(super) fn take(&self, key: &Key) -> Option<Kept> {
        let now = self.clock.monotonic();
        loop {
            let mut inner = self.inner.lock();
            let target = inner.targets.get_mut(key)?;
            let mut kept = target.unused.pop_front().or_else(|| target.idle.pop())?;
            drop(inner);
            if now < kept.usable_until && kept.connection.is_usable() {
                return Some(kept);
            }
            kept.connection.close();
        }
    }

    /// The place for a new connection, unless all are taken.
    pub(super) fn place(&self) -> Option<OwnedSemaphorePermit> {
        self.places.clone().try_acquire_owned().ok()
    }

    /// Takes over a connection whose opening began at `began`.
    pub(super) fn adopt(
        &self,
        key: &Key,
        connection: Connection,
        place: OwnedSemaphorePermit,
        began: Duration,
    ) -> Kept {
        let now = self.clock.monotonic();
        self.inner.lock().target(key).connect_time = now.saturating_sub(began);
        // Random, so that nodes that were started together do not reconnect to a target at the same moment.
        let span_ms = KEPT_CONNECTION_MS_MAX - KEPT_CONNECTION_MS_MIN;
        let life_ms = KEPT_CONNECTION_MS_MIN + self.entropy.next_u64() % (span_ms + 1);
        Kept {
            connection: Box::new(connection),
            old_at: now + Duration::from_millis(life_ms),
            usable_until: now,
            _place: place,
        }
    }

    /// Takes a connection back after a response.
    pub(super) fn put(self: &Arc<Self>, key: &Key, mut kept: Kept) {
        let (now, is_usable) = (self.clock.monotonic(), kept.connection.is_usable());
        kept.usable_until = kept.old_at.min(now + IDLE);
        let mut inner = self.inner.lock();
        self.sweep_later(&mut inner);
        let target = inner.target(key);
        (target.reached_at, target.closes) = (Some(now), !is_usable);
        if is_usable && target.idle.len() < self.idle_per_target {
            return target.idle.push(kept);
        }
        drop(inner);
        kept.connection.close();
    }

    /// How long it takes to connect to a target that need not be tried long before its due time: it has just responded, or it keeps no
    /// connection open. Such a server often has a thread for each, which an idle one would block.
    pub(super) fn known_connect_time(&self, key: &Key) -> Option<Duration> {
        let (now, inner) = (self.clock.monotonic(), self.inner.lock());
        let target = inner.targets.get(key)?;
        (target.closes || now < target.reached_at? + REACHED_WITHIN).then_some(target.connect_time)
    }

    /// The places for as many new connections as a target lacks to have `count` at `due`. Each must end in [`Self::opened`].
    pub(super) fn lacking(&self, key: &Key, count: usize, due: Duration) -> Vec<OwnedSemaphorePermit> {
        let mut inner = self.inner.lock();
        let target = inner.target(key);
        target.unused.retain_mut(|kept| kept.connection.is_usable());
        let all = target.idle.iter().chain(&target.unused);
        let has = all.filter(|kept| due < kept.usable_until).count() + target.opening;
        let wanted = has..count.min(self.idle_per_target);
        let places: Vec<_> = wanted.map_while(|_| self.place()).collect();
        target.opening += places.len();
        places
    }

    /// A connection was opened in advance, or could not be. Unless it is used, it is closed at `until`.
    pub(super) fn opened(self: &Arc<Self>, key: &Key, kept: Option<Kept>, until: Duration) {
        let mut inner = self.inner.lock();
        self.sweep_later(&mut inner);
        let target = inner.target(key);
        target.opening -= 1;
        target.unused.extend(kept.map(|kept| Kept {
            usable_until: until,
            ..kept
        }));
    }

    fn sweep_later(self: &Arc<Self>, inner: &mut Inner) {
        if !std::mem::replace(&mut inner.is_sweeping, true) {
            tokio::spawn(sweep(Arc::downgrade(self)));
        }
    }
}

impl Inner {
    fn target(&mut self, key: &Key) -> &mut Target {
        if !self.targets.contains_key(key) {
            // Where every attempt fails, nothing else would remove it.
            self.forget_some();
            self.targets.insert(key.clone(), Target::default());
        }
        self.targets.get_mut(key).expect("it was just inserted")
    }

    /// Forgets the targets without connections when they have become many.
    fn forget_some(&mut self) {
        if self.targets.len() >= WATCHED_FLOWS_MAX && self.targets.len().is_multiple_of(WATCHED_FLOWS_MAX) {
            self.targets.retain(|_, target| target.has_connections());
        }
    }
}

impl Target {
    fn has_connections(&self) -> bool {
        self.opening + self.idle.len() + self.unused.len() > 0
    }
}

/// Closes the connections whose time is over, for as long as there are any.
async fn sweep(pool: Weak<Pool>) {
    loop {
        tokio::time::sleep(SWEEP_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };
        let (now, mut over) = (pool.clock.monotonic(), Vec::new());
        let mut inner = pool.inner.lock();
        inner.targets.retain(|_, target| {
            over.extend(target.idle.extract_if(.., |kept| kept.usable_until <= now));
            let (late, others) = target.unused.drain(..).partition(|kept| kept.usable_until <= now);
            target.unused = others;
            over.extend::<VecDeque<_>>(late);
            target.has_connections() || target.reached_at.is_some_and(|at| now < at + REMEMBERED)
        });
        let goes_on = inner.targets.values().any(Target::has_connections);
        inner.is_sweeping = goes_on;
        drop(inner);
        for kept in over {
            kept.connection.close();
        }
        if !goes_on {
            return;
        }
    }
}
