//! Tracks which nodes this one can reach over TCP, and chooses a relay node for the rest. `clocks.rs` pings every node
//! about once a second, and reports the results here. Does no I/O.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::gossip::{ClusterView, Member};
use xcron_types::id::{GroupId, NodeId};

/// After this many consecutive failed pings to a node, calls to it are relayed through a third node.
const DOWN_PINGS: u32 = 2;
/// After this many consecutive failed pings, the link is reported as broken. Gossip detects a dead node sooner, so a
/// dead node is not mistaken for a broken link.
const REPORTED_PINGS: u32 = 7;

#[derive(Clone, Copy, Debug)]
struct Link {
    /// Failed pings in a row.
    failures: u32,
    /// The peer's `Member::since_ms` at the last ping. A change resets `failures`, because pings that failed while the
    /// peer was dead say nothing about the link.
    since_ms: u64,
}

#[derive(Debug, Default)]
pub struct Links {
    pings: Mutex<BTreeMap<NodeId, Link>>,
    /// The leader of each Raft group whose leading node responds over TCP although its gossip does not arrive.
    pub(super) silent_leaders: Mutex<BTreeMap<GroupId, NodeId>>,
}

impl Links {
    /// Updates each node's count of consecutive failed pings from one round of `pings`. Each pair is a node and whether
    /// it responded. Nodes that were not pinged in this round are forgotten.
    pub(super) fn record(&self, view: &ClusterView, pings: impl IntoIterator<Item = (NodeId, bool)>) {
        let mut links = self.pings.lock();
        let previous_links = std::mem::take(&mut *links);

        for (node, has_answered) in pings {
            let Some(member) = view.members.get(&node) else {
                continue;
            };

            // `since_ms` is when the peer last died or came back. Failures from before that time do not count.
            let since_ms = member.since_ms;
            let previous_failures = match previous_links.get(&node) {
                Some(link) if link.since_ms == since_ms => link.failures,
                _ => 0,
            };
            let failures = if has_answered {
                0
            } else {
                previous_failures.saturating_add(1)
            };
            links.insert(node, Link { failures, since_ms });
        }
    }

    /// Returns the number of consecutive failed pings. `None` if the node was not pinged, or has died or come back
    /// since they failed.
    fn failures(&self, member: &Member) -> Option<u32> {
        let link = *self.pings.lock().get(&member.facts.node)?;
        (link.failures == 0 || link.since_ms == member.since_ms).then_some(link.failures)
    }

    /// Whether the node responded to the last ping.
    pub(super) fn is_up(&self, member: &Member) -> bool {
        self.failures(member) == Some(0)
    }

    /// Whether either gossip or TCP shows that the node runs.
    pub(super) fn is_running(&self, member: &Member) -> bool {
        member.is_alive || !member.has_left && self.is_up(member)
    }

    pub(super) fn is_down(&self, member: &Member) -> bool {
        self.failures(member) >= Some(DOWN_PINGS)
    }

    /// Returns the nodes that gossip shows as alive, but that have missed at least `REPORTED_PINGS` pings in a row.
    pub(super) fn unreachable(&self, view: &ClusterView) -> Vec<NodeId> {
        // Skip nodes that have not joined a cluster yet, because they accept no calls.
        let members = view.live().filter(|member| member.facts.cluster.is_some());
        let cut = members.filter(|member| member.successor.is_none() && self.failures(member) >= Some(REPORTED_PINGS));
        cut.map(|member| member.facts.node).collect()
    }

    /// Chooses a node to relay calls to `to`. Returns `None` if the direct link works, or if no other route is known.
    pub(super) fn relay_for(&self, view: &ClusterView, to: NodeId) -> Option<NodeId> {
        let target = view.members.get(&to)?;
        if !target.is_alive || !self.is_down(target) {
            return None;
        }

        let can_relay = |member: &&Member| !member.facts.unreachable.contains(&to);
        let relay = view.live().filter(can_relay).find(|member| self.is_up(member));
        relay.map(|member| member.facts.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::testing::view;

    /// Records `times` rounds of pings in which only node 2 fails to respond.
    fn ping(links: &Links, view: &ClusterView, times: u32) {
        for _ in 0..times {
            links.record(view, [(2, false), (3, true), (4, true)]);
        }
    }

    #[test]
    fn calls_take_a_third_node_that_can_pass_them_on() {
        let (links, mut view) = (Links::default(), view(1, 1..=4));
        ping(&links, &view, DOWN_PINGS - 1);
        assert_eq!(links.relay_for(&view, 2), None, "one ping may be lost");
        ping(&links, &view, 1);
        assert_eq!((links.relay_for(&view, 2), links.relay_for(&view, 3)), (Some(3), None));
        view.members.get_mut(&3).expect("shown").facts.unreachable = vec![2];
        assert_eq!(links.relay_for(&view, 2), Some(4));
    }

    #[test]
    fn a_dead_node_is_no_cut_link_nor_is_one_that_has_just_returned() {
        let (links, mut view) = (Links::default(), view(1, 1..=4));
        ping(&links, &view, REPORTED_PINGS - 1);
        assert!(links.unreachable(&view).is_empty());
        ping(&links, &view, 1);
        assert_eq!(links.unreachable(&view), [2]);
        for (is_alive, since_ms) in [(false, 1), (true, 2)] {
            let member = view.members.get_mut(&2).expect("shown");
            (member.is_alive, member.since_ms) = (is_alive, since_ms);
            assert_eq!((links.unreachable(&view), links.relay_for(&view, 2)), (vec![], None));
            ping(&links, &view, REPORTED_PINGS);
            assert_eq!(links.unreachable(&view).is_empty(), !is_alive);
        }
    }
}
