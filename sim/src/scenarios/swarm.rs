//! The seed decides everything: the size of the cluster, its links, disks and clocks, the load, and the faults.
//!
//! First there are faults under load (safety). Then all faults end, and the cluster must become stable and serve (liveness).

use futures_util::future::{OptionFuture, join3, join5};

use crate::workload::calendars::Keeper;
use xcron_cluster::raft::LogSteps;

use crate::dice::Dice;
use crate::disk::{Faults, OFF_CPU_US_MAX};
use crate::nemesis::{self, Plan};
use crate::net::LinkConditions;
use crate::operator::Operator;
use crate::stage::Stage;
use crate::workload::ledger::Accountant;
use crate::workload::runs::RunsLoad;
use crate::workload::{self, Load};
use crate::options::{Options, STEP_US};

/// Time after the last due time for retries and membership changes, in milliseconds.
const SETTLE_MS: u64 = 35_000;
/// Time after the last fault until the cluster must be stable, in milliseconds.
const REST_MS: u64 = 60_000;

/// Part of the clusters that begin smaller and grow under load, in thousandths.
const GROWS_PERMILLE: u64 = 250;

/// Part of the runs that also have long jobs, alerts, revivals and restarts, in thousandths.
const RUNS_LOAD_PERMILLE: u64 = 500;
/// How much longer those take, so that jobs end and messages are sent, in milliseconds.
const RUNS_SETTLE_MS: u64 = 20_000;

/// Part of the runs in which a calendar changes, in thousandths, and how often it does.
const CALENDAR_PERMILLE: u64 = 350;
const CALENDAR_CHANGES: usize = 8;
/// Part of the runs with the ledger, in thousandths, and for how long its operator acts, in milliseconds.
const LEDGER_PERMILLE: u64 = 400;
const LEDGER_MS: u64 = 50_000;
/// Most changes of the directory.
const CHANGES_MAX: u64 = 12;

/// The options for a seed.
pub(super) fn options(seed: u64) -> Options {
    let mut dice = Dice::new(seed, "options");
    let nodes = dice.pick(&[1, 2, 3, 3, 3, 3, 3, 4, 5, 5]);
    let latency_us_max = dice.pick(&[2, 3, 10, 40]) * STEP_US;
    let sync_us_max = dice.pick(&[200, 2_000, 12_000]);
    let drift = dice.pick(&[0, 0, 1_000, 20_000]);
    // A new leader may have to send a part of its log again. One entry at a time over slow links, that would take seconds.
    let message_entries_min = latency_us_max / STEP_US / 2;
    let mut options = Options {
        groups: dice.pick(&[1, 2, 4, 4, 8]),
        replicas: dice.pick(&[3, 3, 3, 5]),
        link_conditions: LinkConditions {
            latency_us_min: STEP_US,
            latency_us_max,
            loss_permille: dice.pick(&[0, 0, 5]),
            duplicate_permille: dice.pick(&[0, 5]),
        },
        rates_ppm: (0..nodes)
            .map(|_| 1_000_000 - drift + dice.within(0..2 * drift + 1))
            .collect(),
        disk: Faults {
            sync_us_min: 50,
            sync_us_max,
            off_cpu_us_max: OFF_CPU_US_MAX,
            ..Faults::default()
        },
        log_steps: LogSteps {
            snapshot_entries: Dice::new(seed, "snapshots").pick(&[8, 25, 60]),
            message_entries: Dice::new(seed, "messages").pick(&[1, 5, 300]).max(message_entries_min),
        },
        ..Options::without_faults(seed, nodes)
    };
    options.config.store.verify_interval_secs = Dice::new(seed, "verification").pick(&[5, 20, 3_600]);
    options
}

/// The further load of a seed, if it has one.
fn runs_load(stage: &Stage) -> Option<RunsLoad> {
    let mut dice = stage.dice("load of runs");
    dice.chance(RUNS_LOAD_PERMILLE).then(|| RunsLoad {
        job_calls: 20 + dice.index(50),
        races: 3 + dice.index(10),
        debounces: 1 + dice.index(3),
        bursts: 1 + dice.index(5),
    })
}

/// A small load of the same kinds, for the healed cluster.
fn afterwards(load: Load) -> Load {
    Load { clients: 2, calls: 12, pause_ms_max: 300, delay_secs_max: 8, bad_targets_permille: 0, ..load }
}

pub(super) async fn play(stage: Stage) {
    let mut dice = stage.dice("swarm");
    let plan = Plan::draw(&mut dice);
    let mut changes = stage.dice("changes");
    let load = Load {
        clients: 1 + dice.index(5),
        calls: 20 + dice.index(80),
        pause_ms_max: dice.pick(&[50, 400, 1_200]),
        delay_secs_max: dice.pick(&[5, 20, 40]),
        bad_targets_permille: dice.pick(&[0, 200, 600]),
        updates_permille: changes.pick(&[0, 100, 250]),
        once_permille: changes.pick(&[0, 150, 400]),
        replays_permille: stage.dice("replays").pick(&[0, 100, 250]),
        ruled_permille: stage.dice("rules").pick(&[0, 100, 250]),
    };
    let runs = runs_load(&stage);
    stage.describe(format!("{plan:?} {load:?} {runs:?}"));
    let mut sizes = stage.dice("sizes");
    let nodes = stage.options.nodes;
    let first = if sizes.chance(GROWS_PERMILLE) { 1 + sizes.index(nodes) } else { nodes };
    stage.found(first).await;
    if runs.is_some() {
        workload::alerts::set_up(&stage).await;
    }
    let has_calendar = stage.dice("calendars").chance(CALENDAR_PERMILLE);
    let mut keeper = OptionFuture::from(has_calendar.then(|| Keeper::set_up(&stage))).await;
    let has_ledger = stage.dice("with the ledger").chance(LEDGER_PERMILLE);
    let mut accountant = OptionFuture::from(has_ledger.then(|| Accountant::set_up(&stage))).await;
    // Sometimes during the first moves.
    stage.sleep_ms(dice.pick(&[0, 500, 10_000])).await;
    if first < nodes {
        stage.describe(format!("{first} nodes at first"));
        stage.breaks(None, "Growth");
    }
    let grow = async {
        for node in first..nodes {
            stage.sleep_ms(sizes.within(0..20_000)).await;
            stage.restart(node).await;
            stage.reach("a node that joined under load");
        }
    };
    let mut operator = Operator::new(&stage, CHANGES_MAX);
    let faults = join3(nemesis::run(&stage, &plan), nemesis::store::stall(&stage), nemesis::store::lose_row(&stage, &plan));
    let calendar = OptionFuture::from(keeper.as_mut().map(|keeper| keeper.change(CALENDAR_CHANGES)));
    let ledger = OptionFuture::from(accountant.as_mut().map(|accountant| accountant.work(LEDGER_MS)));
    let further = join3(workload::runs::run(&stage, runs.unwrap_or_default()), calendar, ledger);
    Box::pin(join5(workload::run(&stage, load, "w", 0), faults, grow, operator.work(), further)).await;
    stage.heal().await;
    for node in 0..stage.options.nodes {
        stage.restart(node).await;
    }
    stage.rest(REST_MS).await;
    // A repair may move a leadership, so it belongs to the fault.
    if stage.disks.iter().any(|disk| disk.damage().is_real) {
        stage.demand_intact().await;
    }
    stage.fixed(0);
    OptionFuture::from(keeper.as_mut().map(Keeper::settle)).await;
    workload::run(&stage, afterwards(load), "after", 50).await;
    operator.check().await;
    stage.sleep_ms(load.delay_secs_max * 1_000 + SETTLE_MS + runs.map_or(0, |_| RUNS_SETTLE_MS)).await;
    stage.demand_intact().await;
    stage.look_at_all().await;
    OptionFuture::from(accountant.as_mut().map(Accountant::read)).await;
    if runs.is_some() {
        stage.read_runs().await;
    }
}
