//! What is needed to call other nodes: this node's identity, the addresses of the others, and a way to connect.

use std::sync::Arc;

use crate::net::peer_log::PeerLog;
use crate::net::{AddressBook, Dial, Local};

/// The parts that [`super::Peers`] needs.
#[derive(Clone, Debug)]
pub struct PeerParts {
    /// This node.
    pub local: Arc<Local>,
    /// Knows the addresses of the other nodes.
    pub addresses: Arc<dyn AddressBook>,
    /// Makes connections.
    pub dialer: Arc<dyn Dial>,
}

/// Shared by all links.
#[derive(Debug)]
pub(super) struct LinkParts {
    pub parts: PeerParts,
    pub log: PeerLog,
    /// Runs the connections. A client's request may open one, but heartbeats must not wait among requests.
    pub runtime: tokio::runtime::Handle,
}
