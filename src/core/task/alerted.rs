//! What a task remembers for the alert rules that match it.

use serde::{Deserialize, Serialize};

/// Stored: frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alerted {}
