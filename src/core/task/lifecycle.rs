//! What a task remembers of its deletes and of its restarts. All types in here are stored: frozen.

use serde::{Deserialize, Serialize};

use xcron_types::limits::ANSWERED_KEPT;
use xcron_types::tasks::Fired;

/// `None` for a task that was never deleted or restarted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle(Option<Box<Remembered>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Remembered {
    /// Oldest first; at most `ANSWERED_KEPT`. They are apart from the task's other answers, so that restarts do not displace them.
    deletions: Vec<Deletion>,
    series: Option<Restarts>,
}

/// A delete that was answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The request's key; 0 if it had none.
    pub request: u128,
    /// The revision that was deleted.
    pub revision: u32,
    /// `None` if the task was deleted by an operation of release 0.1.0.
    pub fired: Option<Fired>,
}

/// A series of restarts without a run between them. Instants are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarts {
    /// When the first one was made.
    pub since_ms: u64,
    /// The due time that the last one has set. The series is over as soon as the task has another one.
    pub due_ms: u64,
}

impl Lifecycle {
    fn deletions(&self) -> &[Deletion] {
        self.0.as_ref().map_or(&[], |remembered| &remembered.deletions)
    }

    /// The answer to the delete with this key, if it was given.
    pub fn deletion_by(&self, request: u128) -> Option<Deletion> {
        let mut deletions = self.deletions().iter().copied();
        deletions.find(|deletion| request != 0 && deletion.request == request)
    }

    /// What the delete of this revision has found.
    pub fn fired(&self, revision: u32) -> Option<Fired> {
        self.deletions().last().filter(|last| last.revision == revision)?.fired
    }

    /// Whether this revision is known to have ended with a delete.
    pub fn was_deleted(&self, revision: u32) -> bool {
        self.deletions().iter().any(|deletion| deletion.revision == revision)
    }

    pub fn add(&mut self, deletion: Deletion) {
        let deletions = &mut self.0.get_or_insert_default().deletions;
        if deletions.len() >= ANSWERED_KEPT {
            // A request that found the task deleted already makes room before one that deleted it.
            let mut pairs = deletions.array_windows();
            let repeat = pairs.position(|[first, second]| first.revision == second.revision);
            deletions.remove(repeat.map_or(0, |first| first + 1));
        }
        deletions.push(deletion);
    }

    /// When the series began that has set the task's next due time.
    pub fn series_since_ms(&self, next_due_ms: Option<u64>) -> Option<u64> {
        let series = self.0.as_ref()?.series?;
        (Some(series.due_ms) == next_due_ms).then_some(series.since_ms)
    }

    pub fn set_series(&mut self, series: Option<Restarts>) {
        if series.is_some() || self.0.is_some() {
            self.0.get_or_insert_default().series = series;
        }
    }
}
