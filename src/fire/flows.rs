//! Keeps the limits of flows on this node: asks the node that has the ledger of a flow, and lets callbacks begin as it says.
//!
//! `core/flow/ledger.rs` has the rules. The queues hold back the fires of a limited flow until this loop gives them permits. Started by
//! `node/assemble.rs`.
//!
//! Each request to the coordinator says when the node's oldest waiting run was due. Free slots go to the node with the
//! oldest run, and nodes whose runs were due in the same second take turns (`core/flow/seniority.rs`). A slot that
//! moves to another node is idle until that node asks again, for up to 50 ms. Each slot therefore moves at most once a
//! second, so the order is only approximate.
//!
//! After a failover, the new coordinator starts after the last slot that its predecessor could have granted. A flow
//! with a low rate records each reservation in the log, so that its rate survives a failover. If the coordinator is
//! silent for 0.1 s, a node bridges the election by sending at most 4% of what the rate allows in ten seconds. After 3
//! s it continues at its own share of the rate. No node sends callbacks before it has read the directory, or paused
//! flows would run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::watch;

use crate::Metrics;
use crate::dispatch::Dispatcher;
use crate::features::jobs::JobCounts;
use crate::flows::child_flows::{LimitedQueue, Stage};
use crate::flows::flow::Flow;
use crate::flows::patterns::PatternLines;
use crate::flows::slots::LedGroups;
use crate::queues::FireQuotas;
use xcron_core::directory::Directory;
use xcron_core::flow::{Ask, Grant, Pace, TELL_US, is_pattern, target_of_flow};
use xcron_core::target::Target;
use xcron_runtime::clock::Clock;

pub(crate) mod child_flows;
mod expected;
mod flow;
mod matched;
mod patterns;
mod slots;

/// Shortest sleep. Callbacks that may begin in the meantime begin together.
const SLEEP_MIN: Duration = Duration::from_millis(1);

/// The way to the ledgers.
pub trait Ledgers: Send + Sync + 'static {
    /// Asks for callbacks of a flow, whose oldest waiting run was due at `oldest_due_ms`. `None` means no response.
    fn ask(&self, flow: Target, ask: Ask, pace: Pace, oldest_due_ms: u64) -> BoxFuture<'static, Option<Grant>>;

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

/// The inputs and the results of one iteration of the loop that applies all limits.
struct Iteration<'a> {
    now_us: u64,
    /// The time by the wall clock, which nodes can compare.
    now_ms: u64,
    groups: LedGroups,
    asking: &'a mut Asking,
    /// When the next iteration is needed.
    next_us: u64,
}

impl Iteration<'_> {
    /// Has the loop wait for the limiter's `response` to a request, and pass it to the flow.
    fn deliver_response_later(&mut self, flow_key: Target, response: BoxFuture<'static, Option<Grant>>) {
        self.asking.push(Box::pin(async move { (flow_key, response.await) }));
    }

    /// Has the loop run again at `at_us` or earlier.
    fn run_again_by(&mut self, at_us: u64) {
        self.next_us = self.next_us.min(at_us);
    }
}

struct Keeper {
    parts: FlowParts,
    flows: BTreeMap<Target, Flow>,
    jobs: JobCounts,
    /// The flows that have their limits from a pattern. The active ones are in `flows` too.
    matched: PatternLines,
    /// The directory from which the limits were taken, if it has a pattern.
    patterns: Option<Arc<Directory>>,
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
        matched: PatternLines::default(),
        patterns: None,
        is_known: false,
        quotas_of: None,
    };
    let mut asking = Asking::new();
    loop {
        let known = directory.borrow_and_update().clone();
        // Before the limits of flows, because these let fires begin.
        keeper.share_quotas(known.as_ref());
        if let Some(known) = &known {
            keeper.learn(known);
            dispatcher.note_applied(known);
        }
        let sleep = keeper.pass(&mut asking);
        let now = keeper.parts.clock.monotonic();
        let sleep = (dispatcher.keep_quotas()).map_or(sleep, |turn| sleep.min(turn.saturating_sub(now)));
        tokio::select! {
            biased;
            Some((flow, grant)) = asking.next(), if !asking.is_empty() => {
                keeper.answered(flow, grant);
                // A pass visits every flow, so one must serve all responses that have come.
                while let Some(Some((flow, grant))) = asking.next().now_or_never() {
                    keeper.answered(flow, grant);
                }
            }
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

    /// Takes over the limits and the hold in the directory. Called at least once a second, so it also ends timed pauses.
    fn learn(&mut self, directory: &Arc<Directory>) {
        // Before the first limits are set, because these let fires begin.
        self.parts.dispatcher.set_restored(directory.restored().cloned());
        self.parts.dispatcher.hold(directory.holds_firing());
        let metrics = self.parts.metrics.clone();
        metrics.firing_held.set(directory.holds_firing());
        metrics
            .continuous_backup
            .set(directory.followed().map_or(0, |mark| mark.restorable_ms / 1_000));
        metrics.last_backup.set(directory.last_backup_ms().unwrap_or(0) / 1_000);
        let now_ms = self.parts.dispatcher.now_ms();
        let limits = directory.limited_flow_keys(now_ms).into_iter().map(|key| {
            let pace = (!directory.is_flow_paused(key, now_ms)).then(|| self.pace_of(directory, key));
            (target_of_flow(key), (key, pace))
        });
        let limits: BTreeMap<Target, (&String, Option<Pace>)> = limits.collect();
        let stated = self.flows.iter().filter(|(_, flow)| flow.turn.is_none());
        let is_same = stated
            .map(|(target, flow)| (target, flow.pace))
            .eq(limits.iter().map(|(target, (_, pace))| (target, *pace)));
        if is_same && self.is_known {
            return;
        }
        self.is_known = true;

        let is_gone = |target: &Target, flow: &mut Flow| flow.turn.is_none() && !limits.contains_key(target);
        for (_, gone) in self.flows.extract_if(.., is_gone) {
            metrics.flow_waiting.remove(&gone.name);
            metrics.flow_in_flight.remove(&gone.name);
        }
        let has_pattern = limits.values().any(|(key, _)| is_pattern(key));
        self.patterns = has_pattern.then(|| directory.clone());
        let limited: BTreeSet<Target> = limits.keys().copied().collect();
        self.rematch_active_flows(&limited);

        for (target, (name, pace)) in limits {
            let metrics = (!is_pattern(name)).then_some(metrics.as_ref());
            let flow = self
                .flows
                .entry(target)
                .or_insert_with(|| Flow::new(name, pace, metrics));
            flow.change(pace);
        }
        self.pass_limits_on(&limited);
    }

    /// The flow's own limits, or else its pattern's.
    fn pace_of(&self, directory: &Directory, key: &str) -> Pace {
        let mut pace = directory.effective_pace(key);
        // Rates count in real time, which an advance of the test clock does not wait for.
        if self.parts.clock.frozen().is_some() {
            pace.rate = None;
        }
        pace
    }

    /// Tells the dispatcher and the count of jobs about new limits. `limited` are the flows with stored limits.
    fn pass_limits_on(&mut self, limited: &BTreeSet<Target>) {
        // A rate lets one callback begin at a time.
        let at_once = |pace: Pace| pace.rate.map_or(pace.concurrency.unwrap_or(u32::MAX) as usize, |_| 1);
        let connections = self
            .flows
            .iter()
            .map(|(target, flow)| (*target, flow.pace.map_or(0, at_once)));
        self.parts.dispatcher.limit_connections(connections.collect());
        let concurrency_of = |(target, flow): (&Target, &Flow)| Some((*target, flow.pace?.concurrency? as usize));
        let mut counted: BTreeMap<Target, usize> = self.flows.iter().filter_map(concurrency_of).collect();
        self.jobs.watch(counted.keys().copied());
        self.jobs.list_all_as_newly_led();

        counted.retain(|flow, _| limited.contains(flow));
        self.parts.dispatcher.set_explicit_flows(counted);
        self.parts.dispatcher.limit(limited, self.pattern_finder());
        if self.parts.clock.frozen().is_some() {
            self.parts.dispatcher.revisit_held_runs();
        }
    }

    /// Lets callbacks begin whose time has come, and asks for more. Returns how long there is nothing to do.
    fn pass(&mut self, asking: &mut Asking) -> Duration {
        let now_us = self.now_us();
        let active = self.matched.active().map(|matched| matched.flow);
        let mut queues = self.parts.dispatcher.limited_queues(active);
        // After the loads, so that a request that has just become a job is counted twice rather than not at all.
        self.jobs.update(now_us);
        let led = self.parts.ledgers.led();
        self.parts.dispatcher.note_led_groups(led);

        let mut expected = self.parts.dispatcher.take_expected();
        for (target, flow) in &mut self.flows {
            if flow.pace.is_some() {
                flow.running_jobs = self.jobs.of(*target);
                flow.runs_due_soon = flow.upcoming_runs.advance(expected.remove(target), now_us);
            }
        }

        let mut iteration = Iteration {
            now_us,
            now_ms: self.parts.dispatcher.now_ms(),
            groups: LedGroups::new(led),
            asking,
            next_us: u64::MAX,
        };
        for stage in [Stage::Own, Stage::Timers, Stage::Target] {
            self.apply_stage(stage, &mut queues, &mut iteration);
        }

        let next_turn_us = self.take_turns(&queues, now_us);
        iteration.run_again_by(next_turn_us);

        queues.retain(|queue| queue.may_start > 0);
        for queue in &queues {
            for limit in &queue.limits {
                self.flows.entry(*limit).and_modify(|flow| flow.note_permits(queue));
            }
        }
        if !queues.is_empty() {
            let permits = queues.iter().map(|queue| (queue.flow, queue.may_start));
            self.parts.dispatcher.permit(permits.collect());
        }
        Duration::from_micros(iteration.next_us.saturating_sub(now_us).min(TELL_US))
    }

    /// Applies each limit of this stage to the queues that share it.
    fn apply_stage(&mut self, stage: Stage, queues: &mut [LimitedQueue], iteration: &mut Iteration<'_>) {
        let mut by_limit = BTreeMap::<Target, Vec<_>>::new();
        for queue in queues {
            let is_of_stage = |limit: &Target| self.flows.get(limit).is_some_and(|flow| flow.stage == stage);
            if let Some(limit) = queue.limits.iter().copied().find(is_of_stage) {
                by_limit.entry(limit).or_default().push(queue);
            }
        }

        for (target, flow) in self.flows.iter_mut().filter(|(_, flow)| flow.stage == stage) {
            let mut sharing = by_limit.remove(target).unwrap_or_default();
            flow.apply(*target, &mut sharing, self.parts.ledgers.as_ref(), iteration);
        }
    }

    fn answered(&mut self, target: Target, grant: Option<Grant>) {
        let now_us = self.now_us();
        if let Some(flow) = self.flows.get_mut(&target) {
            flow.apply_limiter_response(grant, now_us);
        }
    }
}
