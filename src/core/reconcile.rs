//! Chooses the next step by which a group moves from the members that it has to those that it should have.
//!
//! Pure and stateless: the leader looks at the situation, takes one step, and looks again. So a new leader can continue where the
//! old one stopped. Owns the order of the steps; `core/plan` has the goal. Called by the leaders' loop.
//!
//! These rules hold for every step, whatever nodes fail and however often the plan changes:
//! - no step begins while a change of members is unfinished, or while a majority of the voters is not alive;
//! - only a learner that is alive and caught up becomes a voter, and a majority of the new voters is alive and caught up;
//! - a live voter keeps its vote while a dead one votes, even if it drains. A node that joins replaces the dead one first;
//! - no zone gains a majority of the voters on the way to a plan in which it has none;
//! - a leader never removes its own vote. It transfers leadership, and its successor removes the vote;
//! - the number of voters is odd, with one exception: a single voter is replaced by way of two, so that leadership can be
//!   transferred and no election timeout passes without a leader. While there are two, both are needed. So the next two steps
//!   wait only for callbacks in flight;
//! - a voter becomes a learner before it is removed, so that it learns of its removal. Its replica stays until there are enough
//!   others;
//! - safety is never lowered (`walk/law.rs`). The number of voters falls only for nodes that drain, or when fewer replicas were
//!   asked for. A dead voter stays a voter until another node has caught up in its place.
//!
//! Disk space is not an input of the plan, since it changes all the time. A leader asks a node for its free space
//! before it adds a replica there.
//!
//! With two nodes, one holds every vote; otherwise losing either would stop half the tasks.
//!
//! A graceful stop first finishes half-done membership changes, which may need this node's vote.
//!
//! Rejected:
//!
//! - The smallest `--replicas` of any node, instead of the largest: one wrong setting would shrink every group.
//! - The leader's own value: groups would change with their leader.

pub mod safety;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod zone_tests;

use std::collections::{BTreeMap, BTreeSet};

use safety::Change;
use xcron_types::id::NodeId;

/// A member of a group, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "facts that do not depend on each other")]
pub struct Replica {
    pub node: NodeId,
    /// Votes; otherwise it is a learner.
    pub is_voter: bool,
    /// Its log is nearly as long as the leader's.
    pub is_caught_up: bool,
    pub is_alive: bool,
    pub is_draining: bool,
}

/// Everything that a leader knows of its group.
#[derive(Clone, Copy, Debug)]
pub struct Situation<'a> {
    /// The leader itself. It counts as alive and caught up.
    pub me: NodeId,
    /// All members, including the leader.
    pub members: &'a [Replica],
    /// The nodes that should hold the group; the first one should lead.
    pub planned: &'a [NodeId],
    /// The first `planned_voters` of `planned` should vote. An odd number.
    pub planned_voters: usize,
    /// Replicas that every group should have. There may be fewer nodes.
    pub replicas: u8,
    /// A change of members has begun and is not finished (joint consensus).
    pub is_joint: bool,
    pub may_transfer_snapshot: bool,
    /// Leadership may move only to match the plan: the group is idle, and this node has led it for a while.
    pub may_move_leadership: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Add this node as a learner, and send it the data that it lacks.
    AddLearner(NodeId),
    /// Change the voters.
    SetVoters {
        /// All voters after the change.
        voters: BTreeSet<NodeId>,
        /// All learners after the change: every other member, including the voters that lose their vote.
        keep_learners: BTreeSet<NodeId>,
    },
    /// Finish a change of members that another leader has begun.
    FinishChange,
    /// Remove this learner and its replica.
    RemoveLearner(NodeId),
    /// Transfer leadership to this voter.
    TransferLeadership(NodeId),
    Wait,
}

/// The next step, given the zone of each node. Nodes that are not listed count as having no zone.
pub fn next_step_across_zones(situation: &Situation, zones: &BTreeMap<NodeId, &str>) -> Step {
    let view = View::new(situation, zones);
    let can_change = !situation.is_joint && view.voters.contains(&situation.me) && view.wanted.len() % 2 == 1;
    if !can_change || !is_majority(&view.voters, &view.alive) {
        return Step::Wait;
    }
    let voters = view.next_voters().map(|voters| view.set_voters(voters));
    voters
        .or_else(|| view.transfer().map(Step::TransferLeadership))
        .or_else(|| view.add())
        .or_else(|| view.remove())
        .unwrap_or(Step::Wait)
}

/// The situation as sets of nodes.
struct View<'a> {
    situation: &'a Situation<'a>,
    zones: &'a BTreeMap<NodeId, &'a str>,
    voters: BTreeSet<NodeId>,
    learners: BTreeSet<NodeId>,
    alive: BTreeSet<NodeId>,
    /// Alive and caught up.
    ready: BTreeSet<NodeId>,
    draining: BTreeSet<NodeId>,
    /// The nodes that should vote.
    wanted: BTreeSet<NodeId>,
    /// The nodes that should vote, do not, and are ready to. In the order of the plan.
    joining: Vec<NodeId>,
    /// The voters without the leader. Dead ones come first, then lagging ones.
    others: Vec<NodeId>,
    /// The nodes of `others` that should not vote.
    leaving: Vec<NodeId>,
}

impl<'a> View<'a> {
    fn new(situation: &'a Situation<'a>, zones: &'a BTreeMap<NodeId, &'a str>) -> Self {
        let members = |wanted: &dyn Fn(&Replica) -> bool| -> BTreeSet<NodeId> {
            let chosen = situation.members.iter().filter(|replica| wanted(replica));
            chosen.map(|replica| replica.node).collect()
        };
        let is_me = |replica: &Replica| replica.node == situation.me;
        let voters = members(&|replica| replica.is_voter);
        let ready = members(&|replica| replica.is_alive && replica.is_caught_up || is_me(replica));
        let alive = members(&|replica| replica.is_alive || is_me(replica));
        let draining = members(&|replica| replica.is_draining);
        let planned_voters = situation.planned.iter().take(situation.planned_voters).copied();
        let mut wanted: BTreeSet<NodeId> = planned_voters.collect();
        let can_join = |node: &NodeId| !voters.contains(node) && ready.contains(node) && !draining.contains(node);
        let able = situation.planned.iter().copied().filter(can_join);
        let mut others: Vec<NodeId> = voters.iter().copied().filter(|node| *node != situation.me).collect();
        others.sort_by_key(|node| (alive.contains(node), ready.contains(node), *node));
        // If the plan has fewer nodes than the group has voters that stay, the planning node does not know all of them yet.
        let goes = voters.intersection(&draining).count();
        let least = safety::least(voters.len(), goes, situation.replicas);
        let is_kept = |node: &NodeId| voters.contains(node) && !draining.contains(node);
        let kept = std::iter::once(situation.me)
            .chain(others.iter().rev().copied())
            .filter(is_kept);
        let (live, dead): (Vec<NodeId>, Vec<NodeId>) = kept.partition(|node| alive.contains(node));
        for node in live.into_iter().chain(able.clone()).chain(dead) {
            // Without a plan there is no step.
            if wanted.is_empty() || wanted.len() >= least {
                break;
            }
            wanted.insert(node);
        }
        let joining = able.filter(|node| wanted.contains(node)).collect();
        Self {
            situation,
            zones,
            learners: members(&|replica| !replica.is_voter),
            voters,
            alive,
            ready,
            draining,
            joining,
            leaving: others.iter().copied().filter(|node| !wanted.contains(node)).collect(),
            others,
            wanted,
        }
    }

    /// The voters after the next change, if there is one that is safe.
    fn next_voters(&self) -> Option<BTreeSet<NodeId>> {
        if self.voters.len().is_multiple_of(2) {
            let (joins, leaves) = self.back_to_an_odd_number()?;
            return self.changed(joins, leaves);
        }

        if let Some(voters) = self.with_two_voters_less() {
            return Some(voters);
        }
        if let Some(voters) = self.with_one_voter_replaced() {
            return Some(voters);
        }
        if let Some(voters) = self.with_two_voters_more() {
            return Some(voters);
        }

        // A single voter is replaced by way of two, so that it can transfer its leadership.
        let is_single = self.voters.len() == 1 && self.wanted.len() == 1;
        if is_single && !self.joining.is_empty() && self.may_hand_over() {
            return self.changed(&self.joining[..1], &[]);
        }
        None
    }

    /// If there are too many voters, two leave together, so that the number stays odd.
    fn with_two_voters_less(&self) -> Option<BTreeSet<NodeId>> {
        if self.voters.len() <= self.wanted.len() || self.leaving.len() < 2 {
            return None;
        }

        // Dead voters may leave before their replacements have joined, because the majority is smaller without them.
        let are_two_dead = !self.alive.contains(&self.leaving[1]);
        if !are_two_dead && !self.wanted.is_subset(&self.voters) {
            return None;
        }

        let two = pairs(&self.leaving).find(|two| self.keeps_zones(&[], two))?;
        self.changed(&[], &two)
    }

    /// If a voter must leave, a joining node takes its vote, or first that of a dead voter.
    fn with_one_voter_replaced(&self) -> Option<BTreeSet<NodeId>> {
        if self.leaving.is_empty() {
            return None;
        }

        // The plan may still count on a dead voter. Then it stays a learner, and gets a vote again if it returns.
        let voters = self.leaving.iter().chain(&self.others);
        let dead = voters.filter(|node| !self.alive.contains(node));

        for &leaves in dead.chain(&self.leaving) {
            for &joins in &self.joining {
                if self.keeps_zones(&[joins], &[leaves]) {
                    return self.changed(&[joins], &[leaves]);
                }
            }
        }
        None
    }

    /// If there are too few voters, two join together, so that the number stays odd.
    fn with_two_voters_more(&self) -> Option<BTreeSet<NodeId>> {
        if self.voters.len() >= self.wanted.len() {
            return None;
        }

        let two = pairs(&self.joining).find(|two| self.keeps_zones(two, &[]))?;
        self.changed(&two, &[])
    }

    /// Whether a change gives no zone a majority that it has neither now nor in the plan. Once all planned voters have caught up,
    /// some change always passes this test, so the group still reaches its plan.
    fn keeps_zones(&self, joins: &[NodeId], leaves: &[NodeId]) -> bool {
        let zone = |node: &NodeId| self.zones.get(node).copied().unwrap_or_default();
        let majority_zone = |voters: &BTreeSet<NodeId>| {
            let size = |name: &str| voters.iter().filter(|node| zone(node) == name).count();
            voters.iter().map(zone).find(|name| 2 * size(name) > voters.len())
        };
        let after = self.voters.iter().chain(joins).filter(|node| !leaves.contains(node));
        [None, majority_zone(&self.voters), majority_zone(&self.wanted)]
            .contains(&majority_zone(&after.copied().collect()))
    }

    /// The voters after this change, if it is safe.
    fn changed(&self, joins: &[NodeId], leaves: &[NodeId]) -> Option<BTreeSet<NodeId>> {
        let mut after = self.voters.clone();
        after.extend(joins);
        after.retain(|node| !leaves.contains(node));
        if leaves.iter().any(|node| self.alive.contains(node)) && !after.is_subset(&self.alive) {
            return None;
        }
        let change = Change {
            before: &self.voters,
            after: &after,
            ready: &self.ready,
            draining: &self.draining,
            replicas: self.situation.replicas,
        };
        change.check().is_ok().then_some(after)
    }

    /// An even number of voters survives no more failures than one voter less. So one leaves or one joins, unless leadership must
    /// be transferred first: then the result is `None`.
    fn back_to_an_odd_number(&self) -> Option<(&[NodeId], &[NodeId])> {
        if let Some(first) = self.leaving.first() {
            return Some((&[], std::slice::from_ref(first)));
        }
        if let Some(first) = self.joining.first() {
            return Some((std::slice::from_ref(first), &[]));
        }
        if self.transfer().is_some() {
            return None;
        }
        let first = self.others.first()?;
        Some((&[], std::slice::from_ref(first)))
    }

    /// Whether leadership may move to match the plan: at any time if the leader itself must leave, else only if it disturbs
    /// nothing.
    fn may_hand_over(&self) -> bool {
        !self.situation.planned.contains(&self.situation.me) || self.situation.may_move_leadership
    }

    /// The voter that should lead instead of this node, if the time for a transfer has come.
    fn transfer(&self) -> Option<NodeId> {
        let situation = self.situation;
        let is_good =
            |node: &&NodeId| self.voters.contains(node) && self.ready.contains(node) && **node != situation.me;
        let first = situation.planned.iter().take(1).find(is_good);
        if self.wanted.contains(&situation.me) {
            return first.filter(|_| situation.may_move_leadership).copied();
        }
        // Only a successor can remove this leader's vote. So everything else is done first.
        let is_last = self.wanted.iter().all(|node| self.ready.contains(node))
            || !self.joining.is_empty() && self.leaving.is_empty();
        let is_even = self.voters.len().is_multiple_of(2);
        let is_due = is_even || is_last && self.may_hand_over();
        let mut wanted = situation.planned.iter().take(situation.planned_voters);
        wanted.find(is_good).filter(|_| is_due).copied()
    }

    /// Adds the first planned node that is not a member yet.
    fn add(&self) -> Option<Step> {
        let is_member = |node: &NodeId| self.voters.contains(node) || self.learners.contains(node);
        let missing = self.situation.planned.iter().find(|node| !is_member(node));
        missing
            .filter(|_| self.situation.may_transfer_snapshot)
            .map(|node| Step::AddLearner(*node))
    }

    /// Removes a learner that is not in the plan: immediately if it is dead or lags, else when there are enough other replicas.
    fn remove(&self) -> Option<Step> {
        let is_enough = |node: &NodeId| {
            let others = self.ready.iter().filter(|other| *other != node).count();
            others >= self.situation.planned.len()
        };
        let mut unplanned = self
            .learners
            .iter()
            .filter(|node| !self.situation.planned.contains(node));
        let gone = unplanned.find(|node| !self.ready.contains(node) || is_enough(node));
        gone.map(|node| Step::RemoveLearner(*node))
    }

    fn set_voters(&self, voters: BTreeSet<NodeId>) -> Step {
        let members = self.voters.union(&self.learners);
        let keep_learners = members.filter(|node| !voters.contains(node)).copied().collect();
        Step::SetVoters { voters, keep_learners }
    }
}

/// Every two of these nodes, beginning with the first two.
fn pairs(nodes: &[NodeId]) -> impl Iterator<Item = [NodeId; 2]> {
    (0..nodes.len()).flat_map(move |second| (0..second).map(move |first| [nodes[first], nodes[second]]))
}

fn is_majority(of: &BTreeSet<NodeId>, good: &BTreeSet<NodeId>) -> bool {
    2 * of.intersection(good).count() > of.len()
}
