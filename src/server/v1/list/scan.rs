//! Reads all tasks that match a filter, from several Raft groups at once.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::ApiState;
use crate::v1::list::Filter;
use xcron_cluster::router::{Cursor, Failed};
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

    // Start on the first few groups. The loop starts another one whenever a group is finished.
    let mut unread_groups = (0..api.tasks.group_count()).map(start_of_group);
    let first_groups = unread_groups.by_ref().take(GROUPS_AT_ONCE.into());
    let mut pending_reads: FuturesUnordered<_> = first_groups.map(read_page).collect();

    let mut scanned = Scanned::default();
    let mut tasks_read = 0;
    while let Some((group, result)) = pending_reads.next().await {
        let rest_of_group = match result {
            Ok(page) => {
                let tasks_in_namespace = visit_matching_tasks(page.tasks, filter, &mut visit);
                tasks_read += tasks_in_namespace;
                // After a group's last page, `next` points into the following group. That group is read separately.
                page.next.filter(|next| next.group == group)
            }
            Err(failed) => {
                scanned.failed.push((group, failed));
                None
            }
        };
        let next_cursor = rest_of_group.or_else(|| unread_groups.next());
        if let Some(next_read) = next_cursor.map(read_page) {
            pending_reads.push(next_read);
        }

        if tasks_read > read_max {
            scanned.has_more = true;
            break;
        }

        // Yield to other async tasks explicitly, because a read from a group that is stored on this node never yields.
        tokio::task::yield_now().await;
    }
    scanned
}

pub(super) fn start_of_group(number: u16) -> Cursor {
    Cursor {
        group: GroupId(number),
        row: Vec::new(),
    }
}

/// Calls `visit` with those of a page's `tasks` that match the filter. Returns how many are in the filter's namespace.
///
/// A Raft group stores the tasks of all namespaces together, so a page can contain those of others.
fn visit_matching_tasks(tasks: Vec<TaskView>, filter: &Filter, visit: &mut impl FnMut(TaskView)) -> usize {
    let mut in_namespace = 0;
    for view in tasks {
        if view.task.id.namespace() == filter.namespace.as_str() {
            in_namespace += 1;
        }
        if filter.matches(&view) {
            visit(view);
        }
    }
    in_namespace
}
