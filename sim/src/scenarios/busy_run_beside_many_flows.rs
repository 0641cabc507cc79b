//! A shop's receiver says that it is busy for one run, however often that is sent. A neighbour has a burst in more flows than a
//! window holds, to a host that hangs. The shop's other runs are in time.

use hyper::Method;
use serde_json::json;
use xcron_server::config::Config;

use crate::history::true_us;
use crate::options::Options;
use crate::stage::{Client, Stage, once};

/// The only group holds 256 due tasks in memory.
const FLOWS: usize = 300;
const BURST: usize = 1_200;
const ORDERS: u64 = 10;
const LATE_US: u64 = 1_000_000;

pub(super) fn options(seed: u64) -> Options {
    let mut config = Config::default();
    config.retry.is_stated = true;
    config.fire.window_tasks_max = 256;
    Options {
        config,
        groups: 1,
        ..Options::without_faults(seed, 1)
    }
}

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(1).await;
    let mut neighbour = team(&stage, 1, "neighbour").await;
    let mut shop = team(&stage, 2, "shop").await;
    stage.sleep_ms(3_000).await;

    let due = stage.now_secs() + 10;
    let price = |n: usize| once(format!("neighbour/t{n}"), due, &format!("http://hang.test/flows/f{}", n % FLOWS));
    let prices: Vec<_> = (0..BURST).map(price).collect();
    for part in prices.chunks(200) {
        neighbour.create_all(part.to_vec()).await;
    }
    let order = |n: u64| once(format!("shop/order{n}"), due + n, "http://ok-pool.test/release");
    let export = once("shop/export".to_owned(), due - 3, "http://ok-pool.test/full");
    shop.create_all((0..ORDERS).map(order).chain([export]).collect()).await;

    stage.breaks(None, "Busy");
    stage.sleep_ms(22_000).await;
    for n in 0..ORDERS {
        let attempts = stage.attempts(&format!("shop/order{n}"));
        let is_in_time = attempts.first().is_some_and(|attempt| attempt.at_us < true_us(attempt.due_ms) + LATE_US);
        stage.demand(is_in_time, &format!("order{n} is at most a second late"));
    }

    shop.delete("shop/export").await;
    for n in 0..BURST {
        neighbour.delete(&format!("neighbour/t{n}")).await;
    }
    stage.recover(15_000).await;
}

/// A client with a token for this namespace.
async fn team(stage: &Stage, number: usize, namespace: &str) -> Client {
    let body = json!({"name": namespace, "scope": "operate", "namespace": namespace}).to_string();
    let created = stage.client(0, 0).send(Method::POST, "/v1/tokens", body).await;
    let created = created.expect("a cluster at rest responds");

    let mut client = stage.client(number, 0);
    client.token = created["token"].as_str().map(str::to_owned);
    client
}
