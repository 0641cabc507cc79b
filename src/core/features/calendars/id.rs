//! The id by which tasks and operations name a calendar.

use serde::{Deserialize, Serialize};

use xcron_types::id::TaskKey;

/// A hash that identifies a calendar within a group. The id and the values derived from it are stored, so their
/// computation is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CalendarId(pub(super) [u8; 8]);

impl CalendarId {
    pub fn of(namespace: &str, name: &str) -> Self {
        Self::of_key(&format!("{namespace}/{name}"))
    }

    /// The id of the calendar with the directory key `namespace/name`.
    pub fn of_key(key: &str) -> Self {
        Self(*TaskKey::of(key.as_bytes()).0.first_chunk().expect("a key has 16 bytes"))
    }
}
