//! A task in words, and the preview of a schedule.

use super::*;
use xcron_core::task::Exclusion;
use xcron_core::task::testing::{cron, task, view};

#[tokio::test]
async fn a_task_is_explained_with_its_next_dues() {
    let stored = view(task("t", cron("0 1 * * *", "http://h/")), NOW_MS + 1_000);
    let (app, _readiness) = app_with(has(stored));
    let answer = get(&app, "/v1/tasks/t/explain").await.json();
    let text = answer["text"][1].as_str().expect("a sentence");
    assert!(
        text.starts_with("The next run is at 2026-03-01T00:00:01.500Z, in 1s."),
        "{text}"
    );
    assert_eq!(answer["next"].as_array().map(Vec::len), Some(5));
    assert_eq!(answer["next"][1]["at"], "2026-03-01T01:00:00.000Z");
    assert_eq!(
        get(&app_with(FakeTasks::default()).0, "/v1/tasks/t/explain")
            .await
            .status,
        404
    );
}

#[tokio::test]
async fn a_schedule_is_previewed() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let preview = async |body: Value| {
        let request = request(Method::POST, "/v1/schedules:preview").body(body.to_string().into());
        send(&app, request.expect("a request")).await
    };
    let berlin = json!({"schedule": {"cron": "30 2 * * *", "timezone": "Europe/Berlin"}, "count": 30});
    let answer = preview(berlin).await.json();
    let locals: Vec<_> = answer["next"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|due| due["local"].clone())
        .collect();
    assert_eq!(locals.len(), 30);
    // Clocks go forward: 02:30 does not exist.
    assert_eq!(locals[28], "2026-03-29 03:00:00 +02:00 Sun");
    for (schedule, dues) in [
        (
            json!({"every": "1h", "max_runs": 2}),
            vec!["2026-03-01T01:00:00.500Z", "2026-03-01T02:00:00.500Z"],
        ),
        (json!({"after": "30m"}), vec!["2026-03-01T00:30:00.500Z"]),
        (json!({"at": "2027-01-01T08:00:00Z"}), vec!["2027-01-01T08:00:00.000Z"]),
    ] {
        let answer = preview(json!({ "schedule": schedule })).await.json();
        let found: Vec<_> = answer["next"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|due| &due["at"])
            .collect();
        assert_eq!(found, dues, "{answer}");
    }
    let list = json!({"any": [{"cron": "0 9 * * *"}, {"every": "12h", "anchor": "2026-03-01T09:00:00Z"}],
        "exclude": [{"from": "2026-03-02T00:00:00Z", "to": "2026-03-03T00:00:00Z"}], "jitter": "1h"});
    let answer = preview(json!({"schedule": list, "count": 3, "id": "clearing"}))
        .await
        .json();
    let due = |at: usize| answer["next"][at]["at"].as_str().unwrap_or_default().to_owned();
    assert_eq!(
        [0, 1, 2].map(due),
        [
            "2026-03-01T09:00:00.000Z",
            "2026-03-01T21:00:00.000Z",
            "2026-03-03T09:00:00.000Z"
        ]
    );
    let starts_at = answer["next"][0]["starts_at"].as_str().unwrap_or_default();
    assert!(
        ("2026-03-01T09:00:00.001Z".."2026-03-01T10:00:00.000Z").contains(&starts_at),
        "{answer}"
    );
    let wrong = preview(json!({"schedule": {"every": "1m", "exclude": [{"cron": "* * * * *"}]}})).await;
    assert!(
        wrong.json()["detail"]
            .as_str()
            .is_some_and(|why| why.contains("excludes all"))
    );
    let wrong = preview(json!({"schedule": {"cron": "61 * * * *"}})).await;
    assert_eq!(
        (wrong.status.as_u16(), &wrong.json()["code"]),
        (422, &json!("bad_schedule"))
    );
}

/// Its due times are the odd seconds of February that are a multiple of 61 s from the anchor. Only single seconds tell that.
fn costly() -> Value {
    json!({"every": "61s", "exclude": [{"cron": "*/2 * * * * *"}, {"cron": "1-59/2 * * * 1,3-12 *"}]})
}

#[tokio::test]
async fn a_new_schedule_that_takes_too_many_steps_is_refused_with_the_cause() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let task = json!({"schedule": costly(), "callback": {"url": "http://h/"}});
    for (path, body) in [
        ("/v1/schedules:preview", json!({"schedule": costly()})),
        ("/v1/tasks?dry_run=true", task.clone()),
        ("/v1/tasks", task),
    ] {
        let request = request(Method::POST, path).body(body.to_string().into());
        let answer = send(&app, request.expect("a request")).await;
        let why = answer.json()["detail"].to_string();
        assert!(
            answer.status == 422 && why.contains("within 500000 steps"),
            "{path}: {why}"
        );
    }
}

#[tokio::test]
async fn a_preview_has_one_budget_for_all_its_due_times() {
    let (app, _readiness) = app_with(FakeTasks::default());
    let leap_days = json!({"cron": "0 9 * * *", "exclude": [{"cron": "* * * 1,3-12 *"}, {"cron": "* * 1-28 * *"},
        {"cron": "* * L-1 * *"}]});
    let preview = async |count: u32| {
        let body = json!({"schedule": leap_days, "count": count}).to_string();
        let request = request(Method::POST, "/v1/schedules:preview").body(body.into());
        send(&app, request.expect("a request")).await.json()
    };
    assert_eq!(preview(10).await["next"][9]["at"], "2064-02-29T09:00:00.000Z");
    let why = preview(1_000).await["detail"].to_string();
    assert!(why.contains("more than 10000000 steps: use a lower `count`"), "{why}");
}

#[tokio::test]
async fn a_stored_schedule_is_explained_however_many_steps_it_takes() {
    let mut never = cron("* * * * * *", "http://h/");
    let exclusion = |line: &str| Exclusion::Cron {
        expression: line.to_owned(),
        timezone: "UTC".to_owned(),
    };
    never.bounds.exclude = vec![exclusion("* * * * *")];
    let (app, _readiness) = app_with(has(view(task("t", never), NOW_MS + 1_000)));
    let answer = get(&app, "/v1/tasks/t/explain").await.json();
    assert_eq!(answer["next"].as_array().map(Vec::len), Some(1), "{answer}");
}
