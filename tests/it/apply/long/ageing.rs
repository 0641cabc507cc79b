//! Tests that task definitions and calendars stay usable as their dates pass. The clock starts on 1 January 2027.

use std::collections::BTreeSet;

use hyper::Method;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use crate::failures::Setup;
use crate::harness::node::Place;
use crate::harness::random;

/// Builds a schedule of the given `kind` with random dates, most of which expire in 2027. Runs are rare, so that the
/// test clock can advance by years quickly.
fn schedule(kind: usize, random: &mut StdRng) -> Value {
    let (month, day) = (random.random_range(2..=12), random.random_range(2..=28));
    let date = format!("2027-{month:02}-{day:02}T09:00:00");
    let (quarterly, once) = (format!("0 0 8 {day} 1/3 ?"), format!("0 0 9 {day} {month} ? 2027"));
    let mut schedule = match kind % 11 {
        0 => json!({"cron": once}),
        1 => json!({"cron": format!("cron(0 9 {day} {month} ? 2027)")}),
        2 => json!({"cron": format!("at({date})")}),
        3 => json!({"at": date}),
        4 => json!({"cron": quarterly, "end_at": date}),
        5 => json!({"any": [{"cron": once}, {"cron": quarterly}]}),
        6 => json!({"any": [{"at": date}, {"every": "100d"}]}),
        7 => json!({"cron": quarterly, "exclude": [{"cron": format!("* * * * {month} ? 2027")}]}),
        8 => json!({"cron": quarterly, "exclude": [{"from": date, "to": "2040-01-01"}], "end_at": "2039-01-01"}),
        9 => json!({"cron": once, "calendar": {"name": "c", "on_holiday": "next"}}),
        // On 1 June 2030, two runs are 10 minutes apart, which is less than the jitter. Validation would reject that,
        // but it does not look so far ahead when the task is created.
        _ => json!({"any": [{"cron": "0 0 8 1 6 ?"}, {"at": "2030-06-01T08:10:00"}], "jitter": "20m"}),
    };
    if schedule["at"].is_null() {
        schedule["dialect"] = json!("quartz");
    }
    schedule["timezone"] = json!(["UTC", "Asia/Shanghai", "America/New_York"][random.random_range(0..3)]);
    schedule
}

#[track_caller]
fn apply(setup: &Setup, tasks: &[Value], part: &str) {
    let place = Place::new();
    let file = json!({"calendars": [{"name": "c"}], "tasks": tasks});
    std::fs::write(place.path("f.json"), file.to_string()).expect("writable");
    setup.types(&format!("apply --yes -f {}", place.path("f.json").display()), 0, part);
}

/// Moves tasks to a new cluster at a random time. From then on, the new cluster must send exactly the runs that the old
/// one would have sent.
#[tokio::test(flavor = "multi_thread")]
async fn an_accepted_definition_can_be_edited_moved_and_applied_at_any_later_time() {
    let mut random = random(76);
    for ages in [1..180, 180..365, 365..730, 730..1_200] {
        let (old, new, place) = (Setup::new().await, Setup::new().await, Place::new());
        let task = |kind| {
            let mut task = json!({"id": format!("t{kind}"), "schedule": schedule(kind, &mut random),
                "callback": {"url": old.sink.url("/ok/"), "body": "first"}});
            if random.random_bool(0.3) {
                task["paused"] = json!({"until": "2027-01-01T12:00:00Z"});
            }
            if random.random_bool(0.5) {
                task["retention"] = json!("365d");
            }
            if task["schedule"]["at"].is_null() && random.random_bool(0.3) {
                task["period"] = json!({"unit": "month"});
            }
            task
        };
        let mut tasks: Vec<_> = (0..22).map(task).collect();
        apply(&old, &tasks, "23 created");
        let age = format!("{}h", random.random_range(ages) * 24 + 20);
        old.advance(&age);
        new.advance(&age);

        for (number, task) in tasks.iter_mut().enumerate() {
            let path = format!("/v1/tasks/t{number}");
            let stored: Value = serde_json::from_str(&old.get(&path).await).expect("JSON");
            if stored["next_due_at"].is_string() {
                let edited = old
                    .call(Method::PATCH, &path, json!({"callback": {"body": "edited"}}))
                    .await;
                assert!(edited.contains(r#""revision":2"#), "{task} after {age}: {edited}");
            }
            task["callback"]["body"] = json!("applied");
        }
        apply(&old, &tasks, "0 created");
        std::fs::write(place.path("export"), old.types("export --all", 0, "")).expect("writable");
        new.types(&format!("import {}", place.path("export").display()), 0, "");
        apply(&new, &tasks, "no changes");

        let sent_since = |start: usize| {
            let arrivals = old.sink.arrivals().into_iter().skip(start);
            let mut runs: Vec<_> = arrivals
                .map(|run| match run.headers.get("xcron-period") {
                    Some(period) => format!("{} {period:?}", run.task),
                    None => format!("{} {}", run.task, run.due_ms),
                })
                .collect();
            runs.sort();
            runs
        };
        let moved_at = old.sink.count();
        old.advance("200d");
        let (all, expected) = (sent_since(0), sent_since(moved_at));
        assert_eq!(
            BTreeSet::from_iter(&all).len(),
            all.len(),
            "a repeat after {age}: {all:?}"
        );
        new.advance("200d");
        assert_eq!(sent_since(all.len()), expected, "after {age}");
        assert!(!expected.is_empty());
        assert!(
            old.sink.arrivals()[moved_at..]
                .iter()
                .all(|run| run.body == r#""applied""#)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_file_is_applied_to_an_empty_cluster() {
    let setup = Setup::new().await;
    let callback = json!({"url": setup.sink.url("/ok/")});
    let tasks = [
        json!({"id": "ended", "schedule": {"cron": "cron(0 9 * * ? 2026)", "calendar": {"name": "c"}}, "callback": callback}),
        json!({"id": "resumed", "schedule": {"every": "1d"}, "paused": {"until": "2026-06-01T00:00:00Z"}, "callback": callback}),
    ];
    apply(&setup, &tasks, "applied: 2 created");
    setup.advance("1d");
    assert_eq!(setup.sink.of("resumed").len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_direct_create_without_a_future_run_is_refused() {
    let task = json!({"schedule": {"cron": "cron(0 9 * * ? 2026)"}, "callback": {"url": "http://127.0.0.1:9/"}});
    let response = Setup::new().await.call(Method::POST, "/v1/tasks", task).await;
    assert!(response.contains("its years are over"), "{response}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_year_without_holidays_alerts_but_changes_no_exit_code() {
    let setup = Setup::new().await;
    setup.alert(Value::Null).await;
    setup
        .put("calendars/c?imported=true", json!({"holidays": ["2027-05-03"]}))
        .await;
    setup
        .task(
            "payout",
            json!({"cron": "0 9 3 1 *", "calendar": {"name": "c"}}),
            "/ok/",
        )
        .await;
    setup.advance("340d");
    setup.is_told("no holidays in 2028").await;
    setup.types("check", 0, "");
}
