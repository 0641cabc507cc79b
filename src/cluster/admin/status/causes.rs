//! The problems of links and stores: what keeps a node that runs from working. Part of `problems.rs`.

use crate::admin::status::{ClusterStatus, NodeStatus};
use crate::gossip::Health;

/// Each link that is cut, with its protocol.
pub(super) fn of_links(status: &ClusterStatus) -> Vec<String> {
    let mut problems = Vec::new();
    for node in status.nodes.iter().filter(|node| node.alive) {
        let is_cut = |other: &&NodeStatus| other.alive && node.unreachable.contains(&other.id);
        let cut = status.nodes.iter().filter(is_cut);
        let cut: Vec<String> = cut.map(|other| format!("{} at {}", other.id, other.peer)).collect();
        if !cut.is_empty() {
            problems.push(format!(
                "node {} cannot connect over TCP to node {}, although gossip (UDP) shows both alive: check the firewall and the \
                 route between them",
                node.id,
                cut.join(" and node ")
            ));
        }
    }
    for node in &status.nodes {
        let is_named = status
            .nodes
            .iter()
            .any(|other| other.alive && other.unreachable.contains(&node.id));
        if node.responds && !node.alive {
            problems.push(format!(
                "node {} at {} responds over TCP, but its gossip (UDP) does not reach this node: check the firewall for UDP, and \
                 the clocks",
                node.id, node.peer
            ));
        } else if !is_named && leads_by_gossip(status, node) {
            problems.push(format!(
                "node {} at {} has not responded over TCP; by its last gossip (UDP) it is alive and leads groups",
                node.id, node.peer
            ));
        }
    }
    problems
}

fn leads_by_gossip(status: &ClusterStatus, node: &NodeStatus) -> bool {
    let mut groups = status.groups.iter().chain(&status.directory);
    groups.any(|group| group.gossiped_leader.as_ref() == Some(&node.id))
}

/// The live nodes whose stores cannot work.
pub(super) fn of_stores(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let live = status.nodes.iter().filter(|node| node.alive);
    live.filter_map(|node| {
        let what = if node.health == Health::Stalled.label() {
            "is stalled: the node is not ready"
        } else if node.health == Health::StoreBehind.label() {
            "is behind: creates in the groups that the node leads are refused"
        } else {
            return None;
        };
        Some(format!(
            "the store of node {} {what}, and healthier voters take over its groups if there are any. Check its disk",
            node.id
        ))
    })
}
