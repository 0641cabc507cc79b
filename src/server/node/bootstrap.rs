//! Finds the identity of a node: from its data directory, by joining a cluster, or by founding one.
//!
//! A node without data waits. It joins a cluster that gossip shows, or founds one after `xcron cluster init` (`wait.rs`,
//! `found.rs`). A first node, which knows of no other, founds one by itself; if it has a peer port, it listens there first.
//! The identity is stored before anything else is written.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::config::Config;
use crate::node::error::BootstrapError;
use crate::node::front::Waiting;
use crate::node::known_peers::Memory;
use crate::node::outdated_peers;
use crate::node::wait::{Wait, answer_request, found_by_itself, waits};
use crate::node::world::PeerWorld;
use xcron_cluster::admin::foreign::ForeignTraffic;
use xcron_cluster::gossip;
use xcron_cluster::gossip::{ClusterView, Facts, Membership, Network};
use xcron_cluster::net::{self, Dial, Greeter, Greeting};
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::readiness::Readiness;
use xcron_runtime::secret::ClusterSecret;
use xcron_runtime::version;
use xcron_storage::identity::{Identity, IdentityError, IdentityStore, Stage, fresh_node_id, fresh_node_key};
use xcron_types::id::{NodeId, NodeKey};

/// How long a restarted node waits for messages from others, in milliseconds: all nodes may be starting.
const HEARD_MS: u64 = 1_500;
/// How long another process with this node's id must be silent to count as dead, in milliseconds.
const DUPLICATE_SILENT_MS: u64 = 3_000;
/// How often a restarted node checks for such a process.
const HEARD_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The result of the bootstrap.
pub struct Bootstrapped<P> {
    /// The identity, which is stored.
    pub identity: Identity,
    /// The nodes as gossip shows them.
    pub view: watch::Receiver<Arc<ClusterView>>,
    /// Connections to the other nodes; `None` for a single node.
    pub peers: Option<PeerWorld<P>>,
}

/// How a node reaches others before it knows its identity.
pub struct PeerAccess<P> {
    /// The secret that all nodes of the cluster share.
    pub secret: ClusterSecret,
    pub dialer: Arc<dyn Dial>,
    pub listener: P,
}

/// The input of the bootstrap.
pub struct Bootstrap<'a, P> {
    pub config: &'a Config,
    pub identity_store: Arc<dyn IdentityStore>,
    /// Access to other nodes. It is set exactly if `config.peer_listen` is.
    pub peer_access: Option<PeerAccess<P>>,
    /// Shows that the node waits, and receives requests to found a cluster.
    pub waiting: Waiting,
    /// The address of the node's API.
    pub api: SocketAddr,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub network: Arc<dyn Network>,
    pub metrics: Arc<gossip::Metrics>,
}

/// Finds the identity of the node. See the top of this file.
pub async fn bootstrap<P: net::ListenPeers>(bootstrap: Bootstrap<'_, P>) -> Result<Bootstrapped<P>, BootstrapError> {
    let Bootstrap {
        config,
        identity_store,
        entropy,
        ..
    } = &bootstrap;
    // Stored before another node can see this start.
    let known = identity_store
        .identity()?
        .map(|identity| identity.started(entropy.as_ref()));
    if let Some(identity) = &known {
        identity_store.save(identity)?;
    }
    let node = known
        .as_ref()
        .map_or_else(|| fresh_node_id(entropy.as_ref()), |known| known.node);
    if known.is_none() {
        bootstrap.waiting.uploads.expect(node);
    }
    let facts = own_facts(config, node, known.as_ref(), bootstrap.api);
    if config.peer_listen.0.is_some() {
        among_others(bootstrap, known, facts).await
    } else {
        without_others(bootstrap, known, facts).await
    }
}

/// The bootstrap of a node without a peer port.
async fn without_others<P>(
    bootstrap: Bootstrap<'_, P>,
    known: Option<Identity>,
    facts: Facts,
) -> Result<Bootstrapped<P>, BootstrapError> {
    let Bootstrap {
        config,
        identity_store,
        mut waiting,
        entropy,
        api,
        ..
    } = bootstrap;
    let founding = || Identity {
        node: facts.node,
        ..Identity::founding(config.groups, entropy.as_ref()).started(entropy.as_ref())
    };
    let identity = match known {
        Some(identity) => identity,
        None if config.may_found_by_itself() => found_by_itself(identity_store.as_ref(), founding(), &waiting)?,
        None => loop {
            waiting.readiness.send_replace(waits(config, api));
            let request = waiting.requests.next().await;
            if let Some(identity) =
                answer_request(request, (identity_store.as_ref(), &waiting), founding(), Ok(Vec::new()))
            {
                break identity;
            }
        },
    };
    bootstrapped(waiting, &identity);
    let facts = Facts {
        cluster: Some(identity.cluster),
        groups: Some(identity.groups),
        ..facts
    };
    Ok(Bootstrapped {
        view: alone(facts),
        identity,
        peers: None,
    })
}

/// The bootstrap of a node that others can reach.
async fn among_others<P: net::ListenPeers>(
    bootstrap: Bootstrap<'_, P>,
    known: Option<Identity>,
    facts: Facts,
) -> Result<Bootstrapped<P>, BootstrapError> {
    let Bootstrap { config, clock, .. } = bootstrap;
    let peer_access = config.peer_listen.0.zip(bootstrap.peer_access);
    let (peer, peer_access) = peer_access.expect("there is access to peers with peer_listen");
    let (secret, dialer) = (peer_access.secret, peer_access.dialer);
    let (node, key) = (facts.node, own_key(known.as_ref(), bootstrap.entropy.as_ref()));
    let cluster = known.as_ref().map(|known| known.cluster);
    let memory = Memory::load(bootstrap.identity_store.clone(), clock.clone())?;
    memory.set_start(known.as_ref().map_or_default(|known| known.start));
    let (remember, entropy) = (Arc::new(memory.clone()), bootstrap.entropy.clone());
    let greeting = Greeting::new((node, key), cluster, secret.clone(), entropy, remember);
    let greeter = Greeter::start(peer_access.listener, greeting.clone());
    let foreign = config
        .may_found_by_itself()
        .then(|| ForeignTraffic::new(secret.gossip_keys(), clock.clone()));
    let parts = gossip::Parts {
        facts,
        listen: peer,
        seeds: config.join.0.clone(),
        known: memory.addresses().into_values().collect(),
        keys: secret.gossip_keys(),
        incarnation: clock.wall_ms(),
        interval: gossip::GOSSIP_INTERVAL,
        clock: clock.clone(),
        entropy: bootstrap.entropy.clone(),
        network: watched(&bootstrap.network, foreign.as_ref()),
        metrics: bootstrap.metrics,
    };
    let membership = Membership::start(parts).await?;
    let (mut waiting, identity_store) = (bootstrap.waiting, bootstrap.identity_store.as_ref());
    let identity = if let Some(identity) = known {
        let asked = memory.ask_the_others(&greeting, dialer.as_ref(), &bootstrap.network, (peer, &config.join.0));
        let (duplicate, ()) = tokio::join!(expect_no_duplicate(membership.view(), clock.as_ref()), asked);
        duplicate?;
        if memory.is_superseded() {
            return Err(mark_superseded(identity_store).into());
        }
        outdated_peers::refuse_to_join(membership.view()).await?;
        identity
    } else {
        let wait = Wait {
            config,
            identity_store,
            node,
            key,
            api: bootstrap.api,
            entropy: bootstrap.entropy.as_ref(),
            network: &bootstrap.network,
            membership: &membership,
            greeting: &greeting,
            dialer: dialer.as_ref(),
            clock: clock.as_ref(),
            // A secret that was in the directory already may be that of a cluster.
            first_node: foreign.as_ref().filter(|_| secret.is_generated()),
        };
        let identity = wait.run(&mut waiting).await?;
        announce_cluster(&identity, &memory, &membership, &greeting).await?;
        identity
    };
    let peers = PeerWorld {
        membership,
        secret,
        dialer,
        memory,
        listener: greeter,
        foreign,
    };
    Ok(entered(waiting, identity, peers))
}

/// Tells the other nodes that this new node has joined their cluster, unless one of them is outdated.
async fn announce_cluster(
    identity: &Identity,
    memory: &Memory,
    membership: &Membership,
    greeting: &Greeting,
) -> Result<(), BootstrapError> {
    outdated_peers::refuse_to_join(membership.view()).await?;

    memory.set_start(identity.start);
    membership.adopt(identity.cluster, identity.groups)?;
    greeting.set_cluster(identity.cluster);
    Ok(())
}

fn watched(network: &Arc<dyn Network>, foreign: Option<&ForeignTraffic>) -> Arc<dyn Network> {
    foreign.map_or_else(|| network.clone(), |foreign| foreign.watch(network.clone()))
}

/// The result for a node with peers.
fn entered<P>(waiting: Waiting, identity: Identity, peers: PeerWorld<P>) -> Bootstrapped<P> {
    if let Some(foreign) = &peers.foreign {
        foreign.set_cluster(identity.cluster);
    }
    bootstrapped(waiting, &identity);
    Bootstrapped {
        identity,
        view: peers.membership.view(),
        peers: Some(peers),
    }
}

/// The key of this node. A node without an identity gets one, which is stored when it has a cluster.
fn own_key(known: Option<&Identity>, entropy: &dyn Entropy) -> NodeKey {
    known.map_or_else(|| fresh_node_key(entropy), |known| known.key)
}

/// The node is in a cluster now, and reads its disk.
fn bootstrapped(waiting: Waiting, identity: &Identity) {
    waiting.readiness.send_replace(Readiness::Starting);
    waiting.uploads.close();
    waiting.requests.entered(identity.cluster);
}

/// Marks the directory as superseded, and returns the error that says so. If the mark cannot be written, the next start detects
/// the same again.
pub(super) fn mark_superseded(identity_store: &dyn IdentityStore) -> IdentityError {
    let marked = identity_store.identity().and_then(|identity| match identity {
        Some(identity) => identity_store.save(&Identity {
            stage: Stage::Superseded,
            ..identity
        }),
        None => Ok(()),
    });
    if let Err(error) = marked {
        tracing::warn!(%error, "cannot mark this directory as superseded");
    }
    identity_store.superseded()
}

/// Waits until the other nodes have shown whether this node's id is alive elsewhere: two processes with one id would vote twice.
/// A node with a new address looks like this until its old process counts as dead.
async fn expect_no_duplicate(
    mut view: watch::Receiver<Arc<ClusterView>>,
    clock: &dyn Clock,
) -> Result<(), BootstrapError> {
    let began_ms = clock.monotonic_ms();
    loop {
        let now = view.borrow_and_update().clone();
        let now_ms = clock.monotonic_ms();
        let waited_ms = now_ms.saturating_sub(began_ms);
        match now.duplicate.filter(|duplicate| !duplicate.is_newer) {
            Some(duplicate) if duplicate.was_first(now_ms) => {
                return Err(BootstrapError::duplicate(now.me, &duplicate));
            }
            Some(duplicate)
                if duplicate.is_alive || now_ms.saturating_sub(duplicate.since_ms) < DUPLICATE_SILENT_MS => {}
            _ if now.live().count() > 1 || waited_ms >= HEARD_MS => return Ok(()),
            _ => {}
        }
        drop(tokio::time::timeout(HEARD_POLL_INTERVAL, view.changed()).await);
    }
}

fn own_facts(config: &Config, node: NodeId, known: Option<&Identity>, api: SocketAddr) -> Facts {
    let peer = config.peer_advertise.0.or(config.peer_listen.0).unwrap_or(api);
    // Other nodes cannot call 0.0.0.0. The peer address has the machine's real address.
    let api = if api.ip().is_unspecified() {
        SocketAddr::new(peer.ip(), api.port())
    } else {
        api
    };
    Facts {
        node,
        peer,
        api,
        name: Some(config.name.clone()),
        zone: config.zone.clone(),
        version: version::VERSION.to_owned(),
        commit: version::commit().map(str::to_owned),
        tzdata: Some(version::tzdata().to_owned()),
        commands: config.announced_release(),
        cluster: known.map(|known| known.cluster),
        groups: known.map(|known| known.groups),
        draining: false,
        led: Vec::new(),
        ready: false,
        halted: false,
        health: gossip::Health::default(),
        unreachable: Vec::new(),
        clock_offset_ms: 0,
        replicas: config.replicas,
    }
}

/// The view of a single node, which contains only itself.
fn alone(facts: Facts) -> watch::Receiver<Arc<ClusterView>> {
    watch::channel(Arc::new(ClusterView::alone(facts))).1
}
