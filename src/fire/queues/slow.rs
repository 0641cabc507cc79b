//! Keeps slow requests, which may hang for minutes, from delaying the other paths of their flow and other hosts.
//!
//! The dispatcher declares a request *slow* after a second. A path is slow while it has such a request, or items that
//! are set aside, and each further request on it is slow from its start.
//!
//! - A slow request counts against its flow's limit only for its own path. Every path can thus have the whole limit.
//! - A slow path that has reached the limit is *blocked*. Its items are *set aside* as they come up, so that those
//!   behind them can start. They go first once their path has room.
//! - A slow request gives its permit back, as far as [`SlowLimits::connections_max`] allows. If it would have to keep a
//!   scarce permit, its path is blocked until it responds.
//!
//! For example, 1,000 exports and then a price are due on one host. 256 exports start and hang. A second later the other
//! 744 are set aside, and the price starts.
//!
//! A flow's `concurrency`, its estimated capacity and a namespace's quota count all requests, slow or not.

use std::collections::VecDeque;
use std::hash::Hash;
use std::time::Duration;

use crate::queues::health::CREDIT;
use crate::queues::{FlowQueue, Queues};

/// Most slow paths that one flow tells apart. Requests on further paths count against the limit of all paths.
const PATHS_MAX: usize = 16;
/// Slow paths leave one in so many of a flow's requests to a path that responds.
const RESERVED_PART: usize = 8;
/// A request that is not sent yet may connect to two addresses at once.
const CONNECTIONS_WHILE_CONNECTING: usize = 2;
/// For this long, a response on one path shows that timeouts on another say nothing about the host.
const RESPONSE_TRUSTED_FOR: Duration = Duration::from_hours(1);

/// What slow requests may use in addition to [`super::QueueLimits`]. The default is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlowLimits {
    /// Most connections of the node's slow requests that hold no permit.
    pub connections_max: usize,
    /// How many of those connections wide flows may reserve (`queues/wide.rs`). With 0, no flow becomes wide.
    pub reserved_max: usize,
    /// Most slow requests of one flow that do not count against its limit.
    pub beyond_flow_max: usize,
    /// Most items of the node that are set aside.
    pub aside_max: usize,
}

/// How much of [`SlowLimits`] a flow, a namespace or the node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SlowUsage {
    in_flight: usize,
    pub(super) without_permit: usize,
    pub(super) connections: usize,
    aside: usize,
}

impl SlowUsage {
    /// Counts a flow as it is `after` a change, instead of as it was `before`.
    pub(super) fn recount(&mut self, before: Self, after: Self) {
        self.in_flight = self.in_flight + after.in_flight - before.in_flight;
        self.without_permit = self.without_permit + after.without_permit - before.without_permit;
        self.connections = self.connections + after.connections - before.connections;
        self.aside = self.aside + after.aside - before.aside;
    }
}

/// A slow request, from [`Queues::begin_slow`] to [`Queues::end_slow`].
#[derive(Debug)]
pub(crate) struct SlowRequest {
    /// `None` if its flow has too many slow paths.
    path: Option<u64>,
    /// The connections that it counts for instead of its permit. 0 while it holds the permit.
    connections: usize,
}

#[derive(Debug)]
struct SlowPath<T> {
    hash: u64,
    in_flight: usize,
    aside: VecDeque<T>,
    /// Another request would take a scarce permit.
    is_held: bool,
    /// Requests that may still take a scarce permit, for the path's last response.
    credit: u8,
}

/// The slow paths of one flow.
#[derive(Debug)]
pub(super) struct SlowPaths<T> {
    paths: Vec<SlowPath<T>>,
    /// Includes the requests on paths that are not told apart.
    in_flight: usize,
    without_permit: usize,
    connections: usize,
    beyond_flow_max: usize,
    /// The flow's first item is blocked, and there was no room to set it aside.
    is_clogged: bool,
    /// The node is stopping, so a path that was slow stays blocked.
    is_winding_down: bool,
    /// The path of the latest response, and when its request began.
    responded: Option<(u64, Duration)>,
}

impl<T> SlowPaths<T> {
    pub(super) fn new(limits: SlowLimits, is_winding_down: bool) -> Self {
        Self {
            paths: Vec::new(),
            in_flight: 0,
            without_permit: 0,
            connections: 0,
            beyond_flow_max: limits.beyond_flow_max,
            is_clogged: false,
            is_winding_down,
            responded: None,
        }
    }

    pub(super) fn usage(&self) -> SlowUsage {
        SlowUsage {
            in_flight: self.in_flight,
            without_permit: self.without_permit,
            connections: self.connections,
            aside: self.paths.iter().map(|path| path.aside.len()).sum(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.in_flight == 0 && self.paths.is_empty()
    }

    /// The items that are set aside, path by path.
    pub(super) fn aside_mut(&mut self) -> impl Iterator<Item = &mut VecDeque<T>> {
        self.paths.iter_mut().map(|path| &mut path.aside)
    }

    /// A request of the flow has ended, which may have made room for its first item.
    pub(super) fn unclog(&mut self) {
        self.is_clogged = false;
    }

    pub(super) fn forget_idle_paths(&mut self) {
        if !self.is_winding_down {
            self.paths.retain(|path| path.in_flight > 0 || !path.aside.is_empty());
        }
    }

    pub(super) fn on_known_paths(&self) -> usize {
        self.paths.iter().map(|path| path.in_flight).sum()
    }

    fn path(&self, hash: u64) -> Option<&SlowPath<T>> {
        self.paths.iter().find(|path| path.hash == hash)
    }

    fn path_mut(&mut self, hash: u64) -> Option<&mut SlowPath<T>> {
        self.paths.iter_mut().find(|path| path.hash == hash)
    }
}

impl<K, T> FlowQueue<K, T> {
    /// All waiting items, including those that are set aside.
    pub(super) fn waiting_count(&self) -> usize {
        self.waiting.len() + self.slow.usage().aside
    }

    /// The waiting items that are not known to be blocked by their path.
    pub(super) fn startable_count(&self) -> usize {
        let open_paths = self
            .slow
            .paths
            .iter()
            .filter(|path| !self.is_blocked(path, self.in_flight));
        let in_line = if self.slow.is_clogged { 0 } else { self.waiting.len() };
        in_line + open_paths.map(|path| path.aside.len()).sum::<usize>()
    }

    /// Takes the next item to start. Those that were set aside have waited longest.
    pub(super) fn take_next(&mut self) -> Option<T> {
        let is_ready = |path: &SlowPath<T>| !path.aside.is_empty() && !self.is_blocked(path, self.in_flight);
        match self.slow.paths.iter().position(is_ready) {
            Some(index) => self.slow.paths[index].aside.pop_front(),
            None => self.waiting.pop_front(),
        }
    }

    /// Whether the breaker and the estimated capacity allow another request.
    pub(super) fn has_room(&self) -> bool {
        let uncounted = self.slow.on_known_paths().min(self.slow.beyond_flow_max);
        let capacity = self.capacity.map_or(usize::MAX, |capacity| capacity.limit);
        self.in_flight < self.record.allowed + uncounted && self.in_flight < capacity
    }

    /// Whether no further request may start on `path`, while the flow has `in_flight` requests.
    fn is_blocked(&self, path: &SlowPath<T>, in_flight: usize) -> bool {
        let allowed = self.record.allowed;
        let on_other_slow_paths = self.slow.on_known_paths() - path.in_flight;
        let is_at_limit = in_flight >= allowed + on_other_slow_paths;

        let does_other_path_respond = self.slow.responded.is_some_and(|(hash, _)| hash != path.hash);
        let is_rest_reserved = in_flight + allowed / RESERVED_PART >= allowed + self.slow.beyond_flow_max;

        self.slow.is_winding_down || path.is_held || is_at_limit || (does_other_path_respond && is_rest_reserved)
    }
}

impl<K: Copy + Ord + Hash, T> Queues<K, T> {
    /// Call this before the first item is added.
    pub(crate) fn set_slow_limits(&mut self, limits: SlowLimits) {
        self.slow_limits = limits;
    }

    pub(crate) fn slow_requests(&self) -> usize {
        self.slow_usage.in_flight
    }

    pub(crate) fn has_slow_paths(&self, flow: K) -> bool {
        self.by_flow.get(&flow).is_some_and(|queue| !queue.slow.is_empty())
    }

    pub(crate) fn is_path_slow(&self, flow: K, path: u64) -> bool {
        let queue = self.by_flow.get(&flow);
        queue.is_some_and(|queue| queue.slow.path(path).is_some())
    }

    /// Whether an item that has just been started must be set aside, because its `path` is blocked.
    pub(crate) fn must_set_aside(&self, flow: K, path: u64) -> bool {
        let Some(queue) = self.by_flow.get(&flow) else {
            return false;
        };
        let others = queue.in_flight.saturating_sub(1);
        queue.slow.path(path).is_some_and(|path| queue.is_blocked(path, others)) || self.lacks_permits(flow, path)
    }

    /// Whether another request on a slow path that does not respond would keep a scarce permit.
    fn lacks_permits(&self, flow: K, path: u64) -> bool {
        let Some(queue) = self.by_flow.get(&flow) else {
            return false;
        };
        let is_hanging = queue
            .slow
            .path(path)
            .is_some_and(|path| path.in_flight > 0 && path.credit == 0);
        let free = self.limits.in_flight_max.saturating_sub(self.permits);
        is_hanging && !self.may_release_permit(queue) && self.namespaces[&queue.owner.namespace].share.is_scarce(free)
    }

    /// Finishes an item that has just been started, and sets it aside until its `path` has room. Returns `false` if it
    /// had to go back to the front of its flow instead.
    pub(crate) fn set_aside(&mut self, flow: K, path: u64, item: T) -> bool {
        let has_room = self.has_room_aside(flow);
        let lacks_permits = self.lacks_permits(flow, path);
        let is_aside = self.change(flow, |queue| {
            queue.in_flight = queue.in_flight.saturating_sub(1);
            match queue.slow.path_mut(path) {
                Some(path) if has_room => {
                    path.is_held |= lacks_permits;
                    path.aside.push_back(item);
                    true
                }
                _ => {
                    queue.waiting.push_front(item);
                    // Without a request in flight, nothing would end the wait.
                    queue.slow.is_clogged = queue.in_flight > 0 || queue.slow.is_winding_down;
                    false
                }
            }
        });
        is_aside == Some(true)
    }

    /// A flow may use half of what the others leave of its namespace's share. One that has never had a response leaves
    /// half of the share to the others, because its whole host is probably down.
    fn has_room_aside(&self, flow: K) -> bool {
        let Some(queue) = self.by_flow.get(&flow) else {
            return false;
        };
        let used = self.namespaces[&queue.owner.namespace].slow_usage.aside;
        let share = namespace_share(self.slow_limits.aside_max, self.slow_usage.aside, used);

        let reserved = if queue.slow.responded.is_some() { 0 } else { share / 2 };
        used + reserved + queue.slow.usage().aside < share
    }

    /// Declares a request in flight slow.
    pub(crate) fn begin_slow(&mut self, flow: K, hash: u64) -> SlowRequest {
        let is_told_apart = self.change(flow, |queue| {
            let slow = &mut queue.slow;
            slow.in_flight += 1;
            if slow.path(hash).is_none() && slow.paths.len() < PATHS_MAX {
                slow.paths.push(SlowPath {
                    hash,
                    in_flight: 0,
                    aside: VecDeque::new(),
                    is_held: false,
                    credit: 0,
                });
            }

            let Some(path) = slow.path_mut(hash) else { return false };
            path.in_flight += 1;
            path.credit = path.credit.saturating_sub(1);
            true
        });
        SlowRequest {
            path: (is_told_apart == Some(true)).then_some(hash),
            connections: 0,
        }
    }

    /// Whether the namespace's share of connections has room for another of the flow's slow requests. Three quarters of
    /// it are reserved for the first such request of each flow, so that hosts with a backlog leave room for many others.
    fn may_release_permit(&self, queue: &FlowQueue<K, T>) -> bool {
        let used = self.namespaces[&queue.owner.namespace].slow_usage.connections;
        let share = namespace_share(self.slow_limits.connections_max, self.slow_usage.connections, used);

        let usable = if queue.slow.without_permit == 0 {
            share
        } else {
            share / 4
        };
        used + CONNECTIONS_WHILE_CONNECTING <= usable
    }

    /// Gives the permit of a request back that has just been declared slow, if there is room for its connections.
    pub(crate) fn try_release_permit(&mut self, flow: K, request: &mut SlowRequest, is_sent: bool) {
        if !self
            .by_flow
            .get(&flow)
            .is_some_and(|queue| self.may_release_permit(queue))
        {
            return;
        }

        request.connections = if is_sent { 1 } else { CONNECTIONS_WHILE_CONNECTING };
        self.change(flow, |queue| {
            queue.slow.without_permit += 1;
            queue.slow.connections += request.connections;
        });
    }

    /// Ends a slow request. Its item holds a permit again until it is finished.
    pub(crate) fn end_slow(&mut self, flow: K, request: &SlowRequest) {
        self.change(flow, |queue| {
            let slow = &mut queue.slow;
            slow.in_flight -= 1;
            slow.without_permit -= usize::from(request.connections > 0);
            slow.connections -= request.connections;
            if let Some(path) = request.path.and_then(|hash| slow.path_mut(hash)) {
                path.in_flight -= 1;
                path.is_held = false;
            }
        });
    }

    /// Notes a response on `path` to a request that `began` then.
    pub(crate) fn note_response_on(&mut self, flow: K, path: u64, began: Duration) {
        let Some(queue) = self.by_flow.get_mut(&flow) else {
            return;
        };
        queue.slow.responded = Some((path, began));
        if !queue.slow.is_empty() {
            self.change(flow, |queue| {
                queue.slow.paths.iter_mut().for_each(|path| path.is_held = false);
                if let Some(path) = queue.slow.path_mut(path) {
                    path.credit = CREDIT;
                }
            });
        }
    }

    /// Whether a timeout on `path`, of a request that `began` then, must not slow down the flow's other paths.
    pub(crate) fn does_other_path_respond(&self, flow: K, path: u64, began: Duration) -> bool {
        let responded = self.by_flow.get(&flow).and_then(|queue| queue.slow.responded);
        responded.is_some_and(|(other, at)| other != path && began < at + RESPONSE_TRUSTED_FOR)
    }

    pub(crate) fn is_winding_down(&self) -> bool {
        self.is_winding_down
    }

    /// Starts nothing more on any path that is or becomes slow, so that a moment without slow requests comes.
    pub(crate) fn wind_down(&mut self) {
        self.is_winding_down = true;

        let mut flows: Vec<_> = self.by_flow.keys().copied().collect();
        flows.sort_unstable();
        for flow in flows {
            self.change(flow, |queue| queue.slow.is_winding_down = true);
        }
    }
}

/// A namespace may use three quarters of what the others leave of `total`.
pub(super) fn namespace_share(total: usize, used_by_all: usize, own: usize) -> usize {
    total.saturating_sub(used_by_all - own) * 3 / 4
}

#[cfg(test)]
mod tests;
