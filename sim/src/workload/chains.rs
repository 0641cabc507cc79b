//! Tasks with a fixed delay, which a client edits, pauses, cancels and runs by hand.

use hyper::Method;
use serde_json::{Value, json};

use crate::history::chains::{DELAYS_MS, PREFIX};
use crate::stage::{Client, Stage};

/// Number of the client.
const CLIENT: usize = 78;
/// The receiver of each task, which is also the end of the task's id.
const RECEIVERS: [&str; 5] = ["long", "flaky", "broken", "late", "pool"];
/// Most attempts of a create while there is no fault.
const TRIES_MAX: usize = 30;

/// Creates the tasks. The cluster must have no faults yet.
pub async fn set_up(stage: &Stage) {
    let mut client = stage.client(CLIENT, 0);
    for receiver in RECEIVERS {
        let mut task = json!({
            "schedule": schedule(DELAYS_MS[0]),
            "callback": { "url": format!("http://{receiver}.test/") },
            "retry": "quick",
        });
        match receiver {
            "late" => task["delivery"] = json!("at_most_once"),
            "pool" => task["callback"]["completion"] = json!({ "timeout": "20s", "heartbeat": "5s" }),
            _ => {}
        }
        create(stage, &mut client, receiver, &task).await;
    }
}

async fn create(stage: &Stage, client: &mut Client, receiver: &str, task: &Value) {
    let path = format!("/v1/tasks/{PREFIX}{receiver}");
    for _ in 0..TRIES_MAX {
        let response = client.ask_for(Method::PUT, &path, task.to_string()).await;
        if response.is_some_and(|response| response["revision"].is_u64()) {
            return;
        }
        stage.sleep_ms(500).await;
    }
    stage.demand(false, &format!("{path} can be created"));
}

/// Makes `calls` random calls on the tasks, each through a random node.
pub async fn disturb(stage: &Stage, calls: usize) {
    let mut dice = stage.dice("chains");
    let mut client = stage.client(CLIENT, 0);

    for number in 0..calls {
        stage.sleep_ms(dice.within(0..2_000)).await;
        client.turn_to(dice.index(stage.options.nodes));

        let (method, action, body) = match dice.index(6) {
            0 => (Method::PATCH, "", json!({ "name": format!("edit {number}") })),
            1 => {
                let until = xcron_types::instant::rfc3339_ms((stage.now_secs() + 5) * 1_000);
                (Method::POST, "/pause", json!({ "until": until }))
            }
            2 => (Method::POST, "/run", json!({})),
            3 => (Method::POST, "/cancel-run", json!({})),
            _ => {
                let delay_ms = dice.pick(&DELAYS_MS);
                (Method::PATCH, "", json!({ "schedule": schedule(delay_ms) }))
            }
        };

        let path = format!("/v1/tasks/{PREFIX}{}{action}", dice.pick(&RECEIVERS));
        client.ask_for(method, &path, body.to_string()).await;
    }
}

fn schedule(delay_ms: u64) -> Value {
    json!({ "every": format!("{delay_ms}ms"), "fixed_delay": true })
}
