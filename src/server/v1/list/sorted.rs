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
    read_sorted_page(
        api,
        filter,
        from,
        page_size,
        SORTED_TASKS_MAX,
        sort_key,
        Position::Created,
    )
    .await
}

pub(super) async fn by_start(
    api: &ApiState,
    filter: &Filter,
    from: DueCursor,
    page_size: usize,
    read_max: usize,
) -> PageResult {
    let sort_key = |view: &TaskView| filter.position_in_due_order(view);
    read_sorted_page(api, filter, from, page_size, read_max, sort_key, Position::Due).await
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
    read_sorted_page(api, filter, from, page_size, SORTED_TASKS_MAX, sort_key, position).await
}

/// Returns the page of tasks that starts at the sort key `from`. Scans all tasks that match the filter, but holds only
/// one page in memory. Fails if there are more than `read_max` tasks to scan.
///
/// Omits the tasks for which `sort_key_of` returns `None`. `to_position` converts a sort key for use in a page token.
async fn read_sorted_page<P: Ord>(
    api: &ApiState,
    filter: &Filter,
    from: P,
    page_size: usize,
    read_max: usize,
    sort_key_of: impl Fn(&TaskView) -> Option<P>,
    to_position: fn(P) -> Position,
) -> PageResult {
    let mut page = SortedPage::new(page_size);
    let offer_to_page = |task: TaskView| {
        if let Some(sort_key) = sort_key_of(&task)
            && sort_key >= from
        {
            page.offer(sort_key, task);
        }
    };
    let mut scanned = scan(api, filter, read_max, offer_to_page).await;

    // Fail if any group is unreadable, because its tasks could belong on any page.
    if let Some((_, failed)) = scanned.failed.pop() {
        return Err(failed_read_error(failed));
    }
    if scanned.has_more {
        return Err(ApiError::malformed(format!(
            "`order={}` sorts at most {read_max} tasks; narrow the list with `kind=periodic`, `label`, `target` or `failed=true`",
            filter.order
        )));
    }

    Ok(StoredPage {
        tasks: page
            .tasks
            .into_iter()
            .map(|(sort_key, view)| (to_position(sort_key), view))
            .collect(),
        next: page.next_page_start.map(to_position),
        missing: Vec::new(),
    })
}

/// Keeps the tasks with the lowest sort keys among those that it is offered, as many as fit into one page.
struct SortedPage<P> {
    tasks: BTreeMap<P, TaskView>,
    tasks_max: usize,
    bytes: usize,
    /// The lowest sort key that did not fit into the page.
    next_page_start: Option<P>,
}

impl<P: Ord> SortedPage<P> {
    fn new(tasks_max: usize) -> Self {
        Self {
            tasks: BTreeMap::new(),
            tasks_max,
            bytes: 0,
            next_page_start: None,
        }
    }

    /// Adds a task, unless it belongs on a later page. That can push other tasks off this page.
    fn offer(&mut self, sort_key: P, task: TaskView) {
        let is_on_later_page = self.next_page_start.as_ref().is_some_and(|start| sort_key >= *start);
        if is_on_later_page {
            return;
        }
        self.bytes += task_bytes(&task);
        self.tasks.insert(sort_key, task);

        // While the page is too large, evict its last task. That task then starts the next page.
        while self.tasks.len() > self.tasks_max || self.bytes > LIST_PAGE_BYTES_MAX {
            let Some((evicted_key, evicted)) = self.tasks.pop_last() else {
                break;
            };
            self.bytes -= task_bytes(&evicted);
            self.next_page_start = Some(evicted_key);
        }
    }
}
