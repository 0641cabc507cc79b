//! `?dry_run=true`, and the fields that an error names.

use super::*;
use crate::tests::doc::clearing;

async fn call(tasks: FakeTasks, method: Method, path: &str, body: &'static str) -> Answer {
    let request = request(method, path).body(body.into()).expect("a request");
    send(&app_with(tasks).0, request).await
}

const ONCE: &str = r#"{"schedule":{"after":"5s"},"callback":{"url":"http://h/"}}"#;

#[tokio::test]
async fn a_dry_run_tells_what_the_task_would_do_and_writes_nothing() {
    for (method, path, body, told) in [
        (Method::POST, "/v1/tasks", ONCE, "Runs once, 5s after"),
        (Method::PUT, "/v1/tasks/new", ONCE, "Runs once, 5s after"),
        (Method::PUT, "/v1/tasks/clearing", ONCE, "Runs once, 5s after"),
        (
            Method::PATCH,
            "/v1/tasks/clearing",
            r#"{"schedule":{"every":"90s"}}"#,
            "Runs every 1m30s",
        ),
    ] {
        let tasks = has(clearing());
        let seen = tasks.seen.clone();
        let answer = call(tasks, method, &format!("{path}?dry_run=true"), body).await;
        assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
        assert!(answer.text.contains(told), "{}", answer.text);
        assert!(answer.json()["next"][0]["at"].is_string(), "{}", answer.text);
        assert!(seen.written.lock().is_empty(), "{path}");
    }
}

#[tokio::test]
async fn a_dry_run_is_refused_like_the_write() {
    let taken = r#"{"id":"clearing","schedule":{"after":"5s"},"callback":{"url":"http://h/"}}"#;
    for (method, path, body, code) in [
        (Method::POST, "/v1/tasks?dry_run=true", taken, "id_taken"),
        (Method::PATCH, "/v1/tasks/other?dry_run=true", "{}", "task_not_found"),
        (Method::POST, "/v1/tasks?dry_run=yes", ONCE, "malformed"),
        // A misspelt parameter must not write.
        (Method::POST, "/v1/tasks?dryrun=true", ONCE, "malformed"),
        // These calls have no dry run, and must not do the real thing.
        (Method::POST, "/v1/tasks/clearing/run?dry_run=true", "", "malformed"),
        (Method::POST, "/v1/tasks:batch?dry_run=true", "[]", "malformed"),
    ] {
        let tasks = has(clearing());
        let seen = tasks.seen.clone();
        let answer = call(tasks, method, path, body).await;
        assert_eq!(answer.json()["code"], code, "{path}: {}", answer.text);
        assert!(seen.written.lock().is_empty(), "{path}");
    }
}

#[tokio::test]
async fn an_error_points_to_the_field() {
    for (body, pointer, hint) in [
        (r#"{"shedule":{"after":"5s"}}"#, "/shedule", json!("/schedule")),
        (
            r#"{"schedule":{"cron":"x"},"callback":{"url":"http://h/"}}"#,
            "/schedule/cron",
            json!(null),
        ),
        (
            r#"{"schedule":{"at":"2000-01-01T00:00:00Z"},"callback":{"url":"http://h/"}}"#,
            "/schedule/at",
            json!(null),
        ),
        (
            r#"{"schedule":{"after":"5s"},"callback":{"ur":"http://h/"}}"#,
            "/callback/ur",
            json!("/callback/url"),
        ),
        (
            r#"{"schedule":{"after":"5s"},"callback":{"a/b`.c":1}}"#,
            "/callback",
            json!(null),
        ),
        (
            r#"{"schedule":{"after":"5s"},"callback":{"url":"ftp://h/"}}"#,
            "/callback/url",
            json!(null),
        ),
        (
            r#"{"id":"a b","schedule":{"after":"5s"},"callback":{"url":"http://h/"}}"#,
            "/id",
            json!(null),
        ),
    ] {
        let answer = call(FakeTasks::default(), Method::POST, "/v1/tasks", body).await;
        let errors = &answer.json()["errors"];
        assert_eq!(
            (&errors[0]["pointer"], &errors[0]["hint"]),
            (&json!(pointer), &hint),
            "{}",
            answer.text
        );
    }
    let none = call(FakeTasks::default(), Method::POST, "/v1/tasks", "[").await;
    assert_eq!(none.json()["errors"], json!(null));
}

#[tokio::test]
async fn a_dry_run_of_a_delete_deletes_nothing() {
    let tasks = has(clearing());
    let seen = tasks.seen.clone();
    let answer = call(tasks, Method::DELETE, "/v1/tasks/clearing?dry_run=true", "").await;
    assert_eq!(answer.json()["deleted"], false);
    assert!(seen.written.lock().is_empty());
}
