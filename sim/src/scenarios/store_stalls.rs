//! The store of one node stalls, while its log and its heartbeats go on. The node gives its leaderships away, gets none back, and
//! says that it is not ready.

use std::collections::BTreeSet;

use crate::stage::{Stage, once};

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let stalled = stage.leader_of("any").await;
    let mut client = stage.client(0, stage.others(stalled)[0]);
    stage.breaks(Some(stalled), "StoreStalls");
    stage.disks[stalled].stall_store(true);
    let mut write = async |name: &str, secs| {
        for number in 0..secs {
            for id in 0..4 {
                client.create(once(format!("{name}-{number}-{id}"), stage.now_secs() + 3, "http://ok.test/")).await;
            }
            stage.sleep_ms(1_000).await;
        }
    };
    write("early", 15).await;
    let generations = || (0..stage.options.groups).map(|group| stage.generation(group)).collect::<Vec<_>>();
    let before = generations();
    write("late", 30).await;
    stage.demand(generations() == before, "no leadership moves while the store stays stalled");
    let reason = stage.not_ready(stalled).await;
    stage.demand(reason.is_some(), "the node answers, and says that it is not ready");
    stage.sleep_ms(4_000).await;
    let fired: BTreeSet<String> = (stage.recorder.lock().attempts.iter())
        .filter(|attempt| attempt.task.starts_with("late"))
        .map(|attempt| attempt.task.clone())
        .collect();
    stage.demand(fired.len() == 120, &format!("the other nodes fire all 120 tasks, not {}", fired.len()));
    stage.disks[stalled].stall_store(false);
    stage.recover(10_000).await;
}
