//! Runs one background alerting task for each group that this node leads.
//!
//! - `alerts/relay.rs` syncs the group's rules and forwards its events.
//! - `alerts/scan.rs` checks time-based conditions.
//! - `alerts/overdue.rs` finds overdue work.
//! - `alerts/send.rs` sends the messages.
//!
//! Progress is stored in the group's rows, so a new leader continues where the old one stopped.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use leader::{Leader, Shared};

use xcron_cluster::supervisor::{LeaderLoop, LedGroup, supervise};
use xcron_storage::store::StoreError;

mod leader;
pub(crate) mod overdue;
mod relay;
mod scan;
mod send;

pub use leader::AlertParts;

/// Interval at which a leader without alert rules checks for new ones.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the alert loops of every group that this node leads, until the future is dropped.
pub async fn keep_alerts(parts: AlertParts) {
    parts.router.surveys().directory.get_or_init(|| parts.directory.clone());
    let shared = Arc::new(Shared::new(parts));
    let start = |group| leader_loop(shared.clone(), group);
    supervise("alerts", &shared.parts.groups, &shared.parts.failure, &start).await;
}

/// Returns the alert loop of one Raft group. This is a plain function that boxes the future, so that the loop is
/// compiled here, with this crate's optimisation level, and not in the calling crate.
fn leader_loop(shared: Arc<Shared>, group: LedGroup) -> LeaderLoop {
    Box::pin(async move {
        let leader = Leader { shared, group };
        // Search for overdue work even if there is no alert rule, because the health report and the metric of overdue
        // work need the results.
        tokio::select! {
            biased;
            ended = run_alert_loops(&leader) => ended,
            ended = overdue::run(&leader) => ended,
        }
    })
}

/// Runs a Raft group's three alert loops while there are alert rules, and otherwise waits for a rule to be created.
///
/// `scan` raises events for time-based conditions. `relay` forwards events to the group that is responsible for their
/// namespace. `send` delivers those that arrive in this group to chats, webhooks and mail.
async fn run_alert_loops(leader: &Leader) -> Result<Infallible, StoreError> {
    let mut relay = relay::Relay::new(leader);
    let mut cluster_settings = leader.shared.parts.directory.clone();

    loop {
        let has_rules = relay.sync_rules().await?;
        if has_rules {
            // The futures are boxed, so that a Raft group without alert rules, which never gets here, holds little
            // memory.
            tokio::select! {
                biased;
                // Only this loop can end without an error: when no rule is left. That cancels the other two.
                ended = Box::pin(relay.run_while_rules_exist()) => ended?,
                Err(error) = Box::pin(send::run(leader)) => return Err(error),
                Err(error) = Box::pin(scan::run(leader)) => return Err(error),
            }
        }

        // There are no rules now. Check again when the cluster settings change, or after a pause.
        tokio::select! {
            biased;
            Ok(()) = cluster_settings.changed() => {}
            () = tokio::time::sleep(IDLE_INTERVAL) => {}
        }
    }
}
