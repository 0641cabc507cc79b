//! Provides node addresses to the network layer, and group leaders to the router.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;

use crate::admin::REPORT_DEADLINE;
use crate::admin::relay::Routes;
use crate::admin::status::{Answer, Request};
use crate::gossip::ClusterView;
use crate::net::AddressBook;
use crate::router::LeaderHints;
use xcron_core::release::RELEASE;
use xcron_types::id::{GroupId, NodeId};

/// How often a node whose gossip does not arrive is asked which groups it leads.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The nodes as gossip shows them: their addresses, and the groups that they say they lead.
#[derive(Clone, Debug)]
pub struct Nodes(pub watch::Receiver<Arc<ClusterView>>);

impl AddressBook for Nodes {
    fn address(&self, node: NodeId) -> Option<SocketAddr> {
        let view = self.0.borrow();
        // If another node has this address now, the member cannot be reached there.
        let member = view.members.get(&node).filter(|member| member.successor.is_none());
        member.map(|member| member.facts.peer)
    }
}

impl LeaderHints for Nodes {
    /// Returns the live node that claims to lead `group`. If several do, the highest generation is the latest leader.
    fn leader(&self, group: GroupId) -> Option<NodeId> {
        let view = self.0.borrow();
        let claims = view
            .members
            .values()
            .filter(|member| member.is_alive)
            .flat_map(|member| {
                let leaderships = member.facts.led.iter().filter(|(id, _)| *id == group);
                leaderships.map(|(_, generation)| (*generation, member.facts.node))
            });
        claims.max().map(|(_, node)| node)
    }

    fn live(&self) -> Vec<NodeId> {
        self.0.borrow().live().map(|member| member.facts.node).collect()
    }

    fn release(&self) -> u16 {
        let view = self.0.borrow();
        // The cluster's release is the oldest one that any member runs. Include nodes that are down, because they may
        // come back with their old release.
        let releases = view.members.values().map(|member| member.facts.commands);
        releases.min().unwrap_or(RELEASE)
    }

    fn knows(&self, node: NodeId) -> bool {
        self.0.borrow().members.contains_key(&node)
    }
}

impl Routes {
    /// Polls the nodes that respond over TCP although gossip shows them as dead, and records which groups they lead, so
    /// that requests still reach those groups. Runs until the future is dropped.
    pub(super) async fn find_silent_leaders(&self) {
        loop {
            let view = self.view.borrow().clone();
            let tcp_only_nodes: Vec<NodeId> = view
                .members
                .values()
                // `is_alive` goes by gossip alone, whereas `is_running` also accepts a response to a TCP ping.
                .filter(|member| !member.is_alive && self.links.is_running(member))
                .map(|member| member.facts.node)
                .collect();

            let requests = tcp_only_nodes
                .iter()
                .map(|node| self.ask(*node, &Request::Report, REPORT_DEADLINE));
            let answers = join_all(requests).await;

            let mut leaders = BTreeMap::new();
            for (node, answer) in tcp_only_nodes.into_iter().zip(answers) {
                if let Some(Answer::Report(report)) = answer {
                    // A report lists only the groups that the node leads.
                    leaders.extend(report.groups().map(|group| (group, node)));
                }
            }
            *self.links.silent_leaders.lock() = leaders;

            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn gossip(&self) -> Nodes {
        Nodes(self.view.clone())
    }
}

/// Like the implementation for [`Nodes`], but includes nodes that respond over TCP while their gossip does not arrive.
impl LeaderHints for Routes {
    fn leader(&self, group: GroupId) -> Option<NodeId> {
        let gossiped = self.gossip().leader(group);
        gossiped.or_else(|| self.links.silent_leaders.lock().get(&group).copied())
    }

    fn live(&self) -> Vec<NodeId> {
        let view = self.view.borrow();
        let running = view.members.values().filter(|member| self.links.is_running(member));
        running.map(|member| member.facts.node).collect()
    }

    fn release(&self) -> u16 {
        self.gossip().release()
    }

    fn knows(&self, node: NodeId) -> bool {
        self.gossip().knows(node)
    }
}
