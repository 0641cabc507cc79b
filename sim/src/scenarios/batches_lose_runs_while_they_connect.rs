//! A target takes seconds to accept, while runs of its batches are deleted and updated. Those are not sent; the others are.

use crate::history::{Task, true_us};
use crate::stage::{Stage, once};

const ROUNDS: usize = 6;
const TASKS: usize = 24;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let (mut client, mut dice) = (stage.client(0, 0), stage.dice("changes"));
    for round in 0..ROUNDS {
        let second = stage.now_secs() + 3;
        let task = |number| {
            let target = if number < TASKS { "accept" } else { "coded" };
            let mut task = once(format!("burst-{round}-{number}"), second, &format!("http://{target}.test/"));
            task.rules.batch_max = Some(1_000);
            task
        };
        let tasks: Vec<Task> = (0..2 * TASKS).map(task).collect();
        client.create_all(tasks.clone()).await;
        stage.sleep_ms(true_us(second * 1_000).saturating_sub(stage.now_us()) / 1_000 + 10).await;
        for task in tasks.into_iter().take(6) {
            if dice.chance(500) {
                client.delete(&task.id).await;
            } else {
                let body = r#"{"updated":true}"#.to_owned();
                client.update(Task { body, ..task }, None).await;
            }
        }
        stage.sleep_ms(8_000).await;
    }
    let withdrawn = stage.recorder.lock().withdrawn.len();
    stage.demand(withdrawn > 0, "batches were withdrawn after they had connected");
    stage.recover(25_000).await;
}
