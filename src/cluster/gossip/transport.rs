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
use parking_lot::Mutex;
use tokio::net::UdpSocket;
use tokio::time::sleep;
pub use xcron_runtime::names::Names;

use crate::gossip::observe::{Dropped, Reporter};
use crate::gossip::pieces::{Piece, Reassembly, UNSPLIT_BYTES_MAX, split};
use crate::gossip::retired::Retired;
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
    pub(super) retired: Arc<Mutex<Retired>>,
}

#[async_trait]
impl Transport for SealedTransport {
    async fn open(&self, address: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(SealedSocket {
            socket: self.network.bind(address).await?,
            sealer: self.sealer.clone(),
            reporter: self.reporter.clone(),
            retired: self.retired.clone(),
            reassembly: Reassembly::default(),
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
    retired: Arc<Mutex<Retired>>,
    reassembly: Reassembly,
    datagram: Vec<u8>,
    buffer: Vec<u8>,
    /// Number of errors since the last received datagram.
    errors: u32,
}

#[async_trait]
impl Socket for SealedSocket {
    /// Never returns an error: gossip repeats lost messages itself, and chitchat would log every error.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let message = message.serialize_to_vec();
        let message = self.retired.lock().remove_from(&message).unwrap_or(message);

        let needs_pieces = message.len() > UNSPLIT_BYTES_MAX;
        if needs_pieces && let Some(pieces) = split(&message) {
            for piece in pieces {
                self.send_sealed(to, &piece).await;
            }
        } else {
            self.send_sealed(to, &message).await;
        }
        Ok(())
    }

    /// Fails only if the socket is broken. After a bad datagram it waits for the next one.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            match self.socket.receive(&mut self.buffer).await {
                Ok((bytes, from)) => {
                    self.errors = 0;
                    match self.open(from, bytes) {
                        Ok(message) => {
                            self.reporter.passed("in", bytes);
                            if let Some(message) = message {
                                return Ok((from, message));
                            }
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

impl SealedSocket {
    async fn send_sealed(&mut self, to: SocketAddr, content: &[u8]) {
        self.sealer.seal(content, &mut self.datagram);
        if self.datagram.len() > DATAGRAM_BYTES_MAX {
            self.reporter.dropped(Dropped::Oversized, Some(to), None);
        } else if let Err(error) = self.socket.send(&self.datagram, to).await {
            self.reporter.dropped(Dropped::NotSent, Some(to), Some(&error));
        } else {
            self.reporter.passed("out", self.datagram.len());
        }
    }

    /// Decrypts and parses the datagram in the first `bytes` of the buffer. `None` if its message still lacks pieces.
    fn open(&mut self, from: SocketAddr, bytes: usize) -> Result<Option<ChitchatMessage>, Dropped> {
        let content = self.sealer.open(&mut self.buffer[..bytes])?;
        let whole = match Piece::parse(content) {
            Some(piece) => self.reassembly.add(from, &piece),
            None => Some(content.to_vec()),
        };
        let Some(whole) = whole else { return Ok(None) };
        let whole = self.retired.lock().add_to(&whole).unwrap_or(whole);
        let message = ChitchatMessage::deserialize(&mut whole.as_slice()).map_err(|_| Dropped::Malformed)?;
        Ok(Some(message))
    }
}
