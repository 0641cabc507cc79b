//! The state in which a task begins, if not the usual one.

use serde::{Deserialize, Serialize};

/// Logs contain it: frozen. Instants are in milliseconds since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outset {
    /// It is paused: until when, and the client's note.
    pub pause: Option<(Option<u64>, String)>,
    /// The rest is the progress of an imported task.
    pub created_ms: Option<u64>,
    pub runs: u32,
    pub last_success_ms: Option<u64>,
}
