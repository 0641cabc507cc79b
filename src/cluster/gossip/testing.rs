//! Views of a cluster for the tests of other modules.

use std::net::SocketAddr;

use crate::gossip::{ClusterView, Facts, Health, Member};
use xcron_types::id::NodeId;

/// A healthy node that has been alive for a long time.
pub fn member(node: NodeId) -> Member {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let facts = Facts {
        node,
        peer: address,
        api: address,
        zone: String::new(),
        commands: 2,
        version: String::new(),
        commit: None,
        tzdata: None,
        name: None,
        halted: false,
        cluster: Some(1),
        groups: None,
        draining: false,
        ready: true,
        health: Health::Healthy,
        unreachable: Vec::new(),
        led: Vec::new(),
        clock_offset_ms: 0,
        replicas: 3,
    };
    Member {
        facts,
        incarnation: 1,
        is_alive: true,
        has_left: false,
        since_ms: 0,
        known_since_ms: 0,
        successor: None,
    }
}

/// What gossip shows to `me`: such nodes alone.
pub fn view(me: NodeId, nodes: impl Iterator<Item = NodeId>) -> ClusterView {
    ClusterView {
        me,
        members: nodes.map(|node| (node, member(node))).collect(),
        duplicate: None,
    }
}
