//! Which responses a task keeps, when their rows go, and their stored bytes.

use crate::apply::testing::MemoryGroup;
use crate::auxiliary::AuxRow;
use crate::features::runs::output::{KeptOutput, OutputUsage};
use crate::features::runs::testing;
use crate::op::tracking::TrackingOp;
use crate::op::{AttemptResult, Create, Delete, FireRef, Op, RecordAttempt, Replace, Reply, Skipped, Stamp};
use crate::reason::Reason;
use crate::stored::encode_task;
use crate::target::Target;
use crate::task::testing::{once, task};
use crate::task::{AttemptDetail, AttemptKey, BodyFault, Captured, FireKey, StoredReport, Task};
use xcron_types::id::{Namespace, TaskKey};

const KEY: TaskKey = TaskKey([7; 16]);
const TARGET: Target = Target([9; 16]);
const RETRY: AttemptResult = AttemptResult::Retry { at_ms: 500 };

fn with_task() -> MemoryGroup {
    let create = Create {
        key: KEY,
        task: encode_task(&task("a", once(100, "http://h/"))).into(),
        due_ms: 100,
        target: TARGET,
        stamp: None,
    };
    let mut group = MemoryGroup::default();
    group.apply_all(&[Op::Lead { node: 1 }, Op::Create(create)]);
    group
}

fn settle(attempt: u16, result: AttemptResult) -> RecordAttempt {
    RecordAttempt {
        of: FireRef {
            key: KEY,
            generation: 1,
            revision: 1,
            fire: FireKey::scheduled(100),
            expected_ms: 100,
            skipped: Skipped::default(),
            next_due_ms: None,
        },
        attempt,
        result,
        reason: Reason::Http(500),
        is_sent: true,
        at_ms: 100 + u64::from(attempt),
        took_ms: Some(1),
        expire_ms: 1_000,
    }
}

fn responded(settle: RecordAttempt, body: &str) -> Op<'static> {
    let response = Captured::Response {
        status: 500,
        content_type: Some("a/b".to_owned()),
        body: body.to_owned().into(),
        is_truncated: true,
        rejection: Some(BodyFault::NotJson),
    };
    Op::Attempted(settle, Some(Box::new(response)))
}

fn bodies(group: &MemoryGroup) -> Vec<String> {
    let rows = group.rows::<AttemptDetail>();
    rows.iter().map(|(_, detail)| detail.summary()).collect()
}

fn rearm(due_ms: u64) -> Op<'static> {
    let task = Task {
        revision: 2,
        ..task("a", once(due_ms, "http://h/"))
    };
    Op::Replace(Replace {
        key: KEY,
        task: encode_task(&task).into(),
        revision: 2,
        due_ms,
        target: TARGET,
        passed: None,
        stamp: Stamp { request: 2, at_ms: 100 },
        seen: None,
    })
}

#[test]
fn a_task_keeps_the_responses_of_its_newest_20_attempts_in_batches_of_any_size() {
    let ops: Vec<_> = (1..=25)
        .map(|number| responded(settle(number, RETRY), &number.to_string()))
        .collect();
    let (mut whole, mut single) = (with_task(), with_task());
    whole.apply_all(&ops);
    for op in ops {
        single.apply(op);
    }
    assert_eq!(
        bodies(&whole),
        (6..=25).map(|number| number.to_string()).collect::<Vec<_>>()
    );
    assert_eq!(whole, single);
}

#[test]
fn an_attempt_without_a_captured_response_stores_nothing_more() {
    let (mut old, mut new) = (with_task(), with_task());
    old.apply(Op::RecordAttempt(settle(1, AttemptResult::Delivered)));
    new.apply(Op::Attempted(settle(1, AttemptResult::Delivered), None));
    assert_eq!((new.state_of(KEY), bodies(&new)), (old.state_of(KEY), vec![]));
}

#[test]
fn a_delete_removes_the_responses_and_a_late_one_is_not_stored() {
    let mut group = with_task();
    group.apply(responded(settle(1, RETRY), "locked"));
    assert_eq!(bodies(&group), ["locked"]);
    let delete = Delete {
        key: KEY,
        revision: 1,
        passed: None,
        at_ms: 102,
        expire_ms: 1_000,
    };
    assert_eq!(group.apply(Op::Delete(delete)), Reply::Done);
    assert!(bodies(&group).is_empty());
    group.apply(responded(settle(2, RETRY), "late"));
    assert!(bodies(&group).is_empty());
}

#[test]
fn the_responses_expire_with_their_task() {
    let mut group = with_task();
    group.apply(responded(settle(1, AttemptResult::Failed), "locked"));
    assert_eq!(bodies(&group), ["locked"]);
    assert_eq!(group.apply(Op::Expire { key: KEY, at_ms: 1_000 }), Reply::Done);
    assert!(bodies(&group).is_empty());
}

#[test]
fn an_attempt_that_is_not_recorded_does_not_replace_a_response() {
    let mut group = with_task();
    group.apply(responded(settle(1, RETRY), "first"));
    let repeated = RecordAttempt {
        at_ms: 300,
        ..settle(1, RETRY)
    };
    assert_eq!(group.apply(responded(repeated, "repeated")), Reply::Repeat);
    group.apply(Op::Lead { node: 2 });
    assert_eq!(group.apply(responded(settle(1, RETRY), "stale")), Reply::Stale);
    assert_eq!(bodies(&group), ["first"]);
}

#[test]
fn a_run_that_was_cancelled_during_its_attempt_keeps_the_response() {
    let mut group = with_task();
    group.apply(responded(settle(1, RETRY), "first"));
    assert_eq!(group.apply(rearm(900)), Reply::Done);
    assert_eq!(group.apply(responded(settle(2, RETRY), "second")), Reply::Repeat);
    assert_eq!(bodies(&group), ["first", "second"]);
}

#[test]
fn a_second_run_of_a_due_time_does_not_inherit_the_response_of_the_first() {
    let mut group = with_task();
    group.apply(responded(settle(1, AttemptResult::Failed), "first"));
    assert_eq!(group.apply(rearm(100)), Reply::Done);
    let mut second = settle(1, AttemptResult::Delivered);
    (second.of.revision, second.at_ms) = (2, 200);
    assert_eq!(group.apply(Op::Attempted(second, None)), Reply::Done);
    assert_eq!(bodies(&group), [""]);
}

#[test]
fn the_bytes_of_an_attempt_with_its_response_are_frozen() {
    let bytes = |op| postcard::to_vec::<Op<'_>>(&op).expect("it encodes");
    // After its number, the operation has the bytes of the one that it replaces.
    let old = bytes(Op::RecordAttempt(settle(1, RETRY)));
    let with = |end: &[u8]| [&[21], &old[1..], end].concat();
    assert_eq!(bytes(Op::Attempted(settle(1, RETRY), None)), with(&[0]));
    let response = b"\x01\x00\xf4\x03\x01\x03a/b\x02no\x01\x01\x02";
    assert_eq!(bytes(responded(settle(1, RETRY), "no")), with(response));
}

#[test]
fn the_bytes_of_a_detail_and_its_key_are_frozen() {
    let report = |has_succeeded| StoredReport {
        at_ms: 5,
        has_succeeded,
        progress: Some(6),
        message: "m".to_owned(),
        output: "o".to_owned(),
    };
    let detail = AttemptDetail {
        captured: Some(Captured::Error {
            message: "e".to_owned(),
            address: Some("a".to_owned()),
        }),
        report: Some(report(None)),
        late_report: Some(report(Some(true))),
    };
    let bytes = b"\x01\x01\x01\x01e\x01\x01a\x01\x05\x00\x01\x06\x01m\x01o\x01\x05\x01\x01\x01\x06\x01m\x01o";
    assert_eq!(detail.encode(), bytes);
    assert_eq!(AttemptDetail::decode(bytes).ok(), Some(detail));
    let attempt = AttemptKey {
        fire: FireKey::scheduled(100),
        number: 2,
    };
    assert_eq!(
        attempt.row(KEY),
        AttemptDetail::key([&KEY.0[..], &[100, 0, 0, 2]].concat(), KEY)
    );
}

/// Whether the response of a failed run outlasts 30 successes, in a group that has begun with `start`.
fn outlasts_successes(start: TrackingOp, is_resolved: bool) -> bool {
    let task = testing::recurring("a");
    let run = |number, result| testing::settle(&task, number, result, testing::FIRST_DUE_MS + number * 60_000);
    let mut group = MemoryGroup::default();
    group.apply_all(&[
        Op::Tracking(start.into()),
        testing::create(&task),
        responded(run(0, AttemptResult::Failed), "cause"),
    ]);

    for number in 1..=30 {
        if is_resolved && number == 30 {
            let key = task.id.key();
            let resolve = TrackingOp::Resolve {
                key,
                run: group.state_of(key).failures.recent()[0].run(),
                note: String::new(),
                stamp: Stamp { request: 1, at_ms: 0 },
            };
            group.apply(Op::Tracking(resolve.into()));
        }
        group.apply(responded(run(number, AttemptResult::Delivered), "ok"));
    }
    bodies(&group).contains(&"cause".to_owned())
}

#[test]
fn a_failure_keeps_its_response_until_it_is_resolved() {
    assert!(outlasts_successes(TrackingOp::KeepCauses, false));
    assert!(!outlasts_successes(TrackingOp::KeepCauses, true));
}

#[test]
fn the_log_of_an_earlier_release_evicts_the_oldest_response() {
    assert!(!outlasts_successes(TrackingOp::Start, false));
}

#[test]
fn the_operations_on_output_are_frozen() {
    let save = TrackingOp::SaveOutput {
        key: KEY,
        fire: FireKey::scheduled(100),
        at_ms: 5,
        output: "a".to_owned(),
    };
    let bytes = postcard::to_vec(&[TrackingOp::KeepCauses, save]).expect("encodes");
    assert_eq!(bytes, [&[11, 12][..], &KEY.0, &[100, 0, 0, 5, 1, b'a']].concat());
}

/// Lets a task with one stored response expire at `at_ms`, and returns the number of rows that still count its bytes.
fn counting_rows_after_expiry(start: TrackingOp, at_ms: u64) -> usize {
    let mut group = with_task();
    group.apply(Op::Tracking(start.into()));
    group.apply(responded(settle(1, AttemptResult::Delivered), "done"));
    group.apply(Op::Expire { key: KEY, at_ms });
    group.rows::<KeptOutput>().len() + group.rows::<OutputUsage>().len()
}

#[test]
fn expiry_frees_the_quota_of_a_response() {
    assert_eq!(counting_rows_after_expiry(TrackingOp::KeepCauses, 999), 2);
    assert_eq!(counting_rows_after_expiry(TrackingOp::KeepCauses, 1_000), 0);
}

#[test]
fn an_expiry_from_before_the_upgrade_replays_as_its_release_applied_it() {
    assert_eq!(counting_rows_after_expiry(TrackingOp::Start, 1_000), 2);
}

fn drop_first_output_of_team() -> TrackingOp {
    let attempt = AttemptKey {
        fire: FireKey::scheduled(100),
        number: 1,
    };
    TrackingOp::DropOutput {
        namespace: "t".to_owned(),
        attempts: vec![(KEY, attempt)],
    }
}

#[test]
fn eviction_frees_the_quota_that_an_earlier_release_left_to_an_expired_task() {
    let mut task = task("a", once(100, "http://h/"));
    task.id = task.id.within(&Namespace::parse("t").expect("a name"));
    let create = Create {
        key: KEY,
        task: encode_task(&task).into(),
        due_ms: 100,
        target: TARGET,
        stamp: None,
    };

    let mut group = MemoryGroup::default();
    group.apply_all(&[
        Op::Lead { node: 1 },
        Op::Tracking(TrackingOp::Start.into()),
        Op::Create(create),
        responded(settle(1, AttemptResult::Delivered), "done"),
    ]);
    assert_eq!(group.apply(Op::Expire { key: KEY, at_ms: 1_000 }), Reply::Done);
    assert_eq!(group.rows::<OutputUsage>().len(), 1);

    group.apply(Op::Tracking(drop_first_output_of_team().into()));
    assert!(group.rows::<KeptOutput>().is_empty());
    assert!(group.rows::<OutputUsage>().is_empty());
}

#[test]
fn the_eviction_for_a_namespace_is_frozen() {
    let bytes = postcard::to_vec(&drop_first_output_of_team()).expect("encodes");
    assert_eq!(bytes, [&[13, 1, b't', 1][..], &KEY.0, &[100, 0, 0, 1]].concat());
}
