//! Tests a task with more open failures than its state has room for, as release 6b0957a was the first to store them.
//!
//! The task `dated` has lost two runs a day for over three years, and a backfill has failed in doubt. A client has
//! retried more of these runs than the task works on at a time.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};

use super::fixture::{Fixture, answer, text_of};
use super::receiver::Receiver;
use super::usage::write;
use crate::harness::eventually;
use crate::harness::node::Node;

for_each_release! {
    [of_6b0957a]
    every_failure_is_counted: "paged",
    paged_failures_are_listed_when_the_others_close: "paged",
    every_requested_retry_is_sent: "paged",
}

async fn start(fixture: &Fixture) -> Node {
    fixture.unpack("paged");
    fixture.start().await.remove(0)
}

async fn count_open_failures(node: &Node) -> Value {
    answer(&mut node.client(), "/v1/tasks/dated").await[1]["open_failures"].take()
}

/// The instants in the saved list `field`.
fn saved_due_times(fixture: &Fixture, field: &str) -> BTreeSet<jiff::Timestamp> {
    let due_times = fixture.saved[field].as_array().expect("a list");
    due_times.iter().map(|due| instant(text_of(due))).collect()
}

fn instant(text: &str) -> jiff::Timestamp {
    text.parse().expect("an instant")
}

async fn every_failure_is_counted(fixture: Fixture) {
    let node = start(&fixture).await;
    assert_eq!(count_open_failures(&node).await, fixture.saved["open_failures"]);
}

async fn paged_failures_are_listed_when_the_others_close(fixture: Fixture) {
    let _receiver = Receiver::start().await;
    let node = start(&fixture).await;
    let retried = saved_due_times(&fixture, "retried");

    let mut resolved = BTreeSet::new();
    eventually("no failure is left", async || {
        let page = answer(&mut node.client(), "/v1/fires?open=true&task=dated&page_size=500").await;
        let mut runs = Vec::new();
        for failure in page[1]["fires"].as_array().expect("a list") {
            let due = instant(text_of(&failure["due_at"]));
            if !retried.contains(&due) {
                resolved.insert(due);
                runs.push(json!({"task": "dated", "fire_id": failure["fire_id"]}));
            }
        }
        // A page lists whole ranges, so it can have more runs than one request takes.
        for some_runs in runs.chunks(500) {
            let request = json!({"fires": some_runs, "note": "booked by hand"});
            write(&node, Method::POST, "/v1/fires:resolve", request).await;
        }

        let left = count_open_failures(&node).await;
        (left.as_u64().unwrap_or(0) == 0).then_some(())
    })
    .await;

    assert_eq!(resolved, saved_due_times(&fixture, "unretried"));
}

async fn every_requested_retry_is_sent(fixture: Fixture) {
    let receiver = Receiver::start().await;
    let _node = start(&fixture).await;
    let retried = saved_due_times(&fixture, "retried");

    let runs = receiver.wait_for("dated", retried.len()).await;
    let sent: BTreeSet<_> = runs.iter().map(|run| instant(run.header("xcron-due"))).collect();
    assert_eq!(sent, retried);
}
