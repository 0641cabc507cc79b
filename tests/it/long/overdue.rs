//! Overdue work and the health report. Most tests use the test clock, which starts at midnight on 1 January 2027.

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::json::merge::merge;

use crate::failures::{Setup, daily};
use crate::flows::call;
use crate::harness::cluster::Cluster;
use crate::harness::command::ends;
use crate::harness::eventually;
use crate::harness::sink::Sink;

mod risks;
mod sdk_timers;

impl Setup {
    /// Starts a node with the default alert rule and a task `t`, due daily at 01:00 and modified by the merge patch.
    async fn watching(path: &str, patch: Value) -> Self {
        let setup = Self::new().await;
        setup.alert(Value::Null).await;
        let task = json!({"schedule": daily(), "callback": {"url": setup.sink.url(path)}, "retry": "patient"});
        let task = serde_json::from_str(&merge(&task.to_string(), &patch.to_string())).expect("JSON");
        setup.put("tasks/t", task).await;
        setup
    }

    async fn health(&self) -> Value {
        serde_json::from_str(&self.get("/v1/health").await).expect("JSON")
    }

    async fn overdue_after(&self, time: &str) -> Value {
        self.call(Method::POST, "/v1/clock/advance", json!({"by": time, "wait": "1ms"}))
            .await;
        self.health().await["overdue"].clone()
    }

    /// Returns the numbers of `overdue` and `still_overdue` events received. First causes one more failure and waits
    /// for its alert, which proves that all earlier alerts have arrived.
    async fn reported(&self) -> [u64; 2] {
        self.task("last", json!({"after": "1s"}), "/fail/last").await;
        eventually("the last alert", async || {
            self.advance("1s");
            chat(&self.sink)
                .iter()
                .any(|message| message.to_string().contains("last failed"))
                .then_some(())
        })
        .await;
        ["overdue", "still_overdue"].map(|kind| total(&self.sink, kind))
    }
}

/// Returns the alert messages that the chat channel has received, without repeated deliveries.
fn chat(sink: &Sink) -> Vec<Value> {
    let mut arrivals = sink.arrivals();
    arrivals.retain(|arrival| arrival.path == "/ok/chat");
    arrivals.dedup_by_key(|arrival| arrival.fire.clone());
    arrivals
        .iter()
        .map(|arrival| serde_json::from_slice(&arrival.body).expect("JSON"))
        .collect()
}

fn total(sink: &Sink, kind: &str) -> u64 {
    chat(sink)
        .iter()
        .filter_map(|message| message["totals"][kind].as_u64())
        .sum()
}

fn timer() -> Value {
    json!({"schedule": {"cron": null, "timezone": null, "after": "1h"}})
}

fn monthly(retry: &str) -> Value {
    json!({"schedule": {"cron": "0 1 1 * *"}, "period": {"unit": "month"}, "retry": retry})
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_keeps_failing_is_reported_once_after_fifteen_minutes() {
    let setup = Setup::watching("/fail/", json!({})).await;
    assert_eq!(
        [setup.overdue_after("74m").await, setup.overdue_after("1m").await],
        [0, 1]
    );
    setup.advance("8h");
    assert_eq!(setup.reported().await, [1, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_command_in_the_alert_finishes_the_work() {
    let setup = Setup::watching("/fail/", monthly("patient")).await;
    setup.advance("9h");
    setup.is_told("Run: xcron task run t --period 2026-12").await;
    setup.types(&format!("task update t --to {}", setup.sink.url("/ok/")), 0, "");
    setup.types("task run t --period 2026-12 --wait", 0, "delivered");
    setup.types("check --strict", 0, "no problems");
    setup.is_told("t recovered").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_overview_the_badge_and_check_show_the_same_overdue_run() {
    let setup = Setup::watching("/fail/", json!({})).await;
    setup.advance("2h");
    setup.types("check", 1, "WARNING: overdue: t;");
    setup.types("check --strict --details", 1, "xcron task retry t");
    assert!(setup.get("/").await.contains("t is overdue"));
    assert!(setup.get("/schedules").await.contains("Overdue"));
    eventually("the metric", async || {
        setup
            .get("/metrics")
            .await
            .contains("xcron_work_overdue 1")
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_pause_is_reported_and_then_reminded_daily() {
    let setup = Setup::watching("/ok/", monthly("none")).await;
    setup.types("task pause t", 0, "");
    setup.advance("50h");
    assert_eq!(setup.health().await["findings"][0]["command"], "xcron task resume t");
    assert_eq!(setup.reported().await, [1, 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_with_an_end_counts_from_that_end() {
    let setup = Setup::watching("/fail/", timer()).await;
    setup.types("task pause t --until 2027-01-01T04:00:00Z", 0, "");
    assert_eq!(
        [
            setup.overdue_after("3h").await,
            setup.overdue_after("74m").await,
            setup.overdue_after("1m").await
        ],
        [0, 0, 1]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_that_was_reported_as_failed_gets_only_the_reminder() {
    let setup = Setup::watching("/fail/", monthly("none")).await;
    setup.advance("26h");
    assert_eq!(setup.reported().await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_period_below_the_rules_threshold_is_reported_as_overdue() {
    let setup = Setup::watching("/fail/", monthly("none")).await;
    setup.alert(json!({"failed": {"after": 3}})).await;
    setup.advance("2h");
    setup.is_told("t is overdue").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn before_the_next_due_time_a_running_job_is_overdue_only_under_an_explicit_limit() {
    let setup = Setup::watching("/accept/", json!({"callback": {"completion": {"timeout": "5h"}}})).await;
    assert_eq!(setup.overdue_after("3h").await, 0);
    setup.types("task update t --overdue-after 1h", 0, "");
    assert_eq!(setup.health().await["findings"][0]["cause"], "running");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_can_turn_overdue_alerts_off() {
    let setup = Setup::watching("/fail/", json!({})).await;
    setup.types("alert set a --channel c --digest 1s --overdue=false", 0, "");
    assert_eq!(setup.overdue_after("2h").await, 1);
    assert_eq!(setup.reported().await, [0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forgotten_freeze_is_reported() {
    let setup = Setup::watching("/ok/", timer()).await;
    setup.call(Method::POST, "/v1/cluster/freeze", Value::Null).await;
    setup.advance("2h");
    setup.sink.wait_for_count(1).await;
    assert!(chat(&setup.sink)[0].to_string().contains("xcron cluster unfreeze"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_expired_failure_is_counted_until_somebody_resolves_it() {
    let mut timer = timer();
    timer["retention"] = json!("1d");
    let setup = Setup::watching("/fail/", timer).await;
    setup.advance("20d");
    assert!(setup.get("/v1/tasks/t").await.contains("task_not_found"));
    setup.types("check --strict", 1, "open_failures=1");
    setup.types("task resolve --expired --note swept", 0, "1");
    setup.types("check --strict", 0, "no problems");
    assert!(setup.get("/v1/audit").await.contains("swept"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_beside_an_open_failure_is_not_called_a_recovery() {
    let setup = Setup::with_failed_day().await;
    setup.is_told("clearing still has open failures").await;
    assert!(!setup.get("/v1/alerts/a/messages").await.contains(" recovered"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_sees_only_its_own_work() {
    let setup = Setup::watching("/fail/", json!({})).await;
    setup.task("own?namespace=shop", daily(), "/ok/").await;
    setup.advance("2h");
    let token = setup.types("token create shop --scope read --namespace shop", 0, "");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, token).expect("writable");
    let check = format!("check --strict --token-file {}", file.path().display());
    setup.types(&check, 0, "no problems; no alert rule in namespace: shop | overdue=0");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_limit_is_refused_with_its_name_and_an_example() {
    let setup = Setup::watching("/ok/", json!({})).await;
    for bad in [json!("0s"), json!("-5m"), json!("soon"), json!(15)] {
        let problem = setup
            .call(Method::PATCH, "/v1/tasks/t", json!({"overdue_after": bad}))
            .await;
        assert!(
            problem.contains("`overdue_after`") && problem.contains("such as"),
            "{problem}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_does_not_report_the_same_runs_again() {
    let (sink, mut cluster) = (Sink::start().await, Cluster::start(3).await);
    let mut client = cluster.client(0);
    let mut put = async |path: &str, body| call(&mut client, Method::PUT, &format!("/v1/{path}"), body).await;
    put("channels/c", json!({"kind": "webhook", "url": sink.url("/ok/chat")})).await;
    put("alerts/a", json!({"channels": ["c"], "digest": "1s"})).await;
    let task = json!({"schedule": {"after": "1s"}, "callback": {"url": sink.url("/fail/")}, "retry": "patient", "overdue_after": "1s"});
    for number in 0..20 {
        put(&format!("tasks/t{number}"), task.clone()).await;
    }
    let reaches = async |count| {
        eventually("the alerts", async || {
            Some(total(&sink, "overdue")).filter(|total| *total >= count)
        })
        .await
    };
    reaches(20).await;
    cluster.stop(2).await;
    put("tasks/last", task).await;
    assert_eq!(reaches(21).await, 21);
    ends(&format!("check --strict --api {}", cluster.apis()[1]), 1, "overdue: t");
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_that_cannot_be_read_are_unknown() {
    let mut cluster = Cluster::start(3).await;
    cluster.kill(1);
    cluster.kill(2);
    eventually("the report admits the gap", async || {
        let report = call(&mut cluster.client(0), Method::GET, "/v1/health", json!({})).await;
        (report["status"] == "critical" && report.to_string().contains("Could not read all unfinished work"))
            .then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_whose_due_time_was_skipped_is_overdue() {
    let setup = Setup::watching("/ok/", monthly("none")).await;
    setup.types("task skip-next t", 0, "");
    assert_eq!(setup.overdue_after("80m").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_suggested_retry_sends_the_overdue_run_and_not_an_older_failure() {
    let setup = Setup::watching("/fail/", json!({"retry": "none"})).await;
    setup.advance("2h");
    setup.types("task update t --retry patient", 0, "");
    setup.advance("1d");
    let health = setup.health().await;
    let command = health["findings"][0]["command"].as_str().expect("a command");
    setup.types(command.trim_start_matches("xcron "), 0, "2027-01-02");
}
