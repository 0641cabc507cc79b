//! Decides which node gets a limited flow's free slots: the one whose oldest waiting run was due first. Nodes whose
//! runs were due in the same second take turns.
//!
//! Without this order, a node would keep its slots, because it asks for the next one in the request that frees the last.

use std::collections::BTreeMap;

use xcron_types::id::NodeId;

/// A node loses its place if its next request is this late, in microseconds. The node may have died.
const REQUEST_GRACE_US: u64 = 250_000;
/// A slot that is kept for another node stays unused until that node asks again. To limit this loss to a few percent,
/// each slot moves at most once in this time on average, in microseconds.
const HANDOVER_EVERY_US: u64 = 1_000_000;

/// A node's place in the line. The lowest is first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    oldest_due_secs: u64,
    granted_at_us: u64,
    node: NodeId,
}

/// A node that got fewer slots than it wanted.
#[derive(Clone, Copy, Debug)]
struct WaitingNode {
    rank: Rank,
    lacking: u32,
    loses_place_us: u64,
}

#[derive(Clone, Debug, Default)]
pub(super) struct OldestFirst {
    waiting: BTreeMap<NodeId, WaitingNode>,
    /// Whether a free slot is being kept for the first node in the line.
    is_handing_over: bool,
    next_handover_us: u64,
}

impl OldestFirst {
    /// Takes a node that is asking out of the line, and returns its rank.
    pub(super) fn take_rank(&mut self, node: NodeId, oldest_due_ms: u64, now_us: u64) -> Rank {
        let former = self.waiting.remove(&node);
        self.waiting.retain(|_, waiting| now_us < waiting.loses_place_us);

        Rank {
            oldest_due_secs: oldest_due_ms / 1_000,
            granted_at_us: former.map_or(0, |former| former.rank.granted_at_us),
            node,
        }
    }

    /// How many slots the nodes ahead of `rank` are waiting for.
    pub(super) fn wanted_ahead(&self, rank: Rank) -> u32 {
        let ahead = self.waiting.values().filter(|waiting| waiting.rank < rank);
        ahead.fold(0, |sum, waiting| sum.saturating_add(waiting.lacking))
    }

    /// How many of the `free` slots a node may take, if the nodes ahead of it want `wanted_ahead`.
    pub(super) fn available(&mut self, free: u32, wanted_ahead: u32, concurrency: u32, now_us: u64) -> u32 {
        if free == 0 || now_us < self.next_handover_us {
            return free;
        }

        if wanted_ahead > 0 {
            self.is_handing_over = true;
        } else if std::mem::take(&mut self.is_handing_over) {
            self.next_handover_us = now_us + HANDOVER_EVERY_US * u64::from(free) / u64::from(concurrency);
        }
        free.saturating_sub(wanted_ahead)
    }

    /// Puts a node in line for a flow's free slots if it was `granted` fewer than it `wanted`. Each slot lets one
    /// callback run.
    ///
    /// `rank` is the line's sort key: the due time of the node's oldest run, then the time of its latest grant, then
    /// its id.
    ///
    /// The node will ask again in `next_request_in_us`. If it does not, it may have died, and loses its place.
    pub(super) fn note_grant(
        &mut self,
        mut rank: Rank,
        wanted: u32,
        granted: u32,
        next_request_in_us: u64,
        now_us: u64,
    ) {
        if granted >= wanted {
            return;
        }

        // A node that has just got slots moves behind the others with equally old runs, so that they take turns.
        if granted > 0 {
            rank.granted_at_us = now_us;
        }

        let waiting = WaitingNode {
            rank,
            lacking: wanted - granted,
            loses_place_us: now_us + next_request_in_us + REQUEST_GRACE_US,
        };
        self.waiting.insert(rank.node, waiting);
    }
}
