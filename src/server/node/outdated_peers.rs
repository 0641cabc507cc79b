//! Finds running nodes with which this release cannot share a cluster, because they announce a release before the
//! previous one.
//!
//! A starting node refuses to join them. A running node only reports them, and so does a node that restarts beside
//! upgraded ones. Otherwise one old machine that returns could stop the whole cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use xcron_cluster::gossip::{ClusterView, Member};
use xcron_core::release::{PREVIOUS, PREVIOUS_VERSION};
use xcron_types::id::NodeId;

/// How long a starting node waits to see whether an outdated node is running. Gossip also passes on the facts of dead
/// nodes, and shows a node as alive only after two heartbeats.
const LIVENESS_WAIT: Duration = Duration::from_secs(3);

/// A node that started this long before another has passed its own check, in milliseconds.
const STARTUP_MS: u64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "Node {node:016x} at {address} (xcron {version}) has not finished the upgrade to {PREVIOUS_VERSION}. Restart it \
     with xcron {PREVIOUS_VERSION}, and without `allow_downgrade`"
)]
pub struct OutdatedPeer {
    node: NodeId,
    address: SocketAddr,
    version: String,
}

fn is_outdated(member: &Member) -> bool {
    member.facts.commands < PREVIOUS
}

fn running_outdated_peers(view: &ClusterView) -> impl Iterator<Item = OutdatedPeer> {
    view.live()
        .filter(|member| is_outdated(member))
        .map(|member| OutdatedPeer {
            node: member.facts.node,
            address: member.facts.peer,
            version: member.facts.version.clone(),
        })
}

/// The other live nodes that run this node's version.
fn upgraded_peers(view: &ClusterView) -> impl Iterator<Item = &Member> {
    let own_version = view.members.get(&view.me).map(|me| &me.facts.version);
    view.live()
        .filter(move |member| member.facts.node != view.me && Some(&member.facts.version) == own_version)
}

/// Whether an upgraded peer is part of the cluster, rather than starting together with this node.
fn has_established_upgraded_peer(view: &ClusterView) -> bool {
    let own_start_ms = view.members.get(&view.me).map_or(0, |me| me.incarnation);
    upgraded_peers(view).any(|peer| {
        let has_started_earlier = peer.facts.cluster.is_some() && peer.incarnation + STARTUP_MS <= own_start_ms;
        has_started_earlier || !peer.facts.led.is_empty()
    })
}

/// Fails if an outdated node is running, unless a node of this version already serves the cluster.
pub(super) async fn refuse_to_join(view: watch::Receiver<Arc<ClusterView>>) -> Result<(), OutdatedPeer> {
    if !view.borrow().members.values().any(is_outdated) {
        return Ok(());
    }
    tokio::time::sleep(LIVENESS_WAIT).await;

    let view = view.borrow();
    if has_established_upgraded_peer(&view) {
        return Ok(());
    }
    running_outdated_peers(&view).next().map_or(Ok(()), Err)
}

/// The outdated nodes that this node must report. Only one upgraded node does, so that each is named once.
pub(super) fn to_report(view: &ClusterView) -> Vec<OutdatedPeer> {
    if upgraded_peers(view).any(|peer| peer.facts.node < view.me) {
        return Vec::new();
    }
    running_outdated_peers(view).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use xcron_cluster::gossip::testing::view;
    use xcron_core::release::RELEASE;

    /// Node 2 has this release. Nodes 1 and 3 have the given releases. Node 2 has started last.
    fn cluster(first: u16, third: u16) -> ClusterView {
        let mut cluster = view(2, 1..=3);
        for (member, release) in cluster.members.values_mut().zip([first, RELEASE, third]) {
            member.facts.commands = release;
            member.facts.version = format!("0.{release}.0");
            member.facts.led.clear();
            member.incarnation = if member.facts.node == 2 { STARTUP_MS } else { 0 };
        }
        cluster
    }

    async fn start_in(cluster: ClusterView) -> Result<(), OutdatedPeer> {
        refuse_to_join(watch::channel(Arc::new(cluster)).1).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_joins_nodes_of_the_previous_release() {
        assert_eq!(start_in(cluster(PREVIOUS, PREVIOUS)).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_refuses_to_join_an_outdated_one_and_names_the_step() {
        let refusal = start_in(cluster(PREVIOUS, PREVIOUS - 1)).await.expect_err("outdated");

        assert_eq!(refusal.node, 3);
        assert!(refusal.to_string().contains(&format!("with xcron {PREVIOUS_VERSION}")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stopped_outdated_node_prevents_no_start() {
        let mut cluster = cluster(PREVIOUS, PREVIOUS - 1);
        cluster.members.get_mut(&3).expect("shown").is_alive = false;

        assert_eq!(start_in(cluster).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_outdated_node_that_returns_to_an_upgraded_cluster_prevents_no_restart() {
        assert_eq!(start_in(cluster(RELEASE, PREVIOUS - 1)).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn two_nodes_that_start_together_both_refuse() {
        let mut cluster = cluster(RELEASE, PREVIOUS - 1);
        cluster.members.get_mut(&1).expect("shown").incarnation = STARTUP_MS;

        assert!(start_in(cluster).await.is_err());
    }

    #[test]
    fn only_the_first_upgraded_node_reports_an_outdated_one() {
        assert_eq!(to_report(&cluster(PREVIOUS, PREVIOUS - 1)).len(), 1);
        assert_eq!(to_report(&cluster(RELEASE, PREVIOUS - 1)), []);
    }
}
