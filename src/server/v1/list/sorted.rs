//! The sort orders of `GET /v1/tasks` that have no index. Each page scans all matching tasks, and keeps the first ones
//! from its cursor on.

use std::collections::BTreeMap;

use crate::ApiState;
use crate::http::error::{ApiError, read_error};
use crate::v1::list::scan::scan;
use crate::v1::list::{Filter, Position, StoredPage};
use xcron_cluster::router::{DueCursor, task_bytes};
use xcron_core::task::TaskView;
use xcron_types::id::TaskKey;
use xcron_types::limits::{LIST_PAGE_BYTES_MAX, SORTED_TASKS_MAX};

type Sorted = Result<StoredPage, ApiError>;

pub(super) async fn by_creation(api: &ApiState, filter: &Filter, from: DueCursor, page_size: usize) -> Sorted {
    let sort_key = |view: &TaskView| {
        Some(DueCursor {
            at_ms: view.task.created_ms,
            key: view.task.id.key(),
        })
    };
    sorted(api, filter, from, page_size, sort_key, Position::Created).await
}

pub(super) async fn by_start(api: &ApiState, filter: &Filter, from: DueCursor, page_size: usize) -> Sorted {
    let sort_key = |view: &TaskView| filter.start_of(view);
    sorted(api, filter, from, page_size, sort_key, Position::Due).await
}

pub(super) async fn by_name(api: &ApiState, filter: &Filter, from: (String, TaskKey), page_size: usize) -> Sorted {
    let sort_key = |TaskView { task, .. }: &TaskView| {
        let name = match task.definition.name.as_str() {
            "" => task.id.id(),
            name => name,
        };
        Some((name.to_lowercase(), task.id.key()))
    };
    let position = |(name, key)| Position::Name(name, key);
    sorted(api, filter, from, page_size, sort_key, position).await
}

/// Returns the page of tasks with the lowest sort keys from `from` on. Holds only one page in memory during the scan.
async fn sorted<P: Ord>(
    api: &ApiState,
    filter: &Filter,
    from: P,
    page_size: usize,
    sort_key_of: impl Fn(&TaskView) -> Option<P>,
    position: fn(P) -> Position,
) -> Sorted {
    let mut page: BTreeMap<P, TaskView> = BTreeMap::new();
    let mut bytes = 0;
    // The lowest sort key that did not fit into the page.
    let mut next = None;

    let add_to_page = |task: TaskView| {
        let fits = |sort_key: &P| *sort_key >= from && next.as_ref().is_none_or(|next| sort_key < next);
        if let Some(sort_key) = sort_key_of(&task).filter(fits) {
            bytes += task_bytes(&task);
            page.insert(sort_key, task);
        }

        while (page.len() > page_size || bytes > LIST_PAGE_BYTES_MAX)
            && let Some((sort_key, evicted)) = page.pop_last()
        {
            bytes -= task_bytes(&evicted);
            next = Some(sort_key);
        }
    };
    let mut scanned = scan(api, filter, SORTED_TASKS_MAX, add_to_page).await;

    // Fail if any group is unreadable, because its tasks could belong on any page.
    if let Some((_, failed)) = scanned.failed.pop() {
        return Err(read_error(failed, "id"));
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
            .map(|(sort_key, view)| (position(sort_key), view))
            .collect(),
        next: next.map(position),
        missing: Vec::new(),
    })
}
