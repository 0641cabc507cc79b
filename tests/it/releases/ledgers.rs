//! Tests that this build can still use the data that release 359c0a0 was the first to store: ledgers (records of which
//! periods are done), open failures, workers' claims on long jobs, and continuous backups.

use hyper::Method;
use serde_json::{Value, json};

use super::fixture::{Fixture, answer, end_hold, text_of};
use super::usage::{assert_kept, call, goes_on};
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::node::Node;
use crate::harness::sink::Sink;

/// How the old release's data got into the node under test.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Directory,
    Backup,
    Export,
}

async fn post(node: &Node, path: &str, body: Value) -> Value {
    call(node.client(), Method::POST, path, &body.to_string()).await
}

/// The state of each of the task's periods, by label.
pub async fn states(node: &Node, id: &str) -> Value {
    let page = call(node.client(), Method::GET, &format!("/v1/tasks/{id}/periods"), "").await;
    let periods = page[1]["periods"].as_array().into_iter().flatten();
    periods
        .map(|period| (text_of(&period["period"]), period["state"].clone()))
        .collect()
}

/// Starts the node into which a backup was restored, ends the hold on its runs, and checks that it gives the saved responses.
pub async fn start_and_check_restored(fixture: &mut Fixture) -> Node {
    allow_for_restore(fixture);
    let node = fixture.start_on_hold().await;

    // The periods that fail after the hold raise new alerts, so the saved alerts are compared during it.
    let answers = fixture.saved["answers"].as_object_mut().expect("answers by path");
    let is_about_alerts = |path: &str| path.starts_with("/v1/alerts") || path.starts_with("/v1/channels");
    for (path, saved) in answers.iter().filter(|(path, _)| is_about_alerts(path)) {
        assert_kept(path, saved, &answer(&mut node.client(), path).await);
    }
    answers.retain(|path, _| !is_about_alerts(path));

    end_hold(&node).await;
    fixture.is_answered_by(&node).await;
    node
}

/// Removes those API responses recorded from the old release that are expected to differ after a restore. A restore
/// marks unfinished periods as failed, and gives the cluster a new id.
fn allow_for_restore(fixture: &mut Fixture) {
    let Value::Array(changed) = fixture.saved["changed_by_a_restore"].take() else {
        return;
    };
    let counts = ["/v1/stats", "/v1/tasks:count", "/v1/tasks?health=failing"];
    let answers = fixture.saved["answers"].as_object_mut().expect("answers by path");
    answers.retain(|path, _| {
        path != "/v1/runs" && !changed.contains(&json!(path)) && !counts.iter().any(|count| path.starts_with(count))
    });
    for token in fixture.saved["tokens"].as_object_mut().expect("tokens").values_mut() {
        token[2].as_object_mut().expect("a response").remove("cluster");
    }
}

/// Finishes the periods and runs that the old release left unfinished, and checks what the receiver gets. Does nothing
/// for a release that did not support periods.
pub async fn go_on(fixture: &Fixture, node: &Node, sink: &Sink, source: Source) {
    let saved = &fixture.saved;
    let Some(ledgers) = saved["periods"].as_object() else {
        return;
    };
    for (id, periods) in ledgers {
        let mut wanted = periods.clone();
        for state in wanted.as_object_mut().expect("states by label").values_mut() {
            // A restore or an import marks a waiting period as failed, because the old cluster may have run it after
            // the data was saved.
            if state == "waiting" && source != Source::Directory {
                *state = json!("failed");
            }
        }
        let has_states = async || (states(node, id).await == wanted).then_some(());
        eventually(&format!("{id} has the periods {wanted}"), has_states).await;
    }
    retries_the_failed_period(saved, node, sink, source).await;
    // The remaining checks need failures, deleted tasks and running jobs, which the old release did not export.
    if source == Source::Export {
        return;
    }

    let failure = json!({"task": "f-edited", "fire_id": saved["failed_id"]});
    post(node, "/v1/fires:redrive", json!({"fires": [failure]})).await;
    assert_eq!(sink.wait_for("f-edited", 1).await[0].fire, saved["failed_id"]);

    let schedule = json!({"cron": "0 1 * * *", "start_at": "2036-01-01T00:00:00Z"});
    let task = json!({"schedule": schedule, "period": {"unit": "day"}, "callback": {"url": sink.url("/day")}});
    call(
        node.client(),
        Method::PUT,
        "/v1/tasks/p-deleted?revive=true",
        &task.to_string(),
    )
    .await;
    let day = |ago: usize| text_of(&saved["days"][ago]);
    let kept = json!({day(1): "succeeded", day(2): "failed", day(3): "succeeded"});
    assert_eq!(states(node, "p-deleted").await, kept);

    for (claimant, wanted) in [("second", &json!({"cancel": true})), ("first", &saved["claim"])] {
        let report = json!({"status": "running", "claimant": claimant});
        let response = post(node, text_of(&saved["claim_path"]), report).await;
        assert_kept(claimant, &json!([200, wanted]), &response);
    }
}

/// Checks that a finished period cannot be run again, that retrying the failed period reuses its old `webhook-id`, and
/// that the task `p-child`, which waits for that period, then runs it too.
async fn retries_the_failed_period(saved: &Value, node: &Node, sink: &Sink, source: Source) {
    let run = async |id: &str, day: &Value| post(node, &format!("/v1/tasks/{id}/run"), json!({"period": day})).await;
    let [day, id, body] = [0, 1, 2].map(|index| &saved["failed_period"][index]);
    assert_eq!(run("p-day", &saved["days"][1]).await[0], 409);
    run("p-day", day).await;
    let sent = sink.wait_for("p-day", 1).await;
    assert_eq!((sent.len(), sent[0].fire.as_str()), (1, text_of(id)));
    if source != Source::Export {
        assert_eq!(sent[0].body, text_of(body));
    }
    if source != Source::Directory {
        run("p-child", day).await;
    }
    assert_eq!(
        sink.wait_for("p-child", 1).await[0].headers["xcron-period"],
        text_of(day)
    );
}

/// Restores the old release's continuous backup and checks the result. The backup's initial full copy is empty, so all
/// data comes from replaying its change log.
async fn replays(mut fixture: Fixture, name: &str, key_option: &str) {
    fixture.unpack(name);
    let backup = format!("{} {key_option}", fixture.place.path(name).display());
    let data = fixture.place.path("n1");
    ends(&format!("backup verify {backup}"), 0, "");
    fixture.run(&format!(
        "backup restore {backup} --data {} --until latest",
        data.display()
    ));
    if let Some(since) = fixture.saved["bulk_deleted_since"].as_str() {
        let keys = fixture.place.path("header-keys");
        let export = format!(
            "export --backup {backup} --header-key-file {} --deleted-since {since}",
            keys.display()
        );
        fixture.saved["before_bulk_delete"] = ends(&export, 0, "bulk-plain").into();
    }
    let node = &start_and_check_restored(&mut fixture).await;
    goes_on(&fixture, node, Source::Backup).await;
}

for_each_release! {
    [of_359c0a0, of_3fa4523, of_4d078a7, of_b9174d4]
    a_continuous_backup_replays_to_the_same_result: "one-kill9",
    an_encrypted_backup_of_a_cluster_replays_to_the_same_result: "three-kill9",
    a_continuous_backup_is_restored_to_a_point_in_time: "one-kill9",
}

async fn a_continuous_backup_replays_to_the_same_result(fixture: Fixture) {
    replays(fixture, "follow", "").await;
}

async fn an_encrypted_backup_of_a_cluster_replays_to_the_same_result(fixture: Fixture) {
    let key_option = format!("--key-file {}", fixture.place.path("backup-key").display());
    replays(fixture, "follow-encrypted", &key_option).await;
}

async fn a_continuous_backup_is_restored_to_a_point_in_time(fixture: Fixture) {
    fixture.unpack("follow");
    let [backup, data, keys] =
        ["follow", "n1", "header-keys"].map(|name| fixture.place.path(name).display().to_string());
    let until = text_of(&fixture.saved["before_last_write"]);
    ends(&format!("backup restore {backup} --data {data} --until {until}"), 0, "");
    let export = ends(
        &format!("export --data {data} --header-key-file {keys}"),
        0,
        r#""revived""#,
    );
    assert!(!export.contains("last-write"));
}
