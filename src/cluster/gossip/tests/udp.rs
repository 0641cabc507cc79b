//! Tests with real UDP sockets and real time. They are short, because all other tests run in memory.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::hub::{CLUSTER, KEY, facts};
use crate::gossip::{
    DATAGRAM_BYTES_MAX, Datagrams, Facts, GOSSIP_INTERVAL, Membership, Names, Network, Parts, UdpNetwork,
};
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::SystemEntropy;

/// Resolves only one name.
#[derive(Debug)]
struct Localhost;

impl Names for Localhost {
    fn addresses<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let port = host.strip_prefix("localhost:").and_then(|port| port.parse().ok());
        let found = port.map(|port: u16| vec![SocketAddr::from(([127, 0, 0, 1], port))]);
        Box::pin(std::future::ready(found.ok_or(io::ErrorKind::NotFound.into())))
    }
}

/// Returns a socket that is already open, so that its port is known and cannot be taken.
#[derive(Debug)]
struct Opened(Mutex<Option<Box<dyn Datagrams>>>);

impl Network for Opened {
    fn bind(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        let socket = self.0.lock().take().ok_or(io::ErrorKind::AddrInUse.into());
        Box::pin(std::future::ready(socket))
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Localhost.addresses(host)
    }
}

async fn open() -> (Arc<Opened>, SocketAddr) {
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.expect("a free port");
    let address = socket.local_addr().expect("it is bound");
    (Arc::new(Opened(Mutex::new(Some(Box::new(socket))))), address)
}

#[tokio::test]
async fn datagrams_of_every_size_pass() {
    let any: SocketAddr = "127.0.0.1:0".parse().expect("an address");
    let (to, address) = open().await;
    let to = to.bind(any).await.expect("it is open");
    let from = UdpNetwork(Arc::new(Localhost)).bind(any).await.expect("a free port");
    let mut buffer = vec![0; DATAGRAM_BYTES_MAX + 1];
    for bytes in [0, 1, DATAGRAM_BYTES_MAX] {
        from.send(&vec![7; bytes], address).await.expect("it fits");
        let (received, _) = to.receive(&mut buffer).await.expect("it arrives");
        assert_eq!(received, bytes);
    }
    assert!(from.send(&vec![7; DATAGRAM_BYTES_MAX + 1], address).await.is_err());
}

#[tokio::test]
async fn two_members_find_each_other_over_udp() {
    let ((one, seed), (two, peer)) = (open().await, open().await);
    let start = |node: u16, network: Arc<Opened>, peer: SocketAddr| {
        let clock = Arc::new(SystemClock::default());
        Membership::start(Parts {
            facts: Facts {
                peer,
                ..facts(node, Some(CLUSTER))
            },
            listen: peer,
            known: Vec::new(),
            seeds: vec![format!("localhost:{}", seed.port())],
            keys: vec![KEY],
            incarnation: clock.wall_ms(),
            interval: GOSSIP_INTERVAL,
            clock,
            entropy: Arc::new(SystemEntropy::default()),
            network,
            metrics: Arc::default(),
        })
    };
    let first = start(1, one, seed).await.expect("it starts");
    let second = start(2, two, peer).await.expect("it starts");
    for member in [&first, &second] {
        let mut view = member.view();
        let both = view.wait_for(|view| view.live().count() == 2).await;
        assert_eq!(both.expect("it is running").members.len(), 2);
    }
    second.leave().await;
    first.shutdown().await;
}
