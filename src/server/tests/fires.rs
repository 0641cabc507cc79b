//! `GET /v1/tasks/{id}/fires`: its fields, its pages, and errors.

use super::*;
use xcron_cluster::router::{EndedFire, Fires};
use xcron_core::reason::Reason;
use xcron_core::task::testing::{once, task, view};
use xcron_core::task::{AttemptRecord, FireKey, Outcome, Verdict};

/// The answer of the fake tasks: five fires, one each minute.
pub(super) fn fires(before: u64, limit: usize) -> Fires {
    let fire = |number: u64| {
        let fire = FireKey::scheduled(number * 60_000);
        let outcome = Outcome {
            fire,
            revision: 1,
            count: 1,
            attempts: 1,
            verdict: Verdict::Failed,
            reason: Reason::Http(500),
            is_sent: true,
            at_ms: fire.due_ms + 30,
            edits: 0,
            has_reported_doubt: false,
        };
        let attempt = AttemptRecord {
            fire,
            number: 1,
            at_ms: outcome.at_ms,
            took_ms: 20,
            node: 10,
            generation: 3,
            log_index: 12,
            reason: outcome.reason,
            is_sent: true,
        };
        EndedFire {
            outcome,
            attempts: vec![attempt],
        }
    };
    let end = before.min(5);
    let start = end.saturating_sub(limit as u64);
    Fires {
        fires: (start..end).rev().map(fire).collect(),
        next: (start > 0).then_some(start),
    }
}

fn a_task() -> FakeTasks {
    has(view(task("a", once(NOW_MS, "http://h/")), NOW_MS))
}

#[tokio::test]
async fn a_fire_is_shown_with_its_attempts() {
    let (app, _readiness) = app_with(a_task());
    let answer = get(&app, "/v1/tasks/a/fires?page_size=1").await;
    assert_eq!(answer.status, StatusCode::OK, "{}", answer.text);
    let fire_id = FireKey::scheduled(240_000).id(TaskId::parse("a").expect("valid").key(), 1);
    let expected = json!({
        "fire_id": fire_id.to_string(), "due_at": "1970-01-01T00:04:00.000Z", "trigger": "schedule", "dues": 1,
        "verdict": "failed", "reason": "http_500", "attempts": 1, "http_status": 500, "sent": true,
        "at": "1970-01-01T00:04:00.030Z", "revision": 1,
        "log": [{"attempt": 1, "started_at": "1970-01-01T00:04:00.010Z", "took_ms": 20, "reason": "http_500",
            "sent": true, "node": "000000000000000a", "generation": 3, "log_index": 12}]
    });
    assert_eq!(answer.json()["fires"], json!([expected]));
}

#[tokio::test]
async fn the_pages_go_back_in_time_and_errors_are_clear() {
    let (app, _readiness) = app_with(a_task());
    let (mut path, mut dues) = ("/v1/tasks/a/fires?page_size=2".to_owned(), Vec::new());
    loop {
        let answer = get(&app, &path).await;
        let page = answer.json();
        let fires = page["fires"].as_array().expect("a list").clone();
        dues.extend(
            fires
                .iter()
                .map(|fire| fire["due_at"].as_str().expect("a text")[15..16].to_owned()),
        );
        let Some(token) = page["next_page_token"].as_str() else {
            break;
        };
        let link = answer.headers["link"].to_str().expect("a path").to_owned();
        path = format!("/v1/tasks/a/fires?page_size=2&page_token={token}");
        assert_eq!(link, format!("<{path}>; rel=\"next\""));
    }
    assert_eq!(dues.concat(), "43210");
    for (path, status, part) in [
        ("/v1/tasks/b/fires", 404, "no task has this id"),
        ("/v1/tasks/a/fires?page_size=0", 400, "`page_size`"),
        ("/v1/tasks/a/fires?page_size=1&page_size=2", 400, "given only once"),
        ("/v1/tasks/a/fires?page_token=00000000.1", 400, "invalid `page_token`"),
        ("/v1/tasks/a/fires?since=1", 400, "unknown parameter \"since\""),
    ] {
        let answer = get(&app, path).await;
        let detail = answer.json()["detail"].to_string();
        assert!(
            answer.status == status && detail.replace('\\', "").contains(part),
            "{path}: {detail}"
        );
    }
}
