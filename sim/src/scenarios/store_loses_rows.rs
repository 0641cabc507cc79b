//! Stores lose rows without any error: first that of a follower, then that of the leader. Nobody asks for a verification. The
//! replicas are repaired, and the tasks fire.

use xcron_types::id::{GroupId, TaskId};
use xcron_storage::store::key::{self, Table};

use crate::options::Options;
use crate::stage::{Stage, once};

pub(super) fn options(seed: u64) -> Options {
    let mut options = Options::without_faults(seed, 3);
    options.groups = 1;
    options.config.store.verify_interval_secs = 4;
    options
}

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let (mut client, mut dice) = (stage.client(0, 0), stage.dice("lost"));
    let due = stage.now_secs() + 90;
    for id in ["of-follower", "of-leader"] {
        client.create_surely(once(id, due, "http://ok.test/")).await;
        stage.sleep_ms(3_000).await;
        let leader = stage.leader_of(id).await;
        let node = if id == "of-leader" { leader } else { stage.others(leader)[0] };
        let task = TaskId::parse(id).expect("valid").key();
        let table = dice.pick(&[Table::Task, Table::State, Table::Due]);
        let row = match table {
            Table::Due => key::due(GroupId(0), due * 1_000, task).to_vec(),
            _ => key::task(task).to_vec(),
        };
        let has_row = || stage.disks[node].rows().get(table, &row).expect("in memory").is_some();
        stage.demand(has_row(), "the row is there before it is lost");
        stage.breaks(Some(node), "StoreLosesRow");
        stage.disks[node].lose_row(table, &row);
        let is_back = stage.until_or("the row to be back", 20_000, |_| has_row()).await;
        stage.demand(is_back, &format!("node {node} gets its row of {table:?} back"));
        stage.sleep_ms(3_000).await;
    }
    stage.demand_intact().await;
    stage.recover(95_000).await;
}
