//! The problems of running nodes whose network, disk or CPU keeps them from working. Used by `problems.rs`.

use std::collections::BTreeMap;

use crate::admin::vitals::Bottleneck;
use crate::gossip::Health;
use xcron_types::cluster::{ClusterProblem, ClusterStatus, NodeAddress, NodeStatus, StandDownCause};

/// Each node's bottleneck, by node id. A node without an entry may have a bottleneck that is not known.
pub(in crate::admin) type Bottlenecks = BTreeMap<String, Bottleneck>;

/// Returns the first of a link's `ends` that is short of CPU time. To its peers, such a node looks like a faulty
/// network, so the network is blamed only if there is none.
pub(in crate::admin) fn first_node_short_of_cpu<'a>(
    ends: impl IntoIterator<Item = &'a String>,
    bottlenecks: &Bottlenecks,
) -> Option<&'a String> {
    ends.into_iter()
        .find(|node| bottlenecks.get(*node) == Some(&Bottleneck::Cpu))
}

/// Returns a problem for each broken link between nodes, saying whether TCP or UDP fails.
pub(super) fn of_links(status: &ClusterStatus, bottlenecks: &Bottlenecks) -> Vec<ClusterProblem> {
    let cut = status
        .nodes
        .iter()
        .filter_map(|node| cut_links_problem(status, node, bottlenecks));
    let half_silent = status
        .nodes
        .iter()
        .filter_map(|node| half_silent_problem(status, node, bottlenecks));
    cut.chain(half_silent).collect()
}

/// Returns a problem if `node` is alive, but cannot connect to some of its live peers.
fn cut_links_problem(status: &ClusterStatus, node: &NodeStatus, bottlenecks: &Bottlenecks) -> Option<ClusterProblem> {
    let peers: Vec<NodeAddress> = status
        .nodes
        .iter()
        .filter(|other| other.alive && node.unreachable.contains(&other.id))
        .map(id_and_address)
        .collect();
    if !node.alive || peers.is_empty() {
        return None;
    }

    // A node that is short of CPU time looks like a broken link, so name it as the likely cause.
    let link_ends = node.unreachable.iter().chain([&node.id]);
    Some(ClusterProblem::LinksCut {
        node: node.id.clone(),
        peers,
        starved: first_node_short_of_cpu(link_ends, bottlenecks).cloned(),
    })
}

fn id_and_address(node: &NodeStatus) -> NodeAddress {
    NodeAddress::new(node.id.clone(), Some(node.peer.clone()))
}

/// Returns a problem if `node` is heard over only one of TCP and UDP.
///
/// `node.responds` means that it has responded to a call (TCP). `node.alive` means that its gossip (UDP) arrives.
fn half_silent_problem(status: &ClusterStatus, node: &NodeStatus, bottlenecks: &Bottlenecks) -> Option<ClusterProblem> {
    let is_short_of_cpu = first_node_short_of_cpu([&node.id], bottlenecks).is_some();
    if node.responds && !node.alive {
        return Some(ClusterProblem::GossipMissing {
            node: node.id.clone(),
            address: node.peer.clone(),
            starved: is_short_of_cpu,
        });
    }

    // The opposite case: the node gossips that it leads a group, but does not respond. Skip this problem if another
    // node already reports a broken link to it.
    let is_reported_as_cut = status
        .nodes
        .iter()
        .any(|other| other.alive && other.unreachable.contains(&node.id));
    if !is_reported_as_cut && gossips_as_leader_without_responding(status, node) {
        return Some(ClusterProblem::LeaderSilent {
            node: node.id.clone(),
            address: node.peer.clone(),
            starved: is_short_of_cpu,
        });
    }
    None
}

/// Whether the node claims a group's leadership in gossip, but has not responded to the request for its status.
fn gossips_as_leader_without_responding(status: &ClusterStatus, node: &NodeStatus) -> bool {
    status
        .all_groups()
        .any(|group| group.gossiped_leader.as_ref() == Some(&node.id))
}

/// Returns a problem for each live node that gives up its leaderships because of its disk, CPU or network.
pub(super) fn of_unfit_nodes(status: &ClusterStatus, bottlenecks: &Bottlenecks) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for node in status.nodes.iter().filter(|node| node.alive) {
        let health = Health::of_label(&node.health);
        let bottleneck = bottlenecks.get(&node.id).copied();
        problems.extend(health_problem(&node.id, health, bottleneck));
    }
    problems
}

/// Returns the problem that explains why a node with this `health` gives up its leaderships, if it does.
///
/// A lack of CPU time can look like a slow store or a faulty network, so `bottleneck` decides which cause is named.
fn health_problem(node: &str, health: Health, bottleneck: Option<Bottleneck>) -> Option<ClusterProblem> {
    let node = node.to_owned();
    let is_short_of_cpu = bottleneck == Some(Bottleneck::Cpu);

    match health {
        Health::Stalled => Some(ClusterProblem::StoreStalled {
            node,
            starved: is_short_of_cpu,
        }),
        Health::StoreBehind => Some(store_behind_problem(node, bottleneck)),
        Health::LosingLeases => {
            let cause = if is_short_of_cpu {
                StandDownCause::Cpu
            } else {
                StandDownCause::Network
            };
            Some(standing_down(node, cause))
        }
        Health::EgressBlocked => Some(standing_down(node, StandDownCause::Egress)),
        // A nearly full disk is reported separately. In the other states, the node has no current fault.
        Health::DiskReserve | Health::Healthy | Health::Busy | Health::Returning | Health::Recovering => None,
    }
}

/// Returns the problem of a node whose store cannot keep up. Names the `bottleneck` as the cause, if it is known.
fn store_behind_problem(node: String, bottleneck: Option<Bottleneck>) -> ClusterProblem {
    match bottleneck {
        Some(Bottleneck::Cpu) => standing_down(node, StandDownCause::Cpu),
        Some(Bottleneck::Disk) => standing_down(node, StandDownCause::Disk),
        None => ClusterProblem::StoreBehind { node },
    }
}

fn standing_down(node: String, cause: StandDownCause) -> ClusterProblem {
    ClusterProblem::StandingDown { node, cause }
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
            let message = health_problem("a", health, bottleneck)
                .expect("the node is unfit")
                .to_string();
            for word in ["disk", "CPU", "network"] {
                assert_eq!(message.contains(word), word == cause, "{message}");
            }
        }
    }
}
