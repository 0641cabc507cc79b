//! One node becomes five. Whenever a node has just applied a change of members, some nodes lose their power, and with it what they
//! knew of its commit. Others are cut off at that moment. No group may get two leaders or stay without one.

use futures_util::future::join;

use crate::stage::{Act, Stage};
use crate::workload::{self, Load};

const ROUNDS: usize = 8;
/// How long a round waits for a change, in steps of 5 ms.
const POLLS_MAX: usize = 2_000;

pub(super) async fn play(stage: Stage) {
    stage.found(1).await;
    let load = Load {
        clients: 2,
        calls: 80,
        pause_ms_max: 1_500,
        delay_secs_max: 20,
        bad_targets_permille: 0,
        ..Load::default()
    };
    stage.breaks(None, "Growth");
    for node in 1..5 {
        stage.act(Act::Start { node, join: vec![0] }).await;
        stage.ready(node).await;
    }
    let cuts = async {
        let (mut dice, mut hits) = (stage.dice("cuts"), 0);
        let changes = || stage.recorder.lock().memberships.len();
        for _ in 0..ROUNDS {
            let before = changes();
            for _ in (0..POLLS_MAX).take_while(|_| changes() == before) {
                stage.sleep_ms(5).await;
            }
            hits += usize::from(changes() > before);
            let nodes: Vec<usize> = (0..5).filter(|_| dice.chance(500)).collect();
            stage.isolate(&[dice.index(5)]);
            for node in &nodes {
                stage.act(Act::LosePower(*node)).await;
            }
            for node in nodes {
                stage.restart(node).await;
            }
            stage.sleep_ms(dice.within(1_000..3_000)).await;
            stage.net.heal();
        }
        stage.demand(hits >= 2, "the cuts came during changes of members");
    };
    join(workload::run(&stage, load, "w", 0), cuts).await;
    stage.recover(30_000).await;
}
