//! Tests what release 4d078a7 added to a worker's files: the records of its commands' guards, and new options.

use hyper::Method;
use serde_json::Value;

use super::fixture::{Fixture, answer};
use super::usage::{ends_as, write};
use crate::harness::eventually;
use crate::harness::node::Node;
use crate::worker::fixture::Worker;

for_each_release! {
    [of_4d078a7, of_b9174d4]
    an_exit_that_only_the_guard_saw_is_reported: "one-clean",
    a_command_that_died_with_its_guard_is_in_doubt: "one-clean",
    the_options_of_a_job_mean_the_same: "one-clean",
}

async fn start(fixture: &Fixture) -> (Node, Worker) {
    fixture.unpack("one-clean");
    fixture.unpack("worker");
    let node = fixture.start().await.remove(0);
    (node, fixture.start_worker("worker/jobs.toml"))
}

/// The command ended with one of its `harmless_exit_codes` while the worker was stopped.
async fn an_exit_that_only_the_guard_saw_is_reported(fixture: Fixture) {
    let (node, _worker) = start(&fixture).await;

    let run = ends_as(&node, "open-worker-harmless", "job_succeeded").await;
    assert_eq!(run["log"][0]["report"]["output"], "lock is taken\n");
}

async fn a_command_that_died_with_its_guard_is_in_doubt(fixture: Fixture) {
    let (node, _worker) = start(&fixture).await;

    let run = ends_as(&node, "open-worker-orphaned", "job_failed").await;
    assert_eq!(run["in_doubt"], true);
}

/// The job writes a secret from `pass_environment` to its `log_file`, and ends with one of its `harmless_exit_codes`.
async fn the_options_of_a_job_mean_the_same(fixture: Fixture) {
    let (node, worker) = start(&fixture).await;
    write(&node, Method::POST, "/v1/tasks/worker-logged/run", Value::Null).await;

    // The release has run the job once.
    let run = eventually("the end of the second run", async || {
        let history = answer(&mut node.client(), "/v1/tasks/worker-logged/fires").await;
        let runs = history[1]["fires"].as_array()?;
        (runs.len() == 2).then(|| runs[0].clone())
    })
    .await;
    assert_eq!(run["reason"], "job_succeeded");
    assert_eq!(run["log"][0]["report"]["output"], "logged in with ***\n");

    // The file has `copy_output`.
    worker.logs("logged in with ***").await;
}
