//! `GET /v1/tasks:count`: how many tasks match a filter, by health.

use axum::extract::State;

use crate::Shared;
use crate::http::call::{timed_out, within};
use crate::http::{ApiError, Context, Json, Operation, Query, READS, Routes};
use crate::v1::list::Filter;
use crate::v1::list::scan::scan;
use crate::v1::reads::failed_read_error;
use xcron_core::task::TaskView;
use xcron_types::common::MissingGroup;
use xcron_types::id::{GroupId, Namespace};
use xcron_types::limits::SORTED_TASKS_MAX;
use xcron_types::tasks::{CountQuery, Filter as FilterParameters};
use xcron_types::v1::TaskCounts;

/// The number of tasks that a count reads if the request has no `limit`: as many as a sorted list may have.
const DEFAULT_READ_MAX: usize = SORTED_TASKS_MAX;

pub(super) fn routes() -> Routes {
    Routes::default().route(&COUNT, count)
}

static COUNT: Operation = Operation {
    id: "countTasks",
    summary: "Count tasks",
    description: "Counts the tasks that a list with the same filter has. It reads them, so beyond `limit` the numbers are lower bounds.",
    problems: &[READS],
    ..Operation::get("/v1/tasks:count")
};

/// Counts the tasks that match the filter, by health. The response says if there were too many tasks to read them all,
/// or if some groups could not be read.
async fn count(
    State(api): Shared,
    Context { timeout, .. }: Context,
    namespace: Namespace,
    Query(filter_parameters): Query<FilterParameters>,
    Query(query): Query<CountQuery>,
) -> Result<Json<TaskCounts>, ApiError> {
    let filter = Filter::new(namespace, filter_parameters)?;
    let tasks_to_read_max = requested_read_max(query).unwrap_or(DEFAULT_READ_MAX);

    let mut counts = TaskCounts::default();
    let count_task = |view: TaskView| {
        // The scan has applied the filter already. But a list by due time also omits tasks, such as paused ones.
        if filter.lists(&view) {
            counts.total += 1;
            *counts.health.entry(view.state.health().to_string()).or_default() += 1;
        }
    };
    let Some(scanned) = within(timeout, scan(&api, &filter, tasks_to_read_max, count_task)).await else {
        return Err(timed_out(timeout, "could not count the tasks", "retry"));
    };

    counts.more = scanned.has_more;
    for (GroupId(group), failed) in scanned.failed {
        let reason = failed_read_error(failed).message;
        counts.incomplete.push(MissingGroup { group, reason });
    }
    Ok(Json(counts))
}

/// Returns the number of tasks after which the client wants the count to stop.
fn requested_read_max(query: CountQuery) -> Option<usize> {
    let limit = query.limit?;
    usize::try_from(limit.0).ok()
}
