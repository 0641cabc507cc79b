//! Tests the counts, explanations and history of runs that wait for their target's adaptive concurrency limit.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use xcron_types::instant::rfc3339_ms;
use xcron_types::limits::TARGET_QUEUE_MS_MAX;
use xcron_types::v1::TaskSpec;

use crate::flows::call;
use crate::harness::command::ends;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};
use crate::test_clock;

/// The number of requests that a node sends to a server that has not accepted any connection yet.
const FIRST_WAVE: usize = 4;
const TASKS: usize = 10;

/// Returns a listener that accepts nothing, like a server whose workers are all busy, and a callback to it.
async fn busy_target() -> (TcpListener, Value) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/ok/x", listener.local_addr().expect("it listens"));
    (listener, json!({"url": url, "timeout": "5m"}))
}

async fn get(node: &Node, path: &str) -> Value {
    call(&mut node.client(), Method::GET, path, json!({})).await
}

/// Creates due tasks in the flow `shop`, and waits until the flow shows the first wave in flight and the rest waiting.
async fn hold_burst(node: &Node, callback: &Value) {
    for number in 0..TASKS {
        let id = format!("t{number}");
        let task = json!({"id": id, "flow": "shop", "schedule": {"after": "1s"}, "callback": callback});
        call(&mut node.client(), Method::POST, "/v1/tasks", task).await;
    }
    eventually("the flow counts the held runs as waiting", async || {
        let flow = &get(node, "/v1/flows?activity=true").await["flows"][0]["activity"];
        (flow["in_flight"] == FIRST_WAVE && flow["waiting"] == TASKS - FIRST_WAVE).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_run_counts_as_waiting_and_not_as_in_flight() {
    let (place, (_listener, callback)) = (Place::new(), busy_target().await);
    let node = place.node().start().await;
    hold_burst(&node, &callback).await;
    eventually("the metrics agree with the flow", async || {
        let mut client = node.client();
        let in_flight = client.count("xcron_fires_in_flight").await;
        let queued = client.count("xcron_fires_queued").await;
        (json!([in_flight, queued]) == json!([FIRST_WAVE, TASKS - FIRST_WAVE])).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_explanation_names_the_limit_only_for_a_task_that_is_due() {
    let (place, (_listener, callback)) = (Place::new(), busy_target().await);
    let node = place.node().start().await;
    let later = json!({"id": "later", "flow": "shop", "schedule": {"after": "1h"}, "callback": callback});
    call(&mut node.client(), Method::POST, "/v1/tasks", later).await;
    hold_burst(&node, &callback).await;
    let expected = format!("adaptive limit, which is {FIRST_WAVE} at a time");
    eventually("the explanation names the limit", async || {
        let explanation = get(&node, "/v1/tasks/t9/explain").await;
        explanation.to_string().contains(&expected).then_some(())
    })
    .await;
    let explanation = get(&node, "/v1/tasks/later/explain").await.to_string();
    assert!(!explanation.contains("adaptive"), "{explanation}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_attempt_of_a_held_run_starts_when_the_limit_admits_it() {
    let (place, (listener, callback)) = (Place::new(), busy_target().await);
    let node = place.node().start().await;
    let began_ms = wall_ms();
    hold_burst(&node, &callback).await;

    // Recorded times are rounded to milliseconds, so keep this instant apart from the starts before it.
    tokio::time::sleep(Duration::from_millis(20)).await;
    let still_held_at = rfc3339_ms(wall_ms());

    // The time that an attempt needs to reach the queue counts as part of its request, and moves its start back. A busy
    // machine can stretch that time, but not beyond the time that the burst took to be queued.
    tokio::time::sleep(Duration::from_millis(wall_ms() - began_ms)).await;
    let _sink = Sink::accept_from(listener);

    let mut started_later = 0;
    for number in 0..TASKS {
        let started_at = eventually("the attempt is recorded", async || {
            let history = get(&node, &format!("/v1/tasks/t{number}/fires")).await;
            history["fires"][0]["log"][0]["started_at"].as_str().map(str::to_owned)
        })
        .await;
        started_later += usize::from(started_at > still_held_at);
    }
    assert!(started_later >= TASKS - FIRST_WAVE, "only {started_later} runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_gives_up_waiting_is_queued_again_without_a_pause() {
    // On the test clock, a pause would never end.
    let (node, (listener, callback)) = (test_clock::start(), busy_target().await);
    let task = json!({"schedule": {"at": "2027-01-01T00:00:00Z"}, "callback": callback});
    for _ in 0..TASKS {
        let request = node.client().tasks().create(&TaskSpec::default());
        request.json(task.to_string()).await.expect("valid");
    }
    tokio::time::sleep(Duration::from_millis(TARGET_QUEUE_MS_MAX + 1_000)).await;
    Sink::accept_from(listener).wait_for_count(TASKS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_limit_that_concurrency_replaces_is_not_shown() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    let task = json!({"flow": "shop", "schedule": {"after": "1s"}, "callback": {"url": sink.url("/ok/x")}});
    call(&mut node.client(), Method::POST, "/v1/tasks", task).await;
    let list = format!("flow list --api http://{}", node.address());
    let shows_limit = || ends(&list, 0, "").to_lowercase().contains("connect limit");
    eventually("the limit is shown", async || shows_limit().then_some(())).await;
    let limits = json!({"concurrency": 2});
    call(&mut node.client(), Method::PUT, "/v1/flows/shop", limits).await;
    eventually("the limit is hidden", async || (!shows_limit()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_loses_no_at_most_once_run_that_was_waiting_for_the_limit() {
    let (place, (listener, callback)) = (Place::new(), busy_target().await);
    let node = place.node().start().await;
    for number in 0..TASKS {
        let task = json!({
            "id": format!("t{number}"), "delivery": "at_most_once", "schedule": {"after": "1s"}, "callback": callback,
        });
        call(&mut node.client(), Method::POST, "/v1/tasks", task).await;
    }
    eventually("the first wave is in flight, and the rest waits", async || {
        let flow = &get(&node, "/v1/flows?activity=true").await["flows"][0]["activity"];
        (flow["in_flight"] == FIRST_WAVE && flow["waiting"] == TASKS - FIRST_WAVE).then_some(())
    })
    .await;
    node.kill();

    let sink = Sink::accept_from(listener);
    let _node = place.node().start().await;
    eventually("the runs that waited are sent", async || {
        let generations: Vec<u64> = sink.arrivals().iter().map(|arrival| arrival.generation).collect();
        (generations.iter().filter(|generation| **generation > 1).count() >= TASKS - FIRST_WAVE).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_run_passes_those_that_hang_on_its_path() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    // Segments with a digit do not tell paths apart, so these two share one limit.
    let timer = |id: String, path| json!({"id": id, "schedule": {"after": "1s"}, "callback": {"url": sink.url(path)}});
    let hanging = (0..100).map(|number| timer(format!("locked-{number}"), "/hang/1"));
    call(&mut node.client(), Method::POST, "/v1/tasks:batch", hanging.collect()).await;
    sink.wait_for_count(8).await;

    call(
        &mut node.client(),
        Method::POST,
        "/v1/tasks",
        timer("healthy".to_owned(), "/hang/2"),
    )
    .await;
    sink.wait_for("healthy", 1).await;
}
