//! One action for all tasks that match.

use super::*;

/// A task in the list that can be written too.
fn listed() -> FakeTasks {
    FakeTasks {
        pages: vec![vec![stored()]],
        ..has(stored())
    }
}

async fn order(app: &Router, order: Value) -> Answer {
    let request = request(Method::POST, "/v1/tasks:bulk").body(order.to_string().into());
    send(app, request.expect("a request")).await
}

/// Reads the operation until it has this status.
async fn until(app: &Router, path: &str, status: &str) -> Value {
    let polling = async {
        loop {
            let operation = get(app, path).await.json();
            if operation["status"] == status {
                return operation;
            }
            assert_eq!(operation["status"], "running", "{operation}");
            tokio::task::yield_now().await;
        }
    };
    let result = tokio::time::timeout(std::time::Duration::from_mins(2), polling).await;
    result.expect("the operation ends")
}

#[tokio::test]
async fn a_dry_run_confirms_the_operation() {
    let tasks = listed();
    let seen = tasks.seen.clone();
    let (app, _readiness) = app_with(tasks);
    let filter = json!({"id_prefix": "t-", "status": "pending"});
    let preview = order(&app, json!({"filter": filter, "action": "resume", "dry_run": true}))
        .await
        .json();
    assert_eq!(
        (&preview["count"], &preview["more"], &preview["samples"]),
        (&json!(1), &json!(false), &json!(["t-1"]))
    );
    assert!(seen.written.lock().is_empty(), "a dry run changes nothing");
    let confirm = &preview["confirm"];
    for wrong in [
        json!({"filter": filter, "action": "resume"}),
        json!({"filter": filter, "action": "delete", "confirm": confirm}),
        json!({"filter": {"id_prefix": "t"}, "action": "resume", "confirm": confirm}),
        json!({"filter": filter, "action": "resume", "confirm": "x"}),
        json!({"filter": {"colour": "red"}, "action": "resume", "dry_run": true}),
        json!({"filter": {"id_prefix": 7}, "action": "resume", "dry_run": true}),
        // Each would reach every task.
        json!({"filter": {"id_prefix": ""}, "action": "resume", "dry_run": true}),
        json!({"filter": {"label": []}, "action": "resume", "dry_run": true}),
        json!({"action": "resume", "dry_run": true}),
        json!({"filter": filter, "action": "resume", "note": "n", "dry_run": true}),
        json!({"filter": filter, "action": "stop", "dry_run": true}),
    ] {
        assert_eq!(
            told(&order(&app, wrong.clone()).await),
            (400, json!("malformed")),
            "{wrong}"
        );
    }
    let started = order(&app, json!({"filter": filter, "action": "resume", "confirm": confirm})).await;
    assert_eq!(started.status, StatusCode::ACCEPTED);
    let path = started.headers["location"].to_str().expect("a path").to_owned();
    let operation = until(&app, &path, "done").await;
    assert_eq!(
        (&operation["done"], &operation["refused"], &operation["filter"]),
        (&json!(1), &json!(0), &filter)
    );
    assert_eq!(intent(&seen), Intent::Resume);
    let all = get(&app, "/v1/operations").await.json();
    assert_eq!(all["operations"], json!([operation]));
}

#[tokio::test]
async fn refusals_are_shown_and_an_operation_can_be_cancelled() {
    let mut over = stored();
    (over.state.life, over.state.next_due_ms) = (Life::Finished, None);
    let finished = FakeTasks {
        pages: vec![vec![over.clone()]],
        ..has(over)
    };
    let silent = FakeTasks {
        silent: true,
        ..listed()
    };
    for (tasks, status) in [(finished, "done"), (silent, "cancelled")] {
        let (app, _readiness) = app_with(tasks);
        let preview = order(&app, json!({"filter": {}, "action": "pause", "dry_run": true}))
            .await
            .json();
        let started = order(
            &app,
            json!({"filter": {}, "action": "pause", "confirm": preview["confirm"]}),
        )
        .await;
        let path = started.headers["location"].to_str().expect("a path").to_owned();
        if status == "cancelled" {
            let cancel = request(Method::DELETE, &path).body(Body::empty()).expect("a request");
            assert_eq!(send(&app, cancel).await.status, StatusCode::ACCEPTED);
        }
        let operation = until(&app, &path, status).await;
        if status == "done" {
            assert_eq!(operation["refused"], 1);
            assert_eq!(
                (&operation["errors"][0]["id"], &operation["errors"][0]["code"]),
                (&json!("t-1"), &json!("finished"))
            );
        }
    }
    let (app, _readiness) = app_with(listed());
    for path in [
        "/v1/operations/7",
        "/v1/operations/00000000-0000-0000-0000-000000000000",
    ] {
        assert_eq!(told(&get(&app, path).await), (404, json!("operation_not_found")));
    }
}
