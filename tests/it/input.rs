//! Schedules and files as people write them, and what the manual says of them.

use std::fs;

use hyper::Method;
use serde_json::{Value, json};

use crate::flows::call;
use crate::harness::command::{ends, xcron};
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};

mod crontab;

const URL: &str = "http://127.0.0.1:9/";

async fn start(place: &Place) -> (Node, String) {
    let node = place.node().set("groups", 2).start().await;
    let api = format!("--api {}", node.address());
    (node, api)
}

/// The first two due times.
async fn preview(node: &Node, schedule: Value) -> Vec<Value> {
    let preview = call(
        &mut node.client(),
        Method::POST,
        "/v1/schedules:preview",
        json!({"schedule": schedule, "count": 2}),
    )
    .await;
    preview["next"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|run| run["at"].clone())
        .collect()
}

/// As Notepad, PowerShell and an old Mac save it.
fn forms(text: &str) -> [Vec<u8>; 3] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    [marked.into(), utf16, text.replace('\n', "\r").into()]
}

#[tokio::test(flavor = "multi_thread")]
async fn local_times_and_exclusions_are_in_the_zone_of_the_schedule() {
    let place = Place::new();
    let (node, api) = start(&place).await;
    assert_eq!(
        preview(&node, json!({"at": "2100-01-05 08:00", "timezone": "Asia/Shanghai"})).await,
        ["2100-01-05T00:00:00.000Z"]
    );
    ends(
        &format!("task create --at 2100-01-05T08:00 --to {URL} {api}"),
        2,
        "no time zone",
    );
    // It begins on a Saturday.
    let weekdays = json!({"cron": "CRON_TZ=Asia/Shanghai 0 1 * * *", "start_at": "2100-01-02", "exclude": [{"cron": "* * * * SAT,SUN"}]});
    assert_eq!(
        preview(&node, weekdays).await,
        ["2100-01-03T17:00:00.000Z", "2100-01-04T17:00:00.000Z"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_says_that_a_future_run_was_rescheduled() {
    let place = Place::new();
    let (_node, api) = start(&place).await;
    ends(
        &format!("task create --id t --cron @daily --tz Asia/Tokyo --start-at 2100-01-01 --to {URL} {api}"),
        0,
        "",
    );
    ends(&format!("task touch t --at 2100-01-02T09:00 {api}"), 0, "rescheduled");
    let told = ends(&format!("task explain t --due 2100-01-02 {api}"), 0, "");
    assert!(
        told.starts_with(
            "There is no run at 2100-01-01T15:00:00.000Z: the next run was rescheduled to 2100-01-02T00:00"
        ),
        "{told}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn jitter_begins_no_run_after_the_end() {
    let place = Place::new();
    let (node, _) = start(&place).await;
    let schedule = json!({"cron": "@daily", "start_at": "2100-01-01T00:00:00Z", "end_at": "2100-01-02T00:00:00.001Z", "jitter": "23h"});
    let task = json!({"id": "t", "schedule": schedule, "callback": {"url": URL}});
    let explained = call(&mut node.client(), Method::POST, "/v1/tasks?dry_run=true", task).await;
    assert_eq!(explained["next"].as_array().map(Vec::len), Some(1), "{explained}");
}

#[tokio::test(flavor = "multi_thread")]
async fn manual_and_paused_tasks_wait_for_their_client() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let (_node, api) = start(&place).await;
    for flags in ["manual --manual", "paused --after 0s --paused", "clock --after 1s"] {
        ends(
            &format!("task create --id {flags} --to {} {api}", sink.url("/ok/x")),
            0,
            "created",
        );
    }
    sink.wait_for("clock", 1).await;
    assert_eq!(sink.count(), 1);
    ends(&format!("task resume paused {api}"), 0, "");
    sink.wait_for("paused", 1).await;
    ends(&format!("task run manual --wait {api}"), 0, "");
    ends(&format!("task show manual -o json {api}"), 0, r#""status":"pending""#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_names_the_key_or_the_deletion_behind_it() {
    let place = Place::new();
    let (_node, api) = start(&place).await;
    let create = format!("task create --to {URL} {api}");
    ends(&format!("{create} --every 1h --idempotency-key k"), 0, "created");
    ends(
        &format!("{create} --every 2h --idempotency-key k"),
        4,
        "Idempotency-Key",
    );
    // This is a PUT with If-None-Match.
    for (key, code) in [("a", 0), ("a", 0), ("b", 4)] {
        ends(
            &format!("{create} --id t --every 1h --revive --idempotency-key {key}"),
            code,
            "",
        );
    }
    ends(&format!("task delete t {api}"), 0, "");
    ends(&format!("{create} --id t --every 1h"), 4, "revive");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_rate_holds_over_a_restart() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let (node, api) = start(&place).await;
    let create = |id: &str, flow: &str, api: &str| {
        ends(
            &format!(
                "task create --id {id} --after 0s --flow {flow} --to {} {api}",
                sink.url("/ok/x")
            ),
            0,
            "",
        )
    };
    ends(&format!("flow set slow --rate 1/h {api}"), 0, "");
    ends(&format!("flow set quick --rate 1/s {api}"), 0, "");
    let knows = async || {
        node.client()
            .request(Method::GET, "/metrics", "")
            .await
            .ok()?
            .text()
            .contains("default/slow")
            .then_some(())
    };
    eventually("the limit", knows).await;
    create("first", "slow", &api);
    sink.wait_for("first", 1).await;
    node.terminate().await;
    let (_node, api) = start(&place).await;
    create("second", "slow", &api);
    for number in 0..5 {
        create(&format!("quick-{number}"), "quick", &api);
    }
    sink.wait_for_count(6).await;
    assert_eq!(sink.of("second").len(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_task_goes_on_after_a_put_of_its_definition() {
    let places = [Place::new(), Place::new()];
    let ((old, from), (new, to)) = tokio::join!(start(&places[0]), start(&places[1]));
    let (task, file) = (
        json!({"schedule": {"every": "1h"}, "callback": {"url": URL}}),
        places[0].path("export"),
    );
    call(&mut old.client(), Method::PUT, "/v1/tasks/t", task.clone()).await;
    fs::write(&file, ends(&format!("export {from}"), 0, "")).expect("writable");
    ends(&format!("import {} {to}", file.display()), 0, "1 imported");
    assert_eq!(
        call(&mut new.client(), Method::PUT, "/v1/tasks/t", task).await["revision"],
        1
    );
    let next = |api| {
        serde_json::from_str::<Value>(&ends(&format!("task show t -o json {api}"), 0, "")).expect("JSON")["next_due_at"]
            .clone()
    };
    assert_eq!(next(&from), next(&to));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edited_crontab_updates_its_task() {
    let place = Place::new();
    let (_node, api) = start(&place).await;
    let file = place.path("crontab");
    let import = format!(
        "import --from crontab {} --to {URL}{{id}} --timezone UTC --yes {api}",
        file.display()
    );
    for (text, action) in [
        ("A=1\n0 4 * * * bill\n", "create"),
        ("B=2\n0 5 * * * bill\n", "update"),
        ("B=2\n0 5 * * * bill\n", "keep"),
        ("B=3\n0 5 * * * bill\n", "update"),
    ] {
        fs::write(&file, text).expect("writable");
        ends(&import, 0, &format!(" {action} "));
    }
    let task: Value = serde_json::from_str(&ends(&format!("task list -o json {api}"), 0, "")).expect("one task");
    assert_eq!(task["schedule"]["cron"], "0 5 * * *");
    assert_eq!(task["callback"]["body"], json!({"command": "bill"}));
    assert_eq!(task["callback"]["headers"], json!({"secret-environment": "***"}));
    ends(&format!("export {api}"), 0, r#"{\"B\":\"3\"}"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crontabs_variables_stay_in_a_stored_body_until_they_change() {
    let place = Place::new();
    let (node, api) = start(&place).await;
    let old_body = json!({"command": "bill", "environment": {"B": "2"}});
    let stored = json!({
        "name": "bill", "labels": {"crontab": "crontab"}, "schedule": {"cron": "0 4 * * *", "timezone": "UTC"},
        "callback": {"url": URL, "body": old_body},
    });
    let mut client = node.client();
    let created = client
        .request(Method::PUT, "/v1/tasks/bill-0123abcd", stored.to_string())
        .await;
    assert!(created.expect("a response").status.is_success());

    let file = place.path("crontab");
    let import = format!(
        "import --from crontab {} --to {URL} --timezone UTC --yes {api}",
        file.display()
    );
    for (text, action, body) in [
        ("B=2\n0 4 * * * bill\n", "keep", &old_body),
        ("B=2\n0 5 * * * bill\n", "update", &old_body),
        ("B=3\n0 5 * * * bill\n", "update", &json!({"command": "bill"})),
    ] {
        fs::write(&file, text).expect("writable");
        ends(&import, 0, &format!(" {action} "));

        let task: Value = serde_json::from_str(&ends(&format!("task list -o json {api}"), 0, "")).expect("one task");
        assert_eq!(&task["callback"]["body"], body);
        assert_eq!(task["callback"]["headers"].is_object(), *body != old_body);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_means_the_same_however_it_was_saved() {
    let place = Place::new();
    let (_node, api) = start(&place).await;
    let (path, due_ms) = (place.path("file"), wall_ms() + 3_600_000);
    ends(&format!("task create --id t --at {due_ms} --to {URL} {api}"), 0, "");
    let foreign = format!("--to {URL} --timezone UTC --curl {api}");
    for (command, text) in [
        (
            format!("import --from crontab FILE {foreign}"),
            "# 备份\nA=1\n0 4 * * * bill 账单\n".to_owned(),
        ),
        (
            format!("import --from dkron FILE {foreign}"),
            "{\"name\":\"a\",\n\"schedule\":\"@daily\",\"executor\":\"shell\"}\n".to_owned(),
        ),
        (
            format!("import FILE {api}"),
            ends(&format!("export {api}"), 0, "").repeat(2),
        ),
        (
            format!("calendar import c FILE {api}"),
            "date\n2100-01-01\n2100-01-02,补班\n".to_owned(),
        ),
        (
            format!("task create --id b --manual --to {URL} --body @FILE --curl {api}"),
            "{\"a\":\"账单\"}\n".to_owned(),
        ),
        (
            format!("token whoami --token-file FILE {api}"),
            ends(&format!("token operator --data {}", place.data().display()), 0, ""),
        ),
        ("config check FILE".to_owned(), "# 设置\ngroups = 2\n".to_owned()),
    ] {
        let result = |bytes: &[u8]| {
            fs::write(&path, bytes).expect("writable");
            xcron(&command.replace("FILE", &path.to_string_lossy()), &[])
        };
        // The first import may change something.
        result(text.as_bytes());
        let clean = result(text.as_bytes());
        assert_eq!(clean.0, 0, "{command}: {clean:?}");
        for form in forms(&text) {
            assert_eq!(result(&form), clean, "{command}");
        }
    }
}

#[test]
fn a_secret_with_a_byte_order_mark_stays_the_secret_that_it_was() {
    let place = Place::new();
    let (path, key) = (place.path("secret"), "0123456789abcdef0123456789abcdef\n");
    let token = |bytes: &[u8]| {
        fs::write(&path, bytes).expect("writable");
        xcron(&format!("token operator --secret-file {}", path.display()), &[])
    };
    let [marked, utf16, _] = forms(key).map(|form| token(&form));
    assert_eq!(utf16, token(key.as_bytes()));
    assert!(marked.2.contains("byte order mark"), "{marked:?}");
    assert_eq!(marked.1.trim(), "xcron_2jmPzmB-1-XG-sfH4JdYlUFXPhW_wEs50i8esH5APa4");
}
