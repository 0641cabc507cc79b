//! Tasks with a fixed delay are edited, paused and cancelled, while each node is killed once and then all lose their
//! power. I47 checks their chains.

use futures_util::future::join;

use crate::scenarios::jobs_through_crashes::crashes;
use crate::stage::Stage;
use crate::workload::chains;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    chains::set_up(&stage).await;
    join(chains::disturb(&stage, 50), crashes(&stage)).await;
    stage.recover(55_000).await;

    for task in ["chain-long", "chain-pool"] {
        stage.demand(stage.attempts(task).len() > 2, &format!("{task} has run several times"));
    }
}
