//! Tasks are deleted, updated and paused after their leader has read them in advance. Others are updated by another leader, before the
//! first one leads again. Each runs as it is at its due time.

use crate::history::{Call, CallResult, Task, true_us};
use crate::options::Options;
use crate::stage::{Stage, once};

const TASKS: usize = 16;
const UPDATED: &str = r#"{"updated":true}"#;

/// One group, whose tasks are read long before they are due.
pub(super) fn options(seed: u64) -> Options {
    let mut options = Options {
        groups: 1,
        ..Options::without_faults(seed, 3)
    };
    (options.config.fire.prepare_ms, options.config.fire.window_ms) = (200_000, 400_000);
    options
}

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let (second, first) = (stage.now_secs() + 90, stage.leader_of("any").await);
    let tasks: Vec<Task> = (0..TASKS).map(|number| once(format!("ready-{number}"), second, "http://ok.test/")).collect();
    let (others, mut client) = (stage.others(first), stage.client(0, first));
    let last = once("last".to_owned(), second, "http://ok.test/");
    client.create_all(tasks.iter().chain([&last]).cloned().collect()).await;
    stage.sleep_ms(2_500).await;
    let updated = |task: &Task| Task {
        body: UPDATED.to_owned(),
        ..task.clone()
    };
    for part in tasks.chunks(4) {
        let calls = [
            Call::Delete(part[0].id.clone()),
            Call::Rearm {
                task: updated(&part[0]),
                revives: true,
            },
            Call::Update {
                task: updated(&part[1]),
                replaces: None,
            },
            Call::Pause(part[2].id.clone()),
            Call::Resume(part[2].id.clone()),
        ];
        for call in calls {
            let result = client.call(call).await;
            stage.demand(!matches!(result, CallResult::Unknown), "the change has a result");
        }
    }
    stage.breaks(Some(first), "Partition");
    stage.isolate(&[first]);
    stage.sleep_ms(6_000).await;
    for part in tasks.chunks(4) {
        client.update_surely(updated(&part[3]), &others).await;
    }
    stage.net.heal();
    stage.fixed(3_000);
    stage.until_planned(first, 3, 3).await;
    stage.demand(stage.leader(0) == Some(first) && stage.now_secs() < second, "the first leader is back in time");
    // Too late to be read again, which would hide a stale row.
    stage.sleep_ms(true_us(second * 1_000 - 100).saturating_sub(stage.now_us()) / 1_000).await;
    client.update_surely(updated(&last), &[first]).await;
    stage.sleep_ms(3_000).await;
    for (number, task) in tasks.iter().chain([&last]).enumerate() {
        let bodies: Vec<String> = stage.attempts(&task.id).into_iter().map(|attempt| attempt.body).collect();
        let wanted = if number % 4 == 2 { &task.body } else { UPDATED };
        stage.demand(bodies == [wanted], &format!("{} ran once, as it is: {bodies:?}", task.id));
    }
    stage.recover(5_000).await;
}
