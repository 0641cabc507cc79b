//! Alerts on real processes, through a webhook channel: from a run to a message, through outages, kills and restores.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::command::TeamTokens;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::{Launch, Place};
use crate::harness::sink::Sink;

async fn put(client: &mut Client, path: &str, body: Value) -> Value {
    call(client, Method::PUT, path, body).await
}

async fn get(client: &mut Client, path: &str) -> Value {
    call(client, Method::GET, path, json!({})).await
}

async fn channel(client: &mut Client, name: &str, url: &str) {
    put(
        client,
        &format!("/v1/channels/{name}"),
        json!({"kind": "webhook", "url": url}),
    )
    .await;
}

/// The channel `chat` at this URL, and a rule that sends it every failure within a second.
async fn alert_on_failures(client: &mut Client, url: &str) {
    channel(client, "chat", url).await;
    put(client, "/v1/alerts/all", json!({"channels": ["chat"], "digest": "1s"})).await;
}

/// A task that is due now, and has one attempt.
async fn one_shot(client: &mut Client, id: &str, url: &str) {
    let task = json!({"schedule": {"after": "1ms"}, "callback": {"url": url}, "retry": {"max_attempts": 1}});
    put(client, &format!("/v1/tasks/{id}"), task).await;
}

async fn has_failed(client: &mut Client, id: &str) {
    eventually("the run has failed", async || {
        (get(client, &format!("/v1/tasks/{id}")).await["health"] == "failed").then_some(())
    })
    .await;
}

/// The messages at a path, without repeats.
fn messages(sink: &Sink, path: &str) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    let arrivals = sink.arrivals().into_iter().filter(|arrival| arrival.path == path);
    let first = arrivals.filter(|arrival| seen.insert(arrival.fire.clone()));
    first
        .map(|arrival| serde_json::from_slice(&arrival.body).expect("JSON"))
        .collect()
}

/// Waits for so many events at a path. Returns each as `kind task`, in the order of their arrival.
async fn events(sink: &Sink, path: &str, count: usize) -> Vec<String> {
    let name = |event: &Value| format!("{} {}", event["kind"], event["task"]).replace('"', "");
    eventually(&format!("{count} events at {path}"), async || {
        let messages = messages(sink, path);
        let events = messages
            .iter()
            .flat_map(|message| message["events"].as_array().expect("a list"));
        Some(events.map(name).collect::<Vec<_>>()).filter(|events| events.len() >= count)
    })
    .await
}

/// Waits until the messages at a path count at least so many events of a kind, and returns how many they count.
async fn total(sink: &Sink, path: &str, kind: &str, count: u64) -> u64 {
    eventually(&format!("{count} {kind} at {path}"), async || {
        let messages = messages(sink, path);
        let totals = messages.iter().filter_map(|message| message["totals"][kind].as_u64());
        Some(totals.sum()).filter(|sum| *sum >= count)
    })
    .await
}

async fn problem(client: &mut Client) -> String {
    eventually("the namespace has a problem", async || {
        let status = get(client, "/v1/namespaces/default").await;
        let problem = status["problems"][0]
            .as_str()
            .filter(|problem| problem.starts_with("Channel"));
        problem.map(str::to_owned)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failure_is_sent_at_once_and_later_events_wait_for_the_digest() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    let client = &mut node.client();
    channel(client, "chat", &sink.url("/ok/chat")).await;
    put(client, "/v1/alerts/all", json!({"channels": ["chat"], "digest": "1h"})).await;
    one_shot(client, "first", &sink.url("/fail/first")).await;
    assert_eq!(events(&sink, "/ok/chat", 1).await, ["failed first"]);
    let event = &messages(&sink, "/ok/chat")[0]["events"][0];
    assert_eq!(event["reason"], "http_500");
    assert_eq!(event["fire_id"], sink.of("first")[0].fire);
    let text = get(client, "/v1/tasks/first/explain").await["text"].to_string();
    assert!(text.contains("all (chat)"), "{text}");

    for number in 0..100 {
        one_shot(client, &format!("t{number}"), &sink.url("/fail/more")).await;
    }
    for number in 0..100 {
        has_failed(client, &format!("t{number}")).await;
    }
    assert_eq!(messages(&sink, "/ok/chat").len(), 1);
    put(client, "/v1/alerts/all", json!({"channels": ["chat"], "digest": "1s"})).await;
    assert_eq!(
        total(&sink, "/ok/chat", "failed", 101).await,
        101,
        "a change of the rule keeps its events"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_channel_is_a_problem_delays_no_other_and_gets_its_messages_in_order_after_a_kill() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    let client = &mut node.client();
    for (name, path) in [("a-slow", "/hang/slow"), ("b-down", "/fail/down"), ("chat", "/ok/chat")] {
        channel(client, name, &sink.url(path)).await;
    }
    let rule = json!({"channels": ["a-slow", "b-down", "chat"], "digest": "1s"});
    put(client, "/v1/alerts/all", rule).await;
    one_shot(client, "t", &sink.url("/fail/t")).await;
    events(&sink, "/ok/chat", 1).await;
    one_shot(client, "t", &sink.url("/ok/t")).await;
    call(client, Method::POST, "/v1/tasks/t/run", json!({})).await;
    assert_eq!(events(&sink, "/ok/chat", 2).await, ["failed t", "recovered t"]);
    sink.release();

    let check = format!("check --api {}", node.address());
    let (code, line, _) = eventually("check warns of the channel", async || {
        Some(xcron(&check, &[])).filter(|(_, line, _)| line.contains("Channel b-down"))
    })
    .await;
    assert!(
        code == 1 && line.contains("2 unsent events of alert rule all"),
        "{line}"
    );
    eventually("the overview names the channel", async || {
        let page = node
            .client()
            .with_cookies("")
            .request(Method::GET, "/", "")
            .await
            .ok()?;
        page.text()
            .contains("Alerts are not reaching channel b-down")
            .then_some(())
    })
    .await;
    let gauge = async |client: &mut Client, wanted: bool| {
        let is_set = async || ((client.count("xcron_alert_channels_failing").await > 0) == wanted).then_some(());
        eventually("the metric follows the channel", is_set).await;
    };
    gauge(client, true).await;
    assert!(node.stderr().contains("cannot send an alert"));

    node.kill();
    let node = place.node().start().await;
    let client = &mut node.client();
    problem(client).await;
    channel(client, "b-down", &sink.url("/ok/repaired")).await;
    assert_eq!(events(&sink, "/ok/repaired", 2).await, ["failed t", "recovered t"]);
    assert_eq!(
        messages(&sink, "/ok/repaired")[0]["id"],
        messages(&sink, "/fail/down")[0]["id"]
    );
    eventually("the problem is over", async || {
        get(client, "/v1/namespaces/default").await["problems"]
            .is_null()
            .then_some(())
    })
    .await;
    gauge(client, false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_rule_takes_its_unsent_messages_with_it() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    let client = &mut node.client();
    alert_on_failures(client, &sink.url("/fail/chat")).await;
    one_shot(client, "old", &sink.url("/fail/t")).await;
    problem(client).await;
    call(client, Method::DELETE, "/v1/alerts/all", json!({})).await;
    eventually("the mailbox is removed", async || {
        node.stderr().contains("dropping unsent alerts").then_some(())
    })
    .await;
    alert_on_failures(client, &sink.url("/ok/chat")).await;
    one_shot(client, "new", &sink.url("/fail/t")).await;
    assert_eq!(events(&sink, "/ok/chat", 1).await, ["failed new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_into_other_groups_keeps_unsent_messages_and_holds_them_with_the_runs() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    let client = &mut node.client();
    alert_on_failures(client, &sink.url("/fail/chat")).await;
    one_shot(client, "old", &sink.url("/fail/t")).await;
    problem(client).await;
    let (backup, data) = (place.path("backup"), place.path("restored"));
    ends(
        &format!("backup create {} --api {}", backup.display(), node.address()),
        0,
        "saved",
    );
    node.kill();
    let restore = format!(
        "backup restore {} --groups 20 --hold-runs --data {}",
        backup.display(),
        data.display()
    );
    ends(&restore, 0, "on hold");

    let node = Launch::new(&data, &place.path("restored.log")).start().await;
    let client = &mut node.client();
    channel(client, "chat", &sink.url("/ok/chat")).await;
    one_shot(client, "new", &sink.url("/fail/t")).await;
    // Three rounds of the sender.
    tokio::time::sleep(Duration::from_millis(1_500)).await;
    assert_eq!(messages(&sink, "/ok/chat").len(), 0);
    ends(&format!("cluster resume-runs --api {}", node.address()), 0, "");
    assert_eq!(events(&sink, "/ok/chat", 2).await, ["failed old", "failed new"]);
}

/// Accepts connections until it is dropped, and responds to each request with the status of the moment.
async fn receiver(status: Arc<AtomicU16>) -> (String, tokio::task::JoinSet<()>) {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    let mut running = tokio::task::JoinSet::new();
    running.spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 1]).await;
            let status = status.load(Ordering::SeqCst);
            let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: 6\r\n\r\nlocked");
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    (url, running)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_time_based_condition_is_reported_once_and_recovers() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    let client = &mut node.client();
    for (name, condition) in [
        ("stuck", "late"),
        ("job", "running_longer_than"),
        ("silent", "no_success_for"),
    ] {
        channel(client, name, &sink.url(&format!("/ok/{name}"))).await;
        let rule = json!({"match": {"tasks": [name]}, "channels": [name], "when": {condition: "1s"}, "digest": "1s"});
        put(client, &format!("/v1/alerts/{name}"), rule).await;
    }
    call(client, Method::DELETE, "/v1/alerts/fallback", json!({})).await;
    let status = Arc::new(AtomicU16::new(202));
    let (url, _receiver) = receiver(status.clone()).await;
    call(client, Method::POST, "/v1/flows/held/pause", json!({})).await;
    let stuck = json!({"schedule": {"after": "1s"}, "flow": "held", "callback": {"url": sink.url("/ok/t")}});
    put(client, "/v1/tasks/stuck", stuck).await;
    let job = json!({"schedule": {"after": "1ms"}, "callback": {"url": url, "completion": {"timeout": "1h"}}});
    put(client, "/v1/tasks/job", job).await;
    let silent =
        |url: &str| json!({"schedule": {"every": "1h"}, "callback": {"url": url}, "retry": {"max_attempts": 1}});
    put(client, "/v1/tasks/silent", silent(&sink.url("/fail/t"))).await;
    call(client, Method::POST, "/v1/tasks/silent/run", json!({})).await;
    for name in ["stuck", "job", "silent"] {
        events(&sink, &format!("/ok/{name}"), 1).await;
    }

    call(client, Method::POST, "/v1/flows/held/resume", json!({})).await;
    call(client, Method::POST, "/v1/tasks/job/cancel-run", json!({})).await;
    status.store(200, Ordering::SeqCst);
    put(client, "/v1/tasks/silent", silent(&sink.url("/ok/t"))).await;
    for name in ["job", "silent"] {
        call(client, Method::POST, &format!("/v1/tasks/{name}/run"), json!({})).await;
    }
    for (name, condition) in [
        ("stuck", "late"),
        ("job", "running_longer_than"),
        ("silent", "no_success_for"),
    ] {
        let wanted = [format!("{condition} {name}"), format!("recovered {name}")];
        let mut found = events(&sink, &format!("/ok/{name}"), 2).await;
        if name == "silent" && found.get(2) == Some(&wanted[0]) {
            // A second after the success, the condition holds anew.
            found.remove(2);
        }
        assert_eq!(found, wanted);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_token_does_not_see_what_a_channel_has_replied() {
    let (sink, place) = (Sink::start().await, Place::new());
    let node = place.node().start().await;
    let client = &mut node.client();
    // The node itself is a service that explains its refusal.
    alert_on_failures(client, &format!("http://{}/v1/tasks", node.address())).await;
    one_shot(client, "t", &sink.url("/fail/")).await;
    problem(client).await;
    let reader = &mut node
        .client()
        .with_token(&TeamTokens::new(&node.address().to_string()).read);
    for path in [
        "/v1/channels",
        "/v1/channels/chat",
        "/v1/namespaces",
        "/v1/namespaces/default",
        "/v1/alerts/all/messages",
    ] {
        let seen = [get(client, path).await, get(reader, path).await].map(|json| json.to_string());
        assert_eq!(
            seen.map(|text| (text.contains("HTTP 4"), text.contains("title"))),
            [(true, true), (true, false)],
            "{path}"
        );
    }
}

mod long {
    use super::*;

    /// A group checks 64 tasks in a step here, and reads 64 mailboxes at once.
    #[tokio::test(flavor = "multi_thread")]
    async fn every_stuck_run_is_counted_once_for_every_rule_and_channel_beyond_one_step() {
        let (sink, place) = (Sink::start().await, Place::new());
        let node = place.node().set("groups", 64).start().await;
        let client = &mut node.client();
        let names: Vec<String> = (0..24).map(|number| format!("c{number}")).collect();
        for name in &names {
            channel(client, name, &sink.url(&format!("/ok/{name}"))).await;
        }
        for (number, channels) in names.chunks(8).cycle().take(9).enumerate() {
            let rule = json!({"match": {"tasks": ["t0"]}, "channels": channels, "when": {"late": "1s"}});
            put(client, &format!("/v1/alerts/r{number}"), rule).await;
        }
        channel(client, "all", &sink.url("/ok/all")).await;
        put(
            client,
            "/v1/alerts/all",
            json!({"channels": ["all"], "when": {"late": "1s"}, "digest": "1s"}),
        )
        .await;
        call(client, Method::POST, "/v1/flows/held/pause", json!({})).await;
        let task = |number| json!({"id": format!("t{number}"), "schedule": {"after": "1s"}, "flow": "held", "callback": {"url": sink.url("/ok/t")}});
        call(client, Method::POST, "/v1/tasks:batch", (0..5_000).map(task).collect()).await;
        assert_eq!(total(&sink, "/ok/all", "late", 5_000).await, 5_000);
        for name in &names {
            assert_eq!(events(&sink, &format!("/ok/{name}"), 3).await, ["late t0"; 3]);
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn no_failure_is_lost_or_counted_twice_while_each_node_is_killed() {
        let sink = Sink::start().await;
        let mut cluster = Cluster::start(3).await;
        alert_on_failures(&mut cluster.client(0), &sink.url("/ok/chat")).await;
        for index in 0..3 {
            let client = &mut cluster.client(index);
            for number in 0..40 {
                let id = format!("t{index}-{number}");
                let task = json!({"schedule": {"after": "1ms"}, "callback": {"url": sink.url("/fail/t")}, "retry": {"max_attempts": 1}});
                eventually("the task is created", async || {
                    let reply = client
                        .request(Method::PUT, &format!("/v1/tasks/{id}"), task.to_string())
                        .await;
                    reply.ok().filter(|reply| reply.status.is_success())
                })
                .await;
            }
            cluster.kill(index);
            total(&sink, "/ok/chat", "failed", 40 * (index as u64 + 1)).await;
            cluster.restart(index).await;
        }
        assert_eq!(total(&sink, "/ok/chat", "failed", 120).await, 120);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_late_run_is_told_before_the_backlog_of_another_namespace_is_through() {
        let (sink, place) = (Sink::start().await, Place::new());
        let node = place.node().set("groups", 1).start().await;
        let client = &mut node.client();
        let task = json!({"schedule": {"after": "2s"}, "flow": "held", "callback": {"url": sink.url("/ok/")}});
        let rule = |tasks: &[&str]| json!({"channels": ["chat"], "when": {"late": "1s"}, "digest": "1s", "match": {"tasks": tasks}});
        for (name, batches, size) in [("a", 24, 1_000), ("b", 1, 1)] {
            call(
                client,
                Method::POST,
                &format!("/v1/flows/held/pause?namespace={name}"),
                json!({}),
            )
            .await;
            channel(
                client,
                &format!("chat?namespace={name}"),
                &sink.url(&format!("/ok/{name}")),
            )
            .await;
            for _ in 0..batches {
                call(
                    client,
                    Method::POST,
                    &format!("/v1/tasks:batch?namespace={name}"),
                    json!(vec![&task; size]),
                )
                .await;
            }
            put(client, &format!("/v1/tasks/last?namespace={name}"), task.clone()).await;
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
        for name in ["b", "a"] {
            put(client, &format!("/v1/alerts/late?namespace={name}"), rule(&["last"])).await;
        }
        events(&sink, "/ok/b", 1).await;
        assert_eq!(messages(&sink, "/ok/a").len(), 0);
        assert_eq!(events(&sink, "/ok/a", 1).await, ["late last"]);
    }
}
