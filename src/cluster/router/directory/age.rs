//! Tracks how stale this node's copy of the directory (the replicated cluster settings, including API tokens) may be,
//! and decides when it is too stale to authenticate tokens.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use xcron_runtime::clock::Clock;
use xcron_types::cluster::ClusterProblem;
use xcron_types::id::{NodeHex, NodeId};
use xcron_types::limits::{DIRECTORY_OUTDATED_MS, DIRECTORY_STALE_MS_MAX};

/// Tracks when the leader of the directory (the replicated cluster settings) last confirmed that this node's copy of it
/// is up to date. Clones share the state.
#[derive(Clone)]
pub struct DirectoryAge {
    clock: Arc<dyn Clock>,
    started_ms: u64,
    /// When this node sent the latest request to which the leader responded, on the monotonic clock. `None` before the
    /// first response.
    confirmed_ms: Arc<Mutex<Option<u64>>>,
}

impl fmt::Debug for DirectoryAge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DirectoryAge").field(&self.ms()).finish()
    }
}

impl DirectoryAge {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            started_ms: clock.monotonic_ms(),
            clock,
            confirmed_ms: Arc::default(),
        }
    }

    pub(super) fn confirm(&self, asked_ms: u64) {
        let mut confirmed_ms = self.confirmed_ms.lock();
        // Keep the maximum, because responses can arrive out of order.
        *confirmed_ms = Some(asked_ms).max(*confirmed_ms);
    }

    /// Whether the leader has confirmed this node's copy of the directory (the cluster settings) as up to date within
    /// the last `age_ms` milliseconds.
    pub(super) fn is_within(&self, age_ms: u64) -> bool {
        let confirmed_ms = *self.confirmed_ms.lock();
        confirmed_ms.is_some_and(|confirmed_ms| self.clock.monotonic_ms() < confirmed_ms + age_ms)
    }

    /// Returns the milliseconds since the leader last confirmed that this node's copy of the directory (the cluster
    /// settings) is up to date, or since startup if it never has.
    pub fn ms(&self) -> u64 {
        let since_ms = self.confirmed_ms.lock().unwrap_or(self.started_ms);
        self.clock.monotonic_ms().saturating_sub(since_ms)
    }

    /// Whether this node's copy of the directory (the replicated cluster settings, including tokens) is recent enough
    /// to authenticate API tokens.
    pub fn accepts_tokens(&self) -> bool {
        self.is_within(DIRECTORY_STALE_MS_MAX)
    }

    /// Returns a problem message for the cluster's status if `node`'s copy of the directory (the replicated cluster
    /// settings) is outdated. `age_ms` is the time since the leader last confirmed that copy.
    pub fn problem(node: NodeId, age_ms: u64) -> Option<String> {
        Self::finding(node, age_ms).map(|problem| problem.to_string())
    }

    pub(crate) fn finding(node: NodeId, age_ms: u64) -> Option<ClusterProblem> {
        if age_ms < DIRECTORY_OUTDATED_MS {
            return None;
        }
        Some(ClusterProblem::StaleDirectory {
            node: NodeHex(node).to_string(),
            age_secs: age_ms / 1_000,
        })
    }
}
