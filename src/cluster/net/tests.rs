//! Tests with several nodes on a network in memory, with virtual time.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::frame::{Kind, PeerFrame};
use super::hello::Hello;
use super::memory::MemoryNet;
use super::session::{Credentials, Session, initiate, respond};
use super::wire::{End, FrameReader, FrameWriter};
use super::*;
use xcron_runtime::entropy::SystemEntropy;
use xcron_types::id::{Progress, PublicKey};
use xcron_types::limits::{PEER_MESSAGE_BYTES_MAX, PEER_PARTS_BYTES_MAX};

mod calling;
mod failing;
mod greeting;
mod handshake;
mod hostile;
mod parts;
mod remembering;

const CLUSTER: u128 = 0x00c0_ffee;
const SECRET: &str = "the first secret of this test";
const DEADLINE: Duration = Duration::from_secs(1);
const WALL_MS: u64 = 1_772_323_200_000;

/// A clock with virtual time. Its wall clock is ahead by `skew_ms`.
#[derive(Debug)]
struct SkewedClock {
    start: Instant,
    skew_ms: u64,
}

impl SkewedClock {
    #[expect(clippy::disallowed_methods, reason = "virtual time is tokio's")]
    fn new(skew_ms: u64) -> Self {
        Self {
            start: Instant::now(),
            skew_ms,
        }
    }
}

impl Clock for SkewedClock {
    fn wall_ms(&self) -> u64 {
        let passed_ms = u64::try_from(self.monotonic().as_millis()).expect("tests are short");
        WALL_MS + self.skew_ms + passed_ms
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

/// Reads the metrics of a node.
#[derive(Clone, Debug, Default)]
struct Counted(Arc<Metrics>);

impl Counted {
    /// The number of opened (`open`) or closed (`closed`) connections, or of refusals with this reason.
    fn get(&self, what: &'static str) -> u64 {
        let connections = &self.0.connections;
        match what {
            "open" => connections.held(),
            "closed" => connections.held() - u64::try_from(connections.get()).expect("never below 0"),
            reason => self.0.refusals.get(reason),
        }
    }

    /// Waits until `what` has happened `count` times.
    async fn wait(&self, what: &'static str, count: u64) {
        for _ in 0..100_000 {
            if self.get(what) >= count {
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("{what} did not happen {count} times: {self:?}");
    }
}

/// An address book with the default address of each node, except for the changed ones.
#[derive(Debug, Default)]
struct Book(Mutex<BTreeMap<NodeId, SocketAddr>>);

impl AddressBook for Book {
    fn address(&self, node: NodeId) -> Option<SocketAddr> {
        (node < 100).then(|| self.0.lock().get(&node).copied().unwrap_or_else(|| address(node)))
    }
}

fn address(node: NodeId) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, u8::try_from(node).expect("a small id")], 7_000))
}

/// A handler that does what the text of the request asks for.
struct Obedient;

impl Handle for Obedient {
    fn handle(&self, from: NodeId, service: Service, request: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            match &request[..] {
                b"never" => pending().await,
                b"panic" => panic!("as asked"),
                b"who" => Bytes::from(format!("{service:?} from {from}")),
                b"large" => Bytes::from(vec![0; PEER_MESSAGE_BYTES_MAX + 1]),
                b"too much" => Bytes::from(vec![0; PEER_PARTS_BYTES_MAX + 1]),
                _ => request,
            }
        })
    }
}

/// The settings of a test node before it starts.
struct Node {
    id: NodeId,
    key: NodeKey,
    net: MemoryNet,
    cluster: u128,
    secret: String,
    skew_ms: u64,
    memory: Arc<Memory>,
}

struct Running {
    peers: Peers,
    secret: ClusterSecret,
    counters: Counted,
    book: Arc<Book>,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

impl Node {
    fn new(net: &MemoryNet, id: NodeId) -> Self {
        Self {
            id,
            key: key(id),
            net: net.clone(),
            cluster: CLUSTER,
            secret: SECRET.into(),
            skew_ms: 0,
            memory: Arc::default(),
        }
    }

    fn start(self) -> Running {
        let counters = Counted::default();
        let book = Arc::new(Book::default());
        let local = Arc::new(Local {
            node: self.id,
            key: self.key,
            cluster: self.cluster,
            secret: secret(&self.secret),
            clock: Arc::new(SkewedClock::new(self.skew_ms)),
            entropy: Arc::new(SystemEntropy::default()),
            metrics: counters.0.clone(),
            memory: self.memory,
        });
        let listener = self.net.listen(address(self.id));
        let (stop, stopped) = oneshot::channel::<()>();
        let shutdown = async move { drop(stopped.await) };
        let serving = tokio::spawn(serve(
            listener,
            local.clone(),
            Arc::new(Obedient),
            ConnectionsMax::of_files(u32::MAX),
            shutdown,
        ));
        let secret = local.secret.clone();
        let peers = Peers::new(PeerParts {
            local,
            addresses: book.clone(),
            dialer: Arc::new(self.net),
        });
        Running {
            peers,
            secret,
            counters,
            book,
            stop,
            serving,
        }
    }
}

impl Running {
    async fn call(&self, to: NodeId, request: &'static str) -> Result<Bytes, CallError> {
        let request = Bytes::from_static(request.as_bytes());
        self.peers.call(to, Service::Router, request, DEADLINE).await
    }

    /// Stops the node and waits until it has stopped.
    async fn stop(self) {
        drop(self.stop);
        self.serving.await.expect("no panic");
    }
}

fn secret(text: &str) -> ClusterSecret {
    ClusterSecret::parse(text).expect("valid")
}

fn key(node: NodeId) -> NodeKey {
    NodeKey([u8::try_from(node).expect("a small id"); 32])
}

/// What node `node` needs for a handshake. It knows no other node.
fn credentials(node: NodeId, secret: &ClusterSecret) -> Credentials {
    Credentials {
        own: key(node),
        cluster: secret.peer_keys(),
        random: Arc::new(SystemEntropy::default()),
        memory: Arc::<Memory>::default(),
    }
}

fn hello(from: NodeId, to: NodeId) -> Hello {
    Hello {
        version_min: super::hello::VERSION_MIN,
        version_max: super::hello::VERSION_MAX,
        cluster: CLUSTER,
        node: from,
        to,
        phase: 0,
        progress: Progress::default(),
        seen: Progress::default(),
    }
}

/// Answers a handshake with `own`, for any caller.
async fn respond_as(stream: &mut DuplexStream, own: Hello, secret: &ClusterSecret) -> Result<Session, HelloRefusal> {
    let credentials = credentials(own.node, secret);
    let own = |node| Hello { to: node, ..own };
    respond(stream, &credentials, own, async |_| Ok(LogMark::default())).await
}

/// Keeps the progress of nodes in memory.
#[derive(Debug, Default)]
struct Memory {
    own: Mutex<Progress>,
    seen: Mutex<BTreeMap<NodeId, (Progress, LogMark)>>,
    keys: Mutex<BTreeMap<NodeId, PublicKey>>,
    is_superseded: AtomicBool,
    is_full: AtomicBool,
}

impl PeerProgressStore for Memory {
    fn own(&self) -> Progress {
        *self.own.lock()
    }

    fn seen(&self, node: NodeId) -> Progress {
        let seen = self.seen.lock();
        seen.get(&node)
            .map_or_else(Progress::default, |(progress, mark)| Progress {
                log: mark.get(),
                ..*progress
            })
    }

    fn key(&self, node: NodeId) -> Option<PublicKey> {
        self.keys.lock().get(&node).copied()
    }

    fn met(&self, node: NodeId, progress: Progress, key: PublicKey) -> BoxFuture<'_, Result<LogMark, String>> {
        Box::pin(async move {
            if self.is_full.load(Ordering::SeqCst) {
                return Err("the disk is full".to_owned());
            }
            self.keys.lock().entry(node).or_insert(key);
            let mut seen = self.seen.lock();
            let (known, mark) = seen.entry(node).or_default();
            *known = progress;
            mark.raise(progress.log);
            Ok(mark.clone())
        })
    }

    fn superseded(&self) {
        self.is_superseded.store(true, Ordering::SeqCst);
    }
}

/// A peer that violates the protocol.
struct Rogue {
    stream: DuplexStream,
    session: Session,
}

impl Rogue {
    /// Connects to `to` as node 66.
    async fn connect(net: &MemoryNet, to: NodeId) -> Self {
        Self::present(net, hello(66, to)).await.expect("welcome")
    }

    /// Connects and sends the hello `own`.
    async fn present(net: &MemoryNet, own: Hello) -> Result<Self, HelloRefusal> {
        let mut stream = net.connect(address(own.to)).expect("it listens");
        let session = initiate(&mut stream, &own, &credentials(own.node, &secret(SECRET))).await?;
        Ok(Self { stream, session })
    }

    fn frames(
        self,
    ) -> (
        FrameReader<impl tokio::io::AsyncRead>,
        FrameWriter<impl tokio::io::AsyncWrite>,
    ) {
        let (reading, writing) = tokio::io::split(self.stream);
        let reader = FrameReader::new(reading, self.session.opener);
        (reader, FrameWriter::new(writing, self.session.sealer))
    }
}
