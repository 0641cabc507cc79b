//! The loop of placement over real replicas in one process. The test sets what gossip shows.

use std::net::SocketAddr;

use super::*;
use crate::clock::SystemClock;
use crate::core::directory::Edit;
use crate::membership::{Facts, Member};
use crate::raft::MemberState;
use crate::raft::testing::{Cluster, GROUP, eventually};
use crate::trusted_clock::TrustedClock;

fn member(node: NodeId) -> Member {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    let facts = Facts {
        node,
        peer: address,
        api: address,
        zone: String::new(),
        commands: 2,
        version: String::new(),
        cluster: Some(1),
        groups: None,
        draining: false,
        ready: true,
        led: Vec::new(),
        clock_offset_ms: 0,
        replicas: 3,
    };
    Member {
        facts,
        incarnation: 1,
        is_alive: true,
        has_left: false,
        since_ms: 0,
        known_since_ms: 0,
        successor: None,
    }
}

/// What gossip shows to `me`: all nodes have been alive for a long time.
fn view(me: NodeId, nodes: impl Iterator<Item = NodeId>) -> ClusterView {
    ClusterView {
        me,
        members: nodes.map(|node| (node, member(node))).collect(),
        duplicate: None,
    }
}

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
