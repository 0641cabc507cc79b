//! Problem messages for running nodes whose network or store keeps them from working. Used by `problems.rs`.

use crate::gossip::Health;
use xcron_types::cluster::{ClusterStatus, NodeStatus};

/// Returns a problem message for each broken link between nodes, saying whether TCP or UDP fails.
pub(super) fn of_links(status: &ClusterStatus) -> Vec<String> {
    let mut problems = Vec::new();
    for node in status.nodes.iter().filter(|node| node.alive) {
        let is_cut = |other: &&NodeStatus| other.alive && node.unreachable.contains(&other.id);
        let cut = status.nodes.iter().filter(is_cut);
        let cut: Vec<String> = cut.map(|other| format!("{} at {}", other.id, other.peer)).collect();
        if !cut.is_empty() {
            problems.push(format!(
                "Node {} cannot connect over TCP to node {}, although gossip (UDP) shows both alive. Check the firewall and routing",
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
                "Node {} at {} responds over TCP, but its gossip (UDP) is not arriving. Check the UDP firewall rules and the clocks",
node.id, node.peer
            ));
        } else if !is_named && leads_by_gossip(status, node) {
            problems.push(format!(
                "Node {} at {} is not responding over TCP, although gossip (UDP) shows it alive and leading groups",
                node.id, node.peer
            ));
        }
    }
    problems
}

fn leads_by_gossip(status: &ClusterStatus, node: &NodeStatus) -> bool {
    status
        .all_groups()
        .any(|group| group.gossiped_leader.as_ref() == Some(&node.id))
}

/// Returns a problem message for each live node whose store is stalled or behind.
pub(super) fn of_stores(status: &ClusterStatus) -> impl Iterator<Item = String> {
    let live = status.nodes.iter().filter(|node| node.alive);
    live.filter_map(|node| {
        let what = if node.health == Health::Stalled.label() {
            "is stalled, so the node is not ready"
        } else if node.health == Health::StoreBehind.label() {
            "is behind, so the groups it leads reject new tasks"
        } else {
            return None;
        };
        Some(format!(
            "The store on node {} {what}. Healthier voters, if any, take over its groups. Check its disk",
            node.id
        ))
    })
}

/// Returns a problem message for each live node that has given up its leaderships because of a network fault.
pub(super) fn of_networks(status: &ClusterStatus) -> impl Iterator<Item = String> {
    status.nodes.iter().filter(|node| node.alive).filter_map(|node| {
        let why = if node.health == Health::LosingLeases.label() {
            "it kept losing contact with its followers. Check its links for packet loss"
        } else if node.health == Health::EgressBlocked.label() {
            "it could not connect to a target that other nodes reach. 'xcron check --details' names the target"
        } else {
            return None;
        };
        Some(format!(
            "Node {} leaves its groups to other voters, because {why}",
            node.id
        ))
    })
}
