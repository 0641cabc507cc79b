//! `xcron plan`, `xcron apply` and `xcron export --as yaml`, against a node on the test clock.

use std::fs;

use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use xcron_client::TestNode;
use xcron_client::types::namespaces::SetQuota;
use xcron_types::v1::TaskSpec;

use crate::harness::command::TeamTokens;
use crate::harness::command::{ends, xcron};
use crate::harness::eventually;
use crate::harness::node::Place;
use crate::harness::random;
use crate::test_clock::start;

mod fixed_delay;

const CLEARING: &str = "
calendars:
  - {name: cn, holidays: [2027-01-04], valid_until: 2199-12-31}
flows:
  - {name: bank, rate: 5/s}
channels:
  - {name: chat, kind: webhook, url: 'http://127.0.0.1:9/${KEY}'}
alerts:
  - {name: all, channels: [chat]}
tasks:
  - id: clearing
    flow: bank
    schedule: {cron: 0 1 * * MON, timezone: Asia/Shanghai, calendar: {name: cn, on_holiday: next}}
    callback:
      url: http://127.0.0.1:9/{{due-1bd:%F}}
      template: true
      headers: {authorization: 'Bearer ${KEY}'}
      body: {note: '$${kept}', price: 19.90}
";

struct Setup {
    node: TestNode,
    tokens: TeamTokens,
    place: Place,
}

impl Setup {
    fn new() -> Self {
        let node = start();
        Self {
            tokens: TeamTokens::new(node.url()),
            node,
            place: Place::new(),
        }
    }

    /// The exit code, and all that it has printed.
    fn with_key(&self, command: &str, text: &str, key: &str) -> (i32, String) {
        let file = self.place.path("xcron.yaml");
        fs::write(&file, text).expect("writable");
        let has_settings = ["calendars", "flows", "channels", "alerts"]
            .iter()
            .any(|list| text.contains(list));
        let token = if has_settings {
            &self.tokens.operate
        } else {
            &self.tokens.write
        };
        let (code, output, errors) = xcron(
            &format!("{command} -f {} --api {}", file.display(), self.node.url()),
            &[("KEY", key), ("XCRON_TOKEN", token)],
        );
        (code, output + &errors)
    }

    #[track_caller]
    fn ends(&self, command: &str, text: &str, code: i32, part: &str) -> String {
        let result = self.with_key(command, text, "first-secret");
        assert!(result.0 == code && result.1.contains(part), "{command}: {result:?}");
        result.1
    }

    #[track_caller]
    fn types(&self, line: &str, code: i32, part: &str) -> String {
        ends(&format!("{line} --api {}", self.node.url()), code, part)
    }
}

fn task(id: &str, schedule: &str) -> String {
    format!("\n  - {{id: {id}, schedule: {schedule}, callback: {{url: 'http://127.0.0.1:9/'}}}}")
}

#[test]
fn a_plan_shows_the_fields_and_runs_that_change_and_changes_nothing() {
    let setup = Setup::new();
    setup.ends("apply", CLEARING, 1, "pass --yes");
    setup.ends("apply --yes", CLEARING, 0, "5 created");
    let later = CLEARING.replace("0 1 *", "0 2 *");
    let plan = setup.ends(
        "plan --exit-code",
        &later,
        8,
        r#"schedule.cron: "0 1 * * MON" -> "0 2 * * MON""#,
    );
    assert!(
        plan.contains("runs that move: 4\n      2027-01-05 01:00:00 +08:00 (Asia/Shanghai) -> 2027-01-05 02:00:00"),
        "{plan}"
    );
    setup.ends("plan --exit-code", CLEARING, 0, "no changes; unchanged: 5");
}

#[test]
fn a_changed_secret_is_a_change_and_is_never_shown() {
    let setup = Setup::new();
    setup.ends("apply --yes", CLEARING, 0, "");
    let (_, plan) = setup.with_key("plan", CLEARING, "second-secret");
    assert!(
        plan.contains("~ channel chat") && plan.contains("callback.headers.authorization") && !plan.contains("-secret"),
        "{plan}"
    );
}

#[test]
fn nothing_is_applied_from_a_file_with_an_error() {
    let setup = Setup::new();
    let text = CLEARING.to_owned() + &task("bad", "\n      {cron: 61 * * * *}");
    setup.ends(
        "apply --yes",
        &text,
        2,
        "xcron.yaml, line 21: task bad: `schedule.cron`",
    );
    setup.types("calendar show cn", 3, "");
}

#[test]
fn a_pruned_task_comes_back_with_a_revert_and_those_of_others_stay() {
    let (setup, prune) = (Setup::new(), "apply --yes --prune --owner shop");
    let [a, b, c] = ["a", "b", "c"].map(|id| task(id, "{every: 1h}"));
    setup.ends("apply --yes --owner bank", &format!("tasks:{c}"), 0, "1 created");
    setup.ends("plan", &format!("tasks:{c}"), 0, "no changes");
    setup.ends(prune, &format!("tasks:{c}"), 2, r#"belongs to the owner "bank""#);
    setup.ends(prune, &format!("tasks:{a}{b}"), 0, "2 created");
    setup.ends(prune, &format!("tasks:{a}"), 0, "- task b");
    assert_eq!(setup.types("task list --owner shop -o id", 0, ""), "a\n");
    setup.ends(prune, &format!("tasks:{a}{b}"), 0, "1 created, 0 updated, 0 deleted");
    assert_eq!(setup.types("task list -o id", 0, "").lines().count(), 3);
}

#[test]
fn an_apply_leaves_a_pause_alone() {
    let setup = Setup::new();
    setup.ends("apply --yes", &format!("tasks:{}", task("a", "{every: 1h}")), 0, "");
    setup.types("task pause a --note audit", 0, "");
    setup.ends(
        "apply --yes",
        &format!("tasks:{}", task("a", "{every: 2h}")),
        0,
        "1 updated",
    );
    setup.types("task show a", 0, "audit");
}

#[test]
fn a_task_that_is_over_never_runs_again() {
    let setup = Setup::new();
    let text = format!(
        "tasks:{}{}",
        task("once", "{at: 2027-01-01T01:00:00Z}"),
        task("ends", "{every: 1h, end_at: 2027-01-01T02:00:00Z}")
    );
    setup.ends("apply --yes", &text, 0, "2 created");
    // First they are finished, and then they are gone.
    for by in ["3h", "400d"] {
        setup.types(&format!("clock advance --by {by}"), 0, "");
        setup.ends("plan --exit-code", &text, 0, "no changes");
    }
}

#[test]
fn a_past_time_does_not_leave_the_stored_task_to_run() {
    let setup = Setup::new();
    setup.ends("apply --yes", &format!("tasks:{}", task("a", "{every: 1h}")), 0, "");
    for past in [
        "{at: 2026-01-01T00:00:00Z}",
        "{every: 1h, end_at: 2026-01-01T00:00:00Z}",
    ] {
        setup.ends(
            "apply --yes",
            &format!("tasks:{}", task("a", past)),
            2,
            "the stored task runs at 2027-01-01T01:00",
        );
    }
}

#[test]
fn neither_a_renamed_field_nor_an_error_shows_a_variable() {
    let setup = Setup::new();
    let with = |callback: &str| {
        format!("tasks: [{{id: a, schedule: {{every: 1h}}, callback: {{url: 'http://127.0.0.1:9/', {callback}}}}}]")
    };
    setup.ends("apply --yes", &with("body: {old: '${KEY}'}"), 0, "");
    let renamed = setup.ends("plan", &with("body: {}"), 0, "callback.body.old");
    let refused = setup.ends(
        "plan",
        &with("body: {}").replace("every: 1h", "every: 1h, timezone: '${KEY}'"),
        2,
        "${KEY}",
    );
    assert!(!(renamed + &refused).contains("first-secret"));
}

#[test]
fn a_plan_says_that_it_cancels_an_open_run() {
    let setup = Setup::new();
    setup.ends("apply --yes", &format!("tasks:{}", task("a", "{every: 1h}")), 0, "");
    setup.types("clock advance --by 1h", 0, "no response");
    setup.ends(
        "plan",
        &format!("tasks:{}", task("a", "{every: 2h}")),
        0,
        "This edit cancels the open run due at",
    );
}

#[tokio::test]
async fn the_next_apply_finishes_one_that_has_broken_off() {
    let setup = Setup::new();
    let text = (0..50).fold("tasks:".to_owned(), |text, id| {
        text + &task(&format!("t{id}"), "{every: 1h}")
    });
    setup.types("namespace set default --pending 100 --creates-per-second 1", 0, "");
    // A quota takes effect with the next count of the namespace's tasks.
    let is_counted = async || {
        setup
            .node
            .client()
            .get_namespace("default")
            .await
            .ok()
            .map(|status| status.pending.is_some())
    };
    eventually("the quota is in force", async || is_counted().await?.then_some(())).await;
    let (code, printed) = setup.with_key("apply --yes", &text, "");
    assert!(code != 0 && printed.contains("run it again"), "{printed}");
    setup
        .node
        .client()
        .put_namespace("default", &SetQuota::default())
        .await
        .expect("removed");
    eventually("the quota is lifted", async || (!is_counted().await?).then_some(())).await;
    setup.ends("apply --yes", &text, 0, "applied");
    setup.ends("plan --exit-code", &text, 0, "unchanged: 50");
}

/// Each row has the spellings of one value.
fn spellings() -> Vec<(&'static str, Vec<Vec<Value>>)> {
    let rows = |rows: Value| serde_json::from_value(rows).expect("rows");
    vec![
        (
            "/schedule",
            rows(json!([
                [{"cron": "0 1 * * *"}, {"cron": "0 1 * * *", "timezone": "UTC", "dialect": "linux", "manual": false}],
                [{"every": "90m"}, {"every": "1h30m"}, {"every": "PT1H30M"}],
                [{"at": "2030-01-01 08:00", "timezone": "Asia/Shanghai"}, {"at": "2030-01-01T00:00:00Z", "timezone": "Asia/Shanghai"}],
                [{"at": 1_893_456_000}, {"at": "2030-01-01t08:00+0800"}],
                [{"cron": "0 0 9 ? * 2", "dialect": "quartz", "jitter": "60s", "max_runs": 5}, {"cron": "0 0 9 ? * 2", "dialect": "quartz", "jitter": "1m", "max_runs": 5}],
                [{"any": [{"cron": "@daily"}, {"every": "7h", "anchor": "2027-01-01"}], "timezone": "Asia/Tokyo", "start_at": "2027-02-01", "end_at": "2028-01-01",
                  "exclude": [{"cron": "* * 25 12 *"}, {"from": "2027-03-01", "to": "2027-03-02"}]}],
                [{"cron": "CRON_TZ=Asia/Tokyo 0 1 1 * *", "calendar": {"name": "cn"}}, {"cron": "CRON_TZ=Asia/Tokyo 0 1 1 * *", "calendar": {"name": "cn", "on_holiday": "skip"}}],
                [{"manual": true}],
            ])),
        ),
        ("/name", rows(json!([[null, ""], ["夜间 清算"]]))),
        ("/labels", rows(json!([[null, {}], [{"team": "a b", "tier": ""}]]))),
        (
            "/misfire",
            rows(json!([[null, {}], [{"grace": "1w"}, {"grace": "7d"}]])),
        ),
        ("/overlap", rows(json!([[null], ["skip"]]))),
        (
            "/retry",
            rows(
                json!([[null], ["none"], ["patient"], [{"max_attempts": 2}, {"max_attempts": 2, "factor": 3, "initial_delay": "5000ms"}]]),
            ),
        ),
        ("/delivery", rows(json!([[null, "at_least_once"]]))),
        ("/flow", rows(json!([[null], ["bank"]]))),
        ("/retention", rows(json!([[null], ["48h", "P2D"]]))),
        ("/history", rows(json!([[null], [{"for": "7d"}], [{"max_fires": 5}]]))),
        ("/paused", rows(json!([[null, true, {"note": "x"}]]))),
        ("/callback/method", rows(json!([[null, "POST"], ["PUT"]]))),
        (
            "/callback/body",
            rows(json!([[null, {}], [{"a": [1, null], "b": "{{due}}\n"}], ["text"]])),
        ),
        (
            "/callback/content_type",
            rows(json!([[null], ["application/vnd.shop+json"]])),
        ),
        (
            "/callback/headers",
            rows(json!([[null, {}], [{"X-A": "1", "Authorization": "k"}, {"x-a": "1", "authorization": "k"}]])),
        ),
        ("/callback/timeout", rows(json!([[null], ["2m", "120s"]]))),
        (
            "/callback/success",
            rows(json!([[null, ["2xx"]], [[409, "2xx"], ["2xx", 409]]])),
        ),
        (
            "/callback/success_if",
            rows(json!([[null], [{"pointer": "/code", "in": [0, "ok"]}]])),
        ),
        ("/callback/capture", rows(json!([[null], ["always"]]))),
        (
            "/callback/completion",
            rows(json!([[null], [{"timeout": "2h"}, {"timeout": "120m", "rerun": false}]])),
        ),
        (
            "/callback/on_result",
            rows(
                json!([[null], [{"url": "http://127.0.0.1:9/r?token=k"}, {"url": "http://127.0.0.1:9/r?token=k", "when": ["skipped", "failed", "delivered"]}]]),
            ),
        ),
        ("/callback/sign_with", rows(json!([[null], ["shop"]]))),
        ("/callback/template", rows(json!([[null], [false], [true]]))),
    ]
}

/// Two files with the same tasks in spellings of their own.
fn twins(random: &mut StdRng) -> [String; 2] {
    let fields = spellings();
    let mut files = [Vec::new(), Vec::new()];
    for id in 0..200 {
        let mut tasks =
            [(); 2].map(|()| json!({"id": format!("t{id}"), "callback": {"url": "http://127.0.0.1:9/?key=a%20b"}}));
        for (path, rows) in &fields {
            let row = &rows[random.random_range(0..rows.len())];
            for task in &mut tasks {
                let value = &row[random.random_range(0..row.len())];
                if !value.is_null() {
                    *path.split('/').skip(1).fold(task, |object, key| &mut object[key]) = value.clone();
                }
            }
        }
        files.iter_mut().zip(tasks).for_each(|(file, task)| file.push(task));
    }
    files.map(|tasks| json!({"calendars": [{"name": "cn"}], "tasks": tasks}).to_string())
}

mod long {
    mod ageing;
    mod later_fields;
    mod periods;
    mod plans;

    use super::*;

    #[test]
    fn a_second_apply_plans_nothing_in_any_spelling_and_neither_does_an_export() {
        let (setup, mut random) = (Setup::new(), random(40));
        for [first, second] in [twins(&mut random), twins(&mut random)] {
            setup.ends("apply --yes --owner shop", &first, 0, "applied");
            for text in [first, second, setup.types("export --as yaml", 0, "")] {
                setup.ends("plan --exit-code --prune --owner shop", &text, 0, "unchanged: 201");
            }
        }
    }
}

#[test]
fn an_export_of_every_kind_plans_nothing() {
    let setup = Setup::new();
    setup.ends("apply --yes", CLEARING, 0, "");
    let text = setup.types("export --as yaml", 0, "price: 19.90");
    assert!(!text.contains("first-secret"), "{text}");
    setup.ends("plan --exit-code", &text, 0, "unchanged: 5");
}

#[tokio::test(flavor = "multi_thread")]
async fn what_get_returns_can_be_sent_back_by_put() {
    let setup = Setup::new();
    setup.ends("apply --yes --owner shop", CLEARING, 0, "");
    setup.types("task pause clearing", 0, "");
    let client = setup.node.client();
    let body = client.tasks().get("clearing").raw().await.expect("it exists").body;
    let written = client.tasks().put("clearing", &TaskSpec::default()).json(body).await;
    assert_eq!(written.expect("it is accepted").revision, 1);
}

#[test]
fn a_plan_refuses_what_exceeds_a_limit() {
    let setup = Setup::new();
    let channels = |names: std::ops::Range<u32>| {
        names.fold("channels:".to_owned(), |text, n| {
            format!("{text}\n- {{name: c{n}, kind: slack, url: 'http://127.0.0.1:9/'}}")
        })
    };
    setup.ends("apply --yes", &channels(0..2), 0, "2 created");
    setup.ends("plan", &channels(2..101), 2, "limit of 100 channels");
    setup.types("namespace set default --pending 1 --task-bytes 200", 0, "");
    let [a, b] = ["a", "b"].map(|id| task(id, "{every: 1h}"));
    setup.ends("plan", &format!("tasks:{a}{b}"), 2, "quota of 1 pending");
    setup.ends(
        "plan",
        &format!("tasks:{}", a.replace(":9/", &format!(":9/{}", "x".repeat(200)))),
        2,
        "allows 200",
    );
}

#[test]
fn what_has_no_effect_gets_a_note() {
    let setup = Setup::new();
    let text = "tasks:\n- {id: t, paused: true, flow: bnak, schedule: {at: 4102444800}, callback: {url: 'http://127.0.0.1:9/', body: ['{{due}}', +5]}}";
    let said = setup.ends("apply --yes", text, 0, "1 created");
    for note in ["sent as text", "flow bnak has no limits", "line 2: +5 is a number"] {
        assert!(said.contains(note), "{note}: {said}");
    }
    setup.ends("plan", &text.replace("true", "false"), 0, "xcron task resume t");
}

#[test]
fn an_applied_export_changes_no_byte_of_a_body() {
    let (setup, body) = (Setup::new(), r#"{"<<":{"a":1.50},"${key}":"$${x}\u00e9\/","n":null}"#);
    setup.types(
        &format!("task create --id t --every 1h --to http://127.0.0.1:9/ --body {body}"),
        0,
        "",
    );
    let file = setup.types("export --as yaml", 0, "");
    setup.ends("plan", &file, 0, "no changes");
    setup.ends("apply --yes --owner shop", &file, 0, "1 updated");
    setup.types("task show t -o json", 0, body);
}

#[test]
fn prune_all_removes_every_kind_that_the_file_no_longer_has() {
    let setup = Setup::new();
    setup.types("flow set by-hand --rate 1/s", 0, "");
    setup.ends("apply --yes --owner shop", CLEARING, 0, "5 created");
    setup.types("calendar set cn --holiday 2027-02-01", 0, "");
    setup.ends(
        "plan --prune --owner shop",
        "flows: []",
        0,
        "calendar cn of shop is not in the files; --prune-all",
    );
    setup.ends("apply --yes --prune-all --owner shop", "flows: []", 0, "5 deleted");
    let left = ["calendar", "flow", "channel", "alert"].map(|kind| setup.types(&format!("{kind} list -o id"), 0, ""));
    assert_eq!(left.concat(), "by-hand\n");
}

#[test]
fn prune_all_keeps_what_others_use() {
    let setup = Setup::new();
    setup.ends("apply --yes --owner shop", CLEARING, 0, "");
    setup.types("alert set other --channel chat", 0, "");
    let other = task("other", "{cron: 0 1 * * *, calendar: {name: cn}}");
    setup.ends("apply --yes", &format!("tasks:{other}"), 0, "");
    let output = setup.ends("apply --yes --prune-all --owner shop", "flows: []", 0, "3 deleted");
    assert_eq!(output.matches("stays while it is in use").count(), 2, "{output}");
}

#[test]
fn a_resource_changes_its_owner_only_when_that_is_asked_for() {
    let (setup, file) = (Setup::new(), "flows: [{name: 'https://API.example:443', rate: 5/s}]");
    setup.ends("apply --yes", file, 0, "1 created");
    setup.ends("plan --exit-code --prune --owner shop", file, 0, "no changes");
    setup.ends("apply --yes --prune-all --owner shop", file, 0, "1 updated");
    setup.ends("plan --exit-code --prune-all --owner shop", file, 0, "no changes");
    setup.ends(
        "apply --yes --owner bank",
        &file.replace('5', "6"),
        0,
        r#"belongs to the owner "shop""#,
    );
    setup.ends(
        "apply --yes --owner bank --take-over",
        file,
        0,
        r#"owner: "shop" -> "bank""#,
    );
}

#[test]
fn owners_survive_an_export() {
    let (old, new) = (Setup::new(), Setup::new());
    old.ends(
        "apply --yes --owner shop",
        CLEARING.split("tasks:").next().expect("a start"),
        0,
        "",
    );
    let file = new.place.path("export.ndjson");
    fs::write(&file, xcron(&format!("export --all --api {}", old.node.url()), &[]).1).expect("writable");
    new.types(&format!("import {}", file.display()), 0, "4 of 4");
    new.ends("plan --prune-all --owner shop", "flows: []", 0, "4 to delete");
}

#[test]
fn a_file_is_refused_where_it_is_not_pinned() {
    let setup = Setup::new();
    let plan = setup.ends("plan", "tasks: []", 0, "target: namespace default of cluster ");
    let id = &plan.split_once("of cluster ").expect("it is there").1[..32];
    setup.ends(
        "plan",
        &format!("cluster: '{id}'\nnamespace: default\ntasks: []"),
        0,
        "no changes",
    );
    setup.ends(
        "apply --yes",
        &format!("cluster: abc{CLEARING}"),
        2,
        r#"line 1: it is for the cluster "abc""#,
    );
    setup.ends(
        "apply --yes",
        &format!("namespace: bank{CLEARING}"),
        2,
        r#"it is for the namespace "bank""#,
    );
}

#[test]
fn a_file_chooses_the_namespace_if_nothing_else_does() {
    let setup = Setup::new();
    let file = setup.place.path("bank.yaml");
    fs::write(&file, format!("namespace: bank\ntasks:{}", task("a", "{every: 1h}"))).expect("writable");
    setup.types(&format!("apply --yes -f {}", file.display()), 0, "1 created");
    setup.types("task show a --namespace bank", 0, "");
}
