//! Five nodes send a backlog of timers to an application with three slots, and one node crashes meanwhile. Every timer is
//! delivered by its first attempt.

use crate::stage::{Act, Stage, once};

const URL: &str = "http://late-pool.test/flows/timers-0123456789abcdef:release";
const ORDERS: usize = 80;

pub(super) async fn play(stage: Stage) {
    stage.found(5).await;
    stage.until_planned(0, 3, 3).await;
    let due = stage.now_secs() + 5;
    let order = |number| {
        let mut task = once(format!("order-{number}"), due, URL);
        // Only `/v1` has flows.
        task.rules.is_watched = true;
        task
    };
    stage.client(0, 0).create_all((0..ORDERS).map(order).collect()).await;

    stage.breaks(None, "Busy");
    stage.sleep_ms(8_000).await;
    stage.breaks(Some(1), "Crash");
    stage.act(Act::Kill(1)).await;
    stage.sleep_ms(3_000).await;
    stage.restart(1).await;
    stage.sleep_ms(20_000).await;

    for number in 0..ORDERS {
        let attempts = stage.attempts(&format!("order-{number}"));
        let is_first = attempts.last().is_some_and(|attempt| attempt.attempt == 1);
        stage.demand(is_first, &format!("order-{number} is delivered by its first attempt"));
    }
    stage.recover(5_000).await;
}
