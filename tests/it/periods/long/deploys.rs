//! Tests that changing a task's definition, its calendar or its cluster never destroys or contradicts the task's ledger
//! (its record of which periods are done).

use hyper::Method;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::harness::node::Place;
use crate::periods::says;

impl Setup {
    /// Starts a node with a daily task `t` whose period 31 December has failed, and whose period 1 January has
    /// succeeded. The test clock stands at 02:00 on 2 January.
    async fn with_failed_period() -> Self {
        let setup = Self::new().await;
        for (path, time) in [("/fail/", "2h"), ("/ok/", "1d")] {
            setup.define("t", path, json!({})).await;
            setup.advance(time);
        }
        setup
    }

    async fn remove_period(&self) -> String {
        let patch = json!({"period": null, "callback": {"url": self.sink.url("/ok/?plain")}});
        self.call(Method::PATCH, "/v1/tasks/t", patch).await
    }

    async fn effect(&self, method: Method, body: Value) -> Value {
        let response = self.call(method, "/v1/tasks/t?dry_run=true", body).await;
        serde_json::from_str::<Value>(&response).expect("JSON")["periods"].take()
    }

    async fn after(time: &str) -> Self {
        let setup = Self::new().await;
        setup.advance(time);
        setup
    }

    #[track_caller]
    fn imports(&self, old: &Self, code: i32, part: &str) {
        let place = Place::new();
        std::fs::write(place.path("export"), old.types("export", 0, "")).expect("writable");
        self.types(&format!("import {}", place.path("export").display()), code, part);
    }

    /// Starts a node with a task `t` that has processed the business days up to Tuesday, 5 January. Monday, 4 January,
    /// is a holiday in its calendar.
    async fn with_business_days() -> Self {
        let setup = Self::new().await;
        setup
            .put(
                "calendars/c",
                json!({"valid_until": "2199-12-31", "holidays": ["2027-01-04"]}),
            )
            .await;
        setup
            .define(
                "t",
                "/ok/",
                json!({"schedule": {"calendar": {"name": "c"}}, "period": {"unit": "business_day"}}),
            )
            .await;
        setup.advance("122h");
        setup
    }
}

fn first(label: &str) -> Value {
    json!({"period": {"first": label}})
}

fn ending() -> Value {
    json!({"schedule": {"end_at": "2027-01-03"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn days_that_ran_during_a_rollback_are_in_doubt_and_none_is_resent() {
    let setup = Setup::with_failed_period().await;
    says(&setup.remove_period().await, "closes them: 2026-12-31");
    setup.advance("2d");
    says(
        &setup.define("t", "/ok/", first("2026-12-31")).await,
        "name them: 2027-01-02, 2027-01-03.",
    );
    setup.advance("1d");
    assert_eq!(
        setup.days("t"),
        ["2026-12-31", "2027-01-01", "plain", "plain", "2027-01-04"]
    );
    assert_eq!(
        setup.states("t").await,
        ["succeeded", "failed", "failed", "succeeded", "failed"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_ledger_expires_only_once_its_periods_are_closed() {
    let setup = Setup::with_failed_period().await;
    setup.types("task delete t", 0, "");
    setup.advance("200d");
    setup.types("task resolve t --period 2026-12-31 --note by-hand", 0, "resolved");
    assert_eq!(setup.states("t").await, ["succeeded", "resolved"]);
    setup.advance("91d");
    setup.types("task ledgers", 0, "no retired ledgers");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ledger_outlives_the_expiry_of_a_task_without_period() {
    let setup = Setup::with_failed_period().await;
    setup.remove_period().await;
    setup.types("task update t --after 1h", 0, "");
    setup.advance("200d");
    says(&setup.get("/v1/tasks/t").await, "task_not_found");
    assert_eq!(setup.states("t").await, ["succeeded", "failed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delete_leaves_behind_the_periods_that_a_pause_has_held() {
    let setup = Setup::with_failed_period().await;
    setup.types("task pause t", 0, "");
    setup.advance("1d");
    assert_eq!(
        setup.effect(Method::DELETE, Value::Null).await["left_behind"],
        json!(["2026-12-31", "2027-01-02"])
    );
    setup.types("task show t", 0, "paused");
    setup.types("task delete t", 0, "");
    assert_eq!(setup.states("t").await, ["waiting", "succeeded", "failed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_audited_purge_frees_an_id_for_another_unit() {
    let (setup, weekly) = (Setup::with_failed_period().await, json!({"period": {"unit": "week"}}));
    setup.types("task purge-ledger t --note early", 4, "in use");
    setup.types("task delete t", 0, "");
    says(&setup.define("t", "/ok/", weekly.clone()).await, "purge-ledger");
    setup.types("task purge-ledger t --note now-weekly", 0, "purged");
    says(&setup.get("/v1/audit").await, "now-weekly");
    says(&setup.define("t", "/ok/", weekly).await, "revision");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unused_ledger_follows_a_corrected_first() {
    for correction in [first("2026-12-31"), json!({})] {
        let setup = Setup::new().await;
        setup.define("t", "/ok/", first("2027-12-31")).await;
        setup.define("t", "/ok/", correction).await;
        setup.advance("2h");
        assert_eq!(setup.days("t"), ["2026-12-31"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_that_the_ledger_contradicts_gets_a_remedy() {
    let setup = Setup::with_failed_period().await;
    says(&setup.define("t", "/ok/", first("2026-12-01")).await, "--again");
    says(
        &setup.define("t", "/ok/", first("2027-01-09")).await,
        "xcron task resolve t",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_later_first_skips_the_days_since_a_delete() {
    let setup = Setup::with_failed_period().await;
    setup.types("task delete t", 0, "");
    setup.advance("3d");
    assert_eq!(
        setup
            .effect(Method::PUT, setup.definition("/ok/", &first("2027-01-04")))
            .await,
        json!({"next": "2027-01-04", "would_run": ["2027-01-04"], "skipped": ["2027-01-02", "2027-01-03"]})
    );
    says(
        &setup.define("t", "/ok/", first("2027-01-04")).await,
        "skips: 2027-01-02, 2027-01-03.",
    );
    setup.advance("1d");
    assert_eq!(setup.days("t")[2..], ["2027-01-04", "2027-01-05"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_fills_an_unused_ledger_and_can_be_repeated() {
    let (old, new) = (Setup::with_failed_period().await, Setup::after("27h").await);
    new.put("tasks/t", old.definition("/ok/", &json!({}))).await;
    new.imports(&old, 0, "1 imported");
    new.advance("1d");
    new.imports(&old, 0, "1 imported");
    assert_eq!(new.states("t").await, ["succeeded", "succeeded", "failed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_fills_the_ledger_of_a_task_with_another_definition() {
    let (old, new) = (Setup::with_failed_period().await, Setup::after("27h").await);
    new.define("t", "/ok/", json!({})).await;
    new.imports(&old, 1, "only its ledger was imported");
    assert_eq!(new.states("t").await, ["succeeded", "failed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_names_the_periods_in_conflict() {
    let (old, new) = (Setup::with_failed_period().await, Setup::after("27h").await);
    new.put("tasks/t", old.definition("/ok/", &json!({}))).await;
    new.advance("1d");
    new.imports(&old, 1, "disagree about 2026-12-31.");
}

#[tokio::test(flavor = "multi_thread")]
async fn retired_ledgers_move_to_a_new_cluster() {
    for is_deleted in [false, true] {
        let (old, new) = (Setup::with_failed_period().await, Setup::after("27h").await);
        old.remove_period().await;
        if is_deleted {
            old.types("task delete t", 0, "");
        }
        new.imports(&old, 0, "0 rejected");
        assert_eq!(new.states("t").await, ["succeeded", "failed"]);
        new.define("t", "/ok/", first("2026-12-31")).await;
        new.advance("1d");
        assert_eq!(new.days("t"), ["2027-01-02"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_past_date_that_loses_its_holiday_runs_only_by_name() {
    let setup = Setup::with_business_days().await;
    says(
        &setup.call(Method::PUT, "/v1/calendars/c", json!({})).await,
        "2027-01-04: this was a day off",
    );
    setup.advance("1d");
    assert_eq!(setup.states("t").await, ["succeeded"; 4]);
    setup.types("task run t --period 2027-01-04 --wait", 0, "delivered");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_workday_names_the_period_that_has_covered_it() {
    let (setup, note) = (
        Setup::with_business_days().await,
        "Period 2027-01-05 has already covered",
    );
    setup.alert(Value::Null).await;
    says(
        &setup
            .call(Method::PUT, "/v1/calendars/c", json!({"workdays": ["2027-01-02"]}))
            .await,
        note,
    );
    setup.is_told(note).await;
    setup.types("task periods t --state missed", 0, note);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_child_waits_for_the_day_that_end_at_cuts_off_and_no_later_one() {
    let setup = Setup::after("2h").await;
    setup.alert(Value::Null).await;
    says(
        &setup.define("t", "/ok/", ending()).await,
        "will run is 2027-01-01. To include 2027-01-02, set `end_at` to 2027-01-03T01:00:01",
    );
    setup
        .define(
            "month",
            "/ok/",
            json!({"schedule": {"cron": "0 1 1 * *"}, "period": {"unit": "month"}, "needs": {"tasks": ["t"]}}),
        )
        .await;
    setup.advance("32d");
    setup.is_told("Period 2027-01-02").await;
    assert_eq!(setup.states("month").await, ["waiting"]);
    setup.types("task run t --period 2027-01-02 --wait", 0, "delivered");
    setup.advance("0s");
    assert_eq!(setup.days("month"), ["2027-01"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_has_ended_is_imported_with_its_last_day() {
    let (old, new) = (Setup::new().await, Setup::after("9d").await);
    old.define("t", "/ok/", ending()).await;
    old.advance("8d");
    new.imports(&old, 0, "1 imported");
    new.types("task run t --period 2027-01-02 --wait", 0, "delivered");
    assert_eq!(new.states("t").await, ["succeeded"; 3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cron_line_that_runs_out_reports_its_last_day() {
    let setup = Setup::new().await;
    setup.alert(Value::Null).await;
    says(
        &setup
            .define(
                "t",
                "/ok/",
                json!({"schedule": {"cron": "0 0 1 1,2 1 ? 2027", "dialect": "quartz"}}),
            )
            .await,
        "will run is 2027-01-01",
    );
    setup.advance("9d");
    setup.is_told("Period 2027-01-02").await;
    assert_eq!(setup.states("t").await, ["missed", "succeeded", "succeeded"]);
}
