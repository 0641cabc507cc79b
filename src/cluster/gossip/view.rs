//! The cluster as this node knows it, computed from the gossip about each member. Pure: the time and the gossip are
//! parameters.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use crate::gossip::facts::Facts;
use xcron_types::id::{GroupCount, NodeId};

/// An older process with this node's id counts as a duplicate only after it was alive for this long. If this node has
/// just moved to a new address, the others still take its former process for alive for a while.
pub const DUPLICATE_OLDER_MS: u64 = 15_000;

/// A node, as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The last facts that it has sent.
    pub facts: Facts,
    /// Identifies the run of the process: its wall clock at the start, in milliseconds.
    pub incarnation: u64,
    /// Whether it is alive. A new node counts as alive only after two heartbeats.
    pub is_alive: bool,
    /// Whether it has announced its stop. Then it is not alive, but this is not a fault.
    pub has_left: bool,
    /// Since when this incarnation has been alive, or dead. Monotonic clock of this node, in milliseconds.
    pub since_ms: u64,
    /// When the node was first alive, in any incarnation. Monotonic clock of this node, in milliseconds.
    pub known_since_ms: u64,
    /// The live node that now uses its address, if there is one. Calls to that address do not reach this member.
    pub successor: Option<NodeId>,
}

/// Another process with this node's id at another address. It is either a copied data directory, or the former process
/// of this node before it moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DuplicateNode {
    /// When it started, by its own wall clock in milliseconds.
    pub incarnation: u64,
    /// Its address.
    pub peer: SocketAddr,
    /// Whether it started after this node. The other nodes then count it, and not this node.
    pub is_newer: bool,
    /// Whether it is alive.
    pub is_alive: bool,
    /// Since when it has been alive, or dead. Monotonic clock of this node, in milliseconds.
    pub since_ms: u64,
}

impl DuplicateNode {
    /// Whether it is really another process, and started before this one.
    pub fn was_first(&self, now_ms: u64) -> bool {
        !self.is_newer && self.is_alive && now_ms.saturating_sub(self.since_ms) >= DUPLICATE_OLDER_MS
    }
}

/// The cluster as this node knows it. The information is only a hint and never decides anything. Dead members are kept
/// for `DEAD_GRACE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// This node.
    pub me: NodeId,
    /// Every known node, always including this one. Nodes of other clusters are left out, unless this node has no
    /// cluster yet.
    pub members: BTreeMap<NodeId, Member>,
    /// Set while another process uses this node's id. If both are alive, the one that started later should stop.
    pub duplicate: Option<DuplicateNode>,
}

impl ClusterView {
    /// The view of a node without gossip. It only contains that node.
    pub fn alone(facts: Facts) -> Self {
        let me = facts.node;
        let own = Member {
            facts,
            incarnation: 0,
            is_alive: true,
            has_left: false,
            since_ms: 0,
            known_since_ms: 0,
            successor: None,
        };
        Self {
            me,
            members: BTreeMap::from([(me, own)]),
            duplicate: None,
        }
    }

    /// This node.
    pub fn own(&self) -> &Member {
        &self.members[&self.me]
    }

    /// The live members, including this node.
    pub fn live(&self) -> impl Iterator<Item = &Member> {
        self.members.values().filter(|member| member.is_alive)
    }

    /// The clusters of the live members, with their numbers of groups. A joining node may adopt one of them.
    pub fn clusters(&self) -> BTreeSet<(u128, GroupCount)> {
        let of = |member: &Member| Some((member.facts.cluster?, member.facts.groups?));
        self.live().filter_map(of).collect()
    }
}

/// The current gossip about one incarnation of a node.
#[derive(Clone, Debug)]
pub(super) struct Sighting {
    pub(super) facts: Facts,
    pub(super) incarnation: u64,
    pub(super) is_alive: bool,
    pub(super) has_left: bool,
}

/// Computes views, and remembers since when each incarnation has been alive or dead.
#[derive(Debug, Default)]
pub(super) struct ViewBuilder {
    since: BTreeMap<(NodeId, u64), Since>,
    /// When each node was first alive.
    known: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug)]
struct Since {
    is_alive: bool,
    ms: u64,
}

impl ViewBuilder {
    /// The view at `now_ms` of the node with the facts `me`, based on the gossip in `heard`.
    pub(super) fn view(&mut self, me: &Facts, incarnation: u64, heard: Vec<Sighting>, now_ms: u64) -> ClusterView {
        let own = Sighting {
            facts: me.clone(),
            incarnation,
            is_alive: true,
            has_left: false,
        };
        let mut before = std::mem::take(&mut self.since);
        let known = std::mem::take(&mut self.known);
        let mut duplicate: Option<DuplicateNode> = None;
        let mut members: BTreeMap<NodeId, Member> = BTreeMap::new();
        for sighting in std::iter::once(own).chain(heard) {
            let key = (sighting.facts.node, sighting.incarnation);
            let same = before.remove(&key).filter(|since| since.is_alive == sighting.is_alive);
            let since = same.unwrap_or(Since {
                is_alive: sighting.is_alive,
                ms: now_ms,
            });
            self.since.insert(key, since);
            let first_ms = known.get(&key.0).copied().or(sighting.is_alive.then_some(now_ms));
            self.known.extend(first_ms.map(|ms| (key.0, ms)));
            let member = Member {
                facts: sighting.facts,
                incarnation: sighting.incarnation,
                is_alive: sighting.is_alive,
                has_left: sighting.has_left,
                since_ms: since.ms,
                known_since_ms: first_ms.unwrap_or(now_ms),
                successor: None,
            };
            if member.facts.node == me.node && member.incarnation != incarnation {
                let other = as_duplicate(&member, me, incarnation);
                let rank = |duplicate: &DuplicateNode| (duplicate.is_alive, duplicate.incarnation);
                duplicate = duplicate.into_iter().chain(other).max_by_key(rank);
            } else if belongs(&member.facts, me) {
                keep_better(&mut members, member);
            }
        }
        find_successors(&mut members, me.node);
        ClusterView {
            me: me.node,
            members,
            duplicate,
        }
    }
}

/// Finds the members whose address is now used by another node. This happens when a node comes back with a new id, or
/// gets the address of a removed machine. Two processes cannot use the same address, so it belongs to the one that
/// started last. The address of this node, `me`, always belongs to this node.
fn find_successors(members: &mut BTreeMap<NodeId, Member>, me: NodeId) {
    let mut there: BTreeMap<SocketAddr, (bool, u64, NodeId)> = BTreeMap::new();
    for member in members.values().filter(|member| member.is_alive) {
        let (node, last) = (member.facts.node, there.entry(member.facts.peer).or_default());
        *last = (*last).max((node == me, member.incarnation, node));
    }
    for member in members.values_mut() {
        let last = there.get(&member.facts.peer).map(|(.., node)| *node);
        member.successor = last.filter(|node| *node != member.facts.node);
    }
}

/// Another incarnation of this node, if it may be a separate process. At the same address it cannot be one.
fn as_duplicate(member: &Member, me: &Facts, incarnation: u64) -> Option<DuplicateNode> {
    (member.facts.peer != me.peer).then_some(DuplicateNode {
        incarnation: member.incarnation,
        peer: member.facts.peer,
        is_newer: member.incarnation > incarnation,
        is_alive: member.is_alive,
        since_ms: member.since_ms,
    })
}

/// Whether a member is relevant for the node with the facts `me`. Members of another cluster can be received through a
/// joining node that knows both clusters.
fn belongs(member: &Facts, me: &Facts) -> bool {
    me.cluster.is_none() || member.cluster.is_none() || member.cluster == me.cluster
}

/// Keeps the best incarnation of a node: a live one before a dead one, and then the newest.
fn keep_better(members: &mut BTreeMap<NodeId, Member>, member: Member) {
    let rank = |member: &Member| (member.is_alive, member.incarnation);
    match members.get(&member.facts.node) {
        Some(known) if rank(known) >= rank(&member) => {}
        _ => {
            members.insert(member.facts.node, member);
        }
    }
}
