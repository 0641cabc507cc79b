//! Thousands of runs are sent while their outcomes are held back. A delete still learns that it came too late, a stop repeats no run, and
//! a crash repeats no more than the bound.

use std::collections::BTreeSet;

use crate::history::runs::Fired;
use crate::history::{Task, true_us};
use crate::options::Options;
use crate::stage::{Act, Client, Stage, once};

const TASKS: usize = 3_000;
const UNRECORDED_MAX: u32 = 1_000;
/// The fires that one group has queued and in flight for one target: twice `fire.in_flight_per_target_max`.
const TAKEN_MAX: usize = 512;

/// One group, so that one node has the whole burst.
pub(super) fn options(seed: u64) -> Options {
    let mut options = Options {
        groups: 1,
        ..Options::without_faults(seed, 3)
    };
    options.config.fire.unrecorded_max = UNRECORDED_MAX;
    options
}

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut client = stage.client(0, 0);

    let (leader, sent) = until_sent(&stage, &mut client, "stopped", 300).await;
    client.delete(&sent).await;
    let fired = stage.recorder.lock().runs.deletions.last().and_then(|deletion| deletion.fired);
    stage.demand(fired == Some(Fired::Yes), &format!("the delete knows of the held outcome: {fired:?}"));
    stage.breaks(Some(leader), "Stop");
    stage.stop(leader).await;
    let repeated = repeats(&stage, leader, "stopped").await;
    stage.demand(repeated == 0, &format!("a stop repeats no run: {repeated}"));

    let (leader, _) = until_sent(&stage, &mut client, "crashed", 2_400).await;
    stage.breaks(Some(leader), "Crash");
    stage.act(Act::Kill(leader)).await;
    let repeated = repeats(&stage, leader, "crashed").await;
    stage.demand(repeated > TAKEN_MAX, &format!("outcomes were held back: {repeated} repeats"));
    let bound = UNRECORDED_MAX as usize + TAKEN_MAX;
    stage.demand(repeated <= bound, &format!("at most {bound} runs are repeated: {repeated}"));
    stage.recover(5_000).await;
}

/// Creates a burst, and waits until so many of its runs were sent. Returns their leader, and the task of the first.
async fn until_sent(stage: &Stage, client: &mut Client, name: &str, count: usize) -> (usize, String) {
    let (second, before) = (stage.now_secs() + 8, stage.recorder.lock().attempts.len());
    let tasks: Vec<Task> = (0..TASKS).map(|number| once(format!("{name}-{number}"), second, "http://ok.test/")).collect();
    client.hang_up();
    for part in tasks.chunks(500) {
        client.create_all(part.to_vec()).await;
    }
    stage.demand(stage.now_us() < true_us(second * 1_000), "the tasks were created before they are due");
    while stage.recorder.lock().attempts.len() < before + count && stage.now_secs() < second + 10 {
        stage.sleep_ms(2).await;
    }
    let first = stage.recorder.lock().attempts[before].clone();
    (first.node, first.task)
}

/// Starts the node again, and counts the requests beyond the first of each task.
async fn repeats(stage: &Stage, node: usize, name: &str) -> usize {
    stage.sleep_ms(5_000).await;
    stage.restart(node).await;
    stage.ready(node).await;
    stage.fixed(3_000);
    stage.until_planned(node, 3, 3).await;
    let history = stage.recorder.lock();
    let sent = || (history.attempts.iter()).filter(|attempt| attempt.task.starts_with(name) && attempt.is_sent);
    sent().count() - sent().map(|attempt| &attempt.task).collect::<BTreeSet<_>>().len()
}
