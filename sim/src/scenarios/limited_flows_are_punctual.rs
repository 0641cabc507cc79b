//! The nodes are 25 ms apart. A flow with a rate and one with a concurrency get one run a second, on any node. Their runs start as
//! punctually as those of a flow without limits.

use hyper::Method;

use crate::history::{Task, true_us};
use crate::net::Link;
use crate::stage::{Stage, once};

const APART_US: u64 = 25_000;
const RUNS: u64 = 60;
/// The first runs teach each node how far away the ledger is.
const WARM_UP: u64 = 20;
const LATER_US_MAX: u64 = 10_000;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut client = stage.client(0, 0);
    for (name, limits) in [("rated", r#"{"rate":"20/s"}"#), ("counted", r#"{"concurrency":1}"#)] {
        let set = client.send(Method::PUT, &format!("/v1/flows/{name}"), limits.to_owned()).await;
        stage.demand(set.is_some_and(|set| set["name"].is_string()), "the flow has its limits");
    }
    let first = stage.now_secs() + 6;
    for flow in ["free", "rated", "counted"] {
        let task = |run| {
            let mut task = once(format!("{flow}-{run}"), first + run, &format!("http://ok.test/flows/{flow}"));
            // Only `/v1` has flows.
            task.rules.is_watched = true;
            task
        };
        client.create_all((0..RUNS).map(task).collect::<Vec<Task>>()).await;
    }
    for from in 0..3 {
        for to in stage.others(from) {
            let far = Link {
                extra_us: APART_US,
                ..Link::default()
            };
            stage.net.set_link(from, to, far);
        }
    }
    stage.sleep_ms((RUNS + 8) * 1_000).await;
    // Two of three runs have their ledger on another node, so the upper quartile is one of them.
    let lateness_us = |flow: &str| {
        let late = |run| Some(stage.attempts(&format!("{flow}-{run}")).first()?.decided_us - true_us((first + run) * 1_000));
        let mut all: Vec<u64> = (WARM_UP..RUNS).map(|run| late(run).unwrap_or(u64::MAX)).collect();
        all.sort_unstable();
        all[all.len() * 3 / 4]
    };
    let free_us = lateness_us("free");
    for flow in ["rated", "counted"] {
        let own_us = lateness_us(flow);
        stage.demand(own_us <= free_us + LATER_US_MAX, &format!("{flow} is {own_us} us late, a free flow {free_us}"));
    }
    stage.net.heal();
    stage.recover(5_000).await;
}
