//! The fields of a task from end to end: what a client sets is what a target gets, through a cluster of three nodes.

mod target;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::instant::rfc3339_ms;

use crate::clock::WrongClock;
use crate::harness::client::Client;
use crate::harness::cluster::Cluster;
use crate::harness::node::Place;
use crate::harness::{eventually, wall_ms};
use crate::test_clock;
use target::{All, Received, target};

async fn create(client: &mut Client, task: Value) {
    let reply = client
        .request(Method::POST, "/v1/tasks", task.to_string())
        .await
        .expect("an answer");
    assert_eq!(reply.status, 201, "{task}: {}", reply.text());
}

async fn get(client: &mut Client, path: &str) -> Value {
    let reply = client.request(Method::GET, path, "").await.expect("an answer");
    serde_json::from_str(&reply.text()).expect("JSON")
}

/// Waits until the task is finished, and returns it.
async fn finished(client: &mut Client, id: &str) -> Value {
    eventually(&format!("{id} to finish"), async || {
        let task = get(client, &format!("/v1/tasks/{id}")).await;
        (task["status"] == "finished").then_some(task)
    })
    .await
}

/// Tasks with fields of every kind.
fn tasks(address: SocketAddr) -> [Value; 6] {
    let url = |path: &str| format!("http://{address}/{path}");
    [
        json!({"id": "put", "name": "a file", "labels": {"team": "a"}, "schedule": {"after": "500ms"},
            "callback": {"url": url("put/200"), "method": "PUT", "headers": {"X-Api-Key": "k"}, "body_text": "a;b",
                "content_type": "text/csv"}}),
        json!({"id": "get", "schedule": {"after": "500ms"},
            "callback": {"url": url("get/409"), "method": "GET", "success": ["2xx", 409]}}),
        json!({"id": "thrice", "schedule": {"every": "1s", "max_runs": 3}, "callback": {"url": url("thrice/200")}}),
        json!({"id": "spread", "schedule": {"any": [{"cron": "* * * * * *"}, {"every": "2s"}], "jitter": "900ms", "max_runs": 2},
            "callback": {"url": url("spread/200")}}),
        json!({"id": "twice", "schedule": {"after": "0s"}, "callback": {"url": url("twice/503")},
            "retry": {"max_attempts": 2, "initial_delay": "100ms"}}),
        json!({"id": "last", "schedule": {"every": "1s"}, "callback": {"url": url("last/200")}}),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn the_fields_of_a_task_hold_on_three_nodes() {
    let mut cluster = Cluster::start(3).await;
    let (address, all) = target().await;
    let [first, second, third] = &mut [0, 1, 2].map(|node| cluster.client(node));
    tokio::join!(
        a_target_gets_what_the_client_has_set(first, address, &all),
        bounds_and_exclusions_choose_the_due_times(second, address, &all),
    );
    tokio::join!(
        days_and_anchors_choose_the_due_times(first, address),
        a_fire_ends_without_a_retry(second, address, &all),
        history_and_retention_bound_what_is_kept(third, address),
    );
    let place = Place::new();
    if let Some(clock) = WrongClock::new(&place, "missed_dues_follow_the_misfire_policy") {
        missed_dues_follow_the_misfire_policy(&mut cluster, &clock, address).await;
    }
    cluster.terminate().await;
}

async fn a_target_gets_what_the_client_has_set(client: &mut Client, address: SocketAddr, all: &All) {
    for task in tasks(address) {
        create(client, task).await;
    }
    let put = finished(client, "put").await;
    assert_eq!(
        put["callback"]["headers"],
        json!({"x-api-key": "***"}),
        "a secret is not shown"
    );
    assert_eq!(put["name"], "a file");
    let of = |path: &str| -> Vec<Received> {
        let is_its = |received: &&Received| received.line.contains(path);
        all.lock().iter().filter(is_its).cloned().collect()
    };
    let received = of("put/").pop().expect("it was delivered");
    assert_eq!(
        (received.line.as_str(), received.body.as_str()),
        ("PUT /put/200 HTTP/1.1", "a;b")
    );
    assert_eq!(
        (received.header("x-api-key"), received.header("content-type")),
        (Some("k"), Some("text/csv"))
    );
    let get_task = finished(client, "get").await;
    assert_eq!(
        (
            &get_task["counts"]["delivered"],
            &get_task["outcomes"][0]["http_status"]
        ),
        (&json!(1), &json!(409))
    );
    let received = of("get/").pop().expect("it was delivered");
    assert_eq!(
        (received.header("content-type"), received.header("content-length")),
        (None, None)
    );
    let thrice = finished(client, "thrice").await;
    assert_eq!(thrice["counts"]["delivered"], 3, "{thrice}");
    let dues: Vec<_> = of("thrice/")
        .iter()
        .map(|received| received.header("xcron-due").map(str::to_owned))
        .collect();
    assert_eq!(dues.len(), 3, "{dues:?}");
    let spread = finished(client, "spread").await;
    let starts: Vec<_> = get(client, "/v1/tasks/spread/fires").await["fires"]
        .as_array()
        .expect("the fires")
        .iter()
        .map(|fire| (fire["due_at"].to_string(), fire["log"][0]["started_at"].to_string()))
        .collect();
    assert!(
        starts.len() == 2 && starts.iter().all(|(due_at, started_at)| due_at < started_at),
        "{spread} {starts:?}"
    );
    let twice = finished(client, "twice").await;
    assert_eq!(
        (&twice["counts"]["failed"], &twice["outcomes"][0]["attempts"]),
        (&json!(1), &json!(2))
    );
    let fires = get(client, "/v1/tasks/twice/fires").await;
    let log = fires["fires"][0]["log"].as_array().expect("the attempts").clone();
    let reasons: Vec<_> = log.iter().map(|attempt| &attempt["reason"]).collect();
    assert_eq!(reasons, ["http_503", "http_503"], "{fires}");
    let last = finished(client, "last").await;
    assert_eq!(last["counts"]["delivered"], 1, "the target has ended the task: {last}");
    let found = get(client, "/v1/tasks?label=team=a").await;
    assert_eq!(found["tasks"][0]["id"], "put");
}

/// Six fields, `~`, a zone, `start_at`, `end_at`, both kinds of exclusions, `body_base64` and `sign_with`.
async fn bounds_and_exclusions_choose_the_due_times(client: &mut Client, address: SocketAddr, all: &All) {
    let at = |secs: u64| format!("2040-01-02T03:04:{secs:02}.000Z");
    let exclude = json!([{"from": at(2), "to": at(4)}, {"cron": "5 * * * * *"}]);
    let schedule = json!({"cron": "* * * * * *", "start_at": at(1), "end_at": at(7), "exclude": exclude});
    let callback = json!({"url": format!("http://{address}/bytes/200"), "body_base64": "YWJj", "sign_with": "default"});
    create(
        client,
        json!({"id": "bounded", "schedule": schedule, "callback": callback}),
    )
    .await;
    for (secs, action) in [(1, "skip-next"), (4, "skip-next"), (6, "run")] {
        assert_eq!(get(client, "/v1/tasks/bounded").await["next_due_at"], at(secs));
        client.act("bounded", action, "").await.done();
    }
    let is_its = |received: &&Received| received.line.contains("bytes/");
    let received = eventually("the run", async || all.lock().iter().find(is_its).cloned()).await;
    assert!(
        received.body == "abc" && received.header("webhook-signature").is_some(),
        "{received:?}"
    );
    client.act("bounded", "skip-next", "").await.done();
    assert_eq!(finished(client, "bounded").await["counts"]["skipped"], 3);
    let schedule = json!({"cron": "~ 9 * * *", "timezone": "Asia/Shanghai", "start_at": "2040-01-02T00:00:00Z"});
    let mut dues = BTreeSet::new();
    for id in ["a", "b", "c", "d"] {
        create(client, json!({"id": id, "schedule": schedule, "callback": callback})).await;
        dues.insert(get(client, &format!("/v1/tasks/{id}")).await["next_due_at"].to_string());
    }
    assert!(
        dues.len() > 1 && dues.iter().all(|due| due.contains("2040-01-02T01:")),
        "{dues:?}"
    );
}

/// On the test clock, because a slow first attempt would also make `allow` skip a due time.
#[tokio::test(flavor = "multi_thread")]
async fn a_due_beside_an_earlier_fire_follows_the_overlap_policy() {
    let node = test_clock::start();
    let client = &mut test_clock::client_of(&node);
    let (address, _) = target().await;

    for overlap in ["allow", "skip", "queue_one"] {
        // The only retry comes after several further due times.
        create(
            client,
            json!({"id": overlap, "schedule": {"every": "1s", "max_runs": 2}, "overlap": overlap,
                "retry": {"max_attempts": 2, "initial_delay": "2500ms", "jitter": "0%"},
                "callback": {"url": format!("http://{address}/503")}}),
        )
        .await;
    }
    node.advance(Duration::from_mins(1)).await.expect("it advances");

    let allowed = finished(client, "allow").await;
    assert_eq!(
        (&allowed["counts"]["failed"], &allowed["counts"]["skipped"]),
        (&json!(2), &json!(0))
    );
    for overlap in ["skip", "queue_one"] {
        let task = finished(client, overlap).await;
        let skipped = task["counts"]["skipped"].as_u64();
        assert!(task["counts"]["failed"] == 2 && skipped >= Some(1), "{overlap}: {task}");
    }
}

/// `L`, `W`, `#` and `anchor`.
async fn days_and_anchors_choose_the_due_times(client: &mut Client, address: SocketAddr) {
    // September 2040 begins on a Saturday.
    for (id, mut schedule, dues) in [
        ("last-day", json!({"cron": "0 0 L * *"}), ["09-30", "10-31"]),
        ("weekday", json!({"cron": "0 0 15W * *"}), ["09-14", "10-15"]),
        ("friday", json!({"cron": "0 0 * * FRI#2"}), ["09-14", "10-12"]),
        (
            "anchored",
            json!({"every": "7d", "anchor": "2040-08-01T00:00:00Z"}),
            ["09-05", "09-12"],
        ),
    ] {
        schedule["start_at"] = json!("2040-09-01T00:00:00Z");
        let callback = json!({"url": format!("http://{address}/200")});
        create(
            client,
            json!({"id": id, "schedule": schedule, "callback": callback, "paused": null}),
        )
        .await;
        for due in dues {
            let task = get(client, &format!("/v1/tasks/{id}")).await;
            assert_eq!(task["next_due_at"], format!("2040-{due}T00:00:00.000Z"), "{id}");
            client.act(id, "skip-next", "").await.done();
        }
    }
}

/// 410, `webhook-delivery`, `delivery` and `callback.timeout`. Each of these tasks has retries left.
async fn a_fire_ends_without_a_retry(client: &mut Client, address: SocketAddr, all: &All) {
    let cases = [
        ("gone/410", json!({"after": "0s"}), "at_least_once", "http_410"),
        ("abort/500", json!({"after": "0s"}), "at_least_once", "http_500"),
        ("once/503", json!({"after": "0s"}), "at_most_once", "http_503"),
        ("silent/200", json!({"after": "0s"}), "at_most_once", "timeout"),
    ];
    for (path, schedule, delivery, reason) in cases {
        let id = path.replace('/', "-");
        let timeout = (reason == "timeout").then_some("6s");
        let callback = json!({"url": format!("http://{address}/{path}"), "timeout": timeout});
        create(
            client,
            json!({"id": id, "schedule": schedule, "delivery": delivery, "callback": callback}),
        )
        .await;
        let task = finished(client, &id).await;
        let requests = all.lock().iter().filter(|sent| sent.line.contains(path)).count();
        let failed = task["outcomes"].as_array().expect("a list").iter();
        let failed: Vec<_> = failed
            .filter(|fire| fire["verdict"] == "failed")
            .map(|fire| &fire["reason"])
            .collect();
        assert_eq!((json!(failed), requests), (json!([reason]), 1), "{task}");
    }
}

async fn history_and_retention_bound_what_is_kept(client: &mut Client, address: SocketAddr) {
    let callback = json!({"url": format!("http://{address}/200")});
    let short = json!({"id": "short", "schedule": {"after": "0s"}, "retention": "1s", "callback": callback});
    create(client, short).await;
    let schedule = json!({"every": "1s", "max_runs": 3});
    create(
        client,
        json!({"id": "brief", "schedule": schedule, "history": {"max_fires": 1}, "callback": callback}),
    )
    .await;
    assert_eq!(finished(client, "brief").await["counts"]["delivered"], 3);
    let history = get(client, "/v1/tasks/brief/fires").await;
    assert_eq!(history["fires"].as_array().map(Vec::len), Some(1), "{history}");
    eventually("the end of the retention", async || {
        (get(client, "/v1/tasks/short").await["code"] == "task_not_found").then_some(())
    })
    .await;
}

/// All nodes are down while three due times pass.
async fn missed_dues_follow_the_misfire_policy(cluster: &mut Cluster, clock: &WrongClock, address: SocketAddr) {
    let callback = json!({ "url": format!("http://{address}/200") });
    let first_ms = wall_ms() + 3_600_000;
    let schedule =
        json!({"every": "1h", "anchor": rfc3339_ms(first_ms), "start_at": rfc3339_ms(first_ms), "max_runs": 3});
    for (node, policy) in ["latest", "skip", "all"].into_iter().enumerate() {
        let id = format!("missed-{policy}");
        let task = json!({"id": id, "schedule": schedule, "misfire": {"policy": policy}, "callback": callback});
        create(&mut cluster.client(node), task).await;
    }
    let schedule = json!({"at": rfc3339_ms(first_ms)});
    let task = json!({"id": "grace", "schedule": schedule, "misfire": {"grace": "500ms"}, "callback": callback});
    create(&mut cluster.client(0), task).await;
    cluster.kill_all();
    clock.set(3 * 3_600 + 60);
    for index in 0..cluster.len() {
        cluster.spawn_as(index, &clock.before(cluster.launch_again(index)));
    }
    cluster.heal().await;
    let client = &mut cluster.client(1);
    let grace = finished(client, "grace").await;
    assert_eq!(
        (&grace["counts"]["skipped"], &grace["outcomes"][0]["reason"]),
        (&json!(1), &json!("grace"))
    );
    // A skipped run does not count towards `max_runs`.
    for (policy, wanted) in [
        ("latest", json!([1, 2, "pending"])),
        ("skip", json!([0, 3, "pending"])),
        ("all", json!([3, 0, "finished"])),
    ] {
        let found = eventually("three outcomes", async || {
            let task = get(client, &format!("/v1/tasks/missed-{policy}")).await;
            let delivered = task["counts"]["delivered"].as_u64()?;
            let skipped = task["counts"]["skipped"].as_u64()?;
            (delivered + skipped >= 3).then(|| json!([delivered, skipped, task["status"]]))
        })
        .await;
        assert_eq!(found, wanted, "{policy}");
    }
}
