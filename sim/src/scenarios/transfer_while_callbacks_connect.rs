//! A leader stops while its at-most-once fires are claimed and their targets take seconds to accept. Its incoming links are
//! slow, so another node leads before it knows, and its lease has not ended. If the new leader deletes a task, the old one
//! must not send its callback any more.

use futures_util::future::join_all;

use crate::history::{Rules, Task, CallResult};
use crate::net::Link;
use crate::stage::{Act, Stage, once};
use crate::options::Options;

/// Rounds.
const ROUNDS: usize = 4;
/// Clients, and tasks of each client.
const CLIENTS: usize = 20;
const TASKS: usize = 4;
/// Delay of the links in microseconds. Less than a lease, so that the old leader keeps its lease, and more than an election
/// and a delete.
const LATE_US: u64 = 250_000;
/// Time until all fires are claimed, in milliseconds.
const CLAIMED_MS: u64 = 700;
/// Most steps until another node must lead.
const STEPS_MAX: usize = 10_000;

/// A stop of this length, in milliseconds, has no time to wait for the callbacks before the transfer.
const STOP_MS: u64 = 3_500;

/// Three nodes and one group.
pub(super) fn options(seed: u64) -> Options {
    let mut options = Options::without_faults(seed, 3);
    options.groups = 1;
    options.config.stop_timeout_ms = STOP_MS;
    options
}

pub(super) async fn play(stage: Stage) {
    stage.found_at_rest(3).await;
    let mut dice = stage.dice("late");
    for round in 0..ROUNDS {
        let old = stage.leader_of("any").await;
        let others = stage.others(old);
        let second = stage.now_secs() + 4;
        let name = move |number: usize, task: usize| format!("r{round}-c{number}-{task}");
        let created = (0..CLIENTS).map(|number| {
            let mut client = stage.client(number, others[number % 2]);
            async move {
                for task in 0..TASKS {
                    let url = format!("http://accept{task}.test/");
                    let task = Task {
                        at_most_once: true,
                        rules: Rules::default(),
                        ..once(name(number, task), second, &url)
                    };
                    client.create_surely(task).await;
                }
            }
        });
        join_all(created).await;
        stage.breaks(None, "SlowLinks");
        for other in &others {
            let late = Link {
                extra_us: dice.within(LATE_US / 2..LATE_US),
                ..Link::default()
            };
            stage.net.set_link(*other, old, late);
        }
        let generation = stage.generation(0);
        let due_us = crate::history::true_us(second * 1_000);
        stage.sleep_ms(due_us.saturating_sub(stage.now_us()) / 1_000 + CLAIMED_MS).await;
        stage.act(Act::Stop(old)).await;
        let mut has_moved = false;
        for _ in 0..STEPS_MAX {
            has_moved = stage.generation(0) > generation && stage.leader(0) != Some(old);
            if has_moved {
                break;
            }
            stage.sleep_ms(1).await;
        }
        stage.demand(has_moved, "leadership has moved");
        let to = stage.leader(0).unwrap_or(others[0]);
        let deleted = (0..CLIENTS).map(|number| {
            let mut client = stage.client(number, to);
            async move {
                let mut deleted = 0;
                for task in 0..TASKS {
                    let result = client.delete_surely(&name(number, task), &[to]).await;
                    deleted += usize::from(result == CallResult::Done);
                }
                deleted
            }
        });
        let deleted: usize = join_all(deleted).await.into_iter().sum();
        stage.demand(deleted > CLIENTS * TASKS / 2, &format!("tasks are deleted: {deleted}"));
        let is_over = stage.until_or("the old leader to end", 40_000, |shown| !shown[old].is_running);
        stage.demand(is_over.await, "the old leader ends");
        stage.net.heal();
        stage.restart(old).await;
        stage.ready(old).await;
        stage.fixed(3_000);
        until_it_leads(&stage, old).await;
    }
    let withdrawn = stage.recorder.lock().withdrawn.len();
    stage.demand(withdrawn > 0, "attempts were withdrawn after they had connected");
    stage.recover(10_000).await;
}

/// The plan gives the leadership back. That must not happen in the middle of the next round.
async fn until_it_leads(stage: &Stage, node: usize) {
    stage.until_planned(node, 3, 3).await;
    for _ in 0..600 {
        if stage.leader(0) == Some(node) {
            break;
        }
        stage.sleep_ms(100).await;
    }
}
