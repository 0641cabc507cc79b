//! Asks the leader of a task's group for its history in full.

use crate::raft::Group;
use crate::router::CallResult;
use crate::router::call::{NOT_FOUND, Router};
use crate::router::details::{DeletedAt, History};
use crate::router::fires::read_finished_runs;
use crate::router::read::look_up;
use crate::router::refusal::Refusal;
use crate::router::rpc::{Route, requests};
use xcron_core::apply::View;
use xcron_core::reason::Reason;
use xcron_core::target::Target;
use xcron_core::task::revisions::Revisions;
use xcron_core::task::{AttemptDetail, AttemptKey, Life, TaskState, TaskView};
use xcron_types::id::{FireId, TaskId};

requests! { |replicas, group|
    ReadHistory(id: TaskId, before: u64, limit: usize) -> Option<History> {
        wire: ([25, 0], [15, 0]),
        to: (Route::Linearizable, id.key()),
        serve: read_history_page(group, id, *before, *limit)?,
    }
    /// Asks the task's leader when and why it failed to pre-connect to the flow's target. `None` means no failure is
    /// known.
    ReadUnreachable(id: TaskId, flow: Target) -> Option<(u64, Reason)> {
        wire: ([25, 1], [15, 1]),
        to: (Route::Leader, id.key()),
        serve: replicas.0.jobs.unreachable(*flow),
    }
    ReadDeletion(id: TaskId) -> Option<DeletedAt> {
        wire: ([25, 2], [15, 2]),
        to: (Route::Linearizable, id.key()),
        serve: group.store().state(id.key())?.and_then(|state| deletion(&state, replicas.0.retention_ms)),
    }
    /// Asks the task's leader for the automatically adjusted limit on requests in flight to the flow's target. The
    /// reply is `None` unless runs of the flow are waiting because of that limit.
    ReadBindingLimit(id: TaskId, flow: Target) -> Option<usize> {
        wire: ([25, 3], [15, 3]),
        to: (Route::Leader, id.key()),
        serve: replicas.0.jobs.binding_limit(*flow),
    }
    ReadOpenFailure(id: TaskId, run: FireId) -> Option<History> {
        wire: ([25, 4], [15, 0]),
        to: (Route::Linearizable, id.key()),
        serve: read_open_failure(group, id, *run)?,
    }
    ReadRevisions(id: TaskId) -> Revisions {
        wire: ([25, 5], [15, 5]),
        to: (Route::Linearizable, id.key()),
        serve: group.store().row(&Revisions::row(id.key()))?.unwrap_or_default(),
    }
}

/// Reads an unresolved failed run of a task, and returns it as a history page with that one run.
///
/// Returns `None` if the task does not exist, and an empty page if `run_id` is not one of its unresolved failures.
fn read_open_failure(group: &Group, id: &TaskId, run_id: FireId) -> Result<Option<History>, Refusal> {
    let Some(TaskView { state, .. }) = look_up(group, id)? else {
        return Ok(None);
    };
    let Some(failure) = state
        .open_failures()
        .get_by_id(id.key(), run_id)
        .map(|failure| failure.outcome)
    else {
        return Ok(Some(History::default()));
    };

    // The run's last stored response or job report explains the failure.
    let mut cause = None;
    if let Some(attempt) = state.last_detail_of(failure.fire)
        && let Some(detail) = group.store().row(&attempt.row(id.key()))?
    {
        cause = Some((attempt, detail));
    }
    Ok(Some(History::of_open_failure(failure, cause)))
}

/// Returns when the task was deleted, and whether its callback had been sent. `None` if the task is not deleted.
fn deletion(state: &TaskState, retention_ms: u64) -> Option<DeletedAt> {
    // Deleting a finished task records no outcome that would give the time of the delete. A deleted task's id stays
    // reserved for `retention_ms`, so in that case count back from the end of the reservation.
    let reserved_ms = state.reserved_until_ms().unwrap_or(0).saturating_sub(retention_ms);
    let cancelled = state.outcomes.last().filter(|last| last.reason == Reason::Deleted);
    let at_ms = cancelled.map_or(reserved_ms, |last| last.at_ms);
    (state.life == Life::Deleted).then(|| (at_ms, state.lifecycle.fired(state.revision)))
}

/// Reads a page of a task's history, with up to `limit` finished runs before the cursor `before`. Returns `None` if the
/// task does not exist.
fn read_history_page(group: &Group, id: &TaskId, before: u64, limit: usize) -> Result<Option<History>, Refusal> {
    let Some(TaskView { state, .. }) = look_up(group, id)? else {
        return Ok(None);
    };

    let attempt_details = read_attempt_details(group, id, &state)?;
    let finished_runs = read_finished_runs(group, id, state.clone(), before, limit)?;
    Ok(Some(History::new(finished_runs, &state, before, attempt_details)))
}

/// Reads the stored HTTP responses and job reports of a task's attempts. Each attempt's details are in a separate row,
/// and the task's `state` lists the attempts that have one.
fn read_attempt_details(
    group: &Group,
    id: &TaskId,
    state: &TaskState,
) -> Result<Vec<(AttemptKey, AttemptDetail)>, Refusal> {
    let mut details = Vec::new();
    for attempt in &state.details {
        let row_key = attempt.row(id.key());
        // The row may have been removed since the state was read.
        if let Some(detail) = group.store().row(&row_key)? {
            details.push((*attempt, detail));
        }
    }
    Ok(details)
}

impl Router {
    /// Fetches a page of a task's history from its leader: up to `limit` finished runs before the cursor `before`.
    pub(in crate::router) async fn history(&self, id: TaskId, before: u64, limit: usize) -> CallResult<History> {
        self.call(ReadHistory(id, before, limit)).await?.ok_or(NOT_FOUND)
    }
}
