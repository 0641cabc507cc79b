//! The long jobs of a task that a receiver has accepted.

use serde::{Deserialize, Serialize};

/// Stored: frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskJobs {}
