//! Every machine is destroyed in turn under load, and an empty one starts at another address. The next one goes as soon as the new
//! one passes `/readyz?scope=node`. No group may lose its majority, whether the nodes have names or not.

use futures_util::future::join;

use crate::options::Options;
use crate::stage::{Act, Stage};
use crate::workload::{self, Load};

/// Longest time until a new node is ready, in microseconds. It is far below the default of `replace_after_secs`.
const READY_US: u64 = 120_000_000;

fn has_names(seed: u64) -> bool {
    !seed.is_multiple_of(4)
}

/// There is one more host than nodes, for the next replacement.
pub(super) fn options(seed: u64, nodes: usize) -> Options {
    let mut options = Options::without_faults(seed, nodes + 1);
    options.groups = 8;
    if !has_names(seed) {
        options.config.replace_after_secs = 20;
    }
    options
}

pub(super) async fn play(stage: Stage) {
    let nodes = stage.options.nodes - 1;
    for node in 0..nodes {
        name(&stage, node, node).await;
    }
    stage.found(nodes).await;
    stage.until_planned(0, 3, 3).await;
    let load = Load {
        clients: 4,
        calls: 30 * nodes,
        pause_ms_max: 700,
        delay_secs_max: 20,
        ..Load::default()
    };
    join(workload::run(&stage, load, "w", 0), async {
        stage.sleep_ms(3_000).await;
        for old in (0..nodes).rev() {
            replace(&stage, old, old + 1).await;
        }
    })
    .await;
    // The spare host joins at the end, as a further node.
    name(&stage, 0, nodes).await;
    stage.recover(25_000).await;
}

async fn name(stage: &Stage, host: usize, number: usize) {
    if has_names(stage.options.seed) {
        stage.act(Act::Name(host, format!("xcron-{number}"))).await;
    }
}

async fn replace(stage: &Stage, old: usize, new: usize) {
    let mut dice = stage.dice(&format!("replacement of {old}"));
    let id = stage.nodes()[old].node_id.expect("it has joined");
    stage.breaks(Some(old), "Wipe");
    if dice.chance(500) {
        stage.stop(old).await;
    }
    stage.act(Act::Wipe(old)).await;
    stage.sleep_ms(dice.within(0..3_000)).await;
    name(stage, new, old).await;
    stage.restart_as_new(new).await;
    let until_us = stage.now_us() + READY_US;
    while !stage.passes_probe(new).await && stage.now_us() < until_us {
        stage.sleep_ms(50).await;
    }
    stage.demand(stage.now_us() < until_us, &format!("node {new} becomes ready"));
    let groups = groups_with_voter(stage, id);
    stage.demand(groups.is_empty(), &format!("the destroyed node {old} has no vote; it has in {groups:?}"));
}

/// The groups whose newest committed membership has this voter.
fn groups_with_voter(stage: &Stage, id: u64) -> Vec<u16> {
    let history = stage.recorder.lock();
    let mut memberships: Vec<_> = history.memberships.iter().collect();
    memberships.sort_by_key(|one| (one.group, std::cmp::Reverse(one.voters.index)));
    memberships.dedup_by_key(|one| one.group);
    memberships.retain(|one| one.voters.sets.iter().any(|voters| voters.contains(&id)));
    memberships.iter().map(|one| one.group).collect()
}
