//! The connection pool: state for each target that the node has called, and a global limit on connections kept between
//! attempts.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use xcron_core::target::Target;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::fast_map::FastMap;
use xcron_types::limits::{KEPT_CONNECTION_MS_MAX, KEPT_CONNECTION_MS_MIN, WATCHED_FLOWS_MAX};

use crate::deliver::HeldAttempts;
use crate::deliver::endpoint::Endpoint;
use crate::deliver::link::Reservation;

const CLEANUP_INTERVAL: Duration = Duration::from_millis(250);
/// Unused endpoints are evicted whenever the number of endpoints reaches a multiple of this.
const EVICTION_STEP: usize = WATCHED_FLOWS_MAX;

/// Identifies an endpoint. Only requests with the same key share connections and a concurrency limit.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct EndpointKey {
    pub(super) tls_config_id: u64,
    /// The target's scheme, host and port.
    pub(super) origin: Arc<str>,
    pub(super) namespace: Box<str>,
}

pub(super) struct Pool {
    endpoints: Mutex<FastMap<EndpointKey, Arc<Endpoint>>>,
    is_cleanup_running: AtomicBool,
    /// One permit for each connection that the pool may keep.
    connection_permits: Arc<Semaphore>,
    idle_per_target: usize,
    next_tls_config_id: AtomicU64,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl Pool {
    /// Creates an empty pool that keeps up to `connections_max` connections, with at most `idle_per_target` idle ones
    /// for each target.
    pub(super) fn new(
        idle_per_target: usize,
        connections_max: usize,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Arc<Self> {
        Arc::new(Self {
            endpoints: Mutex::default(),
            is_cleanup_running: AtomicBool::new(false),
            connection_permits: Arc::new(Semaphore::new(connections_max.min(Semaphore::MAX_PERMITS))),
            idle_per_target,
            next_tls_config_id: AtomicU64::new(0),
            clock,
            entropy,
        })
    }

    /// Allocates a unique TLS configuration id for use in an [`EndpointKey`].
    pub(super) fn allocate_tls_config_id(&self) -> u64 {
        self.next_tls_config_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the endpoint for `key`, creating it if necessary. An endpoint holds one target's open connections and
    /// its queue of waiting attempts.
    ///
    /// Also starts the background task that closes expired connections, unless it is running.
    pub(super) fn endpoint(self: &Arc<Self>, key: EndpointKey) -> Arc<Endpoint> {
        let mut endpoints = self.endpoints.lock();
        if !self.is_cleanup_running.swap(true, Ordering::Relaxed) {
            tokio::spawn(close_expired_periodically(Arc::downgrade(self)));
        }

        if let Some(endpoint) = endpoints.get(&key) {
            return endpoint.clone();
        }

        // Evict only at certain sizes, because an eviction scans the whole table. A size threshold would trigger it on
        // every insertion if most endpoints are in use and cannot be evicted.
        if endpoints.len().is_multiple_of(EVICTION_STEP) {
            evict_unused(&mut endpoints);
        }

        let has_tls = key.origin.starts_with("https:");
        let endpoint = Arc::new(Endpoint::new(has_tls, self.idle_per_target, self.clock.clone()));
        endpoints.insert(key, endpoint.clone());
        endpoint
    }

    /// Counts the attempts that wait for an adaptive limit, by flow.
    pub(super) fn held_attempts(&self) -> BTreeMap<Target, HeldAttempts> {
        let mut held = BTreeMap::new();
        for endpoint in self.endpoints.lock().values() {
            endpoint.count_held(&mut held);
        }
        held
    }

    /// Reserves pool capacity for a new connection. Returns `None` if the pool is full.
    pub(super) fn reserve_connection(&self) -> Option<Reservation> {
        // Random, so that nodes that were started together do not reconnect to a target at the same moment.
        let life_ms =
            KEPT_CONNECTION_MS_MIN + self.entropy.next_u64() % (KEPT_CONNECTION_MS_MAX - KEPT_CONNECTION_MS_MIN + 1);
        Some(Reservation {
            _permit: self.connection_permits.clone().try_acquire_owned().ok()?,
            retire_at: self.clock.monotonic() + Duration::from_millis(life_ms),
        })
    }
}

/// Removes unused endpoints, except for those with the highest concurrency limits. Those limits took longest to learn,
/// and should survive a flood of one-off calls.
fn evict_unused(endpoints: &mut FastMap<EndpointKey, Arc<Endpoint>>) {
    let mut limits: Vec<u64> = endpoints.values().map(|endpoint| endpoint.limit()).collect();
    limits.sort_unstable();

    if let Some(&cutoff) = limits.iter().nth_back(EVICTION_STEP / 2) {
        endpoints.retain(|_, endpoint| is_in_use(endpoint) || endpoint.limit() > cutoff);
    }
}

fn is_in_use(endpoint: &Arc<Endpoint>) -> bool {
    Arc::strong_count(endpoint) > 1 || endpoint.has_connections()
}

/// Closes the pool's expired connections at intervals. Returns when the pool is dropped or no endpoint is in use. An
/// endpoint is in use while it has pooled connections or something outside the pool holds it.
async fn close_expired_periodically(pool: Weak<Pool>) {
    loop {
        tokio::time::sleep(CLEANUP_INTERVAL).await;
        let Some(pool) = pool.upgrade() else { return };

        let endpoints = pool.endpoints.lock();
        let endpoints_in_use: Vec<_> = endpoints
            .values()
            .filter(|endpoint| is_in_use(endpoint))
            .cloned()
            .collect();
        if endpoints_in_use.is_empty() {
            // Clear the flag while `endpoints` is locked. `Pool::endpoint` checks it under the same lock, so its next
            // call is sure to start this task again.
            pool.is_cleanup_running.store(false, Ordering::Relaxed);
            return;
        }
        drop(endpoints);

        for endpoint in endpoints_in_use {
            endpoint.close_expired();
        }
    }
}
