//! Limits how many requests one client may make in a second, on this node. A client is a token, or an address without one.

use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use governor::middleware::NoOpMiddleware;
use governor::state::keyed::HashMapStateStore;
use governor::{Quota, RateLimiter, clock};

use xcron_runtime::clock::Clock;

/// After so many requests, clients that are quiet are forgotten.
const FORGET_EVERY: u32 = 4_096;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RequestClient {
    Token(Arc<str>),
    Address(IpAddr),
}

type Limiter = RateLimiter<RequestClient, HashMapStateStore<RequestClient>, NodeClock, NoOpMiddleware<Duration>>;

pub(crate) struct RequestRate {
    per_second: NonZeroU32,
    limiter: Limiter,
    clock: NodeClock,
    asked: AtomicU32,
}

/// The clock of the node for the limiter.
#[derive(Clone, Debug)]
struct NodeClock(Arc<dyn Clock>);

impl clock::Clock for NodeClock {
    type Instant = Duration;

    fn now(&self) -> Duration {
        self.0.monotonic()
    }
}

impl RequestRate {
    pub(crate) fn new(per_second: NonZeroU32, clock: Arc<dyn Clock>) -> Self {
        let clock = NodeClock(clock);
        Self {
            per_second,
            limiter: RateLimiter::hashmap_with_clock(Quota::per_second(per_second), clock.clone()),
            clock,
            asked: AtomicU32::new(0),
        }
    }

    pub(crate) fn per_second(&self) -> u32 {
        self.per_second.get()
    }

    /// Counts a request. The error is the time until the client may send the next one.
    pub(crate) fn take(&self, client: &RequestClient) -> Result<(), Duration> {
        if self.asked.fetch_add(1, Ordering::Relaxed) % FORGET_EVERY == FORGET_EVERY - 1 {
            self.limiter.retain_recent();
        }
        let now = clock::Clock::now(&self.clock);
        self.limiter
            .check_key(client)
            .map_err(|not_yet| not_yet.wait_time_from(now))
    }
}
