//! I13 and I17 during the run: compares each commit of each node with all others of its group.
//!
//! Commits are compared by their log position, not by time. After a power cut a node applies old entries again, and must
//! reach the same states.

use std::collections::BTreeMap;

use crate::history::Violation;
use crate::position::Position;

/// The state after an entry, as the first node had it.
#[derive(Clone, Copy, Debug)]
struct After {
    position: Position,
    generation: u64,
    leader: Option<u64>,
    digest: u64,
    /// The first node with this entry.
    node: usize,
}

/// Checks the commits of a run.
#[derive(Debug, Default)]
pub struct Commits {
    /// Key: group and index.
    seen: BTreeMap<(u16, u64), After>,
    /// Key: group and generation. Value: the leader, and the node that showed it.
    leaders: BTreeMap<(u16, u64), (u64, usize)>,
    /// How many clusters there were before this one.
    cluster: usize,
}

impl Commits {
    /// Forgets the commits of earlier clusters.
    pub fn turn_to(&mut self, cluster: usize) {
        if cluster != self.cluster {
            *self = Self {
                cluster,
                ..Self::default()
            };
        }
    }

    /// A node has committed the state of a group up to a log position.
    pub fn committed(
        &mut self,
        node: usize,
        group: u16,
        applied: &[u8],
        generation: u64,
        leader: Option<u64>,
        digest: u64,
    ) -> Option<Violation> {
        let position = match Position::decode(applied) {
            Ok(position) => position?,
            Err(what) => return Some(violation("I17 replicas agree", format!("group {group}: {what}"))),
        };
        let after = After {
            position,
            generation,
            leader,
            digest,
            node,
        };
        self.same_state(group, after)
            .or_else(|| self.in_order(group, after))
            .or_else(|| self.one_leader(group, after))
    }

    fn same_state(&mut self, group: u16, after: After) -> Option<Violation> {
        let first = *self.seen.entry((group, after.position.index)).or_insert(after);
        let facts = |after: &After| (after.position, after.generation, after.leader, after.digest);
        (facts(&first) != facts(&after)).then(|| {
            let what = format!("group {group}: two states after one entry: {first:?} and {after:?}");
            violation("I17 replicas agree", what)
        })
    }

    /// Terms and generations never decrease with the index, on any node.
    fn in_order(&self, group: u16, after: After) -> Option<Violation> {
        let key = (group, after.position.index);
        let before = self.seen.range((group, 0)..key).next_back();
        let next = self.seen.range((group, key.1 + 1)..=(group, u64::MAX)).next();
        let rank = |after: &After| (after.position.term, after.generation);
        let pairs = [before.map(|(_, one)| (*one, after)), next.map(|(_, one)| (after, *one))];
        let wrong = pairs.into_iter().flatten().find(|(lower, higher)| {
            let ((term, generation), (later_term, later_generation)) = (rank(lower), rank(higher));
            later_term < term || later_generation < generation
        });
        wrong.map(|(lower, higher)| {
            let what = format!("group {group}: a term or generation goes back: {lower:?}, then {higher:?}");
            violation("I13 one owner", what)
        })
    }

    fn one_leader(&mut self, group: u16, after: After) -> Option<Violation> {
        let key = (group, after.generation);
        let (leader, shown_by) = *self.leaders.entry(key).or_insert((after.leader?, after.node));
        (after.leader != Some(leader)).then(|| {
            let (generation, node) = (after.generation, after.node);
            let other = after.leader;
            let what = format!(
                "group {group}, generation {generation}: led by {leader} as node {shown_by} has it, by {other:?} as node {node} has it"
            );
            violation("I13 one owner", what)
        })
    }
}

fn violation(invariant: &'static str, what: String) -> Violation {
    Violation {
        invariant,
        task: None,
        what,
    }
}
