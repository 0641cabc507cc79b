//! Tests with datagrams from strangers: they must have no effect on the members.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use chitchat::{ChitchatConfig, ChitchatId, spawn_chitchat};
use tokio::time::sleep;

use super::hub::{CLUSTER, CountingEntropy, KEY, VirtualClock, World, address, facts, live};
use crate::gossip::observe::Reporter;
use crate::gossip::seal::Sealer;
use crate::gossip::transport::SealedTransport;
use crate::gossip::{AGE_MS_MAX, DATAGRAM_BYTES_MAX, Dropped, GOSSIP_INTERVAL, Metrics, Parts};
use xcron_runtime::clock::Clock;

/// The address from which strangers send.
const STRANGER: u16 = 99;

#[tokio::test(start_paused = true)]
async fn a_node_with_another_secret_is_ignored() {
    let world = World::new();
    let mut nodes = world.cluster(2).await;
    let parts = Parts {
        keys: vec![[9; 32]],
        ..world.parts(3)
    };
    let stranger = world.start_with(parts).await;
    nodes[0].until_dropped(Dropped::UnknownKey, 10).await;
    assert_eq!(live(&stranger.view.borrow()), [3]);
    let view = nodes[0].view.borrow_and_update().clone();
    assert_eq!(view.members.keys().copied().collect::<Vec<_>>(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn another_cluster_is_ignored() {
    let world = World::new();
    let mut nodes = world.cluster(2).await;
    let parts = Parts {
        facts: facts(3, Some(0xC2)),
        ..world.parts(3)
    };
    let stranger = world.start_with(parts).await;
    nodes[0].until_dropped(Dropped::OtherCluster, 10).await;
    assert_eq!(live(&stranger.view.borrow()), [3]);
    let view = nodes[0].view.borrow_and_update().clone();
    assert_eq!(view.members.keys().copied().collect::<Vec<_>>(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn bad_datagrams_do_not_stop_a_node() {
    let world = World::new();
    let mut nodes = world.cluster(3).await;
    let (genuine, unseen) = (world.hub.last(2, 1), sealed(world.clock.clone(), b"never delivered"));
    let changed = |at: usize| {
        let mut datagram = unseen.clone();
        datagram[at] ^= 1;
        datagram
    };
    let last = unseen.len() - 1;
    let mut wrong: Vec<(Dropped, Vec<u8>)> = vec![
        (Dropped::Truncated, Vec::new()),
        (Dropped::Truncated, genuine[..59].to_vec()),
        (Dropped::TooLarge, vec![0; DATAGRAM_BYTES_MAX + 1]),
        (Dropped::TooLarge, vec![0; 2 * DATAGRAM_BYTES_MAX]),
        (Dropped::Magic, vec![0; 100]),
        (Dropped::Magic, vec![0xFF; DATAGRAM_BYTES_MAX]),
        (Dropped::Version, changed(3)),
        (Dropped::UnknownKey, changed(4)),
        (Dropped::OtherCluster, changed(8)),
        (Dropped::Forged, changed(43)),
        (Dropped::Forged, changed(44)),
        (Dropped::Forged, changed(last)),
        (Dropped::Forged, unseen[..last].to_vec()),
        (Dropped::Replayed, genuine.clone()),
    ];
    for (away_ms, why) in [(61_000, Dropped::Future), (-61_000, Dropped::Stale)] {
        let clock = VirtualClock::new();
        clock.wrong_ms.store(away_ms, Ordering::Relaxed);
        wrong.push((why, sealed(clock, b"too early or too late")));
    }
    wrong.push((Dropped::Malformed, sealed(world.clock.clone(), b"not of chitchat")));
    wrong.push((Dropped::Malformed, sealed(world.clock.clone(), b"")));
    for (why, datagram) in wrong {
        let before = nodes[0].counts.dropped.get(why.label());
        world.hub.inject(address(STRANGER), address(1), &datagram);
        nodes[0].until_dropped(why, before).await;
        assert_eq!(nodes[0].counts.dropped.get(why.label()), before + 1);
    }
    sleep(Duration::from_secs(20)).await;
    assert_eq!(live(&nodes[0].view.borrow()), [1, 2, 3]);
    assert_eq!(nodes[0].counts.dropped.get("reopened"), 0);
    nodes[1].membership.publish(|facts| facts.ready = true);
    nodes[0]
        .until("it still receives gossip", |view| view.members[&2].facts.ready)
        .await;
}

/// A datagram that is sealed with the members' key, at the time of `clock`.
fn sealed(clock: Arc<dyn Clock>, message: &[u8]) -> Vec<u8> {
    // Other nonces than those of the members, so that the datagram does not count as a replay.
    let sealer = Sealer::new(
        &[KEY],
        Some(CLUSTER),
        clock,
        CountingEntropy::from(message.len() as u64 + (1 << 60)),
    );
    let mut datagram = Vec::new();
    sealer.expect("one key").seal(message, &mut datagram);
    datagram
}

#[tokio::test(start_paused = true)]
async fn the_gossip_of_a_node_with_a_wrong_clock_is_refused() {
    let world = World::new();
    let mut nodes = world.cluster(2).await;
    let wrong = World {
        clock: VirtualClock::new(),
        ..world.clone()
    };
    let beyond = i64::try_from(AGE_MS_MAX).expect("it is small") + 10_000;
    wrong.clock.wrong_ms.store(beyond, Ordering::Relaxed);
    let mut third = wrong.start(3).await;
    nodes[0].until_dropped(Dropped::Future, 10).await;
    assert_eq!(live(&third.view.borrow()), [3]);
    assert_eq!(live(&nodes[0].view.borrow()), [1, 2]);
    wrong.clock.wrong_ms.store(0, Ordering::Relaxed);
    third.until_live(&[1, 2, 3]).await;
    nodes[0].until_live(&[1, 2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_broken_socket_is_replaced() {
    let world = World::new();
    let mut nodes = world.cluster(3).await;
    let first = nodes[0].incarnation_of(2);
    world.hub.break_socket(2);
    nodes[0]
        .until("a new incarnation", |view| view.members[&2].incarnation > first)
        .await;
    for node in &mut nodes {
        node.until_live(&[1, 2, 3]).await;
    }
    assert_eq!(nodes[1].counts.dropped.get("reopened"), 1);
    assert!(nodes[1].counts.dropped.get(Dropped::NotReceived.label()) > 0);
    assert_eq!(nodes[1].view.borrow().duplicate, None);
    nodes[1].membership.publish(|facts| facts.ready = true);
    nodes[0]
        .until("the changed fact", |view| view.members[&2].facts.ready)
        .await;
}

#[tokio::test(start_paused = true)]
async fn unreadable_facts_are_counted_and_left_out() {
    let world = World::new();
    let mut nodes = world.cluster(2).await;
    let counts = Arc::new(Metrics::default());
    let sealer = Sealer::new(
        &[KEY],
        Some(CLUSTER),
        world.clock.clone(),
        CountingEntropy::from(1 << 61),
    );
    let transport = SealedTransport {
        retired: Arc::default(),
        network: Arc::new(world.hub.clone()),
        sealer: Arc::new(sealer.expect("one key")),
        reporter: Arc::new(Reporter::new(counts, world.clock.clone())),
    };
    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new("0000000000000003", 1, address(3)),
        cluster_id: "xcron2".into(),
        gossip_interval: GOSSIP_INTERVAL,
        listen_addr: address(3),
        seed_nodes: vec![address(1).to_string()],
        failure_detector_config: chitchat::FailureDetectorConfig::default(),
        marked_for_deletion_grace_period: Duration::from_mins(1),
        catchup_callback: None,
        extra_liveness_predicate: None,
    };
    let received = facts(3, Some(CLUSTER)).encode(false);
    let [about, ..] = received.clone();
    let handle = spawn_chitchat(config, vec![(about.0.into(), about.1)], &transport).await;
    let handle = handle.expect("it starts");
    nodes[0].until_unreadable().await;
    assert!(!nodes[0].view.borrow().members.contains_key(&3));
    // The missing values arrive, so it becomes a member.
    let state = handle.chitchat();
    for (key, value) in received {
        state.lock().await.self_node_state().set(key, value);
    }
    nodes[0].until_live(&[1, 2, 3]).await;
}

#[tokio::test(start_paused = true)]
async fn a_reason_is_logged_once_a_minute() {
    let counts = Arc::new(Metrics::default());
    let reporter = Reporter::new(counts.clone(), VirtualClock::new());
    let stranger = Some(address(STRANGER));
    assert!(reporter.dropped(Dropped::Magic, stranger, None));
    assert!(!reporter.dropped(Dropped::Magic, stranger, None));
    assert!(reporter.dropped(Dropped::Forged, stranger, None));
    sleep(Duration::from_secs(61)).await;
    assert!(reporter.dropped(Dropped::Magic, stranger, None));
    assert_eq!(counts.dropped.get(Dropped::Magic.label()), 3);
}

#[test]
fn every_reason_has_its_own_label() {
    let labels: std::collections::BTreeSet<_> = Dropped::ALL.iter().map(|why| why.label()).collect();
    assert_eq!(labels.len(), Dropped::ALL.len());
}
