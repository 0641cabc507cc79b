//! Compares the self-checks of a group's replicas, and decides which are intact, which must be rebuilt from another
//! replica, and which are only reported.
//!
//! `store/verify.rs` checks the rows of one replica, and `raft/verify.rs` collects the results. See
//! doc/design/storage.md#replica-verification.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use xcron_types::id::{GroupId, NodeId};

/// A digest of all replicated rows of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    /// The version of the digest algorithm. Digests of different versions are never compared.
    pub version: u8,
    pub sum: u64,
}

/// The result of one replica's check of its own rows. Sent between nodes, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checked {
    /// The index of the last log entry that was applied to the checked rows.
    pub index: u64,
    /// The release number of the xcron version that applied the log on this replica.
    pub release: u16,
    pub digest: Digest,
    /// A description of an inconsistency among the replica's own rows. `None` if they are consistent.
    pub fault: Option<String>,
}

/// The verdict on a replica's data. Sent between nodes, so add variants only at the end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Integrity {
    #[default]
    Intact,
    /// The replica's data is wrong. The replica is out of service until it has copied the state of another one.
    Damaged(String),
    /// Something is wrong, but no replica is known to be right. Nothing is changed.
    Disputed(String),
}

/// The result of verifying one group. Sent between nodes, so the encoding is frozen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    pub group: GroupId,
    /// The verdict for each member of the group. `None` means that the replica was not checked, or could not be
    /// compared.
    pub replicas: BTreeMap<NodeId, Option<Integrity>>,
}

/// Returns the verdict for each checked replica of a Raft group, omitting those for which the checks are inconclusive.
///
/// The verdict `Damaged` takes a replica out of service, whereas `Disputed` only reports it. The group must keep a
/// replica that may lead, so `Damaged` is given only if some voter has found its own stored rows consistent.
pub fn judge(checks: &BTreeMap<NodeId, Checked>, voters: &BTreeSet<NodeId>) -> BTreeMap<NodeId, Integrity> {
    let has_intact_voter = self_consistent_voters(checks, voters).next().is_some();
    let majority = majority_result(checks, voters);

    let mut verdicts = BTreeMap::new();
    for (node, check) in checks {
        let verdict = match &check.fault {
            // The replica has found an inconsistency among its own rows.
            Some(fault) if has_intact_voter => Some(Integrity::Damaged(fault.clone())),
            Some(fault) => Some(Integrity::Disputed(format!("{fault}, and no intact replica is known"))),
            // The replica's rows are consistent, but may still differ from those of the other replicas.
            None => compare_with_others(check, majority, checks, voters),
        };
        if let Some(verdict) = verdict {
            verdicts.insert(*node, verdict);
        }
    }
    verdicts
}

/// The results of the voters that found their own rows consistent. Only these can form a majority.
fn self_consistent_voters<'c>(
    checks: &'c BTreeMap<NodeId, Checked>,
    voters: &BTreeSet<NodeId>,
) -> impl Iterator<Item = &'c Checked> {
    checks
        .iter()
        .filter(move |(node, check)| check.fault.is_none() && voters.contains(node))
        .map(|(_, check)| check)
}

/// The result on which more than half of all voters agree, if there is one.
fn majority_result<'c>(checks: &'c BTreeMap<NodeId, Checked>, voters: &BTreeSet<NodeId>) -> Option<&'c Checked> {
    self_consistent_voters(checks, voters).find(|check| {
        let agreeing = self_consistent_voters(checks, voters)
            .filter(|other| other == check)
            .count();
        agreeing > voters.len() / 2
    })
}

/// Judges a replica by comparing the digest of its rows, in `check`, with those of the other replicas. `checks` has
/// each replica's result, and `majority` is the result that most voters share. `None` if they are inconclusive.
fn compare_with_others(
    check: &Checked,
    majority: Option<&Checked>,
    checks: &BTreeMap<NodeId, Checked>,
    voters: &BTreeSet<NodeId>,
) -> Option<Integrity> {
    // The majority decides, unless its digest is not comparable (as from another log index), or differs but comes from
    // another release.
    let majority_verdict = majority.and_then(|majority| compare_with_majority(check, majority));
    majority_verdict.or_else(|| judge_without_majority(check, checks, voters))
}

/// Judges a replica's data when no majority decides about it. `check` is that replica's result, and `all_checks` has
/// the results of all replicas. Returns `None` if they are inconclusive.
fn judge_without_majority(
    check: &Checked,
    all_checks: &BTreeMap<NodeId, Checked>,
    voters: &BTreeSet<NodeId>,
) -> Option<Integrity> {
    // Either side of a disagreement may be right, so the verdict is `Disputed`, which leaves the replica in service.
    if all_checks.values().any(|other| contradicts(other, check)) {
        // The message mentions releases because a majority on another release may exist, but does not count.
        let index = check.index;
        return Some(Integrity::Disputed(format!(
            "the replicas differ at log index {index}, and there is no majority among those of the same release"
        )));
    }

    // Nobody disagrees. That counts only if every voter has a digest for the same log index and algorithm, because a
    // missing one might disagree.
    let are_all_voters_compared = voters
        .iter()
        .all(|voter| all_checks.get(voter).is_some_and(|other| are_comparable(check, other)));
    are_all_voters_compared.then_some(Integrity::Intact)
}

/// Judges a replica by whether its rows have the same digest as those of the majority of voters. `None` if that decides
/// nothing.
fn compare_with_majority(check: &Checked, majority: &Checked) -> Option<Integrity> {
    // Digests are comparable only at the same log index and with the same algorithm, which depends on the release.
    if !are_comparable(check, majority) {
        return None;
    }
    if majority.digest == check.digest {
        return Some(Integrity::Intact);
    }

    // The digests differ. If the majority runs another release, that release may have a bug, so blame nobody.
    if majority.release != check.release {
        return None;
    }

    let index = check.index;
    let message = format!("its rows differ from those of the majority at log index {index}");
    Some(Integrity::Damaged(message))
}

/// Whether `other` has found its own rows consistent, and has a different digest than `check` for the same state.
fn contradicts(other: &Checked, check: &Checked) -> bool {
    other.fault.is_none() && are_comparable(check, other) && other.digest != check.digest
}

/// Whether two digests were computed at the same log index and with the same algorithm.
fn are_comparable(one: &Checked, other: &Checked) -> bool {
    (one.index, one.digest.version) == (other.index, other.digest.version)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn check(sum: u64) -> Checked {
        Checked {
            index: 7,
            release: 2,
            digest: Digest { version: 1, sum },
            fault: None,
        }
    }

    fn failed() -> Checked {
        Checked {
            fault: Some("rows are missing".into()),
            ..check(9)
        }
    }

    /// Returns the verdicts for nodes 1, 2, ... as one letter each. The first `voters` nodes are voters.
    fn judged(voters: NodeId, checks: &[Checked]) -> String {
        let checks: BTreeMap<_, _> = (1..).zip(checks.iter().cloned()).collect();
        let verdicts = judge(&checks, &(1..=voters).collect());
        let letter = |node| match verdicts.get(node) {
            Some(Integrity::Intact) => 'i',
            Some(Integrity::Damaged(_)) => 'D',
            Some(Integrity::Disputed(_)) => '?',
            None => '-',
        };
        checks.keys().map(letter).collect()
    }

    #[test]
    fn a_replica_that_differs_from_the_majority_is_damaged() {
        assert_eq!(judged(3, &[check(1), check(1), check(1)]), "iii");
        assert_eq!(judged(3, &[check(2), check(1), check(1)]), "Dii");
    }

    #[test]
    fn a_replica_that_fails_its_own_check_is_damaged_beside_one_intact_voter() {
        assert_eq!(judged(3, &[failed(), failed(), check(1)]), "DDi");
    }

    #[test]
    fn without_an_intact_voter_nothing_is_changed() {
        assert_eq!(judged(1, &[failed()]), "?");
        assert_eq!(judged(3, &[failed(), failed(), failed()]), "???");
    }

    #[test]
    fn without_a_majority_nothing_is_changed() {
        assert_eq!(judged(3, &[check(1), check(2), check(3)]), "???");
        assert_eq!(judged(3, &[check(1), check(2)]), "??");
    }

    #[test]
    fn learners_make_no_majority() {
        assert_eq!(judged(1, &[check(1), check(2), check(2)]), "iDD");
    }

    #[test]
    fn a_majority_of_another_release_changes_nothing() {
        let newer = Checked { release: 3, ..check(2) };
        assert_eq!(judged(3, &[check(1), check(1), newer]), "ii?");
    }

    #[test]
    fn other_positions_and_versions_are_not_compared() {
        let later = Checked { index: 8, ..check(2) };
        let mut newer = check(2);
        newer.digest.version = 2;
        assert_eq!(judged(3, &[check(1), check(1), later]), "ii-");
        assert_eq!(judged(3, &[check(1), check(1), newer]), "ii-");
    }

    proptest! {
        #[test]
        fn a_voter_that_has_passed_stays_in_service_beside_a_damaged_replica(
            voters in 1_u64..6,
            drawn in prop::collection::vec((0_u64..3, 7_u64..9, 2_u16..4, any::<bool>()), 1..7),
        ) {
            let checks: Vec<_> = (drawn.into_iter())
                .map(|(sum, index, release, fails)| Checked { index, release, ..if fails { failed() } else { check(sum) } })
                .collect();
            let letters = judged(voters, &checks);
            let mut voting = (1..=voters).zip(letters.chars().zip(&checks));
            prop_assert!(!letters.contains('D') || voting.any(|(_, (letter, check))| letter != 'D' && check.fault.is_none()));
        }
    }
}
