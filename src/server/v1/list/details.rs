//! The optional details in a list of tasks: more outcomes, and the schedule in words.

use std::time::Duration;

use futures_util::{StreamExt, stream};

use crate::ApiState;
use crate::auth::url_visibility::UrlVisibility;
use crate::http::ApiError;
use crate::http::call::within;
use crate::v1::tasks::view;
use xcron_cluster::router::details::NEWEST;
use xcron_core::form::show;
use xcron_core::task::{Outcome, TaskState, TaskView};
use xcron_types::id::TaskId;
use xcron_types::tasks::ListDetails;
use xcron_types::v1::TaskInfo;

/// Time limit for reading the listed tasks' run histories. Those reads need a Raft leader, although the list itself
/// does not. After this time, the remaining tasks show only the few latest outcomes that are stored in their state.
const HISTORY_TIME: Duration = Duration::from_secs(1);
const HISTORIES_AT_ONCE: usize = 32;

/// Reads as many of each task's latest outcomes as the client asks for in `details`, from the task's history.
///
/// Returns one entry for each of `views`, with its outcomes sorted oldest first. An entry is `None` if the history
/// would add nothing to the few outcomes in the task's state, or if it could not be read in time.
pub(super) async fn read_outcomes(
    api: &ApiState,
    views: Vec<&TaskView>,
    details: ListDetails,
) -> Vec<Option<Vec<Outcome>>> {
    let mut outcomes_by_task = vec![None; views.len()];
    let Some(wanted_count) = requested_outcome_count(details) else {
        return outcomes_by_task;
    };

    let mut reads = Vec::new();
    for (index, TaskView { task, state }) in views.into_iter().enumerate() {
        if needs_history(state, wanted_count) {
            reads.push(async move {
                let outcomes = read_latest_outcomes(api, &task.id, wanted_count).await;
                (index, outcomes)
            });
        }
    }

    let reading = async {
        let mut finished_reads = stream::iter(reads).buffer_unordered(HISTORIES_AT_ONCE);
        while let Some((index, outcomes)) = finished_reads.next().await {
            outcomes_by_task[index] = outcomes;
        }
    };
    // A timeout is no error: the histories read so far are kept, and the other entries stay `None`.
    within(Some(HISTORY_TIME), reading).await;
    outcomes_by_task
}

/// Whether a task's state has fewer than `wanted_count` outcomes, and its history has more.
fn needs_history(state: &TaskState, wanted_count: usize) -> bool {
    // The state holds only the latest outcomes. Older ones are in the history pages numbered `first..end`.
    let has_history_pages = state.pages.first < state.pages.end;
    has_history_pages && state.outcomes.len() < wanted_count
}

/// Reads the outcomes of a task's latest `count` runs, oldest first. Returns `None` if the read fails.
async fn read_latest_outcomes(api: &ApiState, id: &TaskId, count: usize) -> Option<Vec<Outcome>> {
    // The history calls runs "fires", and lists them from the newest one backwards.
    let history = api.tasks.fires(id.clone(), NEWEST, count).await.ok()?;
    Some(history.fires.iter().rev().map(|run| run.outcome).collect())
}

/// Builds a task's entry in a list. The entry normally shows the few latest outcomes in the task's state. If given,
/// `outcomes_from_history` replace those.
pub(super) fn list_entry(
    api: &ApiState,
    stored: &TaskView,
    outcomes_from_history: Option<Vec<Outcome>>,
    details: ListDetails,
    visibility: UrlVisibility,
) -> Result<TaskInfo, ApiError> {
    // The query parameter `describe=en` asks for a description of the schedule in English.
    let language = details.describe;
    let mut entry = view::detailed_task_info(api, stored, visibility, language)?;

    if let Some(outcomes) = outcomes_from_history {
        replace_outcomes(&mut entry, &outcomes, stored);
    }

    if let Some(wanted_count) = requested_outcome_count(details) {
        // The outcomes are sorted oldest first, so this keeps the latest ones.
        let surplus = entry.outcomes.len().saturating_sub(wanted_count);
        entry.outcomes.drain(..surplus);
    }
    Ok(entry)
}

/// Puts `outcomes` into a task's list entry. The task's current state adds what has become of each failure since:
/// whether it is still open, or was resolved.
fn replace_outcomes(entry: &mut TaskInfo, outcomes: &[Outcome], TaskView { task, state }: &TaskView) {
    let task_key = task.id.key();
    entry.outcomes = outcomes
        .iter()
        .map(|outcome| show::tracked_outcome(outcome, task_key, state))
        .collect();
}

/// The number of outcomes per task that the client asks for.
fn requested_outcome_count(details: ListDetails) -> Option<usize> {
    details.outcomes?.0.try_into().ok()
}
