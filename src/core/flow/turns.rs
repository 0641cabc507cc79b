//! Stores the latest rate-limit slot of each slow flow, in the flow's home group. Without this record a new leader
//! would have to wait a whole interval, which can be an hour or more.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::target::Target;
use xcron_types::id::TaskKey;
use xcron_types::limits::FLOWS_MAX;

/// A rate-limit slot that a flow used at `at_ms`. Stored in the log, so the encoding is frozen. Times are in
/// milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimitSlot {
    pub flow: Target,
    pub at_ms: u64,
    /// When the rate-limit interval that began with this slot ends.
    pub until_ms: u64,
}

/// The latest rate-limit slot of each slow flow, oldest first. Stored, so the encoding is frozen.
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
