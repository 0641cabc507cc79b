//! The connection to one peer. It is made at the first call, kept alive by pings, and made again after a failure.
//!
//! Owns the backoff between attempts. During the backoff calls fail immediately, so that a dead peer delays no caller.
//! Each connection has its own [`Calls`] and one task. When the task ends, all its calls end too. `client.rs` keeps one
//! link per peer.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, split};
use tokio::task::{AbortHandle, yield_now};
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use crate::net::calls::Calls;
use crate::net::dialing::LinkParts;
use crate::net::frame::{Breach, Kind};
use crate::net::hello::{HANDSHAKE, HelloRefusal};
use crate::net::offset::{Offset, Offsets};
use crate::net::parts::Incoming;
use crate::net::peer_log::Who;
use crate::net::session::{Session, initiate};
use crate::net::wire::{End, FrameReader, FrameWriter, SILENCE};
use crate::net::{CallError, Local, LogMark, PeerStream};
use xcron_types::id::{NodeHex, NodeId};

/// Timeout of a connection attempt, without the handshake.
const DIAL: Duration = Duration::from_secs(1);
/// Pause after the first failure. Each further failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// Longest pause between two attempts.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Time between two pings of a connection.
const PING: Duration = Duration::from_secs(2);

const _: () = assert!(SILENCE.as_millis() > 3 * PING.as_millis());

/// The connection to one peer, if there is one.
#[derive(Debug)]
pub(super) struct Link {
    node: NodeId,
    state: Mutex<State>,
    offsets: Mutex<Offsets>,
}

#[derive(Debug, Default)]
struct State {
    active: Option<Active>,
    /// Number of failed attempts since the peer last sent anything.
    failures: u32,
    /// Before this time of the monotonic clock, there is no new attempt at the address `tried`.
    retry_at: Duration,
    tried: Option<SocketAddr>,
    /// Why the last connection ended.
    why: String,
}

#[derive(Debug)]
struct Active {
    calls: Arc<Calls>,
    /// `None` only while the task is being started.
    task: Option<AbortHandle>,
}

impl Link {
    pub(super) fn new(node: NodeId) -> Self {
        Self {
            node,
            state: Mutex::default(),
            offsets: Mutex::default(),
        }
    }

    /// The calls of the current connection. If there is none, connects to `address`.
    pub(super) fn calls(
        self: Arc<Self>,
        link_parts: &Arc<LinkParts>,
        address: SocketAddr,
    ) -> Result<Arc<Calls>, CallError> {
        let local = &link_parts.parts.local;
        let mut state = self.state.lock();
        if let Some(active) = &state.active {
            return Ok(active.calls.clone());
        }
        let wait = state.retry_at.saturating_sub(local.clock.monotonic());
        // A new address is tried immediately, because the peer may be reachable there.
        if state.tried == Some(address) && !wait.is_zero() {
            let why = format!("{}; next attempt in {} ms", state.why, wait.as_millis());
            return Err(CallError::NotSent(why));
        }
        state.tried = Some(address);
        let calls = Arc::new(Calls::default());
        let ending = Ending {
            link_parts: link_parts.clone(),
            link: self.clone(),
            calls: calls.clone(),
            is_heard: false,
            why: "this node is shutting down".into(),
        };
        state.active = Some(Active {
            calls: calls.clone(),
            task: None,
        });
        drop(state);
        // This must happen without the lock: a runtime that is stopping drops the task here, and `Ending` takes the lock.
        let task = link_parts.runtime.spawn(run(ending, address)).abort_handle();
        if let Some(active) = &mut self.state.lock().active {
            active.task = Some(task);
        }
        Ok(calls)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.state.lock().active.is_some()
    }

    pub(super) fn offset(&self, since: Duration, now: Duration) -> Option<Offset> {
        self.offsets.lock().best(since, now)
    }

    pub(super) fn close(&self) {
        let task = self.state.lock().active.as_ref().and_then(|active| active.task.clone());
        if let Some(task) = task {
            task.abort();
        }
    }
}

/// When the task ends for any reason, this ends the connection's calls and starts the backoff.
struct Ending {
    link_parts: Arc<LinkParts>,
    link: Arc<Link>,
    calls: Arc<Calls>,
    /// Whether the peer ever sent anything on this connection.
    is_heard: bool,
    why: String,
}

impl Drop for Ending {
    fn drop(&mut self) {
        let local = &self.link_parts.parts.local;
        let mut state = self.link.state.lock();
        state.active = None;
        state.failures = if self.is_heard {
            1
        } else {
            state.failures.saturating_add(1)
        };
        state.retry_at = local.clock.monotonic() + backoff(state.failures, local.entropy.next_u64());
        state.why.clone_from(&self.why);
        drop(state);
        self.calls.close(&self.why);
    }
}

/// The pause after this many failures. It is doubled each time up to a limit, and then a random value between half of
/// it and all of it is used.
fn backoff(failures: u32, random: u64) -> Duration {
    let doublings = failures.saturating_sub(1).min(BACKOFF_MAX.as_millis().ilog2());
    let longest = (BACKOFF_MIN * (1 << doublings)).min(BACKOFF_MAX);
    let half_us = u64::try_from(longest.as_micros() / 2).expect("BACKOFF_MAX is small");
    Duration::from_micros(half_us + random % (half_us + 1))
}

/// Handles one connection, from the attempt to its end.
async fn run(mut ending: Ending, address: SocketAddr) {
    let (link_parts, node) = (ending.link_parts.clone(), ending.link.node);
    let local = &link_parts.parts.local;
    let (who, shown) = (Who::Node(node), NodeHex(node));
    let why = match connect(&link_parts, node, address).await {
        Ok((stream, session)) => {
            debug!(node = %shown, %address, version = session.version, "connected to peer");
            let _open = local.metrics.connections.hold();
            let end = run_session(&mut ending, stream, session).await;
            if let End::Breach(breach) = end {
                local.metrics.refusals.inc(breach.name());
            }
            debug!(node = %shown, %address, %end, "connection to peer closed");
            end.to_string()
        }
        Err(refusal) => {
            local.refused(&refusal);
            if let Some(unlogged) = link_parts.log.line((who, refusal.name()), local.clock.monotonic()) {
                warn!(node = %shown, %address, %refusal, unlogged, "cannot connect to peer");
            }
            refusal.to_string()
        }
    };
    ending.why = format!("node {shown} at {address}: {why}");
}

async fn connect(
    link_parts: &LinkParts,
    node: NodeId,
    address: SocketAddr,
) -> Result<(Box<dyn PeerStream>, Session), HelloRefusal> {
    let dialed = timeout(DIAL, link_parts.parts.dialer.dial(address)).await;
    let mut stream = match dialed {
        Err(_) => {
            return Err(HelloRefusal::Unreachable(format!(
                "no response within {} ms",
                DIAL.as_millis()
            )));
        }
        Ok(Err(error)) => return Err(HelloRefusal::Unreachable(error.to_string())),
        Ok(Ok(stream)) => stream,
    };
    let local = &link_parts.parts.local;
    let handshake = async {
        let session = initiate(&mut stream, &local.hello(node), &local.credentials()).await?;
        let mark = local.met(session.peer).await?;
        Ok(Session { mark, ..session })
    };
    let session = timeout(HANDSHAKE, handshake)
        .await
        .unwrap_or(Err(HelloRefusal::Deadline))?;
    Ok((stream, session))
}

/// Sends calls and receives answers until the connection ends.
async fn run_session(ending: &mut Ending, stream: Box<dyn PeerStream>, session: Session) -> End {
    let (reading, writing) = split(stream);
    let Session {
        opener,
        sealer,
        mark,
        peer,
        ..
    } = session;
    let reader = FrameReader::new(reading, opener);
    let writer = FrameWriter::new(writing, sealer);
    let (local, link, calls) = (&ending.link_parts.parts.local, &ending.link, &ending.calls);
    // Sending and receiving run independently, because a peer that stops reading may still send answers. Sending yields
    // after each write, and receiving only when there is nothing left to read. In this order, both make progress.
    let ended = tokio::select! {
        biased;
        () = local.secret.until_removed(peer.cluster_key) => Err(End::KeyRemoved),
        ended = send(writer, local, calls) => ended,
        ended = receive(reader, local, link, calls, &mark, &mut ending.is_heard) => ended,
        ended = ping(local, calls) => ended,
    };
    match ended {
        Ok(never) => match never {},
        Err(end) => end,
    }
}

/// The result of a loop that only ends with an error.
type Endless = Result<Infallible, End>;

async fn receive<R: AsyncRead + Unpin>(
    mut reader: FrameReader<R>,
    local: &Local,
    link: &Link,
    calls: &Calls,
    mark: &LogMark,
    is_heard: &mut bool,
) -> Endless {
    let mut incoming = Incoming::default();
    loop {
        let frame = reader.next().await?;
        *is_heard = true;
        if matches!(frame.kind, Kind::Request | Kind::Ping | Kind::Notice) {
            return Err(Breach::Garbage.into());
        }
        let wall_ms = frame.wall_ms;
        mark.raise(frame.log);
        if frame.kind == Kind::Part {
            calls.note_part(frame.id);
        }
        let Some(frame) = incoming.reassemble(frame)? else {
            continue;
        };
        match calls.answer(frame) {
            Some(asked) => link.offsets.lock().add(asked, local.now(), wall_ms),
            None => local.metrics.refusals.inc("late_answer"),
        }
    }
}

async fn send<W: AsyncWrite + Unpin>(mut writer: FrameWriter<W>, local: &Local, calls: &Calls) -> Endless {
    let mut frames = Vec::new();
    loop {
        calls.ready().await;
        // Let other tasks add their calls first: one write for many calls costs little more than for one.
        yield_now().await;
        calls.take(local.stamp(), &mut frames);
        writer.send(&frames).await?;
        frames.clear();
    }
}

/// Sends a ping immediately, and then regularly, to detect a dead peer and to measure its clock offset.
async fn ping(local: &Local, calls: &Calls) -> Endless {
    loop {
        calls.ping_unwatched(local.now());
        sleep(PING).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_to_its_limit_and_is_randomized() {
        let bounds = |failures| (backoff(failures, 0), backoff(failures, 25_000));
        assert_eq!(bounds(1), (BACKOFF_MIN / 2, BACKOFF_MIN));
        assert_eq!(backoff(2, 0), BACKOFF_MIN);
        assert_eq!(backoff(4, 0), BACKOFF_MIN * 4);
        for failures in [6, 40, u32::MAX] {
            assert_eq!(backoff(failures, 0), BACKOFF_MAX / 2);
            assert_eq!(backoff(failures, 500_000), BACKOFF_MAX);
        }
    }
}
