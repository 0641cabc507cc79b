//! A node without data that others can reach: it waits for a cluster to join, or for a request to found one. A first
//! node founds one by itself if no other cluster calls.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::config::Config;
use crate::node::error::BootstrapError;
use crate::node::found::{Asking, may_found};
use crate::node::front::Waiting;
use xcron_cluster::admin::foreign::ForeignTraffic;
use xcron_cluster::admin::init::{Founded, InitError, InitRequest};
use xcron_cluster::gossip::{Membership, Network};
use xcron_cluster::net::{Dial, Greeting};
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::readiness::Readiness;
use xcron_storage::identity::{Identity, IdentityStore};
use xcron_types::id::{GroupCount, NodeHex, NodeId, NodeKey};

/// How long such a node must listen at its peer port before it may found a cluster.
const LISTEN: Duration = Duration::from_secs(3);
/// How long a first node listens at its peer port before it founds a cluster by itself.
const FIRST_NODE_LISTENS: Duration = Duration::from_secs(5);
/// How often a waiting node logs that it waits.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The state of a node that waits for its cluster.
pub(super) fn waits(config: &Config, api: SocketAddr) -> Readiness {
    let scheme = config.scheme();
    Readiness::NotReady(format!(
        "waiting for a cluster: no cluster member among the --join addresses has responded. Nodes with a different \
         secret do not respond. To restore a lost cluster, see doc/operate/backup.md. \
         To create a new cluster, run this once against one of its nodes: xcron cluster init \
         --api {scheme}://{api}"
    ))
}

/// Stores the identity if the cluster may be founded, and answers the request. Returns it if the cluster is founded.
pub(super) fn answer_request(
    request: InitRequest,
    (identity_store, waiting): (&dyn IdentityStore, &Waiting),
    mut identity: Identity,
    may: Result<Vec<String>, InitError>,
) -> Option<Identity> {
    let founded = may.and_then(|silent| {
        let kept = match (waiting.uploads.adopt(&mut identity), &waiting.refusal) {
            (Some(restored), _) => restored,
            (None, Some(refusal)) => return Err(InitError::Failed(refusal.clone())),
            (None, None) => identity_store.save(&identity),
        };
        kept.map_err(|error| InitError::Failed(error.to_string()))?;
        Ok(Founded {
            cluster: identity.cluster,
            node: identity.node,
            silent,
        })
    });
    let is_founded = founded.is_ok();
    match &founded {
        Ok(founded) => tracing::info!(
            cluster = format!("{:032x}", founded.cluster),
            silent = founded.silent.join(","),
            "created a cluster at the request of `xcron cluster init`"
        ),
        Err(error) => tracing::warn!(%error, "failed to create a cluster"),
    }
    // The client may have left. If it asks again, the node answers that it is a member.
    let _ = request.send(founded);
    is_founded.then_some(identity)
}

/// Stores the identity of a node that founds its cluster without a request.
pub(super) fn found_by_itself(
    identity_store: &dyn IdentityStore,
    identity: Identity,
    waiting: &Waiting,
) -> Result<Identity, BootstrapError> {
    identity_store.save(&identity)?;
    waiting.requests.founded_by_itself(identity.cluster, identity.node);
    tracing::info!(
        cluster = format!("{:032x}", identity.cluster),
        "first node: created a new cluster"
    );
    Ok(identity)
}

pub(super) struct Wait<'a> {
    pub config: &'a Config,
    pub identity_store: &'a dyn IdentityStore,
    pub node: NodeId,
    pub key: NodeKey,
    pub api: SocketAddr,
    pub entropy: &'a dyn Entropy,
    pub network: &'a Arc<dyn Network>,
    pub membership: &'a Membership,
    pub greeting: &'a Greeting,
    pub dialer: &'a dyn Dial,
    pub clock: &'a dyn Clock,
    /// Set if this node may found a cluster by itself.
    pub first_node: Option<&'a ForeignTraffic>,
}

impl Wait<'_> {
    /// Waits for a cluster to join, or for a request to found one.
    pub(super) async fn run(&self, waiting: &mut Waiting) -> Result<Identity, BootstrapError> {
        let began = self.clock.monotonic();
        let mut state = waits(self.config, self.api);
        if let Some(foreign) = self.first_node {
            match self.listen(foreign, &waiting.readiness).await {
                Ok(()) => return found_by_itself(self.identity_store, self.founding(), waiting),
                Err(why) => {
                    tracing::warn!("not creating a cluster: {why}");
                    state = Readiness::NotReady(format!("waiting for a cluster: {why}"));
                }
            }
        }
        waiting.readiness.send_replace(state);
        loop {
            let request = tokio::select! {
                biased;
                found = self.find_cluster() => {
                    let (cluster, groups) = found?;
                    let identity = self.started(Identity::joining(self.node, cluster, groups));
                    self.identity_store.save(&identity)?;
                    return Ok(identity);
                }
                request = waiting.requests.next() => request,
            };
            // A member that calls a node which has lost its disk does so about once a second.
            let listened = self.clock.monotonic().saturating_sub(began);
            tokio::time::sleep(LISTEN.saturating_sub(listened)).await;
            let may = self.may_found().await;
            if let Some(identity) = answer_request(request, (self.identity_store, waiting), self.founding(), may) {
                return Ok(identity);
            }
            self.greeting.set_founding(false);
        }
    }

    /// Listens for a cluster of which this first node may have been a member. The error is the reason not to found one. Requests to
    /// found a cluster wait meanwhile.
    async fn listen(&self, foreign: &ForeignTraffic, readiness: &watch::Sender<Readiness>) -> Result<(), String> {
        let listens = format!(
            "listening on the peer port for {} s; this node will create a cluster unless another node contacts it",
            FIRST_NODE_LISTENS.as_secs()
        );
        tracing::info!("{listens}");
        readiness.send_replace(Readiness::NotReady(listens));
        tokio::time::sleep(FIRST_NODE_LISTENS).await;
        self.may_found().await.map_err(|error| error.to_string())?;
        let Some(stranger) = foreign.stranger().or_else(|| self.greeting.stranger()) else {
            return Ok(());
        };
        self.greeting.set_founding(false);
        Err(format!(
            "contacted by another node at {stranger}, so this node may be a cluster member that lost its disk. To \
             bring it back, start it with --join and that cluster's secret. To create a new cluster instead: xcron \
             cluster init --api {}://{}",
            self.config.scheme(),
            self.api
        ))
    }

    async fn may_found(&self) -> Result<Vec<String>, InitError> {
        let view = self.membership.view().borrow().clone();
        may_found(&Asking {
            node: self.node,
            greeting: self.greeting,
            dialer: self.dialer,
            network: self.network,
            join: &self.config.join.0,
            heard: view.live().map(|member| member.facts.peer).collect(),
        })
        .await
    }

    fn founding(&self) -> Identity {
        self.started(Identity::founding(self.config.groups, self.entropy))
    }

    /// The first start of this identity, with the id and the key that other nodes have seen.
    fn started(&self, identity: Identity) -> Identity {
        Identity {
            node: self.node,
            key: self.key,
            ..identity.started(self.entropy)
        }
    }

    async fn find_cluster(&self) -> Result<(u128, GroupCount), BootstrapError> {
        let mut view = self.membership.view();
        tracing::info!(
            node = %NodeHex(self.node),
            api = %self.api,
            join = %self.config.join,
            "waiting to join the cluster at these addresses. To create a new cluster: xcron cluster init --api {}://{}",
            self.config.scheme(),
            self.api
        );
        loop {
            let clusters = view.borrow_and_update().clusters();
            match clusters.first() {
                Some(found) if clusters.len() == 1 => return Ok(*found),
                Some(_) => return Err(BootstrapError::TwoClusters(clusters.len())),
                None => {}
            }
            if tokio::time::timeout(LOG_INTERVAL, view.changed()).await.is_err() {
                tracing::warn!(
                    join = self.config.join.to_string(),
                    "no cluster has responded yet: check that these are the --peer-listen addresses of its nodes and \
                     that the secret matches. To create a new cluster: xcron cluster init --api {}://{}",
                    self.config.scheme(),
                    self.api
                );
            }
        }
    }
}
