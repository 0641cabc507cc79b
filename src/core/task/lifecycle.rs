//! A task's record of its deletes and countdown restarts. These types are stored, so their encoding is frozen.

use serde::{Deserialize, Serialize};

use crate::task::outcome::Outcome;
use crate::task::pause::PauseState;
use crate::task::tracking::StoredTracking;
use xcron_types::limits::IDEMPOTENCY_RECORDS_KEPT;
use xcron_types::tasks::Fired;

/// A task's record of its deletes and countdown restarts. Holds `None` if it has had neither.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lifecycle(Option<Box<LifecycleRecord>>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct LifecycleRecord {
    /// Recent delete requests, oldest first; at most `IDEMPOTENCY_RECORDS_KEPT`. Kept apart from the task's other request keys, so
    /// that frequent restarts do not evict them.
    deletions: Vec<Deletion>,
    series: Option<Restarts>,
    /// The state needed to undo the latest delete. Serde skips it and the task's state stores it separately, because
    /// this struct's encoding is frozen.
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
    pub(crate) tracking: StoredTracking<'static>,
    pub(crate) series: Option<Restarts>,
}

/// Identifies the tombstone against which an undelete request was validated, so that a later write can be detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckedDelete {
    /// The revision of the exported definition.
    pub(crate) revision: u32,
    /// The request key of the task's latest delete. `None` means that the task has no tombstone.
    pub(crate) last_delete: Option<u128>,
    /// The next due time in the export, which is used only if the deleted task's record (its tombstone) has expired.
    pub(crate) exported_due_ms: Option<u64>,
}

/// A completed delete request, remembered so that a retry gets the same response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The request's idempotency key, or 0 if it had none.
    pub request: u128,
    /// The revision that was deleted.
    pub revision: u32,
    /// Whether the callback was sent before the delete. `None` if the task was deleted by an `Op::Delete`, which only
    /// old logs have.
    pub fired: Option<Fired>,
}

/// Consecutive restarts of a countdown (a one-shot task with `schedule.after`) with no run in between, called a series.
/// Times are in milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restarts {
    /// The time of the series' first restart, from which `max_wait` counts.
    pub since_ms: u64,
    /// The due time set by the latest restart. The series ends as soon as the task's next due time differs from this.
    pub due_ms: u64,
}

impl Lifecycle {
    fn deletions(&self) -> &[Deletion] {
        self.0.as_ref().map_or(&[], |record| &record.deletions)
    }

    /// The remembered result of the delete request with this idempotency key, if any.
    pub(crate) fn deletion_by(&self, request: u128) -> Option<Deletion> {
        let mut deletions = self.deletions().iter().copied();
        deletions.find(|deletion| request != 0 && deletion.request == request)
    }

    /// Whether the callback was sent before `revision` was deleted. `None` if the latest delete has no verdict for this
    /// revision.
    pub fn fired(&self, revision: u32) -> Option<Fired> {
        self.deletions().last().filter(|last| last.revision == revision)?.fired
    }

    /// Whether an earlier task with this id is known to have been deleted.
    pub(crate) fn was_ever_deleted(&self) -> bool {
        !self.deletions().is_empty()
    }

    /// Whether this revision is known to have ended with a delete.
    pub(crate) fn was_deleted(&self, revision: u32) -> bool {
        self.deletions().iter().any(|deletion| deletion.revision == revision)
    }

    /// The request keys of the deletes of this revision. The first has deleted the task, and the others found it deleted.
    pub(crate) fn deletes_of(&self, revision: u32) -> impl Iterator<Item = u128> {
        self.deletions()
            .iter()
            .filter(move |deletion| deletion.revision == revision)
            .map(|deletion| deletion.request)
    }

    pub(crate) fn saved_for_undelete(&self) -> Option<&ClearedState> {
        self.0.as_ref()?.cleared.as_deref()
    }

    pub(crate) fn set_saved_for_undelete(&mut self, cleared: Option<Box<ClearedState>>) {
        if cleared.is_some() || self.0.is_some() {
            self.0.get_or_insert_default().cleared = cleared;
        }
    }

    pub(crate) fn countdown_restarts(&self) -> Option<Restarts> {
        self.0.as_ref()?.series
    }

    pub fn add(&mut self, deletion: Deletion) {
        let deletions = &mut self.0.get_or_insert_default().deletions;
        if deletions.len() >= IDEMPOTENCY_RECORDS_KEPT {
            // Prefer to evict a request that found the task already deleted, rather than the one that deleted it.
            let mut pairs = deletions.array_windows();
            let repeat = pairs.position(|[first, second]| first.revision == second.revision);
            deletions.remove(repeat.map_or(0, |first| first + 1));
        }
        deletions.push(deletion);
    }

    /// The time of the first of the countdown's consecutive restarts with no run in between. `None` if `next_due_ms`
    /// was not set by a restart.
    pub(crate) fn series_since_ms(&self, next_due_ms: Option<u64>) -> Option<u64> {
        let series = self.countdown_restarts()?;
        (Some(series.due_ms) == next_due_ms).then_some(series.since_ms)
    }

    pub(crate) fn set_series(&mut self, series: Option<Restarts>) {
        if series.is_some() || self.0.is_some() {
            self.0.get_or_insert_default().series = series;
        }
    }
}
