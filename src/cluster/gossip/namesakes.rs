//! Finds the dead nodes that a new node with the same name has replaced. Pure. See doc/design/membership.md#names-and-readiness.
//!
//! Rejected:
//!
//! - The host name as a default: nodes on one machine share it.
//! - Placing nodes on the ring by name: a replacement would move less, but releases would disagree on the plan.

use std::collections::BTreeMap;

use crate::gossip::view::{ClusterView, Member};
use xcron_types::id::NodeId;

/// A new node counts as the replacement of a dead node with the same name only if it appeared at most this many
/// milliseconds before gossip noticed the death. A node that appeared earlier ran alongside the dead node, and shares
/// the name by mistake.
const OVERLAP_MS_MAX: u64 = 15_000;

impl ClusterView {
    /// Maps each dead node that was replaced by a node with the same name to its newest replacement. The replacement
    /// may itself be down.
    pub(crate) fn successions(&self) -> BTreeMap<NodeId, NodeId> {
        let mut successions = BTreeMap::new();
        for member in self.members.values() {
            // A node that never joined the cluster has no replicas to pass on.
            let has_joined = member.facts.cluster.is_some();
            if !member.is_alive
                && has_joined
                && let Some(replacement) = self.replacement_of(member)
            {
                successions.insert(member.facts.node, replacement.facts.node);
            }
        }
        successions
    }

    /// Returns the newest member that has the name of `dead`, started later, and did not run alongside it.
    fn replacement_of(&self, dead: &Member) -> Option<&Member> {
        let name = dead.facts.given_name()?;
        self.members
            .values()
            .filter(|member| member.facts.cluster.is_some() && member.facts.given_name() == Some(name))
            .filter(|member| member.incarnation > dead.incarnation)
            .filter(|member| member.known_since_ms.saturating_add(OVERLAP_MS_MAX) >= dead.since_ms)
            .max_by_key(|member| member.incarnation)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::view;

    const DIED_MS: u64 = 100_000;

    /// Builds a view where node 2 has died and node 3 has appeared with its name, applies `change` to `node`, and
    /// returns each dead node with its replacement.
    fn successions(node: NodeId, change: fn(&mut Member)) -> Vec<(NodeId, NodeId)> {
        let mut view = view(1, 1..=3);
        for (node, member) in &mut view.members {
            member.facts.name = Some(if *node == 1 { "" } else { "xcron-0" }.to_owned());
            (member.incarnation, member.is_alive) = (*node, *node != 2);
            (member.since_ms, member.known_since_ms) = (DIED_MS, DIED_MS);
        }
        change(view.members.get_mut(&node).expect("shown"));
        view.successions().into_iter().collect()
    }

    #[test]
    fn a_new_node_succeeds_a_dead_namesake_even_while_it_restarts() {
        assert_eq!(successions(3, |_| ()), [(2, 3)]);
        assert_eq!(successions(3, |new| new.is_alive = false), [(2, 3)]);
    }

    #[test]
    fn nothing_else_is_a_succession() {
        assert_eq!(successions(2, |old| old.is_alive = true), []);
        assert_eq!(successions(3, |new| new.facts.name = Some("xcron-1".into())), []);
        assert_eq!(successions(3, |new| new.facts.cluster = None), []);
        assert_eq!(
            successions(3, |new| new.known_since_ms = 0),
            [],
            "they ran side by side"
        );
    }
}
