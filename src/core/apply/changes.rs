//! The changes of one applied batch: rows to write, entries of the due index, and counters for the metrics.

use bytes::Bytes;

use crate::apply::timers::{DueEntry, TimerKind, timers_of};
use crate::apply::touched::{LoadedTask, TaskChange, TouchedRow};
use crate::auxiliary::AuxKey;
use crate::directory::Directory;
use crate::group::digest_of_row;
use crate::reason::Reason;
use crate::secondary_index::{IndexTerm, index_terms_of, listed_id};
use crate::stored;
use crate::task::{Outcome, TaskState, Verdict};
use xcron_types::id::{TaskId, TaskKey};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DueChange {
    /// When the leader must look at the task, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub key: TaskKey,
    /// The entry before the batch; `None` if there was none.
    pub before: Option<DueEntry>,
    /// The entry after the batch; `None` if it is removed.
    pub after: Option<DueEntry>,
}

/// A task gets an index term, or loses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexChange {
    pub index_term: IndexTerm,
    pub key: TaskKey,
    /// Whether the task has the index term after the batch.
    pub is_there: bool,
}

/// Lists find a task by its id from now on, or not any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdChange {
    pub id: TaskId,
    /// Whether the task is listed after the batch.
    pub is_there: bool,
}

/// How often each thing happened in a batch; for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub created: u64,
    /// Tasks deleted by clients.
    pub deleted: u64,
    /// Tasks replaced by clients.
    pub updated: u64,
    /// Fires with the outcome "delivered".
    pub delivered: u64,
    /// Fires with the outcome "failed".
    pub failed: u64,
    /// Due times that were skipped because no node could fire them.
    pub skipped_misfire: u64,
    /// Due times that were skipped because an earlier fire of the task was not finished.
    pub skipped_overlap: u64,
    /// Fires that were skipped because the result of their only attempt is unknown.
    pub skipped_unknown: u64,
    /// Due times that were skipped because the task was paused.
    pub skipped_paused: u64,
    /// Due times that were skipped because a client asked for it.
    pub skipped_asked: u64,
    /// Fires that were cancelled.
    pub cancelled: u64,
    /// Next due times that were corrected to match their schedule.
    pub rescheduled: u64,
}

impl Tally {
    /// Counts a final outcome.
    pub(crate) fn count(&mut self, outcome: &Outcome) {
        let counter = match outcome.verdict {
            Verdict::Delivered => &mut self.delivered,
            Verdict::Failed => &mut self.failed,
            Verdict::Cancelled => &mut self.cancelled,
            Verdict::Skipped => match outcome.reason {
                Reason::Overlap => &mut self.skipped_overlap,
                Reason::Unknown => &mut self.skipped_unknown,
                Reason::Paused => &mut self.skipped_paused,
                Reason::Asked => &mut self.skipped_asked,
                _ => &mut self.skipped_misfire,
            },
        };
        *counter += outcome.count;
    }
}

/// The changes of a batch, in key order. The store writes them atomically, then the window of the group receives them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Task rows to write; `None` removes the row.
    pub tasks: Vec<(TaskKey, Option<Vec<u8>>)>,
    /// State rows to write; `None` removes the row.
    pub states: Vec<(TaskKey, Option<Vec<u8>>)>,
    /// Pages of histories to write, by task and number; `None` removes the page.
    pub pages: Vec<(TaskKey, u32, Option<Vec<u8>>)>,
    /// Auxiliary rows to write; `None` removes the row.
    pub auxiliary: Vec<(AuxKey, Option<Vec<u8>>)>,
    /// Entries of the due index that are added, removed, or must be read again.
    pub dues: Vec<DueChange>,
    /// Index terms that tasks get or lose.
    pub index_terms: Vec<IndexChange>,
    pub ids: Vec<IdChange>,
    /// Tasks whose queued fires must not start any more.
    pub cancelled: Vec<TaskKey>,
    /// The new directory, if it was changed.
    pub directory: Option<Vec<u8>>,
    pub tally: Tally,
}

/// The directory has no task key: its row is hashed into the group's digest under this one.
const DIRECTORY: TaskKey = TaskKey([0; 16]);

/// Adds the new directory to `changes`. Takes the digest of all rows and returns the new one.
pub(crate) fn collect_directory(before: &Directory, after: &Directory, changes: &mut Changes, digest: u64) -> u64 {
    let row = stored::encode_directory(after);
    let hash = |row: &[u8]| digest_of_row(DIRECTORY, row);
    // Before the first edit there is no row.
    let old = if before.revision == 0 {
        0
    } else {
        hash(&stored::encode_directory(before))
    };
    let digest = digest.wrapping_sub(old).wrapping_add(hash(&row));
    changes.directory = Some(row);
    digest
}

/// Whether a task with a calendar has one more run to send. The dispatcher may have deferred the task, because its
/// schedule waits for an extension of the calendar, and would not notice the run.
fn has_new_run_beside_calendar(loaded: &LoadedTask) -> bool {
    let runs_to_send = |state: &TaskState| state.live.iter().filter(|live| !live.is_running()).count();
    let (Some(before), Some(after)) = (&loaded.stored_state, &loaded.state) else {
        return false;
    };
    let keeps_due_time = after.next_due_ms == before.next_due_ms;
    after.definition_summary.calendar.is_some() && keeps_due_time && runs_to_send(after) > runs_to_send(before)
}

/// Adds the changes of one task to `changes`. Takes the digest of all rows and returns the new one.
pub(crate) fn collect(key: TaskKey, loaded: &mut LoadedTask, changes: &mut Changes, digest: u64) -> u64 {
    match std::mem::take(&mut loaded.definition) {
        TaskChange::Keep => {}
        TaskChange::Put(bytes) => changes.tasks.push((key, Some(bytes))),
        TaskChange::Drop => changes.tasks.push((key, None)),
    }
    if has_new_run_beside_calendar(loaded) {
        loaded.refresh_dispatcher();
    }
    if loaded.refreshes_dispatcher {
        changes.cancelled.push(key);
    }
    let pages = loaded.pages.iter();
    let pages = pages.map(|(number, page)| (key, *number, page.as_ref().map(stored::encode_page)));
    changes.pages.extend(pages);
    if loaded.stored_state == loaded.state {
        return digest;
    }
    let before = loaded.stored_state.as_ref().map_or_default(timers_of);
    let after = loaded.state.as_ref().map_or_default(timers_of);
    let change = |at_ms: &u64| DueChange {
        at_ms: *at_ms,
        key,
        before: before.get(at_ms).copied(),
        after: after.get(at_ms).copied(),
    };
    let dropped = before.keys().filter(|at| !after.contains_key(at));
    // An unchanged entry is reported too if the fires of the task were cancelled: the window may have taken it already.
    // Likewise if it now stands for another fire, which was queued in the same millisecond.
    let has_other_fires =
        loaded.stored_state.as_ref().map(|state| &state.live) != loaded.state.as_ref().map(|state| &state.live);
    let is_new = |at, entry: &DueEntry| {
        loaded.refreshes_dispatcher
            || (has_other_fires && entry.kind == TimerKind::Retry)
            || before.get(at) != Some(entry)
    };
    let put = after.iter().filter(|(at, entry)| is_new(at, entry));
    changes.dues.extend(dropped.chain(put.map(|(at, _)| at)).map(change));
    collect_index_terms(key, (loaded.stored_state.as_ref(), loaded.state.as_ref()), changes);
    let row = loaded.state.as_ref().map(stored::encode_state);
    let digest_after = row.as_ref().map_or(0, |row| digest_of_row(key, row));
    changes.states.push((key, row));
    digest.wrapping_sub(loaded.digest_before).wrapping_add(digest_after)
}

/// Adds the index terms, and the id, that the task has on only one side of the batch.
fn collect_index_terms(key: TaskKey, (before, after): (Option<&TaskState>, Option<&TaskState>), changes: &mut Changes) {
    let (old, new) = (before.and_then(listed_id), after.and_then(listed_id));
    if old != new {
        let change = |id: &TaskId, is_there| IdChange {
            id: id.clone(),
            is_there,
        };
        let dropped = old.map(|id| change(id, false));
        changes
            .ids
            .extend(dropped.into_iter().chain(new.map(|id| change(id, true))));
    }
    let [mut before, mut after] =
        [before, after].map(|state| state.map_or_else(Vec::new, |state| index_terms_of(state).collect()));
    // A ledger may have a thousand failures, each with an index term.
    before.sort_unstable();
    after.sort_unstable();
    for (from, other, is_there) in [(&before, &after, false), (&after, &before, true)] {
        let new = from
            .iter()
            .copied()
            .filter(|index_term| other.binary_search(index_term).is_err());
        changes.index_terms.extend(new.map(|index_term| IndexChange {
            index_term,
            key,
            is_there,
        }));
    }
}

/// Adds one row's change to `changes`, and returns the group's `digest` updated for that change.
pub(crate) fn collect_row(key: AuxKey, row: TouchedRow, changes: &mut Changes, digest: u64) -> u64 {
    if row.before == row.after {
        return digest;
    }

    let hash = |value: &Option<Bytes>| value.as_ref().map_or(0, |value| key.digest(value));
    let digest = digest.wrapping_sub(hash(&row.before)).wrapping_add(hash(&row.after));
    changes.auxiliary.push((key, row.after.map(Vec::from)));
    digest
}
