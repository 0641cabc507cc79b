//! Reads all tasks that match a filter, from several Raft groups at once.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::ApiState;
use crate::v1::list::Filter;
use xcron_cluster::router::{Cursor, Failed, Page};
use xcron_core::task::TaskView;
use xcron_types::id::GroupId;

/// Number of groups that are read concurrently. Kept low, because each reply may take a megabyte and all share one
/// list's memory reservation.
const GROUPS_AT_ONCE: u16 = 8;

#[derive(Default)]
pub(super) struct Scanned {
    /// Whether the scan stopped at its limit, so that more tasks may match.
    pub(super) has_more: bool,
    /// The groups that could not be read to their end.
    pub(super) failed: Vec<(GroupId, Failed)>,
}

/// Calls `visit` with each task that matches the filter, reading several Raft groups concurrently. Stops once more than
/// `read_max` of the namespace's tasks have been read, whether they match or not.
pub(super) async fn scan(api: &ApiState, filter: &Filter, read_max: usize, mut visit: impl FnMut(TaskView)) -> Scanned {
    let read_page = async |from: Cursor| (from.group, filter.read(api, from).await);
    let start_of_group = |number| Cursor {
        group: GroupId(number),
        row: Vec::new(),
    };
    let mut unread_groups = (0..api.tasks.group_count()).map(start_of_group);
    let mut pending_reads: FuturesUnordered<_> = unread_groups
        .by_ref()
        .take(GROUPS_AT_ONCE.into())
        .map(read_page)
        .collect();

    let mut scanned = Scanned::default();
    let mut tasks_read = 0;
    while let Some((group, page)) = pending_reads.next().await {
        let page = match page {
            Ok(page) => page,
            Err(failed) => {
                scanned.failed.push((group, failed));
                // An empty page has no successor, so the scan moves on to another group.
                Page::default()
            }
        };
        for task in page.tasks {
            if task.task.id.namespace() == filter.namespace.as_str() {
                tasks_read += 1;
            }
            if filter.matches(&task) {
                visit(task);
            }
        }

        // Continue with the same group, or else start one that has not been read.
        let next = match page.next {
            Some(next) if next.group == group => Some(next),
            _ => unread_groups.next(),
        };
        pending_reads.extend(next.map(read_page));

        if tasks_read > read_max {
            scanned.has_more = true;
            break;
        }

        // Yield to other async tasks explicitly, because a read from a group that is stored on this node never yields.
        tokio::task::yield_now().await;
    }
    scanned
}
