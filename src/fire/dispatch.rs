//! Makes attempts: takes queued fires as the limits allow, reads the task, sends the callback, and reports the outcome to the
//! log.
//!
//! A queued fire needs only a few bytes; the task and its body are read when its turn comes (`dispatch/attempt.rs`). Pure
//! functions decide what is due and what an answer means (`core/due.rs`, `core/retry.rs`). `core/apply/` changes the task.
//! `dispatch/record.rs` and `dispatch/outcomes.rs` write to the log. `dispatch/prepare.rs` and `dispatch/ahead.rs` work before the due time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use self::batch::{BatchBytes, WaitingRun};
use self::outcomes::PendingOutcome;
use crate::features::jobs::{JobCounts, ReportUrls};
use crate::flows::child_flows::LimitedQueue;
use crate::lane_owners::LaneOwners;
use crate::metrics::Metrics;
use crate::outbox::Outbox;
use crate::queues::{FireQuotas, PROBES, PatternFinder, QueueLimits, Queues, TargetLoad};
use crate::recorder::Recorder;
use crate::recovery::Recovery;
use crate::speeds::Speeds;
use crate::throttle::CreatePace;
use crate::window::{Ticket, Work};
use crate::windows::Windows;
use xcron_cluster::admin::SuspectTargets;
use xcron_cluster::raft::{Group, Groups};
use xcron_cluster::router::jobs::LiveOutputs;
use xcron_core::activity::{FlowActivity, NodeActivity};
use xcron_core::flow::{parts_of, target_of_flow};
use xcron_core::reason::Reason;
use xcron_core::retry::RetryPolicy;
use xcron_core::target::Target;
use xcron_outbound::deliver::{Deliver, LocalLimit};
use xcron_runtime::clock::Clock;
use xcron_runtime::disk::Space;
use xcron_runtime::entropy::Entropy;
use xcron_runtime::events::Events;
use xcron_runtime::failure::Failure;
use xcron_runtime::log_limit::LogLimit;
use xcron_runtime::metrics::Counter;
use xcron_runtime::searches::Searches;
use xcron_runtime::trusted_clock::TrustedClock;
use xcron_types::flows::LearnedLimits;
use xcron_types::id::{GroupId, TaskKey};
use xcron_types::limits::BATCHED_RUNS_MAX;
use xcron_types::task::Capture;

/// Fires of one target that one group may have queued and in flight, at least.
const PER_GROUP_MIN: usize = 64;

/// All groups together may have so many full batches of one flow queued and in flight.
const BATCHES_AT_ONCE: usize = 16;

/// Delay before a task is tried again whose outcome could not be reported or whose schedule could not be read, in milliseconds.
const REQUEUE_MS: u64 = 500;

/// While the node stops: how often it checks whether the last outcomes can still be recorded, and after how many negative checks
/// in a row it gives up.
const STRANDED_POLL_INTERVAL: Duration = Duration::from_millis(50);
const STRANDED_POLLS: u32 = 10;

mod ahead;
mod attempt;
mod attempt_report;
mod batch;
mod bursts;
mod busy;
mod calendar;
mod claim;
mod concurrent;
mod count;
mod enqueue;
mod jobs;
mod late;
mod loaded_task;
mod lost;
mod outcomes;
mod pacing;
mod patterns;
mod paused_targets;
mod persistent;
mod prepare;
mod read;
mod record;
mod responses;
mod restored;
mod slot;
mod timed_pauses;
mod waiting_runs;

/// A task that is due and was taken from the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Queued {
    pub group: GroupId,
    pub key: TaskKey,
    /// The calls to `on_result` are due, and not the fires.
    pub is_result: bool,
    /// The leadership under which it was taken.
    pub generation: u64,
    /// The number of its ticket.
    pub number: u64,
    /// The target for which it was taken.
    pub target: Target,
}

impl Queued {
    pub fn new(group: GroupId, ticket: Ticket) -> Self {
        Self {
            group,
            key: ticket.work.key,
            is_result: ticket.work.is_result,
            generation: ticket.generation,
            number: ticket.number,
            target: ticket.target,
        }
    }

    fn id(&self) -> (GroupId, u64, u64) {
        (self.group, self.generation, self.number)
    }

    /// The ticket by which the window knows it.
    pub fn ticket(&self) -> Ticket {
        Ticket {
            work: Work {
                key: self.key,
                is_result: self.is_result,
            },
            generation: self.generation,
            number: self.number,
            target: self.target,
        }
    }
}

/// What is done before a burst, and what may wait until after it. The default does neither.
#[derive(Clone, Copy, Debug, Default)]
pub struct BurstLimits {
    /// How long before their due time tasks are read, in milliseconds, and how many bytes of them all groups together keep.
    pub prepare_ms: u64,
    pub prepared_bytes: usize,
    /// How long before a due time a connection may be opened, in milliseconds.
    pub preconnect_ms: u64,
    /// Most delivered runs whose outcomes are held back.
    pub unrecorded_max: usize,
}

pub struct DispatchParts {
    /// The groups, to read tasks and report outcomes.
    pub groups: Groups,
    /// The windows: an attempt starts only if they allow it.
    pub windows: Windows,
    pub limits: QueueLimits,
    pub bursts: BurstLimits,
    /// Open files limit the callbacks in flight. One that connects may need two.
    pub lacks_files: bool,
    pub deliver: Arc<dyn Deliver>,
    /// For tasks that do not set `capture`.
    pub capture: Capture,
    pub space: Space,
    /// Signs the report URLs of long jobs.
    pub report_urls: ReportUrls,
    /// The policy for tasks without one of their own, if the node's settings state one.
    pub retry: Option<RetryPolicy>,
    /// How long a finished task is kept, in milliseconds.
    pub retention_ms: u64,
    /// How long a finished task with failed fires is kept, in milliseconds.
    pub failed_retention_ms: u64,
    /// Whether `failed_retention_ms` also ends the failures that would otherwise wait for a person.
    pub expires_open_failures: bool,
    pub clock: Arc<dyn Clock>,
    pub trusted_clock: TrustedClock,
    /// Random numbers for the jitter of retries.
    pub entropy: Arc<dyn Entropy>,
    pub metrics: Arc<Metrics>,
    /// Stops the node after a fault of the store.
    pub failure: Failure,
}

/// Cheap handle to the dispatcher.
#[derive(Clone)]
pub struct Dispatcher(Arc<Inner>);

struct Inner {
    parts: DispatchParts,
    /// Tells of the fires that end.
    events: Events,
    pace: Arc<CreatePace>,
    searches: Searches,
    /// When this dispatcher was created, by the monotonic clock.
    started_ms: u64,
    queues: Mutex<Queues<Target, WaitingRun>>,
    outbox: Mutex<Outbox<PendingOutcome>>,
    /// Notified when held outcomes have been recorded.
    write_finished: Notify,
    batch_bytes: Mutex<BatchBytes>,
    flow_statistics: Mutex<Speeds>,
    /// The limited flows: how many connections each can use at once, and when its next fires are due, by the monotonic clock.
    flow_connections: Mutex<BTreeMap<Target, usize>>,
    expected: Mutex<BTreeMap<Target, Vec<(Duration, usize)>>>,
    /// About how many nodes lead groups, and so share each burst.
    sending_nodes: AtomicUsize,
    /// The fires in flight that have a second permit: group, generation and number.
    connecting: Mutex<BTreeSet<(GroupId, u64, u64)>>,
    recorder: Mutex<Recorder>,
    busy_responses: Counter,
    recovery: Recovery,
    lane_owners: LaneOwners,
    late_runs: late::LateRuns,
    live_outputs: LiveOutputs,
    /// Limits the log lines about failed fires, by target, and about attempts that this node could not make.
    failure_log_limit: LogLimit<Target>,
    not_tried: LogLimit<&'static str>,
    /// Notified when a limited target has got a fire, or has finished one, and when a namespace has to wait for its rate.
    wanted: Notify,
    /// When [`Dispatcher::keep_quotas`] is called again at the latest, by the monotonic clock.
    next_turn: Mutex<Option<Duration>>,
    /// Whether it is known which targets are limited. Nothing begins before.
    knows_limits: AtomicBool,
    /// The revision of the directory whose pauses, limits and hold are in effect.
    applied_revision: AtomicU64,
    /// The cluster holds all firing.
    is_held: AtomicBool,
    restored: parking_lot::RwLock<Option<xcron_core::directory::Restored>>,
    /// Number of fires that are being attempted or reported.
    active: AtomicUsize,
    became_idle: Notify,
    /// Numbers of callback requests that are on their way: those that began before `is_told_to_stop`, and after.
    calling: [AtomicUsize; 2],
    is_told_to_stop: AtomicBool,
    suspects: SuspectTargets,
    /// No new fire starts any more.
    is_stopping: AtomicBool,
    /// Bytes of prepared rows that one group may have.
    prepared_bytes_max: usize,
}

impl Dispatcher {
    pub(crate) fn expires_open_failures(&self) -> bool {
        self.0.parts.expires_open_failures
    }

    pub fn new(parts: DispatchParts) -> Self {
        Self::counting_busy(parts, Counter::default())
    }

    /// Like [`Self::new`], with a metric for the responses of busy receivers.
    pub fn counting_busy(parts: DispatchParts, busy_responses: Counter) -> Self {
        let queues = Mutex::new(Queues::new(parts.limits).counting_connects(parts.lacks_files));
        // An alert needs a series that is there before anything has happened.
        drop(parts.metrics.not_tried.of(LocalLimit::Files.name()));
        let started_ms = parts.clock.monotonic_ms();
        Self(Arc::new(Inner {
            busy_responses,
            prepared_bytes_max: parts.bursts.prepared_bytes / parts.windows.count().max(1),
            outbox: Mutex::new(Outbox::new(parts.bursts.unrecorded_max)),
            write_finished: Notify::new(),
            batch_bytes: Mutex::default(),
            flow_statistics: Mutex::default(),
            flow_connections: Mutex::default(),
            expected: Mutex::default(),
            sending_nodes: AtomicUsize::new(1),
            events: Events::default(),
            pace: Arc::default(),
            searches: Searches::new(parts.groups.blocking().clone()),
            recovery: Recovery::new(parts.groups.clone(), parts.entropy.clone()),
            lane_owners: LaneOwners::default(),
            late_runs: late::LateRuns::default(),
            live_outputs: LiveOutputs::default(),
            parts,
            started_ms,
            queues,
            connecting: Mutex::default(),
            recorder: Mutex::default(),
            failure_log_limit: LogLimit::every(record::LOG_PAUSE),
            not_tried: LogLimit::every(record::LOG_PAUSE),
            wanted: Notify::new(),
            next_turn: Mutex::default(),
            knows_limits: AtomicBool::new(false),
            applied_revision: AtomicU64::new(0),
            restored: parking_lot::RwLock::default(),
            is_held: AtomicBool::new(false),
            active: AtomicUsize::new(0),
            became_idle: Notify::new(),
            calling: Default::default(),
            is_told_to_stop: AtomicBool::new(false),
            suspects: SuspectTargets::default(),
            is_stopping: AtomicBool::new(false),
        }))
    }

    /// Makes and checks the report URLs of long jobs.
    pub fn report_urls(&self) -> &ReportUrls {
        &self.0.parts.report_urls
    }

    /// The targets to which attempts have failed to connect.
    pub fn suspects(&self) -> &SuspectTargets {
        &self.0.suspects
    }

    /// What happens on this node.
    pub fn events(&self) -> &Events {
        &self.0.events
    }

    /// The long searches in schedules. Fires take turns with all others of this node.
    pub fn searches(&self) -> &Searches {
        &self.0.searches
    }

    /// Makes creates give way to the fires.
    pub fn pace(&self) -> &Arc<CreatePace> {
        &self.0.pace
    }

    pub(crate) fn lane_owners(&self) -> &LaneOwners {
        &self.0.lane_owners
    }

    /// How many fires of a target one group may have here. Few if the target does not answer.
    pub fn per_group_max(&self, target: Target) -> usize {
        let queues = self.0.queues.lock();
        if queues.is_silent(target) {
            return PROBES;
        }

        // All groups together can fill the flow's limit twice. A few busy groups can do so too.
        let usual_width = self.0.parts.limits.in_flight_per_target_max;
        let mut runs = 2 * queues.width(target).unwrap_or(usual_width);
        if queues.has_batches(target) {
            runs = runs.max(BATCHES_AT_ONCE * usize::from(BATCHED_RUNS_MAX));
        }
        (runs / self.0.parts.windows.count().max(1)).max(PER_GROUP_MIN)
    }

    /// Drops the queued fires of a group whose leadership has ended.
    pub fn forget(&self, group: GroupId) {
        self.0.queues.lock().retain(|waiting| waiting.run.group != group);
    }

    /// From now on the fires of these targets, and of the flows that match a pattern, begin only with a permit. Before the
    /// first call no fire begins at all: after a restart a paused flow would fire.
    pub(crate) fn limit(&self, targets: &BTreeSet<Target>, patterns: Option<PatternFinder<Target>>) {
        {
            let mut queues = self.0.queues.lock();
            queues.set_patterns(patterns);
            queues.limit(targets);
        }
        self.0.knows_limits.store(true, Ordering::SeqCst);
        self.start_allowed();
    }

    /// From now on these quotas of namespaces hold.
    pub fn set_quotas(&self, quotas: Option<FireQuotas>) {
        let now = self.0.parts.clock.monotonic();
        self.0.queues.lock().set_quotas(quotas, now);
        self.start_allowed();
    }

    /// Starts the fires that have waited for the rate of their namespace. Returns when to call it again, by the monotonic clock.
    /// If that becomes earlier, [`Self::wants_permits`] completes.
    pub fn keep_quotas(&self) -> Option<Duration> {
        let now = self.0.parts.clock.monotonic();
        if self.0.next_turn.lock().take_if(|at| *at <= now).is_some() {
            self.start_allowed();
        }
        *self.0.next_turn.lock()
    }

    /// Holds all firing, or ends the hold. What came due during a hold counts as missed, as if the cluster had been down.
    pub fn hold(&self, is_held: bool) {
        if self.0.is_held.load(Ordering::SeqCst) == is_held {
            return;
        }
        let (parts, now_ms) = (&self.0.parts, self.0.parts.trusted_clock.best_ms());
        for group in parts.groups.with_tasks() {
            parts.windows.of(group.id()).with(|window| window.begin_firing(now_ms));
        }
        self.0.is_held.store(is_held, Ordering::SeqCst);
        self.start_allowed();
    }

    /// What each of these limited targets has.
    pub fn loads(&self, targets: impl Iterator<Item = Target>) -> Vec<TargetLoad> {
        let queues = self.0.queues.lock();
        targets.map(|target| queues.load(target)).collect()
    }

    /// The queues that have runs, and to which any limit applies. Of those under a pattern, it lists only `matched`.
    pub(crate) fn limited_queues(&self, matched: impl Iterator<Item = Target>) -> Vec<LimitedQueue> {
        let queues = self.0.queues.lock();
        let describe = |flow| {
            let load = queues.load(flow);
            LimitedQueue {
                flow,
                limits: queues.limits_of(flow).collect(),
                load,
                runs_at_next_limit: load.wanting.min(queues.room(flow)),
                oldest_due_ms: queues.first_wanting(flow).map_or(u64::MAX, |waiting| waiting.due_ms),
                may_start: 0,
            }
        };
        let flows = queues.needing_permits().chain(matched);
        let with_runs = flows.filter(|flow| queues.counts(*flow) != (0, 0));
        with_runs.map(describe).collect()
    }

    /// This node has begun to lead a group, whose jobs now count for their flows here.
    pub(crate) fn note_leading(&self) {
        self.0.wanted.notify_one();
    }

    /// An empty count of this node's running jobs.
    pub(crate) fn job_counts(&self) -> JobCounts {
        let parts = &self.0.parts;
        JobCounts::new(parts.groups.clone(), parts.windows.changed_jobs.clone())
    }

    /// Lets so many more fires of each target begin.
    pub fn permit(&self, permits: Vec<(Target, u32)>) {
        {
            let mut queues = self.0.queues.lock();
            for (target, count) in permits {
                queues.permit(target, count);
            }
        }
        self.start_allowed();
    }

    /// Completes when a limited target has got a fire, or has finished one.
    pub async fn wants_permits(&self) {
        self.0.wanted.notified().await;
    }

    /// Targets that do not answer, and for which fires wait or run.
    pub fn silent_targets(&self) -> usize {
        self.0.queues.lock().silent()
    }

    /// Sets the gauges of what is done before and after bursts.
    pub fn measure_bursts(&self, now_ms: u64) {
        let DispatchParts { metrics, groups, .. } = &self.0.parts;
        let prepared = groups.with_tasks().map(|group| group.store().prepared_bytes());
        metrics.prepared_bytes.set(prepared.sum::<usize>());
        metrics.unrecorded.set(self.0.outbox.lock().unrecorded());
        metrics
            .unreachable
            .set(self.0.flow_statistics.lock().count_unreachable(now_ms));
    }

    fn unreachable(&self, flow: Target) -> Option<(u64, Reason)> {
        let now_ms = self.0.parts.trusted_clock.best_ms();
        self.0.flow_statistics.lock().unreachable(flow, now_ms)
    }

    /// Number of queued fires, and of fires in flight. A fire that waits for its target's adaptive limit counts as
    /// queued, although it holds a permit.
    pub fn load(&self) -> (usize, usize) {
        let held = self.0.parts.deliver.held_attempts();
        let queues = self.0.queues.lock();
        let held = queues.in_flight().min(held.values().map(|held| held.count).sum());
        (queues.waiting() + held, queues.in_flight() - held)
    }

    /// The firing's part of this node's activity. `limited` are the keys of the flows with limits: a paused one makes no attempt, by
    /// which its name would be known.
    pub fn activity<'a>(&self, now_ms: u64, limited: impl Iterator<Item = &'a String>) -> NodeActivity {
        let (mut flows, seconds) = {
            let mut recorder = self.0.recorder.lock();
            (recorder.flows(now_ms), recorder.seconds())
        };
        for key in limited {
            flows
                .entry(target_of_flow(key))
                .or_insert_with(|| (key.clone(), FlowActivity::default()));
        }

        // A follower's name is unknown until its first attempt, so its waiting runs count for its nearest limit.
        for queue in self.limited_queues(std::iter::empty()) {
            if !flows.contains_key(&queue.flow)
                && let Some((_, activity)) = queue.limits.first().and_then(|limit| flows.get_mut(limit))
            {
                activity.waiting += queue.load.wanting as u64;
            }
        }

        self.count_unlisted_for_their_patterns(&mut flows);

        let held = self.0.parts.deliver.held_attempts();
        let flow = |(target, (key, recorded))| {
            let mut activity = self.0.queues.lock().activity(target);
            let held = activity
                .in_flight
                .min(held.get(&target).map_or(0, |held| held.count as u64));
            activity.waiting += held;
            activity.in_flight -= held;
            activity.add(recorded);
            (key, activity)
        };
        let (queued, in_flight) = self.load();
        NodeActivity {
            seconds,
            flows: flows.into_iter().map(flow).collect(),
            in_flight: in_flight as u64,
            waiting: (queued + self.0.parts.windows.overdue(now_ms)) as u64,
            ..NodeActivity::default()
        }
    }

    /// What this node has learned of the targets of a namespace, by the keys of their flows.
    pub fn learned(&self, namespace: &str) -> BTreeMap<String, LearnedLimits> {
        let flows = self.0.recorder.lock().flows(self.0.parts.trusted_clock.best_ms());
        let (now, speeds) = (self.0.parts.clock.monotonic(), self.0.flow_statistics.lock());
        let own = flows.into_iter().filter(|(_, (key, _))| parts_of(key).0 == namespace);
        own.filter_map(|(target, (key, _))| Some((key, speeds.learned(target, now)?)))
            .collect()
    }

    /// Starts no further fires. Claimed fires are still attempted, because no other leadership may do it.
    pub fn stop_beginning(&self) {
        self.0.is_stopping.store(true, Ordering::SeqCst);
    }

    /// Completes when nothing is in flight and every outcome is in the log. This stays so only after [`Self::stop_beginning`].
    pub async fn idle(&self) {
        loop {
            let became_idle = self.0.became_idle.notified();
            if self.0.active.load(Ordering::SeqCst) == 0 {
                return;
            }
            became_idle.await;
        }
    }

    /// Completes when no callback is on its way any more and the remaining outcomes cannot be recorded: another node leads, or
    /// there is no majority.
    pub async fn stranded(&self) {
        let mut looks = 0;
        while looks < STRANDED_POLLS {
            tokio::time::sleep(STRANDED_POLL_INTERVAL).await;
            let is_calling = self.0.calling.iter().any(|count| count.load(Ordering::SeqCst) > 0);
            let can_record = |group: &Group| group.has_fires() && group.may_act();
            let is_hopeful = is_calling || self.0.parts.groups.with_tasks().any(|group| can_record(&group));
            looks = if is_hopeful { 0 } else { looks + 1 };
        }
    }

    /// A fire in flight has its connection, or needs none. `true` if that frees a permit.
    fn release_connect_permit(&self, fire: Queued) -> bool {
        let had_two = self.0.parts.lacks_files && self.0.connecting.lock().remove(&fire.id());
        if had_two {
            self.0.queues.lock().connected(fire.target);
        }
        had_two
    }

    /// The request of this fire has ended, or it needed none. Returns how busy its flow is.
    fn release_permit(&self, fire: Queued) -> Pressure {
        self.release_connect_permit(fire);
        let target = fire.target;
        let mut queues = self.0.queues.lock();
        // A follower needs no permit once it is idle, but its host has then got a free slot.
        let was_limited = queues.needs_permit(target);
        queues.finish(target);
        if was_limited {
            self.0.wanted.notify_one();
        }
        match queues.counts(target) {
            (0, ..IN_FLIGHT_BUSY) => Pressure::Calm,
            (0, _) => Pressure::Busy,
            _ => Pressure::Backlog,
        }
    }
}

/// From so many requests in flight on, a flow is at the end of a burst.
const IN_FLIGHT_BUSY: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pressure {
    Calm,
    Busy,
    /// Fires wait for their turn.
    Backlog,
}

/// The time to the next whole second of the monotonic clock, at which the loops of all groups wake too.
fn until_next_second(clock: &dyn Clock) -> Duration {
    let now = clock.monotonic();
    Duration::from_secs(now.as_secs() + 1).saturating_sub(now)
}
