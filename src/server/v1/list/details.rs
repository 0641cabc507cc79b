//! What a list adds to its tasks on request: more outcomes, and the schedule in words.

use std::time::Duration;

use futures_util::{StreamExt, stream};

use crate::ApiState;
use crate::auth::url_visibility::Sight;
use crate::http::ApiError;
use crate::http::call::within;
use crate::v1::tasks::view;
use xcron_cluster::router::details::NEWEST;
use xcron_core::form::show;
use xcron_core::task::{Outcome, TaskView};
use xcron_types::failures::TrackedOutcome;
use xcron_types::tasks::{ListDetails, TaskInfo};

/// A history needs its group's leader, and the list does not. After this time, the remaining tasks keep the outcomes of their state.
const HISTORY_TIME: Duration = Duration::from_secs(1);
const HISTORIES_AT_ONCE: usize = 32;

/// The latest outcomes of each task, oldest first. `None`: those of its state are all that is needed or known.
pub(super) async fn outcomes(api: &ApiState, views: Vec<&TaskView>, details: ListDetails) -> Vec<Option<Vec<Outcome>>> {
    let (wanted, mut all) = (wanted(details), vec![None; views.len()]);
    let mut reads = Vec::new();
    for (index, TaskView { task, state }) in views.into_iter().enumerate() {
        if let Some(wanted) =
            wanted.filter(|wanted| state.outcomes.len() < *wanted && state.pages.first < state.pages.end)
        {
            reads.push(async move { (index, api.tasks.fires(task.id.clone(), NEWEST, wanted).await) });
        }
    }
    let reading = async {
        let mut reads = stream::iter(reads).buffer_unordered(HISTORIES_AT_ONCE);
        while let Some((index, found)) = reads.next().await {
            all[index] = (found.ok()).map(|found| found.fires.iter().rev().map(|fire| fire.outcome).collect());
        }
    };
    within(Some(HISTORY_TIME), reading).await;
    all
}

pub(super) fn task(
    api: &ApiState,
    stored: &TaskView,
    outcomes: Option<Vec<Outcome>>,
    details: ListDetails,
    sight: Sight,
) -> Result<TaskInfo<TrackedOutcome>, ApiError> {
    let (mut task, key) = (
        view::described(api, stored, sight, details.describe)?,
        stored.task.id.key(),
    );
    if let Some(outcomes) = outcomes {
        task.outcomes = outcomes
            .iter()
            .map(|outcome| show::tracked_outcome(outcome, key, &stored.state))
            .collect();
    }
    let surplus = wanted(details).map_or(0, |wanted| task.outcomes.len().saturating_sub(wanted));
    task.outcomes.drain(..surplus);
    Ok(task)
}

fn wanted(details: ListDetails) -> Option<usize> {
    details.outcomes?.0.try_into().ok()
}
