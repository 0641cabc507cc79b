//! A cluster of replicas in one process. Its network drops the messages that a test selects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::net::{CallError, Handle, Lane, Service};
use crate::peer::{BoxFuture, Call};
use crate::raft::metrics::Metrics;
use crate::raft::parts::RaftParts;
use crate::raft::records;
use crate::raft::recover::NoHook;
use crate::raft::wire::{self, Body};
use crate::raft::{Group, Groups, LogSteps, Standing};
use xcron_core::apply::View;
use xcron_core::op::{Create, Op, Reply};
use xcron_core::stored;
use xcron_core::target::Target;
use xcron_core::task::testing::{once, task};
use xcron_runtime::blocking::Threads;
use xcron_runtime::clock::{Clock, SystemClock};
use xcron_runtime::entropy::SystemEntropy;
use xcron_runtime::failure::Failure;
use xcron_storage::store::fjall_kv::FjallKv;
use xcron_storage::store::fjall_kv::StoreMemory;
use xcron_storage::store::{DirSpools, Kv, Spools};
use xcron_storage::wal::{self, Wal};
use xcron_types::id::{GroupCount, GroupId, NodeId, TaskId};

/// The only group.
pub const GROUP: GroupId = GroupId(0);
/// How long a test waits for an expected event.
const EVENTUALLY_TIMEOUT: Duration = Duration::from_mins(2);

/// Decides whether a call from the first node to the second is delivered. It sees each message of Raft.
type Rule = dyn Fn(NodeId, NodeId, Option<&Body>) -> bool + Send + Sync;

/// The network.
#[derive(Default)]
pub struct Net {
    handlers: Mutex<BTreeMap<NodeId, Arc<dyn Handle>>>,
    rule: Mutex<Option<Arc<Rule>>>,
    /// A node that receives neither calls nor answers.
    receives_nothing: Mutex<Option<NodeId>>,
}

impl Net {
    /// Delivers only the calls that `rule` accepts.
    pub fn only(&self, rule: impl Fn(NodeId, NodeId, Option<&Body>) -> bool + Send + Sync + 'static) {
        *self.rule.lock() = Some(Arc::new(rule));
    }

    /// From now on this node receives nothing, while its own calls are delivered.
    pub fn drop_incoming(&self, node: NodeId) {
        *self.receives_nothing.lock() = Some(node);
    }

    /// Delivers everything again.
    pub fn heal(&self) {
        *self.rule.lock() = None;
        *self.receives_nothing.lock() = None;
    }

    /// Sets the handler that answers for a node.
    pub fn serve(&self, node: NodeId, handler: Arc<dyn Handle>) {
        self.handlers.lock().insert(node, handler);
    }

    /// Removes the node from the network.
    pub fn lose(&self, node: NodeId) {
        self.handlers.lock().remove(&node);
    }
}

/// The client side of the network for one node.
pub struct Endpoint(pub Arc<Net>, pub NodeId);

impl std::fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Endpoint({})", self.1)
    }
}

impl Call for Endpoint {
    fn tell(&self, to: NodeId, _: Lane, notice: Bytes) {
        let (handler, rule) = (self.0.handlers.lock().get(&to).cloned(), self.0.rule.lock().clone());
        let mut bundle = wire::decode_bundle(&notice).expect("own bytes");
        bundle.retain(|message| rule.as_ref().is_none_or(|rule| rule(self.1, to, Some(&message.body))));
        if let Some(handler) = handler.filter(|_| *self.0.receives_nothing.lock() != Some(to)) {
            handler.hear(self.1, &records::encode(&bundle));
        }
    }

    fn call(
        &self,
        to: NodeId,
        service: Service,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, CallError>> {
        Box::pin(async move {
            let handler = self.0.handlers.lock().get(&to).cloned();
            let rule = self.0.rule.lock().clone();
            let passes = rule.is_none_or(|rule| rule(self.1, to, None));
            let receives_nothing = *self.0.receives_nothing.lock();
            let Some(handler) = handler.filter(|_| passes && receives_nothing != Some(to)) else {
                return Err(CallError::NotSent("lost".into()));
            };
            let answer = tokio::time::timeout(deadline, handler.handle(self.1, service, request)).await;
            if receives_nothing == Some(self.1) {
                return Err(CallError::Unknown("lost".into()));
            }
            answer.map_err(|_| CallError::Unknown("late".into()))
        })
    }
}

/// Number of entries of the group's log that this replica has applied.
pub fn applied_entries(group: &Group) -> u64 {
    group.machine().applied_index()
}

struct Replica(Groups);

impl Handle for Replica {
    fn hear(&self, from: NodeId, notice: &[u8]) {
        self.0.hear(from, notice);
    }

    fn handle(&self, from: NodeId, _: Service, request: Bytes) -> futures_util::future::BoxFuture<'_, Bytes> {
        Box::pin(async move { self.0.answer(from, &request).await })
    }
}

/// The clock of a machine that can be suspended.
#[derive(Debug, Default)]
pub struct SuspendableClock {
    awake: SystemClock,
    suspended_ms: AtomicU64,
    frozen: std::sync::OnceLock<Duration>,
}

impl SuspendableClock {
    /// From now on, monotonic time passes only by [`Self::suspend`].
    pub fn freeze(&self) {
        self.frozen.get_or_init(|| self.awake.monotonic());
    }

    /// Simulates a suspension: only this clock advances.
    pub fn suspend(&self, duration: Duration) {
        let suspended_ms = u64::try_from(duration.as_millis()).expect("short");
        self.suspended_ms.fetch_add(suspended_ms, Ordering::SeqCst);
    }
}

impl Clock for SuspendableClock {
    fn wall_ms(&self) -> u64 {
        self.awake.wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.frozen.get().copied().unwrap_or_else(|| self.awake.monotonic())
            + Duration::from_millis(self.suspended_ms.load(Ordering::SeqCst))
    }
}

/// A node's disk, which outlives its replicas.
pub struct Disk {
    /// The log stream.
    pub wal: Wal,
    /// The store of the state.
    pub kv: Arc<dyn Kv>,
    /// The snapshots that are being received.
    pub spools: Arc<dyn Spools>,
    /// The fault of the node, if it had one.
    pub failure: Failure,
    /// A clock that includes the time during which the machine was suspended.
    pub clock: Arc<SuspendableClock>,
    pub applying: Arc<dyn xcron_runtime::blocking::Blocking>,
    _directory: tempfile::TempDir,
}

impl Default for Disk {
    /// An empty disk.
    fn default() -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name| directory.path().join(name);
        std::fs::create_dir(path("log")).expect("a fresh directory");
        let files = wal::DirFiles::open(&path("log")).expect("a fresh directory");
        let clock = Arc::new(SystemClock::default());
        let options = wal::Options {
            segment_bytes: 1 << 20,
            ..wal::Options::default()
        };
        let (wal, writer) =
            wal::open(Arc::new(files), options, clock, Arc::default(), Arc::default()).expect("an empty log");
        std::thread::spawn(move || drop(writer.run()));
        Self {
            wal,
            kv: Arc::new(
                FjallKv::open_sized(&path("state"), StoreMemory::of_cache(8 << 20), 900).expect("an empty store"),
            ),
            spools: Arc::new(DirSpools::open(&path("incoming")).expect("a fresh directory")),
            failure: Failure::default(),
            clock: Arc::default(),
            applying: Arc::new(Threads::named("apply", 1).expect("a thread")),
            _directory: directory,
        }
    }
}

impl Disk {
    /// The parts for the groups on this disk.
    pub fn parts(&self, net: &Arc<Net>, node: NodeId) -> RaftParts {
        RaftParts {
            node,
            wal: self.wal.clone(),
            kv: self.kv.clone(),
            header_keys: xcron_storage::header_keys::HeaderKeys::default(),
            spools: self.spools.clone(),
            blocking: Arc::new(Threads::start().expect("threads")),
            applying: self.applying.clone(),
            entropy: Arc::new(SystemEntropy::default()),
            count: GroupCount::new(1).expect("a divisor"),
            log_steps: LogSteps::default(),
            hook: Arc::new(NoHook),
            call: Arc::new(Endpoint(net.clone(), node)),
            failure: self.failure.clone(),
            metrics: Arc::new(Metrics::default()),
            clock: self.clock.clone(),
        }
    }

    /// Starts the replicas of the node on this disk.
    pub async fn start(&self, net: &Arc<Net>, node: NodeId, founds_cluster: bool) -> Groups {
        let (groups, _) = Groups::start(self.parts(net, node), founds_cluster)
            .await
            .expect("starts");
        net.serve(node, Arc::new(Replica(groups.clone())));
        groups
    }
}

/// All nodes are alive, and one replica is enough. With this a test may make any change that leaves at least one voter.
pub fn any_change() -> Standing {
    Standing {
        alive: (1..=9).collect(),
        draining: BTreeSet::new(),
        replicas: 1,
    }
}

/// Nodes 1, 2, ... each with its own disk. Node 1 is the first leader.
pub struct Cluster {
    /// The network.
    pub net: Arc<Net>,
    pub disks: BTreeMap<NodeId, Disk>,
    /// The nodes' replicas.
    pub groups: BTreeMap<NodeId, Groups>,
}

impl Cluster {
    /// Starts `nodes` nodes. The first `voters` of them vote; the others have no replica.
    pub async fn start(nodes: NodeId, voters: NodeId) -> Self {
        let net = Arc::<Net>::default();
        let (mut disks, mut groups) = (BTreeMap::new(), BTreeMap::new());
        for node in 1..=nodes {
            let disk = Disk::default();
            groups.insert(node, disk.start(&net, node, node == 1).await);
            disks.insert(node, disk);
        }
        let cluster = Self { net, disks, groups };
        cluster.leader().await;
        for node in 2..=voters {
            cluster.join(1, node).await;
        }
        if voters > 1 {
            let changed = cluster.copy(1).set_voters((1..=voters).collect(), &any_change()).await;
            changed.expect("everybody is there");
        }
        cluster
    }

    /// Makes `node` a learner, and waits until it has caught up.
    pub async fn join(&self, leader: NodeId, node: NodeId) {
        self.copy(leader).add_learner(node).await.expect("the leader leads");
        eventually("the learner catches up", || {
            let members = self.copy(leader).members();
            members
                .members
                .get(&node)
                .filter(|member| member.lag == Some(0))
                .map(drop)
        })
        .await;
    }

    /// The node's replica of the group.
    pub fn copy(&self, node: NodeId) -> Group {
        self.groups[&node].get(GROUP).expect("it has a copy")
    }

    /// A node that may act as the leader.
    pub async fn leader(&self) -> NodeId {
        eventually("a leader", || {
            let mut groups = self.groups.iter();
            let leads = |groups: &Groups| groups.get(GROUP).is_some_and(|group| group.may_act());
            groups.find(|(_, groups)| leads(groups)).map(|(node, _)| *node)
        })
        .await
    }

    /// Stops a node's replicas and starts them again from the same disk.
    pub async fn restart(&mut self, node: NodeId) {
        self.net.lose(node);
        self.groups[&node].shutdown().await;
        let again = self.disks[&node].start(&self.net, node, false).await;
        self.groups.insert(node, again);
    }
}

/// Stores a task through the replica that leads.
pub async fn create(group: &Group, id: &str) -> bool {
    let id = TaskId::parse(id).expect("valid");
    let op = Op::Create(Create {
        key: id.key(),
        task: stored::encode_task(&task(id.as_str(), once(1 << 41, "http://x/"))).into(),
        due_ms: 1 << 41,
        target: Target::default(),
        stamp: None,
    });
    let done = tokio::time::timeout(EVENTUALLY_TIMEOUT, group.propose(&op)).await;
    matches!(done, Ok(Ok(Reply::Done)))
}

/// Whether the replica's store has the task.
pub fn has(group: &Group, id: &str) -> bool {
    let key = TaskId::parse(id).expect("valid").key();
    group.store().state(key).expect("readable").is_some()
}

/// Polls until `look` returns a value.
pub async fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let waited = async {
        loop {
            if let Some(found) = look() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let found = tokio::time::timeout(EVENTUALLY_TIMEOUT, waited).await;
    found.unwrap_or_else(|_| panic!("this did not happen in time: {what}"))
}
