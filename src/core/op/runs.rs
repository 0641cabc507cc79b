//! The operations on the list of runs.

use serde::{Deserialize, Serialize};

use crate::auxiliary::AuxKey;
use crate::task::AttemptKey;
use crate::task::Verdict;
use xcron_types::id::TaskKey;

/// An operation that maintains the list of runs. Stored in the log, so add variants only at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RunsOp {
    /// Makes the group start listing and counting outcomes, and does nothing else.
    Start,
    RemoveRuns(Box<RemoveRuns>),
    RemoveCounts(Box<RemoveCounts>),
    /// Drops the responses and job output of these attempts. Their runs stay in the history.
    DropOutput(Vec<(TaskKey, AttemptKey)>),
}

/// Removes the oldest runs from the list of finished runs for one namespace and verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveRuns {
    pub namespace: String,
    pub verdict: Verdict,
    /// The list's removal counter, [`crate::features::runs::ListUsage::removals`], as the leader read it before
    /// choosing `keys`. The operation does nothing if the counter has changed.
    pub removals: u64,
    pub keys: Vec<AuxKey>,
    /// The leader's scan found no run besides `keys` that ended before this time, in milliseconds since the Unix epoch.
    pub before_ms: u64,
}

/// Removes a namespace's oldest hourly counts of run outcomes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveCounts {
    pub namespace: String,
    pub keys: Vec<AuxKey>,
    /// The leader's scan found no counts besides `keys` before this hour.
    pub first_hour: u64,
}

impl RunsOp {
    /// The task whose runs this operation may end. Always `None` for these operations.
    pub(crate) fn ends_fires_of(&self) -> Option<TaskKey> {
        match self {
            Self::Start | Self::RemoveRuns(_) | Self::RemoveCounts(_) | Self::DropOutput(_) => None,
        }
    }
}
