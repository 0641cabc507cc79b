//! The timers' flow has a concurrency of 3. One wave of orders comes due, and a larger one a second later. Few orders of
//! the second wave overtake one of the first, whichever nodes have them.

use hyper::Method;

use crate::stage::{Stage, once};

const URL: &str = "http://late.test/flows/timers-0123456789abcdef:release";
const FIRST_WAVE: usize = 30;
const ORDERS: usize = 120;
const OVERTAKING_MAX: usize = 12;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut client = stage.client(0, 0);
    let limits = r#"{"concurrency":3}"#.to_owned();
    let set = client.send(Method::PUT, "/v1/flows/timers-0123456789abcdef", limits).await;
    stage.demand(set.is_some_and(|set| set["name"].is_string()), "the flow has its limits");

    let due = stage.now_secs() + 5;
    let order = |number| {
        let mut task = once(format!("order-{number}"), due + u64::from(number >= FIRST_WAVE), URL);
        // Only `/v1` has flows.
        task.rules.is_watched = true;
        task
    };
    client.create_all((0..ORDERS).map(order).collect()).await;
    stage.breaks(None, "Limited");
    stage.sleep_ms(40_000).await;

    let sent_us = |number| stage.attempts(&format!("order-{number}")).first().map_or(u64::MAX, |attempt| attempt.at_us);
    let first_wave_end_us = (0..FIRST_WAVE).map(sent_us).max().unwrap_or(0);
    let overtaking = (FIRST_WAVE..ORDERS).filter(|number| sent_us(*number) <= first_wave_end_us).count();
    stage.demand(overtaking <= OVERTAKING_MAX, &format!("few later orders go first, not {overtaking}"));
    stage.recover(5_000).await;
}
