//! The nodes of the cluster: gossip over encrypted datagrams. The only module that uses chitchat.
//!
//! [`Membership`] sends this node's [`Facts`] to the others, and publishes the received ones as a [`ClusterView`]. They
//! are only used for discovery and as hints. Nothing here decides which node owns a group, so a wrong or lost message
//! can cost time but not safety. doc/design/membership.md#gossip describes the messages.
//!
//! Gossip runs every 250 ms, and remembers dead nodes for ten minutes. Unknown fields are ignored. Seeds and all known
//! addresses are retried forever, so partitions heal. The failure detector waits about four seconds, because
//! chitchat's default takes a one-second pause for death.
//!
//! Our transport changes chitchat's messages in two ways:
//!
//! - A message that does not fit an MTU of 1,280 is split into pieces, each sealed on its own.
//! - Dead incarnations of a restarted node are left out of the digest, so a crash loop does not grow it.
//!
//! One byte after each message announces that the sender supports both changes. A peer that sends no such byte gets
//! whole messages. A node that has not been heard from yet gets both forms.
//!
//! Known limits:
//!
//! - chitchat is pinned at 0.11.2: 0.12 and 0.13 allow no custom socket. It stops on a socket error or panic, and is
//!   restarted without its state.
//! - chitchat itself still lists each start for five minutes, and fails beyond about 1,100 names.
//! - A datagram can be replayed to another node for 30 s.
//! - Anyone with the secret can publish anything, or make peers decompress hundreds of megabytes.
mod contacts;
mod driver;
pub mod facts;
mod health;
mod metrics;
mod namesakes;
mod observe;
mod pieces;
mod readings;
mod replay;
mod retired;
mod seal;
mod seeds;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod transport;
mod view;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

pub use contacts::{CONTACTS_PER_ROUND, REMEMBERED_ADDRESSES_MAX, ROUNDS_PER_CONTACT};
pub use facts::{Facts, FactsError, LED_MAX, UNREACHABLE_MAX, VERSION_BYTES_MAX};
pub use health::Health;
pub use metrics::Metrics;
pub use observe::Dropped;
pub use replay::{AGE_MS_MAX, REMEMBERED_MAX};
pub use seal::{DATAGRAM_BYTES_MAX, DatagramSender, KeysError, SEAL_BYTES, Sealer};
pub use transport::{Datagrams, Names, Network, UdpNetwork};
pub use view::{ClusterView, DUPLICATE_OLDER_MS, DuplicateNode, Member};

use contacts::Contacts;
use driver::{Gossip, Shared, Stop};
use observe::Reporter;
use readings::Readings;
use seeds::Seeds;
use transport::SealedTransport;
use view::ViewBuilder;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_types::id::{GroupCount, NodeId};

/// Time between two rounds of gossip. A change reaches all nodes in two or three rounds. Each round sends only a few
/// datagrams, so the cost for an idle node is very low.
pub const GOSSIP_INTERVAL: Duration = Duration::from_millis(250);

// When is a member dead? chitchat decides this when the member is silent for longer than PHI times the mean interval of
// its last heartbeats. The mean also includes five assumed intervals of HEARTBEAT_PRIOR. With so few SAMPLES, these
// five always have a weight of one third. So the limit is 3.5 s plus twice the real mean, which is 0.1 s with a few
// nodes and up to 1 s with a hundred. A killed node is detected after 3.7 to 5.5 s, and a pause of 3 s does not count
// as a death. Without the assumed intervals, a pause of half a second would count as a death if heartbeats are
// frequent.
/// A member is dead after a silence of this many mean intervals between heartbeats.
const PHI: f64 = 3.0;
/// Number of the last intervals that are included in the mean.
const SAMPLES: usize = 10;
/// The assumed interval between heartbeats. It is included in the mean with a weight of five.
const HEARTBEAT_PRIOR: Duration = Duration::from_millis(3_500);
/// A longer interval counts as a pause and is not included in the mean. Otherwise the next death would be detected later.
const HEARTBEAT_IGNORED: Duration = Duration::from_secs(3);
/// How long a dead member is remembered. Each start of a node adds one name, which chitchat lists for half of this time,
/// although `retired.rs` keeps it off the network. chitchat can list about 1,100 names,
/// so a node that crashes every second must be forgotten early enough.
pub(crate) const DEAD_GRACE: Duration = Duration::from_mins(10);

/// The parts that gossip needs.
#[derive(Debug)]
pub struct Parts {
    /// The first facts of this node. `peer` is the address at which others reach the socket.
    pub facts: Facts,
    /// The address at which the socket is opened.
    pub listen: SocketAddr,
    /// The nodes to contact first, as `host:port`. Names are resolved regularly.
    pub seeds: Vec<String>,
    /// The addresses of members from the last run of this node. They are contacted like seeds.
    pub known: Vec<SocketAddr>,
    /// The keys of the secret. The first one is used to seal, and all of them to open.
    pub keys: Vec<[u8; 32]>,
    /// Identifies this run of the node: the current wall clock in milliseconds, but more than at the last start.
    pub incarnation: u64,
    /// Time between two rounds, usually [`GOSSIP_INTERVAL`].
    pub interval: Duration,
    /// Its wall time is part of every seal.
    pub clock: Arc<dyn Clock>,
    /// The source of nonces.
    pub entropy: Arc<dyn Entropy>,
    /// Opens sockets and resolves names.
    pub network: Arc<dyn Network>,
    pub metrics: Arc<Metrics>,
}

/// Why the gossip of this node cannot start.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// The keys cannot be used.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// The facts are not valid.
    #[error("invalid node metadata: {0}")]
    Facts(#[from] FactsError),
    /// Other nodes could not answer to this address.
    #[error("other nodes cannot reach this node at {0}: set an address of the same IP version as the listen address")]
    Peer(SocketAddr),
    /// A seed is not a valid address.
    #[error("invalid --join address {0:?}: must be host:port, such as 10.0.0.2:8100")]
    Seed(String),
    /// The socket cannot be opened.
    #[error("gossip cannot listen on {address} (UDP): {error}")]
    Open { address: SocketAddr, error: String },
    /// A node can only change its cluster by becoming a new node.
    #[error("this node belongs to cluster {own:032x} and cannot adopt {other:032x}")]
    AlreadyMember {
        own: u128,
        /// The cluster that it should adopt.
        other: u128,
    },
}

/// A handle of the gossip, which ends when the last handle is dropped.
#[derive(Clone, Debug)]
pub struct Membership {
    shared: Arc<Shared>,
    sealer: Arc<Sealer>,
    reporter: Arc<Reporter>,
    tasks: Arc<Tasks>,
}

#[derive(Debug)]
struct Tasks {
    gossip: Mutex<Option<JoinHandle<()>>>,
    resolver: JoinHandle<()>,
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.resolver.abort();
        if let Some(gossip) = self.gossip.get_mut() {
            gossip.abort();
        }
    }
}

impl Membership {
    /// Opens the socket and starts the gossip.
    pub async fn start(parts: Parts) -> Result<Self, MembershipError> {
        let mut facts = parts.facts;
        facts.check()?;
        facts.sort_led();
        if facts.peer.ip().is_unspecified() || facts.peer.port() == 0 || facts.peer.is_ipv4() != parts.listen.is_ipv4()
        {
            return Err(MembershipError::Peer(facts.peer));
        }
        let seeds = Seeds::parse(&parts.seeds).map_err(MembershipError::Seed)?;
        let clock = parts.clock;
        let sealer = Arc::new(Sealer::new(&parts.keys, facts.cluster, clock.clone(), parts.entropy)?);
        let mut view_builder = ViewBuilder::default();
        let view = view_builder.view(&facts, parts.incarnation, Vec::new(), clock.monotonic_ms());
        let (found, resolved) = watch::channel(seeds.addresses().clone());
        let mut contacts = Contacts::new(facts.peer);
        for address in parts.known {
            contacts.remember(address);
        }
        let shared = Arc::new(Shared {
            facts: Mutex::new(facts),
            changed: Notify::new(),
            stop: watch::Sender::new(Stop::No),
            view: watch::Sender::new(Arc::new(view)),
            vanished: Mutex::default(),
        });
        let reporter = Arc::new(Reporter::new(parts.metrics, clock.clone()));
        let gossip = Gossip {
            shared: shared.clone(),
            transport: SealedTransport {
                network: parts.network.clone(),
                sealer: sealer.clone(),
                retired: Arc::default(),
                reporter: reporter.clone(),
            },
            clock,
            listen: parts.listen,
            interval: parts.interval,
            incarnation: parts.incarnation,
            seeds: resolved,
            contacts,
            view_builder,
            readings: Readings::default(),
        };
        let address = parts.listen;
        let opened = gossip.open().await;
        let handle = opened.map_err(|error| MembershipError::Open { address, error })?;
        let tasks = Tasks {
            gossip: Mutex::new(Some(tokio::spawn(gossip.run(handle)))),
            resolver: tokio::spawn(seeds.keep_resolved(parts.network, found)),
        };
        Ok(Self {
            shared,
            sealer,
            reporter,
            tasks: Arc::new(tasks),
        })
    }

    /// From now on gossip is sealed with the first of these keys, and opened with any.
    pub fn change_keys(&self, keys: &[[u8; 32]]) -> Result<(), KeysError> {
        self.sealer.change_keys(keys)
    }

    /// The current view of the cluster, which is updated when it changes.
    pub fn view(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.shared.view.subscribe()
    }

    /// The addresses whose gossip was just refused, each with the reason in words. Anybody can send such datagrams, so
    /// they may explain a finding, but must not raise one.
    pub(crate) fn refusals(&self) -> BTreeMap<SocketAddr, &'static str> {
        self.reporter.refusals()
    }

    /// The node and incarnation of each process that has recently gone silent without announcing its stop.
    pub(crate) fn vanished(&self) -> BTreeSet<(NodeId, u64)> {
        self.shared.vanished.lock().clone()
    }

    /// Changes the facts that this node sends. This is cheap: all changes before the next round are sent together. Id,
    /// peer address, zone and version cannot be changed, and the cluster only by [`Membership::adopt`].
    pub fn publish(&self, change: impl FnOnce(&mut Facts)) {
        let mut facts = self.shared.facts.lock();
        let mut changed = facts.clone();
        change(&mut changed);
        changed.sort_led();
        *facts = Facts {
            node: facts.node,
            peer: facts.peer,
            zone: std::mem::take(&mut facts.zone),
            version: std::mem::take(&mut facts.version),
            commands: facts.commands,
            cluster: facts.cluster,
            groups: facts.groups,
            ..changed
        };
        drop(facts);
        self.shared.changed.notify_one();
    }

    /// Makes a joining node a member of `cluster`. From now on it ignores the gossip of other clusters.
    pub fn adopt(&self, cluster: u128, groups: GroupCount) -> Result<(), MembershipError> {
        let mut facts = self.shared.facts.lock();
        let adopted = Facts {
            cluster: Some(cluster),
            groups: Some(groups),
            ..facts.clone()
        };
        adopted.check()?;
        if let Some(own) = facts.cluster.filter(|own| *own != cluster) {
            return Err(MembershipError::AlreadyMember { own, other: cluster });
        }
        *facts = adopted;
        self.sealer.adopt(cluster);
        drop(facts);
        self.shared.changed.notify_one();
        Ok(())
    }

    /// Informs the others that this node stops, so that they need not detect it by its silence. Then ends.
    pub async fn leave(self) {
        self.end(Stop::Politely).await;
    }

    /// Ends without informing the others. To them it looks like a crash.
    pub async fn shutdown(self) {
        self.end(Stop::Silently).await;
    }

    async fn end(&self, stop: Stop) {
        self.shared.stop.send_replace(stop);
        let gossip = self.tasks.gossip.lock().take();
        if let Some(gossip) = gossip {
            // An error means that the task was aborted or has panicked. In both cases it has ended.
            let _ = gossip.await;
        }
    }
}
