//! Tests that slow requests delay only their own path.

use std::time::Duration;

use crate::queues::slow::{SlowLimits, SlowRequest};
use crate::queues::{FlowOwner, QueueLimits, Queues, Reaction};

const HANGING: u64 = 1;
const HEALTHY: u64 = 2;
const SHOP: u32 = 0;
const ROOMY: SlowLimits = SlowLimits {
    connections_max: 4_096,
    reserved_max: 0,
    beyond_flow_max: 16,
    aside_max: 100_000,
};

/// A node whose items are their paths. Every request on [`HANGING`] becomes slow, and all others end at once.
struct Node {
    queues: Queues<u32, u64>,
    hanging: Vec<(u32, SlowRequest)>,
    delivered: usize,
}

impl Node {
    fn new(slow_limits: SlowLimits) -> Self {
        let mut queues = Queues::new(QueueLimits {
            in_flight_max: 1_024,
            in_flight_per_target_max: 16,
        });
        queues.set_slow_limits(slow_limits);
        Self {
            queues,
            hanging: Vec::new(),
            delivered: 0,
        }
    }

    /// Queues `count` items, and starts all that may start.
    fn run(&mut self, host: u32, path: u64, count: usize) {
        let namespace = "default".into();
        let owner = FlowOwner { namespace, host };
        (0..count).for_each(|_| self.queues.push_for(host, &owner, path));

        while let Some((flow, path)) = self.queues.pop_at(Duration::ZERO) {
            if self.queues.must_set_aside(flow, path) {
                self.queues.set_aside(flow, path, path);
            } else if path == HANGING {
                let mut request = self.queues.begin_slow(flow, path);
                self.queues.try_release_permit(flow, &mut request, true);
                self.hanging.push((flow, request));
            } else {
                self.queues.note_response_on(flow, path, Duration::ZERO);
                self.queues.record_reaction(flow, Reaction::Answer, Duration::ZERO);
                self.queues.finish(flow);
                self.delivered += 1;
            }
        }
    }

    /// Ends the hanging requests, and returns their number.
    fn end_hanging(&mut self) -> usize {
        let ended = std::mem::take(&mut self.hanging);
        for (flow, request) in &ended {
            self.queues.end_slow(*flow, request);
            self.queues.finish(*flow);
        }
        self.run(SHOP, HEALTHY, 0);
        ended.len()
    }
}

#[test]
fn a_backlog_on_a_hanging_path_delays_no_other_path() {
    let mut node = Node::new(ROOMY);
    node.run(SHOP, HANGING, 1_000);
    node.run(SHOP, HEALTHY, 100);
    assert_eq!((node.hanging.len(), node.delivered), (16, 100));
}

#[test]
fn every_item_that_was_set_aside_starts_later() {
    let no_room_aside = SlowLimits { aside_max: 40, ..ROOMY };
    for limits in [ROOMY, no_room_aside, SlowLimits::default()] {
        let mut node = Node::new(limits);
        node.run(SHOP, HANGING, 1_000);
        let started: usize = (0..100).map(|_| node.end_hanging()).sum();
        assert_eq!((started, node.queues.waiting(), node.queues.in_flight()), (1_000, 0, 0));
    }
}

#[test]
fn a_stated_limit_counts_slow_requests_and_keeps_room_for_a_path_that_responds() {
    let mut node = Node::new(SlowLimits {
        aside_max: 10_000,
        ..SlowLimits::default()
    });
    node.run(SHOP, HEALTHY, 1);
    node.run(SHOP, HANGING, 1_000);
    node.run(SHOP, HEALTHY, 99);
    assert_eq!((node.hanging.len(), node.delivered), (14, 100));
}

#[test]
fn two_thousand_hanging_hosts_delay_no_new_host() {
    let mut node = Node::new(ROOMY);
    (1..=2_000).for_each(|host| node.run(host, HANGING, 1));
    (1..=2_000).for_each(|host| node.run(host, HANGING, 5));
    node.run(SHOP, HEALTHY, 100);
    assert_eq!(node.delivered, 100);
    assert!(node.hanging.len() <= 1_024 + ROOMY.connections_max);
}

#[test]
fn a_hanging_path_delays_no_other_while_hanging_hosts_make_permits_scarce() {
    let mut node = Node::new(ROOMY);
    (1..=2_000).for_each(|host| node.run(host, HANGING, 3));
    node.run(SHOP, HANGING, 1_000);
    node.run(SHOP, HEALTHY, 100);
    assert_eq!(node.delivered, 100);
}

#[test]
fn a_node_that_winds_down_starts_nothing_on_a_slow_path_and_all_on_the_others() {
    let mut node = Node::new(ROOMY);
    node.run(SHOP, HANGING, 1);
    node.queues.wind_down();
    node.run(SHOP, HANGING, 5);
    node.run(SHOP, HEALTHY, 5);
    assert_eq!((node.end_hanging(), node.delivered), (1, 5));
    assert_eq!(node.queues.slow_requests(), 0);
}
