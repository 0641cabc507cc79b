//! Stores when each flow (a set of tasks that share rate limits) with a very low rate was last allowed to send a
//! callback, in the Raft group responsible for the flow. Without this record a new leader would have to wait a whole
//! rate-limit interval before sending, which can be an hour or more.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::target::Target;
use xcron_types::id::TaskKey;
use xcron_types::limits::FLOWS_MAX;

/// Records that the rate limit of a flow (a set of tasks that share limits) allowed one callback at `at_ms`. Stored in
/// the log, so the encoding is frozen. Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimitSlot {
    pub flow: Target,
    pub at_ms: u64,
    /// When the rate-limit interval that began with this slot ends.
    pub until_ms: u64,
}

/// For each flow with a very low rate limit, when the limit last allowed a callback; oldest first. Stored, so the
/// encoding is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimitSlots(Vec<RateLimitSlot>);

impl AuxRow for RateLimitSlots {
    const KIND: AuxKind = AuxKind::FlowTurns;
}

impl RateLimitSlots {
    pub fn row(home: TaskKey) -> AuxKey {
        Self::key([], home)
    }

    pub fn last_ms(&self, flow: Target) -> Option<u64> {
        self.0.iter().find(|turn| turn.flow == flow).map(|turn| turn.at_ms)
    }

    #[must_use]
    pub fn with(mut self, new: RateLimitSlot) -> Self {
        self.0.retain(|turn| turn.flow != new.flow && turn.until_ms > new.at_ms);
        self.0.push(new);
        self.0.drain(..self.0.len().saturating_sub(FLOWS_MAX));
        self
    }
}
