//! Tests what release b9174d4 was the first to store: tasks that a 410 has ended, moved and postponed tasks, revoked
//! tokens, an absent node, and incidents that a channel knows. Its tasks also state each option, or leave it out.

use std::fs;
use std::sync::Arc;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::signature::SigningSecret;

use super::fixture::{Fixture, answer, text_of};
use super::receiver::Receiver;
use super::usage::{RECEIVER, assert_kept, by_name, command, ends_as, start_empty, write};
use crate::harness::eventually;
use crate::harness::node::Node;

for_each_fixture! {
    stopped_cluster_of_b9174d4: from_stopped_cluster("b9174d4/added-clean") {
        the_responses_are_the_same,
        the_stated_options_are_obeyed,
        a_running_job_is_repeated_only_if_it_says_so,
        a_task_that_a_410_has_ended_is_resumed,
        postponements_outlast_an_edit,
        moved_runs_keep_their_ids_and_secrets,
        the_absent_node_is_remembered,
        only_another_room_hears_of_a_known_incident,
        a_task_that_a_410_has_ended_is_resumed_after_manual_runs,
    }
    continuous_backup_of_b9174d4: from_continuous_backup("b9174d4/added-kill9") {
        the_responses_are_the_same,
        a_running_job_is_repeated_only_if_it_says_so,
        a_task_that_a_410_has_ended_is_resumed,
        postponements_outlast_an_edit,
        moved_runs_keep_their_ids_and_secrets,
    }
    killed_cluster_of_b9174d4: from_killed_cluster("b9174d4/added-kill9") {
        the_responses_are_the_same,
        the_absent_node_is_remembered,
    }
    backup_of_b9174d4: from_backup("b9174d4/added-clean") {
        the_responses_are_the_same,
        postponements_outlast_an_edit,
    }
    export_of_b9174d4: from_export("b9174d4/added-clean") {
        the_export_is_the_same,
        the_stated_options_are_obeyed,
    }
}

/// Nodes of this build with the release's data.
struct Upgraded {
    // First, so that the nodes stop before the fixture's directory is removed.
    nodes: Vec<Node>,
    receiver: Arc<Receiver>,
    fixture: Fixture,
}

impl Upgraded {
    async fn from_stopped_cluster(fixture: Fixture) -> Self {
        fixture.unpack("added-clean");
        Self::start(fixture).await
    }

    async fn from_killed_cluster(fixture: Fixture) -> Self {
        fixture.unpack("added-kill9");
        Self::start(fixture).await
    }

    async fn from_backup(fixture: Fixture) -> Self {
        fixture.restore("added-backup");
        Self::start_restored(fixture).await
    }

    async fn from_continuous_backup(fixture: Fixture) -> Self {
        fixture.unpack("added-follow");
        let [backup, data] = ["added-follow", "n1"].map(|name| fixture.place.path(name).display().to_string());
        fixture.run(&format!("backup restore {backup} --data {data} --until latest"));
        Self::start_restored(fixture).await
    }

    async fn from_export(fixture: Fixture) -> Self {
        let receiver = Receiver::start_with_failures().await;
        let nodes = vec![start_empty(&fixture).await];

        let file = fixture.file("added-export.ndjson");
        command(&fixture, &nodes[0], &format!("import {}", file.display()));
        Self {
            nodes,
            receiver,
            fixture,
        }
    }

    async fn start(fixture: Fixture) -> Self {
        let receiver = Receiver::start_with_failures().await;
        let nodes = fixture.start().await;
        Self {
            nodes,
            receiver,
            fixture,
        }
    }

    async fn start_restored(mut fixture: Fixture) -> Self {
        let receiver = Receiver::start_with_failures().await;
        let nodes = vec![fixture.start_restored().await];
        Self {
            nodes,
            receiver,
            fixture,
        }
    }

    async fn get(&self, path: &str) -> Value {
        answer(&mut self.nodes[0].client(), path).await[1].take()
    }

    async fn post(&self, path: &str, body: Value) {
        write(&self.nodes[0], Method::POST, path, body).await;
    }

    async fn has_failed(&self, task: &str) {
        eventually(&format!("{task} has failed for good"), async || {
            let history = self.get(&format!("/v1/tasks/{task}/fires")).await;
            (history["fires"][0]["verdict"] == "failed").then_some(())
        })
        .await;
    }

    async fn has_finding(&self, what: &str, is_wanted: impl Fn(&Value) -> bool) {
        eventually(what, async || {
            let report = self.get("/v1/health").await;
            report["findings"].as_array()?.iter().any(&is_wanted).then_some(())
        })
        .await;
    }
}

async fn the_responses_are_the_same(mut cluster: Upgraded) {
    let saved = &mut cluster.fixture.saved;
    let tokens = saved["tokens"].take();

    let mut answers = saved["answers"].as_object().expect("answers by path").clone();
    answers.extend(saved["resources"].as_object().expect("answers by path").clone());
    for (id, definition) in saved["definitions"].as_object().expect("definitions by task") {
        let path = text_of(&saved["paths"][id]);
        answers.entry(path).or_insert(json!([200, definition]));
    }
    saved["answers"] = answers.into();

    for node in &cluster.nodes {
        cluster.fixture.is_answered_by(node).await;
        for (name, token) in tokens.as_object().expect("tokens by name") {
            let mut client = node.client().with_token(text_of(&token[0]));
            assert_eq!(answer(&mut client, "/v1/whoami").await[0], token[1], "{name}");
        }
    }
}

async fn the_export_is_the_same(cluster: Upgraded) {
    let fixture = &cluster.fixture;
    let mut saved = by_name(&fs::read_to_string(fixture.file("added-export.ndjson")).expect("a fixture"));
    let mut found = by_name(&command(fixture, &cluster.nodes[0], "export --all"));

    // The due times of these tasks move with the clock.
    for id in ["v1-latest", "v1-queue-one"] {
        for export in [&mut saved, &mut found] {
            let task = export.get_mut(&format!(r#"task null "{id}""#)).expect(id);
            task[0].as_object_mut().expect("a task").remove("progress");
            task[1].take();
        }
    }

    assert_kept("export", &json!(saved), &json!(found));
    assert_eq!(saved.len(), found.len());
}

/// Each task exists twice: `v1-` was created through `/v1`, and `old-` through the original API.
async fn the_stated_options_are_obeyed(cluster: Upgraded) {
    let failing = [
        ("retry-none", 1),
        ("one-attempt", 1),
        ("quick", 3),
        ("six-fast-attempts", 6),
    ];
    let succeeding = ["plain-cron", "plain-once", "stated-cron", "stated-once", "signed"];
    for api in ["v1", "old"] {
        for name in failing.map(|(name, _)| name).iter().chain(&succeeding) {
            cluster.post(&format!("/v1/tasks/{api}-{name}/run"), Value::Null).await;
        }
    }

    let secret = command(&cluster.fixture, &cluster.nodes[0], "secret shop");
    let secret = SigningSecret::parse(secret.trim()).expect("valid");
    for api in ["v1", "old"] {
        for (name, attempts) in failing {
            let task = format!("{api}-{name}");
            cluster.has_failed(&task).await;
            assert_eq!(cluster.receiver.runs_of(&task).len(), attempts, "{task}");
        }

        for name in succeeding {
            let task = format!("{api}-{name}");
            let run = cluster.receiver.wait_for(&task, 1).await.remove(0);
            assert_eq!(run.header("content-type"), "application/json", "{task}");
            assert_eq!(run.body, json!({}), "{task}");
        }

        let signed = cluster.receiver.runs_of(&format!("{api}-signed")).remove(0);
        let signature = secret.sign(signed.run_id(), signed.header("webhook-timestamp"), b"{}");
        assert_eq!(signed.header("webhook-signature"), signature);
        assert_eq!(signed.header("authorization"), "Bearer made-up");
    }
}

async fn a_running_job_is_repeated_only_if_it_says_so(cluster: Upgraded) {
    let saved = &cluster.fixture.saved;
    let report_path = |task: &str| text_of(&saved["reports"][task]);

    for task in ["v1-no-rerun", "v1-no-rerun-alone", "v1-rerun"] {
        cluster.post(report_path(task), json!({"status": "failed"})).await;
    }
    let success = json!({"status": "succeeded"});
    cluster.post(report_path("v1-plain-job"), success).await;

    let rerun = cluster.receiver.wait_for("v1-rerun", 1).await;
    assert_eq!(rerun[0].run_id(), saved["ids"]["v1-rerun"]);
    ends_as(&cluster.nodes[0], "v1-plain-job", "job_succeeded").await;
    for task in ["v1-no-rerun", "v1-no-rerun-alone"] {
        cluster.has_failed(task).await;
        assert!(cluster.receiver.runs_of(task).is_empty(), "{task} has started again");
    }
}

async fn a_task_that_a_410_has_ended_is_resumed(cluster: Upgraded) {
    let is_gone = |finding: &Value| finding["cause"] == "gone" && finding["task"] == "gone";
    cluster.has_finding("the ended task is reported", is_gone).await;

    cluster.post("/v1/tasks/gone/resume", Value::Null).await;
    let task = cluster.get("/v1/tasks/gone").await;
    assert_eq!(task["next_due_at"], "2036-01-01T00:00:00.000Z");
}

/// The manual runs push the 410 out of the task's state, into the pages of its history.
async fn a_task_that_a_410_has_ended_is_resumed_after_manual_runs(cluster: Upgraded) {
    for runs in 1..=7 {
        cluster.post("/v1/tasks/gone/run", Value::Null).await;
        cluster.receiver.wait_for("gone", runs).await;
    }

    a_task_that_a_410_has_ended_is_resumed(cluster).await;
}

/// A client reads each task, changes a label, and writes the whole task back.
async fn postponements_outlast_an_edit(cluster: Upgraded) {
    for id in ["postponed", "postponed-cron", "countdown", "written-back"] {
        let path = format!("/v1/tasks/{id}?namespace=default");
        let mut task = cluster.get(&path).await;
        task["labels"] = json!({"edit": "third"});
        write(&cluster.nodes[0], Method::PUT, &path, task).await;

        let saved = &cluster.fixture.saved["answers"][&path][1];
        assert_eq!(cluster.get(&path).await["next_due_at"], saved["next_due_at"], "{id}");
    }
}

async fn moved_runs_keep_their_ids_and_secrets(cluster: Upgraded) {
    cluster.post("/v1/fires:retry", json!({"label": "moved=yes"})).await;

    for task in ["moved-waiting", "moved-parked", "moved-failed"] {
        let run = cluster.receiver.wait_for(task, 1).await.remove(0);
        assert_eq!(run.run_id(), cluster.fixture.saved["ids"][task], "{task}");
        assert_eq!(run.path, "/down/new", "{task}");
        assert_eq!(run.header("authorization"), "Bearer made-up", "{task}");
    }
}

async fn the_absent_node_is_remembered(cluster: Upgraded) {
    let id = &cluster.fixture.saved["absent"];
    let is_absent = |finding: &Value| finding["name"] == *id && text_of(&finding["message"]).contains("node-4");
    cluster.has_finding("the absent node is reported", is_absent).await;
}

async fn only_another_room_hears_of_a_known_incident(cluster: Upgraded) {
    // The release had not yet reported this namespace's newest cause, so its notice shows that a review has run.
    let notice = eventually("the new cause", async || cluster.receiver.notices("known").pop()).await;
    assert!(notice.to_string().contains("http_500"), "{notice}");
    assert_eq!(cluster.receiver.notices("rehoused"), [] as [Value; 0]);

    let room = json!({"url": format!("http://{RECEIVER}/notice/new-room")});
    let channel = "/v1/channels/hook?namespace=rehoused";
    write(&cluster.nodes[0], Method::PATCH, channel, room).await;

    let notice = eventually("the open incident", async || cluster.receiver.notices("new-room").pop()).await;
    assert!(notice.to_string().contains("fails-rehoused"), "{notice}");
}
