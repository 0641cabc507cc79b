//! Seeded bursts from one or several nodes to modelled receivers, in virtual time.

use super::*;
use crate::deliver::limiter::model::{Dice, Handler, IN_FLIGHT_MAX, Model, Scenario};

const SEEDS: std::ops::Range<u64> = 0..3;

const NGINX: Scenario = Scenario {
    nodes: 1,
    stagger_ms: 0,
    runs: 2_000,
    usual_timeout_ms: 10_000,
    timeout_ms: 10_000,
    workers: 4,
    handler: |_, _| 250,
    time_percent: 100,
    queue_max: usize::MAX,
    hang_permille: 0,
    hang_occupies_ms: 0,
    has_proxy: true,
    lost_percent: 0,
};
const PARALLEL: Scenario = Scenario {
    workers: usize::MAX,
    ..NGINX
};

impl Scenario {
    /// Plays the scenario with every seed, and returns the highest value of `figure`.
    fn worst(self, bursts: usize, figure: fn(Model) -> u64) -> u64 {
        SEEDS
            .map(|seed| figure(self.play(bursts, seed)))
            .max()
            .expect("there are seeds")
    }
}

/// Handlers that take a second on average.
const SHAPES: [(&str, Handler); 5] = [
    ("even", |_, _| 1_000),
    ("jittery", |random, _| 900 + random % 200),
    ("uniform", |random, _| 200 + random % 1_600),
    ("long tail", |random, _| {
        300 + u64::from(random.trailing_zeros()) * 500 + (random >> 20) % 400
    }),
    ("two kinds", |random, _| {
        if random % 10 == 0 {
            5_500
        } else {
            400 + (random >> 8) % 200
        }
    }),
];

fn random_receiver(seed: u64) -> (&'static str, Scenario) {
    let mut dice = Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let (shape, handler) = dice.pick(&SHAPES);
    let workers = dice.pick(&[1, 2, 3, 4, 5, 8, 9, 16, 17, 32, 50, 100, 200]);
    let mut scenario = Scenario {
        nodes: dice.pick(&[1, 1, 3, 3, 5, 9]),
        stagger_ms: dice.pick(&[0, 0, 100]),
        runs: 1_000.max(60 * workers as u64),
        timeout_ms: dice.pick(&[30_000, 60_000, 300_000]),
        workers,
        handler,
        time_percent: dice.pick(&[2, 5, 20, 50, 100, 200, 500]),
        queue_max: dice.pick(&[128, 511, 2_048]),
        has_proxy: dice.pick(&[true, true, false]),
        ..NGINX
    };

    // Each node has at least one request in flight, and tries a second. The timeout must allow for their queue.
    let shortest_queue_ms = 2 * scenario.nodes as u64 * 10 * scenario.time_percent / workers as u64;
    scenario.timeout_ms = scenario.timeout_ms.max(shortest_queue_ms);

    // Hanging requests keep their connections, so more of them would fill the flow's requests in flight by themselves.
    let runs_per_timeout = scenario.timeout_ms * workers as u64 / (10 * scenario.time_percent);
    let mut hang_permille_max = 1_000 * IN_FLIGHT_MAX / 8 / runs_per_timeout.clamp(1, scenario.runs);
    // The limiter needs seconds to tell that a request hangs, which only a longer sale can make up for.
    if scenario.runs * 10 * scenario.time_percent / (workers as u64) < 30_000 {
        hang_permille_max = 0;
    }
    scenario.hang_permille = dice.pick(&[0, 0, 5, 20]).min(hang_permille_max);
    scenario.hang_occupies_ms = dice.pick(&[0, 30_000]);
    (shape, scenario)
}

/// Run with `--nocapture` to see the worst receivers.
#[test]
fn a_thousand_random_receivers_are_kept_busy_behind_a_short_queue() {
    let mut results = Vec::new();
    for seed in 0..1_000 {
        let (shape, scenario) = random_receiver(seed);
        let model = scenario.play(1, seed);

        // The wait is compared with one handler's time, plus the queue of two requests from each node, plus 150 ms.
        let mean_ms = model.taken.iter().map(|taken| taken.work_ms).sum::<u64>() / scenario.runs;
        let unavoidable_ms = mean_ms * 2 * scenario.nodes as u64 / scenario.workers as u64 + 150;
        let wait_percent = 100 * model.settled_wait_ms() / (mean_ms + unavoidable_ms);

        let Scenario { workers, nodes, .. } = scenario;
        let text = format!(
            "seed {seed}: {workers} workers, {shape} {} ms, {nodes} nodes, {}‰ hang for {} s, {} timeouts",
            10 * scenario.time_percent,
            scenario.hang_permille,
            scenario.hang_occupies_ms / 1_000,
            model.timeouts
        );
        results.push((model.throughput_percent(), wait_percent, text));
    }

    results.sort();
    for (throughput, wait, text) in &results[..10] {
        println!("throughput {throughput}%, wait {wait}%, {text}");
    }
    let lowest_throughput = results[0].0;
    results.sort_by_key(|(_, wait, _)| std::cmp::Reverse(*wait));
    for (throughput, wait, text) in &results[..10] {
        println!("wait {wait}%, throughput {throughput}%, {text}");
    }
    assert!(lowest_throughput >= 80 && results[0].1 <= 400);
}

#[test]
fn a_small_shops_customers_wait_for_only_a_few_handlers() {
    for (nodes, time_percent, handlers) in [(1, 20, 2), (1, 100, 2), (1, 500, 2), (3, 20, 3), (3, 500, 2)] {
        let scenario = Scenario {
            nodes,
            time_percent,
            // Even a short sale must settle: this one lasts for 15 handler times, and at least a minute.
            runs: (24_000 / time_percent).max(60),
            timeout_ms: 60_000,
            handler: |random, _| 1_000 + random % 5,
            ..NGINX
        };
        let wait_ms = scenario.worst(1, |mut model| {
            model.customer_waits_ms.sort_unstable();
            model.customer_waits_ms[model.customer_waits_ms.len() / 2]
        });
        assert!(wait_ms <= handlers * 10 * time_percent, "{wait_ms} ms: {scenario:?}");
    }
}

#[test]
fn handlers_of_ten_seconds_do_not_outlast_a_proxys_minute() {
    for nodes in [1, 3, 5] {
        let scenario = Scenario {
            nodes,
            timeout_ms: 60_000,
            handler: |_, _| 10_000,
            ..NGINX
        };
        assert_eq!(scenario.worst(2, |model| model.timeouts), 0, "{nodes}");
    }
}

#[test]
fn healthy_runs_pass_those_that_hang_on_their_path() {
    for nodes in [1, 3] {
        let scenario = Scenario {
            nodes,
            runs: 110,
            timeout_ms: 300_000,
            handler: |_, run| if run < 100 { 1_000_000 } else { 10 },
            ..PARALLEL
        };
        let last_healthy_ms = scenario.worst(1, |model| {
            let healthy = model.taken.iter().filter(|taken| taken.run >= 100);
            healthy.map(|taken| taken.sent_ms).max().expect("they are sent")
        });
        assert!(last_healthy_ms <= 30_000, "{last_healthy_ms} ms from {nodes} nodes");
    }
}

#[test]
fn a_receiver_whose_workers_are_all_stuck_gets_only_a_few_probes() {
    let scenario = Scenario {
        runs: 200,
        timeout_ms: 60_000,
        handler: |_, _| 10_000_000,
        ..NGINX
    };
    assert!(scenario.worst(1, |model| model.peak_in_flight) <= 16);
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
    assert!(NGINX.worst(1, |model| model.took_ms) <= NGINX.runs * 250 / 4 + 500);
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
        usual_timeout_ms: 3_000,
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
        assert!(scenario.worst(2, |model| model.waits_ms()[model.taken.len() - 1]) <= 4 * handler(0, 0));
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
        .worst(1, |model| model.took_ms);
        assert!(took_ms <= most_ms, "{took_ms} > {most_ms}");
    }
}

#[test]
fn a_slow_shop_that_takes_all_prices_at_once_gets_them_in_four_waves() {
    for nodes in [1, 3] {
        let scenario = Scenario {
            nodes,
            handler: |_, _| 1_000,
            ..PARALLEL
        };
        assert!(scenario.worst(1, |model| model.took_ms) <= 4_300, "{nodes}");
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
    assert!(scenario.worst(1, |model| model.took_ms) <= 34_000);
}

#[test]
fn a_known_parallel_receiver_gets_its_next_burst_at_once() {
    let scenario = Scenario {
        runs: 200,
        handler: |_, _| 1_000,
        ..PARALLEL
    };
    assert!(scenario.play(2, 0).took_ms <= 1_050);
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
    let took_ms = scenario.worst(1, |model| model.took_ms);
    assert!(took_ms <= 50 * 100, "{took_ms}");
}

#[test]
fn lost_packets_delay_only_their_own_runs() {
    let [clean_ms, lossy_ms] = [0, 2].map(|lost_percent| {
        Scenario {
            lost_percent,
            ..PARALLEL
        }
        .worst(1, |model| model.took_ms)
    });
    assert!(lossy_ms <= clean_ms + 500, "{lossy_ms} against {clean_ms}");
}

fn time_out_all(limiter: &mut Limiter) {
    let class = RequestClass::ORDINARY;
    let limit = limiter.limits(class).after_slow_start;
    let tickets: Vec<_> = (0..limit).map(|_| limiter.admit(class, Duration::ZERO)).collect();
    for ticket in tickets {
        limiter.finish(ticket, Outcome::Timeout, Duration::from_secs(1));
    }
}

#[test]
fn timeouts_lower_the_limit_below_the_first_wave() {
    let mut limiter = Limiter::new();
    time_out_all(&mut limiter);
    assert_eq!(limiter.limits(RequestClass::ORDINARY).after_slow_start, 1);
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
    assert_eq!(limiter.limits(RequestClass::ORDINARY).after_slow_start, 8);
}

#[test]
fn a_lowered_limit_is_forgotten_only_after_idleness() {
    for (idle_secs, limit) in [(9, 1), (10, 8)] {
        let mut limiter = Limiter::new();
        time_out_all(&mut limiter);
        limiter.admit(RequestClass::ORDINARY, Duration::from_secs(1 + idle_secs));
        assert_eq!(limiter.limits(RequestClass::ORDINARY).after_slow_start, limit);
    }
}

#[test]
fn a_large_receiver_that_slows_down_gets_its_limit_back_from_any_number_of_nodes() {
    for nodes in [1, 3, 9] {
        let scenario = Scenario {
            nodes,
            runs: 40 * IN_FLIGHT_MAX * nodes as u64,
            handler: |_, run| if run < 500 { 200 } else { 500 },
            ..PARALLEL
        };
        let took_ms = scenario.worst(1, |model| model.took_ms);
        assert!(took_ms <= 50 * 500, "{took_ms} ms from {nodes} nodes");
    }
}
