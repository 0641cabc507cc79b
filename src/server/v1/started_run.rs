//! Finds the run that a "run now" request has started, and warns if it may repeat the work of a waiting run.
//!
//! The task records the run under the request's idempotency key, so a retried request finds the same run. While a node
//! of release 0.2.0 is in the cluster, the task records only the time of the write, which is also the run's due time.

use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::v1::reads::read_task;
use xcron_core::features::overdue::item::command;
use xcron_core::task::{FireKey, TaskState, TaskView, Trigger};
use xcron_types::id::TaskId;
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::tasks::StartedRun;

/// Time limit for a read that only serves the warning, so that it cannot hold up the response to a successful write.
const WARNING_TIME: Duration = Duration::from_secs(1);

pub(super) struct RunReport {
    pub(super) run: Option<StartedRun>,
    pub(super) warning: Option<String>,
}

/// Gathers the details for the response to a successful "run now" write, by reading the task. `key` is the write's
/// idempotency key, as the task stores it. The result has a warning if an earlier run is still waiting for a retry.
///
/// With `must_identify`, the result also names the new run, and a failed read is an error. Otherwise a failed read is
/// only a warning.
pub(super) async fn report_after_write(
    api: &ApiState,
    timeout: Option<Duration>,
    id: TaskId,
    key: u128,
    must_identify: bool,
) -> Result<RunReport, ApiError> {
    let timeout = if must_identify { timeout } else { Some(WARNING_TIME) };

    match read_task(api, timeout, id).await {
        Ok(view) => Ok(RunReport {
            run: if must_identify {
                find_started_run(&view, key)
            } else {
                None
            },
            warning: second_run_warning(&view, key),
        }),
        // Replace the read's error, which would wrongly tell the client that nothing was done.
        Err(_) if must_identify => Err(ApiError::new(
            Code::Unknown,
            "the run was queued, but could not be identified; repeat the request with the same Idempotency-Key",
        )),
        Err(_) => Ok(RunReport {
            run: None,
            warning: Some("Could not check whether an earlier run is waiting for a retry as well.".to_owned()),
        }),
    }
}

/// Warns that the work may be done twice if an earlier run is still waiting for a retry. `key` is the idempotency key
/// of the "run now" request, whose own run does not count.
fn second_run_warning(TaskView { task, state }: &TaskView, key: u128) -> Option<String> {
    // A task that tracks which periods are done never has two runs for the same work.
    let tracks_periods = state.ledger.is_some();
    if tracks_periods {
        return None;
    }

    let waiting = state.retrying().find(|live| !was_started_by(state, live.fire, key))?;

    let due_at = Timestamp::from_millis(waiting.fire.due_ms);
    let fire_id = state.run(waiting.fire).id(task.id.key());
    let resolve_command = command(task.id.namespace(), "task resolve --note TEXT", task.id.id(), "");
    Some(format!(
        "This adds a second run with a new webhook-id, so the work may be done twice: the run due at {due_at} is still \
         waiting for a retry. `xcron task retry` sends a waiting run without adding one. If the new run does the work, \
         end the waiting one: {resolve_command} {fire_id}"
    ))
}

/// Whether the task has recorded that the "run now" request with the idempotency key `key` started `run`.
fn was_started_by(state: &TaskState, run: FireKey, key: u128) -> bool {
    state.tracking.manual_runs.contains(&(key, run.number))
}

/// Returns the run started by the write with the stored idempotency key `key`. Returns `None` if the task's state no
/// longer identifies that run.
fn find_started_run(view: &TaskView, key: u128) -> Option<StartedRun> {
    let (run, revision) = match xcron_core::features::periods::list::started_by(&view.state, key) {
        // The id of a period's run does not depend on the revision.
        Some(run) => (run, 0),
        None => find_manual_run(&view.state, key)?,
    };

    Some(StartedRun {
        fire_id: run.id(view.task.id.key(), revision).to_string(),
        due_at: Timestamp::from_millis(run.due_ms),
    })
}

/// Returns the run that the "run now" request with the idempotency key `key` has started, and the task revision from
/// which that run's id is derived.
fn find_manual_run(state: &TaskState, key: u128) -> Option<(FireKey, u32)> {
    let live_runs = state.live.iter().map(|live| (live.fire, state.id_revision(live.fire)));
    let ended_runs = state.outcomes.iter().map(|ended| (ended.fire, ended.id_revision()));
    let runs = live_runs.chain(ended_runs);

    for (run, revision) in runs.clone() {
        if was_started_by(state, run, key) {
            return Some((run, revision));
        }
    }

    // Release 0.2.0 does not record which request started a run. Fall back on the times of the task's recent writes,
    // because a manual run is due at the time of the write that started it.
    let writes: Vec<_> = state
        .answered
        .iter()
        .map(|write| (write.request, write.at_ms))
        .collect();
    match_run_by_write_time(key, &writes, runs.collect())
}

/// Finds the manual run that is due at the time of the write with the idempotency key `key`. Returns `None` if there is
/// no certain match.
///
/// `writes` has idempotency keys and times, oldest first. Each of the `runs` has a revision, which is only passed on.
fn match_run_by_write_time(key: u128, writes: &[(u128, u64)], mut runs: Vec<(FireKey, u32)>) -> Option<(FireKey, u32)> {
    let &(_, at_ms) = writes.iter().find(|(write_key, _)| *write_key == key)?;
    let simultaneous_keys: Vec<u128> = writes
        .iter()
        .filter(|(_, written_ms)| *written_ms == at_ms)
        .map(|(write_key, _)| *write_key)
        .collect();

    runs.retain(|(run, _)| run.trigger == Trigger::Manual && run.due_ms == at_ms);
    runs.sort_unstable();

    // Runs that start in the same millisecond are numbered in order, so the n-th write has started the n-th run.
    let position = simultaneous_keys.iter().position(|write_key| *write_key == key)?;
    // If the counts differ, the match is ambiguous: one write was of another kind, or a run is no longer stored.
    (runs.len() == simultaneous_keys.len()).then(|| runs[position])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_request_finds_its_own_run_and_none_guesses() {
        let manual = |due_ms, number| FireKey {
            due_ms,
            trigger: Trigger::Manual,
            number,
        };
        let writes = [(10, 4), (11, 5), (12, 5), (13, 6), (14, 6)];
        let runs = [
            manual(5, 3),
            FireKey::scheduled(5),
            manual(5, 2),
            manual(4, 1),
            manual(6, 5),
        ];
        let number =
            |key| match_run_by_write_time(key, &writes, runs.map(|run| (run, 1)).to_vec()).map(|(run, _)| run.number);
        assert_eq!(
            [10, 11, 12, 13, 99].map(number),
            [Some(1), Some(2), Some(3), None, None]
        );
    }
}
