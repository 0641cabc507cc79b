//! Tests what release 6b0957a was the first to store: runs that wait out an outage, failures in ranges, runs with a body
//! of their own, hourly periods, intervals in local time, pauses with an end, revisions, and the alerts of a pager.
//!
//! The saved list `owed` has the request that each run must send, and `how` the release left it: `waiting` for a retry,
//! `failed`, `paused`, held by its `needs`, or `closed`.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::signature::SigningSecret;

use super::fixture::{Fixture, answer, differences, text_of};
use super::receiver::Receiver;
use super::usage::{RECEIVER, assert_kept, command, start_empty, write};
use crate::harness::eventually;
use crate::harness::node::Node;

/// The address of a task's receiver that refused connections while the release ran.
const SECOND_RECEIVER: &str = "127.0.24.9:9001";
const PAGER_PATH: &str = "/channel/pagerduty";

for_each_fixture! {
    stopped_node_of_6b0957a: from_stopped_node("6b0957a/one-clean") {
        the_tasks_are_the_same,
        the_open_failures_are_the_same,
        closed_periods_stay_closed,
        the_resources_and_revisions_are_the_same,
        the_audit_log_is_kept,
        waiting_runs_arrive_by_themselves,
        failed_runs_arrive_when_they_are_retried,
        paused_timers_arrive_when_they_are_resumed,
        intervals_keep_their_local_time,
        a_rollback_brings_back_the_first_revision,
        the_channels_keep_their_secrets,
        the_pagers_alert_is_resolved_under_its_key,
    }
    // The smoke tests open a killed node of every release.
    smoke: from_killed_node("6b0957a/one-kill9") {
        the_tasks_are_the_same,
        the_open_failures_are_the_same,
        waiting_runs_arrive_by_themselves,
    }
    killed_cluster_of_6b0957a: from_killed_cluster("6b0957a/three-kill9") {
        the_tasks_are_the_same,
        the_resources_and_revisions_are_the_same,
        failed_runs_arrive_when_they_are_retried,
    }
    backup_of_6b0957a: from_backup("6b0957a/one-clean") {
        the_tasks_are_the_same,
        the_open_failures_are_the_same,
        the_resources_and_revisions_are_the_same,
        waiting_runs_arrive_by_themselves,
        a_rollback_brings_back_the_first_revision,
    }
    export_of_6b0957a: from_export("6b0957a/one-clean") {
        the_open_failures_are_the_same,
        closed_periods_stay_closed,
        waiting_runs_arrive_by_themselves,
        failed_runs_arrive_when_they_are_retried,
        paused_timers_arrive_when_they_are_resumed,
        intervals_keep_their_local_time,
        the_channels_keep_their_secrets,
    }
}

/// Nodes of this build with the release's data, after the outage has ended.
struct Upgraded {
    // First, so that the nodes stop before the fixture's directory is removed.
    nodes: Vec<Node>,
    receiver: Arc<Receiver>,
    second_receiver: Arc<Receiver>,
    fixture: Fixture,
}

impl Upgraded {
    async fn from_stopped_node(fixture: Fixture) -> Self {
        Self::from_directories(fixture, "one-clean").await
    }

    async fn from_killed_node(fixture: Fixture) -> Self {
        Self::from_directories(fixture, "one-kill9").await
    }

    async fn from_killed_cluster(fixture: Fixture) -> Self {
        Self::from_directories(fixture, "three-kill9").await
    }

    async fn from_directories(fixture: Fixture, archive: &str) -> Self {
        fixture.unpack(archive);
        let mut cluster = Self::without_nodes(fixture).await;
        cluster.nodes = cluster.fixture.start().await;
        cluster
    }

    async fn from_backup(mut fixture: Fixture) -> Self {
        expect_unfinished_periods_to_fail(&mut fixture.saved);
        fixture.restore("backup");
        let mut cluster = Self::without_nodes(fixture).await;
        cluster.nodes = vec![cluster.fixture.start_restored().await];
        cluster
    }

    async fn from_export(mut fixture: Fixture) -> Self {
        expect_unfinished_periods_to_fail(&mut fixture.saved);
        let mut cluster = Self::without_nodes(fixture).await;
        cluster.nodes = vec![start_empty(&cluster.fixture).await];

        let file = cluster.fixture.file("export.ndjson");
        cluster.command(&format!("import {} --overdue run", file.display()));
        // An import spreads overdue runs over a minute.
        cluster.fixture.advance_clock(60);

        // The new cluster has a secret of its own.
        for name in ["shop", &origin(RECEIVER), &origin(SECOND_RECEIVER)] {
            let secret = cluster.command(&format!("secret {name}"));
            cluster.fixture.saved["secrets"][name] = secret.trim().into();
        }
        cluster
    }

    async fn without_nodes(fixture: Fixture) -> Self {
        Self {
            nodes: Vec::new(),
            receiver: Receiver::start().await,
            second_receiver: Receiver::start_on(SECOND_RECEIVER).await,
            fixture,
        }
    }

    fn command(&self, line: &str) -> String {
        command(&self.fixture, &self.nodes[0], line)
    }

    async fn get(&self, path: &str) -> Value {
        answer(&mut self.nodes[0].client(), path).await[1].take()
    }

    async fn post(&self, path: &str, body: Value) {
        write(&self.nodes[0], Method::POST, path, body).await;
    }

    /// The owed runs that the release left in one of these ways.
    fn owed(&self, ways: &[&str]) -> Vec<&Value> {
        let owed = list(&self.fixture.saved["owed"]).iter();
        let runs: Vec<&Value> = owed.filter(|run| ways.contains(&text_of(&run["how"]))).collect();
        assert!(!runs.is_empty(), "no run is {ways:?}");
        runs
    }

    /// Waits for an owed run, and checks its request and its signature.
    async fn arrives(&self, run: &Value) {
        let task = text_of(&run["task"]);
        let (address, receiver) = if run["port"] == 9001 {
            (SECOND_RECEIVER, &self.second_receiver)
        } else {
            (RECEIVER, &self.receiver)
        };
        let request = eventually(&format!("{run} arrives"), async || {
            let mut requests = receiver.runs_of(task).into_iter();
            requests.find(|request| run["id"].is_null() || run["id"] == request.run_id())
        })
        .await;

        assert_eq!(run["path"], request.path_and_query, "{task}");
        assert_eq!(request.raw_body, text_of(&run["body"]), "{task}");
        for (name, value) in run["headers"].as_object().expect("headers by name") {
            assert_eq!(*value, request.header(name), "{task}");
        }

        let secret_name = match task {
            "default-named-secret" => "shop".to_owned(),
            _ => origin(address),
        };
        let secret = SigningSecret::parse(text_of(&self.fixture.saved["secrets"][&secret_name])).expect("valid");
        let signature = secret.sign(request.run_id(), request.header("webhook-timestamp"), &request.raw_body);
        assert_eq!(request.header("webhook-signature"), signature, "{task}");
    }

    /// Checks that none of the runs has been sent, although the nodes have sent the waiting ones.
    async fn holds_back(&self, runs: &[&Value]) {
        self.receiver.wait_for("default-timer", 1).await;
        for run in runs {
            let requests = self.receiver.runs_of(text_of(&run["task"]));
            let is_sent = requests
                .iter()
                .any(|request| run["id"].is_null() || run["id"] == request.run_id());
            assert!(!is_sent, "{run} was sent");
        }
    }
}

/// After a restore or an import, an unfinished period is an open failure, because the old cluster may have processed it.
fn expect_unfinished_periods_to_fail(saved: &mut Value) {
    let mut owed = saved["owed"].take();
    for run in owed.as_array_mut().expect("a list") {
        let is_unfinished = run["how"] == "waiting" || run["how"] == "needs";
        if is_unfinished && let Some(period) = run["headers"].get("xcron-period") {
            let failures = &mut saved["failures"][format!("default/{}", text_of(&run["task"]))];
            failures.as_array_mut().expect("a list").push(json!({"period": period}));
            run["how"] = "failed".into();
        }
    }
    saved["owed"] = owed;
}

fn origin(address: &str) -> String {
    format!("http://{address}")
}

fn list(value: &Value) -> &[Value] {
    value.as_array().expect("a list")
}

/// Selects the named fields of `object`, and leaves out any that it lacks.
fn pick(object: &Value, names: &[&str]) -> Value {
    let mut fields = object.as_object().expect("an object").clone();
    fields.retain(|name, _| names.contains(&name.as_str()));
    fields.into()
}

/// Checks that some entry of the list `found` has all that `saved` has.
#[track_caller]
fn assert_listed(saved: &Value, found: &Value) {
    let is_same = |entry: &Value| {
        let mut wrong = Vec::new();
        differences("", saved, entry, &mut wrong);
        wrong.is_empty()
    };
    assert!(list(found).iter().any(is_same), "{saved} is not among {found}");
}

/// Compares the fields that stay the same while the waiting runs are sent.
async fn the_tasks_are_the_same(cluster: Upgraded) {
    let saved = &cluster.fixture.saved;
    for (key, task) in saved["tasks"].as_object().expect("tasks by namespace and id") {
        let (namespace, id) = key.split_once('/').expect("a namespace and an id");
        let stated = saved["stated"][key].as_object().expect("a definition");
        let mut fields: Vec<&str> = stated.keys().map(String::as_str).collect();
        fields.extend(["revision", "created_at", "paused", "next_due_at"]);

        let found = cluster.get(&format!("/v1/tasks/{id}?namespace={namespace}")).await;
        assert_kept(key, &pick(task, &fields), &found);
    }
}

async fn the_open_failures_are_the_same(cluster: Upgraded) {
    for (key, failures) in cluster.fixture.saved["failures"].as_object().expect("lists by task") {
        let (namespace, id) = key.split_once('/').expect("a namespace and an id");
        let path = format!("/v1/fires?open=true&task={id}&namespace={namespace}&page_size=1000");
        let found = cluster.get(&path).await["fires"].take();

        // A retry that was under way may have succeeded by now.
        let is_settled = |failure: &&Value| failure["redriving"] != true;
        let settled: Vec<&Value> = list(failures).iter().filter(is_settled).collect();
        assert_eq!(list(&found).iter().filter(is_settled).count(), settled.len(), "{key}");
        for failure in settled {
            // A restore or an import puts a missed period in doubt.
            let fields: &[&str] = match failure.get("period") {
                Some(_) => &["period"],
                None => &["fire_id", "due_at", "reason", "in_doubt"],
            };
            assert_listed(&pick(failure, fields), &found);
        }
    }
}

async fn closed_periods_stay_closed(cluster: Upgraded) {
    for (task, periods) in cluster.fixture.saved["ledgers"].as_object().expect("ledgers by task") {
        let found = cluster.get(&format!("/v1/tasks/{task}/periods?page_size=100")).await;
        for period in periods.as_object().expect("periods by label").values() {
            let fields: &[&str] = match text_of(&period["state"]) {
                "succeeded" | "resolved" => &["period", "start", "end", "state"],
                _ => &["period", "start", "end"],
            };
            assert_listed(&pick(period, fields), &found["periods"]);
        }
    }
}

async fn the_resources_and_revisions_are_the_same(cluster: Upgraded) {
    for path in [
        "/v1/flows/depot",
        "/v1/alerts?namespace=paged",
        "/v1/alerts?namespace=chat",
        "/v1/channels?namespace=chat",
        "/v1/tasks/revised/revisions",
        "/v1/tasks/history-done/fires?page_size=100",
        "/xcron/queryTask?task_id=original-later",
    ] {
        let saved = cluster.fixture.saved["answers"].get(path).expect(path);
        assert_kept(path, saved, &cluster.get(path).await);
    }
}

async fn the_audit_log_is_kept(cluster: Upgraded) {
    let found = cluster.get("/v1/audit?kind=change&page_size=100").await;

    let entries = list(&cluster.fixture.saved["audit"]).iter();
    let changes: Vec<&Value> = entries.filter(|entry| entry["kind"] == "change").collect();
    assert!(!changes.is_empty());
    for change in changes {
        let fields = ["at", "request", "who", "method", "path", "status", "task", "what"];
        assert_listed(&pick(change, &fields), &found["entries"]);
    }
}

async fn waiting_runs_arrive_by_themselves(cluster: Upgraded) {
    for run in cluster.owed(&["waiting"]) {
        cluster.arrives(run).await;
    }
}

async fn failed_runs_arrive_when_they_are_retried(cluster: Upgraded) {
    let failed_or_dependent = cluster.owed(&["failed", "needs"]);
    cluster.holds_back(&failed_or_dependent).await;

    for run in cluster.owed(&["failed"]) {
        let task = text_of(&run["task"]);
        if let Some(period) = run["headers"].get("xcron-period") {
            let path = format!("/v1/tasks/{task}/run");
            cluster.post(&path, json!({"period": period})).await;
        } else {
            let request = json!({"fires": [{"task": task, "fire_id": run["id"]}]});
            cluster.post("/v1/fires:redrive?in_doubt=true", request).await;
        }
    }

    for run in failed_or_dependent {
        cluster.arrives(run).await;
    }
    cluster.holds_back(&cluster.owed(&["closed"])).await;
}

async fn paused_timers_arrive_when_they_are_resumed(cluster: Upgraded) {
    let paused = cluster.owed(&["paused"]);
    cluster.holds_back(&paused).await;

    cluster.post("/v1/flows/depot/resume", Value::Null).await;
    cluster.post("/v1/tasks/held-by-task/resume", Value::Null).await;
    for run in paused {
        cluster.arrives(run).await;
    }
}

/// Berlin's clocks go forward on 26 March 2090.
async fn intervals_keep_their_local_time(cluster: Upgraded) {
    for (task, following) in [
        ("every-days", "2090-03-27T07:00:00.000Z"),
        ("every-weeks", "2090-03-31T07:00:00.000Z"),
        ("every-months", "2090-02-28T08:00:00.000Z"),
        ("every-months", "2090-03-31T07:00:00.000Z"),
        ("every-elapsed", "2090-03-26T08:00:00.000Z"),
    ] {
        cluster.post(&format!("/v1/tasks/{task}/skip-next"), Value::Null).await;
        let found = cluster.get(&format!("/v1/tasks/{task}")).await;
        assert_eq!(found["next_due_at"], following, "{task}");
    }
}

async fn a_rollback_brings_back_the_first_revision(cluster: Upgraded) {
    cluster.post("/v1/tasks/revised/rollback", json!({"revision": 1})).await;
    cluster.post("/v1/tasks/revised/run", Value::Null).await;

    let run = cluster.receiver.wait_for("revised", 1).await.remove(0);
    assert_eq!(run.body, json!({"rate": 1}));
    assert_eq!(run.header("authorization"), "Bearer made-up");
}

async fn the_channels_keep_their_secrets(cluster: Upgraded) {
    for (namespace, channel, path) in [
        ("paged", "pager", PAGER_PATH),
        ("chat", "teams", "/channel/teams/made-up-key"),
        ("chat", "discord", "/channel/discord/made-up-key"),
    ] {
        let test = format!("/v1/channels/{channel}/test?namespace={namespace}");
        cluster.post(&test, Value::Null).await;
        eventually(path, async || cluster.receiver.bodies_sent_to(path).pop()).await;
    }

    let page = cluster.receiver.bodies_sent_to(PAGER_PATH).remove(0);
    assert_eq!(page["routing_key"], cluster.fixture.saved["alert"]["routing_key"]);
}

async fn the_pagers_alert_is_resolved_under_its_key(mut cluster: Upgraded) {
    let failure = &cluster.fixture.saved["failures"]["paged/invoice-4711"][0];
    let request = json!({"fires": [pick(failure, &["task", "fire_id"])]});
    cluster.post("/v1/fires:redrive?namespace=paged", request).await;
    cluster.receiver.wait_for("invoice-4711", 1).await;

    // An all-clear comes five minutes after the review that has seen the repair, and no response shows that review. A node
    // reviews soon after its start, so two restarts usually suffice. The longer waits are for a busy machine.
    for patience_secs in [3, 3, 20, 40, 60] {
        cluster.nodes.remove(0).terminate().await;
        cluster.fixture.advance_clock(6 * 60);
        cluster.nodes = cluster.fixture.start().await;

        let page = eventually("a page", async || cluster.receiver.bodies_sent_to(PAGER_PATH).pop());
        if tokio::time::timeout(Duration::from_secs(patience_secs), page)
            .await
            .is_ok()
        {
            break;
        }
    }

    let key = &cluster.fixture.saved["alert"]["dedup_key"];
    let all_clear = json!([{"dedup_key": key, "event_action": "resolve"}]);
    assert_kept("pages", &all_clear, &json!(cluster.receiver.bodies_sent_to(PAGER_PATH)));
}
