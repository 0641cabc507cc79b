//! A shop is unreachable until its runs have backed off for minutes. Leaders crash during the outage and during the
//! recovery, and the shop flaps. One path hangs and another host fails for good. I46 checks the recovery.

use crate::history::Call;
use crate::stage::{Act, Stage, once};

const ORDERS: u64 = 120;
/// Backoff alone makes nine or ten attempts in this scenario.
const MEAN_ATTEMPTS_MAX: u64 = 14;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut dice = stage.dice("outage");
    let mut client = stage.client(0, 1);
    stage.breaks(None, "Outage");
    stage.targets.set_outage("ok-shop", true);

    let second = stage.now_secs() + 10;
    for number in 0..ORDERS {
        let url = match number % 20 {
            0 => "http://broken.test/release".to_owned(),
            1 => "http://ok-shop.test/hang".to_owned(),
            _ => format!("http://ok-shop.test/orders/{number}/release"),
        };
        let mut task = once(format!("order-{number}"), second + number % 7, &url);
        task.rules.is_persistent = true;
        task.at_most_once = number % 20 == 2;
        client.create_surely(task).await;
    }

    stage.sleep_ms(dice.within(130_000..150_000)).await;
    client.call(Call::Delete("order-3".into())).await;
    client.call(Call::Pause("order-4".into())).await;
    crash_leader_of(&stage, "order-5").await;
    stage.sleep_ms(130_000).await;

    stage.targets.set_outage("ok-shop", false);
    stage.sleep_ms(dice.within(0..8_000)).await;
    stage.targets.set_outage("ok-shop", true);
    stage.sleep_ms(dice.within(0..20_000)).await;
    stage.targets.set_outage("ok-shop", false);
    crash_leader_of(&stage, "order-6").await;
    stage.recover(65_000).await;

    let attempts = stage.recorder.lock().attempts.len() as u64;
    stage.demand(attempts <= MEAN_ATTEMPTS_MAX * ORDERS, &format!("the cost is near that of backoff: {attempts}"));
    stage.demand(stage.attempts("order-4").iter().all(|attempt| !attempt.is_sent), "a paused task is not sent");

    client.call(Call::Resume("order-4".into())).await;
    stage.sleep_ms(3_000).await;
    stage.demand(stage.attempts("order-4").iter().any(|attempt| attempt.is_sent), "a resumed task is sent at once");
}

async fn crash_leader_of(stage: &Stage, task: &str) {
    let leader = stage.leader_of(task).await;
    stage.breaks(Some(leader), "Kill");
    stage.act(Act::Kill(leader)).await;
    stage.sleep_ms(3_000).await;
    stage.restart(leader).await;
    stage.ready(leader).await;
}
