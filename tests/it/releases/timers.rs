//! Tests the tasks and flows that a release's SDK has stored on a node for its transactional timers.
//! `tests/releases/test_sql_tables.py` tests the application's side of the same fixtures.

use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};

use super::fixture::{Fixture, answer, text_of};
use super::receiver::Receiver;
use super::usage::{RECEIVER, assert_kept, write};

for_each_release! {
    [of_4d078a7, of_b9174d4]
    a_timer_is_found_by_its_key: "app",
    the_flows_of_timers_keep_their_limits: "app-stuck",
    stuck_timers_are_sent_after_the_pause_of_their_parent_flow: "app-stuck",
}

async fn a_timer_is_found_by_its_key(fixture: Fixture) {
    fixture.unpack("app");
    let node = &fixture.start().await[0];
    let api = node.address().to_string();

    for (key, tasks) in fixture.saved["timers"].as_object().expect("tasks by key") {
        // `Fixture::run` would split a key at its blank.
        let mut list = Command::new(env!("CARGO_BIN_EXE_xcron"));
        list.env_clear()
            .args(["task", "list", "--timer", key, "-o", "id", "--api", &api]);
        let output = list.output().expect("the program is built");

        let ids: Value = String::from_utf8_lossy(&output.stdout).lines().collect();
        assert_eq!(ids, *tasks, "{key}: {output:?}");
    }
}

async fn the_flows_of_timers_keep_their_limits(fixture: Fixture) {
    fixture.unpack("app-stuck");
    let node = &fixture.start().await[0];

    for (path, saved) in fixture.saved["answers"].as_object().expect("answers by path") {
        assert_kept(path, saved, &answer(&mut node.client(), path).await);
    }
}

/// Two timers have failed before the pause, and wait for a retry. The third came due during the pause.
async fn stuck_timers_are_sent_after_the_pause_of_their_parent_flow(fixture: Fixture) {
    fixture.unpack("app-stuck");
    let receiver = Receiver::start().await;
    let node = &fixture.start().await[0];
    let saved = &fixture.saved;
    let tasks = ["fails", "commits", "held"].map(|key| text_of(&saved["tasks"][key]));

    // The backoff of `fails` lasts a week. The new task shows that the node has begun to send runs.
    write(node, Method::POST, "/v1/fires:retry", json!({"all": true})).await;
    let task = json!({"schedule": {"after": "1s"}, "callback": {"url": format!("http://{RECEIVER}/")}});
    write(node, Method::PUT, "/v1/tasks/outside-the-flow", task).await;
    receiver.wait_for("outside-the-flow", 1).await;
    for task in tasks {
        assert!(receiver.runs_of(task).is_empty(), "{task} has started");
    }

    let resume = format!("/v1/flows/{}/resume", text_of(&saved["flow"]));
    write(node, Method::POST, &resume, Value::Null).await;
    for task in tasks {
        receiver.wait_for(task, 1).await;
    }
    assert_eq!(receiver.runs_of(tasks[0])[0].run_id(), saved["id"]);
}
