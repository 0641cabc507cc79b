//! The founder of a cluster loses its replicas of some groups to nodes that join, and gets them back when one of these leaves. Each
//! new log begins with the group's first members, of which the founder was the only voter. If the link fails before the rest has
//! arrived, it must not elect itself beside the true leader.

use futures_util::future::join;
use xcron_cluster::raft::LogSteps;

use crate::net::LinkConditions;
use crate::options::{Options, STEP_US};
use crate::stage::{Act, Stage, once};

const FOUNDER: usize = 0;
const LEAVES: usize = 3;
/// Longest time for a drain, in milliseconds.
const DRAINED_MS: u64 = 90_000;
/// Tasks of each group before the others join. Each is a message of its own when a replica gets its log.
const EARLY_TASKS: usize = 16;
/// How long the founder is cut off: several election timeouts, in milliseconds.
const CUT_MS: u64 = 2_000;

/// Slow links with a message for each entry, and no snapshots: it takes seconds until a new replica has its log.
pub(super) fn options(seed: u64) -> Options {
    let plain = Options::without_faults(seed, 4);
    Options {
        groups: 8,
        link_conditions: LinkConditions {
            latency_us_min: 10 * STEP_US,
            latency_us_max: 10 * STEP_US,
            ..plain.link_conditions
        },
        log_steps: LogSteps {
            snapshot_entries: 1_000_000,
            message_entries: 1,
        },
        ..plain
    }
}

pub(super) async fn play(stage: Stage) {
    stage.found(1).await;
    let mut client = stage.client(0, FOUNDER);
    let due = stage.now_secs() + 600;
    for number in 0..EARLY_TASKS * usize::from(stage.options.groups) {
        client.create_surely(once(format!("early-{number}"), due, "http://ok.test/")).await;
    }
    stage.breaks(None, "Growth");
    for node in 1..4 {
        stage.act(Act::Start { node, join: vec![FOUNDER] }).await;
        stage.ready(node).await;
    }
    let lost = || (0..stage.options.groups).filter(|group| !stage.holds(FOUNDER, *group));
    let has_lost = |_: &[_]| lost().count() > 0;
    stage.until("the founder to lose a replica to the others", has_lost).await;
    stage.sleep_ms(10_000).await;
    stage.until_planned(1, 3, 3).await;
    let lost: Vec<u16> = lost().collect();
    stage.describe(format!("the founder has lost its replicas of {lost:?}"));
    stage.demand(stage.drain(LEAVES, 1).await, "the drain was accepted");
    let cuts = async {
        let mut dice = stage.dice("cuts");
        for group in lost {
            let returns = |_: &[_]| stage.holds(FOUNDER, group);
            stage.until_or("the founder to get its replica back", DRAINED_MS, returns).await;
            stage.sleep_ms(dice.within(0..400)).await;
            stage.isolate(&[FOUNDER]);
            stage.sleep_ms(CUT_MS).await;
            stage.heal().await;
        }
    };
    let writes = async {
        let mut client = stage.client(1, 1);
        for number in 0..40 {
            client.create(once(format!("late-{number}"), due, "http://ok.test/")).await;
            stage.sleep_ms(200).await;
        }
    };
    join(cuts, writes).await;
    let has_ended = stage
        .until_or("the drained node to end", DRAINED_MS, |shown| !shown[LEAVES].is_running)
        .await;
    stage.demand(has_ended, "the drained node ends by itself");
    stage.until_planned(FOUNDER, 3, 3).await;
    stage.fixed(0);
    stage.look_at(&[0, 1, 2]).await;
}
