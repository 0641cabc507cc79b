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
    async fn freeze(&self, group: &Group, epoch: u64, is_frozen: bool) -> Result<FreezeStage, Refusal> {
        let op = |stage| Op::Tracking(Box::new(TrackingOp::Freeze(Freeze { epoch, stage })));
        self.propose(
            group,
            &op(if is_frozen {
                FreezeStage::Draining
            } else {
                FreezeStage::Ended
            }),
        )
        .await?;
        if is_frozen && tokio::time::timeout(DRAIN_WAIT, group.fires_settled()).await.is_ok() {
            self.propose(group, &op(FreezeStage::Settled)).await?;
        }
        if group.is_frozen() != is_frozen {
            return Err(Refusal::Failed(
                "a later freeze or unfreeze has overtaken this one".to_owned(),
            ));
        }
        Ok(group.store().freeze_stage())
    }
}

fn overdue(
    group: &Group,
    (id, from_ms, key): OverdueCursor,
    restored: &Restored,
    now_ms: u64,
) -> Result<OverdueRuns, Refusal> {
    let (store, first) = (group.store(), TaskKey([0; 16]));
    let mut rows = store.dues_bounded(
        (from_ms, key).max((store.low_water_ms(), first)),
        now_ms + 1,
        OVERDUE_ROWS_MAX + 1,
    )?;
    let next = rows
        .found
        .get(OVERDUE_ROWS_MAX)
        .map(|(at_ms, key, _)| (*at_ms, *key))
        .or(rows.stopped_at);
    rows.found.truncate(OVERDUE_ROWS_MAX);
    let mut runs = Vec::new();
    for (at_ms, key, entry) in rows.found {
        if matches!(entry.kind, TimerKind::Fire | TimerKind::Retry)
            && let Some(task) = store.task_without_calendar(key)?
        {
            let needs_person = task.definition.delivery == Delivery::AtMostOnce || task.definition.period.is_some();
            runs.push((
                task.id,
                at_ms,
                needs_person && restored.marks(task.created_ms, false, at_ms).is_some(),
            ));
        }
    }
    let next_group = (id.0 + 1 < store.groups().get()).then(|| (GroupId(id.0 + 1), 0, first));
    Ok((runs, next.map(|(at_ms, key)| (id, at_ms, key)).or(next_group)))
}

impl ContinuityCalls for Router {
    fn read_logs<'r>(&'r self, positions: &'r [u64]) -> BoxFuture<'r, CallResult<LogRead>> {
        Box::pin(async move {
            self.require(Feature::Continuity)?;
            let count = self.groups().count();
            let asked: Vec<_> = count
                .with_directory()
                .zip(positions.iter().copied().chain(std::iter::repeat(u64::MAX)))
                .collect();
            let mut slices: Vec<_> = asked
                .iter()
                .map(|&(_, after)| LogSlice {
                    after,
                    ..LogSlice::default()
                })
                .collect();
            let (share, mut bytes) = (READ_BYTES_MAX / asked.len(), 0);
            let requests = asked.into_iter().map(|(group, after)| ReadLog(group, after, share));
            // Check the total too, because a single entry can exceed its group's share of the byte limit.
            let gather = |group, slice: LogSlice| {
                if let Some(place) = count.position(group).filter(|_| bytes < READ_BYTES_MAX) {
                    bytes += slice.entries.iter().map(bytes::Bytes::len).sum::<usize>();
                    slices[place] = slice;
                }
            };
            self.scatter(requests, GROUPS_AT_ONCE, gather).await;
            Ok(LogRead {
                slices,
                release: self.0.hints.release(),
                ..LogRead::default()
            })
        })
    }

    fn freeze(&self, is_frozen: bool) -> BoxFuture<'_, CallResult<u32>> {
        Box::pin(async move {
            let (epoch, mut draining) = (self.newest_directory().await.ok_or(Failed::Unknown)?.revision, 0);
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
