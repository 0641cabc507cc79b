//! Plays a burst from one or several nodes against a modelled receiver, in virtual time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::time::Duration;

use crate::deliver::limiter::{Limiter, Outcome, Precedence, RequestClass, Ticket};

/// The default of `fire.in_flight_per_target_max`.
pub(super) const IN_FLIGHT_MAX: u64 = 256;
/// The pause between two bursts.
const PAUSE_MS: u64 = 60_000;
/// How often a node with waiting runs checks whether a trial connection or a probe is due.
const TICK_MS: u64 = 500;

/// Models the receiver's request handler: given a random number and the run's number, returns the handling time in
/// milliseconds.
pub(super) type Handler = fn(u64, u64) -> u64;

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) nodes: usize,
    /// Delay between the starts of consecutive nodes.
    pub(super) stagger_ms: u64,
    pub(super) runs: u64,
    /// The timeout by which the limiter judges.
    pub(super) usual_timeout_ms: u64,
    /// When the node or the proxy gives up on a request. The receiver still handles it.
    pub(super) timeout_ms: u64,
    pub(super) workers: usize,
    pub(super) handler: Handler,
    /// Multiplies the handler's time.
    pub(super) time_percent: u64,
    /// The length of the receiver's queue, beyond which the proxy refuses a request. Its run is sent again.
    pub(super) queue_max: usize,
    /// How many runs of a thousand hang, and for how long each of those occupies a worker.
    pub(super) hang_permille: u64,
    pub(super) hang_occupies_ms: u64,
    /// Whether a reverse proxy in front of the workers accepts every connection at once. Without one, the limiter's
    /// trial connections wait for a worker, as requests do.
    pub(super) has_proxy: bool,
    pub(super) lost_percent: u64,
}

pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 33
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.next()).expect("31 bits") % choices.len()]
    }
}

enum Event {
    Wake,
    Tick,
    Finish(Ticket, Outcome),
    /// The request has not reached a worker, so its run waits again.
    Repeat(Ticket, Outcome, u64),
    TrialClosed(u64),
}

/// A request that the receiver has taken.
#[derive(Clone, Copy)]
pub(super) struct Taken {
    pub(super) run: u64,
    pub(super) sent_ms: u64,
    pub(super) wait_ms: u64,
    pub(super) work_ms: u64,
}

struct Node {
    limiter: Limiter,
    /// The numbers of the waiting runs, oldest first.
    waiting: VecDeque<u64>,
}

pub(super) struct Model {
    scenario: Scenario,
    dice: Dice,
    nodes: Vec<Node>,
    events: BTreeMap<u64, VecDeque<(usize, Event)>>,
    /// When each busy worker will have finished its part of the queue.
    busy_until: BinaryHeap<Reverse<u64>>,
    /// When each queued request will reach a worker.
    queue: VecDeque<u64>,
    pub(super) now_ms: u64,
    /// The time from the start of the latest burst to its last response.
    pub(super) took_ms: u64,
    pub(super) taken: Vec<Taken>,
    /// The requests that did not hang, and timed out all the same.
    pub(super) timeouts: u64,
    pub(super) peak_in_flight: u64,
    /// How long another client's request would have waited for a worker, at regular times.
    pub(super) customer_waits_ms: Vec<u64>,
}

impl Model {
    fn after(&mut self, ms: u64, node: usize, event: Event) {
        self.events
            .entry(self.now_ms + ms)
            .or_default()
            .push_back((node, event));
    }

    /// Queues work for the next free worker, and returns how long it waits.
    fn enqueue(&mut self, work_ms: u64) -> u64 {
        while self.busy_until.peek().is_some_and(|until| until.0 <= self.now_ms) {
            self.busy_until.pop();
        }
        let mut start_ms = self.now_ms;
        if self.busy_until.len() == self.scenario.workers {
            start_ms = self.busy_until.pop().expect("there is a worker").0;
            self.queue.push_back(start_ms);
        }
        self.busy_until.push(Reverse(start_ms + work_ms));
        start_ms - self.now_ms
    }

    fn note_customer_wait(&mut self) {
        let mut free_ms = self.now_ms;
        if self.busy_until.len() == self.scenario.workers {
            free_ms = free_ms.max(self.busy_until.peek().expect("there is a worker").0);
        }
        self.customer_waits_ms.push(free_ms - self.now_ms);
    }

    fn start_runs(&mut self, node: usize) {
        let timeout = Duration::from_millis(self.scenario.usual_timeout_ms);
        let class = RequestClass::new(timeout, self.scenario.nodes, Precedence::Normal);
        let now = Duration::from_millis(self.now_ms);

        loop {
            let Node { limiter, waiting } = &mut self.nodes[node];
            if waiting.is_empty() || limiter.in_flight >= IN_FLIGHT_MAX.max(limiter.limits(class).worthwhile as u64) {
                return;
            }

            let run = if limiter.has_room(class) {
                waiting.pop_front()
            } else if limiter.may_probe(class, now) {
                waiting.pop_back()
            } else {
                if let Some(position) = limiter.begin_trial(class, now) {
                    let ms = if self.scenario.has_proxy { 0 } else { self.enqueue(0) };
                    self.after(ms, node, Event::TrialClosed(position));
                    self.after(ms + 20, node, Event::Wake);
                }
                return;
            };
            let ticket = limiter.admit(class, now);
            self.send(node, ticket, run.expect("a run waits"));
        }
    }

    fn send(&mut self, node: usize, mut ticket: Ticket, run: u64) {
        let scenario = self.scenario;
        if self.dice.next() % 100 < scenario.lost_percent {
            return self.after(250, node, Event::Repeat(ticket, Outcome::Dropped, run));
        }
        let limiter = &mut self.nodes[node].limiter;
        limiter.mark_connected(&mut ticket, false);
        self.peak_in_flight = self.peak_in_flight.max(limiter.in_flight);

        while self.queue.pop_front_if(|start_ms| *start_ms <= self.now_ms).is_some() {}
        if self.queue.len() >= scenario.queue_max {
            return self.after(100, node, Event::Repeat(ticket, Outcome::Unknown, run));
        }

        let hangs = self.dice.next() % 1_000 < scenario.hang_permille;
        let work_ms = if hangs {
            scenario.hang_occupies_ms
        } else {
            ((scenario.handler)(self.dice.next(), run) * scenario.time_percent).div_ceil(100)
        };
        let wait_ms = self.enqueue(work_ms);
        self.taken.push(Taken {
            run,
            sent_ms: self.now_ms,
            wait_ms,
            work_ms,
        });

        if hangs || wait_ms + work_ms >= scenario.timeout_ms {
            self.timeouts += u64::from(!hangs);
            self.after(scenario.timeout_ms, node, Event::Finish(ticket, Outcome::Timeout));
        } else {
            let is_new_connection = true;
            let response = Outcome::Response { is_new_connection };
            self.after(wait_ms + work_ms, node, Event::Finish(ticket, response));
        }
    }

    fn play_burst(&mut self) {
        let Scenario { nodes, runs, .. } = self.scenario;
        let began_ms = self.now_ms;
        for node in 0..nodes {
            self.nodes[node].waiting = (node as u64..runs).step_by(nodes).collect();
            let start_ms = node as u64 * self.scenario.stagger_ms + self.dice.next() % 30;
            self.after(start_ms, node, Event::Tick);
            self.after(start_ms + 20, node, Event::Wake);
        }

        while let Some((now_ms, events)) = self.events.pop_first() {
            self.now_ms = now_ms;
            let now = Duration::from_millis(now_ms);
            for (node, event) in events {
                let Node { limiter, waiting } = &mut self.nodes[node];
                match event {
                    Event::Tick if !waiting.is_empty() => {
                        self.after(TICK_MS, node, Event::Tick);
                        self.note_customer_wait();
                    }
                    Event::Wake | Event::Tick => {}
                    Event::Finish(ticket, outcome) => {
                        limiter.finish(ticket, outcome, now);
                        self.took_ms = now_ms - began_ms;
                    }
                    Event::Repeat(ticket, outcome, run) => {
                        limiter.finish(ticket, outcome, now);
                        waiting.push_back(run);
                        self.after(TICK_MS, node, Event::Wake);
                    }
                    Event::TrialClosed(position) => limiter.finish_trial(Some(position), now),
                }
                self.start_runs(node);
            }
        }
        assert!(
            self.nodes.iter().all(|node| node.waiting.is_empty()),
            "stuck: {:?}",
            self.scenario
        );
        self.now_ms += PAUSE_MS;
    }

    /// The waits in the receiver's queue, in ascending order.
    pub(super) fn waits_ms(&self) -> Vec<u64> {
        let mut waits: Vec<u64> = self.taken.iter().map(|taken| taken.wait_ms).collect();
        waits.sort_unstable();
        waits
    }

    /// The average wait in the second half of the burst, when the limits have had time to settle.
    pub(super) fn settled_wait_ms(&self) -> u64 {
        let later = &self.taken[self.taken.len() / 2..];
        later.iter().map(|taken| taken.wait_ms).sum::<u64>() / later.len() as u64
    }

    /// The burst's throughput in percent of the receiver's: when the last run would have reached a worker if all had
    /// been queued at once, against when it did.
    pub(super) fn throughput_percent(&self) -> u64 {
        let mut workers: BinaryHeap<_> = (0..self.scenario.workers).map(|_| Reverse(0)).collect();
        let mut ideal_ms = 0;
        for taken in &self.taken {
            ideal_ms = workers.pop().expect("there is a worker").0;
            workers.push(Reverse(ideal_ms + taken.work_ms));
        }
        let starts_ms = self.taken.iter().map(|taken| taken.sent_ms + taken.wait_ms);
        100 * ideal_ms / starts_ms.max().expect("there are runs")
    }
}

impl Scenario {
    /// Plays `bursts` bursts with pauses between them, and returns the final state of the model.
    pub(super) fn play(self, bursts: usize, seed: u64) -> Model {
        let new_node = |_| Node {
            limiter: Limiter::new(),
            waiting: VecDeque::new(),
        };
        let mut model = Model {
            scenario: self,
            dice: Dice(seed),
            nodes: (0..self.nodes).map(new_node).collect(),
            events: BTreeMap::new(),
            busy_until: BinaryHeap::new(),
            queue: VecDeque::new(),
            now_ms: 0,
            took_ms: 0,
            taken: Vec::new(),
            timeouts: 0,
            peak_in_flight: 0,
            customer_waits_ms: Vec::new(),
        };
        for _ in 0..bursts {
            model.play_burst();
        }
        model
    }
}
