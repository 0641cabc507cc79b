//! A recurring task remembers its edits, and can get an earlier revision back.

use crate::edits::*;
use crate::harness::node::Place;

impl Shop {
    async fn put_daily(&self, id: &str, hour: u8) {
        let schedule = json!({"cron": format!("0 {hour} * * *"), "timezone": "UTC"});
        self.put(id, json!({"schedule": schedule})).await;
    }

    /// A field of each remembered revision, newest first.
    async fn revisions(&self, id: &str, field: &str) -> Value {
        let list = self.get(&format!("tasks/{id}/revisions")).await;
        let revisions = list["revisions"].as_array().expect("a list");
        revisions.iter().map(|entry| entry[field].clone()).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_of_editing_is_remembered() {
    let shop = Shop::open().await;
    shop.put_daily("t", 1).await;
    shop.put_daily("t", 2).await;
    shop.types("task update t --name a --note patch", 0, "updated");
    shop.types(
        r#"task update-many --prefix t --patch {"name":"b"} --note bulk --yes"#,
        0,
        "",
    );
    let (old, new) = (shop.sink.url("/ok"), shop.sink.url("/ok/new"));
    shop.types(&format!("task move {old} {new} --note move --yes"), 0, "");

    let place = Place::new();
    let file = place.path("tasks.json");
    let task = json!({"id": "t", "schedule": {"cron": "0 3 * * *", "timezone": "UTC"}, "callback": {"url": new}});
    std::fs::write(&file, json!({"tasks": [task]}).to_string()).expect("writable");
    shop.types(
        &format!("apply -f {} --note apply --yes", file.display()),
        0,
        "1 updated",
    );

    let notes = json!(["apply", "move", "bulk", "patch", null, null]);
    assert_eq!(shop.revisions("t", "note").await, notes);
    let who = json!(["anybody", "anybody", "anybody", "anybody", "anybody", null]);
    assert_eq!(shop.revisions("t", "who").await, who);
    shop.types("task revisions t", 0, r#"schedule.cron: "0 2 * * *" -> "0 3 * * *""#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_changes_nothing_and_a_timer_leave_no_record() {
    let shop = Shop::open().await;
    shop.put_daily("t", 1).await;
    shop.put_daily("t", 1).await;
    shop.types("task update t --name a --dry-run", 0, "dry run");
    shop.put("timer", json!({})).await;
    shop.put("timer", json!({"name": "a"})).await;

    for id in ["t", "timer"] {
        assert_eq!(shop.revisions(id, "revision").await, json!([]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_to_a_later_hour_does_not_clear_the_day_again() {
    let shop = Shop::open().await;
    let schedule = json!({"cron": "0 3 * * *", "timezone": "UTC"});
    shop.put("t", json!({"schedule": schedule, "period": {"unit": "day"}}))
        .await;
    shop.send(Method::PATCH, "tasks/t", json!({"schedule": {"cron": "0 1 * * *"}}))
        .await;
    assert_eq!(shop.advance(2 * 60).await.len(), 1);

    shop.types("task rollback t 1", 0, "revision 1 again");
    assert_eq!(shop.get("tasks/t").await["schedule"]["cron"], "0 3 * * *");
    assert_eq!(shop.revisions("t", "rollback_to").await, json!([1, null, null]));
    assert_eq!(shop.advance(24 * 60).await.len(), 0);
    assert_eq!(shop.advance(2 * 60).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_that_is_not_kept_is_refused() {
    let shop = Shop::open().await;
    for hour in 0..23 {
        shop.put_daily("t", hour).await;
    }

    shop.types("task rollback t 2", 2, "no longer kept");
    shop.types("task rollback t 24", 2, "does not exist");
    assert_eq!(shop.get("tasks/t").await["revision"], 23);
    shop.types("task rollback t 3", 0, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_keeps_a_rotated_secret() {
    let shop = Shop::open().await;
    shop.put_daily("t", 1).await;
    shop.types("task update t --header authorization:old", 0, "");
    shop.types("task update t --header authorization:new", 0, "");
    shop.types("task rollback t 2", 2, "only in secrets");

    shop.types("task update t --name a", 0, "");
    shop.types("task rollback t 2", 0, "keeps its present value");
    shop.advance(61).await;
    assert_eq!(shop.sink.of("t")[0].headers["authorization"], "new");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_record_ends_with_its_task() {
    let shop = Shop::open().await;
    shop.put_daily("t", 1).await;
    shop.put_daily("t", 2).await;
    shop.types("task delete t", 0, "");

    crate::harness::eventually("the id is free", async || {
        shop.advance(25 * 60).await;
        shop.refusal(Method::GET, "tasks/t/deletion", Value::Null).await
    })
    .await;
    shop.put_daily("t", 3).await;
    assert_eq!(shop.revisions("t", "revision").await, json!([]));
}
