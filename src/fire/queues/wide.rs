//! Lets a flow exceed the usual limit for one target, where a slow receiver can take many requests at once.
//!
//! A flow is *wide* while its `concurrency`, or else its target's adaptive limit, is above that limit. A wide flow with
//! a backlog reserves connections from those that slow requests use (`queues/slow.rs`). Its requests on reserved
//! connections hold no permit, so they take nothing from the other flows.
//!
//! For example, 2,000 prices are due at a shop that needs a second for each. The adaptive limit rises from 32 to 256,
//! and then to 2,048. The flow reserves 1,712 connections for the remaining prices, and returns them as those finish.
//!
//! Nothing shows in advance that a proxy has fewer connections than the handlers behind it could serve. So a flow with
//! a *fragile* run, which is not retried persistently, does not widen by itself. And a target that fails while its flow
//! is wide gets fewer requests from then on.

use std::hash::Hash;

use crate::queues::slow::{SlowUsage, namespace_share};
use crate::queues::{FlowQueue, QueueLimits, Queues, SlowLimits};

impl SlowLimits {
    /// The most connections that a flow may have reserved, given the usage of its node, its namespace and itself.
    pub(super) fn reservable(self, node: SlowUsage, namespace: SlowUsage, flow: SlowUsage) -> usize {
        let total = self.connections_max.min(self.reserved_max);
        let share = namespace_share(total, node.connections, namespace.connections);
        share.saturating_sub(namespace.connections - flow.connections)
    }

    /// The most requests that one flow can have in flight, on a node that has nothing else to do.
    pub fn flow_requests_max(self, limits: QueueLimits) -> usize {
        let permits = namespace_share(limits.in_flight_max, 0, 0).div_ceil(2).max(1);
        if self.reserved_max == 0 {
            permits.min(limits.in_flight_per_target_max)
        } else {
            let unused = SlowUsage::default();
            permits + self.reservable(unused, unused, unused)
        }
    }
}

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    pub(crate) fn flow_requests_max(&self) -> usize {
        self.slow_limits.flow_requests_max(self.limits)
    }

    /// Notes that the target has turned a request away. If the flow is wide, it may have half as many from now on.
    pub(crate) fn note_turned_away(&mut self, flow: K) {
        let Some(queue) = self.by_flow.get_mut(&flow) else {
            return;
        };
        if queue.record.width() > self.limits.in_flight_per_target_max {
            let half = queue.record.width() / 2;
            queue.record.tolerated_width = half;
            self.set_width(flow, half);
        }
    }

    /// Keeps the flow from widening by itself until it is idle. Returns whether a fragile run may be sent now, rather
    /// than wait for the surplus requests to end.
    pub(crate) fn admit_fragile_run(&mut self, flow: K) -> bool {
        let Some(queue) = self.by_flow.get_mut(&flow) else {
            return true;
        };
        queue.record.has_fragile_runs = true;

        // With slow requests, a flow reaches this number without being wide.
        let usual_max = self.limits.in_flight_per_target_max + self.slow_limits.beyond_flow_max;
        let has_surplus = queue.reserved > 0 && queue.in_flight > usual_max;
        self.set_width(flow, 0);
        !has_surplus || self.configured_concurrency(flow).is_some()
    }

    /// Sets how many requests the flow may have in flight. `worthwhile` is the number that its receiver was seen to
    /// take without a queue, and counts only if the flow has no `concurrency`.
    pub(crate) fn set_width(&mut self, flow: K, worthwhile: usize) {
        let Some(queue) = self.by_flow.get(&flow) else { return };
        let learned = if queue.record.has_fragile_runs {
            0
        } else {
            worthwhile.min(queue.record.tolerated_width)
        };
        let wanted = self.configured_concurrency(flow).unwrap_or(learned);
        let width = wanted
            .min(self.flow_requests_max())
            .max(self.limits.in_flight_per_target_max);

        if queue.record.width() != width {
            self.change(flow, |queue| queue.record.set_width(width));
        }
    }
}

impl<K, T> FlowQueue<K, T> {
    /// A slow request without a permit may use a reserved connection, so the two do not add up.
    pub(super) fn slow_usage(&self) -> SlowUsage {
        let mut usage = self.slow.usage();
        usage.connections = usage.connections.max(self.reserved);
        usage
    }

    /// Reserves a connection for each request that is in flight or may start, if those are more than `usual_max`. A
    /// connection that is in use stays reserved, because no permit may be free to replace it.
    pub(super) fn reserve_connections(&mut self, startable: usize, usual_max: usize, reservable: usize) {
        let wanted = self.allowed().min(self.in_flight + startable);
        let in_use = self.reserved.min(self.in_flight);
        self.reserved = if wanted > usual_max {
            wanted.min(reservable).max(in_use)
        } else {
            in_use
        };
    }
}

#[cfg(test)]
mod tests;
