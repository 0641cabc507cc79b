//! `GET /v1/tasks?order=created`: the matching tasks in the order of their creation.
//!
//! There is no index for this order. So each page reads all tasks that the filter finds, and keeps the first ones after its
//! beginning.

use std::collections::BTreeMap;

use crate::ApiState;
use crate::http::error::{ApiError, read_error};
use crate::v1::list::{Filter, Position, StoredPage};
use xcron_cluster::router::{Cursor, DueCursor, task_bytes};
use xcron_core::task::TaskView;
use xcron_types::limits::{LIST_PAGE_BYTES_MAX, SORTED_TASKS_MAX};

/// The page from `from` on, which is a time of creation and a task.
pub(super) async fn created(
    api: &ApiState,
    filter: &Filter,
    from: DueCursor,
    page_size: usize,
) -> Result<StoredPage, ApiError> {
    let mut first: BTreeMap<DueCursor, TaskView> = BTreeMap::new();
    // `next` is the first place that has not fitted.
    let (mut read, mut bytes, mut next) = (0, 0, None);
    let mut at = Some(Cursor::default());
    while let Some(cursor) = at {
        // Without one group the order would be wrong on all pages.
        let page = filter
            .read(api, cursor)
            .await
            .map_err(|failed| read_error(failed, "id"))?;
        at = page.next;
        let is_own = |view: &&TaskView| view.task.id.namespace() == filter.namespace.as_str();
        read += page.tasks.iter().filter(is_own).count();
        for task in page.tasks.into_iter().filter(|task| filter.matches(task)) {
            let place = DueCursor {
                at_ms: task.task.created_ms,
                key: task.task.id.key(),
            };
            if place >= from && next.is_none_or(|next| place < next) {
                bytes += task_bytes(&task);
                first.insert(place, task);
            }
            while (first.len() > page_size || bytes > LIST_PAGE_BYTES_MAX)
                && let Some((place, last)) = first.pop_last()
            {
                bytes -= task_bytes(&last);
                next = Some(place);
            }
        }
        if read > SORTED_TASKS_MAX {
            return Err(ApiError::malformed(format!(
                "`order=created` sorts at most {SORTED_TASKS_MAX} tasks; narrow the list with `label`, `target` or `failed=true`"
            )));
        }
        // A group on this node responds without yielding.
        tokio::task::yield_now().await;
    }
    let placed = |(place, view)| (Position::Created(place), view);
    Ok(StoredPage {
        tasks: first.into_iter().map(placed).collect(),
        next: next.map(Position::Created),
        missing: Vec::new(),
    })
}
