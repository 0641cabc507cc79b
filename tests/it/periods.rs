//! Tasks with `period` and `needs`, on the test clock, which starts on Friday, 1 January 2027. `judge/periods.rs` tries all actions at random.

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::json::merge::merge;

use crate::failures::{Setup, daily};
use crate::harness::node::Place;

mod hours;

mod long {
    mod deploys;
    mod nodes;
    mod retries;
}

impl Setup {
    /// A daily task whose requests have their period in the query, with this merge patch.
    fn definition(&self, path: &str, patch: &Value) -> Value {
        let callback = json!({"url": self.sink.url(path) + "?{{period}}", "template": true});
        let task = json!({"schedule": daily(), "period": {"unit": "day"}, "callback": callback, "retry": "none"});
        serde_json::from_str(&merge(&task.to_string(), &patch.to_string())).expect("JSON")
    }

    async fn define(&self, id: &str, path: &str, patch: Value) -> String {
        self.call(
            Method::PUT,
            &format!("/v1/tasks/{id}?revive=true"),
            self.definition(path, &patch),
        )
        .await
    }

    /// Newest first.
    async fn states(&self, id: &str) -> Vec<Value> {
        let page: Value = serde_json::from_str(&self.get(&format!("/v1/tasks/{id}/periods")).await).expect("JSON");
        page["periods"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|period| period["state"].clone())
            .collect()
    }

    /// The file of 31 December has failed, and its clearing and statement wait.
    async fn with_late_file() -> Self {
        let setup = Self::new().await;
        setup.alert(Value::Null).await;
        setup.define("file", "/fail/", json!({})).await;
        setup
            .define("clearing", "/ok/", json!({"needs": {"tasks": ["file"]}}))
            .await;
        setup
            .define(
                "statement",
                "/ok/",
                json!({"period": {"unit": "month"}, "needs": {"tasks": ["clearing"]}}),
            )
            .await;
        setup.advance("90m");
        setup.define("file", "/ok/", json!({})).await;
        setup
    }

    #[track_caller]
    fn applies(&self, tasks: &[(&str, Value)], code: i32, part: &str) {
        let (place, mut list) = (Place::new(), Vec::new());
        for (id, patch) in tasks {
            let mut task = self.definition("/ok/", patch);
            task["id"] = json!(id);
            list.push(task);
        }
        std::fs::write(place.path("f.json"), json!({"tasks": list}).to_string()).expect("writable");
        self.types(
            &format!("apply -f {} --owner o --prune --yes", place.path("f.json").display()),
            code,
            part,
        );
    }
}

#[track_caller]
fn says(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_retry_of_the_parent_lets_the_pipeline_go_on() {
    let setup = Setup::with_late_file().await;
    setup.types("task periods clearing", 0, "for task file, period 2026-12-31");
    setup.types("task retry file 2026-12-31 --wait", 0, "delivered");
    setup.advance("0s");
    assert_eq!(
        [setup.days("clearing"), setup.days("statement")],
        [["2026-12-31"], ["2026-12"]]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_wait_alerts_with_the_parent_and_its_period() {
    let setup = Setup::with_late_file().await;
    assert!(!setup.get("/v1/alerts/a/messages").await.contains("still waiting"));
    setup.advance("1h");
    setup.is_told("still waiting for period 2026-12-31 of file").await;
    setup.types("check", 1, "clearing");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_parent_is_never_met_and_an_override_is_audited() {
    let setup = Setup::with_late_file().await;
    setup.types("task delete file", 0, "deleted");
    setup.advance("3d");
    assert!(setup.days("clearing").is_empty());
    setup.types(
        "task run clearing --period 2027-01-01 --ignore-needs --note by-fax --wait",
        0,
        "delivered",
    );
    assert_eq!(setup.days("clearing"), ["2027-01-01"]);
    says(&setup.get("/v1/audit").await, "by-fax");
}

#[tokio::test(flavor = "multi_thread")]
async fn periods_beyond_catch_up_are_missed_until_a_backfill() {
    let setup = Setup::new().await;
    setup.alert(Value::Null).await;
    setup
        .define("t", "/ok/", json!({"period": {"first": "2026-12-28", "catch_up": 2}}))
        .await;
    setup.advance("2h");
    setup.is_told("2 periods, from 2026-12-28 on").await;
    setup.types(
        "task backfill t --from 2026-12-29 --to 2027-02-01 --dry-run",
        0,
        "1 run would be queued for 2026-12-29",
    );
    assert_eq!(setup.states("t").await, ["succeeded", "succeeded", "missed", "missed"]);
    setup.types("task backfill t --from 2026-01-01 --to 2027-02-01", 0, "2 runs queued");
    setup.advance("1s");
    assert_eq!(
        setup.days("t"),
        ["2026-12-30", "2026-12-31", "2026-12-28", "2026-12-29"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_closed_period_runs_again_only_on_request_and_under_a_new_id() {
    let setup = Setup::new().await;
    setup.define("t", "/ok/", json!({})).await;
    setup.advance("2h");
    setup.types("task run t", 4, "no period is open");
    setup.types("task run t --period 2026-12-31", 4, "is closed");
    setup.types("task run t --period 2026-12-31", 4, "pass --again and a --note");
    setup.types(
        "task run t --period 2026-12-31 --again --note corrected --wait",
        0,
        "delivered",
    );
    let sent = setup.sink.of("t");
    assert!(sent.len() == 2 && sent[0].fire != sent[1].fire);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_monday_has_its_weekend_and_a_new_zone_leaves_no_gap() {
    let setup = Setup::new().await;
    setup.put("calendars/c", json!({})).await;
    for (zone, time) in [("UTC", "98h"), ("Asia/Shanghai", "1d")] {
        let callback = json!({"body": "{{period_start:%dT%H}} {{period_end:%dT%H}}"});
        setup.define("t", "/ok/", json!({"schedule": {"timezone": zone, "calendar": {"name": "c"}}, "period": {"unit": "business_day"}, "callback": callback})).await;
        setup.advance(time);
    }
    let spans: Vec<_> = setup
        .sink
        .of("t")
        .iter()
        .map(|sent| String::from_utf8_lossy(&sent.body).replace('"', ""))
        .collect();
    assert_eq!(spans, ["31T00 01T00", "01T00 02T00", "02T00 05T00", "05T08 06T00"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_that_a_holiday_moves_back_waits_for_the_end_of_its_month() {
    let setup = Setup::new().await;
    setup
        .put(
            "calendars/c",
            json!({"valid_until": "2199-12-31", "holidays": ["2027-02-01"]}),
        )
        .await;
    setup.define("t", "/ok/", json!({"schedule": {"cron": "0 1 1 * *", "calendar": {"name": "c", "on_holiday": "previous"}}, "period": {"unit": "month"}})).await;
    setup.advance("30d");
    assert_eq!(setup.states("t").await, ["waiting", "succeeded"]);
    setup.advance("1d");
    assert_eq!(setup.days("t"), ["2026-12", "2027-01"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_in_doubt_holds_other_periods_until_it_is_resolved() {
    let setup = Setup::new().await;
    setup.define("t", "/accept/", json!({"period": {"first": "2026-12-30"}, "callback": {"completion": {"timeout": "10h", "heartbeat": "1m"}}})).await;
    setup.types("clock advance --by 3h --wait 0s", 0, "");
    assert_eq!(setup.states("t").await, ["waiting", "failed"]);
    setup.types("task resolve t --period 2026-12-30 --note checked", 0, "resolved");
    assert_eq!(setup.sink.wait_for("t", 2).await[1].query, "2026-12-31");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_task_continues_the_ledger_of_a_deleted_one() {
    let setup = Setup::new().await;
    setup.define("t", "/ok/", json!({})).await;
    setup.advance("2h");
    setup.types("task delete t", 0, "deleted");
    setup.advance("2d");
    says(
        &setup
            .define("t", "/ok/", json!({"period": {"first": "2026-12-01"}}))
            .await,
        "the next to open is 2027-01-01",
    );
    setup.advance("1d");
    assert_eq!(
        setup.days("t"),
        ["2026-12-31", "2027-01-01", "2027-01-02", "2027-01-03"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn what_came_due_since_the_export_runs_only_if_it_is_named() {
    let (old, new) = (Setup::new().await, Setup::new().await);
    old.define("t", "/ok/", json!({})).await;
    old.advance("2h");
    new.advance("26h");
    old.import_into(&new);
    new.advance("1d");
    let selection = json!({"since": "2026-01-01T00:00:00Z"});
    let response = new.call(Method::POST, "/v1/fires:redrive", selection).await;
    assert!(response.contains(r#""redriven":0"#), "{response}");
    new.types("task run t", 4, "name one");
    assert_eq!(new.states("t").await, ["succeeded", "failed", "succeeded"]);
    old.advance("1d");
    new.types("task run t --period 2027-01-01 --wait", 0, &old.sink.of("t")[2].fire);
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_with_its_cause() {
    let setup = Setup::with_late_file().await;
    setup.task("plain", daily(), "/ok/").await;
    setup
        .put("tasks/foreign?namespace=other", setup.definition("/ok/", &json!({})))
        .await;
    setup.advance("1d");
    for (id, patch, cause) in [
        ("new", json!({"period": {"first": "2016-12-01"}}), "ten years"),
        ("new", json!({"period": {"first": "2027-02-30"}}), "a date such as"),
        ("new", json!({"period": {"first": "2072-01-01"}}), "at most a year"),
        ("new", json!({"period": {"offset": 1}}), "period.offset"),
        ("new", json!({"period": {"catchup": 1}}), "catch_up"),
        ("new", json!({"overlap": "allow"}), "`overlap`"),
        ("new", json!({"needs": {"tasks": ["plain"]}}), "bad_needs"),
        ("new", json!({"needs": {"tasks": ["foreign"]}}), "bad_needs"),
        (
            "new",
            json!({"needs": {"tasks": ["other/foreign"]}}),
            "this namespace only",
        ),
        (
            "file",
            json!({"needs": {"tasks": ["statement"]}}),
            "file needs statement, which needs clearing, which needs file",
        ),
        ("file", json!({"period": {"unit": "week"}}), "cannot be changed"),
        ("plain", json!({}), "`period.first` is required"),
    ] {
        says(&setup.define(id, "/ok/", patch).await, cause);
    }
    says(
        &setup
            .call(Method::POST, "/v1/tasks/file/run", json!({"period": "2026-12"}))
            .await,
        "a date such as",
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_apply_creates_parents_first_and_refuses_a_cycle() {
    let (setup, needs) = (Setup::new().await, |parent| json!({"needs": {"tasks": [parent]}}));
    setup.applies(&[("a", needs("b")), ("b", needs("a"))], 2, "cycle");
    let tasks = [("a", needs("b")), ("b", needs("c")), ("c", json!({}))];
    setup.applies(&tasks, 0, "3 created");
    setup.applies(&tasks, 0, "no changes");
    setup.applies(&tasks[..2], 0, "task b names the deleted task c");
    setup.types("export --as yaml", 0, "needs:");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_may_repeat_or_drop_a_date_recommends_period() {
    let setup = Setup::new().await;
    setup.put("calendars/c", json!({})).await;
    let plain = json!({"period": null, "schedule": {"calendar": {"name": "c"}}, "callback": {"url": setup.sink.url("/ok/?{{due-1bd:%F}}")}});
    setup.applies(&[("t", plain)], 0, "1 created");
    setup.advance("2h");
    for line in [
        "task update t --on-holiday previous",
        "task touch t --after 1h",
        "calendar set c --holiday 2027-01-01 --valid-until 2199-12-31",
    ] {
        setup.types(line, 0, "With `period`");
    }
    setup.applies(&[], 0, "With `period`");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_410_fails_one_period_and_the_task_goes_on() {
    let setup = Setup::new().await;
    setup.define("t", "/gone/", json!({})).await;
    setup.advance("2d");
    assert_eq!(setup.states("t").await, ["failed", "failed"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_month_whose_due_time_has_passed_during_a_delete_is_listed() {
    let (setup, monthly) = (
        Setup::new().await,
        json!({"schedule": {"cron": "0 1 1 * *"}, "period": {"unit": "month"}}),
    );
    setup.define("t", "/ok/", monthly.clone()).await;
    setup.types("task delete t", 0, "deleted");
    setup.advance("2h");
    setup.define("t", "/ok/", monthly).await;
    assert_eq!(setup.states("t").await, ["waiting"]);
    setup.types("task run t --period 2026-12 --wait", 0, "delivered");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_holds_other_periods_also_if_an_edit_removes_completion() {
    let (setup, retry) = (
        Setup::new().await,
        json!({"initial_delay": "2h", "max_delay": "2h", "jitter": "0%"}),
    );
    for (path, completion, offset) in [
        ("/fail/", json!(null), -2),
        ("/accept/", json!({"timeout": "9h"}), -1),
        ("/ok/", json!(null), -1),
    ] {
        says(&setup.define("t", path, json!({"schedule": {"cron": "30 * * * *"}, "period": {"offset": offset}, "retry": retry, "callback": {"completion": completion}})).await, "revision");
        setup.types("clock advance --by 1h --wait 0s", 0, "");
    }
    assert_eq!(setup.days("t"), ["2026-12-30", "2026-12-31"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_finished_task_keeps_its_ledger_and_owes_nothing_more() {
    let setup = Setup::new().await;
    setup.define("t", "/ok/", json!({"schedule": {"max_runs": 1}})).await;
    setup.advance("60d");
    assert_eq!(setup.states("t").await, ["succeeded"]);
}
