//! Tests backup locations in which a release has written several histories, and a rehearsal that it has restored.

use std::time::Duration;

use serde_json::{Value, json};

use super::fixture::{Fixture, text_of};
use super::usage::{RECEIVER, command};
use crate::harness::command::ends;
use crate::harness::sink::Sink;

for_each_release! {
    [of_3fa4523, of_4d078a7, of_b9174d4]
    a_restore_chooses_the_same_history: "histories",
    a_rehearsal_stays_a_rehearsal: "histories",
}

/// Each saved restore has its arguments, and either the tasks that it brought back or its exit code.
async fn a_restore_chooses_the_same_history(fixture: Fixture) {
    fixture.unpack("histories");
    let root = fixture.place.path("").display().to_string();

    for (number, saved) in fixture.saved["restores"].as_array().expect("a list").iter().enumerate() {
        let arguments: Vec<&str> = saved[0].as_array().expect("a list").iter().map(text_of).collect();
        let data = format!("--data {root}restored-{number}");
        let restore = format!("backup restore {root}{} {data} --until latest", arguments.join(" "));
        if let Some(code) = saved[1].as_i64() {
            ends(&restore, code.try_into().expect("an exit code"), "--history");
            continue;
        }

        ends(&restore, 0, "");
        let mut ids = Vec::new();
        for line in ends(&format!("export --tasks-only {data}"), 0, "").lines() {
            let line: Value = line.parse().expect("JSON");
            ids.push(text_of(&line["task"]["id"]).to_owned());
        }
        ids.sort();
        assert_eq!(json!(ids), saved[1], "{restore}");
    }
}

async fn a_rehearsal_stays_a_rehearsal(fixture: Fixture) {
    fixture.unpack("rehearsal");
    let sink = Sink::start_on(RECEIVER).await;
    let node = &fixture.start().await[0];

    let api = node.address();
    let backup = fixture.place.path("new");
    ends(&format!("cluster resume-runs --api {api}"), 4, "rehearsal");
    ends(
        &format!("backup create {} --api {api}", backup.display()),
        4,
        "rehearsal",
    );

    command(&fixture, node, "task run first");
    // Long enough to notice a callback that must not be sent.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(sink.count(), 0);
}
