//! Random tasks are brought into random states and exported. The old cluster and the one that imports them then get the
//! same treatment, and must do the same work under the same ids.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::*;
use crate::harness::random;

const TASKS: usize = 60;
const ROUNDS: u64 = 6;
const MINUTES_PER_ROUND: u64 = 55;

fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices.choose(random).expect("there are choices").clone()
}

/// No job ever reports here, so the clock does not wait for one.
fn advance(setup: &Setup, by: &str) {
    setup.types(&format!("clock advance --by {by} --wait 0s"), 0, "");
}

fn random_task(random: &mut StdRng, sink: &Sink) -> Value {
    let timers = [
        json!({"after": "10m"}),
        json!({"after": "9h"}),
        json!({"at": "2027-01-01T05:10:00Z"}),
        json!({"manual": true}),
    ];
    let recurring = [
        json!({"cron": "10 * * * *", "timezone": "UTC"}),
        json!({"cron": "20 */2 * * *", "timezone": "UTC", "calendar": {"name": "days"}}),
        json!({"every": "70m", "max_runs": 6}),
        json!({"every": "80m", "jitter": "1m"}),
        json!({"every": "100m", "fixed_delay": true}),
    ];
    let is_timer = random.random_ratio(2, 5);
    let schedule = pick(random, if is_timer { &timers[..] } else { &recurring[..] });

    let receiver = pick(random, &["ok", "fail", "fail"]);
    let query = pick(random, &["", "?{{due}}"]);
    let slow_retries = json!({"max_attempts": 3, "initial_delay": "95m", "max_delay": "95m", "jitter": "0%"});
    let mut task = json!({
        "schedule": schedule,
        "callback": {"url": sink.url(&format!("/{receiver}/{query}")), "template": true},
        "retry": pick(random, &[json!("none"), slow_retries]),
    });

    // A job's result is lost with the old cluster, which would shift the later runs of a recurring task.
    match random.random_range(0..8) {
        0 | 1 if is_timer => {
            task["callback"] = json!({"url": sink.url("/accept/"), "completion": {"timeout": "6h", "rerun": false}});
        }
        2 => task["delivery"] = json!("at_most_once"),
        3 | 4 => task["flow"] = json!("held"),
        5 => task["callback"]["on_result"] = json!({"url": sink.url("/ok/result")}),
        _ => {}
    }
    task
}

/// Sends a random write. A task may refuse it.
async fn act(setup: &Setup, random: &mut StdRng, id: &str) {
    let backfill = json!({"from": "2026-12-31T20:00:00Z", "to": "2026-12-31T23:00:00Z"});
    let (method, action, body) = pick(
        random,
        &[
            (Method::POST, "/pause", json!({})),
            (Method::POST, "/pause", json!({"until": "2027-01-01T07:00:00Z"})),
            (Method::POST, "/resume", json!({})),
            (Method::POST, "/run", json!({})),
            (Method::POST, "/skip-next", json!({})),
            (Method::POST, "/touch", json!({"after": "130m"})),
            (Method::POST, "/backfill", backfill),
            (Method::PATCH, "", json!({"name": "edited"})),
            (Method::PATCH, "?restart=true", json!({"schedule": {"after": "2h"}})),
        ],
    );
    setup.call(method, &format!("/v1/tasks/{id}{action}"), body).await;
}

async fn open_failures(setup: &Setup) -> Vec<Value> {
    let page: Value = setup.get("/v1/fires?page_size=1000").await.parse().expect("JSON");
    assert!(page["next_page_token"].is_null(), "{page}");
    let named = |failure: &Value| json!({"task": failure["task"], "fire_id": failure["fire_id"]});
    page["fires"].as_array().expect("a list").iter().map(named).collect()
}

async fn retry(setup: &Setup, failures: &[Value]) {
    for failure in failures {
        let body = json!({"fires": [failure]});
        setup.call(Method::POST, "/v1/fires:redrive", body).await;
    }
}

async fn with_random_past(random: &mut StdRng, ids: &[String]) -> Setup {
    let setup = Setup::new().await;
    setup.put("calendars/days", json!({"weekend": ["sun"]})).await;
    for id in ids {
        setup
            .put(&format!("tasks/{id}"), random_task(random, &setup.sink))
            .await;
    }

    for round in 0..ROUNDS {
        for id in ids {
            if random.random_ratio(1, 4) {
                act(&setup, random, id).await;
            }
        }
        // The due times that the first pause holds up are lost runs. The second pause lasts until after the export.
        match round {
            0 | 4 => drop(setup.types("flow pause held", 0, "")),
            3 => drop(setup.types("flow resume held", 0, "")),
            _ => {}
        }
        if round == ROUNDS - 1 {
            let mut failures = open_failures(&setup).await;
            failures.retain(|_| random.random_ratio(1, 4));
            retry(&setup, &failures).await;
        }
        advance(&setup, &format!("{MINUTES_PER_ROUND}m"));
    }
    setup
}

/// Lets time pass, repairs the receivers, ends the pauses and retries all failures. Returns the requests that `sink`
/// has accepted meanwhile, and the failures that were retried.
async fn finish_work(setup: &Setup, sink: &Sink, ids: &[String]) -> BTreeSet<String> {
    let earlier = sink.count();
    advance(setup, "2h");

    for id in ids {
        let path = format!("/v1/tasks/{id}");
        let task: Value = setup.get(&path).await.parse().expect("JSON");
        if let Some(url) = task["callback"]["url"].as_str() {
            let url = url.replace("/fail/", "/ok/").replace("/accept/", "/ok/");
            setup
                .call(Method::PATCH, &path, json!({"callback": {"url": url}}))
                .await;
            setup.call(Method::POST, &format!("{path}/resume"), json!({})).await;
        }
    }
    setup.types("flow resume held", 0, "");
    advance(setup, "7h");

    let failures = open_failures(setup).await;
    retry(setup, &failures).await;
    advance(setup, "1m");
    assert_eq!(open_failures(setup).await, [json!(null); 0]);

    let arrivals = sink.arrivals().into_iter().skip(earlier);
    let done = arrivals.filter(|arrival| arrival.path == "/ok/");
    let done: Vec<_> = done
        .map(|run| format!("{} {} {}", run.task, run.fire, run.query))
        .collect();
    let distinct: BTreeSet<_> = done.iter().cloned().collect();
    assert_eq!(done.len(), distinct.len(), "no run is done twice");

    let retried = failures.iter().map(|failure| format!("retried {failure}"));
    distinct.into_iter().chain(retried).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn after_an_export_and_an_import_the_same_work_is_done_as_without_them() {
    let ids: Vec<String> = (0..TASKS).map(|number| format!("t{number}")).collect();
    let old = with_random_past(&mut random(118), &ids).await;

    let new = Setup::new().await;
    new.advance(&format!("{}m", ROUNDS * MINUTES_PER_ROUND));
    let file = Exported::of(&old);
    for _ in 0..2 {
        file.import(&new, "", 0, "0 with an id in use, 0 overdue, 0 rejected");
    }

    // Both clusters call the same receivers, one after the other.
    let with_import = finish_work(&new, &old.sink, &ids).await;
    let without = finish_work(&old, &old.sink, &ids).await;
    assert!(without.len() > 3 * TASKS, "{without:?}");

    let missing: Vec<_> = without.difference(&with_import).collect();
    let surplus: Vec<_> = with_import.difference(&without).collect();
    assert!(
        missing.is_empty() && surplus.is_empty(),
        "missing: {missing:#?}, surplus: {surplus:#?}"
    );
}
