//! Keeps each namespace's responses and job output within its quota: the leader of a group proposes to drop the oldest.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use xcron_core::op::runs::RunsOp;
use xcron_core::output::{KeptOutput, OutputUsage};
use xcron_storage::store::{StoreError, key};
use xcron_types::limits::RUNS_REMOVED_AT_ONCE;

use crate::raft::Groups;
use crate::router::alerts::alert_rows;
use crate::router::runs::prune::Led;

/// The newest output always fits.
const SHARE_MIN: u64 = 64 << 10;
const INTERVAL: Duration = Duration::from_secs(2);
/// Scans for one namespace in one round. What is left waits for the next, after the other namespaces.
const SCANS_MAX: usize = 256;

/// Each group has an equal share of `bytes_max`. Ends only if the store fails.
pub(in crate::router) async fn keep_output(groups: &Groups, bytes_max: u64) -> StoreError {
    let (share, mut seen) = (
        SHARE_MIN.max(bytes_max / u64::from(groups.count().get())),
        BTreeMap::new(),
    );
    loop {
        tokio::time::sleep(INTERVAL).await;
        let led = groups.with_tasks().filter(|group| group.leads().is_some());
        let changed: Vec<_> = led
            .filter(|group| seen.insert(group.id(), group.applied_index()) != Some(group.applied_index()))
            .collect();
        if let Some(error) = join_all(changed.iter().map(|group| prune(group, share)))
            .await
            .into_iter()
            .find_map(Result::err)
        {
            return error;
        }
    }
}

async fn prune(group: &impl Led, share: u64) -> Result<(), StoreError> {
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
            if !oldest.is_empty() && !group.propose(RunsOp::DropOutput(oldest)).await {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
    Ok(())
}
