//! A new task or calendar that cannot be meant is refused, and a stored one can be repeated.

use hyper::Method;
use serde_json::{Value, json};

use super::{Node, URL, task};

fn with_path(mut task: Value, path: &str) -> Value {
    task["callback"]["url"] = format!("{URL}{path}").into();
    task
}

/// Each task with a part of its refusal.
fn mistakes() -> Vec<(Value, &'static str)> {
    let daily = task(&json!({"cron": "0 1 * * *"}));
    let mut hourly = task(&json!({"cron": "0 * * * *", "timezone": "America/New_York"}));
    hourly["period"] = json!({"unit": "hour"});
    let hourly = |path| {
        let mut task = with_path(hourly.clone(), path);
        task["callback"]["template"] = true.into();
        task
    };

    vec![
        (with_path(daily, "{{date}}"), "--template=false"),
        (task(&json!({"cron": "0 9 * * FRI/2"})), "--every 2w"),
        (task(&json!({"cron": "0 9 * * MON~FRI"})), "write MON-FRI"),
        (task(&json!({"cron": "*/90 * * * *"})), "write */60"),
        (hourly("{{due-1h:%Y%m%d%H}}"), "two hours"),
        (hourly("{{period_start:%F%z}}"), "two hours"),
        (
            task(&json!({"every": "1d", "start_at": "2027-02-01T09:00:00+01:00"})),
            "--tz",
        ),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn each_mistake_is_refused_with_its_remedy() {
    let node = Node::start();
    node.create(&["--every", "1h"]);

    for (mut task, remedy) in mistakes() {
        task["id"] = "new".into();
        let mut responses = vec![node.post(&task).await];
        task.as_object_mut().expect("an object").remove("id");
        responses.push(node.send(Method::PUT, "/v1/tasks/t", &task).await);
        responses.push(node.send(Method::PATCH, "/v1/tasks/t", &task).await);

        for (status, response) in responses {
            assert!(
                status == 422 && response.to_string().contains(remedy),
                "{task}: {response}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_mistake_can_be_repeated_and_moved() {
    for (task, _) in mistakes() {
        let node = Node::start();
        node.store(&task).await;
        node.repeat(&task).await;
        node.moved().repeat(&task).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_placeholder_is_text_in_a_timer_or_without_template() {
    let node = Node::start();
    let mut recurring = with_path(task(&json!({"every": "1h"})), "{{date}}");
    recurring["callback"]["template"] = false.into();
    let mut timer = with_path(task(&json!({"after": "1h"})), "{{date}}");
    timer["id"] = "timer".into();

    assert_eq!([node.post(&recurring).await.0, node.post(&timer).await.0], [201, 201]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crontab_keeps_its_meaning() {
    let (node, file) = (Node::start(), tempfile::NamedTempFile::new().expect("a file"));
    std::fs::write(&file, "*/90 * * * * docker ps --format '{{.Names}}'\n").expect("room");

    let path = file.path().to_string_lossy();
    node.must(&["import", "--from", "crontab", &path, "--to", URL, "--yes"]);
    assert!(node.must(&["task", "list"]).contains("*/60 * * * *"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_stored_calendar_may_have_holidays_without_an_end() {
    let (node, calendar) = (Node::start(), json!({"holidays": ["2027-12-25"]}));
    let (status, response) = node.send(Method::PUT, "/v1/calendars/bank", &calendar).await;
    assert!(
        status == 400 && response.to_string().contains("such as 2027-12-31"),
        "{response}"
    );

    node.send(Method::PUT, "/v1/calendars/bank?imported=true", &calendar)
        .await;
    assert_eq!(
        node.moved().send(Method::PUT, "/v1/calendars/bank", &calendar).await.0,
        200
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn months_count_in_the_offset_of_their_start() {
    let node = Node::start();
    node.create(&["--every", "1mo", "--start-at", "2027-03-01T07:00:00+08:00"]);

    node.must(&["task", "skip-next", "t"]);
    assert_eq!(node.task().await["next_due_at"], "2027-03-31T23:00:00.000Z");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interval_without_a_start_continues_the_expression_that_it_replaces() {
    for method in [Method::PATCH, Method::PUT] {
        let node = Node::start();
        node.create(&["--cron", "0 9 * * THU", "--tz", "Europe/Berlin"]);

        let biweekly = json!({"schedule": {"every": "2w", "timezone": "Europe/Berlin"}, "callback": {"url": URL}});
        for _ in 0..2 {
            node.send(method.clone(), "/v1/tasks/t", &biweekly).await;
            assert_eq!(node.task().await["next_due_at"], "2027-01-14T08:00:00.000Z", "{method}");
        }
    }
}
