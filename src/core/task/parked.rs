//! Parked runs: runs with persistent retries whose next attempt is far away, and which their leader may wake
//! earlier (doc/design/recovery.md).
//!
//! These types are stored, so their encoding is frozen. Times are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::reason::Reason;
use crate::target::Target;
use crate::task::fire::{FireKey, LiveFire, Phase};
use xcron_types::id::TaskKey;

/// Identifies the parked runs that probably fail and recover together: those with one flow, one host and similar paths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Route {
    /// The hash of the namespace.
    pub namespace: u64,
    /// The hash of the flow, the host and the path.
    pub number: u64,
}

impl Route {
    pub const fn new(namespace: u64, number: u64) -> Self {
        Self { namespace, number }
    }
}

/// A run that waits for a distant retry. The record is valid until the run's next attempt is made or moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ParkedRun {
    pub key: TaskKey,
    pub fire: FireKey,
    pub route: Route,
    /// The flow whose limits the run shares.
    pub flow: Target,
    /// The number of attempts made so far.
    pub attempts: u16,
    /// The revision of the task whose request has failed.
    pub(crate) revision: u32,
    /// When the next attempt is due if nothing wakes the run.
    pub(crate) retry_ms: u64,
    /// The earliest time for the next attempt, which allows for `Retry-After`, for a handler that timed out, and for
    /// the limit on attempts that reach the handler.
    pub not_before_ms: u64,
    /// The earliest time at which the run may be used to test whether its receiver is back.
    pub probe_from_ms: u64,
    /// Whether the last attempt failed because the receiver was unavailable.
    pub was_unavailable: bool,
}

impl ParkedRun {
    /// A run for tests, which may be woken at any time.
    #[cfg(feature = "testing")]
    pub fn due_at(due_ms: u64) -> Self {
        Self {
            key: TaskKey([0; 16]),
            fire: FireKey::scheduled(due_ms),
            route: Route::default(),
            flow: Target::default(),
            attempts: 1,
            revision: 1,
            retry_ms: u64::MAX,
            not_before_ms: 0,
            probe_from_ms: 0,
            was_unavailable: false,
        }
    }

    /// The run's place among the parked runs of its route.
    pub fn position(&self) -> u128 {
        position_of(self.key, self.fire)
    }

    /// Whether `live` is this run, and still waits for the attempt for which it was parked.
    pub(crate) fn describes(&self, live: &LiveFire) -> bool {
        live.fire == self.fire
            && live.attempts == self.attempts
            && matches!(live.phase, Phase::Retrying { at_ms, .. } if at_ms == self.retry_ms)
    }
}

/// Sorts runs by due time. Runs with one due time are shuffled, because the order of their keys would wake one Raft
/// group after the other. Positions are stored, so this function is frozen.
pub fn position_of(key: TaskKey, fire: FireKey) -> u128 {
    let shuffled = xxh3_64_with_seed(&key.0, 0).wrapping_add(fire.number.into());
    (u128::from(fire.due_ms) << 64) | u128::from(shuffled)
}

/// Whether a failure suggests that the receiver cannot take any request, as opposed to failing on this request.
pub fn is_unavailable(reason: Reason) -> bool {
    matches!(reason, Reason::None(_) | Reason::Http(429 | 502..=504))
}
