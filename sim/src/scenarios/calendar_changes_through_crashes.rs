//! A calendar changes again and again, while each node is killed once and then all lose their power.

use futures_util::future::join;

use crate::scenarios::jobs_through_crashes::crashes;
use crate::stage::Stage;
use crate::workload::calendars::Keeper;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut keeper = Keeper::set_up(&stage).await;
    join(keeper.change(14), crashes(&stage)).await;
    keeper.settle().await;
    stage.recover(40_000).await;
    let history = stage.recorder.lock().clone();
    let has_run = history.attempts.iter().any(|attempt| attempt.body.contains("day"));
    stage.demand(has_run, "a task of the calendar has run");
}
