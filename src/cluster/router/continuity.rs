//! Routes the requests for continuous backups, for freezing the cluster, and for listing overdue runs after a restore.

use std::time::Duration;

use futures_util::future::BoxFuture;
use xcron_types::id::TaskId;

use crate::raft::Group;
use crate::router::call::Router;
use crate::router::refusal::Refusal;
use crate::router::replica::Replicas;
use crate::router::rpc::{Route, requests};
use crate::router::{CallResult, Failed};
use xcron_core::apply::TimerKind;
use xcron_core::auxiliary::{Freeze, FreezeStage};
use xcron_core::backup::log::{LogRead, LogSlice};
use xcron_core::directory::Restored;
use xcron_core::op::Op;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::release::Feature;
use xcron_core::task::Delivery;
use xcron_types::id::{GroupId, TaskKey};

/// Maximum bytes of log entries that one read takes from a single group. `READ_BYTES_MAX` limits the total over all
/// groups.
const SLICE_BYTES_MAX: usize = 2 << 20;
const READ_BYTES_MAX: usize = 16 << 20;
const GROUPS_AT_ONCE: usize = 32;
/// How long one freeze request waits for a group's in-flight callbacks to finish.
const DRAIN_WAIT: Duration = Duration::from_millis(200);
const OVERDUE_ROWS_MAX: usize = 256;

/// A position in a Raft group's due index (its timers, sorted by time): the group, the due time in milliseconds, and
/// the task's key.
pub type OverdueCursor = (GroupId, u64, TaskKey);
/// A page of overdue runs, and the cursor of the next page. Each run has its task, its due time in milliseconds, and
/// whether it is withheld until a person decides, because it may have run before a restore.
pub type OverdueRuns = (Vec<(TaskId, u64, bool)>, Option<OverdueCursor>);

pub trait ContinuityCalls: Send + Sync {
    /// Reads each group's log entries after its index in `positions`, and the oldest release in the cluster. A group
    /// that does not respond gets an empty `LogSlice` whose `digest` is `None`, which marks the read as incomplete.
    fn read_logs<'r>(&'r self, positions: &'r [u64]) -> BoxFuture<'r, CallResult<LogRead>>;

    /// Freezes or unfreezes every Raft group. A frozen group refuses writes and starts no callbacks. Returns the number
    /// of groups that are still waiting for in-flight callbacks.
    fn freeze(&self, is_frozen: bool) -> BoxFuture<'_, CallResult<u32>>;

    fn overdue(&self, from: OverdueCursor, restored: Restored) -> BoxFuture<'_, CallResult<OverdueRuns>>;
}

requests! { |replicas, group|
    ReadLog(id: GroupId, after: u64, bytes_max: usize) -> LogSlice {
        wire: ([31, 0], [23, 0], Feature::Continuity),
        to: (Route::Linearizable, id),
        serve: group.log_after(*after, SLICE_BYTES_MAX.min(*bytes_max)).await.map_err(|error| Refusal::Failed(error.to_string()))?,
    }
    SetFrozen(id: GroupId, epoch: u64, is_frozen: bool) -> FreezeStage {
        wire: ([31, 1], [23, 1], Feature::Continuity),
        to: (Route::Write, id),
        serve: replicas.freeze(group, *epoch, *is_frozen).await?,
    }
    ReadOverdue(from: OverdueCursor, restored: Restored) -> OverdueRuns {
        wire: ([31, 2], [23, 2], Feature::Continuity),
        to: (Route::Linearizable, from.0),
        serve: overdue(group, *from, restored, replicas.0.clock.wall_ms())?,
    }
}

impl Replicas {
    /// Freezes or unfreezes one group, and returns the stage that it has reached. A frozen group refuses writes and
    /// starts no callbacks. It is `Draining` until those in flight have finished, and then `Settled`.
    ///
    /// `epoch` is the revision of the cluster's settings at the time of the request, which orders competing requests.
    async fn freeze(&self, group: &Group, epoch: u64, is_frozen: bool) -> Result<FreezeStage, Refusal> {
        let op_to_enter = |stage| Op::Tracking(Box::new(TrackingOp::Freeze(Freeze { epoch, stage })));

        let stage = if is_frozen {
            FreezeStage::Draining
        } else {
            FreezeStage::Ended
        };
        self.propose(group, &op_to_enter(stage)).await?;

        // If callbacks are still in flight after a short wait, the group stays `Draining` until the caller asks again.
        if is_frozen && tokio::time::timeout(DRAIN_WAIT, group.fires_settled()).await.is_ok() {
            self.propose(group, &op_to_enter(FreezeStage::Settled)).await?;
        }

        if group.is_frozen() != is_frozen {
            return Err(Refusal::Failed(
                "a later freeze or unfreeze has overtaken this one".to_owned(),
            ));
        }
        Ok(group.store().freeze_stage())
    }
}

/// Reads one page of a group's overdue runs. After the group's last page, the cursor points to the next group.
///
/// Each run says whether it is withheld: it must not run twice, and the old cluster may have sent it after the
/// `restored` backup was taken.
fn overdue(group: &Group, cursor: OverdueCursor, restored: &Restored, now_ms: u64) -> Result<OverdueRuns, Refusal> {
    const FIRST_KEY: TaskKey = TaskKey([0; 16]);
    let (group_id, from_ms, from_key) = cursor;
    let store = group.store();

    // The index of due times has no entry before its low-water mark, so skip ahead to that.
    let start = (from_ms, from_key).max((store.low_water_ms(), FIRST_KEY));

    // Read one extra row, which is where the next page begins.
    let mut rows = store.dues_bounded(start, now_ms + 1, OVERDUE_ROWS_MAX + 1)?;
    let next_row = match rows.found.get(OVERDUE_ROWS_MAX) {
        Some((at_ms, key, _)) => Some((*at_ms, *key)),
        None => rows.stopped_at,
    };
    rows.found.truncate(OVERDUE_ROWS_MAX);

    let mut runs = Vec::new();
    for (at_ms, key, entry) in rows.found {
        if matches!(entry.kind, TimerKind::Fire | TimerKind::Retry)
            && let Some(task) = store.task_without_calendar(key)?
        {
            // A task with a `period` should process each day, week or month only once.
            let must_not_repeat = task.definition.delivery == Delivery::AtMostOnce || task.definition.period.is_some();
            let is_withheld = must_not_repeat && old_cluster_may_have_sent(restored, task.created_ms, at_ms);
            runs.push((task.id, at_ms, is_withheld));
        }
    }

    let next = match next_row {
        Some((at_ms, key)) => Some((group_id, at_ms, key)),
        None if group_id.0 + 1 < store.groups().get() => Some((GroupId(group_id.0 + 1), 0, FIRST_KEY)),
        None => None,
    };
    Ok((runs, next))
}

/// Whether the cluster whose backup was `restored` may have sent the run due at `due_ms` after that backup.
fn old_cluster_may_have_sent(restored: &Restored, task_created_ms: u64, due_ms: u64) -> bool {
    // With `true`, a one-shot task would count whatever its due time, because it may have been deleted. Only sending
    // matters here.
    let is_once = false;
    restored.marks(task_created_ms, is_once, due_ms).is_some()
}

impl ContinuityCalls for Router {
    /// Reads each group's new log entries for the continuous backup. `positions` has the log index after which to read,
    /// for each group in order.
    fn read_logs<'r>(&'r self, positions: &'r [u64]) -> BoxFuture<'r, CallResult<LogRead>> {
        Box::pin(async move {
            self.require(Feature::Continuity)?;
            let group_count = self.groups().count();
            // The groups of tasks are followed by one more, the directory, which stores the cluster's settings.
            let group_ids = || group_count.with_directory();
            let bytes_per_group = READ_BYTES_MAX / group_ids().count();

            // Each group starts with an empty slice, which stays if the group does not respond.
            let mut slices = Vec::new();
            let mut requests = Vec::new();
            for (index, group) in group_ids().enumerate() {
                // A group without a position returns no entries, because none follows `u64::MAX`.
                let after = positions.get(index).copied().unwrap_or(u64::MAX);
                slices.push(LogSlice {
                    after,
                    ..LogSlice::default()
                });
                requests.push(ReadLog(group, after, bytes_per_group));
            }

            // Check the total too, because a single entry can exceed its group's share of the byte limit.
            let mut total_bytes = 0;
            let gather = |group, slice: LogSlice| {
                if total_bytes < READ_BYTES_MAX
                    && let Some(index) = group_count.position(group)
                {
                    total_bytes += slice.entries.iter().map(bytes::Bytes::len).sum::<usize>();
                    slices[index] = slice;
                }
            };
            self.scatter(requests.into_iter(), GROUPS_AT_ONCE, gather).await;

            let oldest_release_in_cluster = self.0.hints.release();
            Ok(LogRead {
                slices,
                release: oldest_release_in_cluster,
                ..LogRead::default()
            })
        })
    }

    fn freeze(&self, is_frozen: bool) -> BoxFuture<'_, CallResult<u32>> {
        Box::pin(async move {
            let epoch = self.newest_directory().await.ok_or(Failed::Unknown)?.revision;

            let mut draining = 0;
            self.ask_all(
                |group| SetFrozen(group, epoch, is_frozen),
                |_, stage| draining += u32::from(stage == FreezeStage::Draining),
            )
            .await?;
            Ok(draining)
        })
    }

    fn overdue(&self, from: OverdueCursor, restored: Restored) -> BoxFuture<'_, CallResult<OverdueRuns>> {
        Box::pin(self.call(ReadOverdue(from, restored)))
    }
}
