//! Decides whether a delete may be undone (doc/undo-delete.md).
//!
//! A deleted task leaves a tombstone until its retention ends: its state, without its definition. An undelete joins the definition
//! from a backup with that state, so the task continues from the delete, however old the backup is.
//!
//! | Step | File |
//! |---|---|
//! | The delete keeps the pause and the open failures in the tombstone | `apply/tracking.rs` |
//! | The accepting node reads the tombstone, and checks it | this one |
//! | The leader computes the next run and the runs in doubt | `intent/decide/undelete.rs` |
//! | Every replica restores the task, unless another delete has arrived | `apply/undelete.rs` |

use crate::reason::Reason;
use crate::task::lifecycle::{CheckedDelete, ClearedState};
use crate::task::{Definition, Life, Outcome, Schedule, TaskState, Trigger};
use xcron_types::imports::{UndeleteQuery, UndeleteResult};
use xcron_types::json::Timestamp;

/// The first 48 bits of the request key of a bulk delete. Tombstones store the key, so the value is frozen.
const BULK_TAG: u128 = 0x6275_6c6b_646c;
const UNTAGGED_BITS: u32 = 80;

impl CheckedDelete {
    /// Whether `state` is still the tombstone that was checked, meaning that the task's id has had no write since.
    pub(crate) fn holds_for(self, state: Option<&TaskState>) -> bool {
        self.last_delete == state.map(last_delete)
            && state.is_none_or(|state| state.life == Life::Deleted && state.revision == self.revision)
    }
}

/// Tags the request key of a bulk delete. An undo can then tell it from an application's own delete in the same second,
/// such as cancelling the timeout of a paid order.
pub fn bulk_delete_key(key: u128) -> u128 {
    (BULK_TAG << UNTAGGED_BITS) | (key & ((1 << UNTAGGED_BITS) - 1))
}

pub fn was_deleted_in_bulk(state: &TaskState) -> bool {
    state.lifecycle.deletes_of(state.revision).next().is_some_and(is_bulk)
}

fn is_bulk(key: u128) -> bool {
    key >> UNTAGGED_BITS == BULK_TAG
}

fn last_delete(state: &TaskState) -> u128 {
    state.lifecycle.deletes_of(state.revision).last().unwrap_or(0)
}

/// Checks whether the deleted task in `state` may be undeleted as `query` asks. The error says why it must be left
/// alone.
pub fn check(
    query: &UndeleteQuery,
    definition: &Definition,
    state: Option<&TaskState>,
    deleted_ms: Option<u64>,
) -> Result<CheckedDelete, UndeleteResult> {
    let checked = CheckedDelete {
        revision: query.revision,
        last_delete: state.map(last_delete),
        exported_due_ms: query.next_due_at.map(Timestamp::as_millis),
    };
    let Some(state) = state else {
        return (query.include_forgotten == Some(true))
            .then_some(checked)
            .ok_or(UndeleteResult::Forgotten);
    };
    let window = query.deleted_since.map_or(0, Timestamp::as_millis)
        ..=query.deleted_until.map_or(u64::MAX, Timestamp::as_millis);
    let is_selected = deleted_ms.is_some_and(|at_ms| window.contains(&at_ms))
        && (query.only_bulk != Some(true) || was_deleted_in_bulk(state));
    let cleared = cleared_state(state);
    // Even a finished task with `period` is worth restoring, because child tasks may still depend on its periods.
    let has_periods = definition.period.is_some() && state.lifecycle.was_deleted(state.revision);
    let has_work = !cleared.runs.is_empty() || !cleared.failed.is_empty() || state.extract.stays_pending || has_periods;
    let is_deleted_again = !state.lifecycle.deletes_of(state.revision).skip(1).all(is_bulk);
    if state.life != Life::Deleted {
        Err(UndeleteResult::Exists)
    } else if !is_selected {
        Err(UndeleteResult::NotSelected)
    } else if !has_work {
        Err(UndeleteResult::Finished)
    } else if is_deleted_again && query.include_deleted_again != Some(true) {
        Err(UndeleteResult::DeletedAgain)
    } else if state.revision != query.revision || is_other_task(definition, state, &cleared.runs) {
        Err(UndeleteResult::Changed)
    } else {
        Ok(checked)
    }
}

/// Whether the deleted task's record, `state`, evidently belongs to a different task than `definition`. Equal revisions
/// prove nothing, because revisions restart once an id has expired.
fn is_other_task(definition: &Definition, state: &TaskState, runs: &[Outcome]) -> bool {
    let mut units = definition.period.iter().zip(state.any_ledger());
    // Compare the due time only for a run without attempts, because only then does the state show whether a client
    // moved it.
    let unmoved = runs
        .last()
        .filter(|run| run.fire.trigger == Trigger::Schedule && run.attempts == 0 && !state.is_touched);
    units.any(|(rule, ledger)| rule.unit != ledger.unit)
        || matches!(definition.schedule, Schedule::Once { at_ms } if unmoved.is_some_and(|run| run.fire.due_ms != at_ms))
}

/// Whether a delete has cancelled this run. Runs of periods do not count, because the task's period ledger outlives the
/// delete and keeps track of them.
pub(crate) fn is_cancelled_by_delete(outcome: &Outcome) -> bool {
    outcome.reason == Reason::Deleted && outcome.fire.trigger.period().is_none()
}

/// The state that the delete cleared, such as the task's unfinished runs and its pause. The tombstone (the record of a
/// deleted task) has no copy of that state for a plain timer, or if an older release wrote it. In those cases the state
/// is rebuilt from the last outcomes.
pub(crate) fn cleared_state(tombstone: &TaskState) -> ClearedState {
    let mut cleared = tombstone.lifecycle.cleared().cloned().unwrap_or_else(|| {
        let last = tombstone
            .outcomes
            .rsplit(|outcome| !is_cancelled_by_delete(outcome))
            .next()
            .unwrap_or_default();
        let mut cleared = ClearedState {
            runs: last.to_vec(),
            ..ClearedState::default()
        };
        cleared
            .tracking
            .edit(|tracked| tracked.id_revision = last.last().map(Outcome::id_revision));
        cleared
    });
    cleared
        .runs
        .retain(|run| is_cancelled_by_delete(run) && run.fire.trigger != Trigger::Result);
    cleared
}
