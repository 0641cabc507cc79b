//! Datagrams, and chitchat on top of them. Owns the interface to the network (real UDP or a simulation), and the socket
//! that seals chitchat's messages.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use chitchat::transport::{Socket, Transport};
use chitchat::{ChitchatMessage, Deserializable, Serializable};
use futures_util::future::BoxFuture;
use tokio::net::UdpSocket;
use tokio::time::sleep;
pub use xcron_runtime::names::Names;

use crate::gossip::observe::{Dropped, Reporter};
use crate::gossip::seal::{DATAGRAM_BYTES_MAX, Sealer};

/// One byte more than the limit, so that datagrams above it are detected.
const BUFFER_BYTES: usize = DATAGRAM_BYTES_MAX + 1;
/// After this many errors in a row, the socket counts as broken and a new one is opened.
const RECEIVE_ERRORS_MAX: u32 = 20;
/// Pause after an error, so that a broken socket does not use a whole CPU core.
const RECEIVE_ERROR_PAUSE: Duration = Duration::from_millis(50);

/// Opens datagram sockets and resolves names.
pub trait Network: Debug + Send + Sync + 'static {
    /// Opens a socket at `address`.
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>>;
    /// The addresses of `host:port`.
    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>>;
}

/// A datagram socket.
pub trait Datagrams: Debug + Send + Sync + 'static {
    /// Sends one datagram. Success does not mean that it arrives.
    fn send<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>>;
    /// Waits for one datagram. Bytes that do not fit into `buffer` are lost. Dropping the future loses no datagram.
    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>>;
}

/// Real UDP, with a resolver for names.
#[derive(Clone, Debug)]
pub struct UdpNetwork(pub Arc<dyn Names>);

impl Network for UdpNetwork {
    fn bind(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Datagrams>>> {
        Box::pin(async move {
            let socket = UdpSocket::bind(address).await?;
            Ok(Box::new(socket) as Box<dyn Datagrams>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        self.0.addresses(host)
    }
}

impl Datagrams for UdpSocket {
    fn send<'a>(&'a self, datagram: &'a [u8], to: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.send_to(datagram, to).await.map(|_| ()) })
    }

    fn receive<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(self.recv_from(buffer))
    }
}

/// Opens the sealed sockets for chitchat.
#[derive(Clone, Debug)]
pub(super) struct SealedTransport {
    pub(super) network: Arc<dyn Network>,
    pub(super) sealer: Arc<Sealer>,
    pub(super) reporter: Arc<Reporter>,
}

#[async_trait]
impl Transport for SealedTransport {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(SealedSocket {
            socket: self.network.bind(address).await?,
            sealer: self.sealer.clone(),
            reporter: self.reporter.clone(),
            message: Vec::new(),
            datagram: Vec::new(),
            buffer: vec![0; BUFFER_BYTES],
            errors: 0,
        }))
    }
}

struct SealedSocket {
    socket: Box<dyn Datagrams>,
    sealer: Arc<Sealer>,
    reporter: Arc<Reporter>,
    message: Vec<u8>,
    datagram: Vec<u8>,
    buffer: Vec<u8>,
    /// Number of errors since the last received datagram.
    errors: u32,
}

#[async_trait]
impl Socket for SealedSocket {
    /// Never returns an error: gossip repeats lost messages itself, and chitchat would log every error.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        self.message.clear();
        message.serialize(&mut self.message);
        self.sealer.seal(&self.message, &mut self.datagram);
        if self.datagram.len() > DATAGRAM_BYTES_MAX {
            self.reporter.dropped(Dropped::Oversized, Some(to), None);
            return Ok(());
        }
        if let Err(error) = self.socket.send(&self.datagram, to).await {
            self.reporter.dropped(Dropped::NotSent, Some(to), Some(&error));
        } else {
            self.reporter.passed("out", self.datagram.len());
        }
        Ok(())
    }

    /// Fails only if the socket is broken. After a bad datagram it waits for the next one.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            match self.socket.receive(&mut self.buffer).await {
                Ok((bytes, from)) => {
                    self.errors = 0;
                    match message(&self.sealer, &mut self.buffer[..bytes]) {
                        Ok(message) => {
                            self.reporter.passed("in", bytes);
                            return Ok((from, message));
                        }
                        Err(why) => {
                            self.reporter.dropped(why, Some(from), None);
                        }
                    }
                }
                Err(error) => {
                    self.reporter.dropped(Dropped::NotReceived, None, Some(&error));
                    self.errors += 1;
                    if self.errors >= RECEIVE_ERRORS_MAX {
                        return Err(error.into());
                    }
                    sleep(RECEIVE_ERROR_PAUSE).await;
                }
            }
        }
    }
}

/// Decrypts and parses the message in `datagram`.
fn message(sealer: &Sealer, datagram: &mut [u8]) -> Result<ChitchatMessage, Dropped> {
    let mut inside = sealer.open(datagram)?;
    ChitchatMessage::deserialize(&mut inside).map_err(|_| Dropped::Malformed)
}
