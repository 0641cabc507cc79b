//! How old this node's copy of the directory may be, and what that means.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use xcron_runtime::clock::Clock;
use xcron_types::id::{NodeHex, NodeId};
use xcron_types::limits::{DIRECTORY_OUTDATED_MS, DIRECTORY_STALE_MS_MAX};

/// Cheap handle to the time at which the directory's leader has last confirmed this node's copy.
#[derive(Clone)]
pub struct DirectoryAge {
    clock: Arc<dyn Clock>,
    started_ms: u64,
    /// When a question was sent that the leader has answered, by the monotonic clock.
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
        // Answers may overtake each other.
        *confirmed_ms = Some(asked_ms).max(*confirmed_ms);
    }

    /// Whether it was confirmed within this time, in milliseconds.
    pub(super) fn is_within(&self, age_ms: u64) -> bool {
        let confirmed_ms = *self.confirmed_ms.lock();
        confirmed_ms.is_some_and(|confirmed_ms| self.clock.monotonic_ms() < confirmed_ms + age_ms)
    }

    /// Milliseconds since the last confirmation, or without one since the start.
    pub fn ms(&self) -> u64 {
        let since_ms = self.confirmed_ms.lock().unwrap_or(self.started_ms);
        self.clock.monotonic_ms().saturating_sub(since_ms)
    }

    /// Whether the node accepts the tokens of its copy.
    pub fn accepts_tokens(&self) -> bool {
        self.is_within(DIRECTORY_STALE_MS_MAX)
    }

    /// The line in the cluster's status for a node with a copy of this age, if that is out of date.
    pub fn problem(node: NodeId, age_ms: u64) -> Option<String> {
        (age_ms >= DIRECTORY_OUTDATED_MS).then(|| {
            format!(
                "The directory on node {} may be stale: its leader has not responded for {} s. The node may miss \
                 token revocations, pauses and quotas, and after {} s it rejects all tokens except the operator's",
                NodeHex(node),
                age_ms / 1_000,
                DIRECTORY_STALE_MS_MAX / 1_000
            )
        })
    }
}
