//! The actions and sections of a task's page, and the actions on selected tasks.

use serde_json::{Value, json};

use super::runs::{AT, task};
use super::*;

/// A finished run of the task, whose job has printed `output`.
fn run(fire_id: &str, verdict: &str, output: &str) -> Value {
    let attempt = json!({
        "attempt": 1, "started_at": AT, "took_ms": 1, "reason": "http_202", "sent": true, "node": "a", "generation": 1,
        "log_index": 1, "report": {"at": AT, "status": "failed", "output": output},
    });
    json!({
        "task": "t", "namespace": "shop", "fire_id": fire_id, "due_at": AT, "trigger": "schedule", "dues": 1,
        "verdict": verdict, "reason": "job_failed", "attempts": 1, "sent": true, "at": AT, "revision": 1, "log": [attempt],
    })
}

async fn page_of(path: &str, task: &Value, history: &[Value], open_failures: &[Value]) -> String {
    let host = FakeHost::new(&[
        ("/t/fires", 200, &json!({"fires": history}).to_string()),
        ("/v1/fires", 200, &json!({"fires": open_failures}).to_string()),
        ("/t/explain", 200, r#"{"text":[],"next":[],"notes":[]}"#),
        ("/v1/tasks/t", 200, &task.to_string()),
    ]);
    host.page("GET", path, "").await.1
}

const RUN_NOW_AS_MAIN_BUTTON: &str = r#"value="run t" class="primary""#;
const RETRY_AS_MAIN_BUTTON: &str = r#"value="retry-run" class="small primary""#;

#[tokio::test]
async fn an_open_failure_makes_retry_the_main_button() {
    let idle = page_of("/tasks/t", &task(), &[], &[]).await;
    assert!(idle.contains(RUN_NOW_AS_MAIN_BUTTON), "{idle}");

    let failed = page_of("/tasks/t", &task(), &[], &[run("f", "failed", "")]).await;
    assert!(!failed.contains(RUN_NOW_AS_MAIN_BUTTON), "{failed}");
    assert!(
        failed.contains(RETRY_AS_MAIN_BUTTON) && failed.contains(r#"value="resolve t f""#),
        "{failed}"
    );
}

#[tokio::test]
async fn a_failure_whose_work_may_be_done_has_no_retry_in_one_click() {
    let mut in_doubt = run("f", "failed", "");
    in_doubt["in_doubt"] = true.into();
    let mut at_most_once = task();
    at_most_once["delivery"] = "at_most_once".into();

    for (task, failure) in [(task(), in_doubt), (at_most_once, run("f", "failed", ""))] {
        let page = page_of("/tasks/t", &task, &[], &[failure]).await;
        assert!(
            page.contains("Check before a retry") && !page.contains("retry-run"),
            "{page}"
        );
    }
}

#[tokio::test]
async fn a_queued_retry_says_that_it_waits_for_the_running_job() {
    let mut task = task();
    task["queued"] = json!([{"due_at": AT, "trigger": "redrive", "at": AT}]);
    task["running"] = json!([{
        "fire_id": "g", "due_at": AT, "trigger": "manual", "run": 0, "attempts": 1, "accepted_at": AT, "deadline": AT,
    }]);

    let mut retried = run("f", "failed", "");
    retried["state"] = "retrying".into();

    let page = page_of("/tasks/t/runs/f", &task, &[retried], &[]).await;
    assert!(page.contains("The retry starts when the task"), "{page}");
}

#[tokio::test]
async fn the_output_continues_from_run_to_run() {
    let newest_first = [run("b", "delivered", "second\n"), run("a", "failed", "first\n")];
    let page = page_of("/tasks/t", &task(), &newest_first, &[]).await;

    let header = "── Tue 1 Jan 2030 00:00:00";
    let output = format!("{header}\nfirst\n✕ Job failed\n{header}\nsecond\n");
    assert!(page.contains(&output), "{page}");
}

#[tokio::test]
async fn the_chart_has_a_bar_for_each_run_in_the_colour_of_its_result() {
    let runs = [
        run("c", "delivered", ""),
        run("b", "failed", ""),
        run("a", "delivered", ""),
    ];
    let page = page_of("/tasks/t", &task(), &runs, &[]).await;

    let bars = ["good", "bad"].map(|tone| page.matches(&format!("<rect class=\"{tone}\"")).count());
    assert_eq!(bars, [2, 1], "{page}");
}

#[tokio::test]
async fn a_poller_has_no_month_grid() {
    for (interval, has_grid) in [("1m", false), ("6h", true)] {
        let mut task = task();
        task["schedule"] = json!({"every": interval});
        let page = page_of("/tasks/t", &task, &[], &[]).await;
        assert_eq!(page.contains(r#"id="month""#), has_grid, "{interval}");
    }
}

#[tokio::test]
async fn selected_tasks_are_changed_only_after_a_confirmation() {
    let host = FakeHost::new(&[]);
    host.page("GET", "/selection?action=resume&selected=a&selected=b", "")
        .await;

    let dry_run = r#"/v1/tasks:bulk {"filter":{},"ids":["a","b"],"action":"resume","dry_run":true}"#;
    assert_eq!(host.writes(), [dry_run]);
}

#[tokio::test]
async fn a_selection_without_ticks_selects_no_task() {
    let host = FakeHost::new(&[]);
    let (status, _) = host.page("POST", "/selection", "action=resume&confirm=c").await;
    assert_eq!((status, host.writes()), (StatusCode::BAD_REQUEST, vec![]));
}

#[tokio::test]
async fn alert_me_folds_everything_but_the_channel_away() {
    let host = FakeHost::new(&[("/v1/channels", 200, r#"{"channels":[]}"#)]);
    let (_, page) = host.page("GET", "/alerts/rule?name=t&tasks=t", "").await;

    let (unfolded, folded) = page
        .split_once(r#"<details class="card fold">"#)
        .expect("a closed section");
    assert!(
        unfolded.contains(r#"name="url""#) && !unfolded.contains(r#"name="tasks""#),
        "{page}"
    );
    assert!(
        folded.contains(r#"name="tasks" value="t""#) && !folded.contains(" open>"),
        "{page}"
    );
}
