//! The sort orders of `GET /v1/tasks` that have no index. Each page scans all matching tasks, and keeps the first ones
//! from its cursor on.

use std::collections::BTreeMap;

use crate::ApiState;
use crate::http::error::ApiError;
use crate::v1::list::scan::scan;
use crate::v1::list::{Filter, Position, StoredPage};
use crate::v1::reads::failed_read_error;
use xcron_cluster::router::{DueCursor, task_bytes};
use xcron_core::task::TaskView;
use xcron_types::id::TaskKey;
use xcron_types::limits::{LIST_PAGE_BYTES_MAX, SORTED_TASKS_MAX};

type PageResult = Result<StoredPage, ApiError>;

pub(super) async fn by_creation(api: &ApiState, filter: &Filter, from: DueCursor, page_size: usize) -> PageResult {
    let sort_key = |view: &TaskView| {
        Some(DueCursor {
            at_ms: view.task.created_ms,
            key: view.task.id.key(),
        })
    };
    read_sorted_page(api, filter, from, page_size, sort_key, Position::Created).await
}

pub(super) async fn by_start(api: &ApiState, filter: &Filter, from: DueCursor, page_size: usize) -> PageResult {
    let sort_key = |view: &TaskView| filter.position_in_due_order(view);
    read_sorted_page(api, filter, from, page_size, sort_key, Position::Due).await
}

pub(super) async fn by_name(api: &ApiState, filter: &Filter, from: (String, TaskKey), page_size: usize) -> PageResult {
    let sort_key = |TaskView { task, .. }: &TaskView| {
        let name = match task.definition.name.as_str() {
            "" => task.id.id(),
            name => name,
        };
        Some((name.to_lowercase(), task.id.key()))
    };
    let position = |(name, key)| Position::Name(name, key);
    read_sorted_page(api, filter, from, page_size, sort_key, position).await
}

/// Returns the page of tasks with the lowest sort keys from `from` on. Holds only one page in memory during the scan.
///
/// Omits the tasks for which `sort_key_of` returns `None`. `to_position` converts a sort key for use in a page token.
async fn read_sorted_page<P: Ord>(
    api: &ApiState,
    filter: &Filter,
    from: P,
    page_size: usize,
    sort_key_of: impl Fn(&TaskView) -> Option<P>,
    to_position: fn(P) -> Position,
) -> PageResult {
    let mut page: BTreeMap<P, TaskView> = BTreeMap::new();
    let mut page_bytes = 0;
    // The lowest sort key that did not fit into the page.
    let mut next_page_start = None;

    let add_to_page = |task: TaskView| {
        let is_in_range = |sort_key: &P| *sort_key >= from && next_page_start.as_ref().is_none_or(|end| sort_key < end);
        if let Some(sort_key) = sort_key_of(&task).filter(is_in_range) {
            page_bytes += task_bytes(&task);
            page.insert(sort_key, task);
        }

        // While the page is too large, evict its last task. That task then starts the next page.
        while (page.len() > page_size || page_bytes > LIST_PAGE_BYTES_MAX)
            && let Some((sort_key, evicted)) = page.pop_last()
        {
            page_bytes -= task_bytes(&evicted);
            next_page_start = Some(sort_key);
        }
    };
    let mut scanned = scan(api, filter, SORTED_TASKS_MAX, add_to_page).await;

    // Fail if any group is unreadable, because its tasks could belong on any page.
    if let Some((_, failed)) = scanned.failed.pop() {
        return Err(failed_read_error(failed));
    }
    if scanned.has_more {
        return Err(ApiError::malformed(format!(
            "`order={}` sorts at most {SORTED_TASKS_MAX} tasks; narrow the list with `kind=periodic`, `label`, `target` or `failed=true`",
            filter.order
        )));
    }

    Ok(StoredPage {
        tasks: page
            .into_iter()
            .map(|(sort_key, view)| (to_position(sort_key), view))
            .collect(),
        next: next_page_start.map(to_position),
        missing: Vec::new(),
    })
}
