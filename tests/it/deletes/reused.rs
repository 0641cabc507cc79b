//! A create that repeats a finished task says that the task will not run again.

use hyper::Method;
use hyper::header::LOCATION;
use serde_json::{Value, json};
use xcron_types::v1::Health;

use super::{Fixture, definition};
use crate::flows::call;
use crate::harness::client::one_shot;
use crate::harness::{eventually, wall_secs};

impl Fixture {
    /// A timer that is due at once, and gets one attempt.
    fn timer(&self, path: &str) -> Value {
        json!({"schedule": {"after": "1ms"}, "callback": {"url": self.sink.url(path)}, "retry": {"max_attempts": 1}})
    }

    async fn wait_until_finished(&self, id: &str) {
        eventually("the task has finished", async || {
            let task = call(
                &mut self.node.client(),
                Method::GET,
                &format!("/v1/tasks/{id}"),
                json!({}),
            )
            .await;
            (task["status"] == "finished").then_some(())
        })
        .await;
    }

    /// Creates a timer, waits for its end, and returns the body of its create.
    async fn finished_timer(&self, id: &str, path: &str) -> Value {
        let mut task = self.timer(path);
        task["id"] = json!(id);
        self.post(task.clone()).await;
        self.wait_until_finished(id).await;
        task
    }

    async fn post(&self, task: Value) -> Value {
        call(&mut self.node.client(), Method::POST, "/v1/tasks", task).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_create_says_how_the_finished_task_ended() {
    let fixture = Fixture::start().await;
    for (id, path, health) in [("a", "/ok", Health::Succeeded), ("b", "/fail", Health::Failed)] {
        let task = definition(&fixture.finished_timer(id, path).await);
        let response = fixture.sdk.tasks().create(&task).send().await.expect("a success");
        assert_eq!((response.status.as_u16(), response.value.finished), (200, Some(health)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_says_that_the_task_has_finished() {
    let fixture = Fixture::start().await;
    let task = fixture.finished_timer("a", "/ok").await;
    let preview = call(&mut fixture.node.client(), Method::POST, "/v1/tasks?dry_run=true", task).await;
    assert_eq!(preview["finished"], "succeeded");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_that_changes_nothing_says_that_the_task_has_finished() {
    let fixture = Fixture::start().await;
    fixture.finished_timer("a", "/ok").await;
    let client = || fixture.node.client();
    for mut client in [client(), client().with_header("if-none-match", "*")] {
        let written = call(&mut client, Method::PUT, "/v1/tasks/a", fixture.timer("/ok")).await;
        assert_eq!(written["finished"], "succeeded");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_marks_only_its_finished_tasks() {
    let fixture = Fixture::start().await;
    let finished = fixture.finished_timer("a", "/ok").await;
    let pending = json!({"id": "b", "schedule": {"after": "9h"}, "callback": {"url": fixture.sink.url("/ok")}});
    let items = json!([{"id": "invalid"}, pending, finished, pending]);

    let response = call(&mut fixture.node.client(), Method::POST, "/v1/tasks:batch", items).await;
    let results = response["results"].as_array().expect("a list");
    let marks: Vec<_> = results.iter().map(|result| result["finished"].as_str()).collect();
    assert_eq!(marks, [None, None, Some("succeeded"), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_original_api_says_that_the_task_has_finished() {
    let fixture = Fixture::start().await;
    let mut client = fixture.node.client();
    let task = |due_secs| one_shot("a", due_secs, &fixture.sink.url("/ok"), "{}");
    let due_secs = client.create_soon(wall_secs() + 1, task).await;
    fixture.wait_until_finished("a").await;

    let data = client.create(task(due_secs)).await.done();
    assert_eq!(data, json!({"task_id": "a", "finished": "succeeded"}));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_says_that_the_task_has_finished() {
    let fixture = Fixture::start().await;
    let create = format!("create --id a --after 1ms --to {}", fixture.sink.url("/ok"));
    fixture.command(&create);
    fixture.wait_until_finished("a").await;

    let (code, printed, _) = fixture.command(&create);
    assert_eq!(code, Some(0));
    assert!(printed.starts_with("a has already finished (succeeded)"), "{printed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_says_that_the_task_has_finished() {
    let fixture = Fixture::start().await;
    let mut browser = fixture.node.client();
    let form = format!("do=create&id=a&kind=after&value=1ms&url={}", fixture.sink.url("/ok"));
    let created = browser.request(Method::POST, "/new", form.clone()).await;
    assert_eq!(created.expect("a response").headers[LOCATION], "/tasks/a?done=create");
    fixture.wait_until_finished("a").await;

    let repeated = browser.request(Method::POST, "/new", form).await.expect("a response");
    let path = repeated.headers[LOCATION].to_str().expect("a path");
    let page = browser.request(Method::GET, path, "").await.expect("a response").text();
    assert!(page.contains("This task has already finished"), "{page}");
}
