//! The errors with which a node does not start, does not join a cluster, or stops itself.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use crate::node::certificate::BadCertificate;
use crate::node::outdated_peers::OutdatedPeer;
use xcron_cluster::format1::MigrationError;
use xcron_cluster::gossip::{DuplicateNode, MembershipError};
use xcron_cluster::raft;
use xcron_outbound::deliver::DeliverBuildError;
use xcron_runtime::disk::DISK_BYTES_MIN;
use xcron_runtime::secret::SecretError;
use xcron_storage::identity::IdentityError;
use xcron_storage::store::KvError;
use xcron_storage::wal;
use xcron_types::id::NodeId;

#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Migration(#[from] MigrationError),
    /// The node cannot join its cluster.
    #[error(transparent)]
    Enter(#[from] BootstrapError),
    /// The disk is too small for a node.
    #[error(
        "the disk of data directory {} has {} MiB, but a node needs at least {} MiB for its log, its state and a \
         reserve that lets it always start and delete tasks. Choose another with --data",
        data.display(), total_bytes >> 20, DISK_BYTES_MIN >> 20
    )]
    SmallDisk {
        data: PathBuf,
        /// Size of the file system.
        total_bytes: u64,
    },
    #[error("cannot listen for peers on {address}: {error}; choose another address with --peer-listen")]
    PeerListen { address: SocketAddr, error: io::Error },
    #[error(transparent)]
    Certificate(#[from] BadCertificate),
    #[error(transparent)]
    Log(#[from] wal::OpenError),
    #[error(transparent)]
    State(#[from] KvError),
    #[error(transparent)]
    Groups(#[from] raft::StartError),
    #[error(transparent)]
    Deliver(#[from] DeliverBuildError),
    #[error("cannot write the audit log in the data directory: {0}")]
    Audit(io::Error),
    #[error("cannot start a disk I/O thread: {0}")]
    Thread(io::Error),
    /// A fault while the node was running. Everything that was acknowledged before is on disk, and nothing was acknowledged after
    /// it.
    #[error(
        "the node shut down after a fatal error: {0}. All acknowledged writes are on disk; fix the cause and restart \
         it"
    )]
    Fault(String),
}

/// Why a node is not in a cluster.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The identity cannot be read or stored.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error("cluster secret {}: {what}: {error}", path.display())]
    SecretFile {
        path: PathBuf,
        what: &'static str,
        error: io::Error,
    },
    /// The file contains no valid secret.
    #[error("cluster secret {}: {error}", path.display())]
    Secret { path: PathBuf, error: SecretError },
    /// The file of `header_key_file` cannot be used.
    #[error("header_key_file {}: {what}", path.display())]
    HeaderKeys { path: PathBuf, what: String },
    /// A node needs the cluster's secret to join.
    #[error(
        "joining a cluster requires its secret: copy the file {} from the first node's data directory (or that node's \
         --secret-file) and start with --secret-file FILE", path.display()
    )]
    NoSecret {
        /// The path where it was expected.
        path: PathBuf,
    },
    /// A running node has a release with which this one cannot share a cluster.
    #[error(
        "{0}. Start this node with its former program first, so that only one node is down at a time. Or stop all \
         nodes, and upgrade them together"
    )]
    OutdatedPeer(OutdatedPeer),
    /// The data directory is a copy, and the original node is running.
    #[error(
        "node {node:016x} is already running at {peer}: this data directory is a copy of that node's. To add a new \
         node, start with an empty --data"
    )]
    DuplicateNode { node: NodeId, peer: SocketAddr },
    /// The nodes of `--join` are in different clusters.
    #[error("the --join addresses belong to {0} different clusters: use the addresses of one cluster")]
    TwoClusters(usize),
}

impl BootstrapError {
    /// The error for a node whose id is alive elsewhere.
    pub(super) fn duplicate(node: NodeId, duplicate: &DuplicateNode) -> Self {
        Self::DuplicateNode {
            node,
            peer: duplicate.peer,
        }
    }
}

// Not `#[from]`, which would print the cause a second time, as the error's source.
impl From<OutdatedPeer> for BootstrapError {
    fn from(peer: OutdatedPeer) -> Self {
        Self::OutdatedPeer(peer)
    }
}
