//! Logs when nodes join, are lost, return and leave: one line for each event.
//!
//! Follows the view of gossip. Started by `node/assemble.rs`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::sync::watch;

use crate::gossip::{ClusterView, Member};
use xcron_runtime::events::{Event, Events};
use xcron_types::id::{NodeHex, NodeId};

/// The last known state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Seen {
    Alive,
    Lost,
    Left,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    New,
    Back,
    Lost,
    Left,
}

impl Change {
    fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Back => "back",
            Self::Lost => "lost",
            Self::Left => "left",
        }
    }
}

/// Logs the events until the view ends, and tells them to those who listen.
pub async fn log_nodes(mut view: watch::Receiver<Arc<ClusterView>>, events: Events) {
    let mut seen = BTreeMap::new();
    loop {
        let now = view.borrow_and_update().clone();
        for (node, peer, change) in changes(&mut seen, &now) {
            events.tell(Event::Node {
                node,
                change: change.name(),
            });
            let node = NodeHex(node);
            match change {
                Change::New => tracing::info!(%node, %peer, "node joined"),
                Change::Back => tracing::info!(%node, %peer, "node is back"),
                Change::Left => tracing::info!(%node, %peer, "node left"),
                Change::Lost => tracing::warn!(%node, %peer, "node is down: not responding"),
            }
        }
        if view.changed().await.is_err() {
            return;
        }
    }
}

/// The events since the last call. Updates `seen`.
fn changes(seen: &mut BTreeMap<NodeId, Seen>, view: &ClusterView) -> Vec<(NodeId, SocketAddr, Change)> {
    let others = view.members.values().filter(|member| member.facts.node != view.me);
    let changed = others.filter_map(|member| {
        let (node, mut now) = (member.facts.node, state(member));
        // Gossip forgets sooner that it has left than that it was there.
        if now == Seen::Lost && seen.get(&node) == Some(&Seen::Left) {
            now = Seen::Left;
        }
        if now != Seen::Alive && !seen.contains_key(&node) {
            // This node has just learned of it, and never saw it alive: there is no event.
            return None;
        }
        let change = match (seen.insert(node, now), now) {
            (before, now) if before == Some(now) => return None,
            (None, _) => Change::New,
            (_, Seen::Alive) => Change::Back,
            (_, Seen::Left) => Change::Left,
            (_, Seen::Lost) => Change::Lost,
        };
        Some((node, member.facts.peer, change))
    });
    let changed = changed.collect();
    // Forget the nodes that gossip has forgotten.
    seen.retain(|node, _| view.members.contains_key(node));
    changed
}

fn state(member: &Member) -> Seen {
    match (member.is_alive, member.has_left) {
        (true, _) => Seen::Alive,
        (false, true) => Seen::Left,
        (false, false) => Seen::Lost,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gossip::Facts;

    fn facts(node: NodeId) -> Facts {
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        Facts {
            node,
            peer: address,
            api: address,
            zone: String::new(),
            version: String::new(),
            commit: None,
            tzdata: None,
            name: None,
            halted: false,
            commands: 1,
            replicas: 3,
            cluster: Some(1),
            groups: None,
            draining: false,
            led: Vec::new(),
            ready: false,
            health: crate::gossip::Health::Healthy,
            unreachable: Vec::new(),
            clock_offset_ms: 0,
        }
    }

    fn events(seen: &mut BTreeMap<NodeId, Seen>, others: &[(NodeId, Seen)]) -> Vec<(NodeId, Change)> {
        let mut view = ClusterView::alone(facts(1));
        for (node, state) in others {
            let mut member = view.own().clone();
            member.facts = facts(*node);
            member.is_alive = *state == Seen::Alive;
            member.has_left = *state == Seen::Left;
            view.members.insert(*node, member);
        }
        let changed = changes(seen, &view).into_iter();
        changed.map(|(node, _, change)| (node, change)).collect()
    }

    #[test]
    fn each_change_of_a_node_is_reported_once() {
        let mut seen = BTreeMap::new();
        let mut events = |others: &[(NodeId, Seen)]| events(&mut seen, others);
        assert_eq!(events(&[(2, Seen::Alive), (3, Seen::Lost)]), [(2, Change::New)]);
        assert_eq!(events(&[(2, Seen::Alive), (3, Seen::Lost)]), []);
        assert_eq!(
            events(&[(2, Seen::Lost), (3, Seen::Alive)]),
            [(2, Change::Lost), (3, Change::New)]
        );
        assert_eq!(
            events(&[(2, Seen::Alive), (3, Seen::Left)]),
            [(2, Change::Back), (3, Change::Left)]
        );
        assert_eq!(events(&[(2, Seen::Alive), (3, Seen::Lost)]), [], "it had left before");
        assert_eq!(events(&[(2, Seen::Alive)]), [], "forgotten");
        assert_eq!(events(&[(3, Seen::Alive)]), [(3, Change::New)]);
    }
}
