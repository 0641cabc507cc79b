//! Every node is stopped and started again under load, twice. No fire is late or repeated because of it.

use futures_util::future::join3;
use hyper::Method;

use xcron_core::task::MisfirePolicy;

use crate::history::{Rules, Task, When};
use crate::stage::{Stage, once};
use crate::workload::{self, Load};

/// Tasks with slow targets, so that some callbacks are in flight whenever a node stops.
const LATE: usize = 160;
/// Periodic tasks that skip what no node could fire. A restart in order is no reason to skip.
const STRICT: usize = 30;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let load = Load {
        clients: 4,
        calls: 250,
        pause_ms_max: 400,
        delay_secs_max: 20,
        bad_targets_permille: 0,
        ..Load::default()
    };
    let strict = (0..STRICT).map(|number| Task {
        when: When::Every {
            secs: 5 + number as u64 % 3,
        },
        rules: Rules {
            misfire: MisfirePolicy::Skip,
            ..Rules::default()
        },
        ..once(format!("strict-{number}"), 0, "http://ok.test/")
    });
    stage.client(31, 0).create_all(strict.collect()).await;
    let late = async {
        let mut client = stage.client(30, 0);
        for number in 0..LATE {
            client.turn_to(number % 3);
            let (id, second) = (format!("late-{number}"), stage.now_secs() + 2);
            client.create_surely(once(id, second, "http://late.test/")).await;
            stage.sleep_ms(250).await;
        }
    };
    join3(late, workload::run(&stage, load, "w", 0), async {
        let mut dice = stage.dice("restarts");
        for node in [0, 1, 2, 0, 1, 2] {
            stage.sleep_ms(dice.within(2_000..5_000)).await;
            stage.stop(node).await;
            stage.sleep_ms(dice.within(0..2_000)).await;
            stage.restart(node).await;
            stage.ready(node).await;
        }
    })
    .await;
    let fired = stage.recorder.lock().attempts.len();
    stage.demand(fired > 100, "tasks fired during the restarts");
    stage.recover(25_000).await;
    let mut client = stage.client(32, 0);
    for number in 0..STRICT {
        let task = client.ask_for(Method::GET, &format!("/v1/tasks/strict-{number}"), String::new()).await;
        let counts = task.unwrap_or_default()["counts"].clone();
        stage.demand(counts["skipped"] == 0, &format!("no due time of task {number} was skipped: {counts}"));
    }
}
