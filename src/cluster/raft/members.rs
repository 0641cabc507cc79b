//! The members of a group as its leader sees them, and the facts by which a change of voters is judged.

use std::collections::{BTreeMap, BTreeSet};

use xcron_types::id::NodeId;

/// Maximum number of missing entries of a replica that counts as caught up. It needs no snapshot and will have them soon.
pub(super) const CAUGHT_UP_ENTRIES: u64 = 64;

/// One member of a group as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberState {
    /// Whether the member votes. A learner only holds a replica.
    pub is_voter: bool,
    /// The number of entries it lacks or has yet to apply. `None` until the leader has received an answer from it.
    pub lag: Option<u64>,
}

/// The facts by which a change of voters is judged, in addition to what the leader of the group knows itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The nodes that are alive according to gossip.
    pub alive: BTreeSet<NodeId>,
    /// The nodes that are being drained.
    pub draining: BTreeSet<NodeId>,
    /// The number of replicas that every group should have.
    pub replicas: u8,
}

impl MemberState {
    /// Whether it could take over leadership immediately.
    pub fn is_caught_up(self) -> bool {
        self.lag.is_some_and(|lag| lag <= CAUGHT_UP_ENTRIES)
    }
}

/// A group's members, as this node knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// Every voter and learner.
    pub members: BTreeMap<NodeId, MemberState>,
    /// The voters after the current change. `None` if no change is in progress.
    pub changing_to: Option<BTreeSet<NodeId>>,
    /// The voters that count if the leader is lost now. The others may not know of a change yet.
    pub committed: BTreeSet<NodeId>,
}

impl Members {
    /// All voters. During a change these are the old and the new ones.
    pub fn voters(&self) -> BTreeSet<NodeId> {
        let voters = self.members.iter().filter(|(_, member)| member.is_voter);
        voters.map(|(node, _)| *node).collect()
    }

    /// Whether a change of voters is unfinished: during it, the group needs more of its voters than before or after it.
    /// An even number of voters is also such a state, because a single voter is replaced by way of two.
    pub(crate) fn is_half_way(&self) -> bool {
        self.changing_to.is_some() || self.voters().len().is_multiple_of(2)
    }

    /// Whether `node` is the only voter although two other replicas could vote too. If it failed now, the group would
    /// have no leader. One other replica is not enough, because a group of two voters does not survive the loss of one.
    pub(crate) fn hangs_on(&self, node: NodeId) -> bool {
        let could_vote = |(other, member): &(&NodeId, &MemberState)| **other != node && member.is_caught_up();
        self.voters() == BTreeSet::from([node]) && self.members.iter().filter(could_vote).count() >= 2
    }

    /// The caught-up members among `alive`, and `leader`.
    pub(super) fn ready(&self, alive: &BTreeSet<NodeId>, leader: NodeId) -> BTreeSet<NodeId> {
        let is_ready =
            |node: &NodeId, member: &MemberState| *node == leader || alive.contains(node) && member.is_caught_up();
        let ready = self.members.iter().filter(|(node, member)| is_ready(node, member));
        ready.map(|(node, _)| *node).collect()
    }
}
