//! `?namespace=`: each namespace has its own tasks and ids, and a request reaches those of one namespace alone.

use super::*;
use xcron_core::secondary_index;
use xcron_core::task::testing::{once, task, view};
use xcron_types::id::Namespace;

fn billing() -> Namespace {
    Namespace::parse("billing").expect("a name")
}

/// The task `a` in each of two namespaces.
fn both() -> FakeTasks {
    let at_ms = NOW_MS + 1_000;
    let plain = task("a", once(at_ms, "http://h/"));
    let mut other = plain.clone();
    other.id = other.id.within(&billing());
    let mut other = view(other, at_ms);
    other.state.definition_summary.labels = vec![secondary_index::namespace("billing")];
    FakeTasks {
        pages: vec![vec![view(plain, at_ms), other]],
        ..FakeTasks::default()
    }
}

async fn call(app: &Router, method: Method, path: &str, body: &str) -> Answer {
    send(
        app,
        request(method, path)
            .body(Body::from(body.to_owned()))
            .expect("a request"),
    )
    .await
}

#[tokio::test]
async fn a_write_reaches_the_task_of_its_namespace() {
    let tasks = FakeTasks::default();
    let seen = tasks.seen.clone();
    let (app, _readiness) = app_with(tasks);
    let create = r#"{"id":"a","namespace":"billing","schedule":{"after":"5s"},"callback":{"url":"http://h/"}}"#;
    let created = call(&app, Method::POST, "/v1/tasks?namespace=billing", create).await;
    assert_eq!(created.text, r#"{"id":"a","revision":1}"#);
    assert_eq!(created.headers["location"], "/v1/tasks/a?namespace=billing");
    let many = format!("[{create}]");
    let batch = call(&app, Method::POST, "/v1/tasks:batch?namespace=billing", &many).await;
    assert!(batch.text.contains(r#""id":"a""#), "{}", batch.text);
    call(
        &app,
        Method::POST,
        "/xcron/createTask?namespace=billing",
        &good().to_string(),
    )
    .await;
    let written: Vec<String> = seen.written.lock().iter().map(|write| write.id.to_string()).collect();
    assert_eq!(written.len(), 3);
    assert!(written.iter().all(|id| id.starts_with("billing/")), "{written:?}");
    assert_eq!(written[..2], ["billing/a", "billing/a"]);
}

#[tokio::test]
async fn a_body_for_another_namespace_is_refused() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let body = r#"{"namespace":"billing","schedule":{"after":"5s"},"callback":{"url":"http://h/"}}"#;
    for (method, path) in [
        (Method::POST, "/v1/tasks"),
        (Method::POST, "/v1/tasks?namespace=other"),
        (Method::PUT, "/v1/tasks/a"),
        (Method::PATCH, "/v1/tasks/a"),
    ] {
        let answer = call(&app, method.clone(), path, body).await;
        assert_eq!(answer.status, StatusCode::UNPROCESSABLE_ENTITY, "{method} {path}");
        assert_eq!(answer.json()["code"], "other_namespace", "{}", answer.text);
        assert!(answer.text.contains("?namespace=billing"), "{}", answer.text);
    }
    let batch = call(&app, Method::POST, "/v1/tasks:batch", &format!("[{body}]")).await;
    assert_eq!(batch.json()["results"][0]["status"], 422);
}

#[tokio::test]
async fn names_are_checked_and_misspelt_parameters_are_refused() {
    let (app, _readiness) = app_with(FakeTasks::default());
    for query in [
        "namespace=Billing",
        "namespace=",
        "namespace=a&namespace=b",
        "namespce=a",
    ] {
        for (method, path) in [
            (Method::GET, "/v1/tasks/a"),
            (Method::DELETE, "/v1/tasks/a"),
            (Method::GET, "/v1/tasks/a/fires"),
            (Method::GET, "/v1/tasks"),
            (Method::GET, "/v1/fires"),
            (Method::POST, "/v1/tasks/a/run"),
        ] {
            let answer = call(&app, method.clone(), &format!("{path}?{query}"), "").await;
            if (&method, path, query) == (&Method::GET, "/v1/tasks/a", "namespce=a") {
                assert_eq!(answer.headers["xcron-ignored-parameters"], "namespce");
                continue;
            }
            assert_eq!(
                answer.status,
                StatusCode::BAD_REQUEST,
                "{method} {path}?{query}: {}",
                answer.text
            );
        }
    }
}

#[tokio::test]
async fn a_list_has_the_tasks_of_one_namespace() {
    let (app, _readiness) = app_with(both());
    for (query, namespace) in [("", "default"), ("?namespace=billing", "billing")] {
        for order in ["id", "due", "created"] {
            let separator = if query.is_empty() { '?' } else { '&' };
            let page = get(&app, &format!("/v1/tasks{query}{separator}order={order}"))
                .await
                .json();
            let tasks = page["tasks"].as_array().expect("a list");
            let found: Vec<_> = tasks.iter().map(|task| (&task["id"], &task["namespace"])).collect();
            assert_eq!(found, [(&json!("a"), &json!(namespace))], "{query} {order}");
        }
    }
    let none = get(&app, "/v1/tasks?namespace=other").await.json();
    assert_eq!(none["tasks"], json!([]));
    let other = r#"{"filter":{"namespace":"billing"},"action":"delete","dry_run":true}"#;
    let refused = call(&app, Method::POST, "/v1/tasks:bulk", other).await.json();
    assert_eq!(refused["code"], "other_namespace", "the query string decides");
    let bulk = r#"{"filter":{},"action":"pause","dry_run":true}"#;
    let counted = call(&app, Method::POST, "/v1/tasks:bulk?namespace=billing", bulk)
        .await
        .json();
    assert_eq!((&counted["count"], &counted["samples"]), (&json!(1), &json!(["a"])));
}
