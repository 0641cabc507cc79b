//! The nightly clearing on three nodes, with the worker and a chat channel: its leader is killed while it runs, it fails, and it is
//! retried.

use std::fs;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::id::{GroupCount, TaskId};

use crate::harness::cluster::Cluster;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::worker::fixture::{Recorder, Worker, written};

/// Reports what the file `step` says, and ends as the file `ledger` says.
const JOB: &str = r#"
echo "$XCRON_TRIGGER $WEBHOOK_ID" >> starts
until [ -s ledger ]; do cp step "$XCRON_PROGRESS_FILE"; sleep 0.05; done
echo "ledger is $(cat ledger)"
grep -q free ledger
"#;
/// The rule's `digest`, and the time after which a further message would have come.
const DIGEST: (&str, Duration) = ("1s", Duration::from_secs(3));

async fn call(cluster: &Cluster, node: usize, method: Method, path: &str, body: &Value) -> Value {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    eventually(path, async || {
        let reply = cluster
            .client(node)
            .request(method.clone(), path, body.clone())
            .await
            .ok()?;
        assert!(!reply.status.is_client_error(), "{path}: {}", reply.text());
        serde_json::from_slice(&reply.body)
            .ok()
            .filter(|_| reply.status.is_success())
    })
    .await
}

/// Waits until the task, as this node shows it, has `wanted` at `pointer`.
async fn task_has(cluster: &Cluster, node: usize, pointer: &str, wanted: &str) -> Value {
    eventually(&format!("{wanted} at {pointer}"), async || {
        let task = call(cluster, node, Method::GET, "/v1/tasks/clearing", &Value::Null).await;
        (task.pointer(pointer)?.as_str()?.split("; log: ").next()? == wanted).then_some(task)
    })
    .await
}

async fn leader(cluster: &Cluster) -> usize {
    eventually("the task's leader", async || {
        let view = cluster.view(0).await?;
        let groups = GroupCount::new(view.groups.len().try_into().ok()?).expect("a valid count");
        let group = groups.group_of(TaskId::parse("clearing").expect("valid").key().shard());
        let leader = view.groups.iter().find(|view| view.group == group.0)?.leader.as_ref()?;
        let api = view.nodes.iter().find(|node| node.id == *leader)?.api;
        cluster.apis().iter().position(|address| *address == api)
    })
    .await
}

/// Waits for so many messages, and then for any further one.
async fn messages(chat: &Recorder, count: usize) -> Vec<String> {
    eventually("a message", async || {
        (chat.requests.lock().len() >= count).then_some(())
    })
    .await;
    tokio::time::sleep(DIGEST.1).await;
    let requests = chat.requests.lock();
    requests
        .iter()
        .map(|(_, message)| message["text"].to_string())
        .collect()
}

fn start_worker(cluster: &Cluster, place: &Place) -> Worker {
    let origins: Vec<String> = cluster.apis().iter().map(|api| format!("http://{api}")).collect();
    let file = format!("listen = '127.0.0.1:0'\norigins = {origins:?}\n[jobs.clearing]\nshell = '''{JOB}'''\n");
    fs::write(place.path("jobs.toml"), file).expect("writable");
    let line = format!("secret billing --secret-file {}", cluster.secret_file().display());
    Worker::start(place, &ends(&line, 0, "whsec_"))
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clearing_outlives_its_leader_and_its_failure_and_recovery_are_each_reported_once() {
    let (place, chat) = (Place::new(), Recorder::start("ok").await);
    let write = |name: &str, text: &str| fs::write(place.path(name), text).expect("writable");
    let mut cluster = Cluster::start(3).await;
    let worker = start_worker(&cluster, &place);
    let channel = json!({"kind": "slack", "url": format!("{}/services/T0/B0/key", chat.url)});
    // Events are used, because the all-clear of an incident would take five real minutes.
    let rule = json!({"match": {"labels": {"team": "billing"}}, "channels": ["chat"], "digest": DIGEST.0,
        "when": {"incidents": false}});
    let task = json!({
        "schedule": {"cron": "0 1 1 1 *", "timezone": "Asia/Shanghai"},
        "labels": {"team": "billing"},
        "callback": {"url": format!("http://{}/", worker.address), "body": {"job": "clearing"}, "sign_with": "billing",
            "completion": {"timeout": "2h", "heartbeat": "5m"}},
    });
    for (path, body) in [
        ("/v1/channels/chat", channel),
        ("/v1/alerts/billing", rule),
        ("/v1/tasks/clearing", task),
    ] {
        call(&cluster, 0, Method::PUT, path, &body).await;
    }

    // The operator follows the run on the very node that is about to die.
    write("step", "10% reading");
    let doomed = leader(&cluster).await;
    let line = format!("task run clearing --wait --api {}", cluster.apis()[doomed]);
    let waiting = std::thread::spawn(move || xcron(&line, &[]));
    task_has(&cluster, 0, "/running/0/message", "reading").await;
    assert_eq!(leader(&cluster).await, doomed);
    cluster.kill(doomed);

    // A new leader stores the job's heartbeats, and does not send it again.
    let survivor = (doomed + 1) % 3;
    write("step", "60% matching");
    let task = task_has(&cluster, survivor, "/running/0/message", "matching").await;
    let run = task["running"][0]["fire_id"].as_str().expect("an id");

    write("ledger", "locked by job J-771");
    let task = task_has(&cluster, survivor, "/outcomes/0/reason", "job_failed").await;
    assert_eq!(
        (&task["health"], &task["outcomes"][0]["attempts"]),
        (&json!("failing"), &json!(1))
    );
    let (code, output, errors) = waiting.join().expect("no panic");
    assert_eq!(
        (code, output.as_str()),
        (1, "ledger is locked by job J-771\n"),
        "{errors}"
    );
    let sent = messages(&chat, 1).await;
    let is_failure = |text: &str| text.contains("clearing") && text.contains("ledger is locked by job J-771");
    assert!(sent.len() == 1 && is_failure(&sent[0]), "{sent:?}");
    assert_eq!(written(&place, "starts").await, format!("manual {run}\n"));

    write("ledger", "free");
    let redrive = json!({"fires": [{"task": "clearing", "fire_id": run}]});
    call(&cluster, survivor, Method::POST, "/v1/fires:redrive", &redrive).await;
    let task = task_has(&cluster, survivor, "/outcomes/1/reason", "job_succeeded").await;
    assert_eq!(task["health"], "scheduled");
    let sent = messages(&chat, 2).await;
    assert!(sent.len() == 2 && sent[1].contains("clearing recovered"), "{sent:?}");
    assert_eq!(
        written(&place, "starts").await,
        format!("manual {run}\nredrive {run}\n")
    );
    assert!(
        !worker.log().contains("request repeated"),
        "xcron sent the accepted job again"
    );
    cluster.terminate().await;
}
