//! A task does what was typed, or is refused: zones, ranges of dates, intervals and placeholders. A stored task that
//! means something else keeps its meaning.
//!
//! The clock starts at midnight UTC on 1 January 2027.

use std::process::Command;

use hyper::Method;
use serde_json::{Value, json};
use xcron_client::TestNode;

use crate::test_clock;

mod intervals;
mod local_intervals;
mod placeholders;
mod refusals;
mod zones;

mod long {
    mod exports;
}

const URL: &str = "http://127.0.0.1:9/";

struct Node(TestNode);

impl Node {
    fn start() -> Self {
        Self(test_clock::start())
    }

    /// Runs a command on a machine in `zone`. Returns its exit code, and all that it has printed.
    fn run_in(&self, zone: &str, arguments: &[&str]) -> (i32, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_xcron"));
        command.args(arguments).args(["--api", self.0.url()]).env("TZ", zone);
        let output = command.output().expect("the program is built");

        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("UTF-8");
        (output.status.code().expect("it ended by itself"), text)
    }

    #[track_caller]
    fn must(&self, arguments: &[&str]) -> String {
        let (code, text) = self.run_in("UTC", arguments);
        assert_eq!(code, 0, "{arguments:?}: {text}");
        text
    }

    /// Creates the task `t` with these flags.
    #[track_caller]
    fn create(&self, flags: &[&str]) {
        self.must(&[&["task", "create", "--id", "t", "--to", URL], flags].concat());
    }

    /// Applies a file with `task` on a machine in `zone`.
    fn apply_in(&self, zone: &str, task: &Value) -> (i32, String) {
        let file = tempfile::NamedTempFile::with_suffix(".yaml").expect("a file");
        std::fs::write(&file, json!({"tasks": [task]}).to_string()).expect("room");
        self.run_in(zone, &["apply", "--yes", "-f", &file.path().to_string_lossy()])
    }

    #[track_caller]
    fn import(&self, lines: &str) {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, lines).expect("room");
        self.must(&["import", &file.path().to_string_lossy()]);
    }

    async fn send(&self, method: Method, path: &str, body: &Value) -> (u16, Value) {
        let body = if body.is_null() {
            String::new()
        } else {
            body.to_string()
        };
        let mut client = test_clock::client_of(&self.0);
        let reply = client.request(method, path, body).await.expect("a response");
        (
            reply.status.as_u16(),
            serde_json::from_str(&reply.text()).expect("JSON"),
        )
    }

    async fn post(&self, task: &Value) -> (u16, Value) {
        self.send(Method::POST, "/v1/tasks", task).await
    }

    /// The task `t`.
    async fn task(&self) -> Value {
        let (status, task) = self.send(Method::GET, "/v1/tasks/t", &Value::Null).await;
        assert_eq!(status, 200, "{task}");
        task
    }

    /// Stores `task` with only what it states, as a release without the defaults did.
    async fn store(&self, task: &Value) {
        let mut copy = task.clone();
        copy["progress"] = json!({});
        let (status, response) = self.post(&copy).await;
        assert_eq!(status, 201, "{response}");
    }

    /// Repeats the stored `task` in every way, and checks that none is refused or changes it.
    async fn repeat(&self, task: &Value) {
        let before = self.task().await;
        let mut without_id = task.clone();
        without_id.as_object_mut().expect("an object").remove("id");

        for (method, path, body) in [
            (Method::POST, "/v1/tasks", task),
            (Method::PUT, "/v1/tasks/t", &without_id),
            (Method::PUT, "/v1/tasks/t", &before),
            (Method::PATCH, "/v1/tasks/t", &without_id),
        ] {
            let (status, response) = self.send(method.clone(), path, body).await;
            assert_eq!(status, 200, "{method} {body}: {response}");
        }
        let (_, batch) = self.send(Method::POST, "/v1/tasks:batch", &json!([task])).await;
        assert_eq!(batch["results"][0]["status"], 200, "{batch}");
        let (code, text) = self.apply_in("UTC", task);
        assert_eq!(code, 0, "{text}");

        assert_eq!(self.task().await, before);
    }

    /// Exports the tasks to a new node.
    fn moved(&self) -> Self {
        let output = self.must(&["export"]);
        let lines: Vec<&str> = output.lines().filter(|line| line.starts_with('{')).collect();
        let other = Self::start();
        other.import(&(lines.join("\n") + "\n"));
        other
    }
}

fn task(schedule: &Value) -> Value {
    json!({"id": "t", "schedule": schedule, "callback": {"url": URL}})
}

const NOON: [&str; 4] = ["--cron", "0 12 * * *", "--tz", "Europe/Berlin"];

#[tokio::test(flavor = "multi_thread")]
async fn only_a_range_of_bare_dates_includes_its_last_day() {
    for (range, next_day) in [
        ("2027-01-01/2027-01-03", "04"),
        ("2027-01-01/2027-01-01", "02"),
        ("2027-01-01T00:00/2027-01-03T00:00", "03"),
    ] {
        let node = Node::start();
        node.create(&[&NOON[..], &["--exclude", range]].concat());
        let wanted = format!("2027-01-{next_day}T11:00:00.000Z");
        assert_eq!(node.task().await["next_due_at"], wanted, "{range}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repeating_a_create_keeps_a_stored_range_that_ends_before_its_last_day() {
    let node = Node::start();
    node.create(&[&NOON[..], &["--exclude", "2027-01-01T00:00/2027-01-03T00:00"]].concat());

    node.create(&[&NOON[..], &["--exclude", "2027-01-01/2027-01-03"]].concat());
    assert_eq!(node.task().await["next_due_at"], "2027-01-03T11:00:00.000Z");
}
