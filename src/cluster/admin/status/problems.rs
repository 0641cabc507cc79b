//! The problems of a cluster, in words for its operator.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use crate::admin::status::{ClusterStatus, GroupStatus, NodeStatus, causes};
use xcron_core::plan::odd;
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

/// What it means that no leader has answered: if all nodes have answered, and if not.
pub(super) const NOT_FIRING: &str = ": their tasks do not fire";
pub(super) const MAYBE_FIRING: &str =
    " among the nodes that respond: their tasks fire only if the other nodes still run and have a majority";

/// All problems, the worst first.
pub(super) fn of(status: &ClusterStatus) -> Vec<String> {
    let mut problems = Vec::new();
    problems.extend(without_leader(status));
    problems.extend(causes::of_links(status));
    problems.extend(causes::of_stores(status));
    let dead = || status.nodes.iter().filter(|node| node.is_missing());
    problems.extend(dead().map(|node| match &node.successor {
        None => format!("node {} has been dead for {}", node.id, time(node.since_secs)),
        Some(successor) => format!(
            "node {} is dead, and node {successor} has its address: some groups still count on the old node until their replicas are \
             replaced",
            node.id
        ),
    }));
    if dead().next().is_some() {
        let leaves = |node: &&NodeStatus| node.alive && node.draining && node.replicas != Some(0);
        problems.extend(status.nodes.iter().filter(leaves).map(|node| {
            format!(
                "node {} drains, and may have to wait: its groups keep their number of voters until the dead node is back or is \
                 replaced",
                node.id
            )
        }));
    }
    if let Some((groups_have, least)) = below(status, status.copies_wanted, |group| group.copies) {
        let few = if able(status) < status.copies_wanted {
            let advice = if status.nodes.iter().any(may_return) || hidden(status).next().is_some() {
                "start the missing nodes again, and add nodes only for those that are lost for good"
            } else {
                "add nodes"
            };
            match able(status) {
                1 => format!("; one node can hold them: {advice}"),
                able => format!("; {able} nodes can hold them: {advice}"),
            }
        } else {
            String::new()
        };
        problems.push(format!(
            "{groups_have} fewer than {} replicas, the least {least}{few}",
            status.copies_wanted
        ));
    }
    let wanted = odd(able(status).min(status.copies_wanted));
    let voters = |group: &GroupStatus| {
        let is_whole = group.copies.is_some_and(|copies| copies >= wanted);
        is_whole.then_some(group.voters.len())
    };
    if let Some((groups_have, least)) = below(status, wanted, voters) {
        problems.push(format!(
            "{groups_have} fewer than {wanted} voters, the least {least}: their other replicas become voters when they have \
             caught up. Stop no node before that"
        ));
    }
    problems.extend(of_machines(status));
    problems
}

/// Which groups have less than `wanted` of something, as the beginning of a sentence, and the least of them. The directory is named
/// only if no group with tasks is meant.
fn below(
    status: &ClusterStatus,
    wanted: usize,
    size: impl Fn(&GroupStatus) -> Option<usize>,
) -> Option<(String, usize)> {
    let size = |group| size(group).filter(|size| *size < wanted);
    let sizes: Vec<usize> = status.groups.iter().filter_map(size).collect();
    match (&sizes[..], sizes.iter().min()) {
        ([one], _) => Some(("1 group has".to_owned(), *one)),
        (all, Some(least)) => Some((format!("{} groups have", all.len()), *least)),
        (_, None) => {
            let least = status.directory.as_ref().and_then(size)?;
            Some(("the cluster's directory has".to_owned(), least))
        }
    }
}

/// What is wrong with the disks and clocks of live nodes.
fn of_machines(status: &ClusterStatus) -> Vec<String> {
    let mut problems = Vec::new();
    let full = status.nodes.iter().filter(|node| node.alive && node.disk_reserve);
    problems.extend(full.map(|node| {
        format!(
            "the disk of node {} is nearly full: creates in the groups that it leads are refused until there is room, and other \
             voters take these groups over if they have room",
            node.id
        )
    }));
    let off = |node: &&NodeStatus| node.alive && node.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX;
    problems.extend(status.nodes.iter().filter(off).map(|node| {
        format!(
            "the clock of node {} is off by {} ms: it leads nothing until its clock is corrected",
            node.id, node.clock_offset_ms
        )
    }));
    problems
}

/// That nobody leads some groups, or the directory.
fn without_leader(status: &ClusterStatus) -> Option<String> {
    let groups = status.groups.len();
    let unled = status.groups.iter().filter(|group| group.is_leaderless()).count();
    if unled > 0 {
        // A node that has not answered may only be cut off from this one, and may lead.
        let has_all = status.nodes.iter().all(|node| node.responds || node.left);
        return Some(format!(
            "no leader for {unled} of {groups} groups{}",
            if has_all { NOT_FIRING } else { MAYBE_FIRING }
        ));
    }
    let directory = status.directory.as_ref().filter(|group| group.is_leaderless());
    directory.map(|_| {
        "no leader for the cluster's directory: all tasks fire, but the number of replicas cannot be changed".to_owned()
    })
}

/// That nothing is heard of these nodes, each with its last address.
pub(super) fn unheard(nodes: &BTreeMap<String, Option<SocketAddr>>) -> Option<String> {
    let nodes = nodes.iter().map(|(node, address)| match address {
        Some(address) => format!("{node} at {address}"),
        None => node.clone(),
    });
    let nodes = nodes.collect::<Vec<_>>().join(", ");
    (!nodes.is_empty()).then(|| {
        format!(
            "this node receives nothing from other nodes that have replicas of its groups: {nodes}. Check that they run, that --join has \
             their addresses, that these can be reached (TCP and UDP), and that all nodes have the same secret and the same time"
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

/// Number of nodes that may hold replicas.
pub(super) fn able(status: &ClusterStatus) -> usize {
    status
        .nodes
        .iter()
        .filter(|node| (node.alive || node.responds) && !node.draining)
        .count()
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
    use std::collections::BTreeSet;

    use super::*;

    fn status(copies: &[Option<usize>]) -> ClusterStatus {
        let node = |id: &str| NodeStatus {
            id: id.repeat(16),
            api: String::new(),
            peer: String::new(),
            zone: String::new(),
            version: String::new(),
            commit: None,
            tzdata: None,
            alive: true,
            draining: false,
            left: false,
            successor: None,
            since_secs: 600,
            led: 0,
            replicas: None,
            disk_reserve: false,
            health: "healthy".into(),
            responds: true,
            unreachable: Vec::new(),
            clock_offset_ms: 0,
        };
        let groups = copies.iter().enumerate().map(|(number, copies)| GroupStatus {
            gossiped_leader: None,
            group: u16::try_from(number).expect("few"),
            leader: copies.map(|_| "a".repeat(16)),
            generation: 1,
            voters: ["a", "b", "c"].map(|id| id.repeat(16)).into(),
            learners: Vec::new(),
            planned: Vec::new(),
            lag: 0,
            copies: *copies,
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
    }

    #[test]
    fn the_worst_comes_first() {
        let mut status = status(&[Some(1), None, Some(2), Some(3)]);
        (status.nodes[1].alive, status.nodes[1].responds) = (false, false);
        status.nodes[2].clock_offset_ms = -900;
        let found = of(&status);
        assert_eq!(found.len(), 4, "{found:?}");
        assert_eq!(found[0], format!("no leader for 1 of 4 groups{MAYBE_FIRING}"));
        assert_eq!(found[1], "node bbbbbbbbbbbbbbbb has been dead for 10 min");
        assert_eq!(
            found[2],
            "2 groups have fewer than 3 replicas, the least 1; 2 nodes can hold them: start the missing nodes again, and add nodes only for \
             those that are lost for good"
        );
        assert!(found[3].contains("cccccccccccccccc is off by -900 ms"), "{found:?}");
    }

    #[test]
    fn the_advice_is_to_add_nodes_only_if_none_is_missing() {
        let mut status = status(&[Some(2)]);
        status.nodes.pop();
        let found = of(&status);
        assert!(found[0].contains("start the missing nodes again"), "{found:?}");
        status.groups[0].voters.pop();
        assert!(
            of(&status)[0].ends_with("; 2 nodes can hold them: add nodes"),
            "{:?}",
            of(&status)
        );
    }

    #[test]
    fn an_isolated_node_lists_the_nodes_it_knows_and_what_to_check() {
        let mut status = status(&[None]);
        status.nodes.truncate(1);
        status.groups[0].voters.clear();
        status.problems = of(&status);
        let known = BTreeMap::from([(0xab, SocketAddr::from(([10, 0, 0, 2], 8_100)))]);
        assert_eq!(
            status.clone().with_unheard(&BTreeSet::new(), &known),
            status,
            "no group counts on it"
        );
        let found = status.with_unheard(&BTreeSet::from([0xab, 0xcd]), &known).problems;
        assert_eq!(found[0], format!("no leader for 1 of 1 groups{MAYBE_FIRING}"));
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
            found.len() == 1 && found[0].starts_with("1 group has fewer than 3 voters, the least 1"),
            "{found:?}"
        );
    }

    #[test]
    fn a_drain_that_waits_for_a_dead_node_is_a_problem() {
        let mut status = status(&[Some(2)]);
        status.nodes[0].draining = true;
        assert!(!of(&status).iter().any(|problem| problem.contains("drains")));
        (status.nodes[1].alive, status.nodes[1].responds) = (false, false);
        let found = of(&status);
        assert!(
            found[1].starts_with("node aaaaaaaaaaaaaaaa drains, and may have to wait"),
            "{found:?}"
        );
        status.nodes[0].replicas = Some(0);
        assert!(!of(&status).iter().any(|problem| problem.contains("drains")));
    }

    #[test]
    fn tasks_are_said_not_to_fire_only_if_every_node_has_answered() {
        let mut status = status(&[None]);
        assert_eq!(of(&status), ["no leader for 1 of 1 groups: their tasks do not fire"]);
        status.nodes[1].responds = false;
        assert!(!of(&status).concat().contains("do not fire"), "{:?}", of(&status));
    }

    #[test]
    fn the_cause_is_named_with_its_protocol_and_its_link() {
        let only = |change: &dyn Fn(&mut NodeStatus)| {
            let mut status = status(&[Some(3)]);
            change(&mut status.nodes[0]);
            let found = of(&status);
            assert_eq!(found.len(), 1, "{found:?}");
            found.concat()
        };
        let cut = only(&|node| node.unreachable = vec!["c".repeat(16)]);
        assert!(
            cut.starts_with("node aaaaaaaaaaaaaaaa cannot connect over TCP to node cccccccccccccccc"),
            "{cut}"
        );
        assert!(only(&|node| node.alive = false).contains("its gossip (UDP) does not reach"));
        assert!(only(&|node| node.health = "stalled".into()).contains("is stalled"));
        assert!(only(&|node| node.health = "store_behind".into()).contains("is behind"));
    }

    #[test]
    fn a_group_that_gossip_calls_led_is_not_said_to_lack_a_leader() {
        let mut status = status(&[None]);
        status.groups[0].gossiped_leader = Some(status.nodes[0].id.clone());
        let found = of(&status);
        assert!(
            matches!(&found[..], [only] if only.contains("has not responded over TCP")),
            "{found:?}"
        );
    }

    #[test]
    fn a_leader_that_has_not_answered_does_not_end_a_drain() {
        let mut status = status(&[Some(3), Some(3)]);
        assert!(status.does_without(0xd));
        (status.groups[1].copies, status.groups[1].voters) = (None, Vec::new());
        assert!(!status.does_without(0xd));
    }
}
