//! Incidents, and the findings that close blind spots. `tests/drill/mishaps.py` plays whole mishaps against a chat.

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::json::merge::merge;

use crate::failures::{Setup, daily};
use crate::harness::eventually;

/// A node whose rule `a` sends incidents to a webhook.
async fn with_incidents() -> Setup {
    let setup = Setup::new().await;
    setup.alert(json!({"incidents": true})).await;
    setup
}

/// Creates a daily task whose receiver has this path, changed by the merge patch.
async fn add(setup: &Setup, id: &str, path: &str, patch: Value) {
    let task = json!({"schedule": daily(), "callback": {"url": setup.sink.url(path)}, "retry": "persistent"});
    let task = serde_json::from_str(&merge(&task.to_string(), &patch.to_string())).expect("JSON");
    setup.put(&format!("tasks/{id}"), task).await;
}

/// Lets minutes pass until the channel has a message with this text, and returns that message.
async fn hears(setup: &Setup, text: &str) -> String {
    eventually(text, async || {
        setup.advance("1m");
        let arrivals = setup
            .sink
            .arrivals()
            .into_iter()
            .filter(|arrival| arrival.path == "/ok/chat");
        let bodies = arrivals.map(|arrival| serde_json::from_slice::<Value>(&arrival.body).expect("JSON"));
        let mut texts = bodies.map(|body| body["text"].as_str().expect("a text").to_owned());
        texts.find(|message| message.contains(text))
    })
    .await
}

async fn findings_of_kind(setup: &Setup, kind: &str) -> Vec<Value> {
    let report: Value = serde_json::from_str(&setup.get("/v1/health").await).expect("JSON");
    let findings = report["findings"].as_array().expect("a list").iter();
    findings.filter(|finding| finding["kind"] == kind).cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_names_the_task_and_its_command_leads_to_the_all_clear() {
    let setup = with_incidents().await;
    add(
        &setup,
        "t",
        "/fail/",
        json!({"name": "Daily clearing", "period": {"unit": "day"}}),
    )
    .await;
    setup.advance("75m");

    let message = hears(&setup, "xcron: Daily clearing (t) is overdue").await;
    let command = message.lines().find_map(|line| line.strip_prefix("Optional: xcron "));
    setup.types(&format!("task update t --to {}", setup.sink.url("/ok/")), 0, "");
    setup.types(command.expect("a command"), 0, "");
    hears(&setup, "xcron: all clear").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_alerts_page_labels_a_message_about_an_incident() {
    let setup = with_incidents().await;
    add(&setup, "t", "/fail/", json!({"period": {"unit": "day"}})).await;
    setup.advance("75m");
    hears(&setup, "is overdue").await;

    let page = setup.get("/alerts").await;
    assert!(page.contains("Open incident<"), "{page}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_parent_is_reported() {
    let setup = with_incidents().await;
    add(&setup, "days", "/ok/", json!({"period": {"unit": "day"}})).await;
    add(
        &setup,
        "sums",
        "/ok/",
        json!({"period": {"unit": "day"}, "needs": {"tasks": ["days"]}}),
    )
    .await;
    assert_eq!(findings_of_kind(&setup, "task").await.len(), 0);

    setup.call(Method::DELETE, "/v1/tasks/days", Value::Null).await;
    setup.types("check", 0, "ATTENTION: ");
    hears(&setup, "Task sums needs days").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_edit_to_a_coarser_schedule_is_a_finding() {
    let setup = Setup::new().await;
    add(&setup, "t", "/ok/", json!({"period": {"unit": "day"}})).await;
    add(
        &setup,
        "weekly",
        "/ok/",
        json!({"period": {"unit": "day"}, "schedule": {"cron": "0 1 * * 1"}}),
    )
    .await;
    setup.advance("12d");
    setup.types("task update weekly --name renamed", 0, "");

    for (cron, count) in [("0 2 * * 1-5", 0), ("0 1 1 * *", 1), ("0 1 * * *", 0)] {
        setup
            .call(
                Method::PATCH,
                "/v1/tasks/t",
                json!({"schedule": {"cron": cron, "timezone": "UTC"}}),
            )
            .await;
        assert_eq!(findings_of_kind(&setup, "task").await.len(), count, "{cron}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_success_for_catches_a_schedule_that_became_coarser_than_its_period() {
    let setup = Setup::new().await;
    setup.alert(json!({"no_success_for": "26h"})).await;
    add(&setup, "t", "/ok/", json!({"period": {"unit": "day"}})).await;
    setup.advance("2d");

    let monthly = json!({"schedule": {"cron": "0 1 1 * *", "timezone": "UTC"}});
    setup.call(Method::PATCH, "/v1/tasks/t", monthly).await;
    setup.advance("4h");
    setup.is_told("has had no success").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_job_is_overdue_at_its_tasks_next_due_time() {
    let setup = Setup::new().await;
    let job = json!({"overlap": "skip", "callback": {"completion": {"timeout": "7d"}}});
    add(&setup, "t", "/accept/", job).await;

    setup.types("clock advance --by 24h --wait 100ms", 0, "");
    assert_eq!(findings_of_kind(&setup, "overdue").await.len(), 0);
    setup.types("clock advance --by 61m --wait 100ms", 0, "");
    setup.types("check --strict --details", 1, "raise `overdue_after`");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_report_notes_what_no_rule_covers() {
    let setup = Setup::new().await;
    setup.alert(Value::Null).await;
    setup
        .put("alerts/a", json!({"channels": ["c"], "match": {"tasks": ["other"]}}))
        .await;
    add(&setup, "t", "/fail/", json!({})).await;
    setup.advance("2h");

    let notes = findings_of_kind(&setup, "no_alert_rule").await;
    let causes: Vec<_> = notes.iter().map(|note| note["cause"].clone()).collect();
    assert_eq!(causes, ["overdue", "cluster"]);

    setup.types("alert set cluster --cluster --incidents --channel c", 0, "");
    assert_eq!(findings_of_kind(&setup, "no_alert_rule").await.len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_hears_of_overdue_work_in_a_namespace_without_a_rule() {
    let setup = with_incidents().await;
    let create = "task create --namespace billing --id t --after 1m --retry persistent --to";
    setup.types(&format!("{create} {}", setup.sink.url("/fail/")), 0, "");
    setup.advance("16m");
    let message = hears(&setup, "in namespace billing (http_5").await;
    assert!(message.contains("xcron task retry t --namespace=billing"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_operator_can_exclude_a_namespace() {
    let setup = with_incidents().await;
    setup.types("alert set quiet --namespace trials --ignore", 0, "");
    for namespace in ["trials", "billing"] {
        let create = format!("task create --namespace {namespace} --after 1m --retry none --to");
        setup.types(&format!("{create} {}", setup.sink.url("/fail/")), 0, "");
    }

    let message = hears(&setup, "in namespace billing").await;
    assert!(!message.contains("trials"), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_success_beside_a_stuck_run_is_reported() {
    let setup = with_incidents().await;
    for (schedule, path) in [("--after 1m", "/fail/"), ("--every 2m", "/ok/")] {
        setup.types(
            &format!("task create {schedule} --retry none --to {}", setup.sink.url(path)),
            0,
            "",
        );
    }
    hears(&setup, "runs succeed again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_that_are_too_old_to_retry_get_a_command_that_closes_them() {
    let setup = Setup::new().await;
    setup.types(
        &format!(
            "task create --id t --every 1m --retry none --to {}",
            setup.sink.url("/fail/")
        ),
        0,
        "",
    );
    setup.advance("40m");

    let finding = &findings_of_kind(&setup, "open_failures").await[0];
    let (_, command) = finding["message"]
        .as_str()
        .expect("a text")
        .split_once(": xcron ")
        .expect("a command");
    setup.types(&command.replace("'too old to retry'", "old"), 0, "");
    assert_eq!(findings_of_kind(&setup, "open_failures").await[0]["count"], 32);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rule_for_the_cluster_says_what_a_webhook_lacks() {
    let setup = with_incidents().await;
    setup.types("alert set cluster --cluster --channel c", 2, "(--incidents)");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_teams_rule_does_not_cover_the_cluster() {
    let setup = with_incidents().await;
    let token = setup.types("token create team --scope operate --namespace default -o json", 0, "");
    let token: Value = serde_json::from_str(&token).expect("JSON");
    let team = xcron_client::Client::builder().endpoint(setup.node.url());
    let team = team
        .token(token["token"].as_str().expect("a token"))
        .build()
        .expect("valid");
    let put = |when: Value| {
        let request = team.request::<Value>(Method::PUT, "/v1/alerts/a");
        request.json(json!({"channels": ["c"], "when": when}).to_string())
    };

    let error = put(json!({"cluster": true})).await.expect_err("refused").to_string();
    assert!(error.contains("needs a token for all namespaces"), "{error}");

    put(json!({"incidents": true})).await.expect("valid");
    assert_eq!(findings_of_kind(&setup, "no_alert_rule").await[0]["cause"], "cluster");

    // The operator writes the rule again, as an edit or an import does.
    setup.types("alert set a --incidents --channel c --digest 2m", 0, "");
    assert_eq!(findings_of_kind(&setup, "no_alert_rule").await[0]["cause"], "cluster");
    setup.types("export --all", 0, r#""cluster":false"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_team_reads_only_the_notices_that_were_written_for_it() {
    let setup = with_incidents().await;
    add(&setup, "first", "/fail/", json!({"retry": "none"})).await;
    setup.advance("1h");
    hears(&setup, "first failed").await;

    let token = setup.types("token create team --scope operate --namespace default -o json", 0, "");
    let token: Value = serde_json::from_str(&token).expect("JSON");
    let team = xcron_client::Client::builder().endpoint(setup.node.url());
    let team = team
        .token(token["token"].as_str().expect("a token"))
        .build()
        .expect("valid");
    let rule = json!({"channels": ["c"], "when": {"incidents": true}});
    let put = team.request::<Value>(Method::PUT, "/v1/alerts/a");
    put.json(rule.to_string()).await.expect("valid");

    let second = json!({"name": "Sales in namespace x", "retry": "none", "schedule": {"cron": "*/5 * * * *"}});
    add(&setup, "second", "/fail/", second).await;
    hears(&setup, "Sales in namespace x").await;

    let list = team
        .request::<Value>(Method::GET, "/v1/alerts/a/messages")
        .await
        .expect("a list");
    let messages = list["messages"].as_array().expect("a list").iter();
    let texts: Vec<_> = messages
        .map(|kept| kept["message"]["text"].as_str().expect("a text"))
        .collect();
    assert!(
        texts.iter().any(|text| text.contains("Sales in namespace x")),
        "{texts:?}"
    );
    assert!(texts[texts.len() - 1].starts_with("xcron: incidents"), "{texts:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_writes_to_recurring_tasks_are_audited_by_default() {
    let setup = Setup::new().await;
    add(&setup, "daily", "/ok/", json!({})).await;
    add(
        &setup,
        "once",
        "/ok/",
        json!({"schedule": {"cron": null, "timezone": null, "after": "1h"}}),
    )
    .await;
    for id in ["daily", "once"] {
        setup.types(&format!("task pause {id}"), 0, "");
        setup
            .call(Method::DELETE, &format!("/v1/tasks/{id}"), Value::Null)
            .await;
    }

    let log: Value = serde_json::from_str(&setup.get("/v1/audit").await).expect("JSON");
    let entries = log["entries"].as_array().expect("a list").iter();
    let writes: Vec<_> = entries.map(|entry| json!([entry["method"], entry["task"]])).collect();
    assert_eq!(
        json!(writes),
        json!([["DELETE", "daily"], ["POST", "daily"], ["PUT", "daily"]])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_and_bulk_actions_audit_only_their_recurring_tasks_by_default() {
    let setup = Setup::new().await;
    let callback = json!({"url": setup.sink.url("/ok/")});
    let creates = json!([
        {"id": "daily", "schedule": daily(), "callback": callback, "labels": {"team": "a"}},
        {"id": "once", "schedule": {"after": "1h"}, "callback": callback, "labels": {"team": "a"}},
    ]);
    setup.call(Method::POST, "/v1/tasks:batch", creates).await;
    setup.types("task pause --label team=a --yes", 0, "2 tasks done");
    let deletes = json!([{"delete": "once"}, {"delete": "daily"}]);
    setup.call(Method::POST, "/v1/tasks:batch", deletes).await;

    let log: Value = serde_json::from_str(&setup.get("/v1/audit").await).expect("JSON");
    let entries = log["entries"].as_array().expect("a list").iter();
    let writes: Vec<_> = entries.map(|entry| json!([entry["action"], entry["task"]])).collect();
    assert_eq!(
        json!(writes),
        json!([["delete", "daily"], ["pause", "daily"], ["create", "daily"]])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_for_the_next_restart_ignores_a_calendar_that_runs_out() {
    let setup = Setup::new().await;
    setup.types("calendar set bank --valid-until 2027-01-20", 0, "");
    setup.types("check", 1, "bank");
    setup.types("cluster wait", 0, "has caught up");
}
