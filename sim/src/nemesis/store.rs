//! Faults of the store that show no error: it stalls, or it loses a row. They run beside the other faults, with dice of their own.

use xcron_storage::store::key::{self, Table};
use xcron_types::id::GroupId;

use crate::nemesis::{Kind, Plan};
use crate::stage::Stage;

/// Part of the runs with each of the two faults, in thousandths.
const RUNS_PERMILLE: u64 = 300;
/// Beside these faults a damaged replica could become the last one of its group.
const COSTS_REPLICAS: [Kind; 4] = [Kind::Wipe, Kind::CorruptLog, Kind::RestoreBackup, Kind::Drain];

/// Stalls the store of one node for a while, in some runs.
pub async fn stall(stage: &Stage) {
    let mut dice = stage.dice("stalled store");
    if dice.chance(RUNS_PERMILLE) {
        let node = dice.index(stage.options.nodes);
        stage.sleep_ms(dice.within(0..20_000)).await;
        stage.breaks(Some(node), "StoreStalls");
        stage.disks[node].stall_store(true);
        stage.sleep_ms(dice.within(100..15_000)).await;
        stage.disks[node].stall_store(false);
        stage.reach("a store that stalled");
    }
}

/// Takes a row from one replica, in some runs. It is a row of the index of ids, so no client sees the loss before a check does.
pub async fn lose_row(stage: &Stage, plan: &Plan) {
    let mut dice = stage.dice("lost row");
    if !dice.chance(2 * RUNS_PERMILLE) || plan.kinds.iter().any(|kind| COSTS_REPLICAS.contains(kind)) {
        return;
    }
    let (node, group) = (dice.index(stage.options.nodes), dice.index(stage.options.groups.into()));
    stage.sleep_ms(dice.within(5_000..30_000)).await;
    let Some(picture) = stage.picture(node).await else {
        return;
    };
    let voters = picture["groups"][group]["voters"].as_array().map_or(0, Vec::len);
    if voters < 3 || stage.is_installing(node) {
        return;
    }
    let group = GroupId(u16::try_from(group).expect("a group"));
    let (from, to) = (key::id_start(group, b""), key::id_start(group, &[0xff]));
    let rows = stage.disks[node].rows().scan(Table::IndexTerm, &from, &to, 8);
    if let Some((row, _)) = rows.expect("in memory").pop() {
        stage.breaks(Some(node), "StoreLosesRow");
        stage.disks[node].lose_row(Table::IndexTerm, &row);
    }
}
