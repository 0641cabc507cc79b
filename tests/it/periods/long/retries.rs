//! Tests an operator's remedies for late work: retry or resolve between attempts, resume, and redrive.

use hyper::Method;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::harness::eventually;
use crate::periods::says;

/// Starts a node with a task `t` whose first attempt has failed. The task now points at a working receiver, but its
/// next attempt is hours away.
async fn between_attempts(has_period: bool) -> Setup {
    let setup = Setup::new().await;
    let mut patch =
        json!({"retry": {"initial_delay": "9h", "max_delay": "9h"}, "callback": {"url": setup.sink.url("/fail/")}});
    if !has_period {
        patch["period"] = Value::Null;
    }
    setup.define("t", "", patch).await;
    setup.advance("2h");
    setup.types(&format!("task update t --to {}", setup.sink.url("/ok/")), 0, "");
    setup
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_brings_the_next_attempt_forward_under_the_same_id() {
    for (has_period, command) in [
        (false, "retry t"),
        (true, "retry t"),
        (true, "retry t 2026-12-31"),
        (true, "run t --period 2026-12-31"),
    ] {
        let setup = between_attempts(has_period).await;
        setup.types(&format!("task {command} --wait"), 0, "delivered");
        setup.advance("20h");
        let sent = setup.sink.of("t");
        assert!(sent.len() == 2 && sent[0].fire == sent[1].fire, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dashboard_offers_a_retry_between_attempts() {
    let setup = between_attempts(true).await;
    says(&setup.get("/tasks/t").await, r#"value="retry""#);
    says(
        &setup
            .get(&format!("/tasks/t/runs/{}", setup.sink.of("t")[0].fire))
            .await,
        r#"id="retry""#,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retry_that_a_pause_holds_is_refused() {
    let setup = between_attempts(true).await;
    setup.types("task pause t", 0, "");
    setup.types("task retry t", 4, "resume it first");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resolve_between_attempts_ends_the_run_and_is_audited() {
    for (has_period, flags) in [(false, ""), (true, ""), (true, " --period 2026-12-31")] {
        let setup = between_attempts(has_period).await;
        setup.types(&format!("task resolve t --note by-hand{flags}"), 0, "");
        setup.advance("20h");
        assert_eq!(setup.sink.of("t").len(), 1);
        says(&setup.get("/v1/fires?open=true").await, r#""fires":[]"#);
        says(&setup.get("/v1/audit").await, "by-hand");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_due_attempt_that_a_paused_flow_holds_can_be_resolved() {
    for has_period in [false, true] {
        let setup = between_attempts(has_period).await;
        setup.types(&format!("flow pause {}", setup.sink.url("")), 0, "");
        setup.advance("15h");
        setup.types("task resolve t --note by-hand", 0, "");
        setup.types(&format!("flow resume {}", setup.sink.url("")), 0, "");
        setup.advance("1h");
        assert_eq!(setup.sink.of("t").len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attempt_in_flight_cannot_be_resolved() {
    let setup = between_attempts(true).await;
    setup.types(&format!("task update t --to {}", setup.sink.url("/hang/")), 0, "");
    setup.types("task retry t", 0, "");
    eventually("the second attempt", async || {
        (setup.sink.of("t").len() == 2).then_some(())
    })
    .await;
    setup.types("task resolve t --period 2026-12-31 --note by-hand", 4, "is running");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resume_starts_the_passed_periods_up_to_catch_up() {
    for until in ["", " --until 2027-01-03T12:00:00Z"] {
        let setup = Setup::new().await;
        setup.define("t", "/ok/", json!({"period": {"catch_up": 2}})).await;
        setup.types(&format!("task pause t{until}"), 0, "");
        setup.advance("61h");
        setup.types("task resume t", 0, "");
        setup.advance("0s");
        assert_eq!(setup.states("t").await, ["succeeded", "succeeded", "missed"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_change_starts_a_period_whose_new_due_time_has_passed() {
    let setup = Setup::new().await;
    setup.define("t", "/ok/", json!({})).await;
    setup.advance("45m");
    setup
        .define("t", "/ok/", json!({"schedule": {"cron": "30 0 * * *"}}))
        .await;
    setup.advance("0s");
    assert_eq!(setup.days("t"), ["2026-12-31"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resume_leaves_a_postponed_period_alone() {
    let setup = Setup::new().await;
    setup.define("t", "/ok/", json!({})).await;
    for line in [
        "task touch t --after 9h",
        "task pause t",
        "clock advance --by 3h",
        "task resume t",
        "clock advance --by 1h",
    ] {
        setup.types(line, 0, "");
    }
    assert!(setup.days("t").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_in_doubt_is_repeated_only_on_request() {
    let setup = Setup::new().await;
    setup
        .define(
            "t",
            "/accept/",
            json!({"callback": {"completion": {"timeout": "10h", "heartbeat": "1m"}}}),
        )
        .await;
    setup.types("clock advance --by 3h --wait 0s", 0, "");
    setup.types("task run t", 4, "in doubt");
    setup.types("task backfill t --from 2026-12-01 --to 2027-02-01", 0, "0 runs");
    for (query, count) in [("", 0), ("?in_doubt=true", 1)] {
        let path = format!("/v1/fires:redrive{query}");
        let selection = json!({"since": "2026-01-01T00:00:00Z"});
        let response = setup.call(Method::POST, &path, selection).await;
        assert!(response.contains(&format!(r#""redriven":{count}"#)), "{response}");
    }
    assert_eq!(setup.sink.wait_for("t", 2).await[1].query, "2026-12-31");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_covers_every_missed_period_in_pages() {
    let setup = Setup::new().await;
    setup
        .define("t", "/ok/", json!({"period": {"first": "2026-09-01", "catch_up": 1}}))
        .await;
    setup.advance("2h");
    let request = json!({"since": "2026-01-01T00:00:00Z", "limit": 40, "dry_run": true});
    assert_eq!(
        setup
            .call(Method::POST, "/v1/fires:redrive", request)
            .await
            .matches("fire_id")
            .count(),
        40
    );
    setup.types("task retry --since 2026-01-01T00:00:00Z", 0, "");
    setup.advance("0s");
    assert_eq!(setup.days("t").len(), 122);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_backfill_ends_while_the_test_clock_stands_still() {
    let setup = Setup::new().await;
    setup.task("t", crate::failures::daily(), "/ok/").await;
    setup.types("task backfill t --from 2026-12-01 --to 2027-01-01", 0, "31 runs");
    eventually("the backfill", async || (setup.days("t").len() == 31).then_some(())).await;
}
