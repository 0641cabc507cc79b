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

async fn prune(group: &LedGroup, share: u64) -> Result<(), StoreError> {
    for (usage, OutputUsage(bytes)) in alert_rows(group.store(), &[]).await? {
        let (mut surplus, mut next) = (bytes.saturating_sub(share), Some(Vec::new()));
        let mut spared = Spared::default();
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
                // A scan begins with the last row of the previous scan, if that row was spared.
                if surplus == 0 || spared.rows.back().is_some_and(|(last, _)| *last == row) {
                    continue;
                }

                let state = group.store().state(row.home)?;
                let dropped = if state.is_some_and(|state| state.explains_open_failure(kept.attempt)) {
                    spared.add(row, kept, share / 2)
                } else {
                    vec![(row, kept)]
                };

                for (row, kept) in dropped {
                    oldest.push((row.home, kept.attempt));
                    surplus = surplus.saturating_sub(kept.bytes);
                }
            }
            if !oldest.is_empty() && !group.commit(Op::Runs(RunsOp::DropOutput(oldest))).await {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}

/// The causes of a namespace's open failures that one round of pruning has passed over.
#[derive(Default)]
struct Spared {
    rows: VecDeque<(AuxKey, KeptOutput)>,
    bytes: u64,
}

impl Spared {
    /// Spares one more cause. Returns the oldest causes, if they must make room for it.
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
