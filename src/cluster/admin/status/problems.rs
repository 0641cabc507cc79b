//! Finds the problems that a cluster's status shows.

use std::collections::BTreeSet;

use crate::admin::status::causes::{self, Bottlenecks};
use xcron_core::plan::odd;
use xcron_types::cluster::{AffectedGroups, ClusterProblem, ClusterStatus, GroupStatus, NodeAddress, NodeStatus};
use xcron_types::limits::CLOCK_OFFSET_MS_MAX;

/// Digits of a node id in advice. Commands accept such a prefix.
const ID_DIGITS: usize = 8;

/// Returns all problems, most severe first. `unheard` are the members of groups that gossip does not know.
pub(in crate::admin) fn of(
    status: &ClusterStatus,
    bottlenecks: &Bottlenecks,
    unheard: Vec<NodeAddress>,
) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    problems.extend(without_leader(status, &unheard));
    if !unheard.is_empty() {
        // Comes after the groups without a leader, because it explains them.
        let position = usize::from(status.groups.iter().any(GroupStatus::is_leaderless));
        problems.insert(position, ClusterProblem::NoContact { nodes: unheard });
    }

    problems.extend(causes::of_links(status, bottlenecks));
    problems.extend(causes::of_unfit_nodes(status, bottlenecks));
    problems.extend(of_dead_nodes(status));
    problems.extend(too_few_replicas(status));
    problems.extend(too_few_voters(status));
    problems.extend(of_machines(status));
    problems
}

/// Reports the dead nodes that hold replicas, and the drains that may have to wait for them.
fn of_dead_nodes(status: &ClusterStatus) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for dead in status.nodes.iter().filter(|node| node.is_missing()) {
        let node = dead.id.clone();
        problems.push(match dead.successor.clone() {
            None => ClusterProblem::NodeDead {
                node,
                dead_secs: dead.since_secs,
            },
            Some(successor) => ClusterProblem::NodeReplaced { node, successor },
        });
    }
    if problems.is_empty() {
        return problems;
    }

    for node in &status.nodes {
        if node.alive && node.draining && node.replicas != Some(0) {
            problems.push(ClusterProblem::DrainWaiting { node: node.id.clone() });
        }
    }
    problems
}

fn too_few_replicas(status: &ClusterStatus) -> Option<ClusterProblem> {
    let wanted = status.copies_wanted;
    let (fewest, affected) = below(status, wanted, |group| group.copies)?;

    let stopped = status.nodes.iter().filter(|node| may_return(node));
    let stopped = stopped.map(|node| node.id.clone()).chain(hidden(status));
    let short_ids: BTreeSet<String> = stopped.map(|id| id.chars().take(ID_DIGITS).collect()).collect();

    Some(ClusterProblem::TooFewReplicas {
        fewest,
        wanted,
        affected,
        nodes_needed: wanted.saturating_sub(status.eligible_nodes()),
        stopped: Vec::from_iter(short_ids),
    })
}

fn too_few_voters(status: &ClusterStatus) -> Option<ClusterProblem> {
    let wanted = odd(status.eligible_nodes().min(status.copies_wanted));
    let voters = |group: &GroupStatus| {
        let is_whole = group.copies.is_some_and(|copies| copies >= wanted);
        is_whole.then_some(group.voters.len())
    };

    let (fewest, affected) = below(status, wanted, voters)?;
    Some(ClusterProblem::TooFewVoters {
        fewest,
        wanted,
        affected,
    })
}

/// The smallest `size` below `wanted`, and which groups fall short. The directory counts only if no other group does.
fn below(
    status: &ClusterStatus,
    wanted: usize,
    size: impl Fn(&GroupStatus) -> Option<usize>,
) -> Option<(usize, AffectedGroups)> {
    let size = |group| size(group).filter(|size| *size < wanted);
    let sizes: Vec<usize> = status.groups.iter().filter_map(size).collect();
    let count = sizes.len();
    let total = status.groups.len();

    match sizes.into_iter().min() {
        Some(fewest) if count == total => Some((fewest, AffectedGroups::All)),
        Some(fewest) => Some((fewest, AffectedGroups::Part { count, total })),
        None => Some((status.directory.as_ref().and_then(size)?, AffectedGroups::Directory)),
    }
}

/// Reports the full disks and wrong clocks of live nodes.
fn of_machines(status: &ClusterStatus) -> Vec<ClusterProblem> {
    let full = status.nodes.iter().filter(|node| node.alive && node.disk_reserve);
    let mut problems: Vec<_> = full
        .map(|node| ClusterProblem::DiskFull { node: node.id.clone() })
        .collect();

    for node in &status.nodes {
        if node.alive && node.clock_offset_ms.unsigned_abs() > CLOCK_OFFSET_MS_MAX {
            problems.push(ClusterProblem::ClockSkew {
                node: node.id.clone(),
                offset_ms: node.clock_offset_ms,
            });
        }
    }
    problems
}

/// Reports that some groups, or the directory, have no leader.
fn without_leader(status: &ClusterStatus, unheard: &[NodeAddress]) -> Option<ClusterProblem> {
    let leaderless = status.groups.iter().filter(|group| group.is_leaderless()).count();
    if leaderless > 0 {
        // A node that has not responded may only be cut off from this one, and may lead.
        let all_responded = unheard.is_empty() && status.nodes.iter().all(|node| node.responds || node.left);
        return Some(ClusterProblem::NoLeader {
            leaderless,
            groups: status.groups.len(),
            all_responded,
        });
    }

    let directory = status.directory.as_ref()?;
    directory.is_leaderless().then_some(ClusterProblem::NoDirectoryLeader)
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::SocketAddr;

    use super::*;
    use crate::admin::status::{does_without, unheard_nodes};

    const MAYBE_FIRING: &str =
        " among the responding nodes: their tasks run only if the other nodes are up and have a majority";

    fn of(status: &ClusterStatus) -> Vec<String> {
        with_unheard(status, Vec::new())
    }

    fn with_unheard(status: &ClusterStatus, unheard: Vec<NodeAddress>) -> Vec<String> {
        let problems = super::of(status, &Bottlenecks::new(), unheard);
        problems.iter().map(ToString::to_string).collect()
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
        let mut status = ClusterStatus::default();
        status.copies_wanted = 3;
        status.nodes = ["a", "b", "c"].map(node).into();
        status.groups = groups.collect();
        status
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
        let known = BTreeMap::from([(0xab, SocketAddr::from(([10, 0, 0, 2], 8_100)))]);
        assert_eq!(
            unheard_nodes(&status, &BTreeSet::new(), &known),
            [],
            "no group counts on it"
        );
        let found = with_unheard(&status, unheard_nodes(&status, &BTreeSet::from([0xab, 0xcd]), &known));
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
