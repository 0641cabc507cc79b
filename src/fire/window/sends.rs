//! Lets a delete block a task's further requests by setting a *delete barrier*, and find out whether a request may
//! already have been sent (doc/design/tasks.md#the-delete-verdict).
//!
//! An attempt's pre-send check and a delete's barrier both take the window's lock. Either the attempt sees the barrier
//! and sends nothing, or the delete sees that the attempt is in flight.

use std::collections::{BTreeMap, btree_map};

use crate::window::{Phase, Ticket, Window, Work};
use xcron_cluster::raft::Unrecorded;
use xcron_types::id::TaskKey;
use xcron_types::limits::UNRECORDED_TASKS_MAX;

#[derive(Debug, Default)]
pub(super) struct Sends {
    /// For each task, the number of deletes in progress that block its requests. The limits on concurrent calls and
    /// Raft proposals bound the size of this map.
    barriers: BTreeMap<TaskKey, usize>,
    /// Any run that was due up to this time may have been sent without its attempt being recorded, for example by an
    /// earlier leader. `None` until this node trusts its clock and so can determine the time.
    maybe_sent_to_ms: Option<u64>,
    /// Like `maybe_sent_to_ms`, but for individual tasks whose outcome arrived too late to be recorded.
    maybe_sent_by_task: BTreeMap<TaskKey, u64>,
}

impl Sends {
    pub(super) fn new(generation: u64) -> Self {
        Self {
            // A group's first leader has no predecessor that could have sent requests without recording them.
            maybe_sent_to_ms: (generation == 1).then_some(0),
            ..Self::default()
        }
    }

    /// Remembers that the task's runs that were due up to `due_ms` may have been sent without being recorded.
    fn note_maybe_sent(&mut self, key: TaskKey, due_ms: u64) {
        let task_ms = self.maybe_sent_by_task.entry(key).or_default();
        *task_ms = due_ms.max(*task_ms);

        // To bound memory, merge the times of individual tasks into the one that covers the whole group. That time is
        // unset only until this node trusts its clock, and no run starts before then.
        if self.maybe_sent_by_task.len() > UNRECORDED_TASKS_MAX
            && let Some(group_ms) = &mut self.maybe_sent_to_ms
        {
            let by_task = std::mem::take(&mut self.maybe_sent_by_task);
            *group_ms = by_task.into_values().fold(*group_ms, u64::max);
        }
    }
}

impl Window {
    /// Takes over the barriers (blocks on the requests of tasks that are being deleted) from `former`, the window that
    /// this one replaces, if both belong to the same leadership. Attempts made under `former` are treated like an
    /// earlier leader's: they may have been sent without being recorded.
    pub(crate) fn continue_bars(&mut self, former: &mut Self) {
        self.sends.maybe_sent_to_ms = None;
        if former.generation == self.generation {
            self.sends.barriers = std::mem::take(&mut former.sends.barriers);
        }
    }

    /// Records that earlier leaders may have sent, without recording it, any run due up to `latest_ms`: the latest time
    /// that their clocks can have shown. Only the first call has an effect.
    pub(crate) fn note_earlier_leaders(&mut self, latest_ms: impl FnOnce() -> u64) {
        self.sends.maybe_sent_to_ms.get_or_insert_with(latest_ms);
    }

    /// Final step of the pre-send check: returns whether the request for `due_ms` may be sent. If so, the request
    /// counts as in flight until the ticket is released.
    pub fn pass(&mut self, ticket: &Ticket, due_ms: u64) -> bool {
        let may_send = self.may_start(ticket) && !self.sends.barriers.contains_key(&ticket.work.key);
        if may_send && let Some(busy) = self.busy.get_mut(&ticket.work) {
            busy.sent_due_ms = busy.sent_due_ms.max(Some(due_ms));
        }
        may_send
    }

    /// Whether a request of this ticket has passed its pre-send check.
    pub(crate) fn is_sent(&self, ticket: &Ticket) -> bool {
        self.busy
            .get(&ticket.work)
            .is_some_and(|busy| busy.sent_due_ms.is_some())
    }

    /// Notes that the ticket claims an at-most-once run, whose outcome a later leader must wait for.
    pub(crate) fn note_claim(&mut self, ticket: &Ticket) {
        if let Some(busy) = self.busy.get_mut(&ticket.work) {
            busy.owes_outcome = true;
        }
    }

    /// The tickets whose outcomes a later leader must wait for, because their requests may have been sent or claimed.
    pub(crate) fn open_attempts(&self) -> Vec<Ticket> {
        let begun = self.busy.values().filter(|busy| busy.phase == Phase::Begun);
        let open = begun.filter(|busy| busy.owes_outcome || busy.sent_due_ms.is_some());
        open.map(|busy| busy.ticket).collect()
    }

    /// The ticket under which an attempt of `work` is being made or reported.
    pub(crate) fn begun_ticket(&self, work: Work) -> Option<Ticket> {
        let busy = self.busy.get(&work)?;
        (busy.phase == Phase::Begun).then_some(busy.ticket)
    }

    /// Undoes [`Self::begin`] and [`Self::pass`] for a request that a busy receiver has declined. Returns when the task
    /// became due, or `None` if the ticket may not start again.
    pub(crate) fn queue_again(&mut self, ticket: &Ticket) -> Option<u64> {
        if !self.may_start(ticket) {
            return None;
        }

        let busy = self.busy.get_mut(&ticket.work)?;
        busy.phase = Phase::Queued;
        busy.sent_due_ms = None;
        Some(busy.at_ms)
    }

    /// Notes that the log operation for the run that `ticket` identifies had no effect, so the task's state may not
    /// show a request that was sent. A later delete then does not claim that the run was never sent.
    pub(crate) fn note_unrecorded(&mut self, ticket: &Ticket) {
        // A delete reports only on the task's callback, and not on notifications to its `on_result` URL.
        if ticket.work.is_result {
            return;
        }

        if let Some(due_ms) = self.busy.get(&ticket.work).and_then(|busy| busy.sent_due_ms) {
            self.sends.note_maybe_sent(ticket.work.key, due_ms);
        }
    }

    /// Sets a barrier that blocks the task's requests during a delete, even if the task is not in the window. Returns
    /// which attempts may have been sent without being recorded. Returns `None` and sets no barrier until
    /// `note_earlier_leaders` has been called.
    pub fn bar(&mut self, key: TaskKey) -> Option<Unrecorded> {
        let group_ms = self.sends.maybe_sent_to_ms?;
        *self.sends.barriers.entry(key).or_default() += 1;
        let busy = self.busy.get(&Work { key, is_result: false });
        if busy.is_some_and(|busy| busy.sent_due_ms.is_some()) {
            return Some(Unrecorded::InFlight);
        }
        let task_ms = self.sends.maybe_sent_by_task.get(&key).copied().unwrap_or(0);
        Some(Unrecorded::DueUntil(group_ms.max(task_ms)))
    }

    /// Removes one barrier, the block on the task's requests that `bar` set for a delete. An attempt blocked by the
    /// barrier was postponed, and is retried automatically.
    pub fn lift(&mut self, key: TaskKey) {
        if let btree_map::Entry::Occupied(mut barriers) = self.sends.barriers.entry(key) {
            *barriers.get_mut() -= 1;
            if *barriers.get() == 0 {
                barriers.remove();
            }
        }
    }
}
