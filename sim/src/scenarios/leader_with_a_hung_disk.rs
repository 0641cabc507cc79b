//! The disk of a leader hangs, while its heartbeats go on. It can apply nothing, so it must let another node lead.

use crate::disk::Faults;
use crate::stage::{Act, Stage, once};

/// Duration of a sync, in microseconds: longer than the others may wait.
const SYNC_US: u64 = 30_000_000;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let leader = stage.leader_of("any").await;
    let mut client = stage.client(0, stage.others(leader)[0]);
    let due = stage.now_secs() + 15;
    client.create_surely(once("before", due, "http://ok.test/")).await;
    stage.breaks(Some(leader), "a hung disk");
    let hung = Faults {
        sync_us_min: SYNC_US,
        sync_us_max: SYNC_US,
        ..stage.options.disk
    };
    stage.act(Act::Disk(leader, hung)).await;
    while stage.now_secs() < due - 4 {
        client
            .create(once(format!("meanwhile-{}", stage.now_secs()), due, "http://ok.test/"))
            .await;
        stage.sleep_ms(1_000).await;
    }
    stage.sleep_ms(8_000).await;
    let has_fired = stage
        .recorder
        .lock()
        .attempts
        .iter()
        .any(|attempt| attempt.task.starts_with("meanwhile"));
    stage.demand(has_fired, "tasks are created and fired while the disk hangs");
    stage.act(Act::Disk(leader, stage.options.disk)).await;
    stage.sleep_ms(SYNC_US / 1_000).await;
    stage.recover(10_000).await;
}
