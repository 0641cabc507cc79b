//! Describes the problems of a cluster for its operator.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::admin::status::causes::{self, Bottlenecks};
use xcron_core::plan::odd;
use xcron_types::cluster::{ClusterStatus, GroupStatus, NodeStatus};
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

/// What a missing leader means if every node has responded.
pub(super) const NOT_FIRING: &str = ": their tasks do not run";
/// What it means otherwise.
pub(super) const MAYBE_FIRING: &str =
    " among the responding nodes: their tasks run only if the other nodes are up and have a majority";
/// Digits of a node id in advice. Commands accept such a prefix.
const ID_DIGITS: usize = 8;

/// All problems, most severe first.
pub(super) fn of(status: &ClusterStatus, bottlenecks: &Bottlenecks) -> Vec<String> {
    let mut problems = Vec::new();
    problems.extend(without_leader(status));
    problems.extend(causes::of_links(status, bottlenecks));
    problems.extend(causes::of_unfit_nodes(status, bottlenecks));
    let dead = || status.nodes.iter().filter(|node| node.is_missing());
    problems.extend(dead().map(|node| match &node.successor {
        None => format!("Node {} has been dead for {}", node.id, time(node.since_secs)),
        Some(successor) => format!(
            "Node {} is dead, and node {successor} has its address. Some groups depend on the old node until its replicas are replaced",
            node.id
        ),
    }));
    if dead().next().is_some() {
        let leaves = |node: &&NodeStatus| node.alive && node.draining && node.replicas != Some(0);
        problems.extend(status.nodes.iter().filter(leaves).map(|node| {
            format!(
                "Node {} is draining, and may have to wait until the dead node is back or replaced",
                node.id
            )
        }));
    }
    let wanted = status.copies_wanted;
    if let Some((fewest, place)) = below(status, wanted, |group| group.copies) {
        problems.push(format!(
            "Degraded: {fewest} of {wanted} replicas{place}{}",
            advice(status)
        ));
    }
    let wanted = odd(status.eligible_nodes().min(wanted));
    let voters = |group: &GroupStatus| {
        let is_whole = group.copies.is_some_and(|copies| copies >= wanted);
        is_whole.then_some(group.voters.len())
    };
    if let Some((fewest, place)) = below(status, wanted, voters) {
        problems.push(format!(
            "Degraded: {fewest} of {wanted} voters{place}. Do not stop a node until the other replicas have caught up"
        ));
    }
    problems.extend(of_machines(status));
    problems
}

/// The smallest `size` below `wanted`, and which groups fall short unless all do. The directory counts only if no other group does.
fn below(
    status: &ClusterStatus,
    wanted: usize,
    size: impl Fn(&GroupStatus) -> Option<usize>,
) -> Option<(usize, String)> {
    let size = |group| size(group).filter(|size| *size < wanted);
    let sizes: Vec<usize> = status.groups.iter().filter_map(size).collect();
    let (short, all) = (sizes.len(), status.groups.len());
    match sizes.into_iter().min() {
        Some(fewest) if short == all => Some((fewest, String::new())),
        Some(fewest) => Some((fewest, format!(" in {short} of {all} groups"))),
        None => Some((
            status.directory.as_ref().and_then(size)?,
            " in the cluster directory".to_owned(),
        )),
    }
}

/// What to do about missing replicas. Empty if there are enough nodes to replace them.
fn advice(status: &ClusterStatus) -> String {
    let lacking = status.copies_wanted.saturating_sub(status.eligible_nodes());
    let stopped = status.nodes.iter().filter(|node| may_return(node));
    let stopped = stopped.map(|node| node.id.clone()).chain(hidden(status));
    let stopped: BTreeSet<String> = stopped.map(|id| id.chars().take(ID_DIGITS).collect()).collect();
    match (lacking, &Vec::from_iter(stopped)[..]) {
        (0, _) => String::new(),
        (1, []) => ". Add a node".to_owned(),
        (_, []) => format!(". Add {lacking} nodes"),
        (_, [node]) => format!(". Restart node {node}"),
        (_, nodes) => format!(". Restart nodes {}", nodes.join(", ")),
    }
}

/// What is wrong with the disks and clocks of live nodes.
fn of_machines(status: &ClusterStatus) -> Vec<String> {
    let mut problems = Vec::new();
    let full = status.nodes.iter().filter(|node| node.alive && node.disk_reserve);
    problems.extend(full.map(|node| {
        format!(
            "The disk of node {} is nearly full, so the groups it leads reject new tasks. Voters with free space take them over",
            node.id
        )
    }));
    let off = |node: &&NodeStatus| node.alive && node.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX;
    problems.extend(status.nodes.iter().filter(off).map(|node| {
        format!(
            "The clock of node {} is off by {} ms. It leads no groups until the clock is corrected",
            node.id, node.clock_offset_ms
        )
    }));
    problems
}

/// That some groups, or the directory, have no leader.
fn without_leader(status: &ClusterStatus) -> Option<String> {
    let groups = status.groups.len();
    let unled = status.groups.iter().filter(|group| group.is_leaderless()).count();
    if unled > 0 {
        // A node that has not responded may only be cut off from this one, and may lead.
        let has_all = status.nodes.iter().all(|node| node.responds || node.left);
        return Some(format!(
            "No leader for {unled} of {groups} groups{}",
            if has_all { NOT_FIRING } else { MAYBE_FIRING }
        ));
    }
    let directory = status.directory.as_ref().filter(|group| group.is_leaderless());
    directory.map(|_| {
        "No leader for the cluster directory: tasks run, but tokens, flows, quotas and replicas cannot be changed"
            .to_owned()
    })
}

/// That nothing is heard from these nodes, each with its last address.
pub(super) fn unheard(nodes: &BTreeMap<String, Option<SocketAddr>>) -> Option<String> {
    let nodes = nodes.iter().map(|(node, address)| match address {
        Some(address) => format!("{node} at {address}"),
        None => node.clone(),
    });
    let nodes = nodes.collect::<Vec<_>>().join(", ");
    (!nodes.is_empty()).then(|| {
        format!(
            "No contact with nodes that hold replicas: {nodes}. Check that they are running, listed in --join and reachable over TCP \
             and UDP, and that all nodes have the same secret and time"
        )
    })
}

/// Members of groups that gossip does not show: they were dead when the node that was asked started.
pub(super) fn hidden(status: &ClusterStatus) -> impl Iterator<Item = String> + '_ {
    let members = status
        .groups
        .iter()
        .flat_map(|group| group.voters.iter().chain(&group.learners));
    members
        .filter(|id| status.nodes.iter().all(|node| node.id != **id))
        .cloned()
}

/// Whether a dead node may come back to its replicas.
fn may_return(node: &NodeStatus) -> bool {
    !node.alive && !node.draining && node.successor.is_none() && node.replicas != Some(0)
}

fn time(secs: u64) -> String {
    match secs {
        0..120 => format!("{secs} s"),
        120..7_200 => format!("{} min", secs / 60),
        _ => format!("{} h", secs / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::status::{does_without, with_unheard};

    fn of(status: &ClusterStatus) -> Vec<String> {
        super::of(status, &Bottlenecks::new())
    }

    fn status(copies: &[Option<usize>]) -> ClusterStatus {
        let node = |id: &str| NodeStatus {
            id: id.repeat(16),
            alive: true,
            since_secs: 600,
            health: "healthy".into(),
            responds: true,
            ..NodeStatus::default()
        };
        let groups = copies.iter().enumerate().map(|(number, copies)| GroupStatus {
            group: u16::try_from(number).expect("few"),
            leader: copies.map(|_| "a".repeat(16)),
            voters: ["a", "b", "c"].map(|id| id.repeat(16)).into(),
            copies: *copies,
            ..GroupStatus::default()
        });
        ClusterStatus {
            cluster: String::new(),
            problems: Vec::new(),
            copies_wanted: 3,
            nodes: ["a", "b", "c"].map(node).into(),
            directory: None,
            groups: groups.collect(),
        }
    }

    #[test]
    fn a_complete_cluster_has_no_problems_nor_has_a_node_that_left() {
        let mut status = status(&[Some(3), Some(4)]);
        let gone = NodeStatus {
            alive: false,
            responds: false,
            left: true,
            ..status.nodes[0].clone()
        };
        status.nodes.push(gone);
        assert_eq!(of(&status), Vec::<String>::new());
        assert!(!status.has_impaired_node());
    }

    #[test]
    fn the_worst_comes_first() {
        let mut status = status(&[Some(1), None, Some(2), Some(3)]);
        (status.nodes[1].alive, status.nodes[1].responds) = (false, false);
        status.nodes[2].clock_offset_ms = -900;
        let found = of(&status);
        assert_eq!(found.len(), 4, "{found:?}");
        assert_eq!(found[0], format!("No leader for 1 of 4 groups{MAYBE_FIRING}"));
        assert_eq!(found[1], "Node bbbbbbbbbbbbbbbb has been dead for 10 min");
        assert_eq!(
            found[2],
            "Degraded: 1 of 3 replicas in 2 of 4 groups. Restart node bbbbbbbb"
        );
        assert!(found[3].contains("cccccccccccccccc is off by -900 ms"), "{found:?}");
    }

    #[test]
    fn the_advice_is_to_add_nodes_only_if_none_is_missing() {
        let mut status = status(&[Some(2)]);
        status.nodes.pop();
        assert_eq!(of(&status), ["Degraded: 2 of 3 replicas. Restart node cccccccc"]);
        status.groups[0].voters.pop();
        assert_eq!(of(&status), ["Degraded: 2 of 3 replicas. Add a node"]);
    }

    #[test]
    fn an_isolated_node_lists_the_nodes_it_knows_and_what_to_check() {
        let mut status = status(&[None]);
        status.nodes.truncate(1);
        status.groups[0].voters.clear();
        status.problems = of(&status);
        let known = BTreeMap::from([(0xab, SocketAddr::from(([10, 0, 0, 2], 8_100)))]);
        assert_eq!(
            with_unheard(status.clone(), &BTreeSet::new(), &known),
            status,
            "no group counts on it"
        );
        let found = with_unheard(status, &BTreeSet::from([0xab, 0xcd]), &known).problems;
        assert_eq!(found[0], format!("No leader for 1 of 1 groups{MAYBE_FIRING}"));
        for part in [
            "00000000000000ab at 10.0.0.2:8100, 00000000000000cd.",
            "--join",
            "secret",
            "time",
        ] {
            assert!(found[1].contains(part), "{part}: {found:?}");
        }
    }

    #[test]
    fn a_dead_node_is_told_until_no_group_counts_on_it() {
        let mut status = status(&[Some(3)]);
        let old = NodeStatus {
            id: "d".repeat(16),
            alive: false,
            responds: false,
            successor: Some("a".repeat(16)),
            replicas: Some(1),
            ..status.nodes[0].clone()
        };
        status.nodes.push(old);
        let found = of(&status);
        assert!(
            found.len() == 1 && found[0].contains("aaaaaaaaaaaaaaaa has its address"),
            "{found:?}"
        );
        status.nodes[3].successor = None;
        assert!(of(&status)[0].contains("has been dead"), "{:?}", of(&status));
        status.nodes[3].replicas = Some(0);
        assert_eq!(of(&status), Vec::<String>::new(), "others have its copies");
    }

    #[test]
    fn groups_with_too_few_voters_are_a_problem() {
        let mut status = status(&[Some(3), Some(3)]);
        status.groups[1].voters.truncate(1);
        let found = of(&status);
        assert!(
            found.len() == 1 && found[0].starts_with("Degraded: 1 of 3 voters in 1 of 2 groups."),
            "{found:?}"
        );
    }

    #[test]
    fn a_drain_that_waits_for_a_dead_node_is_a_problem() {
        let mut status = status(&[Some(2)]);
        status.nodes[0].draining = true;
        assert!(!of(&status).iter().any(|problem| problem.contains("draining")));
        (status.nodes[1].alive, status.nodes[1].responds) = (false, false);
        let found = of(&status);
        assert!(
            found[1].starts_with("Node aaaaaaaaaaaaaaaa is draining, and may have to wait"),
            "{found:?}"
        );
        status.nodes[0].replicas = Some(0);
        assert!(!of(&status).iter().any(|problem| problem.contains("draining")));
    }

    #[test]
    fn tasks_are_said_not_to_fire_only_if_every_node_has_answered() {
        let mut status = status(&[None]);
        assert_eq!(of(&status), ["No leader for 1 of 1 groups: their tasks do not run"]);
        status.nodes[1].responds = false;
        assert!(!of(&status).concat().contains("do not run"), "{:?}", of(&status));
    }

    #[test]
    fn the_cause_is_named_with_its_protocol_and_its_link() {
        let only = |change: &dyn Fn(&mut NodeStatus)| {
            let mut status = status(&[Some(3)]);
            change(&mut status.nodes[0]);
            let found = of(&status);
            assert!(found.len() == 1 && status.has_impaired_node(), "{found:?}");
            found.concat()
        };
        let cut = only(&|node| node.unreachable = vec!["c".repeat(16)]);
        assert!(
            cut.starts_with("Node aaaaaaaaaaaaaaaa cannot connect over TCP to node cccccccccccccccc"),
            "{cut}"
        );
        assert!(only(&|node| node.alive = false).contains("its gossip (UDP) is not arriving"));
        assert!(only(&|node| node.health = "stalled".into()).contains("is stalled"));
        assert!(only(&|node| node.health = "store_behind".into()).contains("is behind"));
    }

    #[test]
    fn a_group_that_gossip_calls_led_is_not_said_to_lack_a_leader() {
        let mut status = status(&[None]);
        status.groups[0].gossiped_leader = Some(status.nodes[0].id.clone());
        let found = of(&status);
        assert!(status.has_impaired_node());
        assert!(
            matches!(&found[..], [only] if only.contains("is not responding over TCP")),
            "{found:?}"
        );
    }

    #[test]
    fn a_leader_that_has_not_answered_does_not_end_a_drain() {
        let mut status = status(&[Some(3), Some(3)]);
        assert!(does_without(&status, 0xd));
        (status.groups[1].copies, status.groups[1].voters) = (None, Vec::new());
        assert!(!does_without(&status, 0xd));
    }
}
