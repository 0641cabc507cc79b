//! Keeps the limits of flows on this node: asks the node that has the ledger of a flow, and lets callbacks begin as it says.
//!
//! `core/flow/ledger.rs` has the rules. The queues hold back the fires of a limited flow until this loop gives them permits. Started by
//! `node/assemble.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;

use crate::Metrics;
use crate::dispatch::Dispatcher;
use crate::features::jobs::JobCounts;
use crate::flows::flow::Flow;
use crate::flows::followers::{Follower, share, uncleared_load};
use crate::queues::{FireQuotas, TargetLoad};
use xcron_core::directory::Directory;
use xcron_core::flow::{Ask, Grant, Pace, TELL_US, target_of_flow};
use xcron_core::target::Target;
use xcron_runtime::clock::Clock;

mod expected;
mod flow;
pub(crate) mod followers;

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

/// The inputs and the results of one pass over the limited flows.
struct Pass<'a> {
    now_us: u64,
    /// How many groups this node leads, and how many there are.
    led: (usize, usize),
    asking: &'a mut Asking,
    /// When the next pass is needed.
    next_us: u64,
    /// The permits that flows have given to their own runs.
    own_permits: Vec<(Target, u32)>,
    /// The permits that hosts have given to their followers.
    follower_permits: Vec<(Target, u32)>,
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
        let now_us = self.now_us();
        let targets: Vec<Target> = self.flows.keys().copied().collect();
        let loads = self.parts.dispatcher.loads(targets.iter().copied());
        let mut followers = self.parts.dispatcher.followers();
        // After the loads, so that a request that has just become a job is counted twice rather than not at all.
        self.jobs.update(now_us);
        let led = self.parts.ledgers.led();
        self.parts.dispatcher.note_led_groups(led);

        let mut expected = self.parts.dispatcher.take_expected();
        for ((target, flow), load) in self.flows.iter_mut().zip(&loads) {
            flow.waiting.set(load.wanting);
            flow.in_flight.set(load.held);
            if flow.pace.is_some() {
                flow.jobs = self.jobs.of(*target);
                flow.ahead = flow.expected.advance(expected.remove(target), now_us);
            }
        }

        let mut pass = Pass {
            now_us,
            led,
            asking,
            next_us: u64::MAX,
            own_permits: Vec::new(),
            follower_permits: Vec::new(),
        };
        for follower in &mut followers {
            self.clear(follower, &mut pass);
        }

        for (target, load) in targets.into_iter().zip(loads) {
            if followers.iter().all(|follower| follower.flow != target) {
                self.give_permits(target, load, &followers, &mut pass);
            }
        }

        if !pass.own_permits.is_empty() {
            self.parts.dispatcher.permit(pass.own_permits);
        }
        if !pass.follower_permits.is_empty() {
            self.parts.dispatcher.permit_followers(pass.follower_permits);
        }
        Duration::from_micros(pass.next_us.saturating_sub(now_us).min(TELL_US))
    }

    /// Applies a follower's own limits, and lowers `load.wanting` to the runs that now wait only for the host's.
    fn clear(&mut self, follower: &mut Follower, pass: &mut Pass<'_>) {
        let Some(flow) = self.flows.get_mut(&follower.flow) else {
            return;
        };

        // Runs may have been deleted, or paused, since they were cleared.
        let clearable = if flow.pace.is_some() { follower.load.wanting } else { 0 };
        flow.cleared = flow.cleared.min(clearable);

        let load = uncleared_load(follower.load, flow.cleared, flow.pace);
        let passed = flow.advance(follower.flow, load, self.parts.ledgers.as_ref(), pass);
        flow.cleared = (flow.cleared + passed as usize).min(clearable);
        follower.load.wanting = flow.cleared;
    }

    /// Applies the limits of a flow that follows none, and shares its permits with its followers.
    fn give_permits(&mut self, target: Target, own_load: TargetLoad, followers: &[Follower], pass: &mut Pass<'_>) {
        let Some(flow) = self.flows.get_mut(&target) else {
            return;
        };
        flow.cleared = 0;

        let followers: Vec<&Follower> = followers.iter().filter(|follower| follower.host == target).collect();
        let mut load = own_load;
        for follower in &followers {
            load.wanting += follower.load.wanting;
            load.held += follower.load.held;
        }

        let count = flow.advance(target, load, self.parts.ledgers.as_ref(), pass);
        if count == 0 {
            return;
        }
        if followers.is_empty() {
            return pass.own_permits.push((target, count));
        }

        let mut wanted = vec![own_load.wanting];
        wanted.extend(followers.iter().map(|follower| follower.load.wanting));
        let shares = share(count, &wanted, &mut flow.next_sharer);

        pass.own_permits.push((target, shares[0]));
        for (follower, &permits) in followers.iter().zip(&shares[1..]) {
            pass.follower_permits.push((follower.flow, permits));
            if let Some(flow) = self.flows.get_mut(&follower.flow) {
                flow.cleared = flow.cleared.saturating_sub(permits as usize);
            }
        }
    }

    fn answered(&mut self, target: Target, grant: Option<Grant>) {
        let now_us = self.now_us();
        if let Some(flow) = self.flows.get_mut(&target) {
            flow.answered(grant, now_us);
        }
    }
}
