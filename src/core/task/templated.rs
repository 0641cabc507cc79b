//! What a task with placeholders remembers, so that a run has the same values in all of its attempts. All types in here are stored:
//! frozen. Instants are in milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

/// Empty for other tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Templated(pub(super) Option<Box<Remembered>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Remembered {
    pub(super) last_success_ms: Option<u64>,
    /// The runs that are open or can be redriven.
    pub(super) runs: Vec<(RunKey, Fixed)>,
}

/// The same for a run and its redrives, under any revision.
pub(super) type RunKey = (u64, Option<(u8, u32)>);

/// What the placeholders of a run depend on, besides its due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fixed {
    /// That of its first attempt.
    pub revision: u32,
    /// `None` before the first success.
    pub last_success_ms: Option<u64>,
    /// Business days count by the version of the calendar at this instant.
    pub calendar_ms: u64,
}

impl Templated {
    pub fn note_success(&mut self, due_ms: Option<u64>) {
        if due_ms.is_some() {
            let last_ms = &mut self.0.get_or_insert_default().last_success_ms;
            *last_ms = due_ms.max(*last_ms);
        }
    }
}
