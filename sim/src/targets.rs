//! The targets of callbacks. An attempt connects, is recorded when its first byte is sent, and is answered as its host
//! behaves. Connections are kept alive for a while, as by the product's client, unless an attempt needs a new one.
//!
//! URLs are `http://NAME.test/...`. NAME begins with the name of a [`Behaviour`]; otherwise the target is `ok`. The path `/hang`
//! hangs on every host. The requests of long jobs go to `jobs.rs`. A NAME that ends in `-pool` says that it is busy while it has
//! three requests, or always for the path `/full`. The history leaves those responses out.

mod batches;
mod jobs;
mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use jobs::Jobs;
use parking_lot::Mutex;
use plan::{Plan, TIMEOUT, none, status};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::clock::NodeClock;
use crate::dice::Dice;
use crate::history::{self, Answered, Recorder};
use xcron_core::reason::NoAnswer;
use xcron_core::retry::{TargetAnswer, Wish};
use xcron_outbound::deliver::{
    Attempt, Attempting, BusyRule, Deliver, Delivered, Delivering, Exchanged, Exchanging, Extras, Learned, MaySend,
    Pacing, Probing,
};
use xcron_runtime::clock::Clock;
use xcron_types::id::GroupCount;

pub use jobs::JobKey;

/// Longest time to connect: `fire.connect_timeout_ms` of the product.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the product's client keeps an idle connection, in microseconds.
const KEPT_US: u64 = 2_000_000;
/// How long a target keeps an idle connection, in microseconds: minimum and maximum.
const CLOSES_US: (u64, u64) = (1_000_000, 5_000_000);
/// `Retry-After` of a busy target.
const RETRY_AFTER_MS: u64 = 2_000;

/// The status of targets that accept a request, and end its task by a header of the answer.
pub const LAST_STATUS: u16 = 299;

/// How a target behaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Behaviour {
    /// 200 within milliseconds.
    Ok,
    /// 200 within a second.
    Late,
    /// 200 after about two seconds.
    Long,
    /// 200 after some seconds, sometimes after the timeout.
    Slow,
    /// Does not answer at all.
    Hang,
    /// At random: 200, 500, a reset before or after the work, or no answer.
    Flaky,
    /// 503 with `Retry-After` at first, then 200.
    Busy,
    /// Fails most runs with 410, and sooner or later ends the task with [`LAST_STATUS`].
    Gone,
    /// 500 always.
    Broken,
    /// Accepts late or never, at random.
    Accept,
    /// Refuses connections now and then.
    Refuse,
    /// Closes idle connections, so that a request on one of them is lost.
    Closes,
    /// Resets the second request on a connection.
    Single,
    /// 200 always, but the body often says that it has failed. Its tasks must check the body.
    Coded,
}

impl Behaviour {
    /// Every behaviour with its name in URLs. Loads draw from all except the last three.
    const NAMES: [(&'static str, Self); 14] = [
        ("ok", Self::Ok),
        ("slow", Self::Slow),
        ("hang", Self::Hang),
        ("flaky", Self::Flaky),
        ("busy", Self::Busy),
        ("gone", Self::Gone),
        ("broken", Self::Broken),
        ("accept", Self::Accept),
        ("refuse", Self::Refuse),
        ("closes", Self::Closes),
        ("single", Self::Single),
        ("late", Self::Late),
        ("long", Self::Long),
        ("coded", Self::Coded),
    ];
    /// The behaviours that loads draw from.
    pub const ALL: &'static [(&'static str, Self)] = Self::NAMES.split_at(11).0;

    /// The behaviour of a URL.
    pub fn of(url: &str) -> Self {
        if url.ends_with("/hang") {
            return Self::Hang;
        }
        let host = url.trim_start_matches("http://");
        let found = Self::NAMES.iter().find(|(name, _)| host.starts_with(name));
        found.map_or(Self::Ok, |(_, behaviour)| *behaviour)
    }
}

/// How an attempt connects.
#[derive(Clone, Copy)]
struct Connecting {
    /// Time until the result.
    after: Duration,
    /// The error, if it fails.
    failed: Option<NoAnswer>,
}

/// A connection that is kept alive.
#[derive(Clone, Copy, Debug)]
struct Kept {
    /// Since when it is idle.
    since_us: u64,
    /// Time at which the target closes it.
    closes_us: u64,
}

/// The moment at which the node of an attempt crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trap {
    /// After the decision and before the request: no target sees it.
    BeforeRequest,
    /// After the target has done its work, and before its answer arrives.
    BeforeAnswer,
}

/// All targets.
#[derive(Clone, Debug)]
pub struct Targets {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Debug)]
struct Inner {
    dice: Dice,
    recorder: Recorder,
    /// Prefixes of the names of unreachable targets.
    outages: BTreeSet<String>,
    /// Nodes whose packets to a host are dropped.
    blocked: BTreeSet<(usize, String)>,
    /// Prefixes of target names. The node that makes the next attempt to such a target crashes.
    traps: BTreeMap<String, Trap>,
    /// Nodes that must crash because of such an attempt.
    crashed: Vec<usize>,
    groups: GroupCount,
    jobs: Jobs,
    /// The free slots of the targets with a pool.
    pool: Arc<Semaphore>,
}

impl Targets {
    /// Targets that write into `recorder`.
    pub fn new(seed: u64, recorder: Recorder, groups: GroupCount) -> Self {
        let inner = Inner {
            dice: Dice::new(seed, "targets"),
            jobs: Jobs::new(Dice::new(seed, "receiver of jobs")),
            recorder,
            outages: BTreeSet::new(),
            blocked: BTreeSet::new(),
            traps: BTreeMap::new(),
            crashed: Vec::new(),
            pool: Arc::new(Semaphore::new(3)),
            groups,
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
        }
    }

    /// Makes all targets whose name has this prefix unreachable, or reachable again.
    pub fn set_outage(&self, name: &str, is_out: bool) {
        let mut inner = self.inner.lock();
        if is_out {
            inner.outages.insert(name.to_owned());
        } else {
            inner.outages.remove(name);
        }
    }

    /// Drops the packets from each of these nodes to the host of its URL, and no others.
    pub fn set_blocked(&self, blocked: &[(usize, &str)]) {
        self.inner.lock().blocked = blocked
            .iter()
            .map(|(node, url)| (*node, host(url).to_owned()))
            .collect();
    }

    /// The next attempt to a target whose name has this prefix crashes its node.
    pub fn set_trap(&self, name: &str, trap: Trap) {
        self.inner.lock().traps.insert(name.to_owned(), trap);
    }

    /// Nodes that must crash since the last call.
    pub(crate) fn take_crashed(&self) -> Vec<usize> {
        std::mem::take(&mut self.inner.lock().crashed)
    }

    /// The long jobs that have started since the last call, each after the index of its attempt.
    pub(crate) fn take_started(&self) -> Vec<(usize, JobKey)> {
        std::mem::take(&mut self.inner.lock().jobs.started)
    }

    /// The report URLs of a running job, each with the index of its attempt.
    pub fn report_urls(&self, job: &JobKey) -> Vec<(usize, String)> {
        self.inner.lock().jobs.urls(job)
    }

    /// A job has ended. Unless it has succeeded, the next request with its id starts it again.
    pub fn end_job(&self, job: &JobKey, has_succeeded: bool) {
        self.inner.lock().jobs.end(job, has_succeeded);
    }

    /// The targets as the process `run` of node `node` reaches them.
    pub fn reached_from(&self, node: usize, run: u64, clock: Arc<NodeClock>) -> Arc<dyn Deliver> {
        Arc::new(Way {
            targets: self.clone(),
            node,
            run,
            clock,
            kept: Arc::default(),
        })
    }
}

#[derive(Clone)]
struct Way {
    targets: Targets,
    node: usize,
    run: u64,
    clock: Arc<NodeClock>,
    /// Kept connections, by the name of the target.
    kept: Arc<Mutex<BTreeMap<String, Kept>>>,
}

impl fmt::Debug for Way {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Way").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Deliver for Way {
    fn probe(&self, _: &str, origin: &str) -> Probing {
        let connecting = self.targets.inner.lock().connecting(self.node, origin, false);
        Box::pin(async move {
            sleep(connecting.after).await;
            Some(connecting.failed.is_none())
        })
    }

    fn deliver(&self, attempt: Attempt, may_send: MaySend) -> Delivering {
        let exchanging = self.exchange(attempt, Extras::default(), may_send);
        Box::pin(async move { exchanging.await.0 })
    }

    fn attempt_paced(&self, attempt: Attempt, extras: Extras, may_send: MaySend, pacing: Pacing) -> Attempting {
        let mut slot = None;
        if attempt.url.contains("-pool.test") {
            let pool = self.targets.inner.lock().pool.clone();
            slot = pool
                .try_acquire_owned()
                .ok()
                .filter(|_| !attempt.url.ends_with("/full"));
            if slot.is_none() {
                return Box::pin(decline(extras, may_send, pacing.busy));
            }
        }

        let exchanging = self.exchange(attempt, extras, may_send);
        Box::pin(async move {
            let exchanged = exchanging.await;
            drop(slot);
            (exchanged, Learned::default())
        })
    }

    fn exchange(&self, attempt: Attempt, extras: Extras, may_send: MaySend) -> Exchanging {
        let trap = self.targets.inner.lock().spring(self.node, &attempt.url);
        if trap == Some(Trap::BeforeRequest) {
            return Box::pin(std::future::pending());
        }
        let way = self.clone();
        Box::pin(async move {
            let decided_us = way.clock.true_us();
            let (runs, kept) = (batches::runs(&attempt, &extras.reading), way.kept_for(&attempt));
            // The attempt of a node that must crash needs no time to connect.
            let is_there = kept.is_some() || trap.is_some();
            let connecting = way.targets.inner.lock().connecting(way.node, &attempt.url, is_there);
            if !connecting.after.is_zero() {
                sleep(connecting.after).await;
            }
            if let Some(kind) = connecting.failed {
                let mut plan = none(Duration::ZERO, Answered::Lost, kind);
                for run in &runs {
                    way.begin(run, decided_us, plan);
                }
                let (answer, is_sent) = (plan.answer, false);
                return (Delivered::Ended { answer, is_sent }, plan.read(&extras.reading));
            }
            if !extras.make_claim().await || !may_send() {
                let withdrawn = runs.iter().map(|run| (run.task_id.to_string(), way.clock.true_us()));
                way.targets.inner.lock().recorder.lock().withdrawn.extend(withdrawn);
                return (Delivered::Withdrawn, None);
            }
            let mut plan = match &extras.report_to {
                Some(report_to) => way.targets.inner.lock().plan_job(&attempt, &report_to.url),
                None => way.targets.inner.lock().plan(&attempt, kept, way.clock.true_us()),
            };
            if trap.is_some() {
                plan.after = TIMEOUT;
            }
            let plans = batches::plans(&runs, &mut plan, &extras.reading, &mut way.targets.inner.lock().dice);
            let places: Vec<_> = (runs.iter().zip(&plans))
                .map(|(run, plan)| way.begin(run, decided_us, *plan))
                .collect();
            sleep(plan.after).await;
            for (place, plan) in places.into_iter().zip(plans) {
                way.end(&attempt, place, plan);
            }
            let captured = plan.read(&extras.reading);
            let (answer, is_sent) = (plan.answer, true);
            (Delivered::Ended { answer, is_sent }, captured)
        })
    }
}

/// Responds like a process without a free slot.
async fn decline(extras: Extras, may_send: MaySend, rule: BusyRule) -> (Exchanged, Learned) {
    let mut learned = Learned::default();
    if !extras.make_claim().await || !may_send() {
        return ((Delivered::Withdrawn, None), learned);
    }

    sleep(Duration::from_millis(2)).await;
    learned.is_busy = rule != BusyRule::Never;
    let answer = TargetAnswer::Status {
        code: 429,
        retry_after_ms: None,
        wish: Wish::Nothing,
    };
    ((Delivered::Ended { answer, is_sent: true }, None), learned)
}

impl Way {
    /// Takes the kept connection to the attempt's target, if there is one that it may use.
    fn kept_for(&self, attempt: &Attempt) -> Option<Kept> {
        if attempt.needs_own_connection {
            return None;
        }
        let kept = self.kept.lock().remove(host(&attempt.url))?;
        (kept.since_us + KEPT_US > self.clock.true_us()).then_some(kept)
    }

    /// Records an attempt when its first byte is sent. If none is sent, the time of the decision counts.
    fn begin(&self, attempt: &Attempt, decided_us: u64, plan: Plan) -> usize {
        let inner = self.targets.inner.lock();
        // If the node crashes before the answer, it has not received it.
        let unheard = match plan.answered {
            Answered::Status(code) | Answered::Unheard(code) => Answered::Unheard(code),
            Answered::Accepted => Answered::Unheard(202),
            Answered::Rejected => Answered::Unheard(200),
            Answered::Lost | Answered::Nothing => plan.answered,
        };
        let group = inner.groups.group_of(attempt.task_id.key().shard());
        let now_us = self.clock.true_us();
        let is_sent = !plan.after.is_zero();
        let record = history::Attempt {
            decided_us,
            at_us: if is_sent { now_us } else { decided_us },
            ended_us: (!is_sent).then_some(now_us),
            node: self.node,
            run_of_node: self.run,
            node_wall_ms: if is_sent { self.clock.wall_ms() } else { attempt.now_ms },
            group: group.0,
            task: attempt.task_id.to_string(),
            fire_id: attempt.fire_id.to_string(),
            trigger: attempt.trigger.name(),
            due_ms: attempt.due_ms,
            attempt: attempt.attempt,
            run: attempt.run,
            generation: attempt.generation,
            url: attempt.url.to_string(),
            body: String::from_utf8_lossy(&attempt.body).into_owned(),
            is_sent,
            answered: unheard,
        };
        tracing::info!(node = self.node, task = %record.task, due_ms = record.due_ms, attempt = record.attempt,
            generation = record.generation, "POST");
        let mut history = inner.recorder.lock();
        history.attempts.push(record);
        history.attempts.len() - 1
    }

    /// Records the end of an attempt. Its connection may be kept alive.
    fn end(&self, attempt: &Attempt, place: usize, plan: Plan) {
        let now_us = self.clock.true_us();
        let mut inner = self.targets.inner.lock();
        {
            let mut history = inner.recorder.lock();
            history.attempts[place].answered = plan.answered;
            history.attempts[place].ended_us = Some(now_us);
        }
        if plan.answered.is_heard() && !attempt.needs_own_connection {
            let kept = Kept {
                since_us: now_us,
                closes_us: now_us + inner.dice.within(CLOSES_US.0..CLOSES_US.1),
            };
            self.kept.lock().insert(host(&attempt.url).to_owned(), kept);
        }
    }
}

/// The name in a URL.
fn host(url: &str) -> &str {
    let rest = url.trim_start_matches("http://");
    rest.split('/').next().unwrap_or(rest)
}

impl Inner {
    /// The planned crash for this attempt, if there is one.
    fn spring(&mut self, node: usize, url: &str) -> Option<Trap> {
        let host = url.trim_start_matches("http://");
        let name = self.traps.keys().find(|name| host.starts_with(*name))?.clone();
        self.crashed.push(node);
        self.traps.remove(&name)
    }

    /// How the attempt connects. A kept connection needs no time.
    fn connecting(&mut self, node: usize, url: &str, is_there: bool) -> Connecting {
        let ms = Duration::from_millis;
        let quick = ms(self.dice.within(0..4));
        let (after, failed) = if self.outages.iter().any(|name| host(url).starts_with(name)) {
            (quick, Some(NoAnswer::Refused))
        } else if self.blocked.contains(&(node, host(url).to_owned())) {
            (CONNECT_TIMEOUT, Some(NoAnswer::ConnectTimeout))
        } else if is_there {
            (Duration::ZERO, None)
        } else {
            match Behaviour::of(url) {
                Behaviour::Accept if self.dice.chance(200) => (CONNECT_TIMEOUT, Some(NoAnswer::ConnectTimeout)),
                Behaviour::Accept => (ms(self.dice.within(50..4_000)), None),
                Behaviour::Flaky if self.dice.chance(160) => (quick, Some(NoAnswer::Refused)),
                Behaviour::Refuse if self.dice.chance(400) => (quick, Some(NoAnswer::Refused)),
                _ => (quick, None),
            }
        };
        Connecting { after, failed }
    }

    /// The attempt must be recorded next.
    fn plan_job(&mut self, attempt: &Attempt, report_url: &str) -> Plan {
        let index = self.recorder.lock().attempts.len();
        self.jobs.plan(
            index,
            &attempt.fire_id.to_string(),
            report_url,
            host(&attempt.url) == "pool.test",
        )
    }

    fn plan(&mut self, attempt: &Attempt, kept: Option<Kept>, now_us: u64) -> Plan {
        let ms = Duration::from_millis;
        let quick = ms(self.dice.within(1..20));
        match Behaviour::of(&attempt.url) {
            Behaviour::Closes if kept.is_some_and(|kept| kept.closes_us < now_us) => {
                none(quick, Answered::Lost, NoAnswer::Reset)
            }
            Behaviour::Single if kept.is_some() => none(quick, Answered::Unheard(200), NoAnswer::Reset),
            Behaviour::Late => status(ms(self.dice.within(100..700)), 200),
            Behaviour::Long => status(ms(self.dice.within(1_800..2_300)), 200),
            Behaviour::Slow if self.dice.chance(150) => none(TIMEOUT, Answered::Unheard(200), NoAnswer::Timeout),
            Behaviour::Slow => status(ms(self.dice.within(500..4_000)), 200),
            Behaviour::Hang => none(TIMEOUT, Answered::Nothing, NoAnswer::Timeout),
            // Not from the dice: both responses are in every load, and a repeated attempt gets the same one.
            Behaviour::Gone if !attempt.due_ms.is_multiple_of(7) => status(quick, 410),
            Behaviour::Gone => Plan {
                answer: TargetAnswer::Status {
                    code: LAST_STATUS,
                    retry_after_ms: None,
                    wish: Wish::EndTask,
                },
                ..status(quick, LAST_STATUS)
            },
            Behaviour::Coded if self.dice.chance(600) => Plan {
                answered: Answered::Rejected,
                body: self.dice.pick(&[r#"{"code":500}"#, "{}", "<html>"]),
                ..status(quick, 200)
            },
            Behaviour::Broken => status(quick, 500),
            Behaviour::Busy if attempt.attempt == 1 => Plan {
                answer: TargetAnswer::Status {
                    code: 503,
                    retry_after_ms: Some(RETRY_AFTER_MS),
                    wish: Wish::Nothing,
                },
                ..status(quick, 503)
            },
            Behaviour::Busy
            | Behaviour::Ok
            | Behaviour::Coded
            | Behaviour::Accept
            | Behaviour::Refuse
            | Behaviour::Closes
            | Behaviour::Single => status(quick, 200),
            Behaviour::Flaky => match self.dice.within(0..5) {
                0 | 1 => status(quick, 200),
                2 => status(quick, 500),
                3 => none(quick, Answered::Unheard(200), NoAnswer::Reset),
                _ => none(TIMEOUT, Answered::Unheard(200), NoAnswer::Timeout),
            },
        }
    }
}
