//! A network in memory for tests. It implements the same traits as TCP. Owns the table of listeners.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use crate::net::{Dial, ListenPeers, PeerStream};

/// Size of the buffer in each direction of a connection, in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// The network. A cheap handle, which can also connect.
#[derive(Clone, Debug, Default)]
pub struct MemoryNet(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    listeners: BTreeMap<SocketAddr, mpsc::UnboundedSender<DuplexStream>>,
    swallowing: BTreeSet<SocketAddr>,
}

impl MemoryNet {
    /// Accepts the connections to `address` from now on.
    pub fn listen(&self, address: SocketAddr) -> MemoryListener {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().listeners.insert(address, sender);
        MemoryListener { receiver, address }
    }

    /// Makes connection attempts to `address` hang, as if the machine had no power.
    pub fn swallow(&self, address: SocketAddr) {
        self.0.lock().swallowing.insert(address);
    }

    /// Connects to `address`. Refused if there is no listener.
    pub fn connect(&self, address: SocketAddr) -> io::Result<DuplexStream> {
        let (near, far) = duplex(BUFFER_BYTES);
        let inner = self.0.lock();
        let listener = inner.listeners.get(&address);
        listener
            .and_then(|listener| listener.send(far).ok())
            .map(|()| near)
            .ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }
}

impl Dial for MemoryNet {
    fn dial(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            if self.0.lock().swallowing.contains(&address) {
                std::future::pending::<()>().await;
            }
            Ok(Box::new(self.connect(address)?) as Box<dyn PeerStream>)
        })
    }
}

/// Accepts connections on the network in memory.
#[derive(Debug)]
pub struct MemoryListener {
    receiver: mpsc::UnboundedReceiver<DuplexStream>,
    address: SocketAddr,
}

impl ListenPeers for MemoryListener {
    type Io = DuplexStream;

    /// Returns the listener's own address as the address of every client.
    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match self.receiver.recv().await {
            Some(stream) => Ok((stream, self.address)),
            None => std::future::pending().await,
        }
    }
}
