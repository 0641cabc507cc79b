//! Checks on the other nodes, for `/readyz?scope=node` and the watchdog.

use std::collections::BTreeSet;

use crate::admin::Cluster;
use crate::admin::status::{ClusterStatus, GroupStatus, node_text};
use crate::gossip::{ClusterView, Health};
use xcron_types::id::NodeId;
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

/// Progress in replacing the Raft voters on dead nodes with voters on live nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Takeover {
    /// No group has a dead voter that a live node could replace.
    Done,
    /// No group with a leader has a replaceable dead voter, but some groups have no leader and could not be checked.
    DoneWhereLed,
    /// A dead node is still a voter. The text tells the operator what to do.
    Pending(String),
}

impl Cluster {
    /// Asks the group leaders for their voters, and returns whether dead voters still have to be replaced.
    pub async fn takeover(&self) -> Takeover {
        voter_replacement_progress(&self.reports().await)
    }

    /// Returns the number of members that this node can reach, including itself, and the total number of members.
    ///
    /// The total includes dead nodes. A dead node that was replaced, drained or removed counts only while a replica on
    /// this node still lists it as a Raft voter.
    pub fn contact(&self) -> (usize, usize) {
        let view = self.0.view.borrow().clone();
        let members = self.expected_members(&view);
        let nodes_with_route = self.reachable();

        // A route may still be on record for a node that has just stopped, so the node must also be running.
        let running_nodes = view
            .members
            .values()
            .filter(|member| self.0.routes.links.is_running(member))
            .map(|member| member.facts.node);
        let reachable_count = running_nodes
            .filter(|node| members.contains(node) && nodes_with_route.contains(node))
            .count();

        (reachable_count, members.len())
    }

    /// Returns the nodes that should be running: all that have joined the cluster and have not left it for good.
    fn expected_members(&self, view: &ClusterView) -> BTreeSet<NodeId> {
        let directory = self.0.directory.borrow().clone().unwrap_or_default();
        let replaced_by_name = view.successions();

        let mut members = BTreeSet::new();
        for member in view.members.values() {
            let node = member.facts.node;
            let has_joined = member.facts.cluster.is_some();
            // A new node replaces an old one by taking over its address or its name.
            let is_replaced = member.successor.is_some() || replaced_by_name.contains_key(&node);
            let is_retired = is_replaced || member.facts.draining || directory.removed_nodes.contains(&node);
            let has_left_for_good = is_retired && !member.is_alive;
            if has_joined && !has_left_for_good {
                members.insert(node);
            }
        }

        // Gossip eventually forgets a dead node, so also count the nodes that are still Raft voters.
        members.extend(self.0.groups.iter().flat_map(|group| group.members().voters()));
        members
    }

    /// Gossips whether this node is halted, which means that it cannot start runs in the groups that it leads.
    pub fn publish_halted(&self, is_halted: bool) {
        self.gossip_facts(|facts| facts.halted = is_halted);
    }

    /// Whether every group has a leader that responds and reports nothing that would stop it from starting runs.
    pub async fn can_leaders_fire(&self) -> bool {
        let status = self.reports().await;
        can_leaders_fire(&status, &self.0.view.borrow())
    }
}

/// Checks whether the Raft voters on dead nodes have been replaced. A dead voter is ignored if no running node could
/// take its place.
fn voter_replacement_progress(status: &ClusterStatus) -> Takeover {
    if let Some(id) = find_replaceable_dead_voter(status) {
        return Takeover::Pending(format!(
            "node {id} is not responding and still votes. Restart it, wait until it is replaced, or run 'xcron cluster remove {id}'"
        ));
    }

    // Only a leader reports its group's voters, so a group without a leader could not be checked.
    let has_unchecked_groups = status.all_groups().any(GroupStatus::is_leaderless);
    if has_unchecked_groups {
        // The replacement is done in all groups that have a leader.
        Takeover::DoneWhereLed
    } else {
        Takeover::Done
    }
}

/// Returns the id of a dead node that is still a Raft voter of some group, and that a running node could replace.
fn find_replaceable_dead_voter(status: &ClusterStatus) -> Option<&String> {
    let replaceable_voters = status
        .all_groups()
        .filter(|group| has_spare_node(status, group))
        .flat_map(|group| &group.voters);

    // If a group's leader has not responded, its voters are unknown. But gossip still names that leader, which is a
    // voter itself. Assume that it can be replaced.
    let leaders_known_from_gossip = status.all_groups().filter_map(|group| group.gossiped_leader.as_ref());

    replaceable_voters
        .chain(leaders_known_from_gossip)
        .find(|id| !has_responded(status, id))
}

/// Whether the node `id` has responded to the request for its status. This is more current than gossip, which shows a
/// node as alive for some seconds after its death.
fn has_responded(status: &ClusterStatus, id: &str) -> bool {
    status.nodes.iter().any(|node| node.responds && node.id == id)
}

/// Whether some running node could become a new voter of `group`.
fn has_spare_node(status: &ClusterStatus, group: &GroupStatus) -> bool {
    status
        .nodes
        .iter()
        .any(|node| node.responds && !node.draining && !group.voters.contains(&node.id))
}

fn can_leaders_fire(status: &ClusterStatus, view: &ClusterView) -> bool {
    // `halted` means that a node cannot start runs. Its health and clock offset may show that sooner.
    let able = view.live().map(|member| &member.facts).filter(|facts| {
        !facts.halted && facts.health != Health::Stalled && facts.clock_offset_ms.unsigned_abs() <= CLOCK_OFFSET_MS_MAX
    });
    let able: BTreeSet<String> = able.map(|facts| node_text(facts.node)).collect();

    let mut leaders = status.groups.iter().map(|group| group.leader.as_ref());
    leaders.all(|leader| leader.is_some_and(|id| able.contains(id)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::status::NodeStatus;
    use crate::gossip::Facts;
    use crate::gossip::testing::view;

    /// Builds a status from the responding nodes and the voters of each group. A group's first voter is its leader.
    fn status(running: &[NodeId], groups: &[&[NodeId]]) -> ClusterStatus {
        let node = |node: &NodeId| NodeStatus {
            id: node_text(*node),
            responds: true,
            ..NodeStatus::default()
        };
        let group = |voters: &&[NodeId]| GroupStatus {
            leader: voters.first().copied().map(node_text),
            voters: voters.iter().copied().map(node_text).collect(),
            ..GroupStatus::default()
        };
        let mut status = ClusterStatus::default();
        status.nodes = running.iter().map(node).collect();
        status.groups = groups.iter().map(group).collect();
        status
    }

    #[test]
    fn a_takeover_is_pending_while_a_live_node_could_replace_a_dead_voter() {
        let pending = voter_replacement_progress(&status(&[1, 2, 4], &[&[1, 2, 4], &[], &[1, 2, 3]]));
        assert!(
            matches!(&pending, Takeover::Pending(why) if why.contains(&node_text(3))),
            "{pending:?}"
        );
        assert_eq!(
            voter_replacement_progress(&status(&[1, 2], &[&[1, 2, 3]])),
            Takeover::Done
        );
        assert_eq!(
            voter_replacement_progress(&status(&[1, 2, 4], &[&[1, 2, 4], &[]])),
            Takeover::DoneWhereLed
        );
    }

    #[test]
    fn every_group_needs_a_leader_that_can_fire() {
        assert!(!can_leaders_fire(&status(&[1], &[&[1], &[]]), &view(1, 1..=2)));
        let faults: [fn(&mut Facts); 3] = [
            |facts| facts.halted = true,
            |facts| facts.health = Health::Stalled,
            |facts| facts.clock_offset_ms = -60_000,
        ];
        for fault in faults {
            let mut view = view(1, 1..=2);
            fault(&mut view.members.get_mut(&2).expect("shown").facts);
            assert!(can_leaders_fire(&status(&[1, 2], &[&[1, 2]]), &view), "it only follows");
            assert!(!can_leaders_fire(&status(&[1, 2], &[&[1, 2], &[2, 1]]), &view));
        }
    }
}
