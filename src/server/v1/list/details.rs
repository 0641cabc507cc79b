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
use xcron_core::task::{Outcome, TaskView};
use xcron_types::tasks::ListDetails;
use xcron_types::v1::TaskInfo;

/// Time limit for reading the listed tasks' run histories. Those reads need a Raft leader, although the list itself
/// does not. After this time, the remaining tasks show only the few latest outcomes that are stored in their state.
const HISTORY_TIME: Duration = Duration::from_secs(1);
const HISTORIES_AT_ONCE: usize = 32;

/// Reads the latest outcomes of each task from its history, oldest first. An entry is `None` if the outcomes in the
/// task's state are enough, or if the history could not be read.
pub(super) async fn read_outcomes(
    api: &ApiState,
    views: Vec<&TaskView>,
    details: ListDetails,
) -> Vec<Option<Vec<Outcome>>> {
    let mut outcomes_by_task = vec![None; views.len()];
    let Some(wanted_count) = requested_outcomes(details) else {
        return outcomes_by_task;
    };

    let mut reads = Vec::new();
    for (index, TaskView { task, state }) in views.into_iter().enumerate() {
        // The state holds only the latest outcomes. Older ones are in the history pages numbered `first..end`.
        let has_history_pages = state.pages.first < state.pages.end;
        if has_history_pages && state.outcomes.len() < wanted_count {
            reads.push(async move { (index, api.tasks.fires(task.id.clone(), NEWEST, wanted_count).await) });
        }
    }

    let reading = async {
        let mut reads = stream::iter(reads).buffer_unordered(HISTORIES_AT_ONCE);
        while let Some((index, result)) = reads.next().await {
            if let Ok(history) = result {
                let oldest_first = history.fires.iter().rev().map(|fire| fire.outcome);
                outcomes_by_task[index] = Some(oldest_first.collect());
            }
        }
    };
    // A timeout is no error: the histories read so far are kept, and the other entries stay `None`.
    within(Some(HISTORY_TIME), reading).await;
    outcomes_by_task
}

/// Builds a task's entry in a list. The entry normally shows the few latest outcomes in the task's state. If given,
/// `outcomes` from its longer history replace those.
pub(super) fn list_entry(
    api: &ApiState,
    stored: &TaskView,
    outcomes: Option<Vec<Outcome>>,
    details: ListDetails,
    visibility: UrlVisibility,
) -> Result<TaskInfo, ApiError> {
    let schedule_text_language = details.describe;
    let mut task = view::detailed_task_info(api, stored, visibility, schedule_text_language)?;

    if let Some(outcomes) = outcomes {
        let key = stored.task.id.key();
        // The task's state adds what has become of each failure since: whether it is still open, or was resolved.
        task.outcomes = outcomes
            .iter()
            .map(|outcome| show::tracked_outcome(outcome, key, &stored.state).into())
            .collect();
    }

    if let Some(wanted_count) = requested_outcomes(details) {
        // The outcomes are sorted oldest first, so this keeps the latest ones.
        let surplus = task.outcomes.len().saturating_sub(wanted_count);
        task.outcomes.drain(..surplus);
    }
    Ok(task)
}

fn requested_outcomes(details: ListDetails) -> Option<usize> {
    details.outcomes?.0.try_into().ok()
}
