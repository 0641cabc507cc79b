//! Connections between nodes: a node calls another one and gets an answer, or an error that says whether the call may
//! have been executed.
//!
//! - `client.rs` is the interface for calls. `link.rs` keeps the connection to one peer, `calls.rs` the calls on it.
//! - `server.rs` answers calls. `connection_limits.rs` limits the connections, `requests.rs` the requests on one.
//! - `greeter.rs` answers the handshake of other nodes before this node serves, and asks them for their identity.
//! - `wire.rs` carries frames (`frame.rs`) over an encrypted session (`session.rs`), which starts with a `hello.rs`,
//!   over a stream (`transport.rs`).
//! - `parts.rs` divides what is too large for one frame.
//! - `offset.rs` estimates the offsets of the peers' clocks.
//!
//! The requests are opaque bytes: this module does not know Raft, tasks or the members of the cluster. Only this module
//! has sockets of peers, and only it uses `snow`. See doc/design/membership.md#peer-connections.
//!
//! The first handshake message can be replayed, so a peer is trusted only after the third.
//!
//! Each direction has its own connection, so two nodes that connect to each other concurrently need no tie-break.
//!
//! Cost: Encryption takes about 1 ns per byte. A large frame delays later ones.
//!
//! Rejected:
//!
//! - Signed node keys: they need an authority, and a place for its key.
//! - HTTP/2, yamux: they hide whether a failed call reached the socket, and we need no streams.
//! - Writing each frame immediately: a fifth of the throughput of coalesced writes.

use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_types::id::{NodeId, NodeKey};

mod calls;
mod client;
mod connection_limits;
mod dialing;
pub mod frame;
mod greeter;
mod hello;
mod link;
#[cfg(any(test, feature = "testing"))]
pub mod memory;
mod metrics;
mod offset;
mod parts;
mod peer_log;
mod remember;
mod requests;
mod server;
mod session;
mod transport;
mod wire;

pub use client::Peers;
pub use connection_limits::ConnectionsMax;
pub use dialing::PeerParts;
pub use greeter::{Greeter, Greeting, Peer};
pub use hello::HelloRefusal;
pub use metrics::Metrics;
pub use offset::Offset;
pub use remember::{LogMark, PeerProgressStore};
pub use server::serve;
pub use transport::{Dial, ListenPeers, PeerStream, TcpDial};

/// The part of a node that handles a request. Append-only.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Service {
    /// Replication of groups.
    Raft = 1,
    /// Requests of clients, forwarded to a group's leader.
    Router = 2,
    /// Everything about nodes, as opposed to tasks.
    Cluster = 3,
}

impl Service {
    /// The service with this number. `None` if only a newer release knows it.
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Raft, Self::Router, Self::Cluster]
            .into_iter()
            .find(|service| *service as u8 == byte)
    }
}

/// The queue of a notice: a message of Raft that gets no answer and may be lost. The notices of one lane stay in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Before everything else.
    Urgent,
    Bulk,
}

/// Why a call got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The peer has not executed it.
    #[error("not sent: {0}")]
    NotSent(String),
    /// The peer may have executed it.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// Knows the current addresses of nodes.
pub trait AddressBook: Debug + Send + Sync + 'static {
    /// The peer address of `node`, if it is known.
    fn address(&self, node: NodeId) -> Option<SocketAddr>;
}

/// Answers the peers' requests.
pub trait Handle: Send + Sync + 'static {
    /// Answers one request. The future is dropped when the deadline has passed or the connection has ended.
    fn handle(&self, from: NodeId, service: Service, request: Bytes) -> BoxFuture<'_, Bytes>;

    /// Takes one notice. The connection waits for this, so it must be quick.
    fn hear(&self, _from: NodeId, _notice: &[u8]) {}
}

/// This node: its identity for peers, and the parts that connections need.
#[derive(Clone, Debug)]
pub struct Local {
    pub node: NodeId,
    /// Proves that this is the node with this id.
    pub key: NodeKey,
    pub cluster: u128,
    /// The secret that all nodes of the cluster share.
    pub secret: ClusterSecret,
    /// For offsets and backoff.
    pub clock: Arc<dyn Clock>,
    /// For handshakes and jitter.
    pub entropy: Arc<dyn Entropy>,
    pub metrics: Arc<Metrics>,
    /// Remembers the progress of this node and of the others.
    pub memory: Arc<dyn PeerProgressStore>,
}

impl Local {
    /// The hello of this node for the node `to`.
    fn hello(&self, to: NodeId) -> hello::Hello {
        hello::Hello {
            version_min: hello::VERSION_MIN,
            version_max: hello::VERSION_MAX,
            cluster: self.cluster,
            node: self.node,
            to,
            phase: hello::PHASE_SERVES,
            progress: self.memory.own(),
            seen: self.memory.seen(to),
        }
    }

    fn credentials(&self) -> session::Credentials {
        session::Credentials {
            own: self.key,
            cluster: self.secret.peer_keys(),
            random: self.entropy.clone(),
            memory: self.memory.clone(),
        }
    }

    /// Stores the progress and the key of a peer that has passed all checks.
    async fn met(&self, peer: session::Known) -> Result<LogMark, HelloRefusal> {
        let met = self.memory.met(peer.hello.node, peer.hello.progress, peer.key).await;
        met.map_err(HelloRefusal::NotKept)
    }

    /// Counts a refusal. If it means that this node runs on an older copy of its data, the node is stopped.
    fn refused(&self, refusal: &HelloRefusal) {
        self.metrics.refusals.inc(refusal.name());
        if *refusal == HelloRefusal::Superseded(self.node) {
            self.memory.superseded();
        }
    }

    /// The time and log position for each frame that is sent now.
    fn stamp(&self) -> frame::Stamp {
        frame::Stamp {
            wall_ms: self.clock.wall_ms(),
            log: self.memory.own().log,
        }
    }

    fn now(&self) -> offset::Moment {
        offset::Moment {
            wall_ms: self.clock.wall_ms(),
            monotonic: self.clock.monotonic(),
        }
    }
}

#[cfg(test)]
mod tests;
