//! One namespace has a rate of attempts, and another one a number of callbacks in flight. Each has far more due tasks, on several
//! hosts. The cluster keeps to both quotas, and uses them.

use hyper::Method;
use serde_json::json;

use crate::stage::{Stage, once};

const RATE: usize = 200;
const IN_FLIGHT: usize = 40;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let teams = [
        ("rated", json!({"attempts_per_second": RATE}), "ok", 3 * RATE),
        ("counted", json!({"callbacks_in_flight": IN_FLIGHT}), "late", 3 * IN_FLIGHT),
    ];
    let due = stage.now_secs() + 15;
    for (number, (name, quota, host, count)) in teams.into_iter().enumerate() {
        let mut client = stage.client(number, 0);
        client.send(Method::PUT, &format!("/v1/namespaces/{name}"), quota.to_string()).await;
        let token = json!({"name": name, "scope": "write", "namespace": name}).to_string();
        let made = client.send(Method::POST, "/v1/tokens", token).await;
        client.token = made.and_then(|made| made["token"].as_str().map(str::to_owned));
        let task = |n: usize| once(format!("{name}/t{n}"), due, &format!("http://{host}{}.test/", n % 5));
        client.create_all((0..count).map(task).collect()).await;
    }
    stage.sleep_ms(25_000).await;
    let spans = |prefix: &str| -> Vec<(u64, u64)> {
        let history = stage.recorder.lock();
        let own = history.attempts.iter().filter(|attempt| attempt.task.starts_with(prefix));
        own.map(|attempt| (attempt.decided_us, attempt.ended_us.unwrap_or(u64::MAX))).collect()
    };
    let (rated, counted) = (spans("rated/"), spans("counted/"));
    stage.demand((rated.len(), counted.len()) == (3 * RATE, 3 * IN_FLIGHT), "every task fires once");
    let first_us = rated.iter().map(|(began, _)| *began).min().unwrap_or(0);
    let begun = rated.iter().filter(|(began, _)| *began < first_us + 1_000_000).count();
    // Those of one second begin at once, and those of the next follow evenly.
    stage.demand((RATE * 19 / 10..=2 * RATE).contains(&begun), &format!("the rate is used and kept: {begun}"));
    let at_once = |at: u64| counted.iter().filter(|(began, ended)| (*began..*ended).contains(&at)).count();
    let most = counted.iter().map(|(began, _)| at_once(*began)).max();
    stage.demand(most == Some(IN_FLIGHT), &format!("the callbacks in flight are used and kept: {most:?}"));
    stage.fixed(0);
    stage.sleep_ms(10_000).await;
}
