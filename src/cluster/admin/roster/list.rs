//! The roster's stored form, and how gossip changes it. Pure. Times are in milliseconds since the Unix epoch.
//!
//! ```text
//! seen in gossip --> expected --drained, or replaced by a new node--> retired --an hour later--> forgotten
//! ```
//!
//! Only a restart makes a retired node expected again, so peers with different views do not undo each other's writes.
//! A node that an operator removes is forgotten at once.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

use crate::gossip::{ClusterView, Member};
use xcron_core::directory::Directory;
use xcron_types::id::NodeId;

const NODES_MAX: usize = 256;
pub(super) const RESTARTS_KEPT: usize = 8;
/// Longer than gossip remembers a node, so that no peer lists a retired node anew.
const RETIRED_KEPT_MS: u64 = 3_600_000;

/// Stored as JSON. A new field needs a default.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::admin) struct Roster {
    /// A restore or a recovery copies the directory into a cluster with another id, which has none of these nodes.
    cluster: u128,
    pub(super) nodes: BTreeMap<NodeId, Entry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) name: Option<String>,
    pub(super) address: SocketAddr,
    incarnation: u64,
    pub(super) retired_ms: Option<u64>,
    /// Oldest first.
    pub(super) restarts: Vec<Restart>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Restart {
    pub(super) at_ms: u64,
    /// The incarnation before the restart.
    ended: u64,
    /// Whether a peer has seen that incarnation go silent without announcing its stop.
    pub(super) is_crash: bool,
}

impl Entry {
    fn of(member: &Member) -> Self {
        Self {
            name: member.facts.given_name().map(str::to_owned),
            address: member.facts.peer,
            incarnation: member.incarnation,
            retired_ms: None,
            restarts: Vec::new(),
        }
    }

    fn update(&mut self, member: &Member, now_ms: u64) {
        if member.incarnation > self.incarnation {
            let mut restarts = std::mem::take(&mut self.restarts);
            restarts.push(Restart {
                at_ms: now_ms,
                ended: self.incarnation,
                is_crash: false,
            });
            restarts.drain(..restarts.len().saturating_sub(RESTARTS_KEPT));
            *self = Self {
                restarts,
                ..Self::of(member)
            };
        }

        if member.facts.draining && (member.is_alive || member.incarnation == self.incarnation) {
            self.retired_ms.get_or_insert(now_ms);
        }
    }

    /// Whether `other` has taken this node's place. Names take precedence, because pods can swap their addresses.
    fn is_replaced_by(&self, other: &Member) -> bool {
        let has_same_place = match self.name.as_deref().zip(other.facts.given_name()) {
            Some((name, other_name)) => name == other_name,
            None => self.address == other.facts.peer,
        };
        has_same_place && other.facts.cluster.is_some() && other.incarnation > self.incarnation
    }
}

impl Roster {
    pub(super) fn stored(directory: &Directory, cluster: u128) -> Self {
        let stored = directory.roster::<Self>().filter(|roster| roster.cluster == cluster);
        stored.unwrap_or(Self {
            cluster,
            nodes: BTreeMap::new(),
        })
    }

    pub(in crate::admin) fn lists(&self, node: NodeId) -> bool {
        self.nodes.contains_key(&node)
    }

    pub(super) fn update(&mut self, view: &ClusterView, removed: &[NodeId], now_ms: u64) {
        let has_never_had_peers = self.nodes.is_empty() && view.members.len() == 1;
        if has_never_had_peers {
            return;
        }

        for (node, member) in &view.members {
            if member.facts.cluster.is_some() && (self.lists(*node) || self.nodes.len() < NODES_MAX) {
                let entry = self.nodes.entry(*node).or_insert_with(|| Entry::of(member));
                entry.update(member, now_ms);
            }
        }

        for (node, entry) in &mut self.nodes {
            let is_alive = view.members.get(node).is_some_and(|member| member.is_alive);
            if !is_alive && view.live().any(|other| entry.is_replaced_by(other)) {
                entry.retired_ms.get_or_insert(now_ms);
            }
        }

        self.nodes.retain(|node, entry| {
            !removed.contains(node)
                && entry
                    .retired_ms
                    .is_none_or(|retired_ms| now_ms < retired_ms + RETIRED_KEPT_MS)
        });
    }

    /// Marks the restarts that have followed the end of a `vanished` process, which is a node and its incarnation.
    pub(super) fn mark_crashes(&mut self, vanished: &BTreeSet<(NodeId, u64)>) {
        for (node, entry) in &mut self.nodes {
            for restart in &mut entry.restarts {
                restart.is_crash |= vanished.contains(&(*node, restart.ended));
            }
        }
    }
}
