//! Tests of the roster, in a cluster of the nodes 1 to 3 as node 1 sees it.

use std::collections::{BTreeMap, BTreeSet};

use super::*;
use crate::admin::status::node_text;
use crate::gossip::testing::view;
use crate::gossip::{ClusterView, Member};
use xcron_types::cluster::NodeStatus;

struct Scene {
    directory: Directory,
    view: ClusterView,
    vanished: BTreeSet<(u64, u64)>,
    refusals: BTreeMap<std::net::SocketAddr, &'static str>,
    cluster: u128,
    now_ms: u64,
}

impl Scene {
    fn new() -> Self {
        let mut view = view(1, 1..=3);
        for (member, port) in view.members.values_mut().zip(1..) {
            member.facts.peer.set_port(port);
        }
        let mut scene = Self {
            directory: Directory::default(),
            view,
            vanished: BTreeSet::new(),
            refusals: BTreeMap::new(),
            cluster: u128::MAX,
            now_ms: 0,
        };
        assert_eq!(scene.report_after(0), "");
        scene
    }

    fn third(&mut self) -> &mut Member {
        self.view.members.get_mut(&3).expect("shown")
    }

    fn forget_third(&mut self) -> Member {
        self.view.members.remove(&3).expect("shown")
    }

    fn restart_third(&mut self, is_crash: bool) -> String {
        let ended = self.third().incarnation;
        self.vanished.extend(is_crash.then_some((3, ended)));
        self.third().incarnation += 1;
        self.report_after(2)
    }

    fn report_after(&mut self, minutes: u64) -> String {
        self.now_ms += minutes * 60_000;
        let mut roster = Roster::stored(&self.directory, self.cluster);
        roster.update(&self.view, &self.directory.removed_nodes, self.now_ms);
        roster.mark_crashes(&self.vanished);
        self.directory = self.directory.edited(&Edit::roster(&roster)).expect("there is room");

        let mut status = ClusterStatus::default();
        status.nodes.extend(self.view.live().map(|member| NodeStatus {
            id: node_text(member.facts.node),
            alive: true,
            ..NodeStatus::default()
        }));
        let findings = findings::of(&roster, &status, &self.refusals, self.now_ms);
        findings.into_iter().map(|finding| finding.message).collect()
    }
}

#[test]
fn a_node_that_gossip_has_forgotten_is_down_until_it_returns() {
    let mut scene = Scene::new();
    let third = scene.forget_third();
    assert!(scene.report_after(100_000).contains("127.0.0.1:3 is down"));
    scene.view.members.insert(3, third);
    assert_eq!(scene.report_after(0), "");
}

#[test]
fn a_removed_node_is_not_missed() {
    let mut scene = Scene::new();
    scene.third().is_alive = false;
    scene.directory.removed_nodes.push(3);
    assert_eq!(scene.report_after(1), "");
}

#[test]
fn a_drained_node_is_not_missed_even_by_a_peer_that_did_not_see_the_drain() {
    let mut scene = Scene::new();
    scene.third().is_alive = false;
    for has_seen_drain in [true, false] {
        scene.third().facts.draining = has_seen_drain;
        assert_eq!(scene.report_after(1), "");
    }
}

#[test]
fn a_node_that_has_rejoined_with_a_new_id_is_not_missed() {
    let mut scene = Scene::new();
    let mut successor = scene.forget_third();
    successor.facts.node = 4;
    successor.incarnation += 1;
    scene.view.members.insert(4, successor);
    assert_eq!(scene.report_after(1), "");
}

#[test]
fn a_restored_cluster_does_not_miss_the_old_nodes() {
    let mut scene = Scene::new();
    scene.forget_third();
    scene.cluster = 2;
    assert_eq!(scene.report_after(1), "");
}

#[test]
fn refused_gossip_explains_an_absence_but_raises_no_finding() {
    let mut scene = Scene::new();
    let address = scene.third().facts.peer;
    scene.refusals.insert(address, "of its clock");
    assert_eq!(scene.report_after(1), "");
    scene.forget_third();
    assert!(
        scene
            .report_after(1)
            .ends_with("runs, but is refused because of its clock")
    );
}

#[test]
fn a_crash_loop_takes_three_crashes_or_eight_restarts_and_ends_after_a_calm() {
    for (is_crash, needed) in [(true, 3), (false, 8)] {
        let mut scene = Scene::new();
        let reported = (1..10).find(|_| scene.restart_third(is_crash).contains("crash loop"));
        assert_eq!(reported, Some(needed));
        assert!(scene.report_after(14).contains("crash loop"));
        assert_eq!(scene.report_after(1), "");
    }
}
