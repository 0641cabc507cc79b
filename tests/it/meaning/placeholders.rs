//! A recurring task's placeholders are replaced, unless `template` is false.

use hyper::Method;
use serde_json::{Value, json};

use super::{Node, URL};

const TEXT: &str = "{{task}} {{{{user}}";
const REPLACED: &str = "t {{user}}";

fn task(text: &str) -> Value {
    json!({"id": "t", "schedule": {"every": "1d"}, "callback": {"url": URL, "body": [text]}})
}

/// Whether the next request of the task `t` has the body `text`.
async fn sends(node: &Node, text: &str) -> bool {
    let (_, request) = node.send(Method::GET, "/v1/tasks/t/request", &Value::Null).await;
    request.to_string().contains(text)
}

#[tokio::test(flavor = "multi_thread")]
async fn known_placeholders_are_replaced_by_default() {
    let node = Node::start();
    node.post(&task(TEXT)).await;
    assert!(sends(&node, REPLACED).await);

    node.repeat(&task(TEXT)).await;
    assert!(sends(&node.moved(), REPLACED).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_escape_needs_no_placeholder_beside_it() {
    let node = Node::start();
    node.post(&task("a {{{{user}}")).await;
    assert!(sends(&node, "a {{user}}").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_of_creates_has_the_same_default() {
    let node = Node::start();
    node.send(Method::POST, "/v1/tasks:batch", &json!([task(TEXT)])).await;
    assert!(sends(&node, REPLACED).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_placeholder_that_an_edit_adds_is_replaced() {
    for method in [Method::PUT, Method::PATCH] {
        let node = Node::start();
        node.post(&task("plain")).await;

        let edit = json!({"schedule": {"every": "1d"}, "callback": task(TEXT)["callback"]});
        node.send(method.clone(), "/v1/tasks/t", &edit).await;
        assert!(sends(&node, REPLACED).await, "{method}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn timers_batch_bodies_and_template_false_stay_literal() {
    let body = json!([TEXT]).to_string();
    for flags in [
        &["--after", "1h"][..],
        &["--every", "1d", "--batch"],
        &["--every", "1d", "--template=false"],
    ] {
        let node = Node::start();
        node.create(&[flags, &["--body", &body]].concat());
        assert_ne!(node.task().await["callback"]["template"], true, "{flags:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_known_placeholder_that_cannot_work_is_refused() {
    let node = Node::start();
    for text in ["{{period}}", "{{due:yyyy-MM-dd}}"] {
        let (_, problem) = node.post(&task(text)).await;
        assert_eq!(problem["code"], "bad_template", "{text}: {problem}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_placeholder_is_refused_beside_a_known_one() {
    let (node, mut task) = (Node::start(), task("{{task}} {{due-date}}"));
    for template in [Value::Null, json!(true)] {
        task["callback"]["template"] = template;
        let (_, problem) = node.post(&task).await;
        assert_eq!(problem["code"], "bad_template", "{problem}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_template_keeps_its_unknown_placeholder() {
    let (node, task) = (Node::start(), task("{{task}} {{user}}"));
    let mut stored = task.clone();
    stored["callback"]["template"] = json!(true);
    node.store(&stored).await;

    node.repeat(&task).await;
    assert!(sends(&node.moved(), REPLACED).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_task_keeps_its_literal_body() {
    const LITERAL: &str = "{{task}} {{period}}";
    let node = Node::start();
    node.store(&task(LITERAL)).await;

    node.repeat(&task(LITERAL)).await;
    node.must(&["task", "update", "t", "--to", "http://127.0.0.1:9/moved"]);
    assert!(sends(&node.moved(), LITERAL).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_without_template_keeps_its_literal_body() {
    let mut task = task(TEXT);
    task["schedule"] = json!({"cron": "0 1 * * *", "timezone": "UTC"});

    let node = Node::start();
    node.import(&format!(
        "{}\n",
        json!({"v": 1, "task": task, "state": {"life": "pending"}})
    ));
    assert!(sends(&node, TEXT).await);
}
