//! Trims task histories and the list of runs while a replica's disk is full except for the reserved space.
//!
//! In that state new tasks are rejected, but runs continue, and each adds to the history. The replicas of a Raft group
//! must stay identical, so the group's leader trims all of them through the Raft log, whichever replica is short of
//! space. Started by `assemble.rs`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;

use xcron_cluster::gossip::{ClusterView, Health};
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::runs::halve_runs;
use xcron_cluster::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::op::{Op, Reply};
use xcron_runtime::disk::Space;
use xcron_runtime::failure::Failure;
use xcron_runtime::fair_queue::FairPermit;
use xcron_storage::store::StoreError;
use xcron_types::id::NodeId;
use xcron_types::limits::HISTORY_PAGE_OUTCOMES;

/// How often disk space is checked. Trimming starts only if a disk is nearly full at two consecutive checks, so that a
/// short-lived file does not cost any history.
pub(in crate::node) const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of tasks whose histories are trimmed in one batch of proposals. `PAGES_AT_ONCE` roughly limits the
/// batch's history pages.
const TASKS_AT_ONCE: usize = 64;
const PAGES_AT_ONCE: u32 = 4_096;

/// Trims the history of each group that this node leads whenever one of its replicas is short of disk space. Runs until
/// the future is dropped.
pub(in crate::node) async fn run(
    groups: Groups,
    space: Space,
    view: watch::Receiver<Arc<ClusterView>>,
    failure: Failure,
    interval: Duration,
) {
    let start =
        |group| -> LeaderLoop { Box::pin(trim_while_disk_is_full(group, space.clone(), view.clone(), interval)) };
    supervise("trimming histories", &groups, &failure, &start).await;
}

/// Checks the nodes' disks once per `interval`, and trims the history of one Raft group while the disk of a replica is
/// nearly full. A disk must be that full at two consecutive checks, so that a short-lived file costs no history.
async fn trim_while_disk_is_full(
    group: LedGroup,
    space: Space,
    view: watch::Receiver<Arc<ClusterView>>,
    interval: Duration,
) -> Result<Infallible, StoreError> {
    let mut full_at_last_check = BTreeSet::new();
    loop {
        tokio::time::sleep(interval).await;
        let view = view.borrow().clone();
        let full_now = nodes_with_nearly_full_disk(&view, &space);
        let full_at_both_checks: BTreeSet<NodeId> = full_now.intersection(&full_at_last_check).copied().collect();
        full_at_last_check = full_now;

        let has_full_replica = group
            .members()
            .members
            .keys()
            .any(|node| full_at_both_checks.contains(node));
        if has_full_replica {
            trim_group(&group, &full_at_both_checks).await?;
        }
    }
}

/// Frees disk space in one Raft group. Removes the older half of every task's history, and of the lists of runs that
/// `GET /v1/runs` reads. `full_nodes` is only logged.
async fn trim_group(group: &LedGroup, full_nodes: &BTreeSet<NodeId>) -> Result<(), StoreError> {
    let _permit = wait_until_no_other_group_is_trimmed(group).await;

    let removed_pages = halve_task_histories(group).await?;
    if removed_pages > 0 {
        tracing::warn!(
            group = group.id().0,
            fires = removed_pages * HISTORY_PAGE_OUTCOMES as u64,
            nodes = ?full_nodes.iter().map(|node| format!("{node:016x}")).collect::<Vec<_>>(),
            "a disk is full except for its reserve: removed the older half of each task's history in the group. \
             This repeats until there is space"
        );
    }

    // The lists of runs are stored apart from the tasks' histories.
    halve_runs(group).await?;
    Ok(())
}

/// Waits for the permit that lets this node trim one Raft group at a time.
async fn wait_until_no_other_group_is_trimmed(group: &LedGroup) -> FairPermit {
    // The queue for the permit is fair among namespaces. A trim covers all of them, so it names none.
    let no_namespace = "";
    group.turn(no_namespace).await
}

/// Returns the nodes whose disks are full except for the reserved space.
fn nodes_with_nearly_full_disk(view: &ClusterView, space: &Space) -> BTreeSet<NodeId> {
    let reported = view.live().filter(|member| member.facts.health == Health::DiskReserve);
    // Check the local disk directly, because a node that runs without gossip does not publish its health.
    let this_node = (!space.takes_more()).then_some(view.me);
    reported.map(|member| member.facts.node).chain(this_node).collect()
}

/// Removes the older half of each task's history, which is stored in pages of a few runs each. Returns the number of
/// pages removed. Stops early if a Raft proposal fails, as when this node loses the leadership.
pub(in crate::node) async fn halve_task_histories(group: &Group) -> Result<u64, StoreError> {
    // `cursor` is the store key at which the scan continues. It starts empty, and becomes `None` after the last task.
    let mut cursor = Some(Vec::new());
    let mut removed = 0;

    while cursor.is_some() {
        let trims = plan_next_trims(group, &mut cursor).await?;

        let replies = join_all(trims.iter().map(|trim| group.propose_waiting(&trim.op))).await;
        for (trim, reply) in trims.iter().zip(&replies) {
            if matches!(reply, Ok(Reply::Done)) {
                removed += u64::from(trim.pages_to_remove);
            }
        }
        if replies.iter().any(Result::is_err) {
            break;
        }
    }
    Ok(removed)
}

/// The Raft operation that removes the oldest pages of one task's history.
struct HistoryTrim {
    op: Op<'static>,
    pages_to_remove: u32,
}

/// Returns one batch of operations, each of which removes the older half of a task's history.
///
/// Starts at the store key in `cursor`, and advances it. Sets `cursor` to `None` after the group's last task.
async fn plan_next_trims(group: &Group, cursor: &mut Option<Vec<u8>>) -> Result<Vec<HistoryTrim>, StoreError> {
    let store = group.store();
    let mut trims = Vec::new();
    let mut batch_pages = 0;

    while trims.len() < TASKS_AT_ONCE
        && batch_pages < PAGES_AT_ONCE
        && let Some(from) = cursor.take()
    {
        // The scan limits its work, so it may advance without finding a task.
        let (task, next_cursor) = store.next_with_history(&from)?;
        *cursor = next_cursor;

        if let Some(key) = task
            && let Some(state) = store.state(key)?
        {
            let pages_to_remove = state.pages.count().div_ceil(2);
            let first_kept = state.pages.first + pages_to_remove;
            let op = Op::Trim { key, first: first_kept };
            trims.push(HistoryTrim { op, pages_to_remove });
            batch_pages += pages_to_remove;
        }
        tokio::task::yield_now().await;
    }
    Ok(trims)
}
