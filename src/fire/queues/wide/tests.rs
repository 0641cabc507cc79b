//! Tests that a wide flow gets what its receiver can take, and takes it from nobody else.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;

use crate::queues::{FlowOwner, QueueLimits, Queues, Reaction, SlowLimits};

const LIMITS: QueueLimits = QueueLimits {
    in_flight_max: 1_024,
    in_flight_per_target_max: 256,
};
const SPARE: SlowLimits = SlowLimits {
    connections_max: 4_000,
    reserved_max: 4_000,
    beyond_flow_max: 256,
    aside_max: 0,
};

fn node(spare: SlowLimits) -> Queues<u8, ()> {
    let mut queues = Queues::new(LIMITS);
    queues.set_slow_limits(spare);
    queues
}

/// Each two flows share a namespace.
fn push(queues: &mut Queues<u8, ()>, flow: u8, count: usize) {
    let namespace = format!("team-{}", flow / 2).into();
    let owner = FlowOwner { namespace, host: flow };
    (0..count).for_each(|_| queues.push_for(flow, &owner, ()));
}

fn start_all(queues: &mut Queues<u8, ()>) {
    while queues.pop_at(Duration::ZERO).is_some() {}
}

/// Gives `flow` a backlog at a receiver that takes `width` requests at once. Returns its requests in flight.
fn burst(queues: &mut Queues<u8, ()>, flow: u8, width: usize) -> usize {
    push(queues, flow, 10_000);
    queues.record_reaction(flow, Reaction::Answer, Duration::ZERO);
    queues.set_width(flow, width);
    start_all(queues);
    queues.counts(flow).1
}

#[test]
fn a_receiver_gets_as_many_requests_as_it_can_take() {
    assert_eq!(burst(&mut node(SPARE), 0, 2_000), 2_000);
}

#[test]
fn the_spare_connections_and_the_permits_bound_a_flow() {
    assert_eq!(burst(&mut node(SPARE), 0, 9_000), SPARE.flow_requests_max(LIMITS));
}

#[test]
fn a_limit_that_the_operator_has_set_is_kept() {
    let spare = SlowLimits {
        reserved_max: 0,
        ..SPARE
    };
    assert_eq!(burst(&mut node(spare), 0, 2_000), 256);
}

#[test]
fn a_fragile_run_waits_until_its_flow_has_narrowed() {
    let mut queues = node(SPARE);
    burst(&mut queues, 0, 2_000);
    assert!(!queues.admit_fragile_run(0));

    for _ in 0..2_000 {
        queues.set_width(0, 2_000);
        queues.finish(0);
        start_all(&mut queues);
    }
    assert_eq!(queues.counts(0).1, 256);
    assert!(queues.admit_fragile_run(0));
}

#[test]
fn a_stated_concurrency_also_holds_for_fragile_runs() {
    let mut queues = node(SPARE);
    queues.set_explicit(BTreeMap::from([(0, 2_000)]));
    assert_eq!(burst(&mut queues, 0, 0), 2_000);
    assert!(queues.admit_fragile_run(0));
}

#[test]
fn a_stated_concurrency_takes_effect_before_any_response() {
    let mut queues = node(SPARE);
    queues.set_explicit(BTreeMap::from([(0, 2_000)]));
    push(&mut queues, 0, 5_000);
    start_all(&mut queues);
    assert_eq!(queues.in_flight(), 2_000);
}

#[test]
fn a_wide_flow_leaves_other_flows_their_usual_limit() {
    let mut queues = node(SPARE);
    burst(&mut queues, 0, 3_000);
    assert_eq!([1, 2].map(|flow| burst(&mut queues, flow, 0)), [256, 256]);
}

#[test]
fn a_flow_that_was_idle_starts_at_the_usual_limit() {
    let mut queues = node(SPARE);
    let in_flight = burst(&mut queues, 0, 2_000);
    queues.retain(|()| false);
    (0..in_flight).for_each(|_| queues.finish(0));

    push(&mut queues, 0, 2_000);
    queues.record_reaction(0, Reaction::Answer, Duration::ZERO);
    start_all(&mut queues);
    assert_eq!(queues.in_flight(), 256);
}

#[test]
fn a_receiver_that_was_overrun_gets_the_usual_limit_in_its_next_burst() {
    let mut queues = node(SPARE);
    let in_flight = burst(&mut queues, 0, 2_000);
    queues.retain(|()| false);
    (0..10).for_each(|_| queues.note_turned_away(0));
    (0..in_flight).for_each(|_| queues.finish(0));

    assert_eq!(burst(&mut queues, 0, 2_000), 256);
}

proptest! {
    #[test]
    fn every_request_has_a_permit_or_a_spare_connection(
        steps in prop::collection::vec((0..6_u8, 0..3_u8, 0..3_000_usize), 1..25),
    ) {
        let mut queues = node(SPARE);
        for (flow, step, count) in steps {
            match step {
                0 => push(&mut queues, flow, count),
                1 => queues.set_width(flow, count),
                _ => for _ in 0..count.min(queues.counts(flow).1) {
                    queues.record_reaction(flow, Reaction::Answer, Duration::ZERO);
                    queues.finish(flow);
                },
            }
            start_all(&mut queues);

            let reserved = queues.slow_usage.connections;
            prop_assert!(queues.permits <= LIMITS.in_flight_max && reserved <= SPARE.reserved_max);
            prop_assert!(queues.in_flight() <= queues.permits + reserved);
            prop_assert!(queues.in_flight() > 0 || reserved == 0);
        }
    }
}
