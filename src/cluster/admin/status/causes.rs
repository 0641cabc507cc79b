//! Problem messages for running nodes whose network, disk or CPU keeps them from working. Used by `problems.rs`.

use std::collections::BTreeMap;

use crate::admin::vitals::Bottleneck;
use crate::gossip::Health;
use xcron_types::cluster::{ClusterStatus, NodeStatus};

/// Each node's bottleneck, by node id. A node without an entry may have a bottleneck that is not known.
pub(in crate::admin) type Bottlenecks = BTreeMap<String, Bottleneck>;

const CPU_ADVICE: &str = "Check its CPU limit, other processes and swapping";

/// Returns the advice for late or missing responses between the nodes `ends`. A node that is short of CPU time looks
/// like a faulty network to its peers, so `network_advice` applies only if there is no such node.
pub(in crate::admin) fn link_advice<'a>(
    ends: impl IntoIterator<Item = &'a String>,
    bottlenecks: &Bottlenecks,
    network_advice: &str,
) -> String {
    match ends
        .into_iter()
        .find(|node| bottlenecks.get(*node) == Some(&Bottleneck::Cpu))
    {
        Some(node) => format!("Node {node} is short of CPU time. {CPU_ADVICE}"),
        None => network_advice.to_owned(),
    }
}

/// Returns a problem message for each broken link between nodes, saying whether TCP or UDP fails.
pub(super) fn of_links(status: &ClusterStatus, bottlenecks: &Bottlenecks) -> Vec<String> {
    let mut problems = Vec::new();
    for node in status.nodes.iter().filter(|node| node.alive) {
        let is_cut = |other: &&NodeStatus| other.alive && node.unreachable.contains(&other.id);
        let cut = status.nodes.iter().filter(is_cut);
        let cut: Vec<String> = cut.map(|other| format!("{} at {}", other.id, other.peer)).collect();
        if !cut.is_empty() {
            let ends = node.unreachable.iter().chain([&node.id]);
            let advice = link_advice(ends, bottlenecks, "Check the firewall and routing");
            problems.push(format!(
                "Node {} cannot connect over TCP to node {}, although gossip (UDP) shows both alive. {advice}",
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
            let advice = link_advice([&node.id], bottlenecks, "Check the UDP firewall rules and the clocks");
            problems.push(format!(
                "Node {} at {} responds over TCP, but its gossip (UDP) is not arriving. {advice}",
                node.id, node.peer
            ));
        } else if !is_named && leads_by_gossip(status, node) {
            let advice = link_advice([&node.id], bottlenecks, "Check its network and its load");
            problems.push(format!(
                "Node {} at {} is not responding over TCP, although gossip (UDP) shows it alive and leading groups. {advice}",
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

/// Returns a problem message for each live node that gives up its leaderships because of its disk, CPU or network.
pub(super) fn of_unfit_nodes(status: &ClusterStatus, bottlenecks: &Bottlenecks) -> Vec<String> {
    let live = status.nodes.iter().filter(|node| node.alive);
    live.filter_map(|node| {
        of_unfit_node(
            &node.id,
            Health::of_label(&node.health),
            bottlenecks.get(&node.id).copied(),
        )
    })
    .collect()
}

fn of_unfit_node(node: &str, health: Health, bottleneck: Option<Bottleneck>) -> Option<String> {
    let message = match (health, bottleneck) {
        (Health::Stalled, _) => of_store(node, "is stalled, so the node is not ready", bottleneck),
        (Health::StoreBehind, None) => of_store(node, "is behind, so the groups it leads reject new tasks", None),
        (Health::StoreBehind, Some(Bottleneck::Disk)) => of_stand_down(
            node,
            "its disk has been slow. Check the disk's load, errors and I/O limits",
        ),
        (Health::StoreBehind | Health::LosingLeases, Some(Bottleneck::Cpu)) => {
            of_stand_down(node, &format!("it has been short of CPU time. {CPU_ADVICE}"))
        }
        (Health::LosingLeases, _) => of_stand_down(
            node,
            "it kept losing contact with its followers. Check its network for packet loss",
        ),
        (Health::EgressBlocked, _) => of_stand_down(
            node,
            "it could not connect to a target that other nodes reach. 'xcron check --details' names the target",
        ),
        _ => return None,
    };
    Some(message)
}

fn of_store(node: &str, state: &str, bottleneck: Option<Bottleneck>) -> String {
    let advice = if bottleneck == Some(Bottleneck::Cpu) {
        CPU_ADVICE
    } else {
        "Check its disk"
    };
    format!("The store on node {node} {state}. Healthier voters, if any, take over its groups. {advice}")
}

fn of_stand_down(node: &str, reason: &str) -> String {
    format!("Node {node} leaves its groups to healthier voters, if any: {reason}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_names_only_the_real_cause() {
        for (health, bottleneck, cause) in [
            (Health::StoreBehind, Some(Bottleneck::Disk), "disk"),
            (Health::StoreBehind, Some(Bottleneck::Cpu), "CPU"),
            (Health::Stalled, None, "disk"),
            (Health::Stalled, Some(Bottleneck::Cpu), "CPU"),
            (Health::LosingLeases, None, "network"),
            (Health::LosingLeases, Some(Bottleneck::Cpu), "CPU"),
        ] {
            let message = of_unfit_node("a", health, bottleneck).expect("the node is unfit");
            for word in ["disk", "CPU", "network"] {
                assert_eq!(message.contains(word), word == cause, "{message}");
            }
        }
    }
}
