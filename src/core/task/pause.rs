//! The pause of a task. Stored, so the encoding is frozen.

use serde::{Deserialize, Serialize};

/// A pause that a client has put on a task. While it lasts, the schedule starts no runs, and retries wait.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseState {
    /// Start of the pause, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// When the pause ends by itself, in milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
    /// The client's note.
    pub note: String,
}
