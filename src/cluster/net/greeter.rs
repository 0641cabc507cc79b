//! The peer port of a node that does not serve yet: answers handshakes, and asks other nodes for their identity.
//!
//! A node that waits for its cluster or is still reading its disk accepts no requests, but it answers handshakes.
//! `xcron cluster init` asks every known address whether there is already a cluster, and must find one that was founded
//! a moment ago. Started by `node/bootstrap.rs`. Ended by `node.rs` when the server takes over the port.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{sleep, timeout};

use crate::net::connection_limits::{Admission, ConnectionLimits, ConnectionsMax};
use crate::net::hello::{
    HANDSHAKE, Hello, HelloRefusal, NO_CLUSTER, PHASE_FOUNDS, PHASE_STARTS, VERSION_MAX, VERSION_MIN,
};
use crate::net::session::{Credentials, Known, answer_hello, ask};
use crate::net::{Dial, ListenPeers, PeerProgressStore, PeerStream};
use xcron_runtime::entropy::Entropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::{NodeId, NodeKey, Progress};

/// Timeout for asking one address, including the connection.
const ASK: Duration = Duration::from_secs(2);
/// Number of file descriptors for connections before the node serves. Each connection only lasts for a handshake.
const CONNECTIONS_MAX: u32 = 64;
/// Pause after an accept that failed.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The data that a node sends about itself before it serves.
#[derive(Clone, Debug)]
pub struct Greeting {
    node: NodeId,
    key: NodeKey,
    secret: ClusterSecret,
    entropy: Arc<dyn Entropy>,
    memory: Arc<dyn PeerProgressStore>,
    state: Arc<Mutex<State>>,
}

#[derive(Clone, Copy, Debug)]
struct State {
    cluster: u128,
    is_founding: bool,
    /// The last member of a cluster that has called this node: the cluster, and the address of the caller.
    called: Option<(u128, SocketAddr)>,
    /// The last caller with another secret.
    stranger: Option<SocketAddr>,
}

/// The answer of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    /// Its cluster, if it has one.
    pub cluster: Option<u128>,
    /// Whether it was told to found a cluster, and is still checking whether it may.
    pub is_founding: bool,
    /// The last progress of this node that it knows.
    pub seen: Progress,
}

impl Greeting {
    /// The greeting of `node`, which has this key. `cluster` is `None` if the node has none yet.
    pub fn new(
        (node, key): (NodeId, NodeKey),
        cluster: Option<u128>,
        secret: ClusterSecret,
        entropy: Arc<dyn Entropy>,
        memory: Arc<dyn PeerProgressStore>,
    ) -> Self {
        let cluster = cluster.unwrap_or(NO_CLUSTER);
        let state = State {
            cluster,
            is_founding: false,
            called: None,
            stranger: None,
        };
        Self {
            node,
            key,
            secret,
            entropy,
            memory,
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Sets whether this node is checking if it may found a cluster.
    pub fn set_founding(&self, is_founding: bool) {
        self.state.lock().is_founding = is_founding;
    }

    /// Sets the cluster of this node.
    pub fn set_cluster(&self, cluster: u128) {
        self.state.lock().cluster = cluster;
    }

    /// The cluster of this node.
    pub fn cluster(&self) -> Option<u128> {
        let cluster = self.state.lock().cluster;
        (cluster != NO_CLUSTER).then_some(cluster)
    }

    /// The cluster and the address of a member that has called this node. The member seems to know this node.
    pub fn called(&self) -> Option<(u128, SocketAddr)> {
        self.state.lock().called
    }

    /// The address of a node with another secret that has called this one.
    pub fn stranger(&self) -> Option<SocketAddr> {
        self.state.lock().stranger
    }

    /// Asks the node at `address` for its identity.
    pub async fn ask(&self, dialer: &dyn Dial, address: SocketAddr) -> Result<Peer, HelloRefusal> {
        let asked = timeout(ASK, async {
            let dialed = dialer.dial(address).await;
            let mut stream = dialed.map_err(|error| HelloRefusal::Unreachable(error.to_string()))?;
            ask(&mut stream, &self.hello(0), &self.credentials()).await
        });
        let hello = asked.await.unwrap_or(Err(HelloRefusal::Deadline))?.hello;
        Ok(Peer {
            node: hello.node,
            cluster: (hello.cluster != NO_CLUSTER).then_some(hello.cluster),
            is_founding: hello.phase == PHASE_FOUNDS,
            seen: hello.seen,
        })
    }

    fn credentials(&self) -> Credentials {
        Credentials {
            own: self.key,
            cluster: self.secret.peer_keys(),
            random: self.entropy.clone(),
            memory: self.memory.clone(),
        }
    }

    /// The hello of this node. `to` is 0 if the id of the receiver is not known.
    fn hello(&self, to: NodeId) -> Hello {
        let State {
            cluster, is_founding, ..
        } = *self.state.lock();
        Hello {
            version_min: VERSION_MIN,
            version_max: VERSION_MAX,
            cluster,
            node: self.node,
            to,
            phase: if is_founding { PHASE_FOUNDS } else { PHASE_STARTS },
            progress: self.memory.own(),
            seen: self.memory.seen(to),
        }
    }

    /// Answers one handshake.
    async fn answer(self, mut stream: impl PeerStream, from: SocketAddr, admission: Admission) {
        let credentials = self.credentials();
        let answered = answer_hello(&mut stream, &credentials, |node| self.hello(node));
        let caller = tokio::select! {
            biased;
            () = admission.must_close() => return,
            answered = timeout(HANDSHAKE, answered) => answered,
        };
        if matches!(caller, Ok(Err(HelloRefusal::Secret))) {
            self.state.lock().stranger = Some(from);
        }
        // The connection ends here, because this node does not serve requests yet.
        let Ok(Ok(Known { hello: caller, .. })) = caller else {
            return;
        };
        let cluster = self.state.lock().cluster;
        if caller.cluster == cluster && caller.to == self.node && self.memory.own().is_behind(caller.seen) {
            self.memory.superseded();
        }
        if caller.cluster != NO_CLUSTER {
            self.state.lock().called = Some((caller.cluster, from));
        }
    }
}

/// Answers on the peer port until the node serves.
#[derive(Debug)]
pub struct Greeter<L> {
    end: oneshot::Sender<()>,
    task: JoinHandle<L>,
}

impl<L: ListenPeers> Greeter<L> {
    /// Starts to answer.
    pub fn start(listener: L, greeting: Greeting) -> Self {
        let (end, ended) = oneshot::channel();
        Self {
            end,
            task: tokio::spawn(greet(listener, greeting, ended)),
        }
    }

    /// Stops, and returns the listener for the server. `None` if the runtime is stopping.
    pub async fn end(self) -> Option<L> {
        drop(self.end);
        self.task.await.ok()
    }
}

async fn greet<L: ListenPeers>(mut listener: L, greeting: Greeting, ended: oneshot::Receiver<()>) -> L {
    let limits = ConnectionLimits::new(ConnectionsMax::of_files(CONNECTIONS_MAX));
    let mut answers = JoinSet::new();
    let mut ended = pin!(ended);
    loop {
        let accepted = tokio::select! {
            biased;
            _ = &mut ended => break,
            Some(_) = answers.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                answers.spawn(greeting.clone().answer(stream, from, limits.admit()));
            }
            // The server will log this error if it persists.
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
    answers.shutdown().await;
    listener
}
