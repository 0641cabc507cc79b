//! Divides the replicas among zones of unequal size, so that no zone needs a majority of any group.
//!
//! For example, 64 groups have 192 replicas. Even shares for zones of 2, 1 and 1 nodes would put 96 into the first
//! zone, and so two replicas of 32 groups. Instead each zone gets 64. The placement plan always spreads a group as
//! widely as each node's cap (its maximum number of replicas) allows, so this module only has to compute the caps.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::plan::candidates::Candidate;
use crate::plan::shares::most;
use xcron_types::id::NodeId;

/// Minimum number of named zones for surviving the loss of one. With fewer, one zone always holds a majority of a
/// group's replicas.
pub const ZONES_MIN: usize = 3;

/// The maximum number of replicas for each node, in order of node id, such that no zone has to hold a majority of any
/// Raft group's replicas. `None` if even shares already achieve this, or if no shares can.
pub(super) fn caps(candidates: &[Candidate], groups: usize, replicas: usize) -> Option<Vec<usize>> {
    let zone_of: BTreeMap<NodeId, &str> = candidates
        .iter()
        .map(|candidate| (candidate.node, candidate.zone.as_str()))
        .collect();
    let mut zone_sizes = BTreeMap::<&str, usize>::new();
    for zone in zone_of.values() {
        *zone_sizes.entry(zone).or_default() += 1;
    }

    // One zone may hold only a minority of a group's replicas, such as 1 of 3. A zone is oversized if its share of the
    // nodes is larger than that.
    let replicas_per_zone_max = replicas / 2;
    let named_zones = zone_sizes.keys().filter(|zone| !zone.is_empty()).count();
    let placeable_replicas: usize = zone_sizes.values().map(|size| replicas_per_zone_max.min(*size)).sum();
    let has_oversized_zone = zone_sizes
        .values()
        .any(|size| size * replicas > replicas_per_zone_max * zone_of.len());
    if named_zones < ZONES_MIN || placeable_replicas < replicas || !has_oversized_zone {
        return None;
    }

    // Handle the largest zones first, because the smaller zones must absorb the replicas that those may not take.
    let mut zone_sizes = Vec::from_iter(zone_sizes);
    zone_sizes.sort_by_key(|(_, size)| Reverse(*size));

    let mut replicas_left = groups * replicas;
    let mut nodes_left = zone_of.len();
    let mut caps = BTreeMap::new();
    for (zone, size) in zone_sizes {
        let even_share = (replicas_left * size).div_ceil(nodes_left);
        let share = even_share.min(groups * replicas_per_zone_max);

        // Each node of the zone may hold slightly more than an equal part of the zone's share.
        caps.insert(zone, most(share, size));
        replicas_left -= share;
        nodes_left -= size;
    }

    Some(zone_of.values().map(|zone| caps[zone]).collect())
}
