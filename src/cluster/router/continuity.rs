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
use xcron_core::task::{Delivery, Task};
use xcron_types::id::{GroupCount, GroupId, TaskKey};

/// Maximum bytes of log entries that one read takes from a single group. `READ_BYTES_MAX` limits the total over all
/// groups.
const SLICE_BYTES_MAX: usize = 2 << 20;
const READ_BYTES_MAX: usize = 16 << 20;
const GROUPS_AT_ONCE: usize = 32;
/// How long one freeze request waits for a group's in-flight callbacks to finish.
const DRAIN_WAIT: Duration = Duration::from_millis(200);
const OVERDUE_ROWS_MAX: usize = 256;
const FIRST_KEY: TaskKey = TaskKey([0; 16]);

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
        wire: ([31, 0], [23, 0]),
        to: (Route::Linearizable, id),
        serve: group.log_after(*after, SLICE_BYTES_MAX.min(*bytes_max)).await.map_err(|error| Refusal::Failed(error.to_string()))?,
    }
    SetFrozen(id: GroupId, epoch: u64, is_frozen: bool) -> FreezeStage {
        wire: ([31, 1], [23, 1]),
        to: (Route::Write, id),
        serve: replicas.set_frozen(group, *epoch, *is_frozen).await?,
    }
    ReadOverdue(from: OverdueCursor, restored: Restored) -> OverdueRuns {
        wire: ([31, 2], [23, 2]),
        to: (Route::Linearizable, from.0),
        serve: read_overdue_page(group, *from, restored, replicas.0.clock.wall_ms())?,
    }
}

impl Replicas {
    /// Freezes or unfreezes one group, and returns the stage that it has reached.
    ///
    /// A frozen group refuses writes and starts no callbacks. Its stage is `Draining` while callbacks are still in
    /// flight, and then `Settled`. Unfreezing sets the stage to `Ended`.
    ///
    /// `epoch` is the revision of the cluster's settings when the request was made. Of two competing requests, the one
    /// with the higher `epoch` wins.
    async fn set_frozen(&self, group: &Group, epoch: u64, should_freeze: bool) -> Result<FreezeStage, Refusal> {
        let set_stage = |stage| Op::Tracking(Box::new(TrackingOp::Freeze(Freeze { epoch, stage })));

        if should_freeze {
            self.propose(group, &set_stage(FreezeStage::Draining)).await?;

            // After a timeout, the group stays `Draining` until the caller asks again.
            let have_callbacks_finished = tokio::time::timeout(DRAIN_WAIT, group.fires_settled()).await.is_ok();
            if have_callbacks_finished {
                self.propose(group, &set_stage(FreezeStage::Settled)).await?;
            }
        } else {
            self.propose(group, &set_stage(FreezeStage::Ended)).await?;
        }

        if group.is_frozen() != should_freeze {
            return Err(Refusal::Failed(
                "a later freeze or unfreeze has overtaken this one".to_owned(),
            ));
        }
        Ok(group.store().freeze_stage())
    }
}

/// Reads one page of the runs that are overdue in a group after a backup was `restored`. Returns the runs, and the
/// cursor of the next page, which may be in the next group.
///
/// Each run is `(task id, due time, is withheld)`. A withheld run waits for a person's decision, because the original
/// cluster may have sent it after the backup was taken.
fn read_overdue_page(
    group: &Group,
    cursor: OverdueCursor,
    restored: &Restored,
    now_ms: u64,
) -> Result<OverdueRuns, Refusal> {
    let (group_id, from_ms, from_key) = cursor;
    let store = group.store();

    // No timer is earlier than the store's low-water mark, so the scan need not start before it.
    let earliest_possible = (store.low_water_ms(), FIRST_KEY);
    let start = (from_ms, from_key).max(earliest_possible);

    // Scan the timers that are due by now, as `(time, task key, timer)` in order of time. Read one extra timer, which
    // is where the next page begins.
    let mut timers = store.dues_bounded(start, now_ms + 1, OVERDUE_ROWS_MAX + 1)?;
    let next_page_start = match timers.found.get(OVERDUE_ROWS_MAX) {
        Some((at_ms, key, _)) => Some((*at_ms, *key)),
        // A short page is the last, unless the scan has stopped early after skipping many deleted rows.
        None => timers.stopped_at,
    };
    timers.found.truncate(OVERDUE_ROWS_MAX);

    let mut runs = Vec::new();
    for (at_ms, key, timer) in timers.found {
        let starts_attempt = matches!(timer.kind, TimerKind::Fire | TimerKind::Retry);
        // Only the task's definition matters here, so its calendar is not loaded.
        if starts_attempt && let Some(task) = store.task_without_calendar(key)? {
            let is_withheld = must_withhold_run(&task, at_ms, restored);
            runs.push((task.id, at_ms, is_withheld));
        }
    }

    let next_cursor = match next_page_start {
        Some((at_ms, key)) => Some((group_id, at_ms, key)),
        None => start_of_next_group(group_id, store.groups()),
    };
    Ok((runs, next_cursor))
}

/// Returns a cursor at the beginning of the group after `group`, or `None` if `group` is the last.
fn start_of_next_group(group: GroupId, group_count: GroupCount) -> Option<OverdueCursor> {
    let next_number = group.0 + 1;
    if next_number < group_count.get() {
        Some((GroupId(next_number), 0, FIRST_KEY))
    } else {
        None
    }
}

/// Whether the run due at `due_ms` must wait for a person's decision after a backup was `restored`. That is so if it
/// must not run twice, and the old cluster may have sent it after the backup was taken.
fn must_withhold_run(task: &Task, due_ms: u64, restored: &Restored) -> bool {
    // A task with a `period` should process each day, week or month only once.
    let must_not_repeat = task.definition.delivery == Delivery::AtMostOnce || task.definition.period.is_some();
    must_not_repeat && old_cluster_may_have_sent(restored, task.created_ms, due_ms)
}

/// Whether the cluster whose backup was `restored` may have sent the run due at `due_ms` after that backup.
fn old_cluster_may_have_sent(restored: &Restored, task_created_ms: u64, due_ms: u64) -> bool {
    // With `true`, a one-shot task would count whatever its due time, because it may have been deleted. Only sending
    // matters here.
    let is_once = false;
    restored.marks(task_created_ms, is_once, due_ms).is_some()
}

/// Collects the groups' replies to one read of their logs.
struct LogReplies {
    all_groups: GroupCount,
    /// One slice per group, in order. It stays empty unless the group's reply is stored.
    slices: Vec<LogSlice>,
    total_bytes: usize,
}

impl LogReplies {
    /// Stores a group's reply, unless the replies so far have reached `READ_BYTES_MAX`. That can happen because a
    /// single large log entry may exceed its group's share of the limit.
    fn store(&mut self, group: GroupId, slice: LogSlice) {
        if self.total_bytes < READ_BYTES_MAX
            && let Some(index) = self.all_groups.position(group)
        {
            self.total_bytes += slice.entries.iter().map(bytes::Bytes::len).sum::<usize>();
            self.slices[index] = slice;
        }
    }
}

/// Builds one request per group for its new log entries, and a collector for the replies. `positions` has the log index
/// after which to read, for each group in order. The groups share `READ_BYTES_MAX` equally.
fn prepare_log_reads(all_groups: GroupCount, positions: &[u64]) -> (Vec<ReadLog>, LogReplies) {
    // This includes the directory group, which holds the cluster's settings and comes last.
    let group_ids = || all_groups.with_directory();
    let bytes_per_group = READ_BYTES_MAX / group_ids().count();

    let mut requests = Vec::new();
    let mut empty_slices = Vec::new();
    for (index, group) in group_ids().enumerate() {
        // A group without a position returns no entries, because none follows `u64::MAX`.
        let after = positions.get(index).copied().unwrap_or(u64::MAX);
        requests.push(ReadLog(group, after, bytes_per_group));
        empty_slices.push(LogSlice {
            after,
            ..LogSlice::default()
        });
    }

    let replies = LogReplies {
        all_groups,
        slices: empty_slices,
        total_bytes: 0,
    };
    (requests, replies)
}

impl ContinuityCalls for Router {
    /// Reads each group's new log entries for the continuous backup. `positions` has the log index after which to read,
    /// for each group in order.
    fn read_logs<'r>(&'r self, positions: &'r [u64]) -> BoxFuture<'r, CallResult<LogRead>> {
        Box::pin(async move {
            // `collected` starts with an empty slice of log entries for each group. A reply replaces that slice.
            let (requests, mut collected) = prepare_log_reads(self.groups().count(), positions);

            let store_reply = |group, slice: LogSlice| collected.store(group, slice);
            // A group whose read fails keeps its empty slice. That slice has no `digest`, which marks the result as
            // incomplete.
            self.scatter(requests.into_iter(), GROUPS_AT_ONCE, store_reply).await;

            Ok(LogRead {
                slices: collected.slices,
                release: self.0.hints.release(),
                // The API handler fills in the other fields.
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
