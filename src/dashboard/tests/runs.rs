//! Health, responses and job reports on the pages.

use serde_json::{Value, json};

use super::*;

pub(super) const AT: &str = "2030-01-01T00:00:00Z";
const HOSTILE: &str = "</pre></bdi><script>alert(1)</script>\"\u{1b}[2J\u{202e}";

pub(super) fn task() -> Value {
    json!({
        "id": "t", "namespace": "shop", "revision": 1, "status": "pending", "health": "failing", "consecutive_failures": 3,
        "schedule": {"every": "1m"}, "callback": {"url": "http://h/"}, "created_at": AT, "next_due_at": AT, "paused": null,
        "counts": {"delivered": 0, "failed": 3, "skipped": 0, "cancelled": 0}, "queued": [], "retrying": [], "outcomes": [],
    })
}

/// A page of a task with a finished run and one in progress, whose attempts have these fields.
async fn page_with(path: &str, mut attempt: Value) -> String {
    let plain = json!({
        "attempt": 1, "started_at": AT, "took_ms": 1, "reason": "http_202", "sent": true, "node": "a", "generation": 1, "log_index": 1,
    });
    for (name, value) in plain.as_object().expect("an object") {
        attempt[name] = value.clone();
    }
    let run = json!({
        "fire_id": "f", "due_at": AT, "trigger": "schedule", "dues": 1, "verdict": "failed", "status": "running",
        "reason": "job_failed", "attempts": 1, "sent": true, "at": AT, "revision": 1, "log": [attempt],
    });
    let history = json!({"fires": [run], "in_progress": [run], "next_page_token": null});
    let explanation = json!({"text": [], "next": [], "notes": []});
    let host = FakeHost::new(&[
        ("/t/fires", 200, &history.to_string()),
        ("/v1/fires", 200, r#"{"fires":[]}"#),
        ("/t/explain", 200, &explanation.to_string()),
        ("/v1/tasks/t", 200, &task().to_string()),
    ]);
    let (status, page) = host.page("GET", path, "").await;
    assert_eq!(status, StatusCode::OK, "{page}");
    page
}

#[tokio::test]
async fn what_a_target_or_a_job_wrote_stays_text() {
    let report = json!({"at": AT, "status": "failed", "message": HOSTILE, "output": HOSTILE});
    let attempt = json!({
        "response": {"status": 202, "content_type": HOSTILE, "body": HOSTILE, "truncated": false},
        "error": {"message": HOSTILE}, "report": report, "late_report": report,
    });
    for path in ["/tasks/t", "/tasks/t/runs/f"] {
        let page = page_with(path, attempt.clone()).await;
        // The response has two texts, and so has each report.
        assert!(page.matches("alert(1)").count() >= 6, "{page}");
        assert!(
            !page.contains("<script>alert") && !page.contains(['\u{1b}', '\u{202e}']),
            "{page}"
        );
    }
}

#[tokio::test]
async fn a_running_job_shows_its_progress() {
    let page = page_with(
        "/tasks/t",
        json!({"report": {"at": AT, "status": "running", "progress": 0.29, "message": "ledger 3"}}),
    )
    .await;
    let (_, rest) = page.split_once("Run due").expect("a heading");
    let (running, _) = rest.split_once("The last run failed").expect("a heading");
    for part in [r#"<progress value="0.29""#, "29%", "ledger 3"] {
        assert!(running.contains(part), "{part}: {running}");
    }
}

#[tokio::test]
async fn the_list_shows_health_and_filters_by_it() {
    let tasks = json!({"tasks": [task()], "next_page_token": null});
    let host = FakeHost::new(&[("health=failing", 200, &tasks.to_string()), NO_TASKS]);
    let (_, page) = host.page("GET", "/tasks?health=failing", "").await;
    assert!(
        page.contains("</svg>Failing</span><small>3 failures in a row"),
        "{page}"
    );
    assert!(page.contains(r#"<option value="failing" selected>"#), "{page}");
}

#[tokio::test]
async fn a_list_shows_when_a_task_with_jitter_starts() {
    let mut task = task();
    task["next_start_at"] = "2030-01-01T00:00:20Z".into();
    let tasks = json!({"tasks": [task], "next_page_token": null}).to_string();
    let (_, page) = FakeHost::new(&[("/v1/tasks?", 200, &tasks)])
        .page("GET", "/schedules", "")
        .await;
    assert!(
        page.contains("1 Jan 2030 00:00:20") && !page.contains("00:00:00"),
        "{page}"
    );
}
