//! Random tasks in every state are read and written back. Each has a twin that nobody edits, and must run like it.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::edits::*;
use crate::harness::random;

const RECEIVERS: [&str; 5] = ["ok", "fail/once", "fail/retried", "gone", "accept"];

fn schedules() -> [Value; 8] {
    [
        json!({"after": "10m"}),
        json!({"after": "40m"}),
        json!({"at": "2027-01-01T00:10:00Z"}),
        json!({"at": "2027-01-01T00:40:00Z"}),
        json!({"cron": "10 8 * * *", "timezone": "Asia/Shanghai", "exclude": [{"cron": "* * 1 6 *"}], "max_runs": 9}),
        json!({"every": "10m", "max_runs": 1}),
        json!({"every": "15m", "fixed_delay": true}),
        json!({"manual": true}),
    ]
}

fn random_task(random: &mut StdRng, sink: &Sink, schedule: &Value, receiver: &str) -> Value {
    let mut task =
        json!({"schedule": schedule, "retry": "none", "callback": {"url": sink.url(&format!("/{receiver}"))}});
    match receiver {
        "fail/retried" => {
            task["retry"] =
                json!({"max_attempts": 2, "initial_delay": "30m", "max_delay": "30m", "max_age": "2h", "jitter": "0%"});
        }
        "accept" => task["callback"]["completion"] = json!({"timeout": "5h"}),
        _ => {}
    }

    if random.random() {
        task["callback"]["headers"] = json!({"authorization": "secret"});
    }
    if random.random() {
        task["callback"]["body"] = json!({"coupon": null});
    }
    if schedule["cron"].is_string() && random.random() {
        task["period"] = json!({"unit": "day"});
    } else if receiver == "ok" && random.random() {
        task["delivery"] = json!("at_most_once");
    }
    task
}

/// Creates a task and its twin for each schedule and receiver, and lets them reach their states. Returns the tasks' ids.
pub(in crate::edits) async fn populate(shop: &Shop, random: &mut StdRng) -> Vec<String> {
    let mut ids = Vec::new();
    for schedule in schedules() {
        for receiver in RECEIVERS {
            let id = format!("edited-{}", ids.len());
            let task = random_task(random, &shop.sink, &schedule, receiver);
            tokio::join!(shop.put(&id, task.clone()), async {
                shop.put(&format!("twin-{id}"), task.clone()).await
            });
            ids.push(id);
        }
    }
    shop.advance(20).await;

    let mut client = client_of(&shop.node);
    for id in &ids {
        let (action, body) = match random.random_range(0..6) {
            0 | 1 => ("touch", r#"{"after":"25m"}"#),
            2 => ("pause", r#"{"until":"2027-01-01T00:45:00Z"}"#),
            3 => ("skip-next", "{}"),
            _ => continue,
        };
        for prefix in ["", "twin-"] {
            // Some states refuse some actions.
            let path = format!("/v1/tasks/{prefix}{id}/{action}");
            client.request(Method::POST, &path, body).await.expect("a response");
        }
    }
    ids
}

#[tokio::test(flavor = "multi_thread")]
async fn a_task_that_is_written_back_changes_only_where_it_was_edited() {
    let shop = Shop::open().await;
    let mut random = random(104);
    let ids = populate(&shop, &mut random).await;
    let tasks = shop.node.client().tasks();

    let mut healths = BTreeSet::new();
    for id in &ids {
        let path = format!("tasks/{id}");
        let mut wanted = shop.get(&path).await;
        healths.insert(wanted["health"].to_string());

        for (suffix, revision) in [("", 1), ("/new", 2)] {
            let mut read = tasks.get(id).await.expect("it exists");
            read.definition.callback.url += suffix;
            wanted["callback"]["url"] = json!(read.definition.callback.url);

            match random.random_range(0..3) {
                0 => drop(shop.send(Method::PUT, &path, wanted.clone()).await),
                1 => drop(tasks.put(id, &read.definition).await.expect(id)),
                _ => drop(tasks.put(id, &read.definition).if_match(read.revision).await.expect(id)),
            }
            wanted["revision"] = json!(revision);
            assert_eq!(shop.get(&path).await, wanted);
        }
    }
    assert!(healths.len() >= 6, "{healths:?}");

    let attempts = shop.advance(30).await;
    let attempts_of = |id: &str| -> Vec<_> {
        let own = attempts.iter().filter(|attempt| attempt.task == id);
        own.map(|attempt| (attempt.due_at, attempt.attempt)).collect()
    };
    for id in &ids {
        assert_eq!(attempts_of(id), attempts_of(&format!("twin-{id}")), "{id}");
        for run in shop.sink.of(id).chunk_by(|first, next| first.due_ms == next.due_ms) {
            assert!(
                run.iter().all(|attempt| attempt.fire == run[0].fire),
                "{id} has a new run id"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_changes_only_the_url() {
    let shop = Shop::open().await;
    let mut before = Vec::new();
    for id in populate(&shop, &mut random(105)).await {
        before.push((shop.get(&format!("tasks/{id}")).await, id));
    }

    let old = shop.sink.url("");
    let new = shop.sink.url("/v2");
    let command = format!("task move {old} {new} --prefix edited --yes");
    shop.types(&command, 0, "tasks done\n");
    shop.types(&command, 0, "no tasks to change");

    for (mut wanted, id) in before {
        if wanted["status"] == "pending" || wanted["open_failures"].is_number() || wanted["period"].is_object() {
            wanted["callback"]["url"] = json!(wanted["callback"]["url"].as_str().expect("a URL").replace(&old, &new));
            wanted["revision"] = json!(2);
        }
        assert_eq!(shop.get(&format!("tasks/{id}")).await, wanted);
    }
}
