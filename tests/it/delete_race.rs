//! Deletes that race their due times on three nodes: `fired` is true, with and without faults.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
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

/// A client that goes to the next node after a failure.
struct Caller {
    apis: Vec<SocketAddr>,
    node: usize,
    client: Client,
}

impl Caller {
    /// Repeats the request until it is accepted.
    async fn call(&mut self, method: Method, path: &str, body: impl Fn() -> String) -> Value {
        eventually(&format!("{method} {path}"), async || {
            let reply = tokio::time::timeout(CALL_LIMIT, self.client.request(method.clone(), path, body())).await;
            match reply {
                Ok(Ok(reply)) if reply.status.is_success() => return serde_json::from_str(&reply.text()).ok(),
                // The time of a create can pass while it waits for a leader.
                Ok(Ok(reply)) if reply.status.is_client_error() && reply.status != StatusCode::TOO_MANY_REQUESTS => {
                    assert!(reply.text().contains(r#""code":"past""#), "{path}: {}", reply.text());
                }
                _ => {}
            }
            self.node = (self.node + 1) % NODES;
            self.client = Client::new(self.apis[self.node]);
            None
        })
        .await
    }

    /// Returns the verdict of the delete, which is sent `offset_ms` after the due time.
    async fn race(&mut self, id: &str, url: &str, offset_ms: i64, is_batch: bool) -> String {
        let path = format!("/v1/tasks/{id}");
        let due_ms = AtomicU64::new(0);
        let task = || {
            let at_ms = wall_ms() + LEAD_MS;
            due_ms.store(at_ms, Ordering::Relaxed);
            let delivery = if id.ends_with('7') {
                "at_most_once"
            } else {
                "at_least_once"
            };
            json!({"schedule": {"at": rfc3339_ms(at_ms)}, "callback": {"url": url}, "delivery": delivery}).to_string()
        };
        self.call(Method::PUT, &path, task).await;
        let due_ms = due_ms.into_inner();
        sleep_until(due_ms.saturating_add_signed(offset_ms)).await;
        let mut fired = Value::Null;
        if is_batch {
            let batch = || json!([{"delete": id}]).to_string();
            fired = self.call(Method::POST, "/v1/tasks:batch", batch).await["results"][0]["fired"].take();
        }
        // After a batch, it is a repetition.
        let single = self.call(Method::DELETE, &path, String::new).await["fired"].take();
        assert!(fired.is_null() || fired == single, "{id}: first {fired}, then {single}");
        sleep_until(due_ms + LEAD_MS).await;
        single.as_str().expect("a verdict").to_owned()
    }
}

async fn sleep_until(at_ms: u64) {
    tokio::time::sleep(Duration::from_millis(at_ms.saturating_sub(wall_ms()))).await;
}

/// Races all tasks, and returns the id and the verdict of each.
async fn race_all(apis: Vec<SocketAddr>, sink: &Sink) -> Vec<(String, String)> {
    let (tasks, url) = (setting("XCRON_TEST_RACING_DELETES", 1_000), sink.url("/ok"));
    let clients = (0..CLIENTS).map(async |number| {
        let mut random = random(53 + number);
        let node = usize::try_from(number).expect("few clients") % NODES;
        let mut caller = Caller {
            client: Client::new(apis[node]),
            apis: apis.clone(),
            node,
        };
        tokio::time::sleep(Duration::from_millis(number * SPACING_MS)).await;
        let mut verdicts = Vec::new();
        for task in (0..tasks).filter(|task| task % CLIENTS == number) {
            // Most are within milliseconds of the due time. The rest gives both sides a win on any machine.
            let spread_ms = if random.random_bool(0.7) { 10 } else { 400 };
            let (id, offset_ms) = (format!("order-{task}"), random.random_range(-spread_ms..=spread_ms));
            let verdict = caller.race(&id, &url, offset_ms, random.random_bool(0.2)).await;
            verdicts.push((id, verdict));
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

/// A cluster whose leaders have been in place for so long that no due time is near a change of leader.
async fn settled() -> Cluster {
    let cluster = Cluster::start(NODES).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn without_faults_every_verdict_is_true_and_few_are_maybe() {
    let (cluster, sink) = (settled().await, Sink::start().await);
    let verdicts = race_all(cluster.apis(), &sink).await;
    let maybe = judge("without faults", &verdicts, &sink).await;
    assert!(maybe * 100 < verdicts.len(), "{maybe} are maybe");
    cluster.terminate().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn through_kills_and_pauses_every_verdict_is_true() {
    let (mut cluster, sink) = (settled().await, Sink::start().await);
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
