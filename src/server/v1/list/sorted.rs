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
    let place = |view: &TaskView| {
        let (at_ms, key) = (view.task.created_ms, view.task.id.key());
        Some(DueCursor { at_ms, key })
    };
    sorted(api, filter, from, page_size, place, Position::Created).await
}

pub(super) async fn by_start(api: &ApiState, filter: &Filter, from: DueCursor, page_size: usize) -> Sorted {
    sorted(
        api,
        filter,
        from,
        page_size,
        |view| filter.start_of(view),
        Position::Due,
    )
    .await
}

pub(super) async fn by_name(api: &ApiState, filter: &Filter, from: (String, TaskKey), page_size: usize) -> Sorted {
    let place = |TaskView { task, .. }: &TaskView| {
        let name = Some(task.definition.name.as_str()).filter(|name| !name.is_empty());
        Some((name.unwrap_or(task.id.id()).to_lowercase(), task.id.key()))
    };
    sorted(api, filter, from, page_size, place, |(name, key)| {
        Position::Name(name, key)
    })
    .await
}

async fn sorted<P: Ord>(
    api: &ApiState,
    filter: &Filter,
    from: P,
    page_size: usize,
    place_of: impl Fn(&TaskView) -> Option<P>,
    position: fn(P) -> Position,
) -> Sorted {
    let mut first: BTreeMap<P, TaskView> = BTreeMap::new();
    // `next` is the lowest sort key that did not fit into the page.
    let (mut bytes, mut next) = (0, None);
    let keep = |task: TaskView| {
        let fits = |place: &P| *place >= from && next.as_ref().is_none_or(|next| place < next);
        if let Some(place) = place_of(&task).filter(fits) {
            bytes += task_bytes(&task);
            first.insert(place, task);
        }
        while (first.len() > page_size || bytes > LIST_PAGE_BYTES_MAX)
            && let Some((place, last)) = first.pop_last()
        {
            bytes -= task_bytes(&last);
            next = Some(place);
        }
    };
    let mut scanned = scan(api, filter, SORTED_TASKS_MAX, keep).await;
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
        tasks: first.into_iter().map(|(place, view)| (position(place), view)).collect(),
        next: next.map(position),
        missing: Vec::new(),
    })
}
