//! Divides the replicas among zones of unequal size, so that no zone needs a majority of any group.
//!
//! For example, 64 groups have 192 replicas. Even shares for zones of 2, 1 and 1 nodes would put 96 into the first
//! zone, and so two replicas of 32 groups. Instead each zone gets 64. The placement plan always spreads a group as
//! widely as each node's cap (its maximum number of replicas) allows, so this module only has to compute the caps.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::plan::candidates::Candidate;
use crate::plan::shares::max_share_per_node;
use xcron_types::id::NodeId;

/// Minimum number of named zones for surviving the loss of one. With fewer, one zone always holds a majority of a
/// group's replicas.
pub const ZONES_MIN: usize = 3;

/// Limits how many replicas each node may hold, so that every Raft group can keep its majority when one zone fails.
/// There are `groups` groups with `replicas` replicas each. The result is in order of node id.
///
/// `None` if an even distribution already achieves this, or if no distribution can.
pub(super) fn caps(candidates: &[Candidate], groups: usize, replicas: usize) -> Option<Vec<usize>> {
    let zone_of_node: BTreeMap<NodeId, &str> = candidates
        .iter()
        .map(|candidate| (candidate.node, candidate.zone.as_str()))
        .collect();
    let node_count = zone_of_node.len();

    let mut nodes_per_zone = BTreeMap::<&str, usize>::new();
    for zone in zone_of_node.values() {
        *nodes_per_zone.entry(zone).or_default() += 1;
    }

    // A zone is oversized if an even distribution would give it more replicas than its limit.
    let has_oversized_zone = nodes_per_zone
        .values()
        .any(|nodes| is_oversized_zone(*nodes, node_count, replicas));

    // Caps are pointless if the limit per zone cannot be met, or if no zone would exceed it anyway.
    if !can_meet_zone_limit(&nodes_per_zone, replicas) || !has_oversized_zone {
        return None;
    }

    let node_cap_by_zone = node_caps_by_zone(nodes_per_zone, node_count, groups, replicas);
    Some(zone_of_node.values().map(|zone| node_cap_by_zone[zone]).collect())
}

/// The most replicas of one group that a zone may hold, such as 1 of 3.
fn replicas_per_zone_max(replicas: usize) -> usize {
    replicas / 2
}

/// Whether the `replicas` of a group can be placed so that no zone holds a majority of them.
fn can_meet_zone_limit(nodes_per_zone: &BTreeMap<&str, usize>, replicas: usize) -> bool {
    // Nodes without a zone are listed under the empty name.
    let named_zones = nodes_per_zone.keys().filter(|zone| !zone.is_empty()).count();

    // A zone can take one replica for each of its nodes, up to its limit.
    let per_zone_max = replicas_per_zone_max(replicas);
    let placeable_replicas: usize = nodes_per_zone.values().map(|nodes| per_zone_max.min(*nodes)).sum();

    named_zones >= ZONES_MIN && placeable_replicas >= replicas
}

/// Whether a zone would exceed its limit if all nodes held equally many replicas. For example, a zone with 2 of 4 nodes
/// would hold half of the replicas, but may hold only 1 of each group's 3.
fn is_oversized_zone(zone_nodes: usize, all_nodes: usize, replicas: usize) -> bool {
    // This is `zone_nodes / all_nodes > limit / replicas`, multiplied out to avoid fractions.
    let limit = replicas_per_zone_max(replicas);
    zone_nodes * replicas > limit * all_nodes
}

/// Divides the replicas of all `groups` among the zones, in proportion to their nodes as far as the limit per zone
/// allows. Returns for each zone how many replicas one of its nodes may hold.
fn node_caps_by_zone(
    nodes_per_zone: BTreeMap<&str, usize>,
    node_count: usize,
    groups: usize,
    replicas_per_group: usize,
) -> BTreeMap<&str, usize> {
    // Handle the largest zones first. If one of them reaches its limit, the smaller zones then share its excess.
    let mut zones = Vec::from_iter(nodes_per_zone);
    zones.sort_by_key(|(_, nodes)| Reverse(*nodes));

    let mut replicas_left = groups * replicas_per_group;
    let mut nodes_left = node_count;
    let mut caps = BTreeMap::new();
    for (zone, nodes) in zones {
        let proportional_share = (replicas_left * nodes).div_ceil(nodes_left);
        let zone_share = proportional_share.min(groups * replicas_per_zone_max(replicas_per_group));

        caps.insert(zone, max_share_per_node(zone_share, nodes));
        replicas_left -= zone_share;
        nodes_left -= nodes;
    }
    caps
}
