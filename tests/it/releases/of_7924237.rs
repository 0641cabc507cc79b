//! What release 7924237 was the first to store: secrets of channels, running jobs, verdicts of deletes, apply files and a worker's
//! ledger. Reads do not show all of it, so these tests use it.

use std::collections::BTreeMap;
use std::fs;

use hyper::Method;
use serde_json::{Value, json};
use xcron::signature::SigningSecret;

use super::fixture::{Fixture, differences, stored, text_of};
use crate::harness::client::Client;
use crate::harness::command::xcron;
use crate::harness::eventually;
use crate::harness::node::Node;
use crate::harness::sink::Sink;
use crate::worker::fixture::{Worker, written};

/// Where the stored tasks and channels lead.
const RECEIVER: &str = "127.0.24.9:9000";

fn fixture(test: &str) -> Option<Fixture> {
    Fixture::new(&format!("of_7924237::{test}"), "7924237/one-clean")
}

/// With a secret of its own, a new node founds a cluster by itself.
async fn start_empty(fixture: &Fixture) -> Node {
    fixture
        .clock
        .before(fixture.place.node().set("groups", 4))
        .start()
        .await
}

/// The output of a command that succeeds, at the fixture's time.
fn command(fixture: &Fixture, node: &Node, line: &str) -> String {
    let variables = [
        &fixture.clock.variables()[..],
        &[("CLEARING_TOKEN", "made-up-apply-token")],
    ]
    .concat();
    let (code, output, errors) = xcron(&format!("{line} --api {}", node.address()), &variables);
    assert_eq!(code, 0, "{line}: {output}{errors}");
    output
}

/// Runs `plan` or `apply` on the release's file.
fn with_file(fixture: &Fixture, node: &Node, line: &str) {
    let file = stored("7924237/apply.yaml");
    command(
        fixture,
        node,
        &format!("{line} -f {} --owner shop-repo --namespace shop", file.display()),
    );
}

/// The status and the JSON of the response.
async fn call(mut client: Client, method: Method, path: &str, body: &'static str) -> Value {
    let reply = client.request(method, path, body).await.expect("a response");
    json!([reply.status.as_u16(), serde_json::from_slice::<Value>(&reply.body).ok()])
}

#[track_caller]
fn assert_kept(what: &str, saved: &Value, found: &Value) {
    let mut wrong = Vec::new();
    differences(what, saved, found, &mut wrong);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

async fn ends_as(node: &Node, id: &str, reason: &str) {
    eventually(&format!("{id} ends as {reason}"), async || {
        let history = call(node.client(), Method::GET, &format!("/v1/tasks/{id}/fires"), "").await;
        (history[1]["fires"][0]["reason"] == reason).then_some(())
    })
    .await;
}

/// Checks that channels and callbacks are sent with their stored secrets, and that the file of tasks has nothing to change.
async fn sends_the_same(fixture: &Fixture, node: &Node) {
    with_file(fixture, node, "plan --prune --exit-code");
    let sink = Sink::start_on(RECEIVER).await;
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

/// Checks that the clients and receivers of the release can finish what they have begun.
pub(super) async fn goes_on(fixture: &Fixture, node: &Node) {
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
    sends_the_same(fixture, node).await;
    let (_, report) = text_of(&saved["job_headers"]["xcron-report-url"])
        .split_once(":8000")
        .expect("a URL");
    let response = call(node.client(), Method::POST, report, r#"{"status":"succeeded"}"#).await;
    assert_kept("the report", &json!([200, {"cancel": false}]), &response);
    ends_as(node, "open-job", "job_succeeded").await;
}

/// What an import keeps of each line of an export, by kind, namespace and name.
fn by_name(export: &str) -> BTreeMap<String, Value> {
    let entry = |line: &str| {
        let line: Value = line.parse().expect("JSON");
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

/// Checks that the node exports exactly those lines of the release's export whose names are wanted.
fn exports(fixture: &Fixture, node: &Node, is_wanted: fn(&str) -> bool) {
    let mut saved = by_name(&fs::read_to_string(stored("7924237/export.ndjson")).expect("a fixture"));
    saved.retain(|name, _| is_wanted(name));
    let found = by_name(&command(fixture, node, "export --all"));
    assert_kept("export", &json!(saved), &json!(found));
    assert_eq!(saved.len(), found.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_is_restored() {
    let Some(fixture) = fixture("a_backup_is_restored") else {
        return;
    };
    fixture.restore("7924237/backup");
    let node = &fixture.start().await[0];
    fixture.is_answered_by(node).await;
    goes_on(&fixture, node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_is_imported() {
    let Some(fixture) = fixture("an_export_is_imported") else {
        return;
    };
    let node = &start_empty(&fixture).await;
    command(
        &fixture,
        node,
        &format!("import {}", stored("7924237/export.ndjson").display()),
    );
    exports(&fixture, node, |_| true);
    sends_the_same(&fixture, node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_of_tasks_means_the_same() {
    let Some(fixture) = fixture("a_file_of_tasks_means_the_same") else {
        return;
    };
    let node = &start_empty(&fixture).await;
    with_file(&fixture, node, "apply --yes");
    exports(&fixture, node, |name| {
        name.contains(r#" "shop" "#) && !name.starts_with("quota")
    });
    with_file(&fixture, node, "plan --prune --exit-code");
}

#[tokio::test(flavor = "multi_thread")]
async fn with_allow_downgrade_all_of_it_is_still_served() {
    let Some(fixture) = fixture("with_allow_downgrade_all_of_it_is_still_served") else {
        return;
    };
    fixture.unpack("7924237/one-clean");
    let node = fixture.launches().remove(0).argument("--allow-downgrade").start().await;
    fixture.is_answered_by(&node).await;
    goes_on(&fixture, &node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_downgrade_that_its_data_rules_out_is_refused() {
    let Some(fixture) = fixture("a_downgrade_that_its_data_rules_out_is_refused") else {
        return;
    };
    fixture.unpack("7924237/one-clean");
    let refused = fixture
        .launches()
        .remove(0)
        .argument("--downgrade-to=0.1.0")
        .spawn()
        .ended()
        .await;
    assert!(refused.stderr.contains("release 0.1.0 cannot read"), "{refused}");
    fixture.is_answered_by(&fixture.start().await[0]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_worker_reports_its_open_runs_and_repeats_none() {
    const BODY: &str = r#"{"job":"ok"}"#;
    let Some(fixture) = fixture("a_worker_reports_its_open_runs_and_repeats_none") else {
        return;
    };
    fixture.unpack("7924237/one-clean");
    fixture.unpack("7924237/worker");
    let (node, saved) = (&fixture.start().await[0], &fixture.saved);
    let worker = Worker::start_with(&fixture.place, "worker/jobs.toml", &fixture.clock.variables());
    ends_as(node, "open-worker-unreported", "job_succeeded").await;
    ends_as(node, "open-worker-crashed", "job_failed").await;

    let now: jiff::Timestamp = text_of(&saved["written_at"]).parse().expect("an instant");
    let (id, now) = (text_of(&saved["worker_succeeded"]), now.as_second().to_string());
    let secret = SigningSecret::parse(text_of(&saved["signing_secret"])).expect("valid");
    let origin = format!("http://{}", node.address());
    let repeat = Client::new(worker.address)
        .with_header("webhook-id", id)
        .with_header("webhook-timestamp", &now)
        .with_header("webhook-signature", &secret.sign(id, &now, BODY.as_bytes()))
        .with_header("xcron-report-url", &format!("{origin}/v1/reports/{id}.unused"))
        .with_header("xcron-report-origins", &origin)
        .with_header("xcron-job-timeout", "600");
    assert_eq!(call(repeat, Method::POST, "/", BODY).await[0], 200);
    assert!(!fixture.place.path("worker/ran").exists(), "a command has run again");

    call(node.client(), Method::POST, "/v1/tasks/worker-ok/run", "").await;
    assert_eq!(written(&fixture.place, "worker/ran").await, "one\n");
}
