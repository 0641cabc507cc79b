//! The calls for the responses of attempts.

use serde::{Deserialize, Serialize};

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DetailsCall {}

/// Sent between nodes: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum DetailsReply {}

impl DetailsCall {
    /// Whether a missing response leaves the result unknown.
    pub(super) fn is_write(&self) -> bool {
        match *self {}
    }
}
