//! A task with the misfire policy `all` makes up for 30 due times. It yields to other tasks now and then, but never waits.

use xcron_core::task::MisfirePolicy;

use crate::history::When;
use crate::stage::{Stage, once};

const MISSED: usize = 30;
const GAP_US_MAX: u64 = 100_000;

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(1).await;
    let mut task = once("ticks", 0, "http://ok.test/");
    task.when = When::Every { secs: 1 };
    task.rules.misfire = MisfirePolicy::All;
    stage.client(0, 0).create_surely(task).await;

    stage.breaks(None, "Away");
    stage.stop(0).await;
    let sent_before = stage.attempts("ticks").len();
    stage.sleep_ms(MISSED as u64 * 1_000).await;
    stage.restart(0).await;
    stage.recover(10_000).await;

    let attempts = stage.attempts("ticks");
    let missed: Vec<_> = attempts.iter().skip(sent_before).take(MISSED).collect();
    stage.demand(missed.len() == MISSED, "every missed due time has a run");
    for pair in missed.windows(2) {
        let gap_us = pair[1].decided_us - pair[0].decided_us;
        stage.demand(gap_us <= GAP_US_MAX, &format!("a missed run follows at once, not after {gap_us} us"));
    }
}
