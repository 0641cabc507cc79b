//! Checks whether a node may found a cluster. That never happens if another cluster can be reached.
//!
//! The node first announces at its peer port that it is founding. Then it asks every address that it knows over TCP. If
//! one of them belongs to a cluster, the attempt ends. It also ends if a member of a cluster calls this node: then the
//! node was a member too, and has lost its disk. If two nodes are founding at the same time, the one with the lower id
//! continues when the other has given up. Each announces before it asks, so at least one of them sees the other. Nodes
//! that cannot be reached cannot be asked. So two separated nodes that are both told to found create two clusters.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use xcron_cluster::admin::init::InitError;
use xcron_cluster::gossip::Network;
use xcron_cluster::net::{Dial, Greeting, HelloRefusal, Peer};
use xcron_types::id::NodeId;
use xcron_types::limits::GROUPS_MAX;

/// Most addresses that are asked.
const ADDRESSES_MAX: usize = 256;
/// Longest time for resolving the names of `--join`.
const RESOLVE: Duration = Duration::from_secs(2);
/// Delay before silent nodes, and nodes that are founding too, are asked again.
const AGAIN: Duration = Duration::from_millis(300);
/// Most rounds of questions.
const ROUNDS_MAX: usize = 10;

/// The input of the search for other clusters.
pub(super) struct Asking<'a> {
    pub node: NodeId,
    /// The announcement at this node's peer port.
    pub greeting: &'a Greeting,
    pub dialer: &'a dyn Dial,
    pub network: &'a Arc<dyn Network>,
    pub join: &'a [String],
    /// Addresses of other nodes that gossip has shown.
    pub heard: BTreeSet<SocketAddr>,
}

/// Checks whether this node may found a cluster. If so, it continues to announce it. Returns the addresses that did not answer.
pub(super) async fn may_found(asking: &Asking<'_>) -> Result<Vec<String>, InitError> {
    asking.greeting.set_founding(true);
    let outcome = find_out(asking)
        .await
        .and_then(|silent| match asking.greeting.called() {
            Some((cluster, peer)) => Err(InitError::Exists { peer, cluster }),
            None => Ok(silent),
        });
    if outcome.is_err() {
        asking.greeting.set_founding(false);
    }
    outcome
}

async fn find_out(asking: &Asking<'_>) -> Result<Vec<String>, InitError> {
    let (addresses, mut silent) = resolve(asking.network, asking.join).await;
    let mut to_ask: Vec<SocketAddr> = addresses.union(&asking.heard).copied().take(ADDRESSES_MAX).collect();
    let mut rivals = BTreeSet::new();
    for round in 0..ROUNDS_MAX {
        let answers = join_all(
            to_ask
                .iter()
                .map(|address| asking.greeting.ask(asking.dialer, *address)),
        )
        .await;
        let mut again = Vec::new();
        for (peer, answer) in to_ask.into_iter().zip(answers) {
            match judge(asking.node, peer, &answer)? {
                Heard::Nothing if rivals.contains(&peer) => return Err(InitError::Elsewhere { peer }),
                Heard::Nothing if round == 0 => again.push(peer),
                Heard::Nothing => silent.push(peer.to_string()),
                Heard::Rival => {
                    rivals.insert(peer);
                    again.push(peer);
                }
                Heard::Waits => {
                    rivals.remove(&peer);
                }
            }
        }
        if again.is_empty() {
            return Ok(silent);
        }
        to_ask = again;
        sleep(AGAIN).await;
    }
    // The remaining nodes are founding too, and do not finish.
    let rival = rivals.first().or(to_ask.first());
    Err(rival.map_or(InitError::Stopping, |peer| InitError::Elsewhere { peer: *peer }))
}

/// What an answer means for a founding node, if it does not forbid to continue.
enum Heard {
    /// The other node waits too.
    Waits,
    /// The other node is founding too, and will give up.
    Rival,
    Nothing,
}

fn judge(own: NodeId, address: SocketAddr, answer: &Result<Peer, HelloRefusal>) -> Result<Heard, InitError> {
    let peer = match answer {
        Ok(peer) => peer,
        // It may belong to the cluster that this node should join.
        Err(HelloRefusal::Secret) => return Err(InitError::Secret { peer: address }),
        Err(_) => return Ok(Heard::Nothing),
    };
    if let Some(cluster) = peer.cluster.filter(|_| peer.node != own) {
        return Err(InitError::Exists { peer: address, cluster });
    }
    match peer.node.cmp(&own) {
        Ordering::Less if peer.is_founding => Err(InitError::Elsewhere { peer: address }),
        Ordering::Greater if peer.is_founding => Ok(Heard::Rival),
        _ => Ok(Heard::Waits),
    }
}

/// The addresses of `--join`, and the names that could not be resolved.
pub(super) async fn resolve(network: &Arc<dyn Network>, join: &[String]) -> (BTreeSet<SocketAddr>, Vec<String>) {
    let (mut addresses, mut unknown) = (BTreeSet::new(), Vec::new());
    let resolved = join.iter().map(async |text| match text.parse() {
        Ok(address) => vec![address],
        Err(_) => match timeout(RESOLVE, network.resolve(text)).await {
            Ok(Ok(addresses)) => addresses,
            _ => Vec::new(),
        },
    });
    for (text, found) in join.iter().zip(join_all(resolved).await) {
        if found.is_empty() {
            unknown.push(text.clone());
        }
        addresses.extend(found);
    }
    (addresses, unknown)
}

/// Warns if the cluster has very many groups, or another number than the setting `groups`.
pub(super) fn warn_of_groups(config: &crate::config::Config, groups: xcron_types::id::GroupCount) {
    if groups.get() > GROUPS_MAX {
        tracing::warn!(
            groups = groups.get(),
            "more than {GROUPS_MAX} groups slow down startup, elections and listing for no benefit: even idle groups \
             use CPU"
        );
    }
    if config.chose_groups && config.groups != groups {
        tracing::warn!(
            groups = groups.get(),
            setting = config.groups.get(),
            "ignoring the groups setting: this cluster was created with a different number of groups, which cannot be \
             changed"
        );
    }
}

#[cfg(test)]
mod tests;
