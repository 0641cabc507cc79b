//! Some targets are unreachable when their tasks are due, and come back before the last retry. One does not: its failed fires are
//! sent again later. A leader crashes between two attempts.

use crate::history::{Answered, Attempt, Call, Task};
use crate::stage::{Act, Stage, once};

/// Tasks of each kind.
const TASKS: u64 = 15;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut client = stage.client(0, 1);
    let second = stage.now_secs() + 3;
    stage.targets.set_outage("away", true);
    stage.targets.set_outage("lost", true);
    for number in 0..TASKS {
        for name in ["away", "lost", "busy", "broken"] {
            let task = once(format!("{name}-{number}"), second + number % 3, &format!("http://{name}.test/"));
            client.create_surely(task).await;
        }
    }
    stage.sleep_ms(7_000).await;
    // Between the first and the second attempt, or between the second and the third.
    let dies = stage.leader_of("away-0").await;
    stage.breaks(Some(dies), "Kill");
    stage.act(Act::Kill(dies)).await;
    stage.sleep_ms(1_000).await;
    stage.targets.set_outage("away", false);
    stage.sleep_ms(2_000).await;
    stage.restart(dies).await;
    stage.ready(dies).await;
    stage.sleep_ms(60_000).await;
    let most = usize::from(stage.options.config.retry.attempts_max);
    let is_ok = |attempt: &Attempt| attempt.answered == Answered::Status(200);
    for number in 0..TASKS {
        for name in ["away", "busy"] {
            let attempts = stage.attempts(&format!("{name}-{number}"));
            let is_delivered = attempts.len() > 1 && attempts.last().is_some_and(is_ok);
            stage.demand(is_delivered, &format!("a retry reaches the target: {attempts:?}"));
        }
        for name in ["lost", "broken"] {
            let attempts = stage.attempts(&format!("{name}-{number}"));
            let numbers: std::collections::BTreeSet<_> = attempts.iter().map(|attempt| attempt.attempt).collect();
            stage.demand(
                numbers.len() == most && !attempts.iter().any(is_ok),
                &format!("{most} attempts are made, and no more: {attempts:?}"),
            );
        }
    }
    stage.targets.set_outage("lost", false);
    // The URL of one is corrected first.
    client.update(Task { body: r#"{"corrected":true}"#.into(), ..once("lost-0", second, "http://ok.test/") }, None).await;
    for (id, fire_id) in client.failed_fires().await {
        if id.starts_with("lost") {
            client.call(Call::Redrive { id, fire_id }).await;
        }
    }
    stage.sleep_ms(3_000).await;
    for number in 0..TASKS {
        let attempts = stage.attempts(&format!("lost-{number}"));
        let is_sent_again = attempts.last().is_some_and(|last| last.trigger == "redrive" && is_ok(last));
        stage.demand(is_sent_again, &format!("a failed fire reaches the target at last: {attempts:?}"));
    }
    let is_corrected = stage.attempts("lost-0").iter().filter(|attempt| attempt.url == "http://ok.test/").count() == 1;
    stage.demand(is_corrected, "a corrected task is sent once, to its new URL");
    stage.recover(20_000).await;
}
