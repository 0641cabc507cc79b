//! The calls for long jobs.

use serde::{Deserialize, Serialize};

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum JobsCall {}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum JobsReply {}

impl JobsCall {
    /// Whether a missing response leaves the result unknown.
    pub(super) fn is_write(&self) -> bool {
        match *self {}
    }
}
