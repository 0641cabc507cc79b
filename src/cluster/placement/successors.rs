//! Chooses the nodes to which a Raft group's leadership may move, by their health and their network links. Does no I/O.
//! See doc/design/membership.md#leadership-follows-health.

use crate::gossip::{ClusterView, Health};
use xcron_types::id::NodeId;

/// Returns the health of `node` as a candidate for one of this node's leaderships. Returns `None` if a transfer would
/// fail or not help: the node is unknown or stalled, or the link to it is broken.
pub(super) fn fitness(view: &ClusterView, node: NodeId) -> Option<Health> {
    let facts = &view.members.get(&node)?.facts;
    let is_cut = facts.unreachable.contains(&view.me) || view.own().facts.unreachable.contains(&node);
    Some(facts.health).filter(|health| !is_cut && *health != Health::Stalled)
}

/// Sorts the candidates for a leadership that must move. Nodes that accept leaderships come first, in their original
/// order; the others follow, healthiest first.
pub(super) fn sort_by_fitness(view: &ClusterView, nodes: &mut [NodeId]) {
    nodes.sort_by_key(|node| fitness(view, *node).map_or(Health::Stalled, |health| health.max(Health::Busy)));
}

/// Returns the healthiest of the candidates in `able`, if this node is unhealthy enough to transfer a leadership to it.
pub(super) fn healthier(view: &ClusterView, able: impl Iterator<Item = NodeId>) -> Option<NodeId> {
    let own = view.own().facts.health;
    let fit = able.filter_map(|node| Some((node, fitness(view, node)?)));
    let fittest = fit
        .filter(|(_, health)| own.yields_to(*health))
        .min_by_key(|(_, health)| *health);
    fittest.map(|(node, _)| node)
}
