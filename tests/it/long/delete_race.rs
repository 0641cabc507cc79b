//! Deletes that race their due times on three nodes: `fired` is true, with and without faults.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use rand::RngExt;
use serde_json::{Value, json};
use xcron_types::instant::rfc3339_ms;

use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::sink::Sink;
use crate::harness::{eventually, random, setting, wall_ms};

const NODES: usize = 3;
/// The time between two due times, in milliseconds.
const SPACING_MS: u64 = 12;
/// Clients at once. Each creates a task and deletes it around its due time, then takes the next.
const CLIENTS: u64 = 100;
/// How long before its due time a task is created, in milliseconds.
const LEAD_MS: u64 = CLIENTS * SPACING_MS / 2;
/// Longer than a call to a running node takes. A paused node never responds.
const CALL_LIMIT: Duration = Duration::from_secs(3);
/// Due times this soon after a change of leader are in doubt.
const NEAR_A_NEW_LEADER: Duration = Duration::from_secs(2);
const ROUNDS_MAX: usize = 4;

/// A client that goes to the next node after a failure.
struct Caller {
    apis: Vec<SocketAddr>,
    node: usize,
    client: Client,
}

impl Caller {
    /// Repeats the request until it is accepted, or refused because its time has passed.
    async fn call(&mut self, method: Method, path: &str, body: &Value) -> Value {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        eventually(&format!("{method} {path}"), async || {
            let request = self.client.request(method.clone(), path, body.clone());
            if let Ok(Ok(reply)) = tokio::time::timeout(CALL_LIMIT, request).await
                && !reply.status.is_server_error()
                && reply.status != StatusCode::TOO_MANY_REQUESTS
            {
                let json: Value = serde_json::from_str(&reply.text()).expect("JSON");
                assert!(reply.status.is_success() || json["code"] == "past", "{path}: {json}");
                return Some(json);
            }
            self.node = (self.node + 1) % NODES;
            self.client = Client::new(self.apis[self.node]);
            None
        })
        .await
    }

    /// Returns the id and the due time of a new task. Each id has only one due time, so any request with it is that run.
    async fn create(&mut self, number: u64, url: &str) -> (String, u64) {
        let delivery = if number % 10 == 7 {
            "at_most_once"
        } else {
            "at_least_once"
        };
        loop {
            let due_ms = wall_ms() + LEAD_MS;
            let id = format!("order-{number}-{due_ms}");
            let schedule = json!({"at": rfc3339_ms(due_ms)});
            let task = json!({"id": id, "schedule": schedule, "callback": {"url": url}, "delivery": delivery});
            if self.call(Method::POST, "/v1/tasks", &task).await["id"] == id {
                return (id, due_ms);
            }
        }
    }

    /// Returns the verdict. After a batch, the single delete is a repetition, and must agree.
    async fn delete(&mut self, id: &str, is_batch: bool) -> String {
        let mut first = Value::Null;
        if is_batch {
            let batch = json!([{"delete": id}]);
            first = self.call(Method::POST, "/v1/tasks:batch", &batch).await["results"][0]["fired"].take();
        }
        let fired = self
            .call(Method::DELETE, &format!("/v1/tasks/{id}"), &Value::Null)
            .await["fired"]
            .take();
        assert!(first.is_null() || first == fired, "{id}: first {first}, then {fired}");
        fired.as_str().expect("a verdict").to_owned()
    }
}

async fn sleep_until(at_ms: u64) {
    tokio::time::sleep(Duration::from_millis(at_ms.saturating_sub(wall_ms()))).await;
}

/// Races all tasks, and returns the id and the verdict of each.
async fn race_all(apis: Vec<SocketAddr>, sink: &Sink) -> Vec<(String, String)> {
    let (tasks, url) = (setting("XCRON_TEST_RACING_DELETES", 1_000), sink.url("/ok"));
    let mut random = random(53);
    let mut race = |number| {
        // Most deletes are within milliseconds of the due time. The rest gives both sides a win on any machine.
        let spread_ms: i64 = if random.random_bool(0.7) { 10 } else { 400 };
        (
            number,
            random.random_range(-spread_ms..=spread_ms),
            random.random_bool(0.2),
        )
    };
    let races: Vec<_> = (0..tasks).map(&mut race).collect();
    let clients = (0..CLIENTS).map(async |number| {
        let node = usize::try_from(number).expect("few clients") % NODES;
        let mut caller = Caller {
            client: Client::new(apis[node]),
            apis: apis.clone(),
            node,
        };
        tokio::time::sleep(Duration::from_millis(number * SPACING_MS)).await;
        let mut verdicts = Vec::new();
        for &(task, offset_ms, is_batch) in races.iter().filter(|(task, ..)| task % CLIENTS == number) {
            let (id, due_ms) = caller.create(task, &url).await;
            sleep_until(due_ms.saturating_add_signed(offset_ms)).await;
            let verdict = caller.delete(&id, is_batch).await;
            verdicts.push((id, verdict));
            sleep_until(due_ms + LEAD_MS).await;
        }
        verdicts
    });
    join_all(clients).await.concat()
}

/// Checks every verdict against what has arrived. Returns how many are `maybe`.
async fn judge(what: &str, verdicts: &[(String, String)], sink: &Sink) -> usize {
    // A request that must not be sent gets time to arrive.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let arrived: BTreeSet<String> = sink.arrivals().into_iter().map(|arrival| arrival.task).collect();
    let count = |wanted: &str| verdicts.iter().filter(|(_, verdict)| verdict == wanted).count();
    let [no, yes, maybe] = ["no", "yes", "maybe"].map(count);
    println!("{what}: {} deletes: {no} no, {yes} yes, {maybe} maybe", verdicts.len());
    let is_false = |(id, verdict): &&(String, String)| verdict == if arrived.contains(id) { "no" } else { "yes" };
    let wrong: Vec<_> = verdicts.iter().filter(is_false).collect();
    assert!(wrong.is_empty(), "false verdicts: {wrong:?}");
    assert!(no > 0 && yes > 0, "one side has always won: the test proves nothing");
    assert_eq!(no + yes + maybe, verdicts.len());
    maybe
}

/// How often a node has become the leader of a group.
async fn leaderships(cluster: &Cluster) -> u64 {
    let counts = (0..NODES).map(async |node| cluster.client(node).count("xcron_leaderships_total").await);
    join_all(counts).await.into_iter().sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn without_faults_every_verdict_is_true_and_few_are_maybe() {
    let cluster = Cluster::start(NODES).await;
    // A machine that starves the nodes into an election has caused a fault, so that round may have more.
    for _ in 0..ROUNDS_MAX {
        cluster.at_rest().await;
        let (before, sink) = (leaderships(&cluster).await, Sink::start().await);
        tokio::time::sleep(NEAR_A_NEW_LEADER).await;
        let verdicts = race_all(cluster.apis(), &sink).await;
        let elections = leaderships(&cluster).await - before;
        let maybe = judge(&format!("with {elections} changes of leader"), &verdicts, &sink).await;
        if maybe * 100 < verdicts.len() {
            return cluster.terminate().await;
        }
        assert!(elections > 0, "{maybe} are maybe");
    }
    panic!("the leaders have changed in every round: the machine is too busy for this test");
}

#[tokio::test(flavor = "multi_thread")]
async fn through_kills_and_pauses_every_verdict_is_true() {
    let (mut cluster, sink) = (Cluster::start(NODES).await, Sink::start().await);
    let (apis, is_over) = (cluster.apis(), AtomicBool::new(false));
    let race = async {
        let verdicts = race_all(apis, &sink).await;
        is_over.store(true, Ordering::Relaxed);
        verdicts
    };
    let faults = async {
        let mut faults = 0;
        while faults < 2 || !is_over.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_secs(2)).await;
            let node = cluster.busiest().await;
            if faults % 2 == 0 {
                cluster.pause(node);
            } else {
                cluster.kill(node);
            }
            // Longer than an election takes.
            tokio::time::sleep(Duration::from_millis(1_500)).await;
            cluster.heal().await;
            faults += 1;
        }
        faults
    };
    let (verdicts, faults) = tokio::join!(race, faults);
    cluster.at_rest().await;
    judge(&format!("through {faults} pauses and kills"), &verdicts, &sink).await;
}
