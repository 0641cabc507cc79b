//! A node refuses to aim a task at an IP address that it blocks, but keeps working with the tasks that it has.
//!
//! No task here becomes due.

use hyper::Method;
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::client::{Client, periodic};
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::{Launch, Node, Place};

const BLOCKED: &str = "http://127.0.0.1:9/hook?token=hush";
const NAMED: &str = "http://localhost:9/";

/// A node that requires a token, and therefore blocks loopback addresses.
struct Secured {
    node: Node,
    token: String,
    place: Place,
}

impl Secured {
    async fn start() -> Self {
        Self::start_in(Place::new(), |launch| launch).await
    }

    async fn start_in(place: Place, configure: impl FnOnce(Launch) -> Launch) -> Self {
        let launch = place.node().set("groups", 1).argument("--require-token");
        let node = configure(launch).start().await;
        let token = ends(&format!("token operator --data {}", place.data().display()), 0, "");
        let token = token.trim().to_owned();
        Self { node, token, place }
    }

    /// Starts with the task `old`, which was stored before its address was blocked.
    async fn with_stored_task() -> Self {
        let place = Place::new();
        let node = place.node().set("groups", 1).start().await;
        call(&mut node.client(), Method::PUT, "/v1/tasks/old", task(BLOCKED)).await;
        node.terminate().await;
        Self::start_in(place, |launch| launch).await
    }

    fn client(&self) -> Client {
        self.node.client().with_token(&self.token)
    }

    async fn call(&self, method: Method, path: &str, body: Value) -> Value {
        call(&mut self.client(), method, path, body).await
    }

    /// Returns the text of the error, which must be `bad_url`.
    async fn refusal(&self, method: Method, path: &str, body: Value) -> String {
        let reply = self.client().request(method, path, body.to_string()).await;
        let problem: Value = serde_json::from_slice(&reply.expect("a response").body).expect("JSON");
        assert_eq!(problem["code"], "bad_url", "{path}: {problem}");
        problem["detail"].as_str().expect("a text").to_owned()
    }

    /// Runs a command that must succeed, and returns its output.
    fn command(&self, line: &str, token: &str) -> String {
        let line = format!("{line} --api {}", self.node.address());
        let (code, output, errors) = xcron(&line, &[("XCRON_TOKEN", token)]);
        assert_eq!(code, 0, "{line}: {output} {errors}");
        output
    }
}

fn task(url: &str) -> Value {
    json!({"schedule": {"after": "9h"}, "callback": {"url": url}})
}

fn with_id(id: &str, mut task: Value) -> Value {
    task["id"] = json!(id);
    task
}

#[tokio::test(flavor = "multi_thread")]
async fn a_create_is_refused_with_its_cause_and_setting() {
    let node = Secured::start().await;
    for (method, path) in [
        (Method::POST, "/v1/tasks"),
        (Method::POST, "/v1/tasks?dry_run=true"),
        (Method::PUT, "/v1/tasks/a"),
        (Method::PUT, "/v1/tasks/a?restart=true"),
    ] {
        assert_eq!(
            node.refusal(method, path, task(BLOCKED)).await,
            "`callback.url` cannot be called: the node blocks 127.0.0.1, which is a private address or the node's own \
             (fire.private_targets). An operator can allow it in fire.allow_targets"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_address_or_port_names_that_setting() {
    let deny = |launch: Launch| launch.set_text("fire.deny_targets", "::1,:19");
    let node = Secured::start_in(Place::new(), deny).await;
    for (url, blocked) in [("http://[::1]:9/", "::1"), ("http://127.0.0.1:19/", "the port 19")] {
        let text = node.refusal(Method::POST, "/v1/tasks", task(url)).await;
        let cause = format!("blocks {blocked}, which is listed in fire.deny_targets");
        assert!(text.contains(&cause), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_name_and_an_allowed_address_are_accepted() {
    let allow = |launch: Launch| launch.set_text("fire.allow_targets", "127.0.0.2");
    let node = Secured::start_in(Place::new(), allow).await;
    for url in [NAMED, "http://127.0.0.2:9/"] {
        node.call(Method::POST, "/v1/tasks", task(url)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_does_not_lift_the_refusal() {
    let proxy = |launch: Launch| launch.set_text("fire.proxy", "http://127.0.0.1:9");
    let node = Secured::start_in(Place::new(), proxy).await;
    node.refusal(Method::POST, "/v1/tasks", task(BLOCKED)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_url_for_results_is_checked_too() {
    let node = Secured::start().await;
    let mut task = task(NAMED);
    task["callback"]["on_result"] = json!({"url": BLOCKED});
    let text = node.refusal(Method::POST, "/v1/tasks", task).await;
    assert!(text.starts_with("`callback.on_result.url`"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_refuses_only_its_new_blocked_items() {
    let node = Secured::with_stored_task().await;
    let items = json!([
        task(NAMED),
        with_id("new", task(BLOCKED)),
        with_id("old", task(BLOCKED)),
        task(BLOCKED)
    ]);
    let response = node.call(Method::POST, "/v1/tasks:batch", items).await;
    let results = response["results"].as_array().expect("a list");
    let statuses: Vec<_> = results.iter().map(|result| &result["status"]).collect();
    assert_eq!(statuses, [201, 422, 200, 422]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_original_api_refuses_it_as_a_bad_url() {
    let node = Secured::start().await;
    let result = node.client().create(periodic("a", "0 0 29 2 *", BLOCKED, "{}")).await;
    assert_eq!(result.refused(), 1006);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_may_not_set_another_blocked_url() {
    let node = Secured::with_stored_task().await;
    let other = "http://127.0.0.2:9/";
    for (method, body) in [
        (Method::PUT, task(other)),
        (Method::PATCH, json!({"callback": {"url": other}})),
        (Method::PATCH, json!({"callback": {"on_result": {"url": BLOCKED}}})),
    ] {
        node.refusal(method, "/v1/tasks/old", body).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_task_can_be_repeated_and_edited() {
    let node = Secured::with_stored_task().await;
    for (method, path, body) in [
        (Method::POST, "/v1/tasks", with_id("old", task(BLOCKED))),
        (Method::PUT, "/v1/tasks/old", task("http://127.0.0.1:9/hook?token=***")),
        (Method::PATCH, "/v1/tasks/old", json!({"name": "renamed"})),
        (Method::PATCH, "/v1/tasks/old", json!({"callback": {"url": BLOCKED}})),
    ] {
        node.call(method, path, body).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_imports_a_task_with_a_blocked_address() {
    let old = Secured::with_stored_task().await;
    let export = old.place.path("export");
    std::fs::write(&export, old.command("export", &old.token)).expect("writable");

    let new = Secured::start().await;
    let team = new.command("token create team --scope admin --namespace default", &new.token);
    eventually("the node knows the token", async || {
        let mut client = new.node.client().with_token(team.trim());
        let reply = client.request(Method::GET, "/v1/tasks", "").await.ok()?;
        reply.status.is_success().then_some(())
    })
    .await;

    new.command(&format!("import {}", export.display()), team.trim());
    new.call(Method::GET, "/v1/tasks/old", json!({})).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_of_a_task_with_a_blocked_address_can_be_undone() {
    let node = Secured::with_stored_task().await;
    let export = node.place.path("export");
    std::fs::write(&export, node.command("export", &node.token)).expect("writable");
    node.command("task delete old", &node.token);

    let undelete = format!("import --undelete {} --include-deleted-by-id", export.display());
    node.command(&undelete, &node.token);
    node.call(Method::GET, "/v1/tasks/old", json!({})).await;
}
