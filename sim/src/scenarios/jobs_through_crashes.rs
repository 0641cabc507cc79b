//! Long jobs run, and failures are reported, while each node is killed once and then all lose their power.

use futures_util::future::join3;

use crate::history::runs::Receipt;
use crate::stage::{Act, Stage};
use crate::workload::ledger::Accountant;
use crate::workload::runs::RunsLoad;
use crate::workload::{alerts, runs};

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    alerts::set_up(&stage).await;
    let load = RunsLoad {
        job_calls: 90,
        ..RunsLoad::default()
    };
    let mut accountant = Accountant::set_up(&stage).await;
    join3(runs::run(&stage, load), accountant.work(55_000), crashes(&stage)).await;
    stage.recover(55_000).await;
    stage.read_runs().await;
    accountant.read().await;
    let history = stage.recorder.lock().clone();
    let has_outlived = history.runs.reports.iter().any(|report| {
        let sent_us = history.attempts[report.attempt].at_us;
        let mut faults = history.faults.iter();
        report.receipt == Receipt::Taken && faults.any(|fault| (sent_us..report.from_us).contains(&fault.from_us))
    });
    stage.demand(has_outlived, "a job has reported after a crash");
    stage.demand(history.runs.posted.iter().any(|posted| posted.has_arrived), "a message has arrived");
}

pub(super) async fn crashes(stage: &Stage) {
    let mut dice = stage.dice("crashes");
    for node in 0..3 {
        stage.sleep_ms(dice.within(6_000..10_000)).await;
        stage.breaks(Some(node), "Kill");
        stage.act(Act::Kill(node)).await;
        stage.sleep_ms(dice.within(500..3_000)).await;
        stage.restart(node).await;
        stage.ready(node).await;
    }
    stage.sleep_ms(dice.within(4_000..8_000)).await;
    stage.breaks(None, "PowerOfAll");
    stage.act_at_once((0..3).map(Act::LosePower)).await;
    stage.sleep_ms(dice.within(500..6_000)).await;
    for node in 0..3 {
        stage.restart(node).await;
    }
}
