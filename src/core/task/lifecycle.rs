//! What a task remembers of its deletes and of its restarts. All types in here are stored: frozen.

use serde::{Deserialize, Serialize};

use crate::task::outcome::Outcome;
use crate::task::pause::PauseState;
use crate::task::tracking::Tracking;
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
    /// Stored in a section of its own, because this struct is frozen.
    #[serde(skip)]
    cleared: Option<Box<ClearedState>>,
}

/// The state that a delete has cleared. The tombstone keeps it, so that the delete can be undone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClearedState {
    /// The outcomes of the runs that the delete has cancelled. The schedule's next due time comes last.
    pub(crate) runs: Vec<Outcome>,
    pub(crate) failed: Vec<Outcome>,
    pub(crate) pause: Option<PauseState>,
    pub(crate) tracking: Tracking,
    pub(crate) series: Option<Restarts>,
}

/// The state for which an undelete was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedDelete {
    /// The revision of the exported definition.
    pub(crate) revision: u32,
    /// The request key of the task's latest delete. `None` means that the task has no tombstone.
    pub(crate) last_delete: Option<u128>,
    /// The next due time in the export, which is used only without a tombstone.
    pub(crate) exported_due_ms: Option<u64>,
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

    /// The request keys of the deletes of this revision. The first has deleted the task, and the others found it deleted.
    pub(crate) fn deletes_of(&self, revision: u32) -> impl Iterator<Item = u128> {
        self.deletions()
            .iter()
            .filter(move |deletion| deletion.revision == revision)
            .map(|deletion| deletion.request)
    }

    pub(crate) fn cleared(&self) -> Option<&ClearedState> {
        self.0.as_ref()?.cleared.as_deref()
    }

    pub(crate) fn set_cleared(&mut self, cleared: Option<Box<ClearedState>>) {
        if cleared.is_some() || self.0.is_some() {
            self.0.get_or_insert_default().cleared = cleared;
        }
    }

    pub(crate) fn series(&self) -> Option<Restarts> {
        self.0.as_ref()?.series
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
        let series = self.series()?;
        (Some(series.due_ms) == next_due_ms).then_some(series.since_ms)
    }

    pub fn set_series(&mut self, series: Option<Restarts>) {
        if series.is_some() || self.0.is_some() {
            self.0.get_or_insert_default().series = series;
        }
    }
}
