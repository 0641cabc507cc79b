//! One node: its machine (disk, clocks, network address), and the runs of its process, each with its own runtime.
//!
//! The process is the product's `node::run`, started through `node::bootstrap`. A crash drops the runtime with everything in
//! it. The disk decides what is kept.

mod blocking;
mod log_runner;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::{Instant, advance, sleep_until};
use xcron_cluster::raft::LogSteps;
use xcron_outbound::channels::Messenger;
use xcron_outbound::deliver::Deliver;
use xcron_runtime::clock::Clock;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::secret::ClusterSecret;
use xcron_server::config::{Config, OptionalAddress, PublicOrigins, Seeds};
use xcron_server::node::{self, Basics, Bootstrap, LogWorld, NodeError, PeerAccess, World, bootstrap};
use xcron_storage::store::kv::{ReadKv, Write};

use crate::clock::{NodeClock, Skew, Timeline};
use crate::dice::{Dice, SeededEntropy};
use crate::disk::{Disk, DiskTime, Faults, Mount, SimKv};
use crate::history::Violation;
use crate::net::{self, Net};
use crate::options::STEP_US;
use blocking::{Applying, Jobs, Roomy};
use log_runner::Turns;

/// Port of the API on every node.
pub const API_PORT: u16 = 80;
/// Port for the other nodes.
pub const PEER_PORT: u16 = 81;
/// Size of a log segment: small, so that there are many.
const SEGMENT_BYTES: u64 = 1 << 20;

/// Longest time that a runtime may be blocked without a disk fault, in microseconds. A lease is six times as long.
const BLOCKED_US_MAX: u64 = 100_000;

/// How a process ended by itself: without an error, or with this one.
pub type Ended = Result<(), String>;

/// Called after every commit with the node, the writes, and the rows after them.
pub type CommitCheck = Arc<dyn Fn(usize, &[Write], &dyn ReadKv) + Send + Sync>;

/// Returns how a node reaches the receivers, given its number, the number of its starts, and its clocks.
pub type ReachTargets = Arc<dyn Fn(usize, u64, Arc<NodeClock>) -> Arc<dyn Deliver> + Send + Sync>;

/// What all nodes of a run share.
#[derive(Clone)]
pub struct Common {
    /// The seed.
    pub seed: u64,
    /// The network.
    pub net: Net,
    /// The receivers of callbacks.
    pub reach_targets: ReachTargets,
    /// The alert channels.
    pub channels: Arc<dyn Messenger>,
    /// The settings, without addresses.
    pub config: Config,
    /// How many entries of a group's log are snapshotted and sent at once.
    pub log_steps: LogSteps,
    /// The content of the secret's file in each step of a key change.
    pub secrets: [ClusterSecret; 4],
    /// Called after every commit.
    pub on_commit: CommitCheck,
    /// The start of the run on the monotonic clock.
    pub origin: Instant,
}

/// A machine with its node.
pub struct Host {
    /// Its number.
    pub index: usize,
    /// Its disk.
    pub disk: Disk,
    /// The error of its wall clock.
    pub skew_ms: Skew,
    /// Speed of its clocks in millionths. 1,000,000 is correct.
    pub rate_ppm: u64,
    /// The step of a key change that its secret's file has.
    pub secret_step: usize,
    /// The process is paused.
    pub is_paused: bool,
    /// A blocked runtime is no violation now: the disk was slow until recently, or the violation was reported already.
    is_excused: bool,
    /// The number of replicas that it is started with.
    pub replicas: u8,
    /// The name that it is started with; empty for none.
    pub name: String,
    /// The zone that the node is started with; empty for none.
    pub zone: String,
    common: Common,
    /// Number of starts of its process.
    runs: u64,
    process: Option<Process>,
    /// How the last process ended, if it ended by itself.
    ended: Arc<Mutex<Option<Ended>>>,
    is_ready: Arc<AtomicBool>,
}

struct Process {
    runtime: Runtime,
    /// Its start, on its own clock.
    began: Instant,
    timeline: Arc<Timeline>,
    /// Its age on its own clock, and the true time at which this was measured. Both in microseconds.
    own_us: u64,
    true_us: u64,
    shutdown: Option<oneshot::Sender<()>>,
    work: Arc<DiskTime>,
    /// Remaining pause because its runtime was blocked, in microseconds.
    blocked_us: u64,
}

impl Drop for Process {
    fn drop(&mut self) {
        // Jobs that still use the disk get errors, and end before the runtime does.
        let _here = self.work.strands.driven_here();
        self.work.strands.end_all();
    }
}

impl Host {
    /// A machine with an empty disk and without a process.
    pub fn new(index: usize, common: Common) -> Self {
        Self {
            index,
            disk: Disk::new(Dice::new(common.seed, &format!("disk {index}"))),
            skew_ms: Arc::new(AtomicI64::new(0)),
            rate_ppm: 1_000_000,
            secret_step: 0,
            is_paused: false,
            is_excused: false,
            replicas: common.config.replicas,
            name: String::new(),
            zone: String::new(),
            common,
            runs: 0,
            process: None,
            ended: Arc::default(),
            is_ready: Arc::default(),
        }
    }

    /// Whether its process runs.
    pub fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Whether its process has reported that it is ready.
    pub fn is_ready(&self) -> bool {
        self.is_running() && self.is_ready.load(Ordering::SeqCst)
    }

    /// How the last process ended, if it ended by itself.
    pub fn ended(&self) -> Option<Ended> {
        self.ended.lock().clone()
    }

    /// Starts its process, which joins the cluster through `join`.
    #[expect(clippy::disallowed_methods, reason = "the beginning of a runtime's own virtual time")]
    pub fn start(&mut self, join: &[usize], now_us: u64) {
        assert!(self.process.is_none(), "node {} runs already", self.index);
        self.runs += 1;
        *self.ended.lock() = None;
        self.is_ready.store(false, Ordering::SeqCst);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without a driver for sockets asks nothing of the machine");
        let (shutdown, stopped) = oneshot::channel();
        let began = Instant::now();
        let timeline = Arc::<Timeline>::default();
        timeline.step(now_us, now_us, 0);
        let parts = self.parts(join, began, timeline.clone());
        let work = parts.mount.disk_time();
        let (ended, is_ready) = (self.ended.clone(), self.is_ready.clone());
        runtime.spawn(async move {
            let result = Box::pin(life(parts, is_ready, stopped)).await;
            *ended.lock() = Some(result.map_err(|error| error.to_string()));
        });
        self.is_paused = false;
        self.process = Some(Process {
            runtime,
            began,
            timeline,
            own_us: 0,
            true_us: now_us,
            shutdown: Some(shutdown),
            work,
            blocked_us: 0,
        });
    }

    fn parts(&self, join: &[usize], began: Instant, timeline: Arc<Timeline>) -> Parts {
        let common = &self.common;
        let mount = self.disk.mount();
        let clock = Arc::new(NodeClock::new(common.origin, began, timeline, self.skew_ms.clone()));
        let mut config = common.config.clone();
        config.replicas = self.replicas;
        config.name.clone_from(&self.name);
        config.zone.clone_from(&self.zone);
        config.listen = net::address(self.index, API_PORT);
        // Its clients need no token, and may have one.
        config.allow_remote = true;
        config.public_url = PublicOrigins(vec![format!("http://{}", config.listen)]);
        config.peer_listen = OptionalAddress(Some(net::address(self.index, PEER_PORT)));
        let seeds = join.iter().map(|other| net::address(*other, PEER_PORT).to_string());
        config.join = Seeds(seeds.collect());
        let what = format!("entropy of node {} run {}", self.index, self.runs);
        let on_commit = common.on_commit.clone();
        let index = self.index;
        Parts {
            deliver: (common.reach_targets)(index, self.runs, clock.clone()),
            channels: common.channels.clone(),
            kv: SimKv::new(
                mount.clone(),
                Arc::new(move |writes: &[Write], rows: &dyn ReadKv| on_commit(index, writes, rows)),
            ),
            net: common.net.join(index),
            secret: common.secrets[self.secret_step].clone(),
            entropy: Arc::new(SeededEntropy::new(Dice::new(common.seed, &what))),
            mount,
            clock,
            config,
            log_steps: self.common.log_steps,
        }
    }

    /// Asks its process to stop.
    pub fn stop(&mut self) {
        let shutdown = self.process.as_mut().and_then(|process| process.shutdown.take());
        if let Some(shutdown) = shutdown {
            // The process may have ended by itself.
            let _ = shutdown.send(());
        }
    }

    /// Kills its process. The disk keeps what was written.
    pub fn kill(&mut self) {
        self.common.net.leave(self.index, false);
        self.disk.unmount();
        self.process = None;
    }

    /// Cuts its power.
    pub fn lose_power(&mut self) {
        self.common.net.leave(self.index, true);
        self.disk.lose_power();
        self.process = None;
    }

    /// How much the monotonic clock has gained on true time since the process last ran. Zero for a slow clock.
    pub(crate) fn pause_gain_us(&self, now_us: u64) -> u64 {
        let paused_us = self.process.as_ref().map_or(0, |process| now_us - process.true_us);
        own_us(paused_us, self.rate_ppm).saturating_sub(paused_us)
    }

    /// Runs its process until the true time `until_us`. Returns how it ended, if it ended in this step.
    pub fn step(&mut self, until_us: u64) -> Option<Ended> {
        self.step_for(STEP_US, until_us)
    }

    /// Like [`Self::step`], for a step of any length. The network delivers nothing during a step.
    pub fn step_for(&mut self, step_us: u64, until_us: u64) -> Option<Ended> {
        if self.is_paused {
            return None;
        }
        let process = self.process.as_mut()?;
        if process.blocked_us >= step_us {
            process.blocked_us -= step_us;
            return None;
        }
        // After a pause its clocks jump, before anything else happens.
        let stood_us = until_us - step_us - process.true_us;
        process.own_us += own_us(stood_us, self.rate_ppm);
        let jump = Duration::from_micros(own_us(stood_us, self.rate_ppm));
        process.timeline.step(until_us - step_us, until_us, process.own_us);
        process.own_us += own_us(step_us, self.rate_ppm);
        process.true_us = until_us;
        let until = process.began + Duration::from_micros(process.own_us);
        {
            let _here = process.work.strands.driven_here();
            process.runtime.block_on(async move {
                if !jump.is_zero() {
                    advance(jump).await;
                }
                sleep_until(until).await;
            });
        }
        assert!(
            !process.work.strands.has_panicked(),
            "a job of node {} has panicked",
            self.index
        );
        process.blocked_us += process.work.take_blocked_us();
        if self.disk.is_cut() {
            self.lose_power();
            return Some(Err("the power was cut in the middle of a write".into()));
        }
        let ended = self.ended.lock().clone()?;
        self.kill();
        Some(ended)
    }
}

impl Host {
    /// The violation if the runtime was blocked for too long without a disk fault. Reported once for each case.
    pub fn stands_still(&mut self, usual: Faults, now_us: u64) -> Option<Violation> {
        let has_faults = self.disk.faults() != usual;
        let blocked_us = self.process.as_ref().map_or(0, |process| process.blocked_us);
        let is_long = blocked_us > BLOCKED_US_MAX;
        let is_new = is_long && !self.is_excused && !has_faults;
        // The effects of a slow disk last a little longer than the fault.
        self.is_excused = has_faults || is_long || self.is_excused && blocked_us > STEP_US;
        is_new.then(|| Violation {
            invariant: "I28 no standstill",
            task: None,
            what: format!(
                "{:.3} s: node {} blocks its runtime for {} ms: such work must run on a blocking thread",
                crate::options::seconds(now_us),
                self.index,
                blocked_us / 1_000
            ),
        })
    }
}

/// The time that a clock with this speed measures in `true_us`.
fn own_us(true_us: u64, rate_ppm: u64) -> u64 {
    true_us * rate_ppm / 1_000_000
}

/// What one run of a process needs.
struct Parts {
    deliver: Arc<dyn Deliver>,
    channels: Arc<dyn Messenger>,
    kv: SimKv,
    net: Net,
    secret: ClusterSecret,
    entropy: Arc<SeededEntropy>,
    mount: Mount,
    clock: Arc<NodeClock>,
    config: Config,
    log_steps: LogSteps,
}

fn basics(clock: Arc<dyn Clock>, entropy: Arc<dyn Entropy>) -> Basics {
    Basics {
        secret: Arc::default(),
        audit: xcron_server::Audit::default(),
        api_runtime: None,
        api_threads: Arc::default(),
        clock,
        entropy,
        metrics: Arc::default(),
    }
}

async fn stop_requested(stopped: oneshot::Receiver<()>) {
    // If the sender was dropped, no stop will be requested.
    if stopped.await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// One run of a process, from its start to its end.
async fn life(parts: Parts, is_ready: Arc<AtomicBool>, stopped: oneshot::Receiver<()>) -> Result<(), NodeError> {
    let Parts {
        deliver,
        channels,
        kv,
        net,
        secret,
        entropy,
        mount,
        clock,
        config,
        log_steps,
    } = parts;
    let listener = net.listen(config.peer_listen.0.expect("set by the host"));
    let (api, basics) = (net.listen(config.listen), basics(clock, entropy));
    let (waiting, shown) = node::waiting();
    let (entrance_config, from) = (config.clone(), basics.clone());
    let open = async move {
        let bootstrapped = bootstrap(Bootstrap {
            config: &entrance_config,
            identity_store: Arc::new(mount.clone()),
            peer_access: Some(PeerAccess {
                secret,
                dialer: Arc::new(net.clone()),
                listener,
            }),
            waiting,
            api: entrance_config.listen,
            clock: from.clock.clone(),
            entropy: from.entropy.clone(),
            network: Arc::new(net.clone()),
            metrics: from.metrics.membership.clone(),
        })
        .await?;
        Ok(World {
            clock: from.clock,
            entropy: from.entropy,
            metrics: from.metrics,
            audit: from.audit,
            deliver,
            messenger: channels,
            watchdog: None,
            identity: bootstrapped.identity,
            log: LogWorld {
                files: Arc::new(mount.clone()),
                segment_bytes: SEGMENT_BYTES,
                steps: log_steps,
                runner: Arc::new(Turns(mount.clone())),
            },
            kv: Arc::new(kv),
            header_keys: xcron_storage::header_keys::HeaderKeys::default(),
            spools: Arc::new(mount.clone()),
            blocking: Arc::new(Jobs(mount.clone())),
            applying: Arc::new(Applying(mount.clone())),
            disk: Arc::new(Roomy),
            view: bootstrapped.view,
            peers: bootstrapped.peers,
            trusted_time: Arc::new(mount.clone()),
            identity_store: Arc::new(mount),
            loops: tokio::task::JoinSet::new(),
        })
    };
    let ready = move || is_ready.store(true, Ordering::SeqCst);
    let shutdown = stop_requested(stopped);
    let listeners = node::Listeners { api, metrics: None };
    Box::pin(node::run(config, basics, shown, open, listeners, ready, shutdown)).await
}
