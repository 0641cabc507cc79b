//! Tests that this build can still use the data that release 3fa4523 was the first to store: overdue work, counts of
//! expired failures, ledgers without a task, and tombstones from which a delete is undone.

use std::fs;

use hyper::Method;
use serde_json::{Value, json};

use super::fixture::{Fixture, text_of};
use super::ledgers::{Source, states};
use super::usage::{assert_kept, call, command};
use crate::harness::eventually;
use crate::harness::node::Node;
use crate::harness::sink::Sink;

/// Checks each of these kinds of data. Does nothing for an earlier release.
pub async fn go_on(fixture: &Fixture, node: &Node, sink: &Sink, source: Source) {
    if fixture.saved["undo"].is_null() {
        return;
    }

    keeps_retired_ledgers(&fixture.saved, node, source).await;
    keeps_former_holidays(fixture, node);

    if source != Source::Export {
        reports_undone_work(&fixture.saved, node).await;
        undoes_the_bulk_delete(fixture, node).await;
    }
    if source == Source::Directory {
        alerts_only_for_new_overdue_work(node, sink).await;
    }
}

async fn get(node: &Node, path: &str) -> Value {
    call(node.client(), Method::GET, path, "").await[1].take()
}

async fn keeps_retired_ledgers(saved: &Value, node: &Node, source: Source) {
    let mut wanted = saved["ledgers"].to_string();
    if source == Source::Export {
        wanted = wanted.replace("waiting", "failed");
    }

    let mut found = json!({});
    for ledger in get(node, "/v1/ledgers").await["ledgers"].as_array().expect("a list") {
        let id = text_of(&ledger["id"]);
        found[id] = json!([ledger["unit"], states(node, id).await]);
    }

    assert_eq!(found, wanted.parse::<Value>().expect("JSON"));
    assert_eq!(get(node, "/v1/tasks/r-purged/periods").await["status"], 404);
}

fn keeps_former_holidays(fixture: &Fixture, node: &Node) {
    let export = command(fixture, node, "export");
    let line = export.lines().find(|line| line.contains(r#""id":"p-pruned""#));
    let line: Value = line.expect("it is exported").parse().expect("JSON");

    let wanted = &fixture.saved["former_holidays"]["task None/p-pruned"];
    assert_eq!(line.pointer("/task/ledger/former_holidays"), Some(wanted));
}

async fn reports_undone_work(saved: &Value, node: &Node) {
    eventually(
        "the health report has the expired failures and the overdue task",
        async || {
            let report = get(node, "/v1/health").await;
            let mut expired = json!({});
            let mut is_overdue = false;

            for finding in report["findings"].as_array()? {
                match text_of(&finding["kind"]) {
                    "expired_failures" => expired[text_of(&finding["namespace"])] = finding["count"].clone(),
                    "overdue" => is_overdue |= finding.to_string().contains("o-paused"),
                    _ => {}
                }
            }
            (is_overdue && expired == saved["expired"]).then_some(())
        },
    )
    .await;
}

/// The stored tombstones decide which tasks return, and in what state.
async fn undoes_the_bulk_delete(fixture: &Fixture, node: &Node) {
    let file = fixture.place.path("deleted.ndjson");
    fs::write(&file, text_of(&fixture.saved["before_bulk_delete"])).expect("writable");
    let undelete = format!("import --undelete {} --prefix bulk- --only-bulk", file.display());
    command(fixture, node, &undelete);

    for (id, fields) in fixture.saved["undo"][1].as_object().expect("tasks by id") {
        let task = get(node, &format!("/v1/tasks/bulk-{id}")).await;
        for (name, wanted) in fields.as_object().expect("fields by name") {
            assert_kept(&format!("bulk-{id}.{name}"), wanted, &task[name]);
        }
    }
}

/// The release has already sent an alert for `o-paused`.
async fn alerts_only_for_new_overdue_work(node: &Node, sink: &Sink) {
    let task = json!({
        "schedule": {"after": "1s"},
        "callback": {"url": sink.url("/ok")},
        "overdue_after": "1s",
        "paused": {},
        "labels": {"team": "stock"},
    });
    node.client().update("o-new", None, task.to_string()).await.done();

    let reported = eventually("an alert for the new task", async || {
        let reported = reported_as_overdue(sink);
        reported.contains(&json!("o-new")).then_some(reported)
    })
    .await;
    assert!(!reported.contains(&json!("o-paused")), "{reported:?}");
}

fn reported_as_overdue(sink: &Sink) -> Vec<Value> {
    let mut tasks = Vec::new();
    for arrival in sink.arrivals().iter().filter(|arrival| arrival.path == "/overdue") {
        let message: Value = serde_json::from_slice(&arrival.body).expect("JSON");
        for event in message["events"].as_array().expect("a list") {
            if event["kind"] == "overdue" {
                tasks.push(event["task"].clone());
            }
        }
    }
    tasks
}
