//! The interface to the network: TCP, or the replacement of a simulation or a test. Owns no protocol.
//!
//! `link.rs` connects, `server.rs` accepts.

use std::fmt::Debug;
use std::future::Future;
use std::io;
use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// Maximum size of the system's send buffer for a connection to a peer. A heartbeat cannot overtake the data in this
/// buffer. By default it grows to megabytes, which take seconds on a slow network.
const SEND_BUFFER_BYTES: u32 = 256 << 10;

/// A connection that can be read and written.
pub trait PeerStream: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> PeerStream for T {}

/// Makes outgoing connections.
pub trait Dial: Debug + Send + Sync + 'static {
    /// Connects to `address`. Dropping the future cancels the attempt.
    fn dial(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn PeerStream>>>;
}

/// Accepts incoming connections.
pub trait ListenPeers: Send + 'static {
    /// The type of a connection.
    type Io: PeerStream;

    /// The next connection, and the address of its peer. The future may be dropped before it completes, and this must
    /// not lose a connection.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Io, SocketAddr)>> + Send;
}

/// Connects over TCP.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpDial;

impl Dial for TcpDial {
    fn dial(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn PeerStream>>> {
        Box::pin(async move {
            let socket = if address.is_ipv4() {
                TcpSocket::new_v4()?
            } else {
                TcpSocket::new_v6()?
            };
            socket.set_send_buffer_size(SEND_BUFFER_BYTES)?;
            let stream = socket.connect(address).await?;
            // Messages are already combined before they are written, so Nagle's algorithm would only delay them.
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn PeerStream>)
        })
    }
}

impl ListenPeers for TcpListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = Self::accept(self).await?;
        // If this fails, the peer has already closed the connection. The first read will report it.
        drop(stream.set_nodelay(true));
        Ok((stream, peer))
    }
}
