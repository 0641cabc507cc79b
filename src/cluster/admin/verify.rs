//! Builds the result of an on-demand verification of the cluster, and the problem messages for damaged replicas.
//! `raft/verifier.rs` runs the checks.

use std::collections::BTreeMap;

use xcron_core::verify::{Integrity, Verified};
use xcron_types::id::{GroupCount, GroupId, NodeHex, NodeId};

pub use xcron_types::cluster::{ReplicaFinding, ReplicaResult, Verification};

/// Merges the nodes' verification results. Each entry of `nodes` has one node's results and the number of groups that
/// it has yet to verify.
pub(super) fn combine(run: u64, count: GroupCount, nodes: Vec<(Vec<Verified>, usize)>) -> Verification {
    let pending = nodes.iter().map(|(_, pending)| pending).sum();
    // A group whose leadership moved during the verification has a result from each leader. Prefer the one that found a
    // fault, although the replica may be repaired by now.
    let mut found: BTreeMap<GroupId, Vec<ReplicaFinding>> = BTreeMap::new();
    let weight = |findings: &[ReplicaFinding]| {
        let is_fault = findings.iter().any(|found| found.result != ReplicaResult::Unknown);
        (is_fault, findings.is_empty())
    };
    for Verified { group, replicas } in nodes.into_iter().flat_map(|(results, _)| results) {
        let replicas = replicas.into_iter();
        let new: Vec<_> = replicas.filter_map(|(node, is)| finding(group, node, is)).collect();
        if found.get(&group).is_none_or(|old| weight(old) < weight(&new)) {
            found.insert(group, new);
        }
    }
    let unverified = count.with_directory().filter(|group| !found.contains_key(group));
    Verification {
        run: format!("{run:016x}"),
        pending,
        groups: count.with_directory().count(),
        intact: found.values().filter(|findings| findings.is_empty()).count(),
        unverified: unverified.map(|group| group.0).collect(),
        findings: found.into_values().flatten().collect(),
    }
}

fn finding(group: GroupId, node: NodeId, integrity: Option<Integrity>) -> Option<ReplicaFinding> {
    let (result, cause) = match integrity {
        Some(Integrity::Intact) => return None,
        Some(Integrity::Damaged(cause)) => (ReplicaResult::Damaged, cause),
        Some(Integrity::Disputed(cause)) => (ReplicaResult::Disputed, cause),
        None => (
            ReplicaResult::Unknown,
            "not compared: a node of the group is down, too far behind, or on an older release".to_owned(),
        ),
    };
    Some(ReplicaFinding {
        group: group.0,
        node: NodeHex(node).to_string(),
        result,
        cause,
    })
}

/// Summarises a node's faulty replicas in at most two problem messages: one for disputed replicas, which may be damaged
/// and cannot be repaired automatically, and one for damaged replicas, which a snapshot from the leader repairs.
pub(super) fn problems(node: NodeId, faults: &[(GroupId, Integrity)]) -> Vec<String> {
    let line = |is_damaged: bool, next: &str| {
        let mut causes = faults.iter().filter_map(|(group, integrity)| match integrity {
            Integrity::Damaged(cause) if is_damaged => Some((group, cause)),
            Integrity::Disputed(cause) if !is_damaged => Some((group, cause)),
            _ => None,
        });
        let (group, cause) = causes.next()?;
        let more = match causes.count() {
            0 => String::new(),
            more => format!(" (and {more} more)"),
        };
        let node = NodeHex(node);
        Some(format!(
            "The replica of group {group}{more} on node {node} has failed verification: {cause}. {next}"
        ))
    };
    let disputed = line(
        false,
        "It cannot be repaired automatically: see doc/runbooks/replica-damaged.md",
    );
    let damaged = line(
        true,
        "It is out of service until it receives a snapshot from the leader",
    );
    disputed.into_iter().chain(damaged).collect()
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
