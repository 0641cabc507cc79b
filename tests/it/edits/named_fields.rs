//! A write changes exactly what it names.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_keeps_a_stated_overdue_that_equals_its_default() {
    let shop = Shop::open().await;
    let channel = json!({"kind": "webhook", "url": shop.sink.url("/ok/")});
    shop.send(Method::PUT, "channels/c", channel).await;

    let rule = json!({"channels": ["c"], "when": {"failed": {}, "overdue": true}});
    shop.send(Method::PUT, "alerts/a", rule).await;
    assert_eq!(shop.get("alerts/a").await["when"]["overdue"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn one_field_of_retry_does_not_replace_the_default_retries() {
    let shop = Shop::open().await;
    shop.put("timer", json!({})).await;
    shop.put(
        "daily",
        json!({"schedule": {"cron": "0 1 * * *"}, "period": {"unit": "day"}}),
    )
    .await;

    let patch = json!({"retry": {"max_age": "7d"}});
    assert!(
        shop.refusal(Method::PATCH, "tasks/timer", patch.clone())
            .await
            .is_some()
    );
    shop.send(Method::PATCH, "tasks/daily", patch).await;
    assert_eq!(shop.get("tasks/daily").await["retry"]["persistent"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_body_keeps_its_null() {
    for flag in ["--body", "--replace-body"] {
        let shop = Shop::open().await;
        let callback =
            json!({"url": shop.sink.url("/ok/"), "body": {"discount": 20}, "headers": {"authorization": "s"}});
        shop.put("t", json!({"callback": callback})).await;
        shop.advance(10).await;

        let mut wanted = shop.get("tasks/t").await;
        wanted["callback"]["body"] = json!({"discount": null});
        shop.types(&format!(r#"task update t {flag} {{"discount":null}}"#), 0, "");
        let task = shop.get("tasks/t").await;
        assert_eq!(
            [&task["callback"], &task["next_due_at"]],
            [&wanted["callback"], &wanted["next_due_at"]]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_pause_keeps_the_end_and_the_note_that_it_omits() {
    let shop = Shop::open().await;
    shop.put("t", json!({})).await;

    for path in ["tasks/t", "flows/shop"] {
        let (until, pause) = ("2027-01-02T00:00:00.000Z", format!("{path}/pause"));
        shop.send(Method::POST, &pause, json!({"until": until})).await;
        shop.send(Method::POST, &pause, json!({"note": "migration"})).await;
        shop.send(Method::POST, &pause, json!({})).await;

        let paused = &shop.get(path).await["paused"];
        assert_eq!([&paused["until"], &paused["note"]], [until, "migration"], "{path}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_takes_along_a_paused_task_past_its_end() {
    let shop = Shop::open().await;
    let schedule = json!({"cron": "0 * * * *", "end_at": "2027-01-01T03:30:00Z"});
    let callback = json!({"url": "http://127.0.0.1:9/ok/"});
    shop.put("t", json!({"schedule": schedule, "callback": callback})).await;
    shop.advance(65).await;
    shop.types("task pause t", 0, "");
    shop.advance(300).await;

    shop.types(
        &format!("task move http://127.0.0.1:9 {} --yes", shop.sink.url("")),
        0,
        "",
    );
    shop.types("task resume t", 0, "");
    shop.advance(2).await;
    assert_eq!(shop.sink.count(), 1);
    assert_eq!(shop.get("tasks/t").await["status"], "finished");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dated_task_can_get_a_fixed_delay() {
    let shop = Shop::open().await;
    let callback = json!({"url": shop.sink.url("/ok/") + "?{{due}}"});
    shop.put("t", json!({"schedule": {"every": "1h"}, "callback": callback}))
        .await;

    let patch = json!({"schedule": {"fixed_delay": true}});
    assert_eq!(shop.refusal(Method::PATCH, "tasks/t", patch).await, None);
}
