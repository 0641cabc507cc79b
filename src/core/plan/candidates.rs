//! Selects the nodes that a plan may use. Pure. Called by the leaders' loop, and by the command and the API that show the plan.

use xcron_types::id::NodeId;

/// A node that may be given replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub node: NodeId,
    /// The node's failure domain, such as its rack, room or site; empty if not set.
    pub zone: String,
    /// Whether the node has been dead long enough to be replaced, but no other node can take over. A lost node keeps its
    /// replicas and gets no others.
    pub is_lost: bool,
}

/// A new node gets replicas after it has been known for this time, in milliseconds. A node that restarts is known already. A node
/// that comes back counts immediately for the groups in which it is still a member.
pub const SETTLED_MS: u64 = 3_000;

/// A node, as known when a plan is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    pub node: NodeId,
    /// The node's failure domain, such as a rack; empty if not set.
    pub zone: String,
    pub is_alive: bool,
    /// Whether the node is draining.
    pub is_leaving: bool,
    /// How long it has been alive, or dead, in milliseconds.
    pub unchanged_ms: u64,
    /// Time since it was first known to be alive, in milliseconds.
    pub known_ms: u64,
    /// It is a member of a group that this node leads.
    pub is_member: bool,
}

/// The nodes to plan with, by rising id: those that are alive, and those that have been dead for less than `replace_after_ms`.
///
/// Where these are fewer than `replicas`, dead members fill up: a replica is taken from a dead node for one that takes its place, never
/// to have fewer. Two survivors of three stay voters of three, and go on acknowledging what is on two disks.
pub fn candidates(known: &[Known], replicas: u8, replace_after_ms: u64) -> Vec<Candidate> {
    let (counted, others): (Vec<&Known>, Vec<&Known>) =
        known.iter().filter(|known| !known.is_leaving).partition(|known| {
            let is_settled = known.known_ms >= SETTLED_MS || known.is_member;
            if known.is_alive {
                is_settled
            } else {
                // Gossip shows a new node as dead until it has seen enough heartbeats. Such a node must wait too, or
                // it would overtake nodes that joined earlier, and its zone could get a majority.
                (is_settled || known.unchanged_ms >= SETTLED_MS) && known.unchanged_ms < replace_after_ms
            }
        });
    let is_dead_member = |known: &&Known| !known.is_alive && known.is_member;
    let mut dead: Vec<&Known> = others.into_iter().filter(is_dead_member).collect();
    dead.sort_unstable_by_key(|known| known.node);
    dead.truncate(usize::from(replicas).saturating_sub(counted.len()));
    let candidate = |known: &Known, is_lost| Candidate {
        node: known.node,
        zone: known.zone.clone(),
        is_lost,
    };
    let counted = counted.into_iter().map(|known| candidate(known, false));
    let dead = dead.into_iter().map(|known| candidate(known, true));
    let mut candidates: Vec<Candidate> = counted.chain(dead).collect();
    candidates.sort_unstable_by_key(|candidate| candidate.node);
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG_MS: u64 = 1_000_000;
    const REPLACE_MS: u64 = 180_000;

    fn alive(node: NodeId) -> Known {
        Known {
            node,
            zone: String::new(),
            is_alive: true,
            is_leaving: false,
            unchanged_ms: LONG_MS,
            known_ms: LONG_MS,
            is_member: false,
        }
    }

    fn dead(node: NodeId, unchanged_ms: u64) -> Known {
        Known {
            is_alive: false,
            unchanged_ms,
            is_member: true,
            ..alive(node)
        }
    }

    fn chosen(known: &[Known]) -> Vec<NodeId> {
        let candidates = candidates(known, 3, REPLACE_MS);
        candidates.iter().map(|candidate| candidate.node).collect()
    }

    #[test]
    fn a_dead_node_counts_until_it_is_replaced() {
        let others = [alive(1), alive(2), alive(3)];
        let with = |fourth: Known| chosen(&[&[fourth][..], &others].concat());
        assert_eq!(with(dead(4, REPLACE_MS - 1)), [1, 2, 3, 4]);
        assert_eq!(with(dead(4, REPLACE_MS)), [1, 2, 3]);
    }

    #[test]
    fn a_dead_node_is_dropped_only_for_a_replacement() {
        assert_eq!(chosen(&[alive(1), alive(2), dead(3, LONG_MS)]), [1, 2, 3]);
        assert_eq!(chosen(&[dead(5, LONG_MS), dead(4, LONG_MS), alive(1)]), [1, 4, 5]);
        assert_eq!(
            chosen(&[dead(5, LONG_MS), dead(4, LONG_MS), alive(1), alive(9)]),
            [1, 4, 9]
        );
    }

    #[test]
    fn a_dead_node_that_holds_nothing_any_more_is_given_nothing() {
        let gone = Known {
            is_member: false,
            ..dead(3, LONG_MS)
        };
        assert_eq!(chosen(&[alive(1), alive(2), gone]), [1, 2]);
    }

    #[test]
    fn a_restarted_node_counts_at_once_and_a_new_one_after_a_while() {
        let back = |known_ms| Known {
            unchanged_ms: 0,
            known_ms,
            ..alive(3)
        };
        let with = |third: Known| chosen(&[alive(1), alive(2), third]);
        assert_eq!(with(back(LONG_MS)), [1, 2, 3]);
        assert_eq!(with(back(SETTLED_MS)), [1, 2, 3]);
        assert_eq!(with(back(SETTLED_MS - 1)), [1, 2]);
    }

    #[test]
    fn a_node_that_was_never_seen_alive_waits_like_a_new_one() {
        let unseen = |unchanged_ms| Known {
            known_ms: 0,
            is_member: false,
            ..dead(3, unchanged_ms)
        };
        assert_eq!(chosen(&[alive(1), alive(2), unseen(SETTLED_MS - 1)]), [1, 2]);
        // A leader that started after the node died must reach the same plan as the other leaders.
        assert_eq!(chosen(&[alive(1), alive(2), unseen(SETTLED_MS)]), [1, 2, 3]);
    }

    #[test]
    fn a_returned_member_counts_immediately() {
        let back = Known {
            unchanged_ms: 0,
            known_ms: 0,
            is_member: true,
            ..alive(3)
        };
        assert_eq!(chosen(&[alive(1), alive(2), back.clone()]), [1, 2, 3]);
        let leaving = Known {
            is_leaving: true,
            ..back
        };
        assert_eq!(chosen(&[alive(1), alive(2), leaving]), [1, 2]);
    }

    #[test]
    fn an_added_dead_node_is_marked_as_lost() {
        let known = [alive(1), dead(2, LONG_MS), dead(3, REPLACE_MS - 1)];
        let lost = candidates(&known, 3, REPLACE_MS).into_iter().map(|one| one.is_lost);
        assert_eq!(lost.collect::<Vec<_>>(), [false, true, false]);
    }

    #[test]
    fn a_draining_node_does_not_count() {
        let leaving = |known: Known| Known {
            is_leaving: true,
            ..known
        };
        assert_eq!(chosen(&[alive(1), leaving(alive(2)), leaving(dead(3, 0))]), [1]);
    }
}
