//! Planned maintenance with `flow pause --until`. The test clock starts at midnight on 1 January 2027.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};

use super::Outage;
use crate::failures::Setup;
use crate::flows::call;
use crate::harness::cluster::Cluster;
use crate::harness::node::Place;
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};
use xcron_types::json::Timestamp;

const STORIES: [&str; 5] = ["clearing", "order-1", "order-2", "price", "report"];

impl Outage {
    /// Begins an outage in which the shop is paused for two hours, and has a timer that is due in a minute.
    async fn planned(timer_flags: &str) -> Self {
        let outage = Self::begin().await;
        outage.pause("--until 2h");
        outage.add("t", &format!("--after 1m {timer_flags}"));
        outage
    }

    /// Lets the shop be down for two hours, in which the work of [`STORIES`] comes due. `when` is the alert rule's.
    async fn of_three_stories(when: Value) -> Self {
        let outage = Self::begin().await;
        outage.node.alert(when).await;
        let daily = json!({"cron": "30 0 * * *", "timezone": "UTC"});
        let callback = json!({"url": format!("{}/work", outage.shop.origin)});
        let clearing = json!({"schedule": daily, "period": {"unit": "day"}, "callback": callback});
        let mut report = clearing.clone();
        report["needs"] = json!({"tasks": ["clearing"]});
        outage.node.put("tasks/clearing", clearing).await;
        outage.node.put("tasks/report", report).await;
        outage.add("price", "--at 2027-01-01T00:30:00Z --overdue-after 1m");
        outage.add("order-1", "--after 30m --flow timers-0123456789abcdef:close");

        outage.pause("--until 2h");
        outage.node.advance("1h");
        outage.add("order-2", "--after 30m --flow timers-0123456789abcdef:close");
        outage.node.advance("59m");
        outage.node.types("check --strict", 0, "");
        assert_eq!(outage.shop.received().len(), 0);
        outage
    }

    fn add(&self, id: &str, flags: &str) {
        let line = format!("task create --id {id} {flags} --to {}/work", self.shop.origin);
        self.node.types(line.replace("  ", " ").as_str(), 0, "");
    }

    fn pause(&self, flags: &str) {
        let line = format!("flow pause {} {flags}", self.shop.origin);
        self.node.types(line.trim_end(), 0, "paused");
    }

    async fn overdue_after(&self, time: &str) -> Value {
        self.node.advance(time);
        let report: Value = serde_json::from_str(&self.node.get("/v1/health").await).expect("JSON");
        report["overdue"].clone()
    }

    fn done(&self) -> Vec<String> {
        let mut tasks: Vec<_> = self.shop.succeeded().into_iter().map(|request| request.task).collect();
        tasks.sort();
        tasks
    }

    /// Lets time pass until the chat has a message with this text, and returns all its messages.
    async fn chat_after(&self, text: &str) -> Vec<String> {
        eventually(text, async || {
            self.node.advance("20s");
            let mut arrivals = self.node.sink.arrivals();
            arrivals.retain(|arrival| arrival.path == "/ok/chat");
            arrivals.dedup_by_key(|arrival| arrival.fire.clone());

            let bodies = arrivals
                .iter()
                .map(|arrival| serde_json::from_slice::<Value>(&arrival.body).expect("JSON"));
            let messages: Vec<_> = bodies
                .map(|body| body["text"].as_str().expect("a text").to_owned())
                .collect();
            messages
                .iter()
                .any(|message| message.contains(text))
                .then_some(messages)
        })
        .await
    }

    async fn metric(&self, name: &str) -> f64 {
        let metrics = self.node.get("/metrics").await;
        let value = metrics
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        value.expect("the metric").parse().expect("a number")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hours_of_maintenance_send_no_message_and_all_work_is_done_once() {
    for when in [Value::Null, json!({"incidents": true})] {
        let outage = Outage::of_three_stories(when).await;
        outage.shop.repair();
        outage.node.advance("1h");
        assert_eq!(outage.done(), STORIES);
        outage.node.types("check --strict", 0, "no problems");

        // An earlier message would have arrived before that about this failure.
        outage.node.task("last", json!({"after": "1s"}), "/fail/").await;
        let messages = outage.chat_after("last").await;
        assert_eq!(messages.len(), 1, "{messages:#?}");
        assert!(STORIES.iter().all(|id| !messages[0].contains(id)), "{messages:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_is_still_broken_at_the_end_is_one_incident() {
    let outage = Outage::of_three_stories(json!({"incidents": true})).await;
    assert_eq!(outage.overdue_after("17m").await, 4);
    outage.chat_after("overdue").await;

    outage.shop.repair();
    let messages = outage.chat_after("all clear").await;
    assert_eq!(messages.len(), 2, "{messages:#?}");
    assert_eq!(outage.done(), STORIES);
}

#[tokio::test(flavor = "multi_thread")]
async fn work_is_overdue_its_own_limit_after_the_end() {
    let outage = Outage::planned("--overdue-after 5m").await;
    assert_eq!(outage.overdue_after("124m").await, 0);
    assert_eq!(outage.overdue_after("1m").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_pause_moves_the_end() {
    for (until, just_before) in [("3h", "179m"), ("10m", "9m")] {
        let outage = Outage::planned("").await;
        outage.shop.repair();
        outage.node.advance("1h");
        outage.pause(&format!("--until {until}"));

        assert_eq!(outage.overdue_after(just_before).await, 0);
        assert_eq!(outage.done().len(), 0);
        assert_eq!(outage.repair(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deadlines_count_from_an_early_resume() {
    let outage = Outage::planned("").await;
    outage.node.advance("1h");
    outage.node.types(&format!("flow resume {}", outage.shop.origin), 0, "");

    assert_eq!(outage.overdue_after("14m").await, 0);
    assert_eq!(outage.overdue_after("1m").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_pause_soon_after_the_first_stays_quiet() {
    let outage = Outage::planned("").await;
    outage.node.advance("125m");
    outage.pause("--until 1h");
    assert_eq!(outage.overdue_after("74m").await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_hides_neither_earlier_trouble_nor_other_targets() {
    let outage = Outage::begin().await;
    outage.add("overdue", "--after 1s");
    outage.add("failed", "--after 1s --retry none");
    assert_eq!(outage.overdue_after("20m").await, 1);

    outage.pause("--until 2h");
    let other = format!(
        "task create --id other --after 1s --to {}",
        outage.node.sink.url("/fail/")
    );
    outage.node.types(&other, 0, "");
    assert_eq!(outage.overdue_after("20m").await, 2);
    outage.node.types("check", 1, "open_failures=1");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_misfire_policy_decides_which_held_due_times_run() {
    let outage = Outage::begin().await;
    outage.shop.repair();
    outage.add("a", "--every 25m");
    outage.add("b", "--every 25m --misfire skip");
    outage.add("c", "--every 25m --grace 1m");
    outage.add("d", "--every 25m --misfire all");
    outage.pause("--until 2h");

    outage.node.advance("2h");
    assert_eq!(outage.done().concat(), "adddd");
    let line = outage.node.types("check", 0, "overdue=0 open_failures=0");
    assert!(
        line.contains("b was skipped") && line.contains("c was skipped"),
        "{line}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_that_returns_a_little_late_loses_no_run() {
    let outage = Outage::begin().await;
    outage.shop.respond(500, 0);
    outage.add("a", "--every 50m --misfire all");
    outage.create("b", "/work", json!({"retry": {"max_age": "1h"}})).await;
    outage.pause("--until 2h");

    outage.node.advance("123m");
    outage.shop.repair();
    outage.node.advance("11m");
    assert_eq!(outage.done().concat(), "aab");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_targets_pause_is_quiet_for_a_named_flow_too() {
    let outage = Outage::begin().await;
    outage.add("t", "--after 1s --flow prices --overdue-after 10s");
    outage.pause("--until 1m");
    assert_eq!(outage.overdue_after("50s").await, 0);
    assert!(outage.metric("xcron_fires_behind_seconds").await < 5.0);
    assert_eq!(outage.shop.received().len(), 0);
    assert_eq!(outage.repair(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metrics_call_only_a_pause_without_an_end_late() {
    let outage = Outage::planned("").await;
    outage.node.advance("1h");
    assert!(outage.metric("xcron_fires_behind_seconds").await < 5.0);

    outage.node.task("other", json!({"after": "1s"}), "/ok/").await;
    outage
        .node
        .types(&format!("flow pause {}", outage.node.sink.url("")), 0, "");
    outage.shop.repair();
    outage.node.advance("1h");
    assert!(outage.metric("xcron_fires_behind_seconds").await > 3_000.0);
    assert_eq!(outage.done(), ["t"]);
    assert!(outage.metric("xcron_fire_lateness_seconds_sum").await < 5.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_keeps_the_end_and_ignores_a_pause_that_is_over() {
    let outage = Outage::begin().await;
    outage.pause("--until 2h");
    outage.add("t", "--after 1d");

    for (wait, is_paused) in [("1s", true), ("3h", false)] {
        let new = Setup::new().await;
        new.advance(wait);
        outage.node.import_into(&new);

        let flows = new.get("/v1/flows").await;
        assert_eq!(
            flows.contains(r#""until":"2027-01-01T02:00:00.000Z""#),
            is_paused,
            "{flows}"
        );
        assert_eq!(flows.contains("paused"), is_paused, "{flows}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_end_is_shown_with_the_flow_and_its_tasks() {
    let outage = Outage::planned("").await;
    outage.node.types("flow list", 0, "02:00");
    outage.node.types("task explain t", 0, "is paused until");
    assert!(
        outage
            .node
            .get("/v1/health")
            .await
            .contains("is paused until 2027-01-01T02:00")
    );
    assert!(outage.node.get("/flows").await.contains("02:00"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_must_be_unambiguous_and_within_the_next_month() {
    let node = Setup::new().await;
    node.types("flow pause f --until 2026-12-31T00:00:00Z", 2, "in the past");
    node.types("flow pause f --until 32d", 2, "at most 31 days");
    node.types("flow pause f --until 2027-01-01T02:00:00", 2, "add an offset");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flow_resumes_by_itself_after_the_node_that_paused_it_has_died() {
    let (mut cluster, sink) = (Cluster::start(3).await, Sink::start().await);
    let mut client = cluster.client(0);
    let until = Timestamp::from_millis(wall_ms() + 600_000);
    call(&mut client, Method::POST, "/v1/flows/f/pause", json!({"until": until})).await;
    for number in 0..10 {
        let callback = json!({"url": sink.url("/ok/")});
        let task = json!({"id": format!("t{number}"), "flow": "f", "schedule": {"after": "3s"}, "callback": callback});
        call(&mut client, Method::POST, "/v1/tasks", task).await;
    }

    let until = Timestamp::from_millis(wall_ms() + 10_000);
    call(&mut client, Method::POST, "/v1/flows/f/pause", json!({"until": until})).await;
    cluster.kill(0);

    eventually("all runs", async || {
        let tasks: BTreeSet<_> = sink.arrivals().into_iter().map(|arrival| arrival.task).collect();
        (tasks.len() == 10).then_some(())
    })
    .await;
    assert!(wall_ms() >= until.as_millis());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_end_is_accepted_during_an_upgrade() {
    let place = Place::new();
    let node = place.node().argument("--allow-downgrade").start().await;
    let body = json!({"until": Timestamp::from_millis(wall_ms() + 600_000)}).to_string();

    let reply = node.client().request(Method::POST, "/v1/flows/f/pause", body).await;
    assert!(reply.expect("it answers").status.is_success());
    node.terminate().await;
}
