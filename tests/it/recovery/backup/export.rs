//! `xcron export` and `xcron import` between real nodes. `core/export/read/tests.rs` has the law for all kinds of task.

mod runs;
mod same_work;
mod truncated;

use std::fs;

use hyper::Method;
use serde_json::{Value, json};

use super::get;
use crate::failures::Setup;
use crate::flows::call;
use crate::harness::command::{ends, xcron};
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};

/// The export of a node on the test clock, in a file.
struct Exported(Place);

impl Exported {
    fn of(setup: &Setup) -> Self {
        let place = Place::new();
        fs::write(place.path("export"), setup.types("export", 0, "")).expect("writable");
        Self(place)
    }

    #[track_caller]
    fn import(&self, into: &Setup, flags: &str, code: i32, part: &str) {
        into.types(
            &format!("import {} {flags}", self.0.path("export").display()),
            code,
            part,
        );
    }
}

/// Writes the export to a file. Returns the command that imports it into `new`, and the errors of the export.
fn export(old: &Node, flags: &str, place: &Place, new: &Node) -> (String, String) {
    let (code, lines, errors) = xcron(&format!("export {flags} --api {}", old.address()), &[]);
    assert_eq!(code, 0, "{errors}");
    let file = place.path("export.ndjson");
    fs::write(&file, lines).expect("writable");
    (format!("import {} --api {}", file.display(), new.address()), errors)
}

async fn two_nodes(places: &[Place; 2]) -> (Node, Node) {
    let [old, new] = places.each_ref().map(|place| place.node().set("groups", 2));
    tokio::join!(old.start(), new.start())
}

#[tokio::test(flavor = "multi_thread")]
async fn flows_are_always_exported_and_quotas_on_request() {
    let (places, sink) = ([Place::new(), Place::new()], Sink::start().await);
    let (old, new) = two_nodes(&places).await;
    let (mut from, mut to) = (old.client(), new.client());
    assert_eq!(export(&old, "", &places[0], &new).1, "", "nothing is left out");
    let flows = ["/v1/flows/held", "/v1/flows/http:%2F%2F127.0.0.1:9"];
    call(
        &mut from,
        Method::POST,
        "/v1/flows/held/pause?namespace=shop",
        json!({"note": "why"}),
    )
    .await;
    call(
        &mut from,
        Method::PUT,
        &format!("{}?namespace=shop", flows[1]),
        json!({"rate": "5/m", "concurrency": 2}),
    )
    .await;
    for id in ["a", "b"] {
        let task =
            json!({"id": id, "flow": "held", "schedule": {"every": "1s"}, "callback": {"url": sink.url("/ok/x")}});
        call(&mut from, Method::POST, "/v1/tasks?namespace=shop", task).await;
    }
    // It would refuse both tasks.
    call(&mut from, Method::PUT, "/v1/namespaces/shop", json!({"task_bytes": 1})).await;
    for (flags, lines) in [("--tasks-only", 2), ("", 4), ("--all", 5)] {
        let export = ends(&format!("export {flags} --api {}", old.address()), 0, "");
        assert_eq!(export.lines().count(), lines, "{flags}: {export}");
    }
    let (import, _) = export(&old, "--all", &places[0], &new);
    old.kill();
    for _ in 0..2 {
        assert!(ends(&import, 0, "already present: 3 of 3").starts_with("tasks: 2 imported"));
    }
    let [held, paced] = flows.map(|path| format!("{path}?namespace=shop"));
    assert_eq!(get(&mut to, &held).await["paused"]["note"], "why");
    assert_eq!(get(&mut to, &paced).await["rate"], "5/m");
    assert_eq!(get(&mut to, "/v1/namespaces/shop").await["quota"]["task_bytes"], 1);
    let waiting = r#"xcron_flow_waiting{flow="shop/held"}"#;
    eventually("both wait", async || (to.count(waiting).await == 2).then_some(())).await;
    assert_eq!(sink.count(), 0);
    call(&mut to, Method::PUT, &paced, json!({"rate": "1/s"})).await;
    ends(&import, 1, "has different limits");
    assert_eq!(get(&mut to, &paced).await["rate"], "1/s");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_overdue_one_shot_fires_once_on_request_with_its_exact_body() {
    let (places, sink) = ([Place::new(), Place::new()], Sink::start().await);
    let (old, new) = two_nodes(&places).await;
    let mut from = old.client();
    call(&mut from, Method::POST, "/v1/flows/held/pause", json!({})).await;
    let body = "{\r\n  \"n\": 1e999\n}";
    for id in ["due", "paused"] {
        let callback = format!(r#"{{"url":"{}","body":{body}}}"#, sink.url("/ok/x"));
        let task = format!(r#"{{"id":"{id}","flow":"held","schedule":{{"after":"0s"}},"callback":{callback}}}"#);
        assert_eq!(
            from.request(Method::POST, "/v1/tasks", task)
                .await
                .expect("a response")
                .status,
            201
        );
    }
    let paused = from.request(Method::POST, "/v1/tasks/paused/pause", "").await;
    assert_eq!(paused.expect("a response").status, 200);
    let past_ms = wall_ms() + 1_000;
    // Nobody can tell from a stopped node's data whether an overdue timer has been sent since.
    old.terminate().await;
    let file = places[0].path("export.ndjson");
    let lines = ends(
        &format!("export --tasks-only --data {}", places[0].data().display()),
        0,
        "",
    );
    fs::write(&file, lines).expect("writable");
    let import = format!("import {} --api {}", file.display(), new.address());
    eventually("both are past", async || (wall_ms() > past_ms).then_some(())).await;
    assert!(ends(&import, 1, "--overdue run").starts_with("tasks: 1 imported"));
    for _ in 0..2 {
        ends(&format!("{import} --overdue run"), 0, "tasks: 2 imported");
        assert_eq!(sink.wait_for("due", 1).await[0].body, body);
    }
    assert_eq!(sink.count(), 1);
    let resumed = new.client().request(Method::POST, "/v1/tasks/paused/resume", "").await;
    assert_eq!(resumed.expect("a response").status, 200);
    assert_eq!(sink.wait_for("paused", 1).await[0].body, body);
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_and_large_tasks_are_imported_as_they_were() {
    let places = [Place::new(), Place::new()];
    let (old, new) = two_nodes(&places).await;
    let mut from = old.client();
    let url = "http://127.0.0.1:9/";
    let moved = json!({"schedule": {"every": "1d", "exclude": [{"cron": "* * 29 2 *"}]}, "callback": {"url": url}});
    call(&mut from, Method::PUT, "/v1/tasks/moved", moved).await;
    for after in ["100h", "2h"] {
        call(
            &mut from,
            Method::POST,
            "/v1/tasks/moved/touch",
            json!({"after": after}),
        )
        .await;
    }
    let callback = json!({"url": url, "body_text": "\u{1}".repeat(30_000)});
    call(
        &mut from,
        Method::PUT,
        "/v1/tasks/large",
        json!({"schedule": {"after": "1d"}, "callback": callback}),
    )
    .await;
    let (import, _) = export(&old, "", &places[0], &new);
    ends(&import, 0, "tasks: 2 imported");
    let future = |node: &Node| {
        let lines = ends(&format!("export --api {}", node.address()), 0, "moved_from");
        let line = |text| serde_json::from_str::<Value>(text).expect("JSON");
        let future = |line: Value| {
            let state = ["next_due_at", "paused", "touched", "moved_from"].map(|name| line["state"][name].clone());
            (line["task"].clone(), state)
        };
        lines.lines().map(line).map(future).collect::<Vec<_>>()
    };
    assert_eq!(future(&new), future(&old));
}
