//! Tests that any number of lost runs stays open while the state of their task stays small.

use std::collections::BTreeSet;

use crate::apply::testing::MemoryGroup;
use crate::history::begin_current_rules;
use crate::op::tracking::{LostRuns, TrackingOp};
use crate::op::{Create, Delete, Op, Reply, Stamp};
use crate::reason::Reason;
use crate::stored::{encode_state, encode_task};
use crate::target::Target;
use crate::task::failure_ranges::{FailurePage, FailureRange};
use crate::task::testing::{cron, task};
use xcron_types::id::TaskKey;

/// A group whose only task has lost the runs at `dues_ms`.
fn group_with_lost_runs(dues_ms: &[u64]) -> (MemoryGroup, TaskKey) {
    let task = task("t", cron("* * * * *", "http://shop.test/"));
    let key = task.id.key();
    let mut group = MemoryGroup::default();
    group.apply(begin_current_rules());
    group.apply(Op::Create(Create {
        key,
        task: encode_task(&task).into(),
        due_ms: dues_ms[0],
        target: Target::default(),
        stamp: None,
    }));

    let lost = LostRuns {
        key,
        revision: 1,
        expected_ms: dues_ms[0],
        queues_first: false,
        dues_ms: dues_ms.to_vec(),
        reason: Reason::Misfire,
        next_due_ms: Some(1 << 50),
        at_ms: 1 << 40,
    };
    let reply = group.apply(Op::Tracking(Box::new(TrackingOp::Lose(Box::new(lost)))));
    assert_eq!(reply, Reply::Done);
    (group, key)
}

/// No three of these are evenly spaced, so they need more ranges than a state holds.
fn irregular_dues_ms() -> Vec<u64> {
    (1..=2_400).map(|number| number * number * 1_000).collect()
}

#[test]
fn a_day_of_lost_minutes_takes_a_few_hundred_bytes() {
    let dues_ms: Vec<u64> = (1..=1_440).map(|minute| minute * 60_000).collect();
    let (group, key) = group_with_lost_runs(&dues_ms);
    assert_eq!(group.state_of(key).open_failures().count(), 1_440);
    assert!(encode_state(&group.state_of(key)).len() < 500);
}

#[test]
fn failures_beyond_the_bound_of_the_state_are_listed_as_others_close() {
    let dues_ms = irregular_dues_ms();
    let (mut group, key) = group_with_lost_runs(&dues_ms);
    assert_eq!(group.state_of(key).open_failures().count(), 2_400);
    assert_eq!(group.rows::<FailurePage>().len(), 1);

    let mut resolved_ms = BTreeSet::new();
    while !group.state_of(key).open_failures().is_empty() {
        let state = group.state_of(key);
        let mut resolves = Vec::new();
        for failure in state.failures.ranges().listed().iter().flat_map(FailureRange::failures) {
            assert!(resolved_ms.insert(failure.fire.due_ms));
            resolves.push(Op::Tracking(Box::new(TrackingOp::Resolve {
                key,
                run: failure.run(),
                note: String::new(),
                stamp: Stamp::default(),
            })));
        }
        assert!(!resolves.is_empty());
        group.apply_all(&resolves);
    }
    assert_eq!(Vec::from_iter(resolved_ms), dues_ms);
    assert_eq!(group.rows::<FailurePage>(), []);
}

#[test]
fn a_deleted_task_keeps_its_failures_for_an_undelete_until_it_expires() {
    let (mut group, key) = group_with_lost_runs(&irregular_dues_ms());
    group.apply(Op::Delete(Delete {
        key,
        revision: 1,
        passed: None,
        at_ms: 1,
        expire_ms: 2,
    }));
    let tombstone = group.state_of(key);
    assert_eq!(
        (tombstone.open_failures().count(), tombstone.failures.ranges().count()),
        (0, 2_400)
    );

    group.apply(Op::Expire { key, at_ms: 2 });
    assert_eq!(group.rows::<FailurePage>(), []);
}
