//! Persistent retries, as their receiver sees them. The test clock starts at midnight on 1 January 2027.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use xcron_types::json::merge::merge;

use self::shop::Shop;
use crate::failures::Setup;

mod defaults;
mod guides;
mod maintenance;
mod rules;
mod shop;

/// A node, and a shop that is down.
struct Outage {
    node: Setup,
    shop: Shop,
}

impl Outage {
    async fn begin() -> Self {
        Self {
            node: Setup::new().await,
            shop: Shop::start_down().await,
        }
    }

    /// Begins an outage with the one task `t`.
    async fn of_task(patch: Value) -> Self {
        let outage = Self::begin().await;
        outage.create("t", "/release", patch).await;
        outage
    }

    /// Creates a persistent task that is due in a second, and modified by the merge patch. It has no jitter, so that the
    /// clock stops less often.
    async fn create(&self, id: &str, path: &str, patch: Value) {
        let task = json!({
            "schedule": {"after": "1s"},
            "callback": {"url": format!("{}{path}", self.shop.origin)},
            "retry": {"persistent": true, "jitter": "0%"},
        });
        let task = serde_json::from_str(&merge(&task.to_string(), &patch.to_string())).expect("JSON");
        self.node.put(&format!("tasks/{id}"), task).await;
    }

    async fn create_many(&self, prefix: &str, count: usize, path: &str) {
        for number in 0..count {
            self.create(&format!("{prefix}-{number}"), path, json!({})).await;
        }
    }

    /// Repairs the shop, and returns how many requests have succeeded a minute later.
    fn repair(&self) -> usize {
        self.shop.repair();
        self.node.advance("1m");
        self.shop.succeeded().len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_runs_resume_within_a_minute_under_their_ids() {
    let outage = Outage::begin().await;
    outage.create_many("order", 30, "/release").await;
    outage.node.advance("5h");
    assert_eq!(outage.repair(), 30);

    let ids: BTreeSet<_> = outage
        .shop
        .received()
        .into_iter()
        .map(|request| request.webhook_id)
        .collect();
    assert_eq!(ids.len(), 30);
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_that_always_fail_do_not_block_the_others() {
    let outage = Outage::begin().await;
    outage.create_many("bad", 20, "/release?broken").await;
    outage.create_many("price", 5, "/broken").await;
    outage.node.advance("2s");
    outage.create_many("good", 3, "/release").await;
    outage.node.advance("20m");
    assert_eq!(outage.repair(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn steady_successes_on_one_path_do_not_wake_the_runs_of_a_broken_one() {
    let outage = Outage::begin().await;
    outage.shop.repair();
    outage.create_many("price", 20, "/broken").await;
    outage
        .create("poll", "/poll", json!({"schedule": {"after": null, "every": "5s"}}))
        .await;
    outage.node.advance("10m");
    let requests_before = outage.shop.received().len();
    let successes_before = outage.shop.succeeded().len();

    let successes = outage.repair() - successes_before;
    let probes = outage.shop.received().len() - requests_before - successes;
    assert!(
        successes >= 12 && (1..=5).contains(&probes),
        "{successes} successes, {probes} probes"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_waits_for_retry_after_but_not_for_its_backoff() {
    let outage = Outage::of_task(json!({})).await;
    outage.node.advance("1h");
    outage.shop.respond(503, 300);
    outage.node.advance("30s");

    outage.shop.repair();
    outage.node.advance("269s");
    assert_eq!(outage.shop.succeeded().len(), 0);
    assert_eq!(outage.repair(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_has_timed_out_waits_as_long_as_its_request_took() {
    let outage = Outage::begin().await;
    let callback = json!({"url": outage.node.sink.url("/hang/"), "timeout": "5s"});
    outage.create("t", "", json!({"callback": callback})).await;
    outage.node.advance("5s");
    assert_eq!(outage.node.sink.count(), 1);

    outage.node.sink.release();
    outage.node.advance("5m");
    assert_eq!(outage.node.sink.count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_task_resumes_only_when_its_pause_ends() {
    let outage = Outage::of_task(json!({})).await;
    outage.node.advance("1h");
    outage.node.types("task pause t", 0, "");
    assert_eq!(outage.repair(), 0);

    outage.node.types("task resume t", 0, "");
    assert_eq!(outage.repair(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_flow_resumes_only_when_its_pause_ends() {
    let outage = Outage::begin().await;
    outage.create_many("order", 10, "/release").await;
    outage.node.advance("20m");
    outage.node.types(&format!("flow pause {}", outage.shop.origin), 0, "");
    assert_eq!(outage.repair(), 0);

    outage.node.types(&format!("flow resume {}", outage.shop.origin), 0, "");
    crate::harness::eventually("a probe", async || outage.shop.succeeded().pop()).await;
    assert_eq!(outage.repair(), 10);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrected_url_is_tried_at_once() {
    let outage = Outage::of_task(json!({})).await;
    outage.node.advance("1h");
    outage
        .node
        .types(&format!("task update t --to {}", outage.node.sink.url("/ok/")), 0, "");
    outage.node.advance("1s");
    assert_eq!(outage.node.sink.count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_at_most_once_run_is_not_sent_again() {
    let outage = Outage::of_task(json!({"delivery": "at_most_once"})).await;
    outage.node.advance("1h");
    outage.repair();
    assert_eq!(outage.shop.received().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_in_doubt_is_not_run_again() {
    let outage = Outage::of_task(json!({"callback": {"completion": {"timeout": "1h", "heartbeat": "1m"}}})).await;
    outage.shop.respond(202, 0);
    outage.node.types("clock advance --by 2h --wait 1ms", 0, "");
    outage.repair();
    assert_eq!(outage.shop.received().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn periods_in_order_recover_in_order() {
    let outage = Outage::of_task(json!({
        "schedule": {"after": null, "cron": "0 1 * * *", "timezone": "UTC"},
        "period": {"unit": "day", "in_order": true},
        "callback": {"template": true, "body": ["{{period}}"]},
    }))
    .await;
    outage.node.advance("52h");
    outage.repair();

    let days: Vec<_> = outage
        .shop
        .succeeded()
        .into_iter()
        .map(|request| request.body)
        .collect();
    assert_eq!(days.concat(), r#"["2026-12-31"]["2027-01-01"]["2027-01-02"]"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_and_its_redrive_each_end_at_the_age_limit() {
    let outage = Outage::of_task(json!({"retry": {"max_age": "10m"}})).await;
    for _ in 0..2 {
        outage.node.advance("599s");
        assert!(outage.node.get("/v1/tasks/t").await.contains(r#""health":"retrying""#));
        outage.node.advance("2s");
        assert!(outage.node.get("/v1/tasks/t").await.contains(r#""health":"failed""#));
        outage.node.types("task retry t", 0, "");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_of_other_policies_keep_their_delays() {
    let outage = Outage::of_task(json!({})).await;
    outage.create("patient", "/release", json!({"retry": "patient"})).await;
    outage.node.advance("125m");
    assert_eq!(outage.repair(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recurring_task_sends_one_run_and_leaves_no_open_failure_after_a_long_outage() {
    let outage = Outage::of_task(json!({"schedule": {"after": null, "every": "1h"}})).await;
    outage.node.advance("1210m");
    assert_eq!(outage.repair(), 1);

    assert!(outage.node.get("/v1/tasks/t").await.contains(r#""failed":19"#));
    outage.node.types("check", 0, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_whose_own_request_fails_gives_way_to_the_next() {
    let outage = Outage::of_task(json!({
        "schedule": {"after": null, "every": "1h"},
        "callback": {"template": true, "body": ["{{due}}"]},
        "retry": {"max_delay": "10m"},
    }))
    .await;
    outage.shop.respond(422, 0);
    outage.node.advance("135m");

    let requests = outage.shop.received();
    assert_ne!(requests[0].body, requests[requests.len() - 1].body);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_explanation_says_that_the_run_resumes_by_itself() {
    let outage = Outage::of_task(json!({})).await;
    outage.node.advance("10m");
    outage
        .node
        .types("task explain t", 0, "within a minute once its receiver works again");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_switch_to_the_policy_says_how_to_send_a_run_that_already_waits() {
    let slow = json!({"retry": {"persistent": null, "initial_delay": "9h", "max_delay": "9h"}});
    let outage = Outage::of_task(slow).await;
    outage.node.advance("1m");

    let switch = "task update t --retry persistent";
    outage.node.types(switch, 0, "To send it now, use `xcron task retry t`");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_report_says_that_a_run_resumes_by_itself() {
    let outage = Outage::of_task(json!({})).await;
    outage.node.advance("20m");

    outage.node.types("check --details", 1, "resumes by itself");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_health_report_names_only_a_wait_that_no_repair_shortens() {
    let outage = Outage::of_task(json!({})).await;
    outage.node.advance("1h");
    let report = outage.node.types("check --details", 1, "resumes by itself");
    assert!(!report.contains("not before"), "{report}");

    outage.shop.respond(429, 3_600);
    outage.node.advance("1m");
    outage.node.types("check --details", 1, "works, but not before 20");
}

#[tokio::test(flavor = "multi_thread")]
async fn due_times_behind_a_retry_are_skipped_as_overlaps_on_the_test_clock() {
    let outage = Outage::of_task(json!({"schedule": {"after": null, "every": "20s"}})).await;
    outage.node.advance("10m");

    let task = outage.node.get("/v1/tasks/t").await;
    assert!(
        task.contains(r#""reason":"overlap""#) && !task.contains("misfire"),
        "{task}"
    );
}
