//! Everything outside a node, in one value. `serve` passes the clock, disk and network of this machine (`open.rs`); a simulation
//! passes its own.

use std::sync::{Arc, OnceLock};

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::Audit;
use crate::node::known_peers::Memory;
use crate::node::metrics::AllMetrics;
use xcron_cluster::admin::foreign::ForeignTraffic;
use xcron_cluster::gossip::{ClusterView, Membership};
use xcron_cluster::net::{Dial, Greeter};
use xcron_cluster::raft::LogSteps;
use xcron_outbound::channels::Messenger;
use xcron_outbound::deliver::{Deliver, HttpDeliver};
use xcron_runtime::blocking::Blocking;
use xcron_runtime::busy_threads::BusyThreads;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::disk::Disk;
use xcron_runtime::entropy::{Entropy, SystemEntropy};
use xcron_runtime::secret::ClusterSecret;
use xcron_runtime::trusted_clock::TrustedTime;
use xcron_storage::header_keys::HeaderKeys;
use xcron_storage::identity::{Identity, IdentityStore};
use xcron_storage::store::{Kv, Spools};
use xcron_storage::wal;

/// What a node has before it knows its identity.
#[derive(Clone)]
pub struct Basics {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub metrics: Arc<AllMetrics>,
    /// The cluster's secret, as soon as the node has read it: the API accepts the operator's token from then on.
    pub secret: Arc<OnceLock<ClusterSecret>>,
    /// Who has changed something. It has a file as soon as the data directory is open.
    pub audit: Audit,
    /// Answers the clients; `None`: the runtime of the node does.
    pub api_runtime: Option<tokio::runtime::Handle>,
    /// The load of `api_runtime`.
    pub api_threads: Arc<BusyThreads>,
}

impl Basics {
    pub fn of_this_machine() -> Self {
        Self {
            clock: Arc::new(SystemClock::default()),
            entropy: Arc::new(SystemEntropy::default()),
            metrics: Arc::default(),
            secret: Arc::default(),
            audit: Audit::default(),
            api_runtime: None,
            api_threads: Arc::default(),
        }
    }
}

/// Everything outside the node. `P` accepts connections from peers.
pub struct World<P> {
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub metrics: Arc<AllMetrics>,
    /// The audit log, which other nodes may search.
    pub audit: Audit,
    /// Sends the callbacks.
    pub deliver: Arc<dyn Deliver>,
    /// Sends the messages of alert rules.
    pub messenger: Arc<dyn Messenger>,
    /// Calls `watchdog_url`; `None` in a world without HTTP.
    pub watchdog: Option<HttpDeliver>,
    pub identity: Identity,
    pub log: LogWorld,
    /// The store of the groups' state.
    pub kv: Arc<dyn Kv>,
    /// Encrypt the secret headers of tasks, and the secrets of channels.
    pub header_keys: HeaderKeys,
    /// Storage for received snapshots.
    pub spools: Arc<dyn Spools>,
    /// Runs work that blocks for long.
    pub blocking: Arc<dyn Blocking>,
    /// Applies log entries to the store.
    pub applying: Arc<dyn Blocking>,
    /// The free space for log and state.
    pub disk: Arc<dyn Disk>,
    /// The nodes as gossip shows them. A single node sees only itself.
    pub view: watch::Receiver<Arc<ClusterView>>,
    /// Connections to other nodes; `None` for a single node.
    pub peers: Option<PeerWorld<P>>,
    /// Stores the highest trusted wall time.
    pub trusted_time: Arc<dyn TrustedTime>,
    /// Stores the identity: the data directory, which is locked while the node runs.
    pub identity_store: Arc<dyn IdentityStore>,
    /// Loops that belong to the world. They end with the node.
    pub loops: JoinSet<()>,
}

/// The log's files and settings.
#[derive(Clone, Debug)]
pub struct LogWorld {
    pub files: Arc<dyn wal::Files>,
    /// Size of new segments, in bytes; see [`wal::Options`].
    pub segment_bytes: u64,
    /// How many entries of a group's log are snapshotted and sent at once.
    pub steps: LogSteps,
    /// Runs the writer of the log.
    pub runner: Arc<dyn wal::RunWriter>,
}

/// The connections to other nodes.
pub struct PeerWorld<P> {
    pub membership: Membership,
    /// The secret that all nodes of the cluster share.
    pub secret: ClusterSecret,
    pub dialer: Arc<dyn Dial>,
    /// Remembers the progress of the other nodes.
    pub memory: Memory,
    /// Answers at the peer port until the node serves.
    pub listener: Greeter<P>,
    /// Set if the settings let this node found a cluster by itself.
    pub foreign: Option<ForeignTraffic>,
}
