//! Divides the replicas among zones of unequal size, so that no zone needs a majority of any group.
//!
//! For example, 64 groups have 192 replicas. Even shares for zones of 2, 1 and 1 nodes would put 96 into the first
//! zone, and so two replicas of 32 groups. Instead each zone gets 64. The placement plan always spreads a group as
//! widely as each node's cap (its maximum number of replicas) allows, so this module only has to compute the caps.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::plan::{Candidate, most};
use xcron_types::id::NodeId;

/// Minimum number of named zones for surviving the loss of one. With fewer, one zone always holds a majority of a
/// group's replicas.
pub const ZONES_MIN: usize = 3;

/// The maximum number of replicas for each node, in order of node id, such that no zone has to hold a majority of any
/// Raft group's replicas. `None` if even shares already achieve this, or if no shares can.
pub(super) fn caps(candidates: &[Candidate], groups: usize, replicas: usize) -> Option<Vec<usize>> {
    let zone_of: BTreeMap<NodeId, &str> = candidates.iter().map(|one| (one.node, one.zone.as_str())).collect();
    let mut sizes = BTreeMap::<&str, usize>::new();
    for zone in zone_of.values() {
        *sizes.entry(zone).or_default() += 1;
    }
    let minority = replicas / 2;
    let has_zones = sizes.keys().filter(|zone| !zone.is_empty()).count() >= ZONES_MIN;
    let is_possible = sizes.values().map(|size| minority.min(*size)).sum::<usize>() >= replicas;
    let is_needed = sizes.values().any(|size| size * replicas > minority * zone_of.len());
    if !(has_zones && is_possible && is_needed) {
        return None;
    }
    // Handle the largest zones first, because the smaller zones must absorb the replicas that those may not take.
    let mut sizes = Vec::from_iter(sizes);
    sizes.sort_by_key(|(_, size)| Reverse(*size));
    let (mut replicas_left, mut nodes_left) = (groups * replicas, zone_of.len());
    let mut caps = BTreeMap::new();
    for (zone, size) in sizes {
        let share = (replicas_left * size).div_ceil(nodes_left).min(groups * minority);
        caps.insert(zone, most(share, size));
        replicas_left -= share;
        nodes_left -= size;
    }
    Some(zone_of.values().map(|zone| caps[zone]).collect())
}
