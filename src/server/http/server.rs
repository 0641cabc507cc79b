//! The connections of the API: accepts them, limits their number and duration, speaks HTTP/1.1 on them, and closes them.
//!
//! The routes are given to it. Connections come from a [`Listen`], so that a simulation can provide them.

use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use futures_util::stream::{FuturesUnordered, StreamExt};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tracing::{debug, warn};

use crate::http::context::Server;
use crate::http::guard::AcceptedHost;
use crate::http::tls;
use crate::{Access, Audit, Bodies, Certificate, Guard, Metrics};
use admission::{Admission, Peer};
use repoll::repolling;
use slots::{Slot, Slots};
use stall::{Limits, Stalling};
use xcron_runtime::account::ClientAccount;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;

mod admission;
mod forwarded;
mod repoll;
mod shares;
mod slots;
mod stall;
mod streamed;

/// Buffer of a connection, in bytes. It also limits the header of a request: a larger one gets 431.
const BUFFER_BYTES_MAX: usize = 64 << 10;
/// Pause after an accept that failed for lack of a resource, usually file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time for an idle connection to close when the server stops.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(500);
/// After its last response, a connection is read for this long, and up to this many bytes, while its client still sends. If it
/// were closed immediately, it would be reset, and the client could lose the response.
const LINGER: Duration = Duration::from_secs(2);
const LINGER_BYTES_MAX: usize = 64 << 20;

/// A source of connections.
pub trait Listen: Send + 'static {
    type Io: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// The next connection and the address of its client. The future may be dropped before it completes; no connection may be
    /// lost then.
    fn accept(&mut self) -> impl Future<Output = io::Result<(Self::Io, SocketAddr)>> + Send;

    /// The account of a connection's client. By default, it is unknown.
    fn account(_io: &Self::Io, _client: SocketAddr) -> ClientAccount {
        ClientAccount::default()
    }
}

impl Listen for TcpListener {
    type Io = TcpStream;

    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = Self::accept(self).await?;
        // Responses are small: a wait for a full packet would only delay them. If the client has closed already, the next read
        // reports it.
        drop(stream.set_nodelay(true));
        // A socket on `[::]` reports an IPv4 client as `::ffff:a.b.c.d`, but logs and limits need one form.
        Ok((stream, SocketAddr::new(peer.ip().to_canonical(), peer.port())))
    }

    fn account(io: &TcpStream, client: SocketAddr) -> ClientAccount {
        ClientAccount::of(io, client)
    }
}

/// Limits of connections. The settings have the same names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServeLimits {
    /// Open connections. When there are more, the longest idle one is closed. If none is idle, the new one waits.
    pub connections_max: u32,
    /// Time for the header of a request to arrive, and for a new connection to send its first byte.
    pub header_timeout: Duration,
    /// Time that a connection may be idle after a response.
    pub keep_alive: Duration,
    /// Time for a request's body to arrive, and then the same time for its work. Also the longest pause of a client that
    /// reads a response, and the time for open requests to end after a shutdown.
    pub request_timeout: Duration,
}

/// What the server needs.
#[derive(Clone)]
pub struct ServerParts {
    pub app: Router,
    /// Once it is set, it answers all but the routes that found a cluster directly, which `app` would pass on to it.
    pub whole: Arc<OnceLock<Router>>,
    pub guard: Guard,
    /// Knows who may do what.
    pub access: Access,
    /// Clients must speak TLS if there is one.
    pub certificate: Option<Certificate>,
    pub bodies: Bodies,
    pub limits: ServeLimits,
    pub metrics: Arc<Metrics>,
    pub audit: Audit,
    pub clock: Arc<dyn Clock>,
    /// Source of the request ids.
    pub entropy: Arc<dyn Entropy>,
}

impl fmt::Debug for ServerParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// Serves the connections of `listener` until `shutdown` completes. Then it accepts no more connections, closes the idle
/// ones, and returns when all open requests are answered or the request timeout has passed. Dropping the future closes all
/// connections immediately.
pub async fn serve<L: Listen>(mut listener: L, parts: ServerParts, shutdown: impl Future<Output = ()> + Send) {
    let limits = parts.limits;
    parts.metrics.show_refusals();
    let connections_max = usize::try_from(limits.connections_max).unwrap_or(usize::MAX);
    let slots = Slots::new(connections_max);
    let admission = Arc::new(Admission::new(parts, connections_max));
    let parts = &admission.parts;
    let tls = parts.certificate.clone().map(tls::acceptor);
    let (stop, stopping) = watch::channel(());
    let (mut connections, mut held) = (JoinSet::new(), None);
    let mut shutdown = pin!(shutdown);
    loop {
        let io = tokio::select! {
            biased;
            () = &mut shutdown => break,
            Some(ended) = connections.join_next() => {
                report(ended);
                continue;
            }
            io = next(&mut listener, &slots, &mut held) => io,
        };
        let (io, address) = io;
        let account = Arc::new(L::account(&io, address));
        let accepted = Accepted {
            io: Box::new(io),
            client: Peer { address, account },
            admission: admission.clone(),
            slot: Arc::new(slots.enter()),
            stopping: stopping.clone(),
        };
        accepted.spawn(tls.clone(), &mut connections);
    }
    drop((listener, held));
    drop(stop);
    let drained = async {
        while let Some(ended) = connections.join_next().await {
            report(ended);
        }
    };
    if timeout(limits.request_timeout, drained).await.is_err() {
        warn!(
            connections = connections.len(),
            "requests did not finish in time; closing their connections"
        );
        connections.shutdown().await;
    }
}

/// The next connection, as soon as there is room for it. A connection that waits for room is in `held`, so that it is not
/// lost when this future is dropped.
async fn next<L: Listen>(
    listener: &mut L,
    slots: &Slots,
    held: &mut Option<(L::Io, SocketAddr)>,
) -> (L::Io, SocketAddr) {
    loop {
        if held.is_some() {
            slots.room().await;
        }
        if let Some(io) = held.take() {
            return io;
        }
        match listener.accept().await {
            Ok(accepted) => *held = Some(accepted),
            Err(error) if is_of_one_connection(&error) => debug!(%error, "connection closed before it was accepted"),
            Err(error) => {
                warn!(%error, "cannot accept connections; retrying");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

/// A byte stream of any transport. Hiding the transport lets the HTTP server be compiled once, and in this crate.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

/// A client's connection that has been given one of the server's connection slots.
struct Accepted {
    io: Box<dyn Stream>,
    client: Peer,
    admission: Arc<Admission>,
    slot: Arc<Slot>,
    /// The sender is dropped when the server stops.
    stopping: watch::Receiver<()>,
}

impl Accepted {
    /// Serves the connection in a new task, after a TLS handshake if `tls` is set.
    fn spawn(self, tls: Option<TlsAcceptor>, connections: &mut JoinSet<()>) {
        let open = self.admission.parts.metrics.connections.hold();
        connections.spawn(async move {
            let ready = match tls {
                None => Some(self),
                Some(tls) => self.secured(&tls).await,
            };
            if let Some(ready) = ready {
                connection(ready).await;
            }
            drop(open);
        });
    }

    /// Does the TLS handshake. Returns `None` if the handshake fails, or the connection must close first.
    async fn secured(mut self, tls: &TlsAcceptor) -> Option<Self> {
        let (parts, client) = (&self.admission.parts, self.client.address);
        let handshake = tokio::select! {
            biased;
            handshake = timeout(parts.limits.header_timeout, tls::accept(tls, self.io)) => handshake,
            () = self.slot.asked_to_close() => return None,
            _ = self.stopping.changed() => return None,
        };
        match handshake {
            Ok(Ok(io)) => {
                return Some(Self {
                    io: Box::new(io),
                    ..self
                });
            }
            Ok(Err(error)) => {
                parts.metrics.tls_failures.inc();
                debug!(%error, %client, "TLS handshake failed");
            }
            Err(_) => debug!(%client, "TLS handshake timed out"),
        }
        None
    }
}

/// Speaks HTTP on one connection until one side closes it.
async fn connection(
    Accepted {
        io,
        client,
        admission,
        slot,
        mut stopping,
    }: Accepted,
) {
    let limits = admission.parts.limits;
    let own_slot = slot.clone();
    let server = Arc::new(Server {
        stopping: Some(stopping.clone()),
        audit: admission.parts.audit.clone(),
        clock: admission.parts.clock.clone(),
        access: Some(admission.parts.access.clone()),
    });
    let accepted_host = AcceptedHost::default();
    let service = service_fn(move |request| admission.respond(request, &client, &own_slot, &server, &accepted_host));
    let io = Stalling::new(
        io,
        slot.clone(),
        Limits {
            head: limits.header_timeout,
            idle: limits.keep_alive,
            write: limits.request_timeout,
        },
    );
    let mut http = http1::Builder::new()
        .timer(TokioTimer::new())
        // `io` has timeouts for the header and for idle connections. hyper has only one timeout for both.
        .header_read_timeout(None)
        .half_close(true)
        .max_buf_size(BUFFER_BYTES_MAX)
        .serve_connection(TokioIo::new(io), service);
    let ended = tokio::select! {
        biased;
        result = repolling(|context| http.poll_without_shutdown(context)) => Some(result),
        () = told_to_close(&slot, &mut stopping) => None,
    };
    let is_told = ended.is_none();
    let result = if let Some(result) = ended {
        result
    } else {
        Pin::new(&mut http).graceful_shutdown();
        // Without a whole request there is no response to wait for. Its client may never send the rest. And new connections must not
        // wait for clients that do not read their responses.
        let mut leave = if slot.requests() == 0 || slot.is_closing() {
            Duration::ZERO
        } else {
            LEAVE_TIMEOUT
        };
        loop {
            let answered = poll_fn(|context| http.poll_without_shutdown(context));
            match timeout(leave, answered).await {
                Ok(result) => break result,
                // The client still waits for a response on this connection.
                Err(_) if slot.is_busy() && !slot.is_stalled() => {
                    slot.pass_on();
                    leave = LEAVE_TIMEOUT;
                }
                Err(_) => return,
            }
        }
    };
    let is_answered = match result {
        Ok(()) => true,
        Err(error) => {
            debug!(%error, "connection error");
            error.is_parse()
        }
    };
    if is_answered && !is_told {
        let io = http.into_parts().io.into_inner();
        tokio::select! {
            () = linger(io) => {}
            () = told_to_close(&slot, &mut stopping) => {}
        }
    }
}

/// Completes when the connection must make room for another, or the server stops.
async fn told_to_close(slot: &Slot, stopping: &mut watch::Receiver<()>) {
    let either = async {
        tokio::select! {
            biased;
            () = slot.asked_to_close() => {}
            _ = stopping.changed() => {}
        }
    };
    // It polls them only when they have woken it. Otherwise each request would take locks that all connections share.
    FuturesUnordered::from_iter([either]).next().await;
}

/// After the last response, reads and drops what the client still sends. Otherwise the connection would be reset, and the
/// client could lose the response.
async fn linger<Io: AsyncRead + AsyncWrite + Unpin>(mut io: Io) {
    let rest = async {
        // If the client has closed the connection, the loop below ends too.
        drop(io.shutdown().await);
        let mut dropped = Vec::with_capacity(16 << 10);
        let mut left = LINGER_BYTES_MAX;
        while let Ok(read @ 1..) = io.read_buf(&mut dropped).await {
            dropped.clear();
            left = left.saturating_sub(read);
            if left == 0 {
                return;
            }
        }
    };
    drop(timeout(LINGER, rest).await);
}

/// A panic in a handler ends only its own connection. The panic hook has logged where. A runtime that shuts down cancels
/// its tasks, which is not worth a line.
fn report(ended: Result<(), JoinError>) {
    if let Some(error) = panic_of(ended) {
        warn!(%error, "a handler panicked; its connection was closed");
    }
}

fn panic_of(ended: Result<(), JoinError>) -> Option<JoinError> {
    ended.err().filter(JoinError::is_panic)
}

#[cfg(test)]
mod tests;
