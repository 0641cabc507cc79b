//! Chooses the nodes to which a Raft group's leadership may move, by their health and their network links. Does no I/O.
//! See doc/design/membership.md#leadership-follows-health.

use std::collections::BTreeSet;

use crate::gossip::{ClusterView, Health};
use xcron_types::id::NodeId;

/// The facts beyond gossip that placement needs, to move leaderships off this node while it is unfit to lead.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct HandOver {
    /// Whether this node stands down for its disk. Gossip shows that as `StoreBehind`, like a backlog.
    pub(crate) has_slow_disk: bool,
    /// The peers that are known to be free of this node's fault. With `None`, gossip alone decides.
    pub(crate) successors: Option<BTreeSet<NodeId>>,
}

impl HandOver {
    fn allows(&self, own: Health, node: NodeId, health: Health) -> bool {
        // Unlike a backlog, a slow disk does not follow the load to the next leader, so a busy node will do.
        let is_healthier = own.yields_to(health) || self.has_slow_disk && health <= Health::Recovering;
        is_healthier && self.successors.as_ref().is_none_or(|nodes| nodes.contains(&node))
    }
}

/// Returns the health of `node` as a candidate for one of this node's leaderships. Returns `None` if a transfer would
/// fail or not help: the node is unknown or stalled, or the link to it is broken.
pub(super) fn fitness(view: &ClusterView, node: NodeId) -> Option<Health> {
    let facts = &view.members.get(&node)?.facts;
    let is_cut = facts.unreachable.contains(&view.me) || view.own().facts.unreachable.contains(&node);
    if is_cut || facts.health == Health::Stalled {
        return None;
    }
    Some(facts.health)
}

/// Sorts the candidates for a leadership that must move. Nodes that accept leaderships come first, in their original
/// order; the others follow, healthiest first.
pub(super) fn sort_by_fitness(view: &ClusterView, nodes: &mut [NodeId]) {
    nodes.sort_by_key(|node| fitness(view, *node).map_or(Health::Stalled, |health| health.max(Health::Busy)));
}

/// Returns the healthiest of the `candidates`, if this node is unhealthy enough to transfer a leadership to it.
pub(super) fn healthier(
    view: &ClusterView,
    hand_over: &HandOver,
    candidates: impl Iterator<Item = NodeId>,
) -> Option<NodeId> {
    let own_health = view.own().facts.health;
    let with_health = candidates.filter_map(|node| Some((node, fitness(view, node)?)));
    let fittest = with_health
        .filter(|(node, health)| hand_over.allows(own_health, *node, *health))
        .min_by_key(|(_, health)| *health);
    fittest.map(|(node, _)| node)
}
