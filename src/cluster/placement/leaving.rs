//! Removes replicas that this node no longer needs, and transfers all leaderships when it stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::gossip::{ClusterView, Health};
use crate::placement::is_clock_off;
use crate::placement::successors::fitness;
use crate::raft::{Group, Groups, HandoverStep, TransferMode};
use xcron_types::id::{GroupId, NodeId};

/// How often a node checks for replicas without a leader.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A leader is asked only after this number of checks in a row without one: a failover is no reason.
const LOOKS_MIN: u32 = 3;
/// How often a stopping node checks the condition that it waits for.
const SETTLED_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a transfer from a stopping node pauses the group, to wait for callbacks that have just begun.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Time that is reserved for the transfers themselves, whatever callbacks are in flight.
const TRANSFER_MAX: Duration = Duration::from_secs(2);
/// How long a stopping node waits for a successor to catch up.
const CATCH_UP_MAX: Duration = Duration::from_secs(6);

/// Removes the replicas of groups of which this node is no longer a member. Runs until it is dropped.
pub async fn remove_lost_replicas(groups: Groups, view: watch::Receiver<Arc<ClusterView>>) {
    let mut silent: BTreeMap<GroupId, u32> = BTreeMap::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = view.borrow().clone();
        let mut removed = Vec::new();
        for group in groups.iter() {
            let looks = silent.entry(group.id()).or_default();
            // A leader calls all its members several times a second.
            *looks = if group.leader().is_some() { 0 } else { *looks + 1 };
            let id = group.id();
            let leader = (*looks >= LOOKS_MIN).then(|| leader(&now, id)).flatten();
            let Some(leader) = leader.filter(|leader| *leader != now.me) else {
                continue;
            };
            drop(group);
            match groups.remove_replica(id, leader).await {
                Ok(true) => removed.push(id.0),
                Ok(false) => {}
                Err(error) => {
                    tracing::error!(group = id.0, %error, "cannot remove an obsolete replica");
                }
            }
        }
        if !removed.is_empty() {
            tracing::info!(
                groups = removed.len(),
                numbers = ?removed,
                "removed this node's obsolete replicas of these groups"
            );
        }
    }
}

/// The live node with the highest generation that says it leads the group.
fn leader(view: &ClusterView, group: GroupId) -> Option<NodeId> {
    let led = view.live().flat_map(|member| {
        let led = member.facts.led.iter().filter(|(led, _)| *led == group);
        led.map(|(_, generation)| (*generation, member.facts.node))
    });
    led.max().map(|(_, node)| node)
}

/// Waits until this node's vote is no longer needed, at most for `longest`. It is needed while a group in which the node votes is
/// changing its voters. It is also needed while this node is the only voter although others have caught up.
pub async fn settle_members(groups: &Groups, longest: Duration) {
    let node = groups.node();
    let needs_it = |group: &Group| {
        let members = group.members();
        members.hangs_on(node) || members.is_half_way() && members.voters().contains(&node)
    };
    let settled = async {
        while groups.iter().any(|group| needs_it(&group)) {
            tokio::time::sleep(SETTLED_POLL_INTERVAL).await;
        }
    };
    if timeout(longest, settled).await.is_err() {
        let open = groups.iter().filter(needs_it).count();
        tracing::warn!(
            groups = open,
            "this node's vote is still needed: these groups are changing membership or have no other voter yet. \
             Without it, their tasks may not run"
        );
    }
}

/// Whether every group in which this node votes has a majority without it.
pub fn can_be_spared(groups: &Groups, view: &ClusterView) -> bool {
    let stays = |node: &NodeId| {
        let is_alive = view.members.get(node).is_some_and(|member| member.is_alive);
        is_alive && *node != view.me && !groups.is_departing(*node)
    };
    groups.with_tasks().all(|group| {
        let voters = group.members().voters();
        !voters.contains(&view.me) || 2 * voters.iter().filter(|node| stays(node)).count() > voters.len()
    })
}

/// Transfers all leaderships of this node at the same time, within `longest`. The callbacks in flight are handed over,
/// or else waited for.
pub async fn hand_everything_over(groups: &Groups, view: &watch::Receiver<Arc<ClusterView>>, longest: Duration) {
    let led = groups.iter().filter(|group| group.leads().is_some());
    let patience = longest.saturating_sub(TRANSFER_MAX);
    let handed_over = led.map(async |group| {
        let mut to = wait_for_successor(groups, &group, view).await?;
        if group.has_fires() && !group.hand_over_attempts(to, HandoverStep::Ask).await {
            end_fires(&group, patience).await;
            to = wait_for_successor(groups, &group, view).await?;
        }
        let transfer = group.transfer_leadership(to, PAUSE_MAX, TransferMode::Forced);
        transfer.await.err()
    });
    let Ok(ended) = timeout(longest, join_all(handed_over)).await else {
        tracing::warn!(
            "leadership transfer timed out for some groups: the other nodes will elect leaders after this node stops"
        );
        return;
    };
    let mut failed = ended.into_iter().flatten();
    if let Some(error) = failed.next() {
        let groups = 1 + failed.count();
        tracing::warn!(groups, %error, "leadership was not transferred: the other nodes will elect leaders after this node stops");
    }
}

/// A node that can lead the group. If none can yet, but one will soon, it is waited for.
async fn wait_for_successor(
    groups: &Groups,
    group: &Group,
    view: &watch::Receiver<Arc<ClusterView>>,
) -> Option<NodeId> {
    let found = async {
        while has_successor(groups, group, &view.borrow()) {
            let to = successor(groups, group, &view.borrow());
            if to.is_some() {
                return to;
            }
            tokio::time::sleep(SETTLED_POLL_INTERVAL).await;
        }
        None
    };
    timeout(CATCH_UP_MAX, found).await.ok()?
}

/// Waits for the outcomes of the callbacks in flight, at most for `patience`. Most of this time the group continues to fire, so that
/// nothing is late because of a slow target. In the last part it claims no at-most-once fires, because the outcome of such a callback
/// would be lost for ever; any other callback is repeated.
async fn end_fires(group: &Group, patience: Duration) {
    let all = async {
        drop(timeout(patience * 2 / 3, group.fires_settled()).await);
        group.last_claims().await;
    };
    drop(timeout(patience, all).await);
}

/// Whether a node may lead instead of this one. Another stopping node would only transfer the leadership again.
fn is_good(groups: &Groups, view: &ClusterView, node: NodeId) -> bool {
    let member = view
        .members
        .get(&node)
        .filter(|member| member.is_alive && node != view.me && !groups.is_departing(node))
        .filter(|_| fitness(view, node).is_some());
    member.is_some_and(|member| !member.facts.draining && !is_clock_off(member.facts.clock_offset_ms))
}

/// Whether another voter could lead the group, now or when it has caught up.
fn has_successor(groups: &Groups, group: &Group, view: &ClusterView) -> bool {
    let mut voters = group.members().voters().into_iter();
    voters.any(|node| is_good(groups, view, node))
}

/// A voter that could lead the group now. The choice depends on the group, so that the leaderships are spread over several nodes.
fn successor(groups: &Groups, group: &Group, view: &ClusterView) -> Option<NodeId> {
    let members = group.members();
    let able = members
        .members
        .iter()
        .filter(|(node, member)| member.is_voter && member.is_caught_up() && is_good(groups, view, **node));
    let mut able: Vec<NodeId> = able.map(|(node, _)| *node).collect();
    let is_fit = |node: &NodeId| fitness(view, *node).is_some_and(Health::takes_leaderships);
    if able.iter().any(is_fit) {
        able.retain(is_fit);
    }
    able.get(usize::from(group.id().0) % able.len().max(1)).copied()
}
