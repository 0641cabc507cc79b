//! Decides whether a delete may be undone (doc/operate/emergencies.md#undo-a-bulk-delete).
//!
//! A deleted task leaves a tombstone until its retention ends: its state, without its definition. An undelete joins the
//! definition from a backup with that state, so the task continues from the delete, however old the backup is.
//!
//! | Step | File |
//! |---|---|
//! | The delete keeps the pause and the open failures in the tombstone | `apply/tracking.rs` |
//! | The accepting node reads the tombstone, and checks it | this one |
//! | The leader computes the next run and the runs in doubt | `intent/decide/undelete.rs` |
//! | Every replica restores the task, unless another delete has arrived | `apply/undelete.rs` |
//!
//! An undo relies on these facts:
//!
//! - A tombstone keeps the pause and the open failures, unless its task was a plain timer.
//! - Bulk deletes mark their request keys, so that an undo can tell them from a payment's delete in the same second.
//! - `xcron export --backup` replays the backup's log, and writes each task as it was just before its delete. A
//!   restore to one point in time would lack tasks that were created or edited after that point.
//!
//! The revision rises by one, and runs keep their `webhook-id`.
//!
//! - A run that is still ahead: It runs on time.
//! - A one-shot that came due while it was deleted: It was never sent, so it runs now, within its `misfire.grace`.
//! - Recurring runs that came due meanwhile: They follow `misfire`. With the policy `all`, the latest runs now, and
//!   one open failure counts the others for you to backfill.
//! - A run that was in flight, queued or retrying at the delete: It is an open failure in doubt, and alert rules
//!   report it. Ask the receiver, then retry or resolve it.
//! - A running job: It is in doubt too. The delete has told it to stop.
//! - Periods: The ledger continues. Periods that came due meanwhile run within `catch_up`, and one that the delete
//!   cancelled waits for you.
//!
//! Stored response bodies and pending calls to `on_result` do not return. A countdown (`after`) returns as an instant
//! (`at`).

use crate::reason::Reason;
use crate::task::lifecycle::{CheckedDelete, ClearedState};
use crate::task::tracking::{StoredTracking, Tracking};
use crate::task::{Definition, Life, Outcome, Schedule, TaskState, Trigger};
use xcron_types::imports::{UndeleteQuery, UndeleteResult};
use xcron_types::json::Timestamp;

/// The first 48 bits of the request key of a bulk delete. Tombstones store the key, so the value is frozen.
const BULK_TAG: u128 = 0x6275_6c6b_646c;
const UNTAGGED_BITS: u32 = 80;

impl CheckedDelete {
    /// Whether `state` is still the tombstone that was checked, meaning that the task's id has had no write since.
    pub(crate) fn is_still_latest_write(self, state: Option<&TaskState>) -> bool {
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

/// Checks whether a deleted task may be undeleted as `query` asks. The error says why it must be left alone.
///
/// `definition` comes from the backup. `state` is what the cluster now stores under the task's id, if anything.
/// `deleted_ms` is the time of the delete, if known.
pub fn check(
    query: &UndeleteQuery,
    definition: &Definition,
    state: Option<&TaskState>,
    deleted_ms: Option<u64>,
) -> Result<CheckedDelete, UndeleteResult> {
    match state {
        Some(state) if state.life != Life::Deleted => return Err(UndeleteResult::Exists),
        Some(tombstone) => check_tombstone(query, definition, tombstone, deleted_ms)?,
        // Without a record of the delete nothing can be checked, so the client must ask for such tasks explicitly.
        None if query.include_forgotten == Some(true) => {}
        None => return Err(UndeleteResult::Forgotten),
    }

    // The undelete is applied later. `last_delete` lets that step notice whether another delete has arrived since.
    Ok(CheckedDelete {
        revision: query.revision,
        last_delete: state.map(last_delete),
        // The next due time in the backup, which is used only if there is no tombstone.
        exported_due_ms: query.next_due_at.map(Timestamp::as_millis),
    })
}

/// Checks whether the delete that left `tombstone` may be undone with the backup's `definition`. The error says why
/// not.
fn check_tombstone(
    query: &UndeleteQuery,
    definition: &Definition,
    tombstone: &TaskState,
    deleted_ms: Option<u64>,
) -> Result<(), UndeleteResult> {
    if !matches_query_filters(query, tombstone, deleted_ms) {
        return Err(UndeleteResult::NotSelected);
    }

    // This is what the delete removed from the task, such as its unfinished runs and open failures.
    let cleared = cleared_state(tombstone);
    if !is_worth_restoring(definition, tombstone, &cleared) {
        // Restoring would gain nothing: no such work was lost, no more runs can come, and no other task can need its
        // periods.
        return Err(UndeleteResult::Finished);
    }

    // A tombstone remembers a second delete request. Say an operator deletes an order's timeout by mistake. When the
    // order is paid, the application also asks to delete that timeout. It must then stay deleted.
    if was_deleted_again_individually(tombstone) && query.include_deleted_again != Some(true) {
        return Err(UndeleteResult::DeletedAgain);
    }

    // The backup is outdated if the task was edited since, or if its id was given to a new task.
    // `query.revision` is the revision in the backup.
    let was_edited = tombstone.revision != query.revision;
    if was_edited || was_id_reused(definition, tombstone, &cleared.runs) {
        return Err(UndeleteResult::Changed);
    }
    Ok(())
}

/// Whether the deleted task had unfinished runs or open failures, or can still be of use without any.
fn is_worth_restoring(definition: &Definition, tombstone: &TaskState, cleared: &ClearedState) -> bool {
    // Child tasks may depend even on a finished task with `period`. Such a task must have been deleted by a request,
    // because expiry can leave a tombstone too.
    let has_periods = definition.period.is_some() && tombstone.lifecycle.was_deleted(tombstone.revision);
    let may_get_runs_later = tombstone.definition_summary.stays_pending;
    let has_failures = !cleared.failed.is_empty() || !tombstone.failures.ranges().is_empty();

    !cleared.runs.is_empty() || has_failures || may_get_runs_later || has_periods
}

/// Whether a request to delete just this task has arrived after the one that deleted it.
fn was_deleted_again_individually(tombstone: &TaskState) -> bool {
    let mut later_requests = tombstone.lifecycle.deletes_of(tombstone.revision).skip(1);
    later_requests.any(|request_key| !is_bulk(request_key))
}

/// Whether the delete has the time and the kind that `query` asks for.
fn matches_query_filters(query: &UndeleteQuery, state: &TaskState, deleted_ms: Option<u64>) -> bool {
    if query.only_bulk == Some(true) && !was_deleted_in_bulk(state) {
        return false;
    }

    let since_ms = query.deleted_since.map_or(0, Timestamp::as_millis);
    let until_ms = query.deleted_until.map_or(u64::MAX, Timestamp::as_millis);
    deleted_ms.is_some_and(|at_ms| (since_ms..=until_ms).contains(&at_ms))
}

/// Whether the deleted task evidently was a different task than the backup's `definition`, under the same id.
///
/// Comparing revisions is not enough, because they restart once an id has expired.
fn was_id_reused(definition: &Definition, tombstone: &TaskState, cancelled_runs: &[Outcome]) -> bool {
    has_other_period_unit(definition, tombstone) || has_other_one_shot_time(definition, tombstone, cancelled_runs)
}

/// Whether the deleted task counted its periods in another unit than `definition`, such as weeks instead of days.
fn has_other_period_unit(definition: &Definition, tombstone: &TaskState) -> bool {
    let Some(rule) = &definition.period else { return false };
    tombstone.any_ledger().is_some_and(|ledger| ledger.unit != rule.unit)
}

/// Whether `definition` is a one-shot, and the run that the delete cancelled was certainly scheduled for another time.
fn has_other_one_shot_time(definition: &Definition, tombstone: &TaskState, cancelled_runs: &[Outcome]) -> bool {
    let Schedule::Once { at_ms } = definition.schedule else {
        return false;
    };
    let Some(run) = cancelled_runs.last() else { return false };

    // Another time proves nothing if a client has moved the run. `is_touched` records a move, but only until the run's
    // first attempt.
    let may_have_been_moved = tombstone.is_touched || run.attempts > 0;
    run.fire.trigger == Trigger::Schedule && !may_have_been_moved && run.fire.due_ms != at_ms
}

/// Whether a delete has cancelled this run. Runs of periods do not count, because the task's period ledger outlives the
/// delete and keeps track of them.
pub(crate) fn is_cancelled_by_delete(outcome: &Outcome) -> bool {
    outcome.reason == Reason::Deleted && outcome.fire.trigger.period().is_none()
}

/// The state that the delete cleared, such as the task's unfinished runs and its pause. The tombstone (the record of a
/// deleted task) has no copy of that state for a plain timer, or if it is from before `ApplyRule::KeepLedgers`. In
/// those cases the state is rebuilt from the last outcomes.
pub(crate) fn cleared_state(tombstone: &TaskState) -> ClearedState {
    let mut cleared = match tombstone.lifecycle.saved_for_undelete() {
        Some(stored) => stored.clone(),
        None => rebuild_cleared_state(&tombstone.outcomes),
    };

    cleared
        .runs
        .retain(|run| is_cancelled_by_delete(run) && run.fire.trigger != Trigger::Result);
    cleared
}

/// Rebuilds the cleared state from the runs that the delete cancelled, which are at the end of `outcomes`.
fn rebuild_cleared_state(outcomes: &[Outcome]) -> ClearedState {
    let last_unrelated = outcomes.iter().rposition(|outcome| !is_cancelled_by_delete(outcome));
    let cancelled = &outcomes[last_unrelated.map_or(0, |index| index + 1)..];
    let id_revision = cancelled.last().map(Outcome::id_revision);

    let mut tracking = Tracking::default();
    tracking.edit(|tracked| tracked.id_revision = id_revision);

    ClearedState {
        runs: cancelled.to_vec(),
        tracking: StoredTracking::of(&tracking, &[]).into_owned(),
        ..ClearedState::default()
    }
}
