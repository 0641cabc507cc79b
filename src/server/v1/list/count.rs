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
use xcron_types::id::Namespace;
use xcron_types::limits::SORTED_TASKS_MAX;
use xcron_types::tasks::{self, CountQuery, ListOrder};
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

/// Counts the tasks that match the filter, by health. The response says if the scan has stopped at its limit, or could
/// not read some groups.
async fn count(
    State(api): Shared,
    Context { timeout, .. }: Context,
    namespace: Namespace,
    Query(filter): Query<tasks::Filter>,
    Query(query): Query<CountQuery>,
) -> Result<Json<TaskCounts>, ApiError> {
    let filter = Filter::new(namespace, filter)?;
    let read_max = query.limit.and_then(|limit| limit.0.try_into().ok());

    let mut counts = TaskCounts::default();
    let count_task = |view: TaskView| {
        // Count only what a list would show. A list by due time omits the tasks that have no place in that order, such
        // as paused or finished ones.
        let is_listed = filter.order != ListOrder::Due || filter.position_in_due_order(&view).is_some();
        if is_listed {
            counts.total += 1;
            *counts.health.entry(view.state.health().to_string()).or_default() += 1;
        }
    };
    let scanned = within(
        timeout,
        scan(&api, &filter, read_max.unwrap_or(DEFAULT_READ_MAX), count_task),
    )
    .await;
    let scanned = scanned.ok_or_else(|| timed_out(timeout, "could not count the tasks", "retry"))?;

    counts.more = scanned.has_more;
    for (group, failed) in scanned.failed {
        let reason = failed_read_error(failed).message;
        counts.incomplete.push(MissingGroup { group: group.0, reason });
    }
    Ok(Json(counts))
}
