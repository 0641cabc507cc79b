//! The leaders' part in alerts: one task for each group that this node leads.
//!
//! `alerts/relay.rs` keeps the group's rules and forwards its events, `alerts/sweep.rs` checks the time-based conditions, and
//! `alerts/send.rs` sends the messages. All state is in the groups' rows, so a new leader goes on where the old one has stopped.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};

use xcron_storage::store::StoreError;
use xcron_types::id::GroupId;

mod leader;
mod relay;
mod send;
mod sweep;

pub use leader::AlertParts;
use leader::{Leader, Shared, TICK};

/// How often a node without rules looks for any.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub async fn keep_alerts(parts: AlertParts) {
    let mut directory = parts.directory.clone();
    let shared = Arc::new(Shared::new(parts));
    let (mut tasks, mut running) = (JoinSet::new(), BTreeMap::<GroupId, AbortHandle>::new());
    loop {
        while tasks.try_join_next().is_some() {}
        running.retain(|_, task| !task.is_finished());
        for group in shared.parts.groups.with_tasks() {
            if !running.contains_key(&group.id()) && group.leads().is_some() {
                let (id, shared) = (group.id(), shared.clone());
                running.insert(id, tasks.spawn(lead(Leader { shared, group })));
            }
        }
        shared.led.store(running.len(), Ordering::Relaxed);
        let has_rules = shared.directory().is_some_and(|directory| !directory.rules.is_empty());
        tokio::select! {
            biased;
            Ok(()) = directory.changed() => {}
            () = tokio::time::sleep(if has_rules { TICK } else { IDLE_INTERVAL }) => {}
        }
    }
}

/// Works for a group until the leadership ends.
async fn lead(leader: Leader) {
    let failure = &leader.shared.parts.failure;
    let _guard = failure.on_panic("alerts");
    let mut leadership = leader.group.leadership();
    let Some(own) = *leadership.borrow() else { return };
    tokio::select! {
        biased;
        () = async { drop(leadership.wait_for(|now| *now != Some(own)).await) } => {}
        Err(error) = work(&leader) => failure.report(error.to_string()),
    }
}

async fn work(leader: &Leader) -> Result<Infallible, StoreError> {
    let (mut relay, mut directory) = (relay::Relay::new(leader), leader.shared.parts.directory.clone());
    loop {
        if relay.keep_rules().await? {
            // Boxed, so that a group without rules holds little memory.
            tokio::select! {
                biased;
                ended = Box::pin(relay.run()) => ended?,
                Err(error) = Box::pin(send::run(leader)) => return Err(error),
                Err(error) = Box::pin(sweep::run(leader)) => return Err(error),
            }
        }
        tokio::select! {
            biased;
            Ok(()) = directory.changed() => {}
            () = tokio::time::sleep(IDLE_INTERVAL) => {}
        }
    }
}
