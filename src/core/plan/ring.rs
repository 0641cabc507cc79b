//! The consistent-hash ring: the distance of each node from each group. The only user of `hashring`.
//!
//! Groups and nodes are points on one ring; a node has many points. A group prefers the nodes in the order in which a walk from
//! its point meets them. So a new node takes a few replicas from each of the others, and a leaving node gives a few to each.
//! Nodes of different releases must compute the same ring. So only bytes of fixed width are hashed, and a test freezes the
//! result.

use std::hash::{BuildHasher, Hash, Hasher};

use hashring::{DefaultHashBuilder, HashRing};

use xcron_types::id::{GroupCount, NodeId};

/// Points of one node. More points would not help: there are only a few hundred groups, and their own points are uneven.
const POINTS_PER_NODE: u32 = 128;

/// A point on the ring, with the index of what it belongs to.
struct Point {
    bytes: [u8; 13],
    owner: Owner,
}

#[derive(Clone, Copy)]
enum Owner {
    Node(usize),
    Group(usize),
}

impl Hash for Point {
    /// Writes fixed bytes at once. A derived implementation would write lengths and numbers in the byte order of the machine.
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.bytes);
    }
}

fn bytes(kind: u8, id: u64, number: u32) -> [u8; 13] {
    let mut bytes = [kind; 13];
    bytes[1..9].copy_from_slice(&id.to_be_bytes());
    bytes[9..].copy_from_slice(&number.to_be_bytes());
    bytes
}

/// For each group and each of `nodes` (sorted, without duplicates): the number of points that a walk from the group passes before
/// it meets the node. The nodes of one group have different distances.
pub(super) fn distances(nodes: &[NodeId], groups: GroupCount) -> Vec<Vec<u32>> {
    let mut points = Vec::new();
    for (index, node) in nodes.iter().enumerate() {
        points.extend((0..POINTS_PER_NODE).map(|number| Point {
            bytes: bytes(b'n', *node, number),
            owner: Owner::Node(index),
        }));
    }
    points.extend(groups.iter().map(|group| Point {
        bytes: bytes(b'g', u64::from(group.0), 0),
        owner: Owner::Group(usize::from(group.0)),
    }));
    let mut ring = HashRing::new();
    ring.batch_add(points);
    // The crate's own walk (`get_with_replicas`) copies the ring for each call, and may return a node twice.
    let owners: Vec<Owner> = ring.into_iter().map(|point| point.owner).collect();
    let mut distances = vec![Vec::new(); usize::from(groups.get())];
    for (start, owner) in owners.iter().enumerate() {
        if let Owner::Group(group) = owner {
            distances[*group] = walk(&owners, start, nodes.len());
        }
    }
    distances
}

fn walk(owners: &[Owner], start: usize, nodes: usize) -> Vec<u32> {
    let mut distances = vec![u32::MAX; nodes];
    let mut missing = nodes;
    let once_around = owners[start..].iter().chain(&owners[..start]);
    for (owner, passed) in once_around.zip(0..) {
        if let Owner::Node(node) = *owner
            && distances[node] == u32::MAX
        {
            distances[node] = passed;
            missing -= 1;
            if missing == 0 {
                break;
            }
        }
    }
    distances
}

/// The position of each of `nodes` in an order that does not depend on their ids.
pub(super) fn shuffled(nodes: &[NodeId]) -> Vec<usize> {
    let mut order: Vec<usize> = (0..nodes.len()).collect();
    order.sort_by_key(|index| {
        let mut hasher = DefaultHashBuilder.build_hasher();
        hasher.write(&bytes(b'o', nodes[*index], 0));
        (hasher.finish(), nodes[*index])
    });
    let mut positions = vec![0; nodes.len()];
    for (position, index) in order.into_iter().enumerate() {
        positions[index] = position;
    }
    positions
}
