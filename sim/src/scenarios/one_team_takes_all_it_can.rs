//! One namespace has more hanging flows than places and windows hold, fills its share of the directory, opens event streams, and
//! asks for long lists and far explanations. Another one has 500 fires a second, which are hardly later than before, and none of its
//! calls fails.

use futures_util::future::{join, join_all};
use hyper::Method;
use serde_json::{Value, json};
use xcron_server::config::Config;

use crate::history::{CallResult, Task, true_us};
use crate::options::Options;
use crate::stage::{Client, Stage, once};

/// Flows of the first team, all to one host that hangs. Each of the four groups holds 256 due tasks in memory.
const FLOWS: usize = 1_600;
const STREAMS: usize = 24;
/// The second team's fires. Half of them come before the first team begins.
const PER_SECOND: usize = 500;
const SECONDS: usize = 4;
const P99_RISE_US: u64 = 100_000;
const ALL_TRIED_SECS: u64 = 300;

pub(super) fn options(seed: u64) -> Options {
    let mut config = Config::default();
    config.retry.is_stated = true;
    config.fire.window_tasks_max = 1_024;
    config.fire.in_flight_max = 256;
    config.connections_max = 16;
    Options {
        config,
        ..Options::without_faults(seed, 3)
    }
}

pub(super) async fn play(stage: Stage) {
    play_with(stage, PER_SECOND, ALL_TRIED_SECS).await;
}

/// The second team has `per_second` fires a second. Every hanging task must be attempted within `all_tried_secs`.
pub(super) async fn play_with(stage: Stage, per_second: usize, all_tried_secs: u64) {
    stage.found_at_rest(3).await;
    let mut operator = stage.client(0, 0);
    let (a, b) = (token(&mut operator, "a").await, token(&mut operator, "b").await);
    stage.sleep_ms(3_000).await;
    let client = |number: usize, token: &str| {
        let mut client = stage.client(number, 0);
        client.token = Some(token.to_owned());
        client
    };
    let (mut first, mut second) = (client(1, &a), client(2, &b));
    let due = stage.now_secs() + 10;
    let hangs = |n: usize| once(format!("a/t{n}"), due, &format!("http://hang.test/flows/f{n}"));
    let seconds: [u64; SECONDS] = [due - 3, due - 2, due + 2, due + 3];
    let healthy = |n: usize| once(format!("b/t{n}"), seconds[n / per_second], "http://ok.test/");
    create(&mut first, (0..FLOWS).map(hangs).collect()).await;
    create(&mut second, (0..per_second * SECONDS).map(healthy).collect()).await;
    let generations: Vec<_> = (0..4).map(|group| stage.generation(group)).collect();
    stage.sleep_ms(true_us(due * 1_000).saturating_sub(stage.now_us()) / 1_000).await;
    let streams = (0..STREAMS).map(|number| {
        let mut listener = client(3 + number, &a);
        async move { listener.ask_for(Method::GET, "/v1/events", String::new()).await }
    });
    let requests = join(join_all(streams), ask_for_much(&mut first));
    join(requests, go_on_working(&stage, &mut second)).await;
    let [before, after] = [0..due * 1_000, due * 1_000..u64::MAX].map(|span| {
        let history = stage.recorder.lock();
        let healthy = history.attempts.iter().filter(|attempt| attempt.task.starts_with("b/"));
        let within = healthy.filter(|attempt| span.contains(&attempt.due_ms));
        let mut late_us: Vec<u64> = within.map(|attempt| attempt.at_us.saturating_sub(true_us(attempt.due_ms))).collect();
        late_us.sort_unstable();
        let is_complete = late_us.len() == per_second * SECONDS / 2;
        is_complete.then(|| late_us[late_us.len() * 99 / 100])
    });
    stage.describe(format!("p99 lateness: {before:?} us alone, {after:?} us beside the first team"));
    let is_in_time = before.zip(after).is_some_and(|(before, after)| after < before + P99_RISE_US);
    stage.demand(is_in_time, "all fire once, and hardly later than before");
    let is_steady = (0..4).map(|group| stage.generation(group)).eq(generations);
    stage.demand(is_steady, "no group has lost its leader");
    // The fires that the windows have dropped still come.
    let is_tried = || (0..FLOWS).all(|n| !stage.attempts(&format!("a/t{n}")).is_empty());
    for _ in 0..all_tried_secs / 10 {
        stage.sleep_ms(10_000).await;
        if is_tried() {
            break;
        }
    }
    stage.demand(is_tried(), "every hanging task is attempted");
    for n in 0..FLOWS {
        first.delete(&format!("a/t{n}")).await;
    }
    stage.fixed(0);
    stage.sleep_ms(30_000).await;
}

async fn token(operator: &mut Client, namespace: &str) -> String {
    let body = json!({"name": namespace, "scope": "operate", "namespace": namespace}).to_string();
    let made = operator.send(Method::POST, "/v1/tokens", body).await;
    let made = made.expect("a cluster at rest answers");
    made["token"].as_str().expect("it has the token").to_owned()
}

async fn create(client: &mut Client, tasks: Vec<Task>) {
    for part in tasks.chunks(200) {
        client.create_all(part.to_vec()).await;
    }
}

async fn ask_for_much(client: &mut Client) {
    for round in 0..100 {
        let flow = format!("/v1/flows/http%3A%2F%2Fh{round}{}", "x".repeat(2_000));
        client.ask_for(Method::PUT, &flow, r#"{"rate":"1/s"}"#.to_owned()).await;
        if round % 20 == 0 {
            for path in ["/v1/tasks?page_size=1000", "/v1/tasks/t0/explain?due=9999-06-01T00:00:00Z"] {
                client.ask_for(Method::GET, path, String::new()).await;
            }
        }
    }
}

/// Each call has a new connection.
async fn go_on_working(stage: &Stage, client: &mut Client) {
    let succeeds = |answer: Option<Value>| answer.is_some_and(|answer| answer["code"].is_null());
    for round in 0..8 {
        stage.sleep_ms(1_000).await;
        client.hang_up();
        let task = once(format!("b/later{round}"), stage.now_secs() + 50_000, "http://ok.test/");
        client.create_all(vec![task]).await;
        let paused = client.ask_for(Method::POST, &format!("/v1/flows/f{round}/pause"), String::new()).await;
        let listed = client.ask_for(Method::GET, "/v1/tasks", String::new()).await;
        stage.demand(succeeds(paused) && succeeds(listed), "the other team pauses a flow, and lists its tasks");
    }
    let has_failed = stage.recorder.lock().ops.iter().any(|op| op.result != CallResult::Done);
    stage.demand(!has_failed, "every task was created");
}
