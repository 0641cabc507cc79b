//! Keeps each namespace's responses and job output within its quota: the leader of a group proposes to drop the oldest.

use std::convert::Infallible;
use std::time::Duration;

use crate::router::alerts::alert_rows;
use crate::router::replica::Replicas;
use crate::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_core::features::runs::output::{KeptOutput, OutputUsage};
use xcron_core::op::Op;
use xcron_core::op::runs::RunsOp;
use xcron_runtime::failure::Failure;
use xcron_storage::store::{StoreError, key};
use xcron_types::limits::RUNS_REMOVED_AT_ONCE;

/// Minimum bytes of output that a namespace may keep in one group, so that the newest output always fits.
const SHARE_MIN: u64 = 64 << 10;
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of scans for one namespace in one pruning round. The rest waits for the next round, so that other
/// namespaces are not starved.
const SCANS_MAX: usize = 256;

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

async fn prune(group: &LedGroup, share: u64) -> Result<(), StoreError> {
    for (usage, OutputUsage(bytes)) in alert_rows(group.store(), &[]).await? {
        let (mut surplus, mut next) = (bytes.saturating_sub(share), Some(Vec::new()));
        for _ in 0..SCANS_MAX {
            let Some(from) = next.filter(|_| surplus > 0) else {
                break;
            };
            let rows = group
                .store()
                .rows_bounded::<KeptOutput>(&usage.order, &from, RUNS_REMOVED_AT_ONCE)?;
            next = rows
                .stopped_at
                .or_else(|| Some(key::auxiliary_position(&rows.found.last()?.0)));
            let mut oldest = Vec::new();
            for (row, kept) in rows.found {
                oldest.extend((surplus > 0).then_some((row.home, kept.attempt)));
                surplus = surplus.saturating_sub(kept.bytes);
            }
            if !oldest.is_empty() && !group.commit(Op::Runs(RunsOp::DropOutput(oldest))).await {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}
