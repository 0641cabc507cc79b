//! Builds the result of an on-demand verification of the cluster, and the problems for damaged replicas.
//! `raft/verifier.rs` runs the checks.

use std::collections::BTreeMap;

use xcron_core::verify::{Integrity, Verified};
use xcron_types::cluster::ClusterProblem;
use xcron_types::id::{GroupCount, GroupId, NodeHex, NodeId};

pub use xcron_types::cluster::{ReplicaFinding, ReplicaResult, Verification};

/// Merges the nodes' verification results. Each entry of `nodes` has one node's results and the number of groups that
/// it has yet to verify.
pub(super) fn combine(
    verification_id: u64,
    group_count: GroupCount,
    nodes: Vec<(Vec<Verified>, usize)>,
) -> Verification {
    let pending = nodes.iter().map(|(_, pending)| pending).sum();
    let by_group = findings_by_group(nodes.into_iter().flat_map(|(results, _)| results));

    // Besides the groups of tasks, there is the directory group, which holds the cluster's settings.
    let all_group_ids = || group_count.with_directory();
    // A group has no result if it is still pending, or has no leader that can verify it.
    let unverified = all_group_ids().filter(|group| !by_group.contains_key(group));
    Verification {
        // The API calls the verification's id `run`.
        run: format!("{verification_id:016x}"),
        pending,
        groups: all_group_ids().count(),
        intact: by_group.values().filter(|findings| findings.is_empty()).count(),
        unverified: unverified.map(|group| group.0).collect(),
        findings: by_group.into_values().flatten().collect(),
    }
}

/// Returns the findings for each verified group. An empty list means that all of the group's replicas are intact.
fn findings_by_group(results: impl Iterator<Item = Verified>) -> BTreeMap<GroupId, Vec<ReplicaFinding>> {
    let mut by_group: BTreeMap<GroupId, Vec<ReplicaFinding>> = BTreeMap::new();
    for Verified { group, replicas } in results {
        let findings: Vec<_> = replicas
            .into_iter()
            .filter_map(|(node, integrity)| finding(group, node, integrity))
            .collect();

        // A group whose leadership moved during the verification has a result from each leader. A fault wins over a
        // clean result, and a clean result over an incomplete one.
        let earlier = by_group.get(&group);
        if earlier.is_none_or(|earlier| precedence(earlier) < precedence(&findings)) {
            by_group.insert(group, findings);
        }
    }
    by_group
}

/// Ranks the results for one group. A fault wins, although the replica may be repaired by now. Next comes a clean
/// result, and last one with replicas that could not be compared.
fn precedence(findings: &[ReplicaFinding]) -> (bool, bool) {
    let has_fault = findings.iter().any(|finding| finding.result != ReplicaResult::Unknown);
    (has_fault, findings.is_empty())
}

/// Describes the result of verifying one replica, or returns `None` if it is intact. `integrity` is `None` if the
/// replica could not be compared with the others.
fn finding(group: GroupId, node: NodeId, integrity: Option<Integrity>) -> Option<ReplicaFinding> {
    let (result, cause) = match integrity {
        Some(Integrity::Intact) => return None,
        Some(Integrity::Damaged(cause)) => (ReplicaResult::Damaged, cause),
        Some(Integrity::Disputed(cause)) => (ReplicaResult::Disputed, cause),
        None => (
            ReplicaResult::Unknown,
            "not compared: a node of the group is down, too far behind, or not upgraded yet".to_owned(),
        ),
    };

    Some(ReplicaFinding {
        group: group.0,
        node: NodeHex(node).to_string(),
        result,
        cause,
    })
}

/// Summarises a node's faulty replicas in at most two problems: one for its disputed replicas, and one for its damaged
/// ones.
///
/// A damaged replica is repaired by a snapshot from the leader. A disputed replica may or may not be damaged, and
/// cannot be repaired automatically.
pub(super) fn problems(node: NodeId, faults: &[(GroupId, Integrity)]) -> Vec<ClusterProblem> {
    let disputed = faults.iter().filter_map(|(group, integrity)| match integrity {
        Integrity::Disputed(cause) => Some((*group, cause.as_str())),
        _ => None,
    });
    let damaged = faults.iter().filter_map(|(group, integrity)| match integrity {
        Integrity::Damaged(cause) => Some((*group, cause.as_str())),
        _ => None,
    });

    let mut problems = Vec::new();
    problems.extend(summarise_replicas(node, disputed, Repair::Manual));
    problems.extend(summarise_replicas(node, damaged, Repair::Automatic));
    problems
}

/// How a faulty replica gets repaired.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Repair {
    Automatic,
    Manual,
}

/// Returns one problem that names the first of a node's faulty `replicas`, and counts the rest. Each replica is given
/// as its group and the cause of its fault. Returns `None` if there are no replicas.
fn summarise_replicas<'a>(
    node: NodeId,
    mut replicas: impl Iterator<Item = (GroupId, &'a str)>,
    repair: Repair,
) -> Option<ClusterProblem> {
    let (GroupId(group), cause) = replicas.next()?;
    Some(ClusterProblem::FaultyReplicas {
        node: NodeHex(node).to_string(),
        group,
        more: replicas.count(),
        cause: cause.to_owned(),
        repairable: repair == Repair::Automatic,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verified(group: u16, integrity: Option<Integrity>) -> Verified {
        Verified {
            group: GroupId(group),
            replicas: [(1, Some(Integrity::Intact)), (2, integrity)].into(),
        }
    }

    #[test]
    fn a_second_leader_does_not_hide_a_fault_but_settles_what_was_unknown() {
        let (damaged, intact) = (Some(Integrity::Damaged("x".into())), Some(Integrity::Intact));
        let first = vec![verified(0, damaged), verified(1, None)];
        let second = vec![verified(0, intact.clone()), verified(1, intact)];
        for nodes in [[&first, &second], [&second, &first]] {
            let nodes = nodes.map(|results| (results.clone(), 0)).to_vec();
            let all = combine(7, GroupCount::new(2).expect("a divisor"), nodes);
            assert_eq!((all.groups, all.intact), (3, 1));
            assert_eq!(all.unverified, [GroupId::DIRECTORY.0]);
            let found: Vec<_> = all.findings.iter().map(|found| (found.group, found.result)).collect();
            assert_eq!(found, [(0, ReplicaResult::Damaged)]);
        }
    }
}
