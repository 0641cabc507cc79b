//! Many tasks in one request.

use super::*;
use crate::http::context::{Context, Server};
use xcron_types::limits::BATCH_ITEMS_AT_ONCE;

const CREATE: &str = r#"{"id":"a","schedule":{"after":"1h"},"callback":{"url":"http://127.0.0.1:9/"}}"#;

async fn batch(tasks: FakeTasks, header: Option<(&str, &str)>, body: &str) -> Answer {
    call(tasks, Method::POST, ":batch", header, body).await
}

#[tokio::test]
async fn an_array_has_a_result_for_each_item() {
    let tasks = has(stored());
    let seen = tasks.seen.clone();
    let body = format!(r#"[{CREATE}, {{"delete":"t-1"}}, {{"delete":"x"}}, {{"delete":"x","id":"y"}}, 7]"#);
    let answer = batch(tasks, None, &body).await;
    assert_eq!(answer.status, StatusCode::OK);
    let results = answer.json()["results"].clone();
    assert_eq!(results[0], json!({"index": 0, "status": 201, "id": "a", "revision": 1}));
    assert_eq!(
        results[1],
        json!({"index": 1, "status": 200, "id": "t-1", "deleted": true, "fired": "maybe"})
    );
    for (at, status, code) in [(2, 404, "task_not_found"), (3, 400, "malformed"), (4, 400, "malformed")] {
        let result = &results[at];
        assert_eq!((&result["index"], &result["status"]), (&json!(at), &json!(status)));
        assert_eq!(
            (&result["problem"]["code"], &result["problem"]["status"]),
            (&json!(code), &json!(status))
        );
    }
    assert_eq!(results.as_array().map(Vec::len), Some(5));
    assert_eq!(seen.written.lock().len(), 2);
    assert_eq!(seen.answered(), [r#"{call="batch",code="200"} 1"#]);
}

#[tokio::test]
async fn lines_are_answered_with_lines() {
    let body = format!("{CREATE}\n\n{{\"delete\":\"x\"}}\n{{");
    let kind = Some(("content-type", "application/x-ndjson; charset=utf-8"));
    let answer = batch(FakeTasks::default(), kind, &body).await;
    assert_eq!(answer.headers[CONTENT_TYPE], "application/x-ndjson");
    assert!(answer.text.ends_with('\n'), "{}", answer.text);
    let results: Vec<Value> = answer
        .text
        .lines()
        .map(|line| serde_json::from_str(line).expect("JSON"))
        .collect();
    let statuses: Vec<_> = results.iter().map(|result| result["status"].clone()).collect();
    assert_eq!(statuses, [201, 404, 400]);
    assert_eq!(results[2]["index"], 2);
    let answer = batch(FakeTasks::default(), kind, "").await;
    assert_eq!((answer.status, answer.text.as_str()), (StatusCode::OK, ""));
}

#[tokio::test]
async fn a_body_that_is_no_array_is_refused_as_a_whole() {
    for body in [CREATE, "", "[{]", &format!("[{CREATE}")] {
        let tasks = FakeTasks::default();
        let seen = tasks.seen.clone();
        let answer = batch(tasks, None, body).await;
        assert_eq!(told(&answer), (400, json!("malformed")), "{body}");
        assert!(seen.written.lock().is_empty(), "nothing is done: {body}");
    }
    let answer = batch(FakeTasks::default(), Some(("if-match", "\"1\"")), "[]").await;
    assert_eq!(told(&answer), (400, json!("malformed")));
}

#[tokio::test]
async fn a_repeated_batch_with_a_key_makes_the_same_ids() {
    let items = format!("[{0},{0}]", CREATE.replace(r#""id":"a","#, ""));
    let ids = async |key: &str| {
        let answer = batch(FakeTasks::default(), Some(("idempotency-key", key)), &items).await;
        let results = answer.json()["results"].clone();
        [0, 1].map(|at| results[at]["id"].as_str().expect("an id").to_owned())
    };
    let first = ids("k").await;
    assert_ne!(first[0], first[1]);
    assert_eq!(first, ids("k").await);
    assert_ne!(first, ids("other").await);
}

#[tokio::test]
async fn an_item_that_failed_says_whether_it_may_have_been_done() {
    for (failed, status, certainty) in [
        (Failed::Unknown, 504, "unknown"),
        (Failed::NotDone(NotDone::DiskReserve), 507, "not_done"),
    ] {
        let answer = batch(failing(failed), None, &format!("[{CREATE}]")).await;
        let result = answer.json()["results"][0].clone();
        assert_eq!(
            (&result["status"], &result["problem"]["certainty"]),
            (&json!(status), &json!(certainty))
        );
        assert_eq!(result["id"], "a");
    }
}

#[tokio::test]
async fn an_array_does_not_wait_for_a_leader_again_and_again() {
    let items = [CREATE; BATCH_ITEMS_AT_ONCE + 1].join(",");
    let tasks = failing(Failed::NotDone(NotDone::Unavailable("it was tried".to_owned())));
    let seen = tasks.seen.clone();
    let answer = batch(tasks, None, &format!("[{items}]")).await;
    assert_eq!(answer.text.matches("it was tried").count(), BATCH_ITEMS_AT_ONCE);
    assert_eq!(answer.json()["results"][BATCH_ITEMS_AT_ONCE]["status"], 503);
    assert_eq!(seen.metrics.batch_failures.get(), BATCH_ITEMS_AT_ONCE as u64 + 1);
}

#[tokio::test]
async fn a_stopping_node_refuses_the_rest_of_an_array() {
    let request = request(Method::POST, "/v1/tasks:batch").body(Body::from(format!("[{CREATE}]")));
    let mut request = request.expect("a request");
    let context = Context {
        server: std::sync::Arc::new(Server {
            stopping: Some(tokio::sync::watch::channel(()).1),
            ..Server::none()
        }),
        ..Context::of(&request, &xcron_runtime::entropy::SystemEntropy::default())
    };
    request.extensions_mut().insert(context);
    let answer = send(&app_with(FakeTasks::default()).0, request).await;
    assert_eq!(answer.json()["results"][0]["problem"]["certainty"], "not_done");
}

const LIMIT: Duration = Duration::from_secs(10);

/// Sends so many deletes with the time limit [`LIMIT`]. Returns the status of the first, unless the answer takes longer than `within`.
async fn deletes(app: &Router, items: usize, within: Duration) -> Option<u64> {
    let body = format!("[{}]", vec![r#"{"delete":"x"}"#; items].join(","));
    let mut sent = request(Method::POST, "/v1/tasks:batch")
        .body(Body::from(body))
        .expect("a request");
    let context = Context {
        timeout: Some(LIMIT),
        ..Context::of(&sent, &CountingEntropy::default())
    };
    sent.extensions_mut().insert(context);
    let answer = tokio::time::timeout(within, send(app, sent)).await.ok()?;
    answer.json()["results"][0]["status"].as_u64()
}

#[tokio::test(start_paused = true)]
async fn the_pauses_of_large_batches_end_within_the_time_limit_and_hold_up_no_small_one() {
    let (app, _ready) = app_with(FakeTasks {
        pause: Duration::from_millis(50),
        ..FakeTasks::default()
    });
    let large = join_all((0..24).map(|_| deletes(&app, 40, LIMIT)));
    let (large, small) = tokio::join!(biased; large, deletes(&app, 1, LIMIT / 5));
    assert_eq!((large, small), (vec![Some(404); 24], Some(404)));
}

#[tokio::test(start_paused = true)]
async fn items_that_get_no_place_are_refused_within_the_time_limit() {
    let (app, _ready) = app_with(FakeTasks {
        silent: true,
        ..FakeTasks::default()
    });
    let statuses = join_all((0..40).map(|_| deletes(&app, 1, LIMIT / 10 * 11))).await;
    let count = |status| statuses.iter().filter(|other| **other == Some(status)).count();
    assert_eq!((count(504), count(429)), (24, 16), "{statuses:?}");
}
