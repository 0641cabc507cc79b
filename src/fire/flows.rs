//! Keeps the limits of flows on this node: asks the node that has the ledger of a flow, and lets callbacks begin as it says.
//!
//! `core/flow/ledger.rs` has the rules. The queues hold back the fires of a limited flow until this loop gives them permits. Started by
//! `node/assemble.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;

use crate::Metrics;
use crate::dispatch::Dispatcher;
use crate::features::jobs::JobCounts;
use crate::flows::expected::ExpectedFires;
use crate::queues::{FireQuotas, TargetLoad};
use xcron_core::directory::Directory;
use xcron_core::flow::{Ask, Grant, Pace, Rate, TELL_US, target_of_flow};
use xcron_core::target::Target;
use xcron_runtime::clock::Clock;
use xcron_runtime::metrics::Gauge;

mod expected;

/// When to ask again after a question without an answer, in microseconds.
const AGAIN_US: u64 = 100_000;
/// Shortest time between two questions about a flow, in microseconds.
const AGAIN_US_MIN: u64 = 1_000;
/// After this time without an answer, a node goes on with its own part of the rate, in microseconds. It is longer than an election, and
/// than the turns that an earlier leader has given.
const ALONE_US: u64 = 3_000_000;
/// A question that is open for this long may mean that the ledger's node has died, and its last turns are over. The node then bridges
/// the election with a part of the rate, in microseconds.
const BRIDGE_AFTER_US: u64 = 100_000;
/// The ledger may only be slow. So a bridge has at most as many turns as the rate gives in the first time, and there is at most one in
/// the second: 4 % for each node that gets no answer. In microseconds.
const BRIDGE_US: u64 = 400_000;
const BRIDGE_EVERY_US: u64 = 10_000_000;
/// Shortest sleep. Callbacks that may begin in the meantime begin together.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// The way to the ledgers.
pub trait Ledgers: Send + Sync + 'static {
    /// Asks for callbacks of a flow. `None`: there was no answer.
    fn ask(&self, flow: Target, ask: Ask, pace: Pace) -> BoxFuture<'static, Option<Grant>>;

    /// How many groups this node leads, and how many there are. All nodes together lead each group once.
    fn led(&self) -> (usize, usize);
}

pub struct FlowParts {
    pub metrics: Arc<Metrics>,
    pub dispatcher: Dispatcher,
    pub ledgers: Arc<dyn Ledgers>,
    pub directory: watch::Receiver<Option<Arc<Directory>>>,
    pub clock: Arc<dyn Clock>,
}

/// A limited flow on this node.
#[derive(Clone, Debug)]
struct Flow {
    /// As the directory has it.
    name: String,
    waiting: Gauge,
    in_flight: Gauge,
    /// `None`: it is paused.
    pace: Option<Pace>,
    /// The turns of each answer, oldest first. Other nodes have those in between.
    turns: VecDeque<Turns>,
    /// When to ask for more.
    ask_at_us: u64,
    /// When to ask for more after an answer that gave all that was asked for. The ledger's own time is for those who got less.
    satisfied_at_us: Option<u64>,
    /// How many it has asked for last, and when.
    asked: (u32, u64),
    expected: ExpectedFires,
    /// What it had when it asked last. If it has less now, others can have that.
    told: usize,
    /// Its running jobs, and how many it had when it asked last. If a new leadership has brought more, the ledger must know at once.
    jobs: usize,
    told_jobs: usize,
    is_asking: bool,
    /// Since when there was no answer.
    silent_since_us: Option<u64>,
    /// When the oldest question without an answer was asked.
    open_since_us: Option<u64>,
    /// Turns that this node takes without the ledger, and when it may do so again.
    bridge: Turns,
    bridge_from_us: u64,
    /// The last turn that has come.
    last_us: Option<u64>,
}

/// Callbacks that may begin at fixed times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Turns {
    left: u32,
    next_us: u64,
    interval_us: u64,
}

impl Turns {
    /// Takes those whose time has come.
    fn take(&mut self, now_us: u64) -> u32 {
        let Some(late_us) = now_us.checked_sub(self.next_us) else {
            return 0;
        };
        let come = late_us.checked_div(self.interval_us).map_or(u64::MAX, |come| come + 1);
        let come = u32::try_from(come).unwrap_or(u32::MAX).min(self.left);
        self.left -= come;
        self.next_us += u64::from(come) * self.interval_us;
        come
    }
}

struct Keeper {
    parts: FlowParts,
    flows: BTreeMap<Target, Flow>,
    jobs: JobCounts,
    /// The directory was read once.
    is_known: bool,
    /// The revision of the directory whose quotas the dispatcher has, and when it got them.
    quotas_of: Option<(u64, u64)>,
}

/// A question on its way.
type Asking = FuturesUnordered<BoxFuture<'static, (Target, Option<Grant>)>>;

/// Keeps the limits until the node stops.
pub async fn keep_flows(parts: FlowParts) {
    let mut directory = parts.directory.clone();
    let dispatcher = parts.dispatcher.clone();
    let mut keeper = Keeper {
        parts,
        flows: BTreeMap::new(),
        jobs: dispatcher.job_counts(),
        is_known: false,
        quotas_of: None,
    };
    let mut asking = Asking::new();
    loop {
        let known = directory.borrow_and_update().clone();
        // Before the limits of flows, because these let fires begin.
        keeper.share_quotas(known.as_ref());
        keeper.learn(known.as_deref());
        let sleep = keeper.pass(&mut asking);
        let now = keeper.parts.clock.monotonic();
        let sleep = (dispatcher.keep_quotas()).map_or(sleep, |turn| sleep.min(turn.saturating_sub(now)));
        tokio::select! {
            biased;
            Some((flow, grant)) = asking.next(), if !asking.is_empty() => keeper.answered(flow, grant),
            changed = directory.changed() => if changed.is_err() { return },
            () = dispatcher.wants_permits() => {}
            () = tokio::time::sleep(sleep.max(SLEEP_MIN)) => {}
        }
    }
}

impl Keeper {
    fn now_us(&self) -> u64 {
        u64::try_from(self.parts.clock.monotonic().as_micros()).unwrap_or(u64::MAX)
    }

    /// Gives the dispatcher this node's part of the quotas: when they change, and from time to time, because leaderships move.
    fn share_quotas(&mut self, directory: Option<&Arc<Directory>>) {
        let (Some(directory), now_us) = (directory.cloned(), self.now_us()) else {
            return;
        };
        let is_fresh = |(revision, at_us)| revision == directory.revision && now_us < at_us + TELL_US / 2;
        if self.quotas_of.is_some_and(is_fresh) {
            return;
        }
        self.quotas_of = Some((directory.revision, now_us));
        let quotas = directory.has_fire_quotas().then(|| FireQuotas {
            of: Arc::new(move |namespace| directory.fire_quota(namespace)),
            led: self.parts.ledgers.led(),
        });
        self.parts.dispatcher.set_quotas(quotas);
    }

    /// Takes over the limits and the hold in the directory.
    fn learn(&mut self, directory: Option<&Directory>) {
        let Some(directory) = directory else { return };
        // Before the first limits are set, because these let fires begin.
        self.parts.dispatcher.set_restored(directory.restored());
        self.parts.dispatcher.hold(directory.holds_firing());
        let metrics = &self.parts.metrics;
        metrics.firing_held.set(directory.holds_firing());
        metrics
            .continuous_backup
            .set(directory.followed().map_or(0, |mark| mark.restorable_ms / 1_000));
        metrics.last_backup.set(directory.last_backup_ms().unwrap_or(0) / 1_000);
        let limits = directory.user_flows().map(|(key, limits)| {
            // Rates count in real time, which an advance of the test clock does not wait for.
            let rate = limits.pace.rate.filter(|_| self.parts.clock.frozen().is_none());
            let pace = limits.pause.is_none().then_some(Pace { rate, ..limits.pace });
            (target_of_flow(key), (key, pace))
        });
        let limits: BTreeMap<Target, (&String, Option<Pace>)> = limits.collect();
        let is_same = limits.len() == self.flows.len()
            && limits
                .iter()
                .all(|(target, (_, pace))| self.flows.get(target).is_some_and(|flow| flow.pace == *pace));
        if is_same && self.is_known {
            return;
        }
        self.is_known = true;
        for (_, gone) in self.flows.extract_if(.., |target, _| !limits.contains_key(target)) {
            metrics.flow_waiting.remove(&gone.name);
            metrics.flow_in_flight.remove(&gone.name);
        }
        for (target, (name, pace)) in limits {
            let flow = self
                .flows
                .entry(target)
                .or_insert_with(|| Flow::new(name, pace, metrics));
            flow.change(pace);
        }
        let limited: BTreeSet<Target> = self.flows.keys().copied().collect();
        // A rate lets one callback begin at a time.
        let at_once = |pace: Pace| pace.rate.map_or(pace.concurrency.unwrap_or(u32::MAX) as usize, |_| 1);
        let connections = self
            .flows
            .iter()
            .map(|(target, flow)| (*target, flow.pace.map_or(0, at_once)));
        self.parts.dispatcher.limit_connections(connections.collect());
        let is_counted = |flow: &Flow| flow.pace.is_some_and(|pace| pace.concurrency.is_some());
        let counted = self.flows.iter().filter(|(_, flow)| is_counted(flow));
        let counted: BTreeSet<Target> = counted.map(|(target, _)| *target).collect();
        self.jobs.watch(counted.iter().copied());
        self.parts.dispatcher.set_explicit_flows(counted);
        self.parts.dispatcher.limit(&limited);
    }

    /// Lets callbacks begin whose time has come, and asks for more. Returns how long there is nothing to do.
    fn pass(&mut self, asking: &mut Asking) -> Duration {
        let (now_us, mut next_us) = (self.now_us(), u64::MAX);
        let loads = self.parts.dispatcher.loads(self.flows.keys().copied());
        // After the loads, so that a request that has just become a job is counted twice rather than not at all.
        self.jobs.update(now_us);
        let led = self.parts.ledgers.led();
        self.parts.dispatcher.note_led_groups(led);
        let (mut permits, mut expected) = (Vec::new(), self.parts.dispatcher.take_expected());
        for ((target, flow), mut load) in self.flows.iter_mut().zip(loads) {
            flow.waiting.set(load.wanting);
            flow.in_flight.set(load.held);
            let Some(pace) = flow.pace else { continue };
            flow.jobs = self.jobs.of(*target);
            load.held += flow.jobs;
            let ahead = flow.expected.advance(expected.remove(target), now_us);
            // A turn that was asked for in advance waits for its fire.
            let is_early = ahead > 0 && load.wanting == 0;
            let begin = if is_early { 0 } else { flow.take_turns(now_us) };
            flow.expected.note_begun(begin as usize);
            if begin > 0 {
                permits.push((*target, begin));
            }
            let bridged = flow.bridge(pace, led, now_us);
            if bridged > 0 && load.wanting > begin as usize {
                permits.push((*target, bridged));
            }
            let wanting = load.wanting.max(ahead);
            if let Some(ask) = flow.ask(TargetLoad { wanting, ..load }, begin, now_us) {
                (flow.is_asking, flow.asked, flow.satisfied_at_us) = (true, (ask.wanted, now_us), None);
                flow.open_since_us.get_or_insert(now_us);
                (flow.told, flow.told_jobs) = (load.held + begin as usize, flow.jobs);
                let (target, asked) = (*target, self.parts.ledgers.ask(*target, ask, pace));
                asking.push(Box::pin(async move { (target, asked.await) }));
            } else if flow.is_alone(now_us) && load.wanting > 0 && flow.turns.is_empty() && flow.jobs == 0 {
                flow.bridge.left = 0;
                flow.turns.extend(own_part(pace, led, now_us));
            }
            let turn = flow.turns.front().filter(|_| !is_early);
            next_us = next_us.min(turn.map_or(u64::MAX, |turns| turns.next_us));
            next_us = next_us.min(flow.expected.next_us().unwrap_or(u64::MAX));
            next_us = next_us.min(flow.satisfied_at_us.filter(|at_us| *at_us > now_us).unwrap_or(u64::MAX));
            next_us = next_us.min(flow.bridge_at_us().unwrap_or(u64::MAX));
            if !flow.is_asking && (load.wanting > 0 || load.held > 0 || flow.told > 0) {
                next_us = next_us.min(flow.ask_at_us);
            }
        }
        if !permits.is_empty() {
            self.parts.dispatcher.permit(permits);
        }
        Duration::from_micros(next_us.saturating_sub(now_us).min(TELL_US))
    }

    fn answered(&mut self, target: Target, grant: Option<Grant>) {
        let now_us = self.now_us();
        let Some(flow) = self.flows.get_mut(&target) else {
            return;
        };
        flow.is_asking = false;
        let Some(grant) = grant else {
            flow.ask_at_us = now_us + AGAIN_US;
            flow.silent_since_us.get_or_insert(now_us);
            return;
        };
        (flow.silent_since_us, flow.open_since_us) = (None, None);
        // The bridge ends where the ledger's turns begin.
        flow.bridge.left = { flow.bridge }.take(now_us + grant.after_us);
        // A ledger on this node answers at once: without a pause, this loop would leave no time for anything else.
        flow.ask_at_us = now_us + grant.again_us.max(AGAIN_US_MIN);
        flow.satisfied_at_us = (grant.count >= flow.asked.0).then_some(now_us + AGAIN_US_MIN);
        flow.expected.note_round_trip(now_us.saturating_sub(flow.asked.1));
        flow.told += grant.count as usize;
        if grant.count > 0 {
            flow.turns.push_back(Turns {
                left: grant.count,
                next_us: now_us + grant.after_us,
                interval_us: grant.interval_us,
            });
        }
    }
}

impl Flow {
    fn new(name: &str, pace: Option<Pace>, metrics: &Metrics) -> Self {
        Self {
            name: name.to_owned(),
            waiting: metrics.flow_waiting.of(name),
            in_flight: metrics.flow_in_flight.of(name),
            pace,
            turns: VecDeque::new(),
            ask_at_us: 0,
            satisfied_at_us: None,
            asked: (0, 0),
            expected: ExpectedFires::default(),
            told: 0,
            jobs: 0,
            told_jobs: 0,
            is_asking: false,
            silent_since_us: None,
            open_since_us: None,
            bridge: Turns::default(),
            bridge_from_us: 0,
            last_us: None,
        }
    }

    fn change(&mut self, pace: Option<Pace>) {
        if self.pace == pace {
            return;
        }
        // Turns that were given at another rate do not fit the new one.
        let rate = |pace: Option<Pace>| pace.map(|pace| pace.rate);
        if rate(self.pace) != rate(pace) {
            (self.turns, self.bridge) = Default::default();
        }
        (self.pace, self.ask_at_us) = (pace, 0);
    }

    /// Takes the turns whose time has come.
    fn take_turns(&mut self, now_us: u64) -> u32 {
        let mut come = 0;
        for turns in self.turns.iter_mut().filter(|turns| turns.next_us <= now_us) {
            come += turns.take(now_us);
            self.last_us = Some(turns.next_us - turns.interval_us);
        }
        self.turns.retain(|turns| turns.left > 0);
        come
    }

    /// What to ask for now, if anything. `begin` callbacks begin at this moment.
    fn ask(&self, load: TargetLoad, begin: u32, now_us: u64) -> Option<Ask> {
        let given = begin as usize + self.turns.iter().map(|turns| turns.left as usize).sum::<usize>();
        let wanted = load.wanting.saturating_sub(given);
        let held = load.held + given;
        // With fewer on the way, there is room for more at once, here or on another node.
        let is_counted = self.pace.is_some_and(|pace| pace.concurrency.is_some());
        let has_ended = is_counted && held < self.told;
        let is_new = wanted > 0 && self.satisfied_at_us.is_some_and(|at_us| now_us >= at_us);
        let is_due = is_new || now_us >= self.ask_at_us && (wanted > 0 || held > 0 || self.told > 0);
        (!self.is_asking && (is_due || has_ended || self.jobs > self.told_jobs)).then(|| Ask {
            wanted: u32::try_from(wanted).unwrap_or(u32::MAX),
            held: u32::try_from(held).unwrap_or(u32::MAX),
            last_ago_us: self.last_us.map(|last_us| now_us.saturating_sub(last_us)),
        })
    }

    /// When the bridge has its next turn, or begins.
    fn bridge_at_us(&self) -> Option<u64> {
        if self.bridge.left > 0 {
            return Some(self.bridge.next_us);
        }
        let begins_us = self.open_since_us.map(|since_us| since_us + BRIDGE_AFTER_US);
        begins_us.filter(|begins_us| *begins_us >= self.bridge_from_us)
    }

    /// Takes the turns of the bridge whose time has come. Only the ledger knows how many callbacks are on their way, so a flow with
    /// a concurrency has none.
    fn bridge(&mut self, pace: Pace, (led, all): (usize, usize), now_us: u64) -> u32 {
        if self.bridge_at_us().is_none_or(|at_us| now_us < at_us) {
            return 0;
        }
        let rate = pace.rate.filter(|_| pace.concurrency.is_none() && led > 0);
        let whole_us = rate.map_or(u64::MAX, Rate::interval_us);
        if self.bridge.left == 0 {
            // The others share the part of the ledger's node, which leads about as many groups as this one.
            let surviving = all.saturating_sub(led).max(led);
            self.bridge.interval_us = whole_us.saturating_mul(surviving as u64) / led.max(1) as u64;
            self.bridge.left = u32::try_from(BRIDGE_US / whole_us).unwrap_or(u32::MAX);
            self.bridge.next_us = (now_us - BRIDGE_AFTER_US).saturating_add(self.bridge.interval_us);
            self.bridge_from_us = now_us + BRIDGE_EVERY_US;
        }
        if rate.is_none() {
            self.bridge.left = 0;
        }
        self.bridge.take(now_us)
    }

    fn is_alone(&self, now_us: u64) -> bool {
        self.silent_since_us
            .is_some_and(|since_us| now_us >= since_us + ALONE_US)
    }
}

/// One callback at this node's part of the rate, for a time without the ledger. All nodes together stay below the whole. A flow without
/// a rate goes on slowly.
fn own_part(pace: Pace, (led, all): (usize, usize), now_us: u64) -> Option<Turns> {
    let interval_us = pace.rate.map_or(TELL_US, Rate::interval_us);
    let times = (all as u64).checked_div(led as u64)?;
    Some(Turns {
        left: 1,
        next_us: now_us + interval_us.saturating_mul(times),
        interval_us,
    })
}
