//! Tests the tasks and the worker's file that a release has imported from a crontab.

use std::fs;

use hyper::Method;
use serde_json::{Value, json};

use super::fixture::{Fixture, answer, text_of};
use super::usage::{assert_kept, command, ends_as, write};
use crate::harness::node::Node;

for_each_release! {
    [of_4d078a7, of_b9174d4]
    the_same_import_changes_nothing: "crontab",
    an_edited_line_keeps_its_task: "crontab",
    a_worker_runs_the_imported_jobs: "crontab",
}

/// Starts the node, and puts the crontab and its scripts into the home directory of the fixture's commands.
async fn start(fixture: &Fixture) -> Node {
    fixture.unpack("crontab");
    for file in ["crontab.txt", "jobs.toml", "payout.sh", "sync.sh"] {
        fs::rename(fixture.place.path("crontab").join(file), fixture.place.path(file)).expect("unpacked");
    }
    fixture.start().await.remove(0)
}

/// Imports the crontab again, and checks that the node then has exactly the saved tasks.
async fn import_leads_to_the_saved_tasks(fixture: &Fixture, node: &Node) {
    let [crontab, jobs] = ["crontab.txt", "jobs.toml"].map(|file| fixture.place.path(file).display().to_string());
    let options = "--to http://127.0.24.9:8700/ --no-users --yes";
    command(
        fixture,
        node,
        &format!("import --from crontab {crontab} --worker {jobs} {options}"),
    );

    let page = answer(&mut node.client(), "/v1/tasks").await;
    let tasks = page[1]["tasks"].as_array().expect("a list");
    let by_id: Value = tasks.iter().map(|task| (text_of(&task["id"]), task.clone())).collect();
    assert_kept("tasks", &fixture.saved["tasks"], &by_id);
    assert_eq!(tasks.len(), 3);
}

async fn the_same_import_changes_nothing(fixture: Fixture) {
    let node = start(&fixture).await;
    let read_jobs = || fs::read_to_string(fixture.place.path("jobs.toml")).expect("a fixture");
    let jobs = read_jobs();

    import_leads_to_the_saved_tasks(&fixture, &node).await;
    assert_eq!(read_jobs(), jobs);
}

async fn an_edited_line_keeps_its_task(mut fixture: Fixture) {
    let node = start(&fixture).await;
    let crontab = fixture.place.path("crontab.txt");
    let lines = fs::read_to_string(&crontab).expect("a fixture");
    fs::write(crontab, lines.replace("0 1 29 2", "0 4 29 2")).expect("writable");

    let id = text_of(&fixture.saved["logs"]).to_owned();
    let edited = &mut fixture.saved["tasks"][id];
    edited["schedule"]["cron"] = json!("0 4 29 2 *");
    edited["revision"] = json!(2);
    import_leads_to_the_saved_tasks(&fixture, &node).await;
}

async fn a_worker_runs_the_imported_jobs(fixture: Fixture) {
    let node = start(&fixture).await;
    let _worker = fixture.start_worker("jobs.toml");

    for (id, output) in fixture.saved["outputs"].as_object().expect("outputs by task") {
        for action in ["resume", "run"] {
            write(&node, Method::POST, &format!("/v1/tasks/{id}/{action}"), Value::Null).await;
        }
        let run = ends_as(&node, id, "job_succeeded").await;
        assert_eq!(run["log"][0]["report"]["output"], *output, "{id}");
    }
}
