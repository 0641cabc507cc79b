//! The latest turns of slow flows, in the group that is their home. A new leader cannot simply wait out an interval of an hour.

use serde::{Deserialize, Serialize};

use crate::auxiliary::{AuxKey, AuxKind, AuxRow};
use crate::target::Target;
use xcron_types::id::TaskKey;
use xcron_types::limits::FLOWS_MAX;

/// Logs contain it: frozen. Instants are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowTurn {
    pub flow: Target,
    pub at_ms: u64,
    /// The end of its interval.
    pub until_ms: u64,
}

/// The oldest first. Stored: frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowTurns(Vec<FlowTurn>);

impl AuxRow for FlowTurns {
    const KIND: AuxKind = AuxKind::FlowTurns;
}

impl FlowTurns {
    pub fn row(home: TaskKey) -> AuxKey {
        Self::key([], home)
    }

    pub fn last_ms(&self, flow: Target) -> Option<u64> {
        self.0.iter().find(|turn| turn.flow == flow).map(|turn| turn.at_ms)
    }

    #[must_use]
    pub fn with(mut self, new: FlowTurn) -> Self {
        self.0.retain(|turn| turn.flow != new.flow && turn.until_ms > new.at_ms);
        self.0.push(new);
        self.0.drain(..self.0.len().saturating_sub(FLOWS_MAX));
        self
    }
}
