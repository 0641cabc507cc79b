//! Queue operations for batching. Items that join another item's request need no concurrency permit of their own.

use std::hash::Hash;

use crate::queues::Queues;

/// Maximum number of non-matching items skipped in one search for batch members.
const SKIPPED_MAX: usize = 4_096;
/// Maximum size of a batch that a receiver has offered to take.
const OFFERED_MAX: u16 = 100;

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Takes up to `limit` of a flow's waiting items for which `may_join` returns true. They get no concurrency
    /// permits, so the flow must have an item in flight whose request they join.
    pub(crate) fn take_for_batch(&mut self, flow: K, limit: usize, may_join: impl Fn(&T) -> bool) -> Vec<T> {
        let mut taken = Vec::new();

        self.change(flow, |queue| {
            // A flow that sends batches is allowed a longer queue, so that it can fill them.
            queue.has_batches = true;

            let mut skipped = Vec::new();
            for waiting in queue.slow.aside_mut().chain([&mut queue.waiting]) {
                while taken.len() < limit && skipped.len() < SKIPPED_MAX {
                    let Some(item) = waiting.pop_front() else { break };
                    if may_join(&item) {
                        taken.push(item);
                    } else {
                        skipped.push(item);
                    }
                }

                // The skipped items keep their order at the front of their queue.
                while let Some(item) = skipped.pop() {
                    waiting.push_front(item);
                }
            }
        });

        taken
    }

    /// Returns items to the front of their flow's queue. The request for which they were taken must still be in flight.
    pub(crate) fn put_first(&mut self, flow: K, items: Vec<T>) {
        self.change(flow, |queue| {
            items.into_iter().rev().for_each(|item| queue.waiting.push_front(item));
        });
    }

    /// Records the batch size that a response has offered. A response without an offer withdraws the previous one.
    pub(crate) fn note_offer(&mut self, flow: K, runs_max: Option<u16>) {
        if let Some(queue) = self.by_flow.get_mut(&flow) {
            queue.offered_batch = runs_max.map(|runs_max| runs_max.min(OFFERED_MAX));
        }
    }

    /// The batch size that the flow's receiver has offered, if enough items are waiting to fill such a batch. `None`
    /// for a flow with a limit or a quota, because those count requests.
    pub(crate) fn offered_batch(&self, flow: K) -> Option<u16> {
        let queue = self.by_flow.get(&flow)?;
        let runs_max = queue.offered_batch?;

        let has_backlog = queue.waiting.len() >= runs_max.into();
        (has_backlog && !self.is_metered(flow)).then_some(runs_max)
    }

    pub fn has_batches(&self, flow: K) -> bool {
        self.by_flow.get(&flow).is_some_and(|queue| queue.has_batches)
    }
}
