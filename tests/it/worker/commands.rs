//! `xcron import --worker` and `xcron task run --wait`, with a real node.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use serde_json::Value;

use crate::harness::cluster::free_address;
use crate::harness::command::{ends, xcron};
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::worker::fixture::Worker;

#[tokio::test(flavor = "multi_thread")]
async fn a_crontab_moves_into_a_worker_and_runs_as_under_cron() {
    let place = Place::new();
    let node = place.node().start().await;
    let (crontab, file) = (place.path("crontab"), place.path("jobs.toml"));
    let line =
        r#"0 0 1 1 * cat; [ "$PWD" -ef "$HOME" ] && printf '\%s \033[2J\342\200\256' "$GREETING"; exit 4%one%two"#;
    fs::write(&crontab, format!("GREETING = \"good day\"\n{line}\n")).expect("writable");
    let (api, to) = (format!("--api {}", node.address()), free_address());
    let import = format!(
        "import {api} --from crontab {} --worker {} --to http://{to}/ --timezone UTC --yes",
        crontab.display(),
        file.display()
    );
    ends(&import, 0, "xcron worker --config");
    assert_eq!(file.metadata().expect("written").permissions().mode() & 0o777, 0o600);
    ends(&import, 0, "tasks imported: 1");

    let _worker = Worker::start(&place, "");
    let id = ends(&format!("task list {api} -o id"), 0, "cat-");
    let (code, output, errors) = xcron(&format!("task run {api} --wait {id}"), &[]);
    assert_eq!((code, output.as_str()), (1, "one\ntwo\ngood day \\u202e\n"), "{errors}");
    assert!(errors.contains("failed: job_failed (exit code 4; log: "), "{errors}");

    fs::write(&crontab, format!("GREETING=hello\n{line}\n")).expect("writable");
    ends(&import, 0, "send SIGHUP");
    let updated = fs::read_to_string(&file).expect("readable");
    assert!(updated.contains("hello") && !updated.contains("good day"), "{updated}");

    let written = b"# my own\n";
    fs::write(&file, written).expect("writable");
    ends(&import, 4, "exists with other content");
    assert_eq!(fs::read(&file).expect("readable"), written);
    assert_eq!(ends(&format!("task list {api} -o id"), 0, "cat-"), id);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_pipe_fails_with_its_first_command() {
    let place = Place::new();
    let node = place.node().start().await;
    let crontab = place.path("crontab");
    fs::write(&crontab, "0 0 1 1 * sh -c 'exit 3' | gzip > dump.gz\n").expect("writable");
    let (api, to) = (format!("--api {}", node.address()), free_address());
    let import = format!(
        "import {api} --from crontab {} --worker {} --to http://{to}/ --timezone UTC --yes",
        crontab.display(),
        place.path("jobs.toml").display()
    );
    ends(&import, 0, "tasks imported: 1");

    let _worker = Worker::start(&place, "");
    let id = ends(&format!("task list {api} -o id"), 0, "");
    ends(&format!("task run {api} --wait {id}"), 1, "exit code 3");
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_follows_its_own_run_of_a_plain_callback() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = place.node().start().await;
    let task = |line: &str| format!("task --api {} {line}", node.address());
    let create = |id: &str| {
        format!(
            "create --id {id} --after 1h --retry quick --to {}",
            sink.url(&format!("/{id}/"))
        )
    };
    ends(&task(&create("flaky")), 0, "created");
    ends(&task(&create("gone")), 0, "created");
    let run = |key: &str| {
        let output = ends(
            &task(&format!("run flaky --wait --json --idempotency-key {key}")),
            0,
            "delivered",
        );
        let run: Value = serde_json::from_str(&output).expect("JSON");
        run["fire_id"].as_str().expect("an id").to_owned()
    };
    let ids = [run("a"), run("b"), run("a")];
    let mut sent: Vec<String> = sink.arrivals().into_iter().map(|arrival| arrival.fire).collect();
    sent.dedup();
    assert_eq!((&ids[..2], &ids[2]), (&sent[..], &sent[0]));
    ends(&task("run gone --wait"), 1, "failed: http_410");
    ends(&task("run flaky gone --wait"), 2, "exactly one");
}
