//! What a delete must know of the requests under one leadership, and the bars that it sets (doc/decisions/053-delete-verdict.md).
//!
//! The last look of an attempt and the bar of a delete run under the window's lock. So either the attempt finds the bar and sends
//! nothing, or the delete finds the attempt's mark.

use std::collections::{BTreeMap, btree_map};

use crate::window::{Ticket, Window, Work};
use xcron_cluster::raft::Unrecorded;
use xcron_types::id::TaskKey;
use xcron_types::limits::UNRECORDED_TASKS_MAX;

#[derive(Debug, Default)]
pub(super) struct Sends {
    /// How many deletes bar each task. Each of them is a call or a proposal, so their limits bound it.
    bars: BTreeMap<TaskKey, usize>,
    /// Any fire that was due until this instant may have an unrecorded attempt. `None` until the clock is trusted.
    doubted_to_ms: Option<u64>,
    /// The same for single tasks, whose reports came too late to change their state.
    doubted: BTreeMap<TaskKey, u64>,
}

impl Sends {
    pub(super) fn new(generation: u64) -> Self {
        Self {
            // The first leader of a group has no predecessor.
            doubted_to_ms: (generation == 1).then_some(0),
            ..Self::default()
        }
    }
}

impl Window {
    /// Keeps the bars of the window that this one replaces. Its attempts count as those of an earlier leader.
    pub fn continue_bars(&mut self, former: &mut Self) {
        self.sends.doubted_to_ms = None;
        if former.generation == self.generation {
            self.sends.bars = std::mem::take(&mut former.sends.bars);
        }
    }

    /// Notes, once, the latest time that the clock of an earlier leader can have shown.
    pub fn note_earlier_leaders(&mut self, latest_ms: impl FnOnce() -> u64) {
        self.sends.doubted_to_ms.get_or_insert_with(latest_ms);
    }

    /// The end of the last look: whether the request for this due time may leave. If so, it counts as in flight until the ticket is
    /// released.
    pub fn pass(&mut self, ticket: &Ticket, due_ms: u64) -> bool {
        let may_send = self.may_start(ticket) && !self.sends.bars.contains_key(&ticket.work.key);
        if may_send && let Some(busy) = self.busy.get_mut(&ticket.work) {
            busy.sent_due_ms = busy.sent_due_ms.max(Some(due_ms));
        }
        may_send
    }

    /// An operation of this ticket has had no effect. So the task's state may lack what was sent.
    pub fn note_unrecorded(&mut self, ticket: &Ticket) {
        let busy = self.busy.get(&ticket.work).filter(|_| !ticket.work.is_result);
        let Some(due_ms) = busy.and_then(|busy| busy.sent_due_ms) else {
            return;
        };
        let doubted_ms = self.sends.doubted.entry(ticket.work.key).or_default();
        *doubted_ms = due_ms.max(*doubted_ms);
        if self.sends.doubted.len() > UNRECORDED_TASKS_MAX
            && let Some(all_ms) = &mut self.sends.doubted_to_ms
        {
            *all_ms = std::mem::take(&mut self.sends.doubted)
                .into_values()
                .fold(*all_ms, u64::max);
        }
    }

    /// Bars the task's requests, whether it is in the window or not. `None`, and no bar, while earlier leaders are not accounted for.
    pub fn bar(&mut self, key: TaskKey) -> Option<Unrecorded> {
        let all_ms = self.sends.doubted_to_ms?;
        *self.sends.bars.entry(key).or_default() += 1;
        let busy = self.busy.get(&Work { key, is_result: false });
        if busy.is_some_and(|busy| busy.sent_due_ms.is_some()) {
            return Some(Unrecorded::InFlight);
        }
        let own_ms = self.sends.doubted.get(&key).copied().unwrap_or(0);
        Some(Unrecorded::DueUntil(all_ms.max(own_ms)))
    }

    /// Lifts one bar. An attempt that it has stopped was deferred, and comes again by itself.
    pub fn lift(&mut self, key: TaskKey) {
        if let btree_map::Entry::Occupied(mut bars) = self.sends.bars.entry(key) {
            *bars.get_mut() -= 1;
            if *bars.get() == 0 {
                bars.remove();
            }
        }
    }
}
