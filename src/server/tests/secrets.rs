//! Who sees the secrets in the URLs of a task, and who may store a `content_type` above its limit.

use super::*;
use crate::tests::doc::clearing;
use xcron_core::task::{OnResult, Verdicts};
use xcron_types::id::Namespace;
use xcron_types::limits::CONTENT_TYPE_BYTES_MAX;

async fn as_caller(tasks: FakeTasks, caller: Caller, request: Builder, body: &Value) -> Answer {
    let request = request.extension(Identified(Ok(caller)));
    let request = request.body(body.to_string().into()).expect("a request");
    send(&app_with(tasks).0, request).await
}

fn with_type(bytes: usize) -> Value {
    json!({"schedule": {"every": "1h"}, "callback": {"url": "http://h/", "content_type": "x".repeat(bytes)}})
}

#[tokio::test]
async fn no_call_of_the_scope_read_shows_a_secret_of_a_url() {
    let mut view = clearing();
    let callback = &mut view.task.definition.callback;
    callback.url = "http://h/?n=1&token=hush".to_owned();
    callback.on_result = Some(OnResult {
        url: "http://h/?sig=hush".to_owned(),
        when: Verdicts::default(),
    });
    let calls = crate::routes().endpoints.into_iter().map(|endpoint| endpoint.operation);
    let calls = calls.filter(|call| call.method == "GET" && call.scope == Some(Scope::Read));
    let mut showing = Vec::new();
    // Events have no end, and no URL.
    for call in calls.filter(|call| call.path != "/v1/events") {
        let path = call.path.replace("{id}", "clearing");
        let path = path.replace("queryTask", "queryTask?task_id=clearing");
        let text = async |scope| {
            let tasks = FakeTasks {
                pages: vec![vec![view.clone()]],
                ..has(view.clone())
            };
            let caller = Caller {
                scope,
                ..Caller::anybody()
            };
            as_caller(tasks, caller, request(Method::GET, &path), &Value::Null)
                .await
                .text
        };
        let masked = text(Scope::Read).await;
        assert!(!masked.contains("hush"), "{path}: {masked}");
        if text(Scope::Write).await.contains("?n=1&token=hush") {
            assert!(masked.contains("?n=1&token=***"), "{path}: {masked}");
            showing.push(call.path);
        }
    }
    showing.sort_unstable();
    assert_eq!(showing, ["/v1/tasks", "/v1/tasks/{id}", "/xcron/queryTask"]);
}

#[tokio::test]
async fn a_content_type_has_a_limit_in_every_write() {
    let most = CONTENT_TYPE_BYTES_MAX;
    for bytes in [most, most + 1, 10 * most] {
        let task = with_type(bytes);
        for (method, path, body) in [
            (Method::POST, "/v1/tasks", &task),
            (Method::POST, "/v1/tasks:batch", &json!([task])),
            (Method::PUT, "/v1/tasks/clearing", &task),
            (Method::PATCH, "/v1/tasks/clearing", &task),
        ] {
            let tasks = has(clearing());
            let seen = tasks.seen.clone();
            let answer = as_caller(tasks, Caller::anybody(), request(method, path), body).await;
            let is_refused = answer
                .text
                .contains("`callback.content_type` must have at most 1024 bytes");
            assert_eq!(is_refused, bytes > most, "{path} {bytes}: {}", answer.text);
            assert_eq!(seen.written.lock().is_empty(), is_refused, "{path} {bytes}");
        }
        let answer = create(good_but(&[("/callback/content_type", json!("x".repeat(bytes)))])).await;
        assert_eq!(answer.headers.contains_key("xcron-ignored-fields"), bytes > most);
    }
}

#[tokio::test]
async fn a_put_may_keep_a_stored_content_type_above_the_limit() {
    let (mut view, bytes) = (clearing(), 10 * CONTENT_TYPE_BYTES_MAX);
    view.task.definition.callback.content_type = Some("x".repeat(bytes));
    for (bytes, status) in [(bytes, 200), (bytes - 1, 400)] {
        let put = request(Method::PUT, "/v1/tasks/clearing");
        let answer = as_caller(has(view.clone()), Caller::anybody(), put, &with_type(bytes)).await;
        assert_eq!(answer.status, status, "{}", answer.text);
    }
}

#[tokio::test]
async fn only_a_token_of_the_whole_cluster_imports_above_the_limit() {
    for (namespace, status) in [(None, 201), (Some(Namespace::default()), 400)] {
        let caller = Caller {
            namespace,
            ..Caller::anybody()
        };
        let import = request(Method::PUT, "/v1/tasks/new").header("xcron-import", "true");
        let task = with_type(CONTENT_TYPE_BYTES_MAX + 1);
        let answer = as_caller(FakeTasks::default(), caller, import, &task).await;
        assert_eq!(answer.status, status, "{}", answer.text);
    }
}

#[tokio::test]
async fn the_original_api_marks_headers_too() {
    let tasks = FakeTasks::default();
    let seen = tasks.seen.clone();
    let marked = [
        ("/callback/headers", json!({"x-pin": "1"})),
        ("/callback/secret_headers", json!(["x-pin"])),
    ];
    post(&app_with(tasks).0, "createTask", good_but(&marked)).await;
    assert_eq!(seen.definition().callback.secret_headers, ["x-pin"]);
}
