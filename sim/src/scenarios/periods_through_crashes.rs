//! A month is cleared while every node crashes and one is cut off, and while the cluster is imported or restored.

use futures_util::future::join;

use crate::scenarios::jobs_through_crashes::crashes;
use crate::stage::Stage;
use crate::workload::ledger::Accountant;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut accountant = Accountant::set_up(&stage).await;
    accountant.clear_days(1..10).await;
    if stage.options.seed.is_multiple_of(2) {
        accountant.export_and_import().await.expect("the import succeeds");
    } else {
        accountant.back_up_and_restore().await.expect("the restore succeeds");
    }
    accountant.note_move();
    stage.until_planned(0, 3, 3).await;
    let faults = async {
        crashes(&stage).await;
        stage.sleep_ms(8_000).await;
        stage.breaks(None, "Partition");
        stage.isolate(&[stage.dice("cut off").index(3)]);
        stage.sleep_ms(10_000).await;
        stage.net.heal();
    };
    join(accountant.clear_days(10..27), faults).await;
    stage.recover(10_000).await;
    accountant.close_month().await;
    accountant.read().await;
}
