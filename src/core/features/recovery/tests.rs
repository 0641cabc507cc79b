//! Tests the routes and the index of parked runs.

use std::collections::BTreeSet;

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::features::runs::testing::{FIRST_DUE_MS, create, one_shot, settle};
use crate::op::tracking::TrackingOp;
use crate::op::{EncodedOps, Op, Pause, Reply, Stamp, join};
use crate::retry::RetryPolicy;
use crate::stored::{decode_task, encode_state, encode_task};
use crate::target::Target;

const HOUR_MS: u64 = 3_600_000;
const RETRY_MS: u64 = FIRST_DUE_MS + HOUR_MS;
const NOT_BEFORE_MS: u64 = FIRST_DUE_MS + 5_000;

fn route(url: &str) -> Route {
    route_of("default", &TaskState::new(0, Target::default()), Trigger::Schedule, url)
}

#[test]
fn a_route_depends_on_the_path_but_not_on_its_ids() {
    assert_eq!(
        route("http://a/orders/7/release"),
        route("http://a/orders/x81/release?k=v")
    );
    assert_ne!(route("http://a/release"), route("http://a/price"));
}

#[test]
fn a_host_has_a_bounded_number_of_routes() {
    let urls = (1..500).map(|length| format!("http://a/{}", "x".repeat(length)));
    assert_eq!(urls.map(|url| route(&url)).collect::<BTreeSet<_>>().len(), 16);
}

fn tracking(op: TrackingOp) -> Op<'static> {
    Op::Tracking(Box::new(op))
}

fn group_with_parked_run() -> (MemoryGroup, ParkedRun) {
    let task = one_shot("a");
    let mut group = MemoryGroup::default();
    group.apply(create(&task));

    let failure = settle(&task, 0, AttemptResult::Retry { at_ms: RETRY_MS }, FIRST_DUE_MS);
    let state = group.state_of(task.id.key());
    let run = park(
        &failure,
        &state,
        &RetryPlan::of(&task.definition, None),
        Route::new(1, 2),
        &RetryDecision {
            result: failure.result,
            not_before_ms: NOT_BEFORE_MS,
            probe_from_ms: NOT_BEFORE_MS,
        },
    )
    .expect("a long delay");
    group.apply_all(&[Op::Attempted(failure, None), tracking(TrackingOp::Park(run))]);
    assert_eq!(records_of(&group, &run), (1, 2));
    (group, run)
}

/// How often the run is in its task's state, and in the index.
fn records_of(group: &MemoryGroup, run: &ParkedRun) -> (usize, usize) {
    let keys = index_keys(run).into_iter();
    let rows = keys.filter(|key| crate::apply::View::auxiliary(group, key) != Ok(None));
    (group.state_of(run.key).tracking.parked.len(), rows.count())
}

#[test]
fn a_woken_run_is_due_at_its_earliest_allowed_time() {
    let (mut group, run) = group_with_parked_run();
    group.apply(tracking(TrackingOp::Wake {
        run,
        at_ms: FIRST_DUE_MS,
    }));
    assert_eq!(group.state_of(run.key).live[0].at_ms(), NOT_BEFORE_MS);
    assert_eq!(records_of(&group, &run), (0, 0));
}

#[test]
fn a_late_wake_does_not_move_a_later_attempt() {
    let (mut group, run) = group_with_parked_run();
    let mut second = settle(
        &one_shot("a"),
        0,
        AttemptResult::Retry { at_ms: 2 * RETRY_MS },
        RETRY_MS,
    );
    second.attempt = 2;
    group.apply(Op::Attempted(second, None));
    assert_eq!(records_of(&group, &run), (0, 0));

    assert_eq!(
        group.apply(tracking(TrackingOp::Wake { run, at_ms: RETRY_MS })),
        Reply::Changed
    );
    assert_eq!(group.state_of(run.key).live[0].at_ms(), 2 * RETRY_MS);
}

#[test]
fn a_repeated_proposal_parks_a_run_once() {
    let (mut group, run) = group_with_parked_run();
    group.apply(tracking(TrackingOp::Park(run)));
    assert_eq!(records_of(&group, &run), (1, 2));
}

#[test]
fn a_paused_run_leaves_the_index() {
    let (mut group, run) = group_with_parked_run();
    group.apply(Op::Pause(Pause {
        key: run.key,
        revision: 1,
        until_ms: None,
        note: String::new(),
        stamp: Stamp {
            request: 1,
            at_ms: FIRST_DUE_MS,
        },
    }));
    assert_eq!(records_of(&group, &run), (0, 0));
}

#[test]
fn the_stored_bytes_are_frozen() {
    let (group, run) = group_with_parked_run();
    let ops = [TrackingOp::Park(run), TrackingOp::Wake { run, at_ms: 7 }].map(|op| EncodedOps::one(&tracking(op)));
    let mut records = vec![
        join(ops.iter()),
        encode_state(&group.state_of(run.key)),
        ParkedRow { run }.encode(),
    ];
    records.extend(index_keys(&run).map(|key| key.order));

    for age_max_ms in [72 * HOUR_MS, HOUR_MS] {
        let mut task = one_shot("a");
        task.definition.retry = Some(RetryPolicy {
            age_max_ms,
            ..RetryPolicy::PERSISTENT
        });
        assert_eq!(decode_task(&encode_task(&task)).as_ref(), Ok(&task));
        records.push(encode_task(&task));
    }

    let lines: Vec<_> = records
        .iter()
        .map(|bytes| format!("{bytes:02x?}").replace(['[', ']', ',', ' '], ""))
        .collect();
    assert_eq!(lines, include_str!("golden.txt").lines().collect::<Vec<_>>());
}
