//! What a node does before and after a burst: reading tasks, connecting, the forecast of its end, and the outcomes that a crash loses.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use hyper::Method;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpSocket};
use xcron_types::instant::rfc3339_ms;

use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::ends;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};

async fn call(client: &mut Client, method: Method, path: &str, body: &Value) -> Value {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let reply = client.request(method, path, body).await.expect("a reply");
    assert!(reply.status.is_success(), "{}", reply.text());
    serde_json::from_slice(&reply.body).expect("JSON")
}

fn task(id: &str, at_ms: u64, url: &str) -> Value {
    json!({"id": id, "schedule": {"at": rfc3339_ms(at_ms)}, "callback": {"url": url}})
}

/// Creates so many tasks in the flow `prices`. Returns the result of the last.
async fn create_many(client: &mut Client, count: usize, schedule: &Value, url: &str) -> Value {
    let task = |n| json!({"id": format!("t{n}"), "flow": "prices", "schedule": schedule, "callback": {"url": url}});
    let (mut left, mut last) = ((0..count).collect::<Vec<_>>(), Value::Null);
    while !left.is_empty() {
        let part = left.split_off(left.len().saturating_sub(500));
        let tasks = part.iter().copied().map(task).collect();
        let results = call(client, Method::POST, "/v1/tasks:batch", &tasks).await;
        let results = results["results"].as_array().expect("results");
        // A slow machine refuses some, or does not know their result.
        left.extend(
            part.iter()
                .zip(results)
                .filter(|(_, result)| !result["problem"].is_null())
                .map(|(n, _)| n),
        );
        last = results.last().cloned().expect("a result");
    }
    last
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_was_read_in_advance_runs_as_it_is_after_an_update() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().set("fire.prepare_ms", 600_000).start().await;
    let mut client = node.client();
    call(
        &mut client,
        Method::POST,
        "/v1/tasks",
        &task("t", wall_ms() + 50_000, &sink.url("/ok")),
    )
    .await;
    for body in [1, 2] {
        eventually("it is prepared", async || {
            (client.count("xcron_prepared_bytes").await > 0).then_some(())
        })
        .await;
        call(
            &mut client,
            Method::PATCH,
            "/v1/tasks/t",
            &json!({"callback": {"body": body}}),
        )
        .await;
    }
    call(&mut client, Method::POST, "/v1/tasks/t/run", &Value::Null).await;
    assert_eq!(sink.wait_for("t", 1).await[0].body, "2");
}

/// Creates a task whose connection is opened at once, long before it is due.
async fn create_due_soon(client: &mut Client, target: SocketAddr) {
    let task = task("t", wall_ms() + 29_000, &format!("http://{target}/"));
    call(client, Method::POST, "/v1/tasks", &task).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_is_opened_before_the_due_time() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let place = Place::new();
    let node = place.node().set("fire.preconnect_ms", 30_000).start().await;
    let mut client = node.client();
    create_due_soon(&mut client, listener.local_addr().expect("bound")).await;
    let _open = listener.accept().await.expect("a connection");
    assert_eq!(client.count("xcron_attempts_total").await, 0);
    let shown = call(&mut client, Method::GET, "/v1/tasks/t/explain", &Value::Null).await;
    assert!(shown.to_string().contains("The next run is at"), "{shown}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_target_that_cannot_be_reached_shows_before_its_run_fails() {
    let (place, closed) = (Place::new(), TcpSocket::new_v4().expect("a socket"));
    closed.bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let node = place.node().set("fire.preconnect_ms", 30_000).start().await;
    let mut client = node.client();
    create_due_soon(&mut client, closed.local_addr().expect("bound")).await;
    eventually("the metric", async || {
        (client.count("xcron_targets_unreachable").await == 1).then_some(())
    })
    .await;
    ends(
        &format!("task --api {} explain t", node.address()),
        0,
        "when a connection was opened in advance (refused)",
    );
    assert_eq!(client.count("xcron_attempts_total").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_forecast_and_a_create_say_when_a_burst_will_end() {
    let cluster = Cluster::start(3).await;
    let mut client = cluster.client(0);
    cluster.at_rest().await;
    call(&mut client, Method::PUT, "/v1/flows/prices", &json!({"rate": "5/s"})).await;
    let at_ms = (wall_ms() / 60_000 + 60) * 60_000 + 30_000;
    let schedule = json!({"at": rfc3339_ms(at_ms)});
    create_many(&mut client, 1_000, &schedule, "http://127.0.0.1:9/").await;
    let burst = eventually("the burst", async || {
        let forecast = call(&mut cluster.client(1), Method::GET, "/v1/forecast", &Value::Null).await;
        Some(forecast["bursts"][0].clone()).filter(|burst| burst["fires"] == 1_000 && burst["limited_by"] == "rate")
    });
    let burst = burst.await;
    assert_eq!(
        [&burst["at"], &burst["ends_at"]],
        [&schedule["at"], &json!(rfc3339_ms(at_ms + 200_000))]
    );
    ends(
        &format!("forecast --api {}", cluster.apis()[1]),
        0,
        "At 5/s (the flow's rate), they end at",
    );
    let last = create_many(&mut cluster.client(1), 1, &schedule, "http://127.0.0.1:9/").await;
    let joining = json!({"flow": "prices", "schedule": schedule, "callback": {"url": "http://127.0.0.1:9/"}});
    let created = call(&mut cluster.client(1), Method::POST, "/v1/tasks", &joining).await;
    for noted in [last, created] {
        assert!(
            noted["notes"][0].as_str().is_some_and(|note| note.contains("At 5/s")),
            "{noted}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn steady_orders_do_not_hide_a_smaller_burst_from_the_forecast() {
    let place = Place::new();
    let node = place.node().set("groups", 8).start().await;
    let (mut client, from_ms) = (node.client(), (wall_ms() / 60_000 + 60) * 60_000);
    let at = |ms: u64| json!({"at": rfc3339_ms(from_ms + ms)});
    for minute in 0..11_u64 {
        let order = |number: u64| json!({"flow": "prices", "schedule": at(minute * 60_000 + number * 40), "callback": {"url": "http://127.0.0.1:9/"}});
        call(
            &mut client,
            Method::POST,
            "/v1/tasks:batch",
            &(0..1_500).map(order).collect(),
        )
        .await;
    }
    create_many(&mut client, 1_200, &at(3_600_000), "http://127.0.0.1:9/").await;
    let forecast = call(&mut client, Method::GET, "/v1/forecast", &Value::Null).await;
    assert_eq!(forecast["bursts"][0]["at"], at(3_600_000)["at"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_in_a_burst_loses_nothing_and_repeats_no_more_than_the_bound() {
    const TASKS: usize = 3_000;
    const UNRECORDED_MAX: u64 = 200;
    const WINDOW_TASKS_MAX: u64 = 4_096;
    let (place, sink) = (Place::new(), Sink::start().await);
    let launch = place
        .node()
        .set("fire.unrecorded_max", UNRECORDED_MAX)
        .set("fire.window_tasks_max", WINDOW_TASKS_MAX);
    let node = launch.start().await;
    let mut client = node.client();
    call(&mut client, Method::POST, "/v1/flows/prices/pause", &Value::Null).await;
    create_many(&mut client, TASKS, &json!({"after": "1ms"}), &sink.url("/ok")).await;
    call(&mut client, Method::POST, "/v1/flows/prices/resume", &Value::Null).await;
    sink.wait_for_count(TASKS / 2).await;
    node.kill();
    let node = launch.start().await;
    let mut client = node.client();
    eventually("all have ended", async || {
        (client.count("xcron_tasks_pending").await == 0).then_some(())
    })
    .await;
    let runs: BTreeSet<(String, String)> = sink.arrivals().into_iter().map(|one| (one.task, one.fire)).collect();
    assert_eq!(runs.len(), TASKS, "each task has one webhook-id");
    assert!(
        (sink.count() - TASKS) as u64 <= UNRECORDED_MAX + WINDOW_TASKS_MAX / 8,
        "{} requests",
        sink.count()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_note_of_a_batch_counts_the_earlier_runs_that_its_burst_waits_for() {
    let place = Place::new();
    let node = place.node().start().await;
    let (mut client, url) = (node.client(), "http://127.0.0.1:9/");
    call(&mut client, Method::PUT, "/v1/flows/prices", &json!({"rate": "1/s"})).await;
    let at_ms = (wall_ms() / 60_000 + 60) * 60_000;
    create_many(&mut client, 60, &json!({"at": rfc3339_ms(at_ms)}), url).await;
    let later = json!({"flow": "prices", "schedule": {"at": rfc3339_ms(at_ms + 10_000)}, "callback": {"url": url}});
    let tasks = [vec![later; 30], vec![task("other", at_ms, url)]].concat();
    let response = call(&mut client, Method::POST, "/v1/tasks:batch", &json!(tasks)).await;
    let note = response["results"][29]["notes"][0].as_str().expect("a note");
    let end = format!("they end at {}Z.", &rfc3339_ms(at_ms + 90_000)[..19]);
    assert!(note.starts_with("90 runs for prices") && note.ends_with(&end), "{note}");
}
