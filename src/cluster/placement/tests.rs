//! The loop of placement over real replicas in one process. The test sets what gossip shows.

use super::*;
use crate::gossip::testing::view;
use crate::raft::MemberState;
use crate::raft::testing::{Cluster, GROUP, eventually};
use xcron_core::directory::{Edit, REMOVED_NODES_MAX};
use xcron_core::stored::{decode_directory, encode_directory, versioned};
use xcron_runtime::clock::SystemClock;
use xcron_runtime::trusted_clock::TrustedClock;

/// The clock of a node that has been running for an hour.
#[derive(Debug, Default)]
struct LongUp(SystemClock);

impl Clock for LongUp {
    fn wall_ms(&self) -> u64 {
        self.0.wall_ms()
    }

    fn monotonic(&self) -> Duration {
        self.0.monotonic() + Duration::from_hours(1)
    }
}

/// Runs the loop of a node until it is dropped.
fn placement(cluster: &Cluster, view: ClusterView) -> JoinSet<()> {
    placement_that(cluster, view, false)
}

fn placement_that(cluster: &Cluster, view: ClusterView, is_stopping: bool) -> JoinSet<()> {
    let clock = Arc::new(LongUp::default());
    let parts = PlacementParts {
        node: view.me,
        groups: cluster.groups[&view.me].clone(),
        view: watch::channel(Arc::new(view)).1,
        directory: watch::channel(Some(Arc::default())).1,
        trusted_clock: TrustedClock::new(clock.clone(), false, Duration::ZERO, None, Arc::default()),
        clock,
        replace_after_ms: 300_000,
        callback: Duration::from_secs(2),
        stopping: Arc::new(AtomicBool::new(is_stopping)),
    };
    let mut running = JoinSet::new();
    running.spawn(Placement::new(parts).run());
    running
}

/// Three voters, led by a node that is not the first of the plan.
async fn led_elsewhere() -> (Cluster, NodeId, NodeId) {
    let cluster = Cluster::start(3, 3).await;
    let plan = current_plan(
        &view(1, 1..=3),
        &Directory::default(),
        &cluster.groups[&1],
        1 << 40,
        300_000,
    );
    let first = plan.replicas(GROUP)[0];
    let leader = if first == 1 { 2 } else { 1 };
    if leader == 2 {
        let handed_over = cluster
            .copy(1)
            .transfer_leadership(2, PAUSE_MAX, TransferMode::Forced)
            .await;
        assert_eq!(handed_over, Ok(()));
    }
    assert_eq!(cluster.leader().await, leader);
    (cluster, leader, first)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_target_does_not_stop_the_fires_of_its_group() {
    let (cluster, leader, first) = led_elsewhere().await;
    let group = cluster.copy(leader);
    let fire = group.begin_fire();
    let _running = placement(&cluster, view(leader, 1..=3));
    let (mut quiet, mut looks) = (0, 0);
    while looks < 1_000 {
        tokio::time::sleep(Duration::from_millis(10)).await;
        looks += 1;
        quiet += u32::from(!group.may_fire());
    }
    let moves = &cluster.groups[&leader].metrics().moves;
    assert!(moves.has("failed"), "it has tried a transfer");
    assert!(quiet < 300, "quiet for {quiet} of {looks} looks");
    assert_eq!(cluster.leader().await, leader);
    drop(fire);
    assert_ne!(leader, first);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_draining_node_transfers_leadership_despite_callbacks_in_flight() {
    let (cluster, leader, _) = led_elsewhere().await;
    let _fire = cluster.copy(leader).begin_fire();
    let mut view = view(leader, 1..=3);
    view.members.get_mut(&leader).expect("itself").facts.draining = true;
    let _running = placement(&cluster, view);
    eventually("it does not lead any more", || {
        cluster.copy(leader).leads().is_none().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_wrong_clock_transfers_leadership() {
    let (cluster, other, first) = led_elsewhere().await;
    let handed_over = cluster
        .copy(other)
        .transfer_leadership(first, PAUSE_MAX, TransferMode::Forced)
        .await;
    assert_eq!((handed_over, cluster.leader().await), (Ok(()), first));
    let _fire = cluster.copy(first).begin_fire();
    let mut view = view(first, 1..=3);
    let facts = &mut view.members.get_mut(&first).expect("itself").facts;
    facts.clock_offset_ms = 500;
    let right = placement(&cluster, view.clone());
    tokio::time::sleep(4 * PASS).await;
    assert!(cluster.copy(first).leads().is_some(), "500 ms are allowed");
    drop(right);
    view.members.get_mut(&first).expect("itself").facts.clock_offset_ms = -501;
    let _running = placement(&cluster, view);
    eventually("another node leads", || {
        cluster.copy(first).leads().is_none().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_node_waits_until_its_groups_have_another_voter() {
    let cluster = Cluster::start(3, 1).await;
    cluster.join(1, 2).await;
    // With two voters no failure is survived, so a second one is not waited for.
    assert!(!cluster.copy(1).members().hangs_on(1));
    cluster.join(1, 3).await;
    assert!(cluster.copy(1).members().hangs_on(1));
    let _running = placement_that(&cluster, view(1, 1..=3), true);
    leaving::settle_members(&cluster.groups[&1], Duration::from_mins(1)).await;
    assert_eq!(cluster.copy(1).members().voters(), (1..=3).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_leaders_list_of_members_counts_for_the_plan() {
    let cluster = Cluster::start(3, 3).await;
    let planned = |me| {
        let view = view(me, 2..=3);
        let plan = current_plan(&view, &Directory::default(), &cluster.groups[&me], 1 << 40, 300_000);
        plan.replicas(GROUP).to_vec()
    };
    assert!(!planned(2).contains(&1), "its list of members may be very old");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_node_whose_address_another_one_has_is_given_up_early() {
    const NOW_MS: u64 = 1 << 40;
    let cluster = Cluster::start(1, 1).await;
    let directory = Directory::default()
        .edited(&Edit::Replicas(Some(5)))
        .expect("always possible");
    let is_planned = |dead_ms, successor| {
        let mut view = view(1, 1..=4);
        let dead = view.members.get_mut(&4).expect("it is shown");
        (dead.is_alive, dead.since_ms, dead.successor) = (false, NOW_MS - dead_ms, successor);
        let plan = current_plan(&view, &directory, &cluster.groups[&1], NOW_MS, 300_000);
        plan.replicas(GROUP).contains(&4)
    };
    assert!(is_planned(20_000, None), "it may come back");
    assert!(is_planned(5_000, Some(3)), "it may come back at another address");
    assert!(!is_planned(20_000, Some(3)));
}

#[test]
fn a_dead_learner_does_not_keep_others_from_being_added() {
    let state = |is_voter, lag| MemberState { is_voter, lag };
    let members = Members {
        members: [(1, state(true, Some(0))), (2, state(false, None))].into(),
        changing_to: None,
        ..Members::default()
    };
    let mut view = view(1, 1..=2);
    assert!(is_filling(&members, &view));
    view.members.get_mut(&2).expect("it is shown").is_alive = false;
    assert!(!is_filling(&members, &view), "it may never come back");
}

/// Gossip in which the nodes 1 to 3 have these states.
fn view_with(me: NodeId, health: impl Fn(NodeId) -> Health) -> ClusterView {
    let mut view = view(me, 1..=3);
    for (node, member) in &mut view.members {
        member.facts.health = health(*node);
    }
    view
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unhealthy_leader_hands_over_to_the_voter_that_is_healthier() {
    let (cluster, mut leader, first) = led_elsewhere().await;
    let third = 6 - leader - first;
    // The first of the plan is passed over while it is no better, and gives its own leadership away too.
    for (own, rest, to) in [
        (Health::StoreBehind, Health::Busy, third),
        (Health::DiskReserve, Health::DiskReserve, first),
        (Health::Stalled, Health::Stalled, third),
    ] {
        let _fire = (own == Health::Stalled).then(|| cluster.copy(leader).begin_fire());
        let health = |node| match node {
            _ if node == leader => own,
            _ if node == to => Health::Healthy,
            _ => rest,
        };
        let _running = placement(&cluster, view_with(leader, health));
        eventually("the healthy voter leads", || cluster.copy(to).may_act().then_some(())).await;
        leader = to;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_leadership_moves_to_an_unhealthy_node_or_over_a_cut_link() {
    let (cluster, leader, first) = led_elsewhere().await;
    let only_first = |health| view_with(leader, |node| if node == first { health } else { Health::Healthy });
    let mut views: Vec<ClusterView> = Health::ALL[3..].iter().map(|health| only_first(*health)).collect();
    views.extend([Health::StoreBehind, Health::DiskReserve].map(|all| view_with(leader, |_| all)));
    for (from, to) in [(leader, first), (first, leader)] {
        let mut cut = view(leader, 1..=3);
        cut.members.get_mut(&from).expect("shown").facts.unreachable = vec![to];
        views.push(cut);
    }
    let leadership = cluster.copy(leader).leads().expect("it leads");
    let running: Vec<_> = views.into_iter().map(|view| placement(&cluster, view)).collect();
    tokio::time::sleep((PASSES_LED_MIN + 4) * PASS).await;
    assert_eq!(cluster.copy(leader).leads(), Some(leadership));
    drop(running);
    let _running = placement(&cluster, only_first(Health::Busy));
    eventually("it returns to the plan", || cluster.copy(first).may_act().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_elections_are_delayed_stands_last_but_stands() {
    let cluster = Cluster::start(3, 3).await;
    let votes = |node| {
        let members = cluster.copy(node).members();
        members.changing_to.is_none() && members.committed.contains(&node)
    };
    eventually("both know that they vote", || (votes(2) && votes(3)).then_some(())).await;
    cluster.groups[&2].delay_elections(Duration::from_hours(1));
    cluster.groups[&3].delay_elections(Duration::from_hours(1));
    cluster.net.only(|from, to, _| from != 1 && to != 1);
    tokio::time::sleep(4 * PASS).await;
    assert!(!cluster.copy(2).may_act() && !cluster.copy(3).may_act());
    cluster.groups[&2].delay_elections(PASS);
    cluster.groups[&3].delay_elections(PASS);
    let is_led = || (cluster.copy(2).may_act() || cluster.copy(3).may_act()).then_some(());
    eventually("one of them leads", is_led).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_node_is_in_no_plan_and_the_directory_keeps_a_bounded_number() {
    let cluster = Cluster::start(3, 3).await;
    let remove = |directory: Directory, node| directory.edited(&Edit::RemoveNode(node)).expect("always possible");
    let removed = remove(Directory::default(), 3);
    assert_eq!(remove(removed.clone(), 3), removed);
    let bytes = [1, 1, 1, 6, 2, 1, 3];
    assert_eq!(encode_directory(&removed), bytes);
    assert_eq!(decode_directory(&bytes), Ok(removed.clone()));
    assert_eq!(versioned(1, &Edit::RemoveNode(3)), [1, 7, 3]);
    for shown in [2, 3] {
        let plan = current_plan(&view(1, 1..=shown), &removed, &cluster.groups[&1], 1 << 40, 300_000);
        assert_eq!(BTreeSet::from_iter(plan.replicas(GROUP)), [&1, &2].into());
    }
    let many = (4..1_000).fold(removed, remove).removed_nodes;
    assert_eq!((many.len(), many.last()), (REMOVED_NODES_MAX, Some(&999)));
}
