//! The calls for alerts.

use serde::{Deserialize, Serialize};

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AlertsCall {}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AlertsReply {}

impl AlertsCall {
    /// Whether a missing response leaves the result unknown.
    pub(super) fn is_write(&self) -> bool {
        match *self {}
    }
}
