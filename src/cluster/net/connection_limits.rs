//! Limits the number of incoming connections: unauthenticated ones, and those of peers.
//!
//! At the limit, the oldest unauthenticated connection is closed. A peer authenticates in milliseconds, so thousands of
//! connections that only stay open cannot keep it out. A new connection of a peer replaces its earlier one.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::net::hello::HelloRefusal;
use xcron_types::id::NodeId;

/// Maximum number of unauthenticated connections, if there are enough file descriptors.
pub(super) const UNAUTHENTICATED_MAX: usize = 256;
/// Maximum number of connected peers, if there are enough file descriptors.
const PEERS_MAX: usize = 1_024;

/// The limits of incoming connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionsMax {
    unauthenticated_max: usize,
    peers_max: usize,
}

impl ConnectionsMax {
    /// The limits for a node that has `files` file descriptors for connections with other nodes. A quarter of them is
    /// for unauthenticated connections. The rest is divided equally between incoming and outgoing connections of peers.
    pub fn of_files(files: u32) -> Self {
        let files = files as usize;
        let unauthenticated_max = (files / 4).clamp(1, UNAUTHENTICATED_MAX);
        Self {
            unauthenticated_max,
            peers_max: (files.saturating_sub(unauthenticated_max) / 2).clamp(1, PEERS_MAX),
        }
    }
}

#[derive(Debug)]
pub(super) struct ConnectionLimits {
    inner: Arc<Mutex<Inner>>,
    limits: ConnectionsMax,
}

#[derive(Debug, Default)]
struct Inner {
    last: u64,
    unauthenticated: BTreeMap<u64, Arc<Notify>>,
    peers: BTreeMap<NodeId, (u64, Arc<Notify>)>,
}

impl ConnectionLimits {
    pub(super) fn new(limits: ConnectionsMax) -> Self {
        Self {
            inner: Arc::default(),
            limits,
        }
    }

    /// Registers a new connection, which is not authenticated yet.
    pub(super) fn admit(&self) -> Admission {
        let must_close = Arc::new(Notify::new());
        let mut inner = self.inner.lock();
        inner.last += 1;
        let number = inner.last;
        inner.unauthenticated.insert(number, must_close.clone());
        if inner.unauthenticated.len() > self.limits.unauthenticated_max
            && let Some((_, oldest)) = inner.unauthenticated.pop_first()
        {
            oldest.notify_one();
        }
        Admission {
            inner: self.inner.clone(),
            peers_max: self.limits.peers_max,
            number,
            peer: None,
            must_close,
        }
    }
}

/// The registration of a connection. It ends when this is dropped.
#[derive(Debug)]
pub(super) struct Admission {
    inner: Arc<Mutex<Inner>>,
    peers_max: usize,
    number: u64,
    peer: Option<NodeId>,
    must_close: Arc<Notify>,
}

impl Admission {
    /// Completes when the connection must be closed.
    pub(super) fn must_close(&self) -> impl Future<Output = ()> + use<> {
        let must_close = self.must_close.clone();
        async move { must_close.notified().await }
    }

    /// Called when the connection has proved that it belongs to `node`.
    pub(super) fn prove(&mut self, node: NodeId) -> Result<(), HelloRefusal> {
        let mut inner = self.inner.lock();
        if inner.unauthenticated.remove(&self.number).is_none() {
            return Err(HelloRefusal::Crowded);
        }
        if inner.peers.len() >= self.peers_max && !inner.peers.contains_key(&node) {
            return Err(HelloRefusal::Crowded);
        }
        self.peer = Some(node);
        let before = inner.peers.insert(node, (self.number, self.must_close.clone()));
        if let Some((_, former)) = before {
            former.notify_one();
        }
        Ok(())
    }
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut inner = self.inner.lock();
        inner.unauthenticated.remove(&self.number);
        if let Some(node) = self.peer
            && inner.peers.get(&node).is_some_and(|(number, _)| *number == self.number)
        {
            inner.peers.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn limits() -> ConnectionLimits {
        ConnectionLimits::new(ConnectionsMax::of_files(u32::MAX))
    }

    fn must_close_now(admission: &Admission) -> bool {
        admission.must_close().now_or_never().is_some()
    }

    #[test]
    fn only_the_oldest_unauthenticated_connection_is_closed_at_the_limit() {
        let limits = limits();
        let mut peer = limits.admit();
        assert_eq!(peer.prove(7), Ok(()));
        let mut unauthenticated: Vec<Admission> = (0..UNAUTHENTICATED_MAX).map(|_| limits.admit()).collect();
        assert!(!unauthenticated.iter().any(must_close_now));
        let _more = limits.admit();
        assert!(must_close_now(&unauthenticated[0]));
        assert!(!must_close_now(&unauthenticated[1]) && !must_close_now(&peer));
        assert_eq!(unauthenticated[0].prove(8), Err(HelloRefusal::Crowded), "too late");
        assert_eq!(unauthenticated[1].prove(8), Ok(()));
    }

    #[test]
    fn a_new_connection_of_a_peer_replaces_its_earlier_one() {
        let limits = limits();
        let [mut former, mut latter] = [limits.admit(), limits.admit()];
        assert_eq!(former.prove(7), Ok(()));
        assert_eq!(latter.prove(7), Ok(()));
        assert!(must_close_now(&former));
        drop(former);
        assert!(!must_close_now(&latter));
        assert_eq!(
            limits.inner.lock().peers.len(),
            1,
            "the new connection stays registered"
        );
        drop(latter);
        assert!(limits.inner.lock().peers.is_empty() && limits.inner.lock().unauthenticated.is_empty());
    }

    #[test]
    fn few_files_mean_few_connections() {
        for (files, unauthenticated_max, peers_max) in
            [(32, 8, 12), (2_304, 256, 1_024), (u32::MAX, 256, 1_024), (0, 1, 1)]
        {
            let limits = ConnectionsMax {
                unauthenticated_max,
                peers_max,
            };
            assert_eq!(ConnectionsMax::of_files(files), limits);
        }
        let limits = ConnectionLimits::new(ConnectionsMax::of_files(32));
        let mut unauthenticated: Vec<Admission> = (0..9).map(|_| limits.admit()).collect();
        assert!(must_close_now(&unauthenticated[0]) && !must_close_now(&unauthenticated[1]));
        assert_eq!(unauthenticated[1].prove(1), Ok(()));
    }

    #[test]
    fn the_number_of_peers_is_bounded() {
        let limits = limits();
        let prove = |node| {
            let mut admission = limits.admit();
            admission.prove(node).map(|()| admission)
        };
        let peers: Vec<Admission> = (0..1_024).map(|node| prove(node).expect("room")).collect();
        assert_eq!(prove(5_000).expect_err("full"), HelloRefusal::Crowded);
        assert!(prove(5).is_ok(), "a peer that reconnects does not count twice");
        drop(peers);
        assert!(prove(5_000).is_ok());
    }
}
