//! A node is killed with `kill -9` at random moments under load, again and again on the same data. No acknowledged task is
//! lost, no callback is early, and only callbacks in flight at the kill are repeated.
//!
//! `XCRON_TEST_KILL_ROUNDS` sets the number of rounds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::harness::client::{CallResult, Client, one_shot, periodic};
use crate::harness::node::{Node, Place};
use crate::harness::oracle::Oracle;
use crate::harness::sink::{Arrival, Sink};
use crate::harness::{eventually, random, setting, wall_ms, wall_secs};

/// Rounds in the gate.
const ROUNDS: u64 = 20;
const CONNECTIONS: u64 = 16;
/// Crontab tasks that exist during all rounds.
const PERIODIC: [&str; 3] = ["cron-0", "cron-1", "cron-2"];
const MINUTE_MS: u64 = 60_000;
/// How long before a kill an answered attempt may still be unrecorded, and so be repeated. In milliseconds. Normally two
/// fsyncs are enough. This is much more than the slowest disk needs, and still short enough to notice an outcome that was
/// never recorded.
const UNRECORDED_MS_MAX: u64 = 30_000;

/// What the clients of one test share.
struct Load {
    sink: Sink,
    oracle: Oracle,
    is_over: AtomicBool,
    created: AtomicU64,
    acked: AtomicU64,
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_kills_lose_nothing() {
    let rounds = setting("XCRON_TEST_KILL_ROUNDS", ROUNDS);
    let mut random = random(2);
    let place = Place::new();
    let load = Arc::new(Load {
        sink: Sink::start().await,
        oracle: Oracle::default(),
        is_over: AtomicBool::new(false),
        created: AtomicU64::new(0),
        acked: AtomicU64::new(0),
    });
    let mut node = place.node().start().await;
    let cron_acked_ms = create_periodic(&mut node.client(), &load.sink).await;
    for round in 0..rounds {
        create_again(&mut node.client(), &load).await;
        round_of_load(node, &load, &mut random).await;
        if round % 4 == 3 {
            // Kill it again while it recovers.
            let from_ms = wall_ms();
            let recovering = place.node().spawn();
            tokio::time::sleep(Duration::from_millis(random.random_range(0..400))).await;
            recovering.kill();
            load.oracle.killed(from_ms, wall_ms());
        }
        node = place.node().start().await;
    }
    let last_start_ms = wall_ms();
    settle(&node, &load, cron_acked_ms..last_start_ms).await;
    let ended = node.terminate().await;
    assert_eq!(ended.status.code(), Some(0), "{ended}");
    let (periodic, arrivals): (Vec<Arrival>, Vec<Arrival>) = load
        .sink
        .arrivals()
        .into_iter()
        .partition(|arrival| PERIODIC.contains(&arrival.task.as_str()));
    let verdict = load.oracle.judge(&arrivals);
    let of_crontab = load.oracle.judge_periodic(&periodic);
    println!(
        "{rounds} rounds: {} acknowledged ({} of them deleted), {} unknown, {} arrivals, {} repeats (of attempts that \
         arrived up to {} ms before the kill), {} of crontab tasks ({} repeats)",
        verdict.acked,
        verdict.deletes,
        verdict.unknown,
        arrivals.len(),
        verdict.repeats,
        verdict.unrecorded_ms_max,
        periodic.len(),
        of_crontab.repeats,
    );
    for verdict in [&verdict, &of_crontab] {
        assert_eq!(verdict.violations, Vec::<String>::new());
        assert_eq!(
            verdict.quiet_repeats, 0,
            "a single node gets a new generation only after a restart"
        );
        assert!(
            verdict.unrecorded_ms_max <= UNRECORDED_MS_MAX,
            "answered {} ms before a kill, and not recorded",
            verdict.unrecorded_ms_max
        );
    }
    assert!(
        verdict.acked as u64 > rounds * 20,
        "too few acknowledged tasks for a result: {verdict:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_killed_node_restarts_on_the_same_address() {
    let place = Place::new();
    let node = place.node().start().await;
    let (address, mut client) = (node.address(), node.client());
    let due = wall_secs() + 1_000;
    client
        .create(one_shot("kept", due, "http://127.0.0.1:9/", "{}"))
        .await
        .done();
    // An open connection at the kill must not block the port.
    node.kill();
    let node = place.node().listen(address).start().await;
    assert_eq!(node.address(), address);
    assert_eq!(client.query("kept").await.done()["task_id"], "kept");
}

/// Sends creates, deletes and queries from many connections, and kills the node in between.
async fn round_of_load(node: Node, load: &Arc<Load>, random: &mut StdRng) {
    load.is_over.store(false, Ordering::SeqCst);
    load.acked.store(0, Ordering::SeqCst);
    let clients: Vec<_> = (0..CONNECTIONS)
        .map(|_| {
            let random = StdRng::seed_from_u64(random.random());
            tokio::spawn(use_node(node.client(), Arc::clone(load), random))
        })
        .collect();
    tokio::time::sleep(Duration::from_millis(random.random_range(100..2_000))).await;
    eventually("enough creates for a result", async || {
        let has_ended = clients.iter().all(tokio::task::JoinHandle::is_finished);
        (has_ended || load.acked.load(Ordering::SeqCst) > 20).then_some(())
    })
    .await;
    let from_ms = wall_ms();
    node.kill();
    load.oracle.killed(from_ms, wall_ms());
    load.is_over.store(true, Ordering::SeqCst);
    for client in clients {
        client.await.expect("no client of the node panics");
    }
}

/// The calls of one connection, until the node has ended.
async fn use_node(mut client: Client, load: Arc<Load>, mut random: StdRng) {
    let mut own = Vec::new();
    while !load.is_over.load(Ordering::SeqCst) {
        let result = match random.random_range(0..10) {
            0..7 => {
                let id = format!("kill-{}", load.created.fetch_add(1, Ordering::SeqCst));
                let due = wall_secs() + random.random_range(1..=4);
                let body = format!(r#"{{"of":"{id}"}}"#);
                load.oracle.creating(&id, due * 1_000, "/ok", &body);
                let result = client.create(one_shot(&id, due, &load.sink.url("/ok"), &body)).await;
                load.oracle.created(&id, &result);
                if matches!(result, CallResult::Done(_)) {
                    load.acked.fetch_add(1, Ordering::SeqCst);
                }
                own.push(id);
                result
            }
            7 if !own.is_empty() => {
                let id = own.swap_remove(random.random_range(0..own.len()));
                load.oracle.deleting(&id);
                let result = client.delete(&id).await;
                load.oracle.deleted(&id, &result);
                result
            }
            _ if !own.is_empty() => {
                let id = &own[random.random_range(0..own.len())];
                let result = client.query(id).await;
                if let CallResult::Done(data) = &result
                    && data["run_count"] == 1
                {
                    load.oracle.settled(id);
                }
                result
            }
            _ => continue,
        };
        if matches!(result, CallResult::Unknown(_)) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..20))).await;
    }
}

/// Repeats creates with an unknown result, which must be safe with the same id.
async fn create_again(client: &mut Client, load: &Load) {
    // At least a second before the due time. After it a one-shot is refused, and the result of the first request stays
    // unknown.
    for id in load.oracle.unknown_due_after(wall_ms() + 1_000) {
        let (due_ms, body) = load.oracle.task(&id);
        let result = client
            .create(one_shot(&id, due_ms / 1_000, &load.sink.url("/ok"), &body))
            .await;
        if matches!(result, CallResult::Done(_)) {
            load.oracle.created(&id, &result);
        } else {
            assert!(wall_ms() >= due_ms, "{id}: the retry was not taken: {result:?}");
        }
    }
}

/// Creates the crontab tasks. Returns the time at which the last one was acknowledged.
async fn create_periodic(client: &mut Client, sink: &Sink) -> u64 {
    for id in PERIODIC {
        let task = periodic(id, "* * * * *", &sink.url("/ok"), "{}");
        client.create(task).await.done();
    }
    wall_ms()
}

/// Waits for all expected callbacks, and until the node has no open fires.
async fn settle(node: &Node, load: &Load, crontab: std::ops::Range<u64>) {
    // The node is never down for a minute. So a missed minute is always the latest one, and its fire is made later.
    let minutes = crontab.start / MINUTE_MS + 1..=crontab.end / MINUTE_MS;
    eventually("every acknowledged task arrives", async || {
        let arrivals = load.sink.arrivals();
        let has = |id: &str, minute: u64| {
            let mut own = arrivals.iter().filter(|arrival| arrival.task == id);
            own.any(|arrival| arrival.due_ms == minute * MINUTE_MS)
        };
        let crontab_is_done = minutes.clone().all(|minute| PERIODIC.iter().all(|id| has(id, minute)));
        let mut missing = load.oracle.missing(&arrivals);
        missing.truncate(10);
        let is_done = crontab_is_done && missing.is_empty();
        assert!(
            is_done || wall_ms() <= crontab.end + 100_000,
            "crontab done: {crontab_is_done}; missing, among others: {missing:?}"
        );
        is_done.then_some(())
    })
    .await;
    let mut client = node.client();
    eventually("the node has nothing left but its crontab tasks", async || {
        let pending = client.count("xcron_tasks_pending").await;
        let in_flight = client.count("xcron_fires_in_flight").await;
        (pending == PERIODIC.len() as u64 && in_flight == 0).then_some(())
    })
    .await;
    tokio::time::sleep(Duration::from_millis(500)).await;
}
