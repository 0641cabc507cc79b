//! The functions for scenarios: change nodes, links, disks, clocks and targets, wait, and call the API as clients do.
//!
//! Changes to nodes happen between two simulation steps, all others immediately.

mod bulk;
mod client;
mod look;
mod orders;
mod runs;
mod unfit;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use crate::dice::Dice;
use crate::disk::{Disk, Faults};
use crate::history::{Answered, Fault, History, Recorder};
use crate::host::Ended;
use crate::net::{Link, LinkConditions, Net};
use crate::options::Options;
use crate::targets::Targets;
pub use client::Client;
pub use look::{cron, once};

/// Number of the client that founds the cluster through node 0.
const FOUNDER: usize = 98;
/// How long it waits for an answer.
const FOUND_PATIENCE: Duration = Duration::from_secs(10);
/// Most attempts to found the cluster. The network may have faults from the beginning.
const FOUND_TRIES: usize = 60;

/// A change to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Act {
    /// Starts its process.
    Start {
        /// The node.
        node: usize,
        /// Nodes through which it joins the cluster.
        join: Vec<usize>,
    },
    /// Asks its process to stop.
    Stop(usize),
    /// Kills its process.
    Kill(usize),
    /// Cuts its power.
    LosePower(usize),
    /// Pauses its process.
    Pause(usize),
    /// Resumes its process.
    Resume(usize),
    /// Cuts its power and removes its disk.
    Wipe(usize),
    /// Sets its disk faults.
    Disk(usize, Faults),
    /// Cuts its power during the write with this number, counted from now.
    CutAfter(usize, u64),
    /// Damages its log on the disk.
    CorruptLog(usize),
    /// Sets the error of its wall clock, in milliseconds.
    Skew(usize, i64),
    /// Replaces its secret's file by that of a step of a key change: 0 is before the change, 3 after it.
    Secret(usize, usize),
    /// Makes a backup of its data directory.
    BackUp(usize),
    /// Restores the backup of its data directory.
    RestoreBackup(usize),
    /// Sets the number of replicas for its next start.
    Replicas(usize, u8),
    /// Sets the name for its next start.
    Name(usize, String),
    /// Sets the zone for the node's next start.
    Zone(usize, String),
}

/// The visible state of a node.
#[derive(Clone, Debug)]
pub struct Shown {
    /// Its process runs.
    pub is_running: bool,
    /// It has reported that it is ready.
    pub is_ready: bool,
    /// How it ended, if it ended by itself.
    pub ended: Option<Ended>,
    /// Its id.
    pub node_id: Option<u64>,
}

#[derive(Debug, Default)]
struct Inner {
    acts: Vec<Act>,
    now_us: u64,
    shown: Vec<Shown>,
    waits_for: String,
    reached: Vec<&'static str>,
    described: Vec<String>,
    /// Unexpected observations of a scenario, each with the violated invariant.
    complaints: Vec<(&'static str, String)>,
    /// Current faults of links, disks, clocks and nodes: start, node, description.
    broken: Vec<(u64, Option<usize>, String)>,
}

/// A cheap handle to the simulated world, for scenarios.
#[derive(Clone)]
pub struct Stage {
    /// The options of the run.
    pub options: Arc<Options>,
    /// The network.
    pub net: Net,
    /// The targets.
    pub targets: Targets,
    /// The history of the run.
    pub recorder: Recorder,
    /// The disk of every node, for inspection.
    pub disks: Arc<[Disk]>,
    inner: Arc<Mutex<Inner>>,
}

impl Stage {
    pub(crate) fn new(options: &Options, net: Net, targets: Targets, recorder: Recorder, disks: Arc<[Disk]>) -> Self {
        Self {
            options: Arc::new(options.clone()),
            net,
            targets,
            recorder,
            disks,
            inner: Arc::default(),
        }
    }

    pub(crate) fn take_acts(&self) -> Vec<Act> {
        std::mem::take(&mut self.inner.lock().acts)
    }

    pub(crate) fn show(&self, now_us: u64, shown: Vec<Shown>) {
        let mut inner = self.inner.lock();
        inner.now_us = now_us;
        inner.shown = shown;
    }

    pub(crate) fn waits_for(&self) -> String {
        self.inner.lock().waits_for.clone()
    }

    /// True time, in microseconds.
    pub fn now_us(&self) -> u64 {
        self.inner.lock().now_us
    }

    /// True time as unix seconds.
    pub fn now_secs(&self) -> u64 {
        (crate::history::START_WALL_MS + self.now_us() / 1_000) / 1_000
    }

    /// The random generator for the purpose `what`.
    pub fn dice(&self, what: &str) -> Dice {
        Dice::new(self.options.seed, what)
    }

    /// Waits for this virtual time.
    pub async fn sleep_ms(&self, ms: u64) {
        sleep(Duration::from_millis(ms)).await;
    }

    /// Records that a state worth testing was reached.
    pub fn reach(&self, what: &'static str) {
        let mut inner = self.inner.lock();
        if !inner.reached.contains(&what) {
            inner.reached.push(what);
        }
    }

    /// Changes a node at the next step, and waits for it.
    pub async fn act(&self, act: Act) {
        self.act_at_once([act]).await;
    }

    /// Makes several changes at the same step, and waits for them.
    pub async fn act_at_once(&self, acts: impl IntoIterator<Item = Act>) {
        self.inner.lock().acts.extend(acts);
        self.sleep_ms(2 * crate::options::STEP_US / 1_000).await;
    }

    /// The visible states of all nodes.
    pub fn nodes(&self) -> Vec<Shown> {
        self.inner.lock().shown.clone()
    }

    /// Starts node 0 and founds a cluster with it, lets the others join, and waits until all serve.
    pub async fn found(&self, nodes: usize) {
        self.act(Act::Start {
            node: 0,
            join: self.others(0),
        })
        .await;
        let mut client = self.client(FOUNDER, 0);
        for _ in 0..FOUND_TRIES {
            let result = client.send(Method::POST, "/v1/cluster/init", String::new());
            drop(timeout(FOUND_PATIENCE, result).await);
            if self.nodes()[0].node_id.is_some() {
                break;
            }
            self.sleep_ms(500).await;
        }
        self.ready(0).await;
        for node in 1..nodes {
            self.act(Act::Start { node, join: vec![0] }).await;
        }
        for node in 1..nodes {
            self.ready(node).await;
        }
    }

    /// Starts a node if it does not run.
    pub async fn restart(&self, node: usize) {
        self.act(Act::Start {
            node,
            join: self.others(node),
        })
        .await;
    }

    /// Waits until a node is ready.
    pub async fn ready(&self, node: usize) {
        self.until(&format!("node {node} to serve"), |shown| shown[node].is_ready)
            .await;
    }

    /// Starts a node with an empty disk, which joins as a new node.
    pub async fn restart_as_new(&self, node: usize) {
        self.act(Act::Start {
            node,
            join: self.others(node),
        })
        .await;
    }

    /// Sets the error of a node's wall clock.
    pub async fn skew(&self, node: usize, skew_ms: i64) {
        self.skew_together([node], skew_ms).await;
    }

    /// Sets the errors of these nodes' wall clocks at the same step.
    pub async fn skew_together(&self, nodes: impl IntoIterator<Item = usize>, skew_ms: i64) {
        {
            let mut history = self.recorder.lock();
            history.skew_ms_max = history.skew_ms_max.max(skew_ms.unsigned_abs());
        }
        self.act_at_once(nodes.into_iter().map(|node| Act::Skew(node, skew_ms)))
            .await;
    }

    /// Waits until every node serves. The answers to later calls show whether they did in time.
    pub async fn rest(&self, within_ms: u64) {
        let all_ready = |shown: &[Shown]| shown.iter().all(|shown| shown.is_ready);
        if !self.until_or("every node to serve", within_ms, all_ready).await {
            let what = format!(
                "{:.3} s: not every node serves {within_ms} ms after everything was healed: {:?}",
                crate::options::seconds(self.now_us()),
                self.nodes()
            );
            self.inner.lock().complaints.push(("I19 healed", what));
        }
    }

    /// Queries every acknowledged task through every node.
    pub async fn look_at_all(&self) {
        let all: Vec<usize> = (0..self.options.nodes).collect();
        self.look_at(&all).await;
    }

    /// Queries every acknowledged task through these nodes.
    pub async fn look_at(&self, nodes: &[usize]) {
        let mut tasks: Vec<String> = {
            let history = self.recorder.lock();
            let created = history
                .ops
                .iter()
                .filter(|op| op.result == crate::history::CallResult::Done);
            created.map(|op| op.call.task().to_owned()).collect()
        };
        tasks.sort_unstable();
        tasks.dedup();
        // The shared tasks were queried often enough.
        tasks.retain(|task| !task.starts_with("shared"));
        let tasks = &tasks;
        let looks = nodes.iter().map(|node| async move {
            let mut client = self.client(80 + node, *node);
            for task in tasks {
                client.query(task).await;
            }
        });
        join_all(looks).await;
    }

    /// Records what was drawn for this run, for the output after a failure.
    pub fn describe(&self, what: String) {
        self.inner.lock().described.push(what);
    }

    pub(crate) fn described(&self) -> Vec<String> {
        self.inner.lock().described.clone()
    }

    pub(crate) fn complaints(&self) -> Vec<(&'static str, String)> {
        self.inner.lock().complaints.clone()
    }

    /// Waits until the condition holds, up to a limit. Returns whether it holds.
    pub async fn until_or(&self, what: &str, within_ms: u64, holds: impl Fn(&[Shown]) -> bool) -> bool {
        tokio::time::timeout(Duration::from_millis(within_ms), self.until(what, holds))
            .await
            .is_ok()
    }

    /// Waits until the condition holds.
    pub async fn until(&self, what: &str, holds: impl Fn(&[Shown]) -> bool) {
        what.clone_into(&mut self.inner.lock().waits_for);
        loop {
            let holds = {
                let inner = self.inner.lock();
                !inner.shown.is_empty() && holds(&inner.shown)
            };
            if holds {
                break;
            }
            self.sleep_ms(20).await;
        }
        self.inner.lock().waits_for.clear();
    }

    /// A fault begins. [`Self::fixed`] ends it.
    pub fn breaks(&self, node: Option<usize>, what: impl Into<String>) {
        let mut inner = self.inner.lock();
        let now_us = inner.now_us;
        inner.broken.push((now_us, node, what.into()));
    }

    /// All current faults end within `after_ms`, with their effects.
    pub fn fixed(&self, after_ms: u64) {
        let mut inner = self.inner.lock();
        let to_us = inner.now_us + after_ms * 1_000;
        let mut history = self.recorder.lock();
        let over = inner.broken.drain(..).map(|(from_us, node, what)| Fault {
            from_us,
            to_us,
            what,
            node,
        });
        history.faults.extend(over);
        history.healed_us = to_us;
    }

    /// Cuts the links from each of `from` to each of `to`.
    pub fn cut(&self, from: &[usize], to: &[usize]) {
        for (one, other) in from.iter().flat_map(|one| to.iter().map(move |other| (*one, *other))) {
            self.net.set_link(one, other, Link::CUT);
        }
    }

    /// Cuts `some` off from all others, in both directions.
    pub fn isolate(&self, some: &[usize]) {
        let others: Vec<usize> = (0..self.options.nodes).filter(|node| !some.contains(node)).collect();
        self.cut(some, &others);
        self.cut(&others, some);
    }

    /// Repairs links, disks, clocks and targets, and starts every process.
    pub async fn heal(&self) {
        self.net.heal();
        self.net.set_link_conditions(LinkConditions {
            loss_permille: 0,
            duplicate_permille: 0,
            ..self.options.link_conditions
        });
        for (name, _) in crate::targets::Behaviour::ALL {
            self.targets.set_outage(name, false);
        }
        for node in 0..self.options.nodes {
            self.act(Act::Disk(node, self.options.disk)).await;
            self.act(Act::Skew(node, 0)).await;
            self.act(Act::Resume(node)).await;
        }
    }

    pub(crate) fn reached(&self, history: &History) -> Vec<&'static str> {
        let mut reached = self.inner.lock().reached.clone();
        let mut note = |what: &'static str, is_so: bool| {
            if is_so {
                reached.push(what);
            }
        };
        let attempts = &history.attempts;
        note(
            "an attempt withdrawn after it had connected",
            !history.withdrawn.is_empty(),
        );
        note("a retry", attempts.iter().any(|attempt| attempt.attempt > 1));
        note(
            "an answer that did not arrive",
            attempts
                .iter()
                .any(|attempt| matches!(attempt.answered, Answered::Unheard(_))),
        );
        let generations = |attempt: &crate::history::Attempt| (attempt.group, attempt.generation);
        let mut firsts: Vec<_> = attempts.iter().map(generations).collect();
        firsts.sort_unstable();
        firsts.dedup();
        let groups: std::collections::BTreeSet<_> = firsts.iter().map(|(group, _)| group).collect();
        note("a group fired by a second leader", groups.len() < firsts.len());
        note("a fire repeated by another leader", {
            let mut first = std::collections::BTreeMap::new();
            attempts
                .iter()
                .any(|one| *first.entry(&one.fire_id).or_insert(one.generation) != one.generation)
        });
        let ends = history.ended_us;
        note(
            "an attempt in flight when its node crashed",
            attempts
                .iter()
                .any(|attempt| attempt.ended_us.is_none() && attempt.at_us + 15_000_000 < ends),
        );
        let off = |attempt: &crate::history::Attempt| {
            let due_us = crate::history::true_us(attempt.due_ms);
            let jumps = history.faults.iter().filter(|fault| fault.what == "ClockJump");
            jumps
                .clone()
                .any(|fault| (fault.from_us..fault.to_us).contains(&due_us))
        };
        note("a due time while a clock was wrong", attempts.iter().any(off));
        let unknown = |op: &crate::history::Op| op.result == crate::history::CallResult::Unknown;
        note("a call of unknown outcome", history.ops.iter().any(unknown));
        reached.extend(crate::history::reached::reached(history));
        reached
    }
}
