//! Calendars and placeholders on real nodes. `tests/clients/calendars.py` checks their dates, and the simulation their changes under faults.

use std::fs;

use hyper::Method;
use serde_json::{Value, json};
use xcron_types::instant::rfc3339_ms;

use crate::flows::call;
use crate::harness::client::Client;
use crate::harness::command::ends;
use crate::harness::node::{Node, Place};
use crate::harness::sink::Sink;
use crate::harness::{eventually, wall_ms};

const DAY_MS: u64 = 86_400_000;

async fn start(place: &Place) -> Node {
    place.node().set("groups", 2).start().await
}

/// The date in so many days, in UTC.
fn date(days: u64) -> String {
    rfc3339_ms(wall_ms() + days * DAY_MS)[..10].to_owned()
}

async fn get(client: &mut Client, path: &str) -> Value {
    let reply = client.request(Method::GET, path, "").await.expect("a reply");
    serde_json::from_slice(&reply.body).expect("JSON")
}

/// A calendar with a holiday on 1 January 2100, a Friday, and a task that it moves to Monday.
async fn with_clearing(node: &Node) -> Client {
    let mut client = node.client();
    call(
        &mut client,
        Method::PUT,
        "/v1/calendars/cn",
        json!({"valid_until": "2199-12-31", "holidays": ["2100-01-01"]}),
    )
    .await;
    let schedule = json!({"cron": "0 1 1 * *", "timezone": "Asia/Shanghai", "start_at": "2099-12-20", "calendar": {"name": "cn", "on_holiday": "next"}});
    let callback = json!({"url": "http://127.0.0.1:9/{{due-1bd:%F}}", "template": true});
    call(
        &mut client,
        Method::PUT,
        "/v1/tasks/clearing",
        json!({"schedule": schedule, "callback": callback}),
    )
    .await;
    client
}

async fn is_next_due_at(client: &mut Client, wanted: &str) {
    eventually(wanted, async || {
        (get(client, "/v1/tasks/clearing").await["next_due_at"] == wanted).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_lists_the_move_that_the_change_then_makes() {
    let place = Place::new();
    let node = start(&place).await;
    let mut client = with_clearing(&node).await;
    let set = format!("calendar set cn --workday 2100-01-02 --api {}", node.address());
    let listed = ends(&format!("{set} --dry-run -o json"), 0, "effect");
    let moved = json!([{"task": "clearing", "date": "2100-01-01", "change": "moved",
        "from": "2100-01-03T17:00:00.000Z", "to": "2100-01-01T17:00:00.000Z"}]);
    assert_eq!(
        serde_json::from_str::<Value>(&listed).expect("JSON")["effect"]["changes"],
        moved
    );
    is_next_due_at(&mut client, "2100-01-03T17:00:00.000Z").await;
    ends(&set, 0, "holidays: 1, workdays: 1");
    is_next_due_at(&mut client, "2100-01-01T17:00:00.000Z").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_calendar_and_its_tasks_need_each_other() {
    let place = Place::new();
    let node = start(&place).await;
    let (_, api) = (with_clearing(&node).await, format!("--api {}", node.address()));
    let create = |calendar| format!("task create --cron @daily --calendar {calendar} --to http://127.0.0.1:9/ {api}");
    ends(&create("nc"), 2, "nc");
    ends(&create("cn --namespace other"), 2, "cn");
    ends(&format!("calendar delete cn {api}"), 4, "1 pending task");
    ends(&format!("task delete clearing {api}"), 0, "deleted");
    ends(&format!("calendar delete cn {api}"), 0, "deleted");
    ends(&create("cn"), 2, "cn");
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_names_the_holiday_that_has_moved_a_run() {
    let place = Place::new();
    let node = start(&place).await;
    with_clearing(&node).await;
    let explain = format!(
        "task explain clearing --due 2100-01-01T01:00+08 --api {}",
        node.address()
    );
    assert!(ends(&explain, 0, "holiday").contains("2100-01-01"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_run_follows_a_holiday_until_it_is_removed() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = start(&place).await;
    let mut client = node.client();
    let put = async |client: &mut Client, holidays: &[String]| {
        call(
            client,
            Method::PUT,
            "/v1/calendars/c",
            json!({"weekend": [], "valid_until": "2199-12-31", "holidays": holidays}),
        )
        .await;
        wall_ms()
    };
    put(&mut client, &[]).await;
    for (id, calendar) in [("t", json!({"name": "c"})), ("clock", json!(null))] {
        let task = json!({"id": id, "schedule": {"cron": "* * * * * *", "calendar": calendar}, "callback": {"url": sink.url("/ok/x")}});
        call(&mut client, Method::POST, "/v1/tasks", task).await;
    }
    sink.wait_for("t", 1).await;
    let closed_ms = put(&mut client, &[date(0), date(1)]).await;
    sink.wait_for("clock", sink.of("clock").len() + 3).await;
    let (opened_ms, before) = (wall_ms(), sink.of("t").len());
    put(&mut client, &[]).await;
    let runs = sink.wait_for("t", before + 2).await;
    assert!(runs.iter().all(|run| run.due_ms <= closed_ms || run.due_ms > opened_ms));
    assert!(runs.is_sorted_by(|one, next| one.due_ms < next.due_ms));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_calendar_near_its_end_is_reported_everywhere() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = start(&place).await;
    let (mut client, api) = (with_clearing(&node).await, format!("--api {}", node.address()));
    call(
        &mut client,
        Method::PUT,
        "/v1/channels/hook",
        json!({"kind": "webhook", "url": sink.url("/ok/alert")}),
    )
    .await;
    call(
        &mut client,
        Method::PUT,
        "/v1/alerts/all",
        json!({"channels": ["hook"], "when": {"failed": {}}}),
    )
    .await;
    let until = date(20);
    ends(&format!("calendar set cn --valid-until {until} {api}"), 0, "warning");
    ends(&format!("check {api}"), 1, &until);
    ends(&format!("task explain clearing {api}"), 0, &until);
    let curl = [
        "-s",
        "--noproxy",
        "*",
        "-H",
        "accept: text/html",
        &node.address().to_string(),
    ]
    .map(str::to_owned);
    let overview = std::process::Command::new("curl")
        .args(curl)
        .output()
        .expect("curl runs");
    let day = until
        .parse::<jiff::civil::Date>()
        .expect("a date")
        .strftime("%a %-d %b");
    let finding = format!("Calendar cn has no holidays after {day}");
    assert!(String::from_utf8_lossy(&overview.stdout).contains(&finding));
    sink.wait_for_count(1).await;
    assert!(String::from_utf8_lossy(&sink.arrivals()[0].body).contains("calendar_expires"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backfill_leaves_out_the_days_off() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = start(&place).await;
    let mut client = node.client();
    let calendar = json!({"valid_until": "2199-12-31", "holidays": ["2025-01-01"]});
    call(&mut client, Method::PUT, "/v1/calendars/cn", calendar).await;
    let task = json!({
        "schedule": {"cron": "0 1 * * *", "calendar": {"name": "cn"}},
        "callback": {"url": sink.url("/ok/clear")},
    });
    call(&mut client, Method::PUT, "/v1/tasks/clearing", task).await;
    let week = json!({"from": "2024-12-30T00:00:00Z", "to": "2025-01-06T00:00:00Z"});
    let backfill = call(&mut client, Method::POST, "/v1/tasks/clearing/backfill", week).await;
    assert_eq!(backfill["fires"], 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_and_a_backup_carry_calendars() {
    let places = [Place::new(), Place::new(), Place::new()];
    let (old, new) = tokio::join!(start(&places[0]), start(&places[1]));
    let (mut client, api) = (with_clearing(&old).await, format!("--api {}", old.address()));
    let wanted = get(&mut client, "/v1/tasks/clearing").await;
    let (file, backup) = (places[0].path("export"), places[0].path("backup"));
    fs::write(&file, ends(&format!("export {api}"), 0, "calendar")).expect("writable");
    for _ in 0..2 {
        ends(
            &format!("import {} --api {}", file.display(), new.address()),
            0,
            "calendars imported or already present: 1 of 1",
        );
    }
    ends(&format!("backup create {} {api}", backup.display()), 0, "");
    ends(
        &format!(
            "backup restore {} --data {}",
            backup.display(),
            places[2].data().display()
        ),
        0,
        "",
    );
    for node in [new, start(&places[2]).await] {
        let mut client = node.client();
        let found = get(&mut client, "/v1/tasks/clearing").await;
        for field in ["schedule", "callback", "next_due_at"] {
            assert_eq!(found[field], wanted[field]);
        }
        call(&mut client, Method::PUT, "/v1/calendars/cn", json!({})).await;
        is_next_due_at(&mut client, "2099-12-31T17:00:00.000Z").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn periods_leave_no_gap_and_a_covered_run_is_not_redriven() {
    let (place, sink) = (Place::new(), Sink::start().await);
    let node = start(&place).await;
    let mut client = node.client();
    let callback = json!({"url": "http://127.0.0.1:9/", "template": true, "body": ["{{last_success}}", "{{due}}"]});
    let task = json!({"id": "t", "schedule": {"cron": "* * * * * *"}, "callback": callback, "retry": "none"});
    call(&mut client, Method::POST, "/v1/tasks", task).await;
    let failed = eventually("a failed run", async || {
        get(&mut client, "/v1/fires?verdict=failed").await["fires"]
            .get(0)
            .cloned()
    })
    .await;
    call(
        &mut client,
        Method::PATCH,
        "/v1/tasks/t",
        json!({"callback": {"url": sink.url("/ok/x")}}),
    )
    .await;
    let runs = sink.wait_for("t", 3).await;
    let periods = runs
        .iter()
        .map(|run| serde_json::from_slice::<[xcron_types::json::Timestamp; 2]>(&run.body).expect("two times"));
    let mut end = get(&mut client, "/v1/tasks/t").await["created_at"]
        .as_str()
        .and_then(|text| text.parse().ok());
    for [from, to] in periods {
        assert_eq!(Some(from), end.replace(to));
    }
    let redrive = json!({"fires": [{"task": "t", "fire_id": failed["fire_id"]}]});
    let response = call(&mut client, Method::POST, "/v1/fires:redrive", redrive).await;
    assert_eq!(response["refused"][0]["code"], "covered");
}
