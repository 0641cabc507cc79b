//! Keeps a flow within the capacity of its application, as `queues/capacity.rs` estimates it.
//!
//! A flow of timers has an estimate from its first run on, unless a person has chosen its `concurrency`. Any other flow
//! gets one with its first busy response. An idle flow forgets its estimate.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::time::Duration;

use crate::queues::capacity::{Capacity, LoadSignal};
use crate::queues::{FlowQueue, Queues};

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Sets the `concurrency` of each flow that has one.
    pub(crate) fn set_explicit(&mut self, flows: BTreeMap<K, usize>) {
        let child_flows = self.followers.keys();
        let before: Vec<_> = child_flows
            .map(|flow| (*flow, self.has_configured_concurrency(*flow)))
            .collect();
        let replaced = std::mem::replace(&mut self.explicit, flows);

        let affected: Vec<K> = replaced.keys().chain(self.explicit.keys()).copied().collect();
        for flow in affected {
            self.set_width(flow, 0);
        }
        for (flow, had_concurrency) in before {
            if self.has_configured_concurrency(flow) != had_concurrency {
                self.restart_estimate(flow);
            }
        }
    }

    pub(super) fn restart_estimate(&mut self, child_flow: K) {
        let capacity = if self.has_configured_concurrency(child_flow) {
            None
        } else {
            Some(Capacity::default())
        };
        self.change(child_flow, |queue| queue.capacity = capacity);
    }

    /// The `concurrency` of the flow, or else of the flow `timers-HASH` above it.
    pub(super) fn configured_concurrency(&self, flow: K) -> Option<usize> {
        let inherited = || self.explicit.get(&self.followers.get(&flow)?.timers);
        self.explicit.get(&flow).or_else(inherited).copied()
    }

    fn has_configured_concurrency(&self, flow: K) -> bool {
        self.configured_concurrency(flow).is_some()
    }

    /// Whether a `concurrency` or the flow's own estimate replaces the adaptive limit of the flow's target.
    pub(crate) fn has_own_concurrency_limit(&self, flow: K) -> bool {
        // The flows of a pattern must not flood their target together.
        if self.is_matched(flow) {
            return self
                .limits_of(flow)
                .skip(1)
                .any(|limit| self.explicit.contains_key(&limit));
        }
        if self.needs_permit(flow) && self.has_configured_concurrency(flow) {
            return true;
        }
        let Some(parents) = self.followers.get(&flow) else {
            return false;
        };
        self.explicit.contains_key(&parents.host) || self.capacity(flow).is_some_and(Capacity::sees_queues)
    }

    fn capacity(&self, flow: K) -> Option<&Capacity> {
        self.by_flow.get(&flow)?.capacity.as_ref()
    }

    /// Updates the estimate of how many requests the flow's receiver can take at once. `signal` says how one request
    /// has ended: with a busy response, any other response, or a timeout. Call this before subtracting the request from
    /// those in flight.
    ///
    /// `node_count` is the number of nodes that send the flow's runs. Returns how long to pause before repeating a
    /// request that found the receiver busy.
    pub(crate) fn note_load(&mut self, flow: K, signal: LoadSignal, node_count: usize, now: Duration) -> Duration {
        // A flow that has no estimate gets one only when its receiver reports that it is busy.
        let is_busy = matches!(signal, LoadSignal::Busy(_));
        if !is_busy && self.capacity(flow).is_none() {
            return Duration::ZERO;
        }

        let signal = self.ignore_slowness_if_concurrency_is_configured(flow, signal);
        let pause = self.change(flow, |queue| {
            let capacity = queue.capacity.get_or_insert(Capacity::with_limit(queue.in_flight));
            capacity.has_batch_offer = queue.offered_batch.is_some();
            capacity.adjust_limit(signal, queue.in_flight, node_count.max(1), now);
            capacity.busy_pause()
        });
        // `pause` is `None` if the flow has no queue.
        pause.unwrap_or_default()
    }

    /// Turns a timeout or a possibly delayed response into a prompt one, if the user has chosen the flow's concurrency.
    /// Only a busy response may then lower the estimate of the receiver's capacity.
    fn ignore_slowness_if_concurrency_is_configured(&self, flow: K, signal: LoadSignal) -> LoadSignal {
        let response_without_measured_delay = LoadSignal::Served { transit: None };
        match signal {
            LoadSignal::TimedOut | LoadSignal::Served { .. } if self.has_configured_concurrency(flow) => {
                response_without_measured_delay
            }
            _ => signal,
        }
    }

    /// Returns an item that is still in flight to the back of its flow's queue.
    pub(crate) fn put_last(&mut self, flow: K, item: T) {
        self.change(flow, |queue| queue.waiting.push_back(item));
    }

    pub(crate) fn busy_streak(&self, flow: K) -> u32 {
        self.capacity(flow).map_or(0, |capacity| capacity.busy_streak)
    }

    /// The flow's estimated capacity, if runs are waiting because of it.
    pub(crate) fn binding_capacity(&self, flow: K) -> Option<usize> {
        let (waiting, in_flight) = self.counts(flow);
        let limit = self.capacity(flow)?.limit;
        let is_full = waiting > 0 && in_flight >= limit;
        (is_full || self.busy_streak(flow) > 0).then_some(limit)
    }

    /// How many more flow permits the flow's estimated capacity would let it use.
    pub(crate) fn room(&self, flow: K) -> usize {
        let held = self.load(flow).held;
        self.capacity(flow)
            .map_or(usize::MAX, |capacity| capacity.limit.saturating_sub(held))
    }
}

impl<K, T> FlowQueue<K, T> {
    /// The most requests that the flow may have in flight.
    pub(super) fn allowed(&self) -> usize {
        let estimate = self.capacity.map_or(usize::MAX, |capacity| capacity.limit);
        self.record.allowed.min(estimate)
    }
}
