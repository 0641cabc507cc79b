//! A node's data directory is replaced by an older backup, which lacks votes and entries that the node has confirmed. The
//! other nodes report this to it. It must refuse to run at each start, until its directory is removed and it joins as a new
//! node.
//!
//! Before that, the ledger moves to new clusters in the two right ways: by an import, and by a restore of the whole cluster.

use crate::stage::{Act, Stage, once};
use crate::workload::ledger::Accountant;

/// Tasks that are created after the backup.
const TASKS: usize = 12;
/// Longest time until the node must stop, in milliseconds.
const ENDS_MS: u64 = 8_000;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut accountant = Accountant::set_up(&stage).await;
    accountant.work(40_000).await;
    accountant.export_and_import().await.expect("the import succeeds");
    accountant.work(30_000).await;
    accountant.back_up_and_restore().await.expect("the restore succeeds");
    accountant.work(20_000).await;
    stage.until_planned(0, 3, 3).await;
    let mut dice = stage.dice("copies");
    let node = dice.index(3);
    stage.stop(node).await;
    stage.act(Act::BackUp(node)).await;
    stage.restart(node).await;
    stage.ready(node).await;
    let mut client = stage.client(0, node);
    for number in 0..TASKS {
        let second = stage.now_secs() + 40;
        client.create_surely(once(format!("after-{number}"), second, "http://ok.test/")).await;
    }
    // Wait until all replicas exist, because one is lost now.
    stage.until_planned(node, 3, 3).await;
    stage.breaks(Some(node), "RestoreBackup");
    stage.act(if dice.chance(500) { Act::Kill(node) } else { Act::LosePower(node) }).await;
    stage.act(Act::RestoreBackup(node)).await;
    for _ in 0..2 {
        stage.restart(node).await;
        let ends = stage.until_or("the node to end", ENDS_MS, |shown| !shown[node].is_running);
        let ends = ends.await;
        stage.demand(ends, &format!("node {node} refuses the restored data: {:?}", stage.nodes()[node]));
    }
    stage.act(Act::Wipe(node)).await;
    stage.restart_as_new(node).await;
    stage.ready(node).await;
    stage.recover(50_000).await;
    accountant.read().await;
}
