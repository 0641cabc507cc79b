//! Keeps the nodes of a zone with few nodes, which may be assigned more replicas than others, from filling their disks.
//! While a Raft group needs a new replica, its leader asks which nodes have disk space for all their planned replicas,
//! and substitutes other nodes for those that do not.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::gossip::ClusterView;
use crate::peer::BoxFuture;
use crate::raft::{Members, Standing};
use xcron_types::id::{GroupId, NodeId};

/// How long the nodes' reports of their disk space are cached.
const ANSWER_KEPT: Duration = Duration::from_secs(2);

/// Asks whether each node has disk space for all its planned replicas. A node that does not respond has no entry.
pub type AskForRoom = Box<dyn Fn() -> BoxFuture<'static, BTreeMap<NodeId, bool>> + Send + Sync>;

#[derive(Default)]
pub(super) struct RoomCheck {
    /// `None` turns the checking of disk space off.
    pub fetch_space_reports: Option<AskForRoom>,
    has_room: BTreeMap<NodeId, bool>,
    asked: Duration,
    needs_space_reports: bool,
}

impl RoomCheck {
    /// Discards the cached disk space reports once they are outdated, and fetches new ones if the last placement pass
    /// needed them.
    pub async fn refresh(&mut self, now: Duration) {
        let needs_space_reports = std::mem::take(&mut self.needs_space_reports);
        let Some(fetch) = &self.fetch_space_reports else { return };
        if now < self.asked + ANSWER_KEPT {
            return;
        }

        self.has_room.clear();
        if needs_space_reports {
            self.has_room = fetch().await;
            self.asked = now;
        }
    }

    /// Edits `planned_nodes`, the nodes that should hold the group's replicas: replaces each new node that has reported
    /// too little disk space, if there is a substitute.
    ///
    /// Returns whether a replica may be added now: the plan must have a new node, and the first one must have reported
    /// enough space. Always `true` if the checking of disk space is turned off.
    pub fn adjust(
        &mut self,
        group: GroupId,
        planned_nodes: &mut [NodeId],
        raft_group: &Members,
        cluster: &ClusterView,
        node_states: &Standing,
    ) -> bool {
        let is_new = |node: &NodeId| !raft_group.members.contains_key(node);
        if planned_nodes.iter().any(is_new) {
            // The next call of `refresh` then asks the nodes for their disk space.
            self.needs_space_reports = true;
        }

        for index in 0..planned_nodes.len() {
            let node = planned_nodes[index];
            if is_new(&node)
                && self.has_reported_full(node)
                && let Some(substitute) =
                    self.find_substitute(node, group, planned_nodes, raft_group, cluster, node_states)
            {
                planned_nodes[index] = substitute;
            }
        }

        // A placement step adds at most one replica, so only the first new node needs space now.
        let first_new_node = planned_nodes.iter().find(|node| is_new(node));
        // Checking is turned off by providing no function that fetches the nodes' reports.
        let is_checking_off = self.fetch_space_reports.is_none();
        is_checking_off || first_new_node.is_some_and(|node| self.has_reported_room(*node))
    }

    /// Picks a live node to hold the group's replica instead of `full_node`. Prefers a node that already has a replica,
    /// because nothing must be copied to it, and then a node in the same zone as `full_node`.
    fn find_substitute(
        &self,
        full_node: NodeId,
        group: GroupId,
        planned_nodes: &[NodeId],
        raft_group: &Members,
        cluster: &ClusterView,
        node_states: &Standing,
    ) -> Option<NodeId> {
        let has_replica = |node: NodeId| raft_group.members.contains_key(&node);
        let zone_of = |node: NodeId| cluster.members.get(&node).map(|member| &member.facts.zone);

        let usable_nodes = node_states.alive.difference(&node_states.draining).copied();
        let candidates = usable_nodes
            .filter(|node| !planned_nodes.contains(node))
            .filter(|&node| has_replica(node) || self.has_reported_room(node));

        candidates.min_by_key(|&node| {
            let needs_copy = !has_replica(node);
            let changes_zone = zone_of(node) != zone_of(full_node);
            // Rotating the id's bits orders the nodes differently for each group, so that not all pick the same node.
            let tie_breaker = node.rotate_left(group.0.into());
            (needs_copy, changes_zone, tie_breaker)
        })
    }

    /// Whether `node` has reported enough disk space for its planned replicas. `false` if it has not responded.
    fn has_reported_room(&self, node: NodeId) -> bool {
        self.has_room.get(&node) == Some(&true)
    }

    /// Whether `node` has reported too little disk space for its planned replicas. `false` if it has not responded.
    fn has_reported_full(&self, node: NodeId) -> bool {
        self.has_room.get(&node) == Some(&false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::view;
    use crate::raft::MemberState;

    /// Adjusts a plan that moves a group from nodes 1, 2, 3 to nodes 1, 2, 4. Returns the third node after the
    /// adjustment, and whether a replica may be added.
    async fn third_place(answer: &'static [(NodeId, bool)], alive: &[NodeId]) -> (NodeId, bool) {
        let mut check = RoomCheck {
            fetch_space_reports: Some(Box::new(move || {
                Box::pin(async move { answer.iter().copied().collect() })
            })),
            needs_space_reports: true,
            ..RoomCheck::default()
        };
        check.refresh(ANSWER_KEPT).await;
        let members = Members {
            members: [1, 2, 3]
                .map(|node| {
                    (
                        node,
                        MemberState {
                            is_voter: true,
                            lag: Some(0),
                        },
                    )
                })
                .into(),
            ..Members::default()
        };
        let standing = Standing {
            alive: alive.iter().copied().collect(),
            ..Standing::default()
        };
        let mut places = [1, 2, 4];
        let may_add = check.adjust(GroupId(0), &mut places, &members, &view(1, 1..=5), &standing);
        (places[2], may_add)
    }

    #[tokio::test]
    async fn a_replica_moves_only_to_a_node_that_is_known_to_have_room() {
        assert_eq!(third_place(&[(4, true)], &[1, 2, 3, 4, 5]).await, (4, true));
        assert_eq!(third_place(&[(5, true)], &[1, 2, 3, 4, 5]).await, (4, false));
        assert_eq!(
            third_place(&[(4, false), (5, true)], &[1, 2, 3, 4, 5]).await,
            (3, false)
        );
    }

    #[tokio::test]
    async fn a_lost_replica_is_rebuilt_elsewhere_if_its_planned_node_is_full() {
        assert_eq!(third_place(&[(4, false), (5, true)], &[1, 2, 4, 5]).await, (5, true));
    }
}
