//! Tests that this build can still use data stored by release 7924237 and later ones: the secrets of alert channels,
//! running jobs, the recorded responses to deletes, apply files and a worker's state. Merely reading the API would not
//! show whether these have survived an upgrade.

use std::collections::BTreeMap;
use std::fs;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::signature::SigningSecret;

use super::fixture::{Fixture, differences, text_of};
use super::ledgers::{self, Source};
use super::overdue;
use crate::harness::client::Client;
use crate::harness::eventually;
use crate::harness::node::Node;
use crate::harness::sink::Sink;
use crate::worker::fixture::written;

/// The receiver address in the URLs of the fixtures' tasks and channels.
pub(super) const RECEIVER: &str = "127.0.24.9:9000";

for_each_release! {
    [of_7924237, of_359c0a0, of_3fa4523, of_4d078a7, of_b9174d4]
    a_backup_is_restored: "one-clean",
    an_export_is_imported: "one-clean",
    a_file_of_tasks_means_the_same: "one-clean",
    while_a_downgrade_is_kept_possible_all_of_it_is_still_served: "one-clean",
    a_worker_reports_its_open_runs_and_repeats_none: "one-clean",
}

/// Starts a node without data, with its clock set to when the old release wrote the fixture. The node has its own
/// secret, so it initialises a new cluster.
pub(super) async fn start_empty(fixture: &Fixture) -> Node {
    fixture
        .clock
        .before(fixture.place.node().set("groups", 4))
        .start()
        .await
}

/// Runs an `xcron` command against `node`, with the clock set to when the old release wrote the fixture. Returns its
/// output, and panics if it fails.
pub(super) fn command(fixture: &Fixture, node: &Node, line: &str) -> String {
    fixture.run(&format!("{line} --api {}", node.address()))
}

/// Runs `line`, a `plan` or `apply` command, on the `apply.yaml` that was saved with the old release's data.
fn with_file(fixture: &Fixture, node: &Node, line: &str) {
    let file = fixture.file("apply.yaml");
    command(
        fixture,
        node,
        &format!("{line} -f {} --owner shop-repo --namespace shop", file.display()),
    );
}

/// Sends a request, and returns the JSON array `[status, body]`. The body is null if it is not JSON.
pub(super) async fn call(mut client: Client, method: Method, path: &str, body: &str) -> Value {
    let reply = client.request(method, path, body.to_owned()).await.expect("a response");
    json!([reply.status.as_u16(), serde_json::from_slice::<Value>(&reply.body).ok()])
}

#[track_caller]
pub(super) fn assert_kept(what: &str, saved: &Value, found: &Value) {
    let mut wrong = Vec::new();
    differences(what, saved, found, &mut wrong);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Sends a request that must succeed, and repeats it while the node is unavailable, as during an election.
pub(super) async fn write(node: &Node, method: Method, path: &str, body: Value) {
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let response = eventually(path, async || {
        let response = call(node.client(), method.clone(), path, &body).await;
        (response[0] != 503).then_some(response)
    })
    .await;
    assert!(matches!(response[0].as_u64(), Some(200..300)), "{path}: {response}");
}

/// Waits until the task's latest run has ended for this reason, and returns that run.
pub(super) async fn ends_as(node: &Node, id: &str, reason: &str) -> Value {
    eventually(&format!("{id} ends as {reason}"), async || {
        let mut history = call(node.client(), Method::GET, &format!("/v1/tasks/{id}/fires"), "").await;
        let run = history.pointer_mut("/1/fires/0")?.take();
        (run["reason"] == reason).then_some(run)
    })
    .await
}

/// Checks that alerts and callbacks are sent with the secrets that the old release stored, and that `xcron plan` finds
/// nothing to change for that release's apply file.
async fn sends_the_same(fixture: &Fixture, node: &Node, sink: &Sink) {
    with_file(fixture, node, "plan --prune --exit-code");
    let sent = async |request: &str, path: &str| {
        call(node.client(), Method::POST, request, "").await;
        eventually(path, async || {
            sink.arrivals().into_iter().find(|sent| sent.path.starts_with(path))
        })
        .await
    };
    let mut found = json!({});
    for name in ["slack", "dingtalk", "feishu", "wecom", "webhook"] {
        found[name] = sent(&format!("/v1/channels/{name}/test"), &format!("/chat/{name}"))
            .await
            .path
            .into();
    }
    let template = sent("/v1/tasks/template/run", "/template").await;
    let header = |name| template.headers.get(name).and_then(|value| value.to_str().ok());
    let (target, body) = (
        format!("{}?{}", template.path, template.query),
        String::from_utf8_lossy(&template.body),
    );
    found["template"] = json!([target, header("authorization"), header("x-marked"), body]);
    let batch: Vec<Value> = serde_json::from_slice(&sent("/v1/tasks/batch/run", "/batch").await.body).expect("a list");
    found["batch"] = batch.iter().map(|run| json!([run["task"], run["body"]])).collect();
    assert_kept("sent", &fixture.saved["use"], &found);
}

/// Checks that work begun under the old release can be finished under this build, such as repeating a delete or
/// reporting the outcome of a running job.
pub(super) async fn goes_on(fixture: &Fixture, node: &Node, source: Source) {
    let saved = &fixture.saved;
    for (id, verdict) in saved["deletes"].as_object().expect("responses by id") {
        assert_kept(
            id,
            verdict,
            &call(node.client(), Method::DELETE, &format!("/v1/tasks/{id}"), "").await,
        );
    }
    let late = node.client().with_header("idempotency-key", "first-delete");
    call(late, Method::DELETE, "/v1/tasks/revived", "").await;
    assert_eq!(call(node.client(), Method::GET, "/v1/tasks/revived", "").await[0], 200);
    assert_eq!(command(fixture, node, "secret worker").trim(), saved["signing_secret"]);
    let sink = Sink::start_on(RECEIVER).await;
    sends_the_same(fixture, node, &sink).await;
    let (_, report) = text_of(&saved["job_headers"]["xcron-report-url"])
        .split_once(":8000")
        .expect("a URL");
    let response = call(node.client(), Method::POST, report, r#"{"status":"succeeded"}"#).await;
    assert_kept("the report", &json!([200, {"cancel": false}]), &response);
    ends_as(node, "open-job", "job_succeeded").await;
    overdue::go_on(fixture, node, &sink, source).await;
    ledgers::go_on(fixture, node, &sink, source).await;
}

/// Extracts from each line of an export the fields that an import preserves, keyed by kind, namespace and name.
pub(super) fn by_name(export: &str) -> BTreeMap<String, Value> {
    let entry = |line: &str| {
        let mut line: Value = line.parse().expect("JSON");
        if let Some(Value::Object(ledger)) = line.pointer_mut("/task/ledger") {
            ledger.retain(|field, _| ["first", "next", "states"].contains(&field.as_str()));
        }
        let kinds = ["task", "flow", "quota", "calendar", "channel", "alert"];
        let kind = kinds
            .into_iter()
            .find(|kind| line[kind].is_object())
            .expect("a known kind");
        let (thing, state) = (&line[kind], &line["state"]);
        let name = format!(
            "{kind} {} {}",
            thing["namespace"],
            thing.get("id").unwrap_or(&thing["name"])
        );
        (name, json!([thing, state["next_due_at"], state["paused"].is_null()]))
    };
    export.lines().map(entry).collect()
}

/// The end of the key of the rule that comes with a namespace's first channel.
const FALLBACK_RULE: &str = r#" "fallback""#;

/// Checks that the node's export equals the old release's export, limited to the lines whose `by_name` key passes
/// `is_wanted`.
fn exports(fixture: &Fixture, node: &Node, is_wanted: fn(&str) -> bool) {
    let mut saved = by_name(&fs::read_to_string(fixture.file("export.ndjson")).expect("a fixture"));
    saved.retain(|name, _| is_wanted(name));
    let mut found = by_name(&command(fixture, node, "export --all"));
    found.retain(|name, _| is_wanted(name) || !name.ends_with(FALLBACK_RULE));

    // An import moves this task's past due time to the present.
    for export in [&mut saved, &mut found] {
        if let Some(task) = export.get_mut(r#"task null "o-paused""#) {
            task[0]["schedule"].take();
            task[1].take();
        }
    }

    assert_kept("export", &json!(saved), &json!(found));
    assert_eq!(saved.len(), found.len());
}

async fn a_backup_is_restored(mut fixture: Fixture) {
    fixture.restore("backup");
    let node = &ledgers::start_and_check_restored(&mut fixture).await;
    goes_on(&fixture, node, Source::Backup).await;
}

async fn an_export_is_imported(fixture: Fixture) {
    let node = &start_empty(&fixture).await;
    command(
        &fixture,
        node,
        &format!("import {}", fixture.file("export.ndjson").display()),
    );
    exports(&fixture, node, |_| true);
    let sink = Sink::start_on(RECEIVER).await;
    sends_the_same(&fixture, node, &sink).await;
    overdue::go_on(&fixture, node, &sink, Source::Export).await;
    ledgers::go_on(&fixture, node, &sink, Source::Export).await;
}

async fn a_file_of_tasks_means_the_same(fixture: Fixture) {
    let node = &start_empty(&fixture).await;
    with_file(&fixture, node, "apply --yes");
    exports(&fixture, node, |name| {
        name.contains(r#" "shop" "#) && !name.starts_with("quota") && !name.ends_with(FALLBACK_RULE)
    });
    with_file(&fixture, node, "plan --prune --exit-code");
}

async fn while_a_downgrade_is_kept_possible_all_of_it_is_still_served(fixture: Fixture) {
    fixture.unpack("one-clean");
    let node = fixture.launches().remove(0).argument("--allow-downgrade").start().await;
    fixture.is_answered_by(&node).await;
    goes_on(&fixture, &node, Source::Directory).await;
}

async fn a_worker_reports_its_open_runs_and_repeats_none(fixture: Fixture) {
    fixture.unpack("one-clean");
    fixture.unpack("worker");
    let (node, saved) = (&fixture.start().await[0], &fixture.saved);
    let worker = fixture.start_worker("worker/jobs.toml");
    ends_as(node, "open-worker-unreported", "job_succeeded").await;
    ends_as(node, "open-worker-crashed", "job_failed").await;

    let now: jiff::Timestamp = text_of(&saved["written_at"]).parse().expect("an instant");
    let (id, now) = (text_of(&saved["worker_succeeded"]), now.as_second().to_string());
    let secret = SigningSecret::parse(text_of(&saved["signing_secret"])).expect("valid");
    let body = r#"{"job":"ok","day":"2036-01-01"}"#;
    let origin = format!("http://{}", node.address());
    let repeat = Client::new(worker.address)
        .with_header("webhook-id", id)
        .with_header("webhook-timestamp", &now)
        .with_header("webhook-signature", &secret.sign(id, &now, body.as_bytes()))
        .with_header("xcron-report-url", &format!("{origin}/v1/reports/{id}.unused"))
        .with_header("xcron-report-origins", &origin)
        .with_header("xcron-job-timeout", "600");
    assert_eq!(call(repeat, Method::POST, "/", body).await[0], 200);
    assert!(!fixture.place.path("worker/ran").exists(), "a command has run again");

    call(node.client(), Method::POST, "/v1/tasks/worker-ok/run", "").await;
    assert_eq!(written(&fixture.place, "worker/ran").await, "one\n");
}
