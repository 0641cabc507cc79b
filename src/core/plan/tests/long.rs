//! The rules of a plan: shares, zones, movement, and equal results in all releases.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use sha2::{Digest, Sha256};

use crate::plan::*;

/// The plan in which all nodes get even shares, as a baseline.
fn balanced_plan(candidates: &[Candidate], groups: GroupCount, replicas: u8) -> Plan {
    plan_within(candidates, groups, replicas, None)
}

fn groups(count: u16) -> GroupCount {
    GroupCount::new(count).expect("a divisor of SHARDS")
}

fn node(seed: u64, number: usize) -> NodeId {
    let digest = Sha256::digest(format!("{seed} {number}"));
    let mut id = [0; 8];
    id.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(id)
}

fn cluster(seed: u64, nodes: usize, zones: usize) -> Vec<Candidate> {
    (0..nodes)
        .map(|number| Candidate {
            node: node(seed, number),
            zone: format!("z{}", number % zones),
            is_lost: false,
        })
        .collect()
}

fn counts(nodes: impl Iterator<Item = NodeId>) -> BTreeMap<NodeId, usize> {
    let mut counts = BTreeMap::new();
    for node in nodes {
        *counts.entry(node).or_insert(0) += 1;
    }
    counts
}

/// Checks the rules that every plan must keep. Returns the crowding of zones.
fn check(plan: &Plan, candidates: &[Candidate], groups: GroupCount, replicas: u8) -> usize {
    let zones: BTreeMap<NodeId, &str> = candidates.iter().map(|c| (c.node, c.zone.as_str())).collect();
    let width = usize::from(replicas).min(zones.len());
    let mut crowding = 0;
    for group in groups.iter() {
        let list = plan.replicas(group);
        assert_eq!(list.len(), width);
        assert_eq!(list.iter().collect::<BTreeSet<_>>().len(), width, "a node twice");
        assert!(list.iter().all(|node| zones.contains_key(node)));
        let voters = plan.voters(group);
        assert!(voters % 2 == 1 && voters <= width && voters + 2 > width);
        let mut in_zone = BTreeMap::new();
        for node in list {
            let others = in_zone.entry(zones[node]).or_insert(0);
            crowding += *others;
            *others += 1;
        }
    }
    let parts = usize::from(groups.get());
    let held = counts(groups.iter().flat_map(|group| plan.replicas(group).to_vec()));
    assert!(
        held.values()
            .all(|held| *held <= max_share_per_node(parts * width, zones.len()))
    );
    let led = counts(groups.iter().map(|group| plan.replicas(group)[0]));
    assert!(led.values().all(|led| *led <= max_share_per_node(parts, zones.len())));
    if zones
        .values()
        .all(|zone| zone == zones.values().next().expect("a node"))
    {
        let share = |counts: &BTreeMap<NodeId, usize>, node| counts.get(node).copied().unwrap_or(0);
        let least_held = zones.keys().map(|node| share(&held, node)).min();
        assert!(least_held >= Some(min_share_per_node(parts * width, zones.len())));
        let least_led = zones.keys().map(|node| share(&led, node)).min();
        assert!(least_led >= Some(min_share_per_node(parts, zones.len())));
    }
    crowding
}

fn moved(before: &Plan, after: &Plan, groups: GroupCount) -> usize {
    groups
        .iter()
        .map(|group| {
            let had = before.replicas(group);
            after.replicas(group).iter().filter(|node| !had.contains(node)).count()
        })
        .sum()
}

/// How many replicas may move when a node joins, as a factor of the ideal number over all seeds, by the size of the smaller
/// cluster. With few replicas per node (96 over 70 nodes) the caps leave little room, and more of them have to move.
const MOVEMENT: [(std::ops::RangeInclusive<usize>, usize); 3] = [(1..=10, 2), (11..=20, 4), (21..=99, 10)];

/// Replicas that move when a node joins `nodes`, and the smallest possible number, times 1,000. The same number moves when it
/// leaves.
fn movement(seed: u64, nodes: usize, zones: usize, groups: GroupCount) -> (usize, usize) {
    let before = balanced_plan(&cluster(seed, nodes, zones), groups, 3);
    let after = balanced_plan(&cluster(seed, nodes + 1, zones), groups, 3);
    let (parts, width) = (usize::from(groups.get()), 3.min(nodes + 1));
    let new_copies = parts * (width - 3.min(nodes));
    let ideal = (1_000 * parts * width / (nodes + 1)).max(1_000 * new_copies);
    (1_000 * moved(&before, &after, groups), ideal)
}

#[test]
fn shares_are_even_for_1_to_100_nodes() {
    for nodes in 1..=100 {
        // Large plans are slow without optimization: each number of nodes is tested with one combination only.
        let large = ([64, 128, 256][nodes % 3], [1, 3, 5][nodes / 3 % 3]);
        for (count, replicas) in [(32, 1), (32, 3), (32, 5), large] {
            let candidates = cluster(u64::from(count), nodes, 1 + nodes % 2 * 2);
            let plan = balanced_plan(&candidates, groups(count), replicas);
            check(&plan, &candidates, groups(count), replicas);
        }
    }
}

#[test]
fn one_node_more_or_less_moves_little() {
    for (range, factor) in MOVEMENT {
        for nodes in range.filter(|nodes| *nodes <= 20 || nodes % 3 == 2) {
            let (mut moved, mut ideal) = (0, 0);
            for (seed, zones) in [(1, 1), (2, 1), (3, 1), (4, 3), (5, 3), (6, 3)] {
                let pair = movement(seed, nodes, zones, groups(32));
                moved += pair.0;
                ideal += pair.1;
            }
            assert!(moved <= factor * ideal, "{nodes} nodes: {moved} for {ideal}");
        }
    }
}

#[test]
fn a_group_lies_in_three_zones_where_that_is_possible() {
    // Seven nodes in zones of 3, 2 and 2 may hold 15 of the 96 replicas each. A zone of two nodes has room for 30 replicas of the
    // 32 groups. So four groups have two replicas in the large zone.
    let candidates = cluster(7, 7, 3);
    let plan = balanced_plan(&candidates, groups(32), 3);
    assert_eq!(check(&plan, &candidates, groups(32), 3), 4);
}

#[test]
fn voters_are_spread_over_zones() {
    let mut candidates = cluster(1, 4, 1);
    candidates[3].zone = "other".into();
    let plan = balanced_plan(&candidates, groups(32), 4);
    for group in groups(32).iter() {
        let voters = &plan.replicas(group)[..plan.voters(group)];
        assert!(voters.len() == 3 && voters.contains(&candidates[3].node));
    }
}

#[test]
fn few_nodes_have_an_odd_number_of_voters() {
    for (nodes, replicas, list, voters) in [
        (0, 3, 0, 0),
        (1, 3, 1, 1),
        (2, 3, 2, 1),
        (3, 3, 3, 3),
        (4, 3, 3, 3),
        (4, 5, 4, 3),
    ] {
        let plan = balanced_plan(&cluster(1, nodes, 1), groups(32), replicas);
        assert_eq!(
            (plan.replicas(GroupId(9)).len(), plan.voters(GroupId(9))),
            (list, voters)
        );
    }
    let plan = balanced_plan(&cluster(1, 3, 1), groups(32), 3);
    assert!(plan.replicas(GroupId(32)).is_empty(), "there is no such group");
}

#[test]
fn with_two_nodes_the_present_voter_stays() {
    let two = cluster(1, 2, 1);
    let (first, second) = (two[0].node, two[1].node);
    let lower = first.min(second);
    let plan_of_two = balanced_plan(&two, groups(32), 3);
    let places = |plan: &Plan, group, voters: &[NodeId]| plan.places(group, &voters.iter().copied().collect());
    for group in groups(32).iter() {
        for one in [first, second] {
            assert_eq!(places(&plan_of_two, group, &[one])[0], one);
        }
        // If both nodes vote after a third one has left, the same one is chosen in all groups.
        assert_eq!(places(&plan_of_two, group, &[first, second, 7])[0], lower);
        assert_eq!(places(&plan_of_two, group, &[])[0], lower);
        // With more nodes, or with one replica, leadership is spread.
        let three = balanced_plan(&cluster(1, 3, 1), groups(32), 3);
        assert_eq!(places(&three, group, &[first]), three.replicas(group));
        let single = balanced_plan(&two, groups(32), 1);
        assert_eq!(places(&single, group, &[first]), single.replicas(group));
    }
}

#[test]
fn a_lost_node_comes_last() {
    let mut candidates = cluster(1, 4, 1);
    candidates[2].is_lost = true;
    let lost = candidates[2].node;
    let plan = balanced_plan(&candidates, groups(32), 5);
    for group in groups(32).iter() {
        let places = plan.places(group, &candidates.iter().map(|one| one.node).collect());
        assert_eq!((places.len(), plan.voters(group), places.last()), (4, 3, Some(&lost)));
    }
}

#[test]
fn a_node_that_is_there_votes_in_place_of_a_lost_one() {
    let mut candidates = cluster(1, 5, 1);
    (candidates[1].is_lost, candidates[3].is_lost) = (true, true);
    let plan = balanced_plan(&candidates, groups(32), 5);
    for group in groups(32).iter() {
        let places = plan.places(group, &candidates.iter().map(|one| one.node).collect());
        let voting = &places[..plan.voters(group)];
        let is_there = |node: &NodeId| candidates.iter().any(|one| one.node == *node && !one.is_lost);
        assert!(voting.len() == 3 && voting.iter().all(is_there), "{voting:?}");
    }
}

#[test]
fn releases_agree() {
    let candidates = cluster(1, 5, 2);
    let small = balanced_plan(&candidates, groups(4), 3);
    let numbers = |group| -> Vec<usize> {
        let number = |node: &NodeId| candidates.iter().position(|candidate| candidate.node == *node);
        let list = small.replicas(GroupId(group)).iter();
        list.map(|node| number(node).expect("a candidate")).collect()
    };
    assert_eq!(
        [numbers(0), numbers(1), numbers(2), numbers(3)],
        [[2, 3, 4], [1, 2, 0], [0, 1, 4], [3, 0, 1]]
    );
    // A larger plan, in which replicas and leaderships had to move.
    let large = balanced_plan(&cluster(2, 23, 4), groups(64), 5);
    let mut digest = Sha256::new();
    for node in groups(64).iter().flat_map(|group| large.replicas(group).to_vec()) {
        digest.update(node.to_be_bytes());
    }
    assert_eq!(
        format!("{:x?}", &digest.finalize()[..8]),
        "[e6, e3, ea, 30, 9, 2f, a5, af]"
    );
}

proptest! {
    /// With zones of any size the shares hold, and the zones are spread as well as the caps allow.
    #[test]
    fn zones_are_as_good_as_the_caps_allow(
        zones in proptest::collection::vec(0..6_u8, 1..24),
        seed: u64,
        replicas in 1..=7_u8,
        count in proptest::sample::select(vec![1, 32, 64]),
    ) {
        let named = |(number, zone): (usize, &u8)| Candidate { node: node(seed, number), zone: zone.to_string(), is_lost: false };
        let candidates: Vec<_> = zones.iter().enumerate().map(named).collect();
        let crowding = check(&balanced_plan(&candidates, groups(count), replicas), &candidates, groups(count), replicas);
        let nodes = Nodes::new(&candidates);
        let width = usize::from(replicas).min(zones.len());
        let caps = vec![max_share_per_node(usize::from(count) * width, zones.len()); zones.len()];
        prop_assert_eq!(crowding, nodes.least_crowding(&caps, usize::from(count), width));
    }

    #[test]
    fn the_order_of_the_nodes_does_not_matter(
        (candidates, shuffled) in (any::<u64>(), 1..12_usize, 1..4_usize)
            .prop_map(|(seed, nodes, zones)| cluster(seed, nodes, zones))
            .prop_flat_map(|candidates| (Just(candidates.clone()), Just(candidates).prop_shuffle())),
    ) {
        let twice = [shuffled.clone(), candidates.clone()].concat();
        let expected = balanced_plan(&candidates, groups(32), 3);
        prop_assert_eq!(&balanced_plan(&shuffled, groups(32), 3), &expected);
        prop_assert_eq!(&balanced_plan(&twice, groups(32), 3), &expected);
    }
}

#[test]
fn the_directory_is_on_three_nodes_whatever_the_tasks_are_on() {
    for (nodes, replicas, wanted) in [(5, 1, 3), (2, 1, 2), (5, 3, 3), (7, 5, 5), (1, 3, 1)] {
        let plan = balanced_plan(&cluster(1, nodes, 1), groups(32), replicas);
        let held = plan.replicas(GroupId::DIRECTORY);
        assert_eq!(
            held.iter().collect::<BTreeSet<_>>().len(),
            wanted,
            "{nodes} nodes, {replicas} replicas"
        );
        assert!(held.starts_with(plan.replicas(GroupId(0))));
        assert_eq!(plan.voters(GroupId::DIRECTORY), odd(wanted));
    }
}

/// One node for each of these zone numbers.
fn in_zones(seed: u64, zones: &[usize]) -> Vec<Candidate> {
    let mut candidates = cluster(seed, zones.len(), 1);
    for (candidate, zone) in candidates.iter_mut().zip(zones) {
        candidate.zone = format!("z{zone}");
    }
    candidates
}

/// The number of groups, including the directory, in which one zone has a majority of the voters.
fn exposed_groups(plan: &Plan, candidates: &[Candidate], count: GroupCount) -> usize {
    let is_exposed = |group: &GroupId| {
        let voters = &plan.replicas(*group)[..plan.voters(*group)];
        let zones: Vec<_> = candidates
            .iter()
            .filter(|one| voters.contains(&one.node))
            .map(|one| &one.zone)
            .collect();
        assert_eq!(zones.len(), voters.len(), "a node twice");
        zones
            .iter()
            .any(|zone| 2 * zones.iter().filter(|other| *other == zone).count() > voters.len())
    };
    count.with_directory().filter(is_exposed).count()
}

#[test]
fn a_fourth_node_shares_the_replicas_of_its_zone_and_leads_a_quarter() {
    let (candidates, count) = (cluster(1, 4, 3), groups(64));
    assert!(exposed_groups(&balanced_plan(&candidates, count, 3), &candidates, count) >= 26);
    let plan = plan(&candidates, count, 3);
    let held = counts(count.iter().flat_map(|group| plan.replicas(group).to_vec()));
    assert_eq!(
        candidates.iter().map(|one| held[&one.node]).collect::<Vec<_>>(),
        [32, 64, 64, 32]
    );
    let led = counts(count.iter().map(|group| plan.replicas(group)[0]));
    assert!(led.values().all(|led| *led == 16), "{led:?}");
}

#[test]
fn zones_cost_no_balance_with_equal_zones_or_fewer_than_three() {
    for (nodes, zones) in [(0, 1), (4, 1), (5, 2), (3, 3), (9, 3), (8, 4)] {
        let candidates = cluster(1, nodes, zones);
        assert_eq!(
            plan(&candidates, groups(32), 3),
            balanced_plan(&candidates, groups(32), 3)
        );
    }
}

#[test]
fn zone_safety_adds_little_movement_to_a_join() {
    for sizes in [3..4, 4..5, 5..9, 9..20, 20..50] {
        let [balanced, safe] = [balanced_plan, plan].map(|planner| {
            let plans: Vec<_> = (sizes.start..=sizes.end)
                .map(|nodes| planner(&cluster(1, nodes, 3), groups(64), 3))
                .collect();
            plans
                .windows(2)
                .map(|pair| moved(&pair[0], &pair[1], groups(64)))
                .sum::<usize>()
                / sizes.len()
        });
        println!("a join to {sizes:?} nodes moves {safe} replicas, and {balanced} if balance comes first");
        assert!(safe <= 2 * balanced);
    }
}

proptest! {
    #[test]
    fn no_zone_has_a_majority_with_3_to_50_nodes_in_3_to_5_zones(
        // The smaller of two draws makes the zones unequal.
        draws in proptest::collection::vec((0..60_usize, 0..60_usize), 0..=47),
        zone_count in 3..=5_usize,
        seed: u64,
        replicas in proptest::sample::select(vec![3, 5]),
        count in proptest::sample::select(vec![1, 4, 32, 64]),
    ) {
        let further = draws.iter().map(|(a, b)| (a % zone_count).min(b % zone_count));
        let zones: Vec<usize> = (0..3).chain(further).collect();
        // Five voters need five nodes of which at most two share a zone.
        let usable: usize = (0..5).map(|zone| zones.iter().filter(|other| **other == zone).count().min(2)).sum();
        prop_assume!(replicas == 3 || zones.len() < 5 || usable >= 5);
        let candidates = in_zones(seed, &zones);
        let plan = plan(&candidates, groups(count), replicas);
        prop_assert_eq!(exposed_groups(&plan, &candidates, groups(count)), 0);
    }
}
