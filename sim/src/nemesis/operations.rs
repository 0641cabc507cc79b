//! The work of operators, as in `doc/operate/cluster.md`: restarts in any order and with any pauses, a node that is down for
//! minutes, incomplete `--join` lists, drains, key changes, restored backups. They happen one at a time, and no data may be
//! lost.

use crate::dice::Dice;
use crate::nemesis::{Kind, has_replicas};
use crate::stage::{Act, Shown, Stage};

/// Longest time until a restarted node serves, in milliseconds.
const SERVES_MS: u64 = 40_000;
/// Longest times for a stop and for a drain, in milliseconds.
const STOPS_MS: u64 = 40_000;
const LEAVES_MS: u64 = 120_000;
const DRAIN_TRIES: u32 = 5;
/// Pauses between two steps of an operator, in milliseconds.
const PAUSES_MS: [u64; 4] = [500, 4_000, 15_000, 60_000];

pub(super) async fn run(stage: &Stage, dice: &mut Dice, kind: Kind, node: usize) {
    match kind {
        Kind::Rolling => drop(rolling(stage, dice, &[]).await),
        Kind::Away => away(stage, dice, node).await,
        Kind::Drain => drain(stage, dice, node).await,
        Kind::Secret => secret(stage, dice).await,
        Kind::RestoreBackup => restore_backup(stage, dice, node).await,
        other => unreachable!("{other:?} is no operation"),
    }
}

/// Waits for one of these pauses.
async fn rest(stage: &Stage, dice: &mut Dice) {
    let longest_ms = dice.pick(&PAUSES_MS);
    stage.sleep_ms(dice.within(0..longest_ms)).await;
}

/// Stops a node, mostly with a signal.
async fn stop(stage: &Stage, dice: &mut Dice, node: usize) {
    let is_orderly = dice.chance(700);
    stage
        .act(if is_orderly { Act::Stop(node) } else { Act::Kill(node) })
        .await;
    stage
        .until_or("node to stop", STOPS_MS, |shown| !shown[node].is_running)
        .await;
}

/// Starts a node with one of the `--join` lists that occur in practice: all other nodes, one of them that may be down, or
/// none for a node that was in the cluster before.
async fn start(stage: &Stage, dice: &mut Dice, node: usize) {
    let mut join = stage.others(node);
    let is_member = stage.nodes()[node].node_id.is_some();
    match dice.within(0..10) {
        0 | 1 if is_member => join.clear(),
        2..5 if !join.is_empty() => join = vec![dice.pick(&join)],
        _ => {}
    }
    stage.act(Act::Start { node, join }).await;
}

async fn serves(stage: &Stage, node: usize) -> bool {
    stage
        .until_or("node to serve", SERVES_MS, |shown| shown[node].is_ready)
        .await
}

/// Restarts every node except `but`, one after the other in random order. `false` if one of them did not serve again.
async fn rolling(stage: &Stage, dice: &mut Dice, but: &[usize]) -> bool {
    let mut order: Vec<usize> = (0..stage.options.nodes).filter(|node| !but.contains(node)).collect();
    dice.shuffle(&mut order);
    let mut all_serve = true;
    for node in order {
        stop(stage, dice, node).await;
        rest(stage, dice).await;
        start(stage, dice, node).await;
        all_serve &= serves(stage, node).await;
        rest(stage, dice).await;
    }
    stage.reach("a rolling restart");
    all_serve
}

/// A node is down for minutes, while all others are restarted.
async fn away(stage: &Stage, dice: &mut Dice, node: usize) {
    stop(stage, dice, node).await;
    rest(stage, dice).await;
    rolling(stage, dice, &[node]).await;
    stage.reach("a restart of all others while a node was down");
    start(stage, dice, node).await;
    serves(stage, node).await;
}

/// A node is drained, and comes back later with or without its data directory.
async fn drain(stage: &Stage, dice: &mut Dice, node: usize) {
    let all_serve = |shown: &[Shown]| shown.iter().all(|shown| shown.is_ready);
    if stage.options.nodes < 3 || !stage.until_or("every node to serve", SERVES_MS, all_serve).await {
        return;
    }
    let through = dice.pick(&stage.others(node));
    // An operator asks again if a node that has just started cannot be reached yet.
    let mut tries = 1..DRAIN_TRIES;
    while !stage.drain(node, through).await {
        if tries.next().is_none() {
            return;
        }
        stage.sleep_ms(1_000).await;
    }
    let has_left = |shown: &[Shown]| !shown[node].is_running;
    if !stage.until_or("node to leave", LEAVES_MS, has_left).await {
        return;
    }
    stage.reach("a node that was drained");
    rest(stage, dice).await;
    if dice.chance(500) {
        stage.act(Act::Wipe(node)).await;
    }
    start(stage, dice, node).await;
    serves(stage, node).await;
}

/// Changes the secret as the page describes: adds a second key everywhere, makes it the first one, and removes the old key.
async fn secret(stage: &Stage, dice: &mut Dice) {
    for step in 1..=3 {
        for node in 0..stage.options.nodes {
            stage.act(Act::Secret(node, step)).await;
        }
        if !rolling(stage, dice, &[]).await {
            // Some nodes have not reached this step yet, so the next one has to wait.
            return;
        }
    }
    stage.reach("another secret");
}

/// Restores an older backup of a data directory. Its node must refuse it, and become a new node.
async fn restore_backup(stage: &Stage, dice: &mut Dice, node: usize) {
    stop(stage, dice, node).await;
    stage.act(Act::BackUp(node)).await;
    start(stage, dice, node).await;
    if !serves(stage, node).await {
        return;
    }
    rest(stage, dice).await;
    if !has_replicas(stage).await {
        return;
    }
    stop(stage, dice, node).await;
    stage.act(Act::RestoreBackup(node)).await;
    start(stage, dice, node).await;
    stage.sleep_ms(8_000).await;
    if stage.nodes()[node].is_running {
        // The node has confirmed nothing after the backup.
        stage.reach("a restored backup that lacked nothing");
        return;
    }
    stage.reach("a restored backup that was refused");
    stage.act(Act::Wipe(node)).await;
    stage.restart_as_new(node).await;
}
