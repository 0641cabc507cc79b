//! Turns on this release's rules in a group (`core/history.rs`), once every node can apply them.

use std::time::Duration;

use xcron_cluster::raft::Group;
use xcron_cluster::router::LeaderHints;
use xcron_core::history::{CURRENT_RULES_SINCE, begin_current_rules, has_current_rules};
use xcron_storage::store::StoreError;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Upgrades the group if all nodes are known to run this release. Returns whether the group is upgraded.
pub(crate) async fn try_upgrade(group: &Group, nodes: &dyn LeaderHints) -> Result<bool, StoreError> {
    if has_current_rules(group.store().as_ref())? {
        return Ok(true);
    }

    let knows_all_replicas = group.members().members.keys().all(|node| nodes.knows(*node));
    if !knows_all_replicas || nodes.release() < CURRENT_RULES_SINCE {
        return Ok(false);
    }
    Ok(group.propose_waiting(&begin_current_rules()).await.is_ok())
}

/// Upgrades the group as soon as possible. Ends only after a fault of the store.
pub(crate) async fn upgrade_when_possible(group: &Group, nodes: &dyn LeaderHints) -> StoreError {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        match try_upgrade(group, nodes).await {
            Ok(true) => return std::future::pending().await,
            Ok(false) => {}
            Err(fault) => return fault,
        }
    }
}
