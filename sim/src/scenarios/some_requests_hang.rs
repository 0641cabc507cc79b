//! One host answers most requests at once, and never answers the rest. Their timeouts do not delay its other tasks.

use crate::history::{CallResult, true_us};
use crate::stage::{Stage, once};

/// Due times are spread over several timeouts.
const SECS: u64 = 30;
const TASKS_A_SECOND: u64 = 10;
/// Then the host gets nothing but retries for so long, and after that further tasks.
const QUIET_SECS: u64 = 25;
const LATER_TASKS: u64 = 20;
/// Every such task hangs.
const HUNG_EVERY: u64 = 7;
/// Limit of the lateness of the other tasks, in microseconds.
const LATE_US_MAX: u64 = 500_000;

const HEALTHY: &str = "http://ok.test/";

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let (first, mut client, mut healthy) = (stage.now_secs() + 10, stage.client(0, 0), 0);
    let last = first + SECS + QUIET_SECS;
    for task in 0..SECS * TASKS_A_SECOND + LATER_TASKS {
        let second = first + task / TASKS_A_SECOND;
        let second = if second < first + SECS { second } else { last };
        let hangs = second < last && task.is_multiple_of(HUNG_EVERY);
        healthy += usize::from(!hangs);
        // Both have the same path, so only the order of the responses tells them apart.
        let url = if hangs { "http://ok.test/?/hang" } else { HEALTHY };
        let task = once(format!("task-{task}"), second, url);
        stage.demand(client.create(task).await == CallResult::Done, "a task is created");
    }
    stage.sleep_ms((last - stage.now_secs()) * 1_000 + 1_000).await;
    let late_us: Vec<u64> = {
        let history = stage.recorder.lock();
        let others = history.attempts.iter().filter(|attempt| attempt.url == HEALTHY);
        others.map(|attempt| attempt.at_us.saturating_sub(true_us(attempt.due_ms))).collect()
    };
    let latest_us = late_us.iter().copied().max().unwrap_or(u64::MAX);
    stage.demand(late_us.len() == healthy, &format!("the others fire once each: {}", late_us.len()));
    stage.demand(latest_us < LATE_US_MAX, &format!("none is late: {latest_us} us"));
    stage.fixed(0);
    stage.sleep_ms(30_000).await;
}
