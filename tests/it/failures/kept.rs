//! Failures and lost runs that stay open until a person retries or resolves them.

use std::collections::BTreeSet;

use hyper::Method;
use serde_json::{Value, json};

use super::Setup;
use crate::harness::eventually;

impl Setup {
    /// Creates the task `t`, whose callback names its due time. `flags` begin with its schedule.
    fn dated_task(&self, path: &str, flags: &str) {
        let url = self.sink.url(path);
        self.types(
            &format!("task create --id t --to {url}?{{{{due:%d%H%M}}}} {flags}"),
            0,
            "",
        );
    }

    /// The `webhook-id` of each open failure.
    pub(super) fn open_ids(&self) -> BTreeSet<String> {
        let listed = self.types("runs --failed --limit 2000 -o id", 0, "");
        listed.lines().map(str::to_owned).collect()
    }

    fn sent_ids(&self, path: &str) -> BTreeSet<String> {
        let arrivals = self.sink.arrivals().into_iter();
        let at_path = arrivals.filter(|arrival| arrival.path == path);
        at_path.map(|arrival| arrival.fire).collect()
    }

    /// Lets the due times within `time` pass without a run, as a stuck receiver does.
    async fn block_runs_for(&self, time: &str) {
        self.types("flow pause slow", 0, "");
        self.call(Method::POST, "/v1/clock/advance", json!({"by": time, "wait": "1ms"}))
            .await;
    }

    async fn unblock_runs(&self) {
        self.types("flow resume slow", 0, "");
        self.sink.wait_for_count(1).await;
        self.advance("1s");
    }

    /// The task `t` was held for `count` minutes and one more, and its flow has been resumed.
    async fn with_held_minutes(count: u32, policies: Value) -> Self {
        let setup = Self::new().await;
        setup.put("flows/slow", json!({})).await;
        setup.dated_task("/ok/", "--every 1m --flow slow");
        setup.call(Method::PATCH, "/v1/tasks/t", policies).await;
        setup.block_runs_for(&format!("{}m5s", count + 1)).await;
        setup.unblock_runs().await;
        setup
    }

    /// The task `t` has lost its first 1,010 minutes, because a backlog may have only 1,000, and has run the next.
    async fn with_lost_minutes() -> Self {
        Self::with_held_minutes(1_010, json!({})).await
    }

    async fn retry_all(&self) {
        self.types("task retry --all", 0, "");
        eventually("no open failure", async || {
            let task: Value = serde_json::from_str(&self.get("/v1/tasks/t").await).expect("JSON");
            (task["open_failures"].as_u64().unwrap_or(0) == 0 && self.open_ids().is_empty()).then_some(())
        })
        .await;
    }

    async fn with_failed_timer(retention: Option<&str>) -> Self {
        let setup = Self::new().await;
        let callback = json!({"url": setup.sink.url("/fail/")});
        let timer = json!({"schedule": {"after": "1m"}, "callback": callback, "retry": "none", "retention": retention});
        setup.put("tasks/t", timer).await;
        setup.advance("1h");
        setup.advance("100d");
        setup
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_timer_can_be_retried_after_months() {
    let setup = Setup::with_failed_timer(None).await;
    setup.types(&format!("task update t --to {}", setup.sink.url("/ok/")), 0, "");
    setup.retry_all().await;
    assert_eq!(setup.sent_ids("/ok/"), setup.sent_ids("/fail/"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timer_expires_once_its_old_failure_is_resolved() {
    let setup = Setup::with_failed_timer(None).await;
    setup.types("task resolve t --note by-hand", 0, "");
    setup.advance("15d");
    setup.types("task show t", 3, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stated_retention_ends_the_failure_of_a_timer() {
    let setup = Setup::with_failed_timer(Some("30d")).await;
    setup.types("task show t", 3, "");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_failed_run_that_names_its_date_is_listed_and_retried_with_its_id() {
    let setup = Setup::new().await;
    setup.dated_task("/fail/", "--every 1m --times 150 --retry none");
    setup.advance("20d");
    let failed = setup.sent_ids("/fail/");
    assert_eq!((failed.len(), &setup.open_ids()), (150, &failed));

    setup.types(
        &format!("task update t --to {}?{{{{due}}}}", setup.sink.url("/ok/")),
        0,
        "",
    );
    setup.retry_all().await;
    assert_eq!(setup.sent_ids("/ok/"), failed);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_lost_run_is_listed_and_retried_with_its_own_date() {
    let setup = Setup::with_lost_minutes().await;
    let lost = setup.open_ids();
    assert_eq!(lost.len(), 1_010);
    setup.types("check --strict", 1, "open_failures=1010");

    setup.retry_all().await;
    assert!(setup.sent_ids("/ok/").is_superset(&lost));
    let dates = setup.days("t");
    assert_eq!((dates.len(), BTreeSet::from_iter(&dates).len()), (1_011, 1_011));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stated_skip_or_grace_leaves_no_failure() {
    for policies in [
        json!({"misfire": {"policy": "skip"}}),
        json!({"misfire": {"grace": "1h"}}),
        json!({"overlap": "skip"}),
    ] {
        let setup = Setup::with_held_minutes(5, policies.clone()).await;
        assert_eq!(setup.open_ids().len(), 0, "{policies}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_leaves_no_failure_but_hides_none_from_before() {
    let setup = Setup::new().await;
    setup.put("flows/slow", json!({})).await;
    setup.dated_task("/ok/", "--every 1m --flow slow");
    setup.block_runs_for("330s").await;
    setup.types("task pause t", 0, "");
    setup.advance("1h");
    setup.types("task resume t", 0, "");
    setup.unblock_runs().await;

    setup.retry_all().await;
    let mut dates = setup.days("t");
    dates.sort();
    assert_eq!(dates, ["010001", "010002", "010003", "010004", "010005"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_schedule_hides_no_lost_run() {
    let setup = Setup::new().await;
    setup.put("flows/slow", json!({})).await;
    setup.dated_task("/ok/", "--every 1m --flow slow");
    setup.block_runs_for("330s").await;
    setup.types("task update t --every 7h", 2, "5 owed runs have not started");

    setup.types("task update t --every 7h --open-runs keep", 0, "");
    assert_eq!(setup.open_ids().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resolve_closes_only_the_lost_runs_since_its_time() {
    let setup = Setup::with_lost_minutes().await;
    setup.types("task resolve --since 2027-01-01T00:16:00Z --note by-hand", 0, "");
    assert_eq!(setup.open_ids().len(), 15);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_closes_the_lost_runs_that_it_repeats() {
    let setup = Setup::with_lost_minutes().await;
    let span = json!({"from": "2027-01-01T00:05:00Z", "to": "2027-01-01T00:10:00Z"});
    setup.call(Method::POST, "/v1/tasks/t/backfill", span).await;
    setup.advance("1s");
    assert_eq!(setup.open_ids().len(), 1_005);
}
