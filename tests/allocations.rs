//! Counts the allocations of a create and of a run on a real node, and fails if one needs a tenth more than is recorded here.
//!
//! Unlike a time, the count does not depend on the machine. The client and the receiver allocate nothing while it is taken.

use std::alloc::System;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{sleep, spawn};
use std::time::Duration;

use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};
use xcron_fire::Metrics;
use xcron_server::config::Config;
use xcron_server::node::{self, Basics, World};
use xcron_types::id::GroupCount;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Allocations for each task. Lower a figure when a change has improved it; raise it only for a reason that is worth the cost.
const RECORDED: [(&str, usize); 5] = [
    ("a create by the original API", 104),
    ("a create", 118),
    ("a run", 140),
    ("a create in a batch", 32),
    ("a run in a batch", 44),
];
const BATCH: usize = 1_000;

fn is_within(count: usize, recorded: usize) -> bool {
    count * 10 <= recorded * 11
}

fn allocations() -> usize {
    let stats = ALLOCATOR.stats();
    stats.allocations + stats.reallocations
}

/// Reads one HTTP message into `buffer`, and returns its length. 0 at the end of the connection.
fn read_message(stream: &mut TcpStream, buffer: &mut [u8]) -> usize {
    let mut filled = 0;
    while let Ok(read @ 1..) = stream.read(&mut buffer[filled..]) {
        filled += read;
        let text = std::str::from_utf8(&buffer[..filled]).expect("text");
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok());
        if length.map_or(body.ends_with("0\r\n\r\n"), |length| body.len() == length) {
            return filled;
        }
    }
    0
}

/// The URL of a receiver that accepts everything.
fn receiver() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/prices", listener.local_addr().expect("bound"));
    spawn(move || {
        for mut stream in listener.incoming().flatten() {
            spawn(move || {
                let mut buffer = vec![0; 1 << 20];
                while read_message(&mut stream, &mut buffer) > 0 {
                    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").expect("written");
                }
            });
        }
    });
    url
}

struct Client {
    stream: TcpStream,
    buffer: Vec<u8>,
    metrics: Arc<Metrics>,
}

impl Client {
    /// The allocations of one request and of the `runs` that it causes. Takes the cheapest round, because a node's
    /// periodic work only adds to a count, and falls into most rounds on a busy machine.
    fn cost(&mut self, path: &str, body: &str, runs: usize, rounds: usize) -> usize {
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut costs, mut before) = (Vec::with_capacity(rounds), allocations());
        for _ in 0..rounds {
            let delivered = self.metrics.outcomes.delivered.get() + runs as u64;
            self.stream.write_all(request.as_bytes()).expect("written");
            let length = read_message(&mut self.stream, &mut self.buffer);
            let response = std::str::from_utf8(&self.buffer[..length]).expect("text");
            assert!(
                response.starts_with("HTTP/1.1 20") && !response.contains("problem") && !response.contains("message"),
                "{response}"
            );
            let mut polls = 0..300_000;
            while self.metrics.outcomes.delivered.get() < delivered {
                polls.next().expect("the runs are delivered");
                sleep(Duration::from_micros(200));
            }
            let now = allocations();
            costs.push(now - std::mem::replace(&mut before, now));
        }
        costs.into_iter().min().expect("a round")
    }

    /// A slow round may include the search for overdue work, which reads each of its tasks. So this repeats until a
    /// round is within the limit. A real increase is in every round.
    fn cost_of_batched_run(&mut self, body: &str, create_cost: usize) -> usize {
        let [.., (_, recorded)] = RECORDED;
        let mut least = usize::MAX;

        for _ in 0..30 {
            let cost = self.cost("/v1/tasks:batch", body, BATCH, 2);
            least = least.min((cost - create_cost) / BATCH);
            if is_within(least, recorded) {
                break;
            }
        }
        least
    }

    fn measure(&mut self) -> [usize; RECORDED.len()] {
        let url = receiver();
        let callback = format!(r#""callback":{{"url":"{url}","body":{{"sku":4711}}"#);
        let original = format!(r#"{{"type":2,"format":"4102444800",{callback}}}}}"#);
        let task = |after: &str, more: &str| format!(r#"{{"schedule":{{"after":"{after}"}},{callback}{more}}}}}"#);
        let batch = |after: &str| format!("[{}]", vec![task(after, r#","batch":{}"#); BATCH].join(","));
        let create = self.cost("/v1/tasks", &task("1d", ""), 0, 201);
        let in_batch = self.cost("/v1/tasks:batch", &batch("1d"), 0, 5);
        [
            self.cost("/xcron/createTask", &original, 0, 201),
            create,
            self.cost("/v1/tasks", &task("1ms", ""), 1, 201) - create,
            in_batch / BATCH,
            self.cost_of_batched_run(&batch("1ms"), in_batch),
        ]
    }
}

#[tokio::test]
async fn a_create_and_a_run_allocate_no_more_than_is_recorded() {
    let (data, basics) = (tempfile::tempdir().expect("a directory"), Basics::of_this_machine());
    let config = Config {
        data: data.path().join("data"),
        groups: GroupCount::new(1).expect("a valid count"),
        ..Config::default()
    };
    let api = node::listen(([127, 0, 0, 1], 0).into()).expect("a free port");
    let (address, metrics) = (api.local_addr().expect("bound"), basics.metrics.fire.clone());
    let ((waiting, shown), (ready, is_ready)) = (node::waiting(), tokio::sync::oneshot::channel());
    let mut measured = None;
    let measuring = async {
        is_ready.await.expect("the node starts");
        let measure = move || {
            let (stream, buffer) = (TcpStream::connect(address).expect("a connection"), vec![0; 1 << 20]);
            Client {
                stream,
                buffer,
                metrics,
            }
            .measure()
        };
        measured = tokio::task::spawn_blocking(measure).await.ok();
    };
    let (open, listeners) = (
        World::open(&config, &basics, waiting, address),
        node::Listeners { api, metrics: None },
    );
    let ready = || ready.send(()).expect("the test waits");
    let running = node::run(config.clone(), basics.clone(), shown, open, listeners, ready, measuring);
    Box::pin(running).await.expect("the node stops in good order");
    let measured = measured.expect("the requests succeed");
    for ((what, recorded), count) in RECORDED.into_iter().zip(measured) {
        let is_near = is_within(count, recorded) && count * 10 >= recorded * 7;
        assert!(
            is_near,
            "{what} needs {count} allocations, but {recorded} are recorded; all figures: {measured:?}"
        );
    }
}
