//! The calls for the list of runs.

use serde::{Deserialize, Serialize};

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RunsCall {}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RunsReply {}

impl RunsCall {
    /// Whether a missing response leaves the result unknown.
    pub(super) fn is_write(&self) -> bool {
        match *self {}
    }
}
