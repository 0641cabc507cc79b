//! A target has a rate, and always more due tasks than that. Each node is killed once, so also the one with the ledger. Every ten
//! seconds have the rate's callbacks, within five percent in both directions.

use hyper::Method;

use crate::options::Options;
use crate::stage::{Act, Stage, once};

/// Callbacks in a second, and for how many seconds there are tasks.
const RATE: usize = 100;
const SECONDS: usize = 75;
const WINDOW_US: u64 = 10_000_000;

/// Enough groups for each node to lead about a third.
pub(super) fn options(seed: u64) -> Options {
    Options {
        groups: 16,
        ..Options::without_faults(seed, 3)
    }
}

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut client = stage.client(0, 0);
    let set = client
        .send(
            Method::PUT,
            "/v1/flows/http%3A%2F%2Fok.test",
            format!(r#"{{"rate":"{RATE}/s"}}"#),
        )
        .await;
    stage.demand(set.is_some_and(|set| set["name"].is_string()), "the flow has its rate");
    let due = stage.now_secs() + 15;
    for part in 0..SECONDS {
        let tasks = (0..RATE).map(|number| once(format!("rated-{part}-{number}"), due, "http://ok.test/"));
        client.create_all(tasks.collect()).await;
    }
    stage.breaks(None, "Crash");
    stage.sleep_ms((due + 2).saturating_sub(stage.now_secs()) * 1_000).await;
    let mut dice = stage.dice("crashes");
    for node in [0, 1, 2] {
        stage.act(Act::Kill(node)).await;
        stage.sleep_ms(3_000).await;
        stage.restart(node).await;
        stage.sleep_ms(dice.within(17_000..18_000)).await;
    }
    let sent = |attempt: &crate::history::Attempt| attempt.is_sent.then_some(attempt.at_us);
    let mut times: Vec<u64> = stage.recorder.lock().attempts.iter().filter_map(sent).collect();
    times.sort_unstable();
    let ends = times
        .iter()
        .map(|from_us| times.partition_point(|at_us| *at_us < from_us + WINDOW_US));
    let counts = ends
        .enumerate()
        .filter(|(_, end)| *end < times.len())
        .map(|(first, end)| end - first);
    let (least, most) = (counts.clone().min().unwrap_or(0), counts.max().unwrap_or(0));
    let what = format!("ten seconds had {least} to {most} callbacks");
    stage.demand(least >= RATE * 95 / 10 && most <= RATE * 105 / 10, &what);
    stage.describe(what);
    stage.sleep_ms(20_000).await;
    stage.recover(5_000).await;
}
