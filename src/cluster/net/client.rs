//! The interface for calls to other nodes. Owns one link for each peer that was called (`link.rs`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::net::calls::Calls;
use crate::net::dialing::{LinkParts, PeerParts};
use crate::net::link::Link;
use crate::net::peer_log::PeerLog;
use crate::net::{CallError, Lane, Offset, Service};
use xcron_types::id::{NodeHex, NodeId};

/// Calls other nodes. A cheap handle: the connections are closed when the last one is dropped.
#[derive(Clone)]
pub struct Peers(Arc<Shared>);

struct Shared {
    link_parts: Arc<LinkParts>,
    links: Mutex<BTreeMap<NodeId, Arc<Link>>>,
}

impl Peers {
    /// Creates the handle without any connection.
    pub fn new(parts: PeerParts) -> Self {
        let link_parts = LinkParts {
            parts,
            log: PeerLog::default(),
            runtime: tokio::runtime::Handle::current(),
        };
        Self(Arc::new(Shared {
            link_parts: Arc::new(link_parts),
            links: Mutex::default(),
        }))
    }

    /// Sends a request to `to`, and waits at most `deadline` for the answer. Connects if there is no connection. After
    /// a failed attempt to connect there is a short pause, in which calls fail immediately. A request or an
    /// answer that is sent in parts may take longer, while parts keep moving. Dropping the future cancels the call.
    pub async fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, CallError> {
        let calls = self.calls(to)?;
        calls
            .call(service, request, self.0.link_parts.parts.local.now(), deadline)
            .await
    }

    /// Sends a notice of at most `PEER_MESSAGE_BYTES_MAX` bytes. It is lost if `to` cannot be reached now.
    pub fn tell(&self, to: NodeId, lane: Lane, notice: Bytes) {
        if let Ok(calls) = self.calls(to) {
            calls.tell(lane, notice);
        }
    }

    /// Connects to `to` and measures the offset of its clock, without a request.
    pub async fn ping(&self, to: NodeId, deadline: Duration) -> Result<(), CallError> {
        let calls = self.calls(to)?;
        calls.ping(self.0.link_parts.parts.local.now(), deadline).await
    }

    /// The peers' clock offsets, from recent measurements that are not older than the monotonic time `since`.
    pub(crate) fn offsets_since(&self, since: Duration) -> BTreeMap<NodeId, Offset> {
        let now = self.0.link_parts.parts.local.clock.monotonic();
        let links = self.0.links.lock();
        let offsets = links.iter().map(|(node, link)| (*node, link.offset(since, now)));
        offsets
            .filter_map(|(node, offset)| offset.map(|offset| (node, offset)))
            .collect()
    }

    fn calls(&self, to: NodeId) -> Result<Arc<Calls>, CallError> {
        let Some(address) = self.0.link_parts.parts.addresses.address(to) else {
            return Err(CallError::NotSent(format!("no known address for node {}", NodeHex(to))));
        };
        let link = self.link(to);
        link.calls(&self.0.link_parts, address)
    }

    fn link(&self, to: NodeId) -> Arc<Link> {
        let mut links = self.0.links.lock();
        if let Some(link) = links.get(&to) {
            return link.clone();
        }
        // Node ids are never used again. Without this, the links of all former nodes would be kept.
        links.retain(|node, link| link.is_connected() || self.0.link_parts.parts.addresses.address(*node).is_some());
        links.entry(to).or_insert_with(|| Arc::new(Link::new(to))).clone()
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        for link in self.links.get_mut().values() {
            link.close();
        }
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers")
            .field("node", &self.0.link_parts.parts.local.node)
            .finish_non_exhaustive()
    }
}
