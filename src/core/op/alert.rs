//! The operations on alerts.

use serde::{Deserialize, Serialize};

use xcron_types::id::TaskKey;

/// Logs contain it: append-only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlertOp {}

impl AlertOp {
    /// The task of which this operation may end fires.
    pub fn ends_fires_of(&self) -> Option<TaskKey> {
        match *self {}
    }
}
