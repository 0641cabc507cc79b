//! Accepts the connections of peers and answers their requests. Owns the tasks of connections and requests.
//! `connection_limits.rs` decides which connections may stay open, `requests.rs` limits the running requests, and the
//! handler makes the answers.

use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadHalf, split};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use crate::net::connection_limits::{Admission, ConnectionLimits, ConnectionsMax};
use crate::net::frame::{Breach, Kind, PeerFrame};
use crate::net::hello::{HANDSHAKE, HelloRefusal};
use crate::net::parts::Incoming;
use crate::net::peer_log::{PeerLog, Who};
use crate::net::requests::{Requests, Running};
use crate::net::session::respond;
use crate::net::wire::{End, FrameReader, FrameWriter};
use crate::net::{Handle, ListenPeers, Local, LogMark, PeerStream, Service};
use xcron_runtime::log_limit::LogLimit;
use xcron_runtime::secret::Key;
use xcron_types::id::{NodeHex, NodeId};

/// Pause after a failed accept. The usual cause is a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Shared by all connections.
struct Shared {
    local: Arc<Local>,
    handler: Arc<dyn Handle>,
    log: PeerLog,
}

/// Serves the peers that connect to `listener` until `shutdown` completes. Then closes their connections, which also
/// drops the running requests. Dropping the future does the same.
pub async fn serve<L: ListenPeers>(
    mut listener: L,
    local: Arc<Local>,
    handler: Arc<dyn Handle>,
    limits: ConnectionsMax,
    shutdown: impl Future<Output = ()> + Send,
) {
    let shared = Arc::new(Shared {
        local,
        handler,
        log: PeerLog::default(),
    });
    let admissions = ConnectionLimits::new(limits);
    let refused = LogLimit::default();
    let mut connections = JoinSet::new();
    let mut shutdown = pin!(shutdown);
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut shutdown => break,
            // A panic in one connection ends only that connection. The panic hook has logged it.
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((io, address)) => {
                spawn_connection(
                    &mut connections,
                    Box::new(io),
                    address,
                    shared.clone(),
                    admissions.admit(),
                );
            }
            Err(error) if is_of_one_connection(&error) => {
                debug!(%error, "peer connection closed before it was accepted");
            }
            Err(error) => {
                let now = shared.local.clock.monotonic();
                if let Some(unlogged) = refused.line("accept", now) {
                    warn!(%error, unlogged, "cannot accept peer connections; retrying");
                }
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    connections.shutdown().await;
}

fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset)
}

/// Serves a connection in a new task. Not generic, so that the task is compiled with this crate's optimisation.
fn spawn_connection(
    tasks: &mut JoinSet<()>,
    stream: Box<dyn PeerStream>,
    address: SocketAddr,
    shared: Arc<Shared>,
    admission: Admission,
) {
    tasks.spawn(connection(stream, address, shared, admission));
}

/// Handles one connection from its start to its end.
async fn connection<S: PeerStream>(stream: S, address: SocketAddr, shared: Arc<Shared>, mut admission: Admission) {
    let local = &shared.local;
    let must_close = admission.must_close();
    let welcome = tokio::select! {
        biased;
        () = must_close => Err(HelloRefusal::Crowded),
        welcome = timeout(HANDSHAKE, welcome(stream, local)) => welcome.unwrap_or(Err(HelloRefusal::Deadline)),
    };
    let proved = welcome.and_then(|welcome| admission.prove(welcome.node).map(|()| welcome));
    let welcome = match proved {
        Ok(welcome) => welcome,
        Err(refusal) => {
            local.refused(&refusal);
            let who = Who::Address(address.ip());
            if let Some(unlogged) = shared.log.line((who, refusal.name()), local.clock.monotonic()) {
                warn!(%address, %refusal, unlogged, "peer connection refused");
            }
            return;
        }
    };
    let node = welcome.node;
    let shown = NodeHex(node);
    debug!(node = %shown, %address, version = welcome.version, "peer connected");
    let _open = local.metrics.connections.hold();
    let end = tokio::select! {
        biased;
        () = admission.must_close() => {
            debug!(node = %shown, %address, "peer reconnected");
            return;
        }
        end = run_session(welcome, &shared) => end,
    };
    if let End::Breach(breach) = end {
        local.metrics.refusals.inc(breach.name());
    }
    debug!(node = %shown, %address, %end, "peer disconnected");
}

/// A connection whose peer has proved its identity.
struct Welcome<S> {
    node: NodeId,
    version: u16,
    mark: LogMark,
    cluster_key: Key,
    reader: FrameReader<ReadHalf<S>>,
    writer: FrameWriter<tokio::io::WriteHalf<S>>,
}

async fn welcome<S: PeerStream>(mut stream: S, local: &Local) -> Result<Welcome<S>, HelloRefusal> {
    let own = |node| local.hello(node);
    let session = respond(&mut stream, &local.credentials(), own, |peer| local.met(peer)).await?;
    let (reading, writing) = split(stream);
    Ok(Welcome {
        node: session.peer.hello.node,
        version: session.version,
        mark: session.mark,
        cluster_key: session.peer.cluster_key,
        reader: FrameReader::new(reading, session.opener),
        writer: FrameWriter::new(writing, session.sealer),
    })
}

/// Receives requests and sends answers until the connection ends.
async fn run_session<S: PeerStream>(welcome: Welcome<S>, shared: &Shared) -> End {
    let requests = Arc::new(Requests::default());
    let Welcome {
        node,
        mark,
        cluster_key,
        reader,
        writer,
        ..
    } = welcome;
    // Sending yields after each write, and receiving only when there is nothing left to read. In this order, both make
    // progress.
    let ended = tokio::select! {
        biased;
        () = shared.local.secret.until_removed(cluster_key) => Err(End::KeyRemoved),
        ended = send(writer, &shared.local, &requests) => ended,
        ended = receive((node, mark), reader, shared, &requests) => ended,
    };
    match ended {
        Ok(never) => match never {},
        Err(end) => end,
    }
}

async fn receive<R: AsyncRead + Unpin>(
    (from, mark): (NodeId, LogMark),
    mut reader: FrameReader<R>,
    shared: &Shared,
    requests: &Arc<Requests>,
) -> Result<Infallible, End> {
    // These tasks are dropped with the connection, because their answers are no longer needed.
    let mut running = JoinSet::new();
    let mut incoming = Incoming::default();
    loop {
        let frame = reader.next().await?;
        mark.raise(frame.log);
        let Some(frame) = incoming.reassemble(frame)? else {
            continue;
        };
        match frame.kind {
            Kind::Ping => requests.answer(PeerFrame::bare(Kind::Pong, frame.id)),
            Kind::Notice => shared.handler.hear(from, &frame.body),
            Kind::Request => {
                if let Some(work) = begin(from, frame, shared, requests) {
                    running.spawn(work);
                }
            }
            _ => return Err(Breach::Garbage.into()),
        }
        while running.try_join_next().is_some() {}
        requests.room().await;
    }
}

/// Returns the future that executes a request, or `None` if the request is already answered.
fn begin(
    from: NodeId,
    frame: PeerFrame,
    shared: &Shared,
    requests: &Arc<Requests>,
) -> Option<impl Future<Output = ()> + Send + use<>> {
    let Some(service) = Service::from_byte(frame.service) else {
        requests.answer(PeerFrame::bare(Kind::Unserved, frame.id));
        return None;
    };
    let Some(running) = requests.begin(frame.id, frame.body.len()) else {
        shared.local.metrics.refusals.inc("busy");
        return None;
    };
    let handler = shared.handler.clone();
    Some(work(handler, from, service, frame, running))
}

async fn work(handler: Arc<dyn Handle>, from: NodeId, service: Service, frame: PeerFrame, running: Running) {
    let deadline = Duration::from_millis(frame.deadline_ms.into());
    // After the deadline no caller waits for the answer. A handler that hangs must not keep its slot forever.
    if let Ok(answer) = timeout(deadline, handler.handle(from, service, frame.body)).await {
        running.end(answer);
    }
}

async fn send<W: AsyncWrite + Unpin>(
    mut writer: FrameWriter<W>,
    local: &Local,
    requests: &Requests,
) -> Result<Infallible, End> {
    let mut frames = Vec::new();
    loop {
        requests.ready().await;
        // Let other tasks finish their answers first: one write for many answers costs little more than for one.
        yield_now().await;
        requests.take(local.stamp(), &mut frames);
        writer.send(&frames).await?;
        frames.clear();
    }
}
