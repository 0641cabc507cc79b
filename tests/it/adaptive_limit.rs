//! Tests how the API, the metrics and the command line show runs that wait for the adaptive limit: the number of
//! concurrent requests that a node allows a target, based on its responses.

use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::instant::rfc3339_ms;

use crate::flows::call;
use crate::harness::command::ends;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};

/// The number of requests that a node sends to a new target before any response arrives. The base is 32 for a timeout
/// of 10 s, and these tasks have a timeout of 60 s.
const FIRST_WAVE: usize = 192;
const TASKS: usize = 200;

/// A node that has sent `FIRST_WAVE` requests to a target that does not respond, so that the remaining runs wait for
/// the adaptive concurrency limit.
struct HeldBurst {
    node: Node,
    sink: Sink,
    _place: Place,
}

impl HeldBurst {
    async fn start() -> Self {
        let (sink, place) = (Sink::start().await, Place::new());
        let node = place.node().start().await;
        let callback = json!({"url": sink.url("/hang/x"), "timeout": "60s"});
        let task =
            |n| json!({"id": format!("t{n}"), "flow": "shop", "schedule": {"after": "1s"}, "callback": callback});
        let mut client = node.client();
        for number in 0..TASKS {
            call(&mut client, Method::POST, "/v1/tasks", task(number)).await;
        }
        sink.wait_for_count(FIRST_WAVE).await;
        Self {
            node,
            sink,
            _place: place,
        }
    }

    fn held_task(&self) -> String {
        let mut ids = (0..TASKS).map(|number| format!("t{number}"));
        ids.find(|id| self.sink.of(id).is_empty()).expect("a run is held")
    }

    async fn get(&self, path: &str) -> Value {
        call(&mut self.node.client(), Method::GET, path, json!({})).await
    }

    async fn wait_until_explained(&self, id: &str) {
        let expected = format!("adaptive limit: the task's node sends this target {FIRST_WAVE} requests at a time");
        eventually("the explanation names the limit", async || {
            let explanation = self.get(&format!("/v1/tasks/{id}/explain")).await;
            explanation.to_string().contains(&expected).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_run_counts_as_waiting_and_not_as_in_flight() {
    let burst = HeldBurst::start().await;
    burst.wait_until_explained(&burst.held_task()).await;
    let expected = json!([FIRST_WAVE, TASKS - FIRST_WAVE]);
    eventually(
        "the flow and the metrics show the requests that were sent",
        async || {
            let flow = &burst.get("/v1/flows?activity=true").await["flows"][0]["activity"];
            let mut client = burst.node.client();
            let gauges = [
                client.count("xcron_fires_in_flight").await,
                client.count("xcron_fires_queued").await,
            ];
            (json!([flow["in_flight"], flow["waiting"]]) == expected && json!(gauges) == expected).then_some(())
        },
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_task_that_is_due_is_said_to_wait_for_the_limit() {
    let burst = HeldBurst::start().await;
    let later = json!({
        "id": "later", "flow": "shop", "schedule": {"after": "1h"}, "callback": {"url": burst.sink.url("/hang/x")},
    });
    call(&mut burst.node.client(), Method::POST, "/v1/tasks", later).await;
    burst.wait_until_explained(&burst.held_task()).await;
    let explanation = burst.get("/v1/tasks/later/explain").await.to_string();
    assert!(!explanation.contains("adaptive"), "{explanation}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_attempt_of_a_held_run_starts_when_the_limit_admits_it() {
    let burst = HeldBurst::start().await;
    let id = burst.held_task();
    burst.wait_until_explained(&id).await;
    let still_held_at = rfc3339_ms(wall_ms());
    // Recorded times are rounded to milliseconds, so keep the two instants apart.
    tokio::time::sleep(Duration::from_millis(20)).await;
    burst.sink.release();
    let started_at = eventually("the attempt is recorded", async || {
        let history = burst.get(&format!("/v1/tasks/{id}/fires")).await;
        history["fires"][0]["log"][0]["started_at"].as_str().map(str::to_owned)
    })
    .await;
    assert!(started_at >= still_held_at, "{started_at} is before {still_held_at}");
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
    call(
        &mut node.client(),
        Method::PUT,
        "/v1/flows/shop",
        json!({"concurrency": 2}),
    )
    .await;
    eventually("the limit is hidden", async || (!shows_limit()).then_some(())).await;
}
