//! Long jobs, alerts, deletes, revivals and restarts without a fault, where the invariants excuse nothing. A delete then knows who has
//! won against a quick receiver.

use futures_util::future::join;

use crate::history::runs::Fired;
use crate::stage::Stage;
use crate::workload::ledger::Accountant;
use crate::workload::runs::RunsLoad;
use crate::workload::{alerts, runs};

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    alerts::set_up(&stage).await;
    let load = RunsLoad {
        job_calls: 80,
        races: 25,
        debounces: 5,
        bursts: 8,
    };
    let mut accountant = Accountant::set_up(&stage).await;
    join(runs::run(&stage, load), accountant.work(80_000)).await;
    stage.sleep_ms(50_000).await;
    stage.look_at_all().await;
    stage.read_runs().await;
    accountant.read().await;
    let history = stage.recorder.lock().clone();
    let said = |fired| history.runs.deletions.iter().filter(move |deletion| deletion.fired == Some(fired));
    stage.demand(said(Fired::No).count() > 0 && said(Fired::Yes).count() > 0, "both sides have won a race");
    for deletion in said(Fired::Maybe) {
        let is_quick = stage.attempts(&deletion.task).iter().all(|attempt| attempt.url == "http://ok.test/");
        stage.demand(!is_quick, &format!("only a slow receiver leaves a delete unsure: {deletion:?}"));
    }
}
