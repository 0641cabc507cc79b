//! The calls for deleting and reviving tasks.

use serde::{Deserialize, Serialize};

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LifecycleCall {}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LifecycleReply {}

impl LifecycleCall {
    /// Whether a missing response leaves the result unknown.
    pub(super) fn is_write(&self) -> bool {
        match *self {}
    }
}
