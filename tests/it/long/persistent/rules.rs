//! The parts of the five rules that need commands, several days or a second namespace. `sim/src/bin/rules` has the others.

use hyper::Method;
use serde_json::json;

use super::Outage;
use crate::harness::eventually;
use crate::harness::node::Place;

impl Outage {
    fn create_with(&self, flags: &str, path: &str) {
        let line = format!("task create --id t {flags} --to {}{path}", self.shop.origin);
        self.node.types(&line, 0, "");
    }

    fn add_chat(&self) {
        let line = format!("channel set chat --kind slack --url {}", self.node.sink.url("/ok/chat"));
        self.node.types(&line, 0, "");
    }

    async fn chat_hears(&self, text: &str) {
        eventually(text, async || {
            self.node.advance("1m");
            let messages = self.node.sink.arrivals();
            messages
                .iter()
                .any(|message| String::from_utf8_lossy(&message.body).contains(text))
                .then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_owed_run_that_waits_for_a_retry_holds_back_no_other() {
    let outage = Outage::begin().await;
    // The response tells the run of the first hour to wait for a day.
    outage.shop.respond(500, 24 * 3_600);
    outage.create_with("--every 1h", "/work?{{due}}");
    outage.node.advance("61m");

    outage.shop.repair();
    outage.node.advance("2h");
    assert_eq!(outage.shop.succeeded().len(), 2);
    assert!(outage.node.get("/v1/tasks/t").await.contains(r#""reason":"http_500""#));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_schedule_continues_an_owed_run() {
    let outage = Outage::begin().await;
    outage.create_with("--every 1h", "/work?{{due}}");
    outage.node.advance("65m");

    outage.node.types("task update t --every 100d", 0, "");
    outage.repair();
    outage.node.advance("1h");
    assert_eq!(outage.shop.succeeded().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_prune_is_refused_while_a_run_is_owed() {
    let outage = Outage::begin().await;
    let place = Place::new();
    let apply = |id: &str, code, text| {
        let callback = json!({"url": format!("{}/work?{{{{due}}}}", outage.shop.origin)});
        let file = json!({"tasks": [{"id": id, "schedule": {"every": "1h"}, "callback": callback}]});
        let path = place.path("tasks.json");
        std::fs::write(&path, file.to_string()).expect("writable");
        let line = format!("apply -f {} --owner shop --prune --yes", path.display());
        outage.node.types(&line, code, text);
    };
    apply("invoices", 0, "");
    outage.node.advance("61m");

    apply(
        "billing",
        2,
        "task invoices is no longer in the files, but has an unfinished run",
    );
    outage.repair();
    outage.node.advance("10m");
    apply("billing", 0, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_can_retry_a_run_that_an_exclusion_holds() {
    let outage = Outage::begin().await;
    let schedule = json!({"after": null, "cron": "50 0 * * *", "exclude": [{"cron": "* 1-17 * * *"}]});
    outage
        .create("t", "/work", json!({"schedule": schedule, "retry": null}))
        .await;
    outage.node.advance("12h");
    assert_eq!(outage.repair(), 0);
    assert!(
        outage
            .node
            .get("/v1/tasks/t")
            .await
            .contains(r#""retry_at":"2027-01-01T18:00:00.000Z""#)
    );

    outage.node.types("task retry t", 0, "");
    assert_eq!(outage.repair(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_of_five_days_leaves_a_run_its_three_days() {
    let outage = Outage::begin().await;
    outage.create_with("--after 1s", "/work");
    outage.node.advance("1h");
    outage.node.types("task pause t", 0, "");
    outage.node.advance("5d");

    outage.node.types("task resume t", 0, "");
    outage.node.advance("2d");
    outage.repair();
    outage.node.advance("1h");
    assert_eq!(outage.shop.succeeded().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_hears_of_a_skipped_timer_of_a_team_without_a_rule() {
    let outage = Outage::begin().await;
    outage.add_chat();
    outage.create_with("--namespace team --after 1s --grace 10s", "/work");
    outage.chat_hears("t was skipped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chat_hears_of_a_dropped_notification() {
    let outage = Outage::begin().await;
    outage.add_chat();
    let callback = json!({"url": outage.node.sink.url("/ok/"), "on_result": {"url": outage.shop.origin}});
    let schedule = json!({"after": null, "every": "1m"});
    outage
        .create("t", "", json!({"schedule": schedule, "callback": callback}))
        .await;

    outage.node.advance("9m");
    outage.chat_hears("lost the notification to on_result").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_is_overdue_long_before_its_next_due_time_if_its_successes_were_short() {
    let outage = Outage::begin().await;
    outage.shop.repair();
    outage.create_with("--every 24h --job-timeout 2h", "/work");
    outage.node.advance("25h");

    outage.shop.respond(202, 0);
    let advance = async |by: &str| {
        outage
            .node
            .call(Method::POST, "/v1/clock/advance", json!({"by": by, "wait": "1ms"}))
            .await
    };
    advance("23h14m").await;
    outage.node.types("check", 0, "");
    advance("2m").await;
    outage.node.types("check", 1, "overdue=1");
}
