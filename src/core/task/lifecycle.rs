//! What a task remembers of its deletion and of its restarts.

use serde::{Deserialize, Serialize};

/// Stored: frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle {}
