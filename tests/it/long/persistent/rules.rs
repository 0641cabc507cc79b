//! The parts of the five rules that need commands, several days or a second namespace. `sim/src/bin/rules` has the others.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::json;

use super::Outage;
use super::shop::Shop;
use crate::flows::call;
use crate::harness::command::ends;
use crate::harness::node::Place;
use crate::harness::{eventually, wall_ms};
use xcron_types::instant::rfc3339_ms;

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

#[tokio::test(flavor = "multi_thread")]
async fn lost_work_fails_a_strict_check_for_an_hour_even_without_a_chat() {
    let outage = Outage::begin().await;
    outage.create_with("--after 1s --grace 10s", "/work");

    outage.node.advance("1m");
    outage
        .node
        .types("check", 0, "ATTENTION: Namespace default: t was skipped");
    outage.node.types("check --strict", 1, "t was skipped");
    outage.node.advance("1h");
    outage.node.types("check --strict --details", 0, "t was skipped");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_hears_of_a_skipped_timer_of_a_team_whose_chat_is_dead() {
    let outage = Outage::begin().await;
    outage.add_chat();
    let dead_chat = "channel set dead --namespace team --kind slack --url http://127.0.0.1:9/";
    outage.node.types(dead_chat, 0, "");

    outage.create_with("--namespace team --after 1s --grace 10s", "/work");
    outage.chat_hears("t was skipped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_notification_that_is_dropped_at_the_end_of_a_job_is_reported() {
    let outage = Outage::begin().await;
    let jobs = Shop::start_down().await;
    jobs.respond(202, 0);
    let callback =
        json!({"url": jobs.origin, "completion": {"timeout": "10s"}, "on_result": {"url": outage.shop.origin}});
    let schedule = json!({"after": null, "every": "1m"});
    outage
        .create(
            "t",
            "",
            json!({"schedule": schedule, "callback": callback, "retry": null}),
        )
        .await;

    let advance = json!({"by": "570s", "wait": "1ms"});
    outage.node.call(Method::POST, "/v1/clock/advance", advance).await;
    eventually("the ninth notification is dropped", async || {
        let report = outage.node.get("/v1/health").await;
        report.contains("t lost the notification to on_result").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn each_waiting_run_is_done_once_after_a_restore() {
    let (old, new, shop) = (Place::new(), Place::new(), Shop::start_down().await);
    let (node, backup) = (old.node().set("groups", 1).start().await, old.path("backup"));
    let yearly = json!({"cron": "0 0 29 2 *"});
    let tasks = [
        ("timer", json!({"schedule": {"after": "1ms"}})),
        (
            "grace",
            json!({"schedule": {"after": "1ms"}, "misfire": {"grace": "1h"}}),
        ),
        ("latest", json!({"schedule": yearly})),
        ("all", json!({"schedule": yearly, "misfire": {"policy": "all"}})),
        (
            "skip",
            json!({"schedule": yearly, "misfire": {"policy": "skip"}, "retry": "persistent"}),
        ),
    ];
    for (id, mut task) in tasks.clone() {
        task["callback"] = json!({"url": shop.origin});
        call(
            &mut node.client(),
            Method::PUT,
            &format!("/v1/tasks/{id}"),
            task.clone(),
        )
        .await;
        if task["schedule"] == yearly {
            let touch = json!({"at": rfc3339_ms(wall_ms() + 1_000)});
            call(
                &mut node.client(),
                Method::POST,
                &format!("/v1/tasks/{id}/touch"),
                touch,
            )
            .await;
        }
    }
    let ids = || BTreeSet::from_iter(shop.received().into_iter().map(|request| request.webhook_id));
    eventually("each has failed", async || (ids().len() == tasks.len()).then_some(())).await;

    ends(
        &format!("backup create {} --api {}", backup.display(), node.address()),
        0,
        "",
    );
    node.kill();
    ends(
        &format!("backup restore {} --data {}", backup.display(), new.data().display()),
        0,
        "",
    );
    shop.repair();
    let node = new.node().start().await;
    ends(&format!("cluster resume-runs --api {}", node.address()), 0, "");

    eventually("all are done", async || {
        (shop.succeeded().len() >= tasks.len()).then_some(())
    })
    .await;
    let done = BTreeSet::from_iter(shop.succeeded().into_iter().map(|request| request.task));
    assert_eq!([done.len(), shop.succeeded().len(), ids().len()], [tasks.len(); 3]);
}
