//! Keeps each namespace's responses and job output within its quota: the leader of a group proposes to drop the oldest.
//! The causes of open failures are spared, up to half of the quota.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use crate::router::alerts::alert_rows;
use crate::router::replica::Replicas;
use crate::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::apply::View;
use xcron_core::auxiliary::AuxKey;
use xcron_core::features::runs::namespace_of;
use xcron_core::features::runs::output::{KeptOutput, OutputUsage};
use xcron_core::op::Op;
use xcron_core::op::runs::RunsOp;
use xcron_core::op::tracking::TrackingOp;
use xcron_core::task::AttemptKey;
use xcron_runtime::failure::Failure;
use xcron_storage::store::{GroupStore, StoreError, key};
use xcron_types::id::TaskKey;
use xcron_types::limits::RUNS_REMOVED_AT_ONCE;

/// Minimum bytes of output that a namespace may keep in one group, so that the newest output always fits.
const SHARE_MIN: u64 = 64 << 10;
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of scans for one namespace in one pruning round. The rest waits for the next round, so that other
/// namespaces are not starved.
const SCANS_MAX: usize = 256;
/// Maximum number of open failures whose output a group spares for one namespace. Each round reads their tasks again.
const SPARED_MAX: usize = 256;

impl Replicas {
    /// Drops the oldest responses and job output of each namespace that has more than `bytes_max`. The future never
    /// completes; drop it to stop.
    pub async fn keep_output(self, bytes_max: u64, failure: Failure) {
        let share = SHARE_MIN.max(bytes_max / u64::from(self.groups().count().get()));
        let start = |group| -> LeaderLoop { Box::pin(keep(group, share)) };
        supervise("pruning output", self.groups(), &failure, &start).await;
    }
}

async fn keep(group: LedGroup, share: u64) -> Result<Infallible, StoreError> {
    let mut seen = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let position = group.applied_index();
        if seen.replace(position) != Some(position) {
            prune(&group, share).await?;
        }
    }
}

/// Drops the oldest output of each namespace that has more than `bytes_max` of it in the group.
///
/// Output that explains an open failure (a failed run that still needs attention) is spared, up to half of that limit.
async fn prune(group: &LedGroup, bytes_max: u64) -> Result<(), StoreError> {
    let store = group.store();
    let all_namespaces = &[];
    let usage_by_namespace = alert_rows::<OutputUsage>(store, all_namespaces).await?;
    for (usage_key, OutputUsage(bytes)) in usage_by_namespace {
        // The keys of a namespace's output rows all begin with the sort key of its usage row.
        let namespace_prefix = &usage_key.order;
        let mut surplus_bytes = bytes.saturating_sub(bytes_max);
        let mut spared = SparedOutputs::default();
        let mut next = Some(Vec::new());

        for _ in 0..SCANS_MAX {
            let from = match next {
                Some(from) if surplus_bytes > 0 => from,
                _ => break,
            };
            let rows = store.rows_bounded::<KeptOutput>(namespace_prefix, &from, RUNS_REMOVED_AT_ONCE)?;
            // The next scan begins where this one gave up early, or else at its last row, which is not counted again.
            let last_row = rows.found.last();
            next = rows
                .stopped_at
                .or_else(|| last_row.map(|(row, _)| key::auxiliary_position(row)));

            let dropped = choose_dropped(store, rows.found, &mut surplus_bytes, &mut spared, bytes_max / 2)?;
            if !dropped.is_empty() && !group.commit(drop_op(store, &usage_key, dropped)).await {
                // The commit has failed, for example because this node no longer leads. A later pass tries again.
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// The operation that drops the output of `attempts`, in the newest form that all of the group's replicas can read.
fn drop_op(store: &GroupStore, usage_key: &AuxKey, attempts: Vec<(TaskKey, AttemptKey)>) -> Op<'static> {
    let replicas_are_newer_than_0_4 = store.keeps_causes();
    if !replicas_are_newer_than_0_4 {
        return Op::Runs(RunsOp::DropOutput(attempts));
    }

    let namespace = namespace_of(usage_key);
    Op::Tracking(Box::new(TrackingOp::DropOutput { namespace, attempts }))
}

/// Chooses the attempts among `rows` that lose their output, until `surplus_bytes` are freed.
///
/// Output that explains an open failure (a failed run that still needs attention) goes to `spared` instead, where it
/// may displace older output.
fn choose_dropped(
    store: &GroupStore,
    rows: Vec<(AuxKey, KeptOutput)>,
    surplus_bytes: &mut u64,
    spared: &mut SparedOutputs,
    spared_bytes_max: u64,
) -> Result<Vec<(TaskKey, AttemptKey)>, StoreError> {
    let mut dropped = Vec::new();
    for (row, output) in rows {
        if *surplus_bytes == 0 {
            break;
        }
        // A scan begins with the last row of the previous scan, if that row was spared.
        if spared.rows.back().is_some_and(|(last, _)| *last == row) {
            continue;
        }

        // A row's `home` is the key of its task.
        let state = store.state(row.home)?;
        let evicted = if state.is_some_and(|state| state.explains_open_failure(output.attempt)) {
            spared.add(row, output, spared_bytes_max)
        } else {
            vec![(row, output)]
        };

        for (row, output) in evicted {
            dropped.push((row.home, output.attempt));
            *surplus_bytes = surplus_bytes.saturating_sub(output.bytes);
        }
    }
    Ok(dropped)
}

/// The outputs that one round of pruning has passed over, because they explain a namespace's open failures.
#[derive(Default)]
struct SparedOutputs {
    rows: VecDeque<(AuxKey, KeptOutput)>,
    bytes: u64,
}

impl SparedOutputs {
    /// Spares one more output. Returns the oldest outputs, if they must make room for it.
    fn add(&mut self, row: AuxKey, kept: KeptOutput, bytes_max: u64) -> Vec<(AuxKey, KeptOutput)> {
        self.rows.push_back((row, kept));
        self.bytes += kept.bytes;

        let mut displaced = Vec::new();
        while (self.bytes > bytes_max || self.rows.len() > SPARED_MAX)
            && let Some((row, kept)) = self.rows.pop_front()
        {
            self.bytes -= kept.bytes;
            displaced.push((row, kept));
        }
        displaced
    }
}
