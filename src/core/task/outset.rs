//! The initial state of a task that is created paused, or with imported progress.

use serde::{Deserialize, Serialize};

/// The initial state of a new task. Stored in the log, so the encoding is frozen. Times are in milliseconds since the
/// Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialState {
    /// If the task starts paused: the optional end of the pause, and the client's note.
    pub pause: Option<(Option<u64>, String)>,
    /// The original creation time of an imported task. `runs` and `last_success_ms` also come from the import.
    pub created_ms: Option<u64>,
    pub runs: u32,
    pub last_success_ms: Option<u64>,
}
