//! Seeded bursts from one or several nodes to modelled receivers, in virtual time.

use std::collections::{BTreeMap, VecDeque};

use super::*;

/// The default of `fire.in_flight_per_target_max`.
const IN_FLIGHT_MAX: u64 = 256;
const SEEDS: std::ops::Range<u64> = 0..3;

/// Models the receiver's request handler: given a random number and the request's sequence number, returns the handling
/// time in milliseconds.
type Handler = fn(u64, u64) -> u64;

#[derive(Clone, Copy, Debug)]
struct Scenario {
    nodes: usize,
    /// Delay between the starts of consecutive nodes.
    stagger_ms: u64,
    runs: u64,
    timeout_ms: u64,
    workers: usize,
    handler: Handler,
    /// Whether a reverse proxy in front of the workers accepts every connection at once. Without one, the limiter's
    /// trial connections wait for a worker, as requests do.
    has_proxy: bool,
    lost_percent: u64,
}

const NGINX: Scenario = Scenario {
    nodes: 1,
    stagger_ms: 0,
    runs: 2_000,
    timeout_ms: 10_000,
    workers: 4,
    handler: |_, _| 250,
    has_proxy: true,
    lost_percent: 0,
};
const PARALLEL: Scenario = Scenario {
    workers: usize::MAX,
    ..NGINX
};

enum Event {
    Wake(usize),
    Finish(usize, Ticket, Outcome),
    TrialClosed(usize, u64),
}

#[derive(Default)]
struct Model {
    random: u64,
    now_ms: u64,
    events: BTreeMap<u64, VecDeque<Event>>,
    /// When each busy worker will have finished its part of the queue, in ascending order.
    busy_until: VecDeque<u64>,
    sent: u64,
    timeouts: u64,
    longest_wait_ms: u64,
    peak_in_flight: u64,
}

impl Model {
    fn random(&mut self) -> u64 {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        self.random >> 33
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.events.entry(self.now_ms + ms).or_default().push_back(event);
    }

    /// Queues work for the next free worker, and returns the time until it is done. A timeout does not remove work from the queue.
    fn work(&mut self, workers: usize, ms: u64) -> u64 {
        while self.busy_until.front().is_some_and(|until| *until <= self.now_ms) {
            self.busy_until.pop_front();
        }
        let is_full = self.busy_until.len() == workers;
        let start = is_full
            .then(|| self.busy_until.pop_front())
            .flatten()
            .unwrap_or(self.now_ms);
        self.busy_until.insert(
            self.busy_until.partition_point(|until| *until <= start + ms),
            start + ms,
        );
        self.longest_wait_ms = self.longest_wait_ms.max(start - self.now_ms);
        start + ms - self.now_ms
    }

    fn send(&mut self, scenario: Scenario, node: usize, limiter: &mut Limiter, left: &mut u64) {
        let request_class = RequestClass::new(
            Duration::from_millis(scenario.timeout_ms),
            scenario.nodes,
            Precedence::Normal,
        );
        let now = Duration::from_millis(self.now_ms);
        while *left > 0 && limiter.in_flight < IN_FLIGHT_MAX.max(limiter.limits(request_class).worthwhile as u64) {
            if !limiter.has_room(request_class) {
                if let Some(position) = limiter.begin_trial(request_class, now) {
                    let ms = if scenario.has_proxy {
                        0
                    } else {
                        self.work(scenario.workers, 0)
                    };
                    self.after(ms, Event::TrialClosed(node, position));
                    self.after(ms + 20, Event::Wake(node));
                }
                return;
            }
            let mut ticket = limiter.admit(request_class, now);
            if self.random() % 100 < scenario.lost_percent {
                self.after(250, Event::Finish(node, ticket, Outcome::Dropped));
                continue;
            }
            limiter.mark_connected(&mut ticket, false);
            self.peak_in_flight = self.peak_in_flight.max(limiter.in_flight);
            let handler_ms = (scenario.handler)(self.random(), self.sent);
            let ms = self.work(scenario.workers, handler_ms);
            (*left, self.sent) = (*left - 1, self.sent + 1);
            if ms < scenario.timeout_ms {
                self.after(
                    ms,
                    Event::Finish(
                        node,
                        ticket,
                        Outcome::Response {
                            is_new_connection: true,
                        },
                    ),
                );
            } else {
                self.timeouts += 1;
                self.after(scenario.timeout_ms, Event::Finish(node, ticket, Outcome::Timeout));
            }
        }
    }
}

impl Scenario {
    /// Simulates `bursts` consecutive bursts, and returns the final state of the model.
    fn play(self, bursts: usize, seed: u64) -> Model {
        let mut model = Model {
            random: seed,
            ..Model::default()
        };
        let mut limiters: Vec<_> = (0..self.nodes).map(|_| Limiter::new()).collect();
        for _ in 0..bursts {
            let mut left = vec![self.runs / self.nodes as u64; self.nodes];
            for node in 0..self.nodes {
                let start_ms = node as u64 * self.stagger_ms + model.random() % 30;
                model.after(start_ms, Event::Wake(node));
                model.after(start_ms + 20, Event::Wake(node));
            }
            while let Some((now_ms, events)) = model.events.pop_first() {
                model.now_ms = now_ms;
                for event in events {
                    let (Event::Wake(node) | Event::Finish(node, ..) | Event::TrialClosed(node, _)) = event;
                    let (limiter, now) = (&mut limiters[node], Duration::from_millis(now_ms));
                    match event {
                        Event::Wake(_) => {}
                        Event::Finish(_, ticket, outcome) => limiter.finish(ticket, outcome, now),
                        Event::TrialClosed(_, position) => limiter.finish_trial(Some(position), now),
                    }
                    model.send(self, node, limiter, &mut left[node]);
                }
            }
            assert!(left.iter().all(|left| *left == 0), "stuck: {self:?}");
        }
        model
    }

    /// Plays the scenario with every seed, and returns the highest value of `figure`.
    fn worst(self, bursts: usize, figure: fn(Model) -> u64) -> u64 {
        SEEDS
            .map(|seed| figure(self.play(bursts, seed)))
            .max()
            .expect("there are seeds")
    }
}

#[test]
fn few_workers_behind_a_proxy_get_every_run_once_from_any_number_of_nodes() {
    let handlers: [Handler; 3] = [
        NGINX.handler,
        |random, _| 10 + random % 480,
        |_, number| if number < 4 { 2_000 } else { 250 },
    ];
    for handler in handlers {
        for (nodes, stagger_ms) in [(1, 0), (3, 0), (3, 5_000), (5, 0), (9, 0)] {
            let scenario = Scenario {
                nodes,
                stagger_ms,
                handler,
                ..NGINX
            };
            assert_eq!(scenario.worst(2, |model| model.timeouts), 0, "{scenario:?}");
        }
    }
}

#[test]
fn a_limited_receiver_is_kept_busy() {
    assert!(NGINX.worst(1, |model| model.now_ms) <= NGINX.runs * 250 / 4 + 500);
}

#[test]
fn a_receiver_that_seems_parallel_in_the_first_wave_gets_every_run_once() {
    for workers in [16, 32, 64] {
        let scenario = Scenario {
            workers,
            handler: |_, _| 1_000,
            ..NGINX
        };
        assert_eq!(scenario.worst(2, |model| model.timeouts), 0, "{workers}");
    }
}

#[test]
fn the_queue_follows_a_short_timeout() {
    let scenario = Scenario {
        timeout_ms: 3_000,
        ..NGINX
    };
    assert_eq!(scenario.worst(2, |model| model.timeouts), 0);
}

#[test]
fn a_single_worker_without_a_proxy_gets_a_queue_of_four() {
    let handlers: [Handler; 3] = [|_, _| 50, |_, _| 700, |_, _| 2_000];
    for handler in handlers {
        let scenario = Scenario {
            workers: 1,
            has_proxy: false,
            handler,
            ..NGINX
        };
        assert!(scenario.worst(2, |model| model.longest_wait_ms) <= 4 * handler(0, 0));
    }
}

#[test]
fn a_receiver_that_slows_down_times_out_about_what_was_in_flight() {
    let scenario = Scenario {
        handler: |_, number| if number < 500 { 20 } else { 250 },
        ..NGINX
    };
    assert!(scenario.worst(1, |model| model.timeouts) <= IN_FLIGHT_MAX * 5 / 4);
}

#[test]
fn a_slow_parallel_receiver_is_not_throttled() {
    // Without a limit, the burst takes 20 times the handler's mean, and a little more if the handler is uneven.
    let handlers: [(Handler, u64); 5] = [
        (|_, _| 1_000, 21_200),
        (|random, _| 50 + random % 1_900, 24_000),
        (|_, _| 8_000, 25 * 8_000),
        (
            |random, number| if number == 0 || random % 100 == 0 { 1 } else { 6_000 },
            25 * 6_000,
        ),
        (|_, number| if number < 500 { 20 } else { 6_000 }, 21 * 6_000),
    ];
    for (handler, most_ms) in handlers {
        let took_ms = Scenario {
            runs: 20 * IN_FLIGHT_MAX,
            handler,
            ..PARALLEL
        }
        .worst(1, |model| model.now_ms);
        assert!(took_ms <= most_ms, "{took_ms} > {most_ms}");
    }
}

#[test]
fn a_slow_shop_that_takes_all_prices_at_once_gets_them_in_three_waves() {
    for nodes in [1, 3] {
        let scenario = Scenario {
            nodes,
            handler: |_, _| 1_000,
            ..PARALLEL
        };
        assert!(scenario.worst(1, |model| model.now_ms) <= 3_300, "{nodes}");
    }
}

#[test]
fn a_small_server_gets_no_more_than_the_usual_requests_in_flight() {
    let handlers: [Handler; 4] = [|_, _| 2, |_, _| 20, |_, _| 100, |random, _| 20 + random % 160];
    for (handler, workers) in handlers
        .into_iter()
        .flat_map(|handler| [4, 16, 32].map(|count| (handler, count)))
    {
        let scenario = Scenario {
            runs: 5_000,
            workers,
            handler,
            ..NGINX
        };
        let peak = scenario.worst(2, |model| model.peak_in_flight);
        assert!(peak <= IN_FLIGHT_MAX, "{peak} for {workers} of {} ms", handler(0, 0));
    }
}

#[test]
fn a_large_receiver_with_a_limit_is_kept_busy() {
    let scenario = Scenario {
        runs: 30_000,
        workers: 1_000,
        handler: |_, _| 1_000,
        ..NGINX
    };
    assert!(scenario.worst(1, |model| model.now_ms) <= 34_000);
}

#[test]
fn a_known_parallel_receiver_gets_its_next_burst_at_once() {
    let scenario = Scenario {
        runs: 200,
        handler: |_, _| 1_000,
        ..PARALLEL
    };
    assert!(scenario.play(2, 0).now_ms - scenario.play(1, 0).now_ms <= 1_050);
}

#[test]
fn delays_on_a_busy_node_do_not_lower_the_limit() {
    // Model a busy sending node: after the first eight requests, its own load makes responses seem about a hundred
    // times slower.
    let handler: Handler = |random, number| if number < 8 { 1 } else { 50 + random % 100 };
    let scenario = Scenario {
        runs: 40 * IN_FLIGHT_MAX,
        handler,
        ..PARALLEL
    };
    assert!(scenario.worst(1, |model| model.now_ms) <= 44 * 100);
}

#[test]
fn lost_packets_delay_only_their_own_runs() {
    let [clean_ms, lossy_ms] = [0, 2].map(|lost_percent| {
        Scenario {
            lost_percent,
            ..PARALLEL
        }
        .worst(1, |model| model.now_ms)
    });
    assert!(lossy_ms <= clean_ms + 500, "{lossy_ms} against {clean_ms}");
}

#[test]
fn timeouts_take_back_what_was_learned() {
    let mut limiter = Limiter {
        load_limit: 256 * UNIT,
        ..Limiter::new()
    };
    let request_class = RequestClass::ORDINARY;
    let tickets: Vec<_> = (0..256).map(|_| limiter.admit(request_class, Duration::ZERO)).collect();
    for ticket in tickets {
        limiter.finish(ticket, Outcome::Timeout, request_class.timeout);
    }
    assert_eq!(limiter.limits(request_class).after_slow_start, 32);
}

#[test]
fn one_slow_response_beside_two_quick_ones_is_no_queue() {
    let mut limiter = Limiter::new();
    let tickets = [(); 3].map(|()| limiter.admit(RequestClass::ORDINARY, Duration::ZERO));

    for (ticket, took_ms) in tickets.into_iter().zip([500, 500, 4_000]) {
        let response = Outcome::Response {
            is_new_connection: false,
        };
        limiter.finish(ticket, response, Duration::from_millis(took_ms));
    }
    assert_eq!(limiter.limits(RequestClass::ORDINARY).after_slow_start, 32);
}

#[test]
fn a_lowered_limit_is_forgotten_only_after_idleness() {
    for (idle_secs, limit) in [(9, 2), (10, 32)] {
        let mut limiter = Limiter {
            load_limit: 2 * UNIT,
            ..Limiter::new()
        };
        limiter.admit(RequestClass::ORDINARY, Duration::from_secs(idle_secs));
        assert_eq!(limiter.limits(RequestClass::ORDINARY).after_slow_start, limit);
    }
}
