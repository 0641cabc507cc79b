//! Linearizability with real processes. Clients on all nodes create, update, pause, touch, delete and query a few tasks at
//! the same time, while nodes are killed, restarted and paused. For each task there must be an order of its calls that
//! explains every answer (`tests/testkit/src/linear.rs`).
//!
//! `XCRON_TEST_LINEAR_SECS` sets the duration.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use tokio::task::JoinSet;
use xcron_testkit::linear::{Call, Content, Histories, Later, Outcome, Task};

use crate::harness::client::{CallResult, Client, TOO_MANY, one_shot};
use crate::harness::cluster::Cluster;
use crate::harness::{eventually, random, setting};

/// Duration in the gate, in seconds.
const SECS: u64 = 20;
const NODES: usize = 3;
const CLIENTS: u64 = 8;
/// Tasks that are in use at the same time. When their calls are used up, all clients switch to new tasks.
const TASKS: usize = 4;
/// Calls for each task: enough to meet a fault, and few enough for the search.
const CALLS: usize = 60;
/// Contents that several clients use, so that equal creates compete. Every other content is used once.
const SHARED_CONTENTS: Content = 2;
/// Due time of all tasks. No task fires in this test.
const FAR_SECS: u64 = 4_000_000_000;
/// The same instant for `/v1`, without its last digit.
const FAR: &str = "2096-10-02T07:06:4";
/// A touch moves a due time by less than this, in seconds.
const LATER_MAX: Later = 10;

/// What all clients share.
struct Shared {
    apis: Vec<SocketAddr>,
    histories: Histories,
    contents: AtomicU64,
    is_over: AtomicBool,
}

/// The tasks in use.
struct Round {
    number: u64,
    /// Number of calls for each task.
    calls: [AtomicUsize; TASKS],
    /// Longest pause of a client between two calls, in milliseconds.
    pause_ms_max: u64,
}

#[tokio::test(flavor = "multi_thread")]
async fn every_task_history_is_linearizable() {
    let secs = setting("XCRON_TEST_LINEAR_SECS", SECS);
    let mut random = random(45);
    let mut cluster = Cluster::start(NODES).await;
    let shared = Arc::new(Shared {
        apis: cluster.apis(),
        histories: Histories::default(),
        contents: AtomicU64::new(SHARED_CONTENTS),
        is_over: AtomicBool::new(false),
    });
    let clients = tokio::spawn(rounds(Arc::clone(&shared), StdRng::seed_from_u64(random.random())));
    let mut faults = Faults::default();
    // The time ends the faults at any point. The cluster is repaired afterwards.
    let cut = tokio::time::timeout(Duration::from_secs(secs), faults.happen(&mut cluster, &mut random)).await;
    assert!(cut.is_err(), "faults end only with the time");
    shared.is_over.store(true, Ordering::SeqCst);
    cluster.heal().await;
    let rounds = clients.await.expect("no client panics");
    look_once_more(&shared).await;
    let (operations, open) = shared.histories.counts();
    println!(
        "{secs} s, {faults:?}: {rounds} rounds of {TASKS} tasks, {operations} operations, {open} of unknown outcome"
    );
    let violations = shared.histories.violations();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(
        operations - open > usize::try_from(secs).expect("few") * 10,
        "too few answered calls for a result"
    );
}

/// Number of faults of each kind.
#[derive(Debug, Default)]
struct Faults {
    kills: usize,
    pauses: usize,
    power_cuts: usize,
}

impl Faults {
    /// Causes one fault after the other, until it is cancelled.
    async fn happen(&mut self, cluster: &mut Cluster, random: &mut StdRng) {
        let millis = |random: &mut StdRng, range| Duration::from_millis(random.random_range(range));
        loop {
            tokio::time::sleep(millis(random, 200..2_000)).await;
            let node = if random.random() {
                cluster.busiest().await
            } else {
                random.random_range(0..NODES)
            };
            match random.random_range(0..10) {
                0..5 => {
                    self.kills += 1;
                    cluster.kill(node);
                    tokio::time::sleep(millis(random, 0..2_500)).await;
                    cluster.restart(node).await;
                }
                5..9 => {
                    self.pauses += 1;
                    cluster.pause(node);
                    tokio::time::sleep(millis(random, 100..4_000)).await;
                    cluster.resume(node);
                }
                _ => {
                    self.power_cuts += 1;
                    cluster.kill_all();
                    cluster.heal().await;
                }
            }
        }
    }
}

/// Runs rounds until the time is over. Returns their number.
async fn rounds(shared: Arc<Shared>, mut random: StdRng) -> u64 {
    let mut number = 0;
    while !shared.is_over.load(Ordering::SeqCst) {
        let round = Arc::new(Round {
            number,
            calls: [const { AtomicUsize::new(0) }; TASKS],
            pause_ms_max: [2, 20, 100][random.random_range(0..3)],
        });
        let mut clients = JoinSet::new();
        for client in 0..CLIENTS {
            let random = StdRng::seed_from_u64(random.random());
            clients.spawn(use_tasks(client, Arc::clone(&round), Arc::clone(&shared), random));
        }
        clients.join_all().await;
        number += 1;
    }
    number
}

/// The calls of one client in one round.
async fn use_tasks(number: u64, round: Arc<Round>, shared: Arc<Shared>, mut random: StdRng) {
    let mut at = usize::try_from(number).expect("few clients") % shared.apis.len();
    let mut client = Client::new(shared.apis[at]);
    // The latest revisions that this client has seen.
    let mut revisions = [None; TASKS];
    while !shared.is_over.load(Ordering::SeqCst) {
        let mut left = (0..TASKS).filter(|&task| round.calls[task].load(Ordering::SeqCst) < CALLS);
        let Some(first) = left.next() else { return };
        let task = left.filter(|_| random.random()).last().unwrap_or(first);
        if round.calls[task].fetch_add(1, Ordering::SeqCst) >= CALLS {
            continue;
        }
        // A deleted id stays reserved, so deletes must be rare.
        let call = match random.random_range(0..28) {
            0..7 => Call::Create(shared.content(&mut random)),
            7 => Call::Delete,
            8..10 => Call::Update(shared.content(&mut random), None),
            10..13 => Call::Update(shared.content(&mut random), revisions[task]),
            13..17 => Call::Show,
            17 => Call::Patch(shared.content(&mut random), revisions[task]),
            18 => Call::Pause,
            19 => Call::Resume,
            20 => Call::Touch(random.random_range(0..LATER_MAX)),
            21 => Call::Run,
            _ => Call::Query,
        };
        let id = task_id(round.number, task);
        let outcome = make(&mut client, number, &id, call, &shared.histories).await;
        if let Outcome::Seen(seen) = outcome {
            revisions[task] = Some(seen.revision);
        }
        if outcome == Outcome::Unknown {
            // This node has a fault. Half of its clients switch to another node.
            at = (at + usize::from(random.random::<bool>())) % shared.apis.len();
            client = Client::new(shared.apis[at]);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..round.pause_ms_max))).await;
    }
}

fn task_id(round: u64, task: usize) -> String {
    format!("linear-{round}-{task}")
}

impl Shared {
    fn content(&self, random: &mut StdRng) -> Content {
        if random.random() {
            random.random_range(0..SHARED_CONTENTS)
        } else {
            self.contents.fetch_add(1, Ordering::SeqCst)
        }
    }
}

/// Makes a call, and records it.
async fn make(client: &mut Client, number: u64, id: &str, call: Call, histories: &Histories) -> Outcome {
    let from = histories.begin();
    let result = match call {
        Call::Create(content) => {
            let body = format!(r#"{{"content":{content}}}"#);
            client
                .create(one_shot(id, FAR_SECS, "http://127.0.0.1:9/", &body))
                .await
        }
        Call::Update(content, replaces) => {
            let callback = format!(r#"{{"url":"http://127.0.0.1:9/","body":{{"content":{content}}}}}"#);
            let change = format!(r#"{{"schedule":{{"at":"{FAR}0Z"}},"callback":{callback}}}"#);
            client.update(id, replaces, change).await
        }
        Call::Patch(content, replaces) => {
            let change = format!(r#"{{"callback":{{"body":{{"content":{content}}}}}}}"#);
            client.patch(id, replaces, change).await
        }
        Call::Pause => client.act(id, "pause", "{}").await,
        Call::Resume => client.act(id, "resume", "{}").await,
        Call::Run => client.act(id, "run", "{}").await,
        Call::Touch(later) => client.act(id, "touch", format!(r#"{{"at":"{FAR}{later}Z"}}"#)).await,
        Call::Delete => client.delete(id).await,
        Call::Query => client.query(id).await,
        Call::Show => client.show(id).await,
        Call::Revive(_) => unreachable!("only the simulation draws it"),
    };
    let outcome = match (call, &result) {
        (_, CallResult::Unknown(_)) => Outcome::Unknown,
        (_, CallResult::Refused(code, _)) => Outcome::Refused(*code),
        (Call::Query, CallResult::Done(data)) => Outcome::Shown(content_of(data)),
        (Call::Show, CallResult::Done(data)) => Outcome::Seen(task_of(data)),
        (_, CallResult::Done(_)) => Outcome::Done,
    };
    if outcome != Outcome::Refused(TOO_MANY) {
        histories.end(id, number, call, outcome, from);
    }
    outcome
}

fn content_of(data: &Value) -> Content {
    let content = data["callback"]["body"]["content"].as_u64();
    content.unwrap_or_else(|| panic!("a task of this test without its content: {data}"))
}

fn task_of(data: &Value) -> Task {
    let seen = || {
        let due = data["next_due_at"].as_str()?.strip_prefix(FAR)?.strip_suffix(".000Z")?;
        Some(Task {
            content: content_of(data),
            revision: data["revision"].as_u64()?,
            is_paused: !data["paused"].is_null(),
            later: due.parse().ok()?,
        })
    };
    seen().unwrap_or_else(|| panic!("no task of this test: {data}"))
}

/// Queries every task after the faults. All acknowledged changes must still be there.
async fn look_once_more(shared: &Shared) {
    for (number, id) in shared.histories.tasks().into_iter().enumerate() {
        let mut client = Client::new(shared.apis[number % shared.apis.len()]);
        eventually(&format!("an answer about {id} after the faults"), async || {
            let outcome = make(&mut client, CLIENTS, &id, Call::Query, &shared.histories).await;
            (outcome != Outcome::Unknown).then_some(())
        })
        .await;
    }
}
