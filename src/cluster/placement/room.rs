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

    /// Replaces each node in `planned_nodes` (the nodes planned to hold the group's replicas) that lacks disk space for
    /// a new replica. A current member of the group is preferred as the substitute, so that nothing is copied.
    ///
    /// Returns whether a replica may be added now: the plan has a new node, and the first such node is known to have
    /// space. Always `true` if the checking of disk space is turned off.
    pub fn adjust(
        &mut self,
        group: GroupId,
        planned_nodes: &mut [NodeId],
        raft_group: &Members,
        cluster: &ClusterView,
        node_states: &Standing,
    ) -> bool {
        let is_new = |node: &NodeId| !raft_group.members.contains_key(node);
        // `None` means that the node has not reported its disk space.
        let has_room = |node: &NodeId| self.has_room.get(node).copied();
        let zone = |node: &NodeId| cluster.members.get(node).map(|member| &member.facts.zone);
        // Have the next refresh ask the nodes for their space.
        self.needs_space_reports |= planned_nodes.iter().any(is_new);

        for index in 0..planned_nodes.len() {
            let planned = planned_nodes[index];
            let lacks_room = is_new(&planned) && has_room(&planned) == Some(false);
            if !lacks_room {
                continue;
            }

            let candidates = node_states
                .alive
                .difference(&node_states.draining)
                .filter(|node| !planned_nodes.contains(node))
                .filter(|node| !is_new(node) || has_room(node) == Some(true));
            let substitute = candidates.min_by_key(|node| {
                let changes_zone = zone(node) != zone(&planned);
                // Rotating the id's bits breaks ties differently for each group, which spreads the groups over the nodes.
                let tie_breaker = node.rotate_left(group.0.into());
                (is_new(node), changes_zone, tie_breaker)
            });
            if let Some(&substitute) = substitute {
                planned_nodes[index] = substitute;
            }
        }

        let next_new_node = planned_nodes.iter().find(|node| is_new(node));
        let is_checking_off = self.fetch_space_reports.is_none();
        is_checking_off || next_new_node.and_then(has_room) == Some(true)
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
