//! The simulated world: all nodes, the network, the targets and the clients, in one thread and step by step.
//!
//! In each step every process runs for [`STEP_US`] of true time, one after the other. Data that they send arrives between two
//! steps. So the order within a step does not matter, and everything follows from the seed. A scenario runs among the
//! clients, and changes the world through its [`Stage`](crate::stage::Stage).

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep_until};
use xcron_core::reason::Reason;
use xcron_runtime::secret::ClusterSecret;
use xcron_server::config::Config;
use xcron_storage::store::key::{self, Fact, Table};
use xcron_types::id::GroupCount;

use crate::channels::Channels;
use crate::dice::{Dice, SeededEntropy};
use crate::disk::Faults;
use crate::history::{History, Recorder, Violation};
use crate::host::{CommitCheck, Common, Ended, Host};
use crate::invariants::{self, Commits, NodeState, low_water};
use crate::net::Net;
use crate::options::{Options, STEP_US, seconds};
use crate::os;
use crate::position::Voters;
use crate::restored_nodes::RestoredNodes;
use crate::stage::{Act, Client, Shown, Stage};
use crate::targets::Targets;
use crate::worker;

/// A run that takes longer, in true time, is a violation.
const RUN_US_MAX: u64 = 1_800_000_000;

/// Time until all nodes know that a restarted node is not draining, in microseconds.
const HEARD_US: u64 = 30_000_000;

/// Reasons of outcomes that are worth testing.
const REASONS: [(Reason, &str); 9] = [
    (Reason::Misfire, "a misfire was skipped"),
    (Reason::Overlap, "a due time was skipped because of an overlap"),
    (Reason::Unknown, "an at-most-once fire of unknown outcome"),
    (Reason::Rejected(200), "a run that failed by its body"),
    (Reason::JobSucceeded, "a job that succeeded"),
    (Reason::JobFailed, "a job that failed"),
    (Reason::JobTimeout, "a job that timed out"),
    (Reason::HeartbeatLost, "a job that went silent"),
    (Reason::Cancelled, "a run that was cancelled"),
];

/// The result of a run.
pub struct Outcome {
    /// Violations of invariants.
    pub violations: Vec<Violation>,
    /// The history of the run.
    pub history: History,
    /// The running nodes at its end.
    pub nodes: Vec<NodeState>,
    /// Hash of everything that happened.
    pub trace: u64,
    /// Simulated true time in microseconds.
    pub simulated_us: u64,
    /// What was drawn for the run.
    pub described: Vec<String>,
    /// Changes that were made to nodes.
    pub acts: Vec<String>,
    /// States worth testing that were reached.
    pub reached: Vec<&'static str>,
}

/// A scenario.
pub type Scenario = fn(Stage) -> Pin<Box<dyn Future<Output = ()> + Send>>;

/// The simulated world.
pub struct World {
    hosts: Vec<Host>,
    outside: Runtime,
    began: Instant,
    now_us: u64,
    net: Net,
    recorder: Recorder,
    stage: Stage,
    commits: Arc<Mutex<(Commits, Vec<Violation>)>>,
    acts: Vec<String>,
    groups: GroupCount,
    /// The disks without faults.
    usual: Faults,
    standstills: Vec<Violation>,
    /// The number of replicas that each node was last started with.
    wants: Vec<u8>,
    restored_nodes: RestoredNodes,
    /// The machine of the long jobs, from the first one on.
    reporter: Option<Client>,
}

impl World {
    /// A world without running nodes. Only one per process: see `os.rs`.
    #[expect(clippy::disallowed_methods, reason = "the beginning of virtual time")]
    pub fn new(options: &Options) -> Self {
        os::enter(options.seed);
        let groups = GroupCount::new(options.groups).expect("a divisor of the number of shards");
        let net = Net::new(Dice::new(options.seed, "network"), options.link_conditions);
        let recorder = Recorder::default();
        {
            let mut history = recorder.lock();
            history.attempts_max = options.config.retry.attempts_max;
        }
        let targets = Targets::new(options.seed, recorder.clone(), groups);
        let secrets = secrets(options.seed);
        let commits: Arc<Mutex<(Commits, Vec<Violation>)>> = Arc::default();
        let defaults = Config::default();
        let config = Config {
            groups,
            replicas: options.replicas,
            // Simulated targets hang for only ten seconds.
            stop_timeout_ms: options.config.stop_timeout_ms.min(20_000),
            chose_in_flight_max: options.config.fire.in_flight_max != defaults.fire.in_flight_max,
            chose_in_flight_per_target_max: options.config.fire.in_flight_per_target_max
                != defaults.fire.in_flight_per_target_max,
            ..options.config.clone()
        };
        let common = Common {
            seed: options.seed,
            net: net.clone(),
            reach_targets: {
                let targets = targets.clone();
                Arc::new(move |node, starts, clock| targets.reached_from(node, starts, clock))
            },
            channels: Channels::new(Dice::new(options.seed, "channels"), recorder.clone()),
            config,
            log_steps: options.log_steps,
            secrets,
            on_commit: commit_check(commits.clone(), recorder.clone(), groups),
            origin: Instant::now(),
        };
        let hosts = (0..options.nodes).map(|index| {
            let mut host = Host::new(index, common.clone());
            host.disk.set_faults(options.disk);
            host.rate_ppm = options.rates_ppm.get(index).copied().unwrap_or(1_000_000);
            host
        });
        let outside = Builder::new_current_thread().enable_time().start_paused(true).build();
        let hosts: Vec<Host> = hosts.collect();
        let disks = hosts.iter().map(|host| host.disk.clone()).collect();
        let stage = Stage::new(options, net.clone(), targets.clone(), recorder.clone(), disks);
        Self {
            hosts,
            outside: outside.expect("a runtime without a driver for sockets asks nothing of the machine"),
            began: Instant::now(),
            now_us: 0,
            net,
            recorder,
            stage,
            commits,
            acts: Vec::new(),
            groups,
            usual: options.disk,
            standstills: Vec::new(),
            wants: vec![0; options.nodes],
            restored_nodes: RestoredNodes::default(),
            reporter: None,
        }
    }

    /// Runs the scenario to its end, and checks the invariants.
    pub fn play(mut self, scenario: Scenario) -> Outcome {
        let story = self.outside.spawn(scenario(self.stage.clone()));
        let mut violations = Vec::new();
        while !story.is_finished() {
            if self.now_us > RUN_US_MAX {
                violations.push(Violation {
                    invariant: "I19 healed",
                    task: None,
                    what: format!("the scenario did not end: {}", self.stage.waits_for()),
                });
                break;
            }
            self.step();
        }
        if story.is_finished()
            && let Err(error) = self.outside.block_on(story)
        {
            violations.push(Violation {
                invariant: "scenario",
                task: None,
                what: error.to_string(),
            });
        }
        self.end(violations)
    }

    fn step(&mut self) {
        let until_us = self.now_us + STEP_US;
        self.note_roster();
        for act in self.stage.take_acts() {
            self.act(act);
        }
        for host in &mut self.hosts {
            if let Some(ended) = host.step(until_us) {
                let what = format!("{:.3} s: node {} ended: {ended:?}", seconds(self.now_us), host.index);
                tracing::info!("{what}");
                note_end(&self.stage, host, &ended);
                self.acts.push(what);
            }
            self.standstills.extend(host.stands_still(self.usual, self.now_us));
            if host.disk.received() > 0 {
                self.stage.reach("a snapshot was received");
            }
        }
        for group in xcron_cluster::raft::transfer_log::take_paused() {
            self.recorder.lock().transfer_pauses.push((group.0, self.now_us));
        }
        self.restored_nodes.look(&self.hosts, &self.recorder, self.now_us);
        for node in self.stage.targets.take_crashed() {
            self.act(Act::Kill(node));
        }
        for job in self.stage.targets.take_started() {
            let reporter = self
                .reporter
                .get_or_insert_with(|| self.stage.client(worker::CLIENT, 0));
            self.outside
                .spawn(worker::run(self.stage.clone(), reporter.sibling(), job));
        }
        let until = self.began + Duration::from_micros(until_us);
        self.outside.block_on(async move { sleep_until(until).await });
        self.now_us = until_us;
        os::set_now_us(until_us);
        self.net.deliver(until_us);
        let shown = self.hosts.iter().map(|host| Shown {
            is_running: host.is_running(),
            is_ready: host.is_ready(),
            ended: host.ended(),
            node_id: host.disk.identity().map(|identity| identity.node),
        });
        self.stage.show(until_us, shown.collect());
    }

    /// Records the state of the nodes, for the check of later changes.
    fn note_roster(&mut self) {
        let roster = &mut self.recorder.lock().roster;
        roster.now_us = self.now_us;
        for host in &self.hosts {
            let Some(identity) = host.disk.identity() else { continue };
            if host.is_running() {
                roster.down_since_us.remove(&identity.node);
            } else {
                roster.down_since_us.entry(identity.node).or_insert(self.now_us);
            }
        }
    }

    /// Starts a process. Its number of replicas counts from now on. It is no longer draining, which the other nodes learn
    /// soon.
    fn start(&mut self, node: usize, join: &[usize]) {
        let now_us = self.now_us;
        self.wants[node] = self.hosts[node].replicas;
        let id = self.hosts[node].disk.identity().map(|identity| identity.node);
        {
            let roster = &mut self.recorder.lock().roster;
            roster.replicas = self.wants.iter().copied().max().unwrap_or(1);
            if let Some(draining) = id.and_then(|id| roster.draining.get_mut(&id)) {
                draining.until_us = now_us + HEARD_US;
            }
        }
        let (hosts, net) = (&self.hosts, &self.net);
        self.restored_nodes.begins(node, hosts, net, &self.recorder, now_us);
        self.hosts[node].start(join, now_us);
    }

    fn resume(&mut self, node: usize) {
        let host = &mut self.hosts[node];
        if let Some(identity) = host.disk.identity().filter(|_| host.is_paused) {
            let outcomes = &mut self.recorder.lock().job_outcomes;
            outcomes.record_resume(identity.node, self.now_us, host.pause_gain_us(self.now_us));
        }
        host.is_paused = false;
    }

    fn act(&mut self, act: Act) {
        let what = format!("{:.3} s: {act:?}", seconds(self.now_us));
        tracing::info!("{what}");
        self.acts.push(what);
        match act {
            // The way back for a drained node: `--rejoin` and `--join`.
            Act::Start { node, .. } if !self.hosts[node].is_running() && self.hosts[node].disk.is_drained() => {
                self.note_roster();
                self.hosts[node].disk.wipe();
                let others: Vec<usize> = (0..self.hosts.len()).filter(|other| *other != node).collect();
                self.start(node, &others);
            }
            Act::Start { node, join } => {
                if !self.hosts[node].is_running() {
                    self.start(node, &join);
                }
            }
            Act::Zone(node, zone) => self.hosts[node].zone = zone,
            Act::Name(node, name) => self.hosts[node].name = name,
            Act::Replicas(node, replicas) => self.hosts[node].replicas = replicas,
            Act::Stop(node) => self.hosts[node].stop(),
            Act::Kill(node) => self.hosts[node].kill(),
            Act::LosePower(node) => self.hosts[node].lose_power(),
            Act::Pause(node) => self.hosts[node].is_paused = true,
            Act::Resume(node) => self.resume(node),
            Act::Wipe(node) => {
                self.hosts[node].lose_power();
                self.note_roster();
                self.hosts[node].disk.wipe();
            }
            Act::Disk(node, faults) => self.hosts[node].disk.set_faults(faults),
            Act::CutAfter(node, operations) => self.hosts[node].disk.cut_after(operations),
            Act::CorruptLog(node) => {
                let rotten = self.hosts[node].disk.corrupt_log();
                self.acts.push(format!("rotten: {rotten:?}"));
            }
            Act::Secret(node, step) => self.hosts[node].secret_step = step,
            Act::BackUp(node) => self.hosts[node].disk.back_up(),
            Act::RestoreBackup(node) => {
                self.hosts[node].kill();
                self.hosts[node].disk.restore_backup();
            }
            Act::Skew(node, skew_ms) => self.hosts[node]
                .skew_ms
                .store(skew_ms, std::sync::atomic::Ordering::SeqCst),
        }
    }

    fn end(self, mut violations: Vec<Violation>) -> Outcome {
        let history = {
            let mut history = self.recorder.lock();
            history.ended_us = self.now_us;
            history.clone()
        };
        violations.extend(self.stage.complaints().into_iter().map(|(invariant, what)| Violation {
            invariant,
            task: None,
            what,
        }));
        let (_, seen) = &mut *self.commits.lock();
        violations.append(seen);
        violations.extend(self.standstills);
        let running = self.hosts.iter().filter(|host| host.is_running());
        let states = running.filter_map(|host| {
            let node_id = host.disk.identity()?.node;
            let groups = invariants::read(host.disk.rows().as_ref(), self.groups);
            Some(NodeState {
                node: host.index,
                node_id,
                groups,
            })
        });
        let states: Vec<_> = states.collect();
        violations.extend(invariants::judge(&history, &states));
        let tasks = states
            .iter()
            .flat_map(|state| &state.groups)
            .flat_map(|group| group.tasks.values());
        let reasons = tasks.flat_map(|(_, task)| task.outcomes.iter().map(|outcome| outcome.reason));
        let reasons: Vec<Reason> = reasons.collect();
        for (_, what) in REASONS.iter().filter(|(reason, _)| reasons.contains(reason)) {
            self.stage.reach(what);
        }
        Outcome {
            violations,
            trace: self.net.trace(),
            simulated_us: self.now_us,
            described: self.stage.described(),
            acts: self.acts,
            reached: self.stage.reached(&history),
            history,
            nodes: states,
        }
    }
}

/// The secret's file in each step of a key change, as in `doc/operate/cluster.md`.
pub fn secrets(seed: u64) -> [ClusterSecret; 4] {
    let entropy = SeededEntropy::new(Dice::new(seed, "secret"));
    let (old, _) = ClusterSecret::generate(&entropy);
    let (new, _) = ClusterSecret::generate(&entropy);
    [&[&old][..], &[&old, &new], &[&new, &old], &[&new]].map(|lines| {
        let text: String = lines.iter().map(|line| line.as_str()).collect();
        ClusterSecret::parse(&text).expect("generated keys")
    })
}

/// Records the interesting reasons for the end of a process.
fn note_end(stage: &Stage, host: &Host, ended: &Ended) {
    if ended.is_ok() {
        return;
    }
    if host.disk.is_cut() {
        stage.reach("a power cut in the middle of a write");
    } else if host.disk.has_failed() {
        stage.reach("a node that stopped after a disk error");
    }
}

/// Checks every commit of every node.
fn commit_check(
    commits: Arc<Mutex<(Commits, Vec<Violation>)>>,
    recorder: Recorder,
    group_count: GroupCount,
) -> CommitCheck {
    Arc::new(move |node, writes, rows| {
        let hidden = low_water::look(node, writes, rows);
        commits.lock().1.extend(hidden);
        {
            let mut history = recorder.lock();
            let now_us = history.roster.now_us;
            history.job_outcomes.record_commit(writes, rows, group_count, now_us);
        }
        let groups = writes.iter().filter(|write| {
            let prefix = key::fact(Fact::Applied, xcron_types::id::GroupId(0));
            write.table == Table::State && write.key.len() == prefix.len() && write.key[..3] == prefix[..3]
        });
        for write in groups {
            let group = u16::from_be_bytes([write.key[3], write.key[4]]);
            let Some(meta) = write.value.as_deref().and_then(invariants::meta) else {
                continue;
            };
            if let Some(voters) = Voters::decode(&meta.applied) {
                recorder.lock().vote_in(group, voters);
            }
            let mut commits = commits.lock();
            let (checker, found) = &mut *commits;
            checker.turn_to(recorder.lock().clusters_us.len());
            let state = &meta.state;
            let digest = state.digest;
            found.extend(checker.committed(node, group, &meta.applied, state.generation, state.leader, digest));
        }
    })
}
