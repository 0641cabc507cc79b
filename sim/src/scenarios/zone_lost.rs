//! Grows a cluster of three nodes in three zones to between four and nine nodes, cuts off each zone in turn, and then
//! drains a node. Checks that one-shot tasks ("orders") are delivered during each outage, and that no Raft group with
//! three or more voters ever commits a membership with a majority of them in one zone.

use crate::options::Options;
use crate::stage::{Act, Stage};

/// Cluster layouts to test: a string with one zone letter per node, and the replication factor.
const LAYOUTS: [(&str, u8); 7] = [
    ("abca", 3),
    ("abcab", 3),
    ("abcaaa", 3),
    ("abcabaa", 5),
    ("abcabcab", 3),
    ("abcaadaba", 3),
    ("abcabaaba", 5),
];

fn layout(seed: u64) -> (&'static str, u8) {
    LAYOUTS[usize::try_from(seed).expect("seeds are small") % LAYOUTS.len()]
}

pub(super) fn options(seed: u64) -> Options {
    let (zones, replicas) = layout(seed);
    Options {
        groups: 16,
        replicas,
        ..Options::without_faults(seed, zones.len())
    }
}

pub(super) async fn play(stage: Stage) {
    let (zones, replicas) = layout(stage.options.seed);
    let (zones, replicas): (Vec<char>, usize) = (zones.chars().collect(), replicas.into());
    for (node, zone) in zones.iter().enumerate() {
        stage.act(Act::Zone(node, zone.to_string())).await;
    }
    stage.found_at_rest(3).await;
    for node in 3..zones.len() {
        stage.restart(node).await;
        stage.ready(node).await;
    }
    stage.sleep_ms(10_000).await;
    stage.until_planned(0, replicas, replicas).await;
    for zone in ['a', 'b', 'c'] {
        let orders = stage.place_orders(&zone.to_string(), 0, "http://ok.test/", 10).await;
        let inside: Vec<usize> = (0..zones.len()).filter(|node| zones[*node] == zone).collect();
        stage.breaks(None, "ZoneLost");
        stage.isolate(&inside);
        stage.sleep_ms(15_000).await;
        stage.demand_delivered(&orders, 10);
        stage.heal().await;
        stage.sleep_ms(5_000).await;
        stage.until_planned(0, replicas, replicas).await;
    }
    stage.recover(5_000).await;
    let ids: Vec<_> = stage.nodes().iter().map(|shown| shown.node_id).collect();
    stage.demand(stage.drain(0, 1).await, "the drain is accepted");
    let has_left = stage.until_or("the drain", 60_000, |shown| !shown[0].is_running).await;
    stage.demand(has_left, "the drained node leaves");
    stage.sleep_ms(5_000).await;

    let memberships = stage.recorder.lock().memberships.clone();
    let mut sets = memberships.iter().flat_map(|membership| &membership.voters.sets);
    let exposed = sets.find(|voters| {
        let voting = (0..zones.len()).filter(|node| ids[*node].is_some_and(|id| voters.contains(&id)));
        let votes_of = |zone: &char| voting.clone().filter(|node| zones[*node] == *zone).count();
        voters.len() >= 3 && zones.iter().any(|zone| 2 * votes_of(zone) > voters.len())
    });
    stage.demand(exposed.is_none(), &format!("no zone ever has a majority: {exposed:?}"));
}
