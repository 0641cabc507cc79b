//! Finds the run that a "run now" request has started, and warns if it may repeat the work of a waiting run.
//!
//! The task records the run under the request's idempotency key, so a retried request finds the same run.

use std::time::Duration;

use crate::ApiState;
use crate::http::ApiError;
use crate::v1::reads::read_task;
use xcron_core::features::overdue::item::command;
use xcron_core::task::{FireKey, TaskState, TaskView};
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

/// Gathers the details for the response to a successful "run now" write, by reading the task. `request_key` is the
/// write's idempotency key, as the task stores it.
///
/// The result warns if an earlier run is still waiting for a retry. With `must_identify`, it also names the new run.
pub(super) async fn report_after_write(
    api: &ApiState,
    timeout: Option<Duration>,
    id: TaskId,
    request_key: u128,
    must_identify: bool,
) -> Result<RunReport, ApiError> {
    if !must_identify {
        let warning = read_warning_only(api, id, request_key).await;
        return Ok(RunReport { run: None, warning });
    }

    let Ok(view) = read_task(api, timeout, id).await else {
        // Replace the read's error, which would wrongly tell the client that nothing was done.
        return Err(ApiError::new(
            Code::Unknown,
            "the run was queued, but could not be identified; repeat the request with the same Idempotency-Key",
        ));
    };
    Ok(RunReport {
        run: find_started_run(&view, request_key),
        warning: second_run_warning(&view, request_key),
    })
}

/// Reads the task, and warns if an earlier run is still waiting for a retry. A mere warning must not hold up or fail
/// the response to a successful write, so the read gets only `WARNING_TIME`, and its failure is a warning too.
async fn read_warning_only(api: &ApiState, id: TaskId, request_key: u128) -> Option<String> {
    match read_task(api, Some(WARNING_TIME), id).await {
        Ok(view) => second_run_warning(&view, request_key),
        Err(_) => Some("Could not check whether an earlier run is waiting for a retry as well.".to_owned()),
    }
}

/// Warns that the work may be done twice if an earlier run is still waiting for a retry. `request_key` is the
/// idempotency key of the "run now" request, whose own run does not count.
fn second_run_warning(view: &TaskView, request_key: u128) -> Option<String> {
    let state = &view.state;
    // A task that tracks which periods are done never has two runs for the same work.
    let tracks_periods = state.ledger.is_some();
    if tracks_periods {
        return None;
    }

    let mut waiting_runs = state.retrying().map(|live| live.fire);
    let earlier_run = waiting_runs.find(|run| !run.has_own_body() && !was_started_by(state, *run, request_key))?;
    // A run with its own body does other work.
    if find_manual_run(state, request_key).is_some_and(|started| started.run.has_own_body()) {
        return None;
    }

    let due_at = Timestamp::from_millis(earlier_run.due_ms);
    let resolve_command = command_that_ends_run(view, earlier_run);
    Some(format!(
        "This adds a second run with a new webhook-id, so the work may be done twice: the run due at {due_at} is still \
         waiting for a retry. `xcron task retry` sends a waiting run without adding one. If the new run does the work, \
         end the waiting one: {resolve_command}"
    ))
}

/// Returns the command line that ends a waiting run, such as `xcron task resolve --note TEXT invoices RUN_ID`.
fn command_that_ends_run(TaskView { task, state }: &TaskView, run: FireKey) -> String {
    let no_flags = "";
    let command_for_task = command(task.id.namespace(), "task resolve --note TEXT", task.id.id(), no_flags);

    // A run's id is derived from the run and from the key under which its task is stored.
    let run_id = state.run(run).id(task.id.key());
    format!("{command_for_task} {run_id}")
}

/// Whether the task has recorded that the "run now" request with the idempotency key `key` started `run`.
fn was_started_by(state: &TaskState, run: FireKey, key: u128) -> bool {
    state.tracking.manual_runs.contains(&(key, run.number))
}

/// Returns the run started by the write with the stored idempotency key `key`. Returns `None` if the task's state no
/// longer identifies that run.
fn find_started_run(view: &TaskView, key: u128) -> Option<StartedRun> {
    let RunIdentity { run, revision } = match xcron_core::features::periods::list::started_by(&view.state, key) {
        // The id of a period's run does not depend on the revision.
        Some(run) => RunIdentity { run, revision: 0 },
        None => find_manual_run(&view.state, key)?,
    };

    Some(StartedRun {
        fire_id: run.id(view.task.id.key(), revision).to_string(),
        due_at: Timestamp::from_millis(run.due_ms),
    })
}

/// The two values from which a run's id is derived, besides its task.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RunIdentity {
    run: FireKey,
    /// The revision of the task that is hashed into the id. It can be older than the current one.
    revision: u32,
}

/// Finds the run that the "run now" request with the idempotency key `request_key` has started.
fn find_manual_run(state: &TaskState, request_key: u128) -> Option<RunIdentity> {
    known_runs(state).find(|known| was_started_by(state, known.run, request_key))
}

/// Lists the runs in a task's state: first the unfinished ones, then those that have recently ended.
fn known_runs(state: &TaskState) -> impl Iterator<Item = RunIdentity> {
    let unfinished = state.live.iter().map(move |live| RunIdentity {
        run: live.fire,
        revision: state.id_revision(live.fire),
    });
    let ended = state.outcomes.iter().map(|outcome| RunIdentity {
        run: outcome.fire,
        revision: outcome.id_revision(),
    });
    unfinished.chain(ended)
}
