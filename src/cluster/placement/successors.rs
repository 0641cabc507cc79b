//! Which nodes a leadership may move to, by their health and their links. Pure. See doc/decisions/041-health.md.

use crate::gossip::{ClusterView, Health};
use xcron_types::id::NodeId;

/// How fit a node is to take over from this one. `None` if a transfer would fail or be in vain: the node is unknown or stalled, or
/// the link between the two is cut.
pub(super) fn fitness(view: &ClusterView, node: NodeId) -> Option<Health> {
    let facts = &view.members.get(&node)?.facts;
    let is_cut = facts.unreachable.contains(&view.me) || view.own().facts.unreachable.contains(&node);
    Some(facts.health).filter(|health| !is_cut && *health != Health::Stalled)
}

/// Sorts nodes for a leadership that must move: those that take leaderships keep their order, and the others follow, the fittest first.
pub(super) fn sort_by_fitness(view: &ClusterView, nodes: &mut [NodeId]) {
    nodes.sort_by_key(|node| fitness(view, *node).map_or(Health::Stalled, |health| health.max(Health::Busy)));
}

/// The fittest of `able`, which could lead now, if this node is unhealthy enough to hand over to it.
pub(super) fn healthier(view: &ClusterView, able: impl Iterator<Item = NodeId>) -> Option<NodeId> {
    let own = view.own().facts.health;
    let fit = able.filter_map(|node| Some((node, fitness(view, node)?)));
    let fittest = fit
        .filter(|(_, health)| own.yields_to(*health))
        .min_by_key(|(_, health)| *health);
    fittest.map(|(node, _)| node)
}
