//! One of three nodes is drained while gossip still calls another one alive that has crashed. The drain waits until that one is back.

use crate::stage::{Act, Stage, once};

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    // Of two nodes, the one with the lower id is to keep the vote.
    let mut nodes = [0, 1, 2];
    nodes.sort_by_key(|node| stage.nodes()[*node].node_id);
    let [stays, drains, crashes] = nodes;
    let task = once("meanwhile", stage.now_secs() + 10, "http://ok.test/");
    stage.client(0, stays).create_surely(task).await;
    stage.breaks(Some(crashes), "Kill");
    stage.act(Act::Kill(crashes)).await;
    stage.sleep_ms(stage.dice("pause").within(0..1_500)).await;
    stage.demand(stage.drain(drains, stays).await, "the drain was accepted");
    stage.sleep_ms(15_000).await;
    let voters = stage.voters_of(stays).await;
    let are_all_kept = !voters.is_empty() && voters.iter().all(|voters| voters.len() == 3);
    stage.demand(are_all_kept, &format!("every group keeps its voters: {voters:?}"));
    stage.restart(crashes).await;
    let has_ended = stage.until_or("the drain", 60_000, |shown| !shown[drains].is_running).await;
    stage.demand(has_ended, "the drain ends when the other node is back");
    stage.until_planned(stays, 1, 2).await;
    stage.fixed(0);
    stage.sleep_ms(20_000).await;
    stage.look_at(&[stays, crashes]).await;
}
