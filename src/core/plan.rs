//! Computes which nodes should hold a replica of each group, which of them vote, and which one should lead: a pure function of
//! the nodes.
//!
//! `candidates.rs` selects the nodes. `core/reconcile.rs` moves a group towards its plan, one step at a time; the leaders' loop calls
//! both.
//! Every node computes the same plan from the same nodes, in any order. So no node has to ask another one.
//!
//! The rules of a plan; an earlier rule wins over a later one:
//! 1. a group has `min(replicas, nodes)` replicas, all on different nodes;
//! 2. no node holds more than [`MOST_PERCENT`] of the mean share of replicas, rounded up, and the same for leaderships;
//! 3. the replicas of a group are spread over the zones as evenly as rules 1 and 2 allow (nodes without a zone form one zone);
//! 4. no node holds less than [`LEAST_PERCENT`] of the mean share of replicas, rounded down, and the same for leaderships. With
//!    several zones of very different sizes this may be impossible;
//! 5. when a node joins or leaves, the other replicas stay where they were.
//!
//! [`plan`] puts one more rule before rule 2: with three or more zones, no zone has a majority of a group's voters.
//!
//! Each group first takes the nodes that follow its point on the ring (`ring.rs`), zone by zone. Then replicas move from nodes
//! above their maximum to nodes with room, and nodes below their minimum get more (`settle.rs`). A simpler way is to choose nodes
//! group by group and to skip full ones. It keeps the shares too, but the zones would depend on the order of the groups. Measured
//! results: doc/design/membership.md#placement.

mod candidates;
mod ring;
mod settle;
mod shares;
mod zones;

use std::collections::{BTreeMap, BTreeSet};

pub use candidates::{Candidate, Known, SETTLED_MS, candidates};
use settle::{Bounds, Price, settle};
pub use shares::{LEAST_PERCENT, MOST_PERCENT};
use shares::{max_share_per_node, min_share_per_node};
use xcron_types::id::{GroupCount, GroupId, NodeId};
pub use zones::ZONES_MIN;

/// Least replicas of the directory, where there are so many nodes: with fewer of the tasks, a lost disk must not cost the cluster what all
/// nodes need to know.
pub const DIRECTORY_REPLICAS_MIN: u8 = 3;
/// Nodes get at most this share, in percent of the mean, even where the cap allows more. The cap falls in steps when nodes join
/// (with 96 replicas, from three to two at the 51st node). Without this limit all nodes would lose replicas at the same step.
const ROOM_PERCENT: usize = 110;

/// The wanted replicas of every group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    replicas: Vec<Vec<NodeId>>,
    /// Those of the directory.
    directory: Vec<NodeId>,
    /// How many nodes there are to plan with.
    nodes: usize,
    /// The candidates with `is_lost`.
    lost: BTreeSet<NodeId>,
    is_uneven: bool,
}

impl Plan {
    /// Whether the nodes of small zones get more than an even share of the replicas, so that no zone has a majority.
    pub fn is_uneven(&self) -> bool {
        self.is_uneven
    }

    /// The nodes that should hold `group`: the first leads, the first [`Plan::voters`] vote, the others are learners.
    /// Empty if there are no nodes. The directory is
    /// kept where the first group is, and on at least [`DIRECTORY_REPLICAS_MIN`] nodes.
    pub fn replicas(&self, group: GroupId) -> &[NodeId] {
        if group == GroupId::DIRECTORY {
            return &self.directory;
        }
        self.replicas.get(usize::from(group.0)).map_or(&[], Vec::as_slice)
    }

    /// [`Plan::replicas`] in the order for a group that has these voters now. With two nodes, one of them votes in all groups:
    /// the one that votes already. The second one only holds replicas, so no group depends on it. A lost node comes last.
    pub fn places(&self, group: GroupId, voters: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let mut places = self.replicas(group).to_vec();
        if self.nodes == 2 && places.len() == 2 {
            let mut voting = places.iter().filter(|node| voters.contains(node));
            let stays = match (voting.next(), voting.next()) {
                (Some(only), None) => Some(only),
                _ => places.iter().min(),
            };
            let stays = stays.copied();
            places.sort_by_key(|node| Some(*node) != stays);
        }
        places.sort_by_key(|node| self.lost.contains(node));
        places
    }

    /// How many of the group's nodes should vote: the largest odd number that is not above the number of those that are not lost. If
    /// lost ones counted, a node that has caught up would not take their place. `core/reconcile.rs` keeps their votes until then.
    pub fn voters(&self, group: GroupId) -> usize {
        let replicas = self.replicas(group);
        let there = replicas.iter().filter(|node| !self.lost.contains(node)).count();
        odd(there.max(1)).min(replicas.len())
    }
}

/// Places each of the `groups` on `replicas` of the candidates, or on all of them if there are fewer. A node that is listed twice
/// counts once. The plan gives up as much balance as is needed to survive the loss of any zone.
pub fn plan(candidates: &[Candidate], groups: GroupCount, replicas: u8) -> Plan {
    plan_within(
        candidates,
        groups,
        replicas,
        zones::caps(candidates, groups.get().into(), replicas.into()),
    )
}

/// `caps` is the most replicas of each node, by rising id. `None` gives all nodes even shares.
fn plan_within(candidates: &[Candidate], groups: GroupCount, replicas: u8, caps: Option<Vec<usize>>) -> Plan {
    let is_uneven = caps.is_some();
    let nodes = Nodes::new(candidates);
    let width = usize::from(replicas.max(1)).min(nodes.ids.len());
    if width == 0 {
        return Plan {
            replicas: vec![Vec::new(); usize::from(groups.get())],
            directory: Vec::new(),
            nodes: 0,
            lost: BTreeSet::new(),
            is_uneven,
        };
    }
    let distances = ring::distances(&nodes.ids, groups);
    let held = nodes.place(&distances, width, caps);
    let leaders = nodes.lead(&distances, &held, is_uneven);
    let lists = held.iter().zip(&leaders).zip(&distances);
    let lists: Vec<Vec<usize>> = lists
        .map(|((held, leader), distance)| nodes.list(held, *leader, distance))
        .collect();
    let others = (0..nodes.ids.len()).filter(|node| !lists[0].contains(node)).collect();
    let directory_width = width.max(DIRECTORY_REPLICAS_MIN.into()).min(nodes.ids.len());
    let directory = nodes.spread(lists[0].clone(), others, &distances[0], directory_width);
    Plan {
        directory: nodes.ids_of(&directory),
        replicas: lists.iter().map(|list| nodes.ids_of(list)).collect(),
        is_uneven,
        nodes: nodes.ids.len(),
        lost: candidates
            .iter()
            .filter(|one| one.is_lost)
            .map(|one| one.node)
            .collect(),
    }
}

/// The largest odd number that is not above `count`. That many voters survive as many failures as `count` voters do.
pub fn odd(count: usize) -> usize {
    if count.is_multiple_of(2) {
        count.saturating_sub(1)
    } else {
        count
    }
}

/// The candidates by rising id. Elsewhere in this module, a node is its index in this list.
struct Nodes {
    ids: Vec<NodeId>,
    /// Zone of each node, as an index.
    zones: Vec<usize>,
    zone_count: usize,
}

impl Nodes {
    fn new(candidates: &[Candidate]) -> Self {
        let by_id: BTreeMap<NodeId, &str> = candidates
            .iter()
            .map(|candidate| (candidate.node, candidate.zone.as_str()))
            .collect();
        let mut numbers = BTreeMap::new();
        let zones = by_id
            .values()
            .map(|zone| {
                let next = numbers.len();
                *numbers.entry(*zone).or_insert(next)
            })
            .collect();
        Self {
            ids: by_id.into_keys().collect(),
            zones,
            zone_count: numbers.len(),
        }
    }

    fn in_zone_of(&self, node: usize, held: &[usize]) -> i64 {
        held.iter()
            .filter(|other| self.zones[**other] == self.zones[node])
            .map(|_| 1)
            .sum()
    }

    /// The nodes that hold each group.
    fn place(&self, distances: &[Vec<u32>], width: usize, caps: Option<Vec<usize>>) -> Vec<Vec<usize>> {
        let mut held: Vec<Vec<usize>> = distances
            .iter()
            .map(|distance| self.spread(Vec::new(), (0..self.ids.len()).collect(), distance, width))
            .collect();
        let bounds = Bounds {
            most: caps.unwrap_or_else(|| self.room(distances.len(), width)),
            least: min_share_per_node(distances.len() * width, self.ids.len()),
        };
        settle(&mut held, &bounds, |group, held, from, to| {
            let crowding = if self.zones[from] == self.zones[to] {
                0
            } else {
                // The replica joins those in its new zone, and leaves those in its old one.
                self.in_zone_of(to, held) - (self.in_zone_of(from, held) - 1)
            };
            Some(Price {
                crowding,
                loss: i64::from(distances[group][to]) - i64::from(distances[group][from]),
            })
        });
        held
    }

    /// The leader of each group: one of its replicas.
    fn lead(&self, distances: &[Vec<u32>], held: &[Vec<usize>], is_uneven: bool) -> Vec<usize> {
        let nearest = |(held, distance): (&Vec<usize>, &Vec<u32>)| {
            let nearest = held.iter().min_by_key(|node| distance[**node]);
            vec![*nearest.expect("every group has a replica")]
        };
        let mut leaders: Vec<Vec<usize>> = held.iter().zip(distances).map(nearest).collect();
        // Suppose that each group divided its leadership equally among its nodes. Then every node would have its number of
        // replicas divided by the width. So a solution exists in which no node leads more groups than that, rounded up.
        let (groups, nodes, width) = (held.len(), self.ids.len(), held[0].len());
        let held_most = (0..nodes)
            .map(|node| held.iter().filter(|held| held.contains(&node)).count())
            .max()
            .unwrap_or(0);
        let bounds = Bounds {
            most: vec![groups.div_ceil(nodes).max(held_most.div_ceil(width)); nodes],
            // Moving a leadership copies no data. So every node gets at least the whole part of an even share, if possible.
            // In an uneven plan the maximum is loose, so the minimum is rounded up to spread the remainder too.
            least: if is_uneven {
                groups.div_ceil(nodes)
            } else {
                groups / nodes
            },
        };
        settle(&mut leaders, &bounds, |group, _, from, to| {
            held[group].contains(&to).then(|| Price {
                crowding: 0,
                loss: i64::from(distances[group][to]) - i64::from(distances[group][from]),
            })
        });
        leaders.concat()
    }

    fn ids_of(&self, list: &[usize]) -> Vec<NodeId> {
        list.iter().map(|node| self.ids[*node]).collect()
    }

    /// The nodes in their order: the leader, then the nearest of the zones that have the fewest so far. So those that vote are
    /// spread over zones, too.
    fn list(&self, held: &[usize], leader: usize, distance: &[u32]) -> Vec<usize> {
        let rest = held.iter().copied().filter(|node| *node != leader).collect();
        self.spread(vec![leader], rest, distance, held.len())
    }

    /// Adds nodes of `rest` until there are `width`: always the nearest node of the zones with the fewest nodes so far.
    fn spread(&self, mut taken: Vec<usize>, mut rest: Vec<usize>, distance: &[u32], width: usize) -> Vec<usize> {
        while taken.len() < width {
            let next = (0..rest.len()).min_by_key(|i| (self.in_zone_of(rest[*i], &taken), distance[rest[*i]]));
            taken.push(rest.swap_remove(next.expect("there are at least `width` nodes")));
        }
        taken
    }

    /// The maximum number of replicas of each node. It is the cap, or less (see [`ROOM_PERCENT`]) if the zones are then spread as
    /// well.
    fn room(&self, groups: usize, width: usize) -> Vec<usize> {
        let count = self.ids.len();
        let caps = vec![max_share_per_node(groups * width, count); count];
        let total = groups * width * ROOM_PERCENT / 100;
        let smooth: Vec<usize> = ring::shuffled(&self.ids)
            .into_iter()
            .map(|position| caps[0].min(total / count + usize::from(position < total % count)))
            .collect();
        if self.least_crowding(&smooth, groups, width) > self.least_crowding(&caps, groups, width) {
            return caps;
        }
        smooth
    }

    /// The lowest crowding of zones that any placement within `room` can have. The first replica of a group in a zone costs 0,
    /// the second 1, the third 2, and so on; the result is the sum over all groups and zones. A zone can always spread its
    /// replicas evenly over the groups.
    fn least_crowding(&self, room: &[usize], groups: usize, width: usize) -> usize {
        let mut zones = vec![0; self.zone_count];
        for (node, room) in room.iter().enumerate() {
            zones[self.zones[node]] += room.min(&groups);
        }
        let mut left = groups * width;
        let mut sum = 0;
        for layer in 0.. {
            if left == 0 {
                break;
            }
            let layer_room: usize = zones
                .iter()
                .map(|zone| zone.saturating_sub(layer * groups).min(groups))
                .sum();
            let used = layer_room.min(left);
            assert!(used > 0, "all nodes together have room for all replicas");
            left -= used;
            sum += layer * used;
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    mod long;
}
