//! The frozen bytes of every operation. Bytes that are no entry are refused.

use proptest::prelude::*;

use super::*;
use crate::directory::Edit;
use crate::op::{
    Amend, AttemptResult, Backfill, Claim, Create, Delete, ExpectedState, FireRef, Passed, Pause, RecordAttempt,
    Redrive, Replace, Reschedule, Resume, Run, SkipNext, Skipped, Stamp, Touch,
};
use crate::reason::Reason;
use crate::target::Target;
use crate::task::{FireKey, Trigger};
use xcron_types::id::TaskKey;

const KEY: TaskKey = TaskKey([0xab; 16]);

fn encode(ops: &[Op<'_>]) -> Vec<u8> {
    let encoded: Vec<_> = ops.iter().map(EncodedOps::one).collect();
    join(encoded.iter())
}

fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .fold(String::new(), |text, byte| text + &format!("{byte:02x}"))
}

/// An operation and its frozen bytes. `K` stands for the key, `T` for the target; blanks are ignored.
type Frozen = (Op<'static>, &'static str);

fn writes() -> Vec<Frozen> {
    let plain = [
        (create(), "01 K 047461736b 01 T 010506"),
        (replace(), "02 K 036e6577 02 01 T 0101020103 0506 01010409"),
    ];
    let (Op::Create(create), Op::Replace(replace)) = (create(), replace()) else {
        panic!("they are made so");
    };
    let delayed = [
        (Op::CreateDelayed(create, 7), "10 K 047461736b 01 T 010506 07"),
        (
            Op::ReplaceDelayed(replace, 8),
            "11 K 036e6577 02 01 T 0101020103 0506 01010409 08",
        ),
    ];
    plain.into_iter().chain(delayed).collect()
}

fn create() -> Op<'static> {
    Op::Create(Create {
        key: KEY,
        task: b"task".into(),
        due_ms: 1,
        target: Target([0xb0; 16]),
        stamp: Some(Stamp { request: 5, at_ms: 6 }),
    })
}

fn replace() -> Op<'static> {
    let target = Target([0xb0; 16]);
    let stamp = Stamp { request: 5, at_ms: 6 };
    let passed = Some(Passed {
        from_ms: 1,
        count: 2,
        next_due_ms: Some(3),
    });
    Op::Replace(Replace {
        key: KEY,
        task: b"new".into(),
        revision: 2,
        due_ms: 1,
        target,
        passed,
        stamp,
        seen: Some(ExpectedState {
            next_due_ms: Some(4),
            ended: 9,
        }),
    })
}

/// The same operations without a task in them.
fn changes() -> Vec<Frozen> {
    let stamp = Stamp { request: 5, at_ms: 6 };
    let passed = Some(Passed {
        from_ms: 1,
        count: 2,
        next_due_ms: Some(3),
    });
    vec![
        (
            Op::Delete(Delete {
                key: KEY,
                revision: 1,
                passed: None,
                at_ms: 2,
                expire_ms: 3,
            }),
            "03 K 01 00 02 03",
        ),
        (
            Op::Pause(Pause {
                key: KEY,
                revision: 1,
                until_ms: Some(2),
                note: "n".to_owned(),
                stamp,
            }),
            "08 K 01 0102 016e 0506",
        ),
        (
            Op::Resume(Resume {
                key: KEY,
                revision: 1,
                passed,
                stamp,
                expire_ms: 4,
            }),
            "09 K 01 0101020103 0506 04",
        ),
        (
            Op::Amend(Amend {
                key: KEY,
                task: vec![7].into(),
                revision: 2,
                target: Target([0xb0; 16]),
                stamp,
                expire_ms: 4,
            }),
            "12 K 0107 02 T 0506 04",
        ),
        (
            Op::Run(Run {
                key: KEY,
                revision: 1,
                stamp,
            }),
            "0a K 01 0506",
        ),
        (
            Op::Touch(Touch {
                key: KEY,
                revision: 1,
                expected_ms: 2,
                due_ms: 3,
                stamp,
            }),
            "0b K 01 02 03 0506",
        ),
    ]
}

/// Operations that repeat due times or leave them out.
fn replays() -> Vec<Frozen> {
    let stamp = Stamp { request: 5, at_ms: 6 };
    let fire = FireKey::scheduled(9).again(3, 4);
    vec![
        (
            Op::Backfill(Backfill {
                key: KEY,
                revision: 1,
                dues_ms: vec![2, 3],
                stamp,
            }),
            "0d K 01 020203 0506",
        ),
        (
            Op::Redrive(Redrive {
                key: KEY,
                revision: 1,
                fire,
                fired_revision: 2,
                stamp,
            }),
            "0e K 01 09 030300 04 02 0506",
        ),
        (
            Op::SkipNext(SkipNext {
                key: KEY,
                revision: 1,
                passed: None,
                expected_ms: 2,
                next_due_ms: Some(3),
                stamp,
                expire_ms: 4,
            }),
            "0f K 01 00 02 0103 0506 04",
        ),
    ]
}

/// Operations of the leader itself.
fn fires() -> Vec<Frozen> {
    let of = FireRef {
        key: KEY,
        generation: 4,
        revision: 1,
        fire: FireKey {
            due_ms: 5,
            trigger: Trigger::Manual,
            number: 2,
        },
        expected_ms: 3,
        skipped: Skipped {
            misfires: 7,
            overlaps: 8,
            overlaps_from_ms: 9,
        },
        next_due_ms: Some(10),
    };
    vec![
        (Op::Lead { node: 7 }, "00 07"),
        (
            Op::Claim(Claim {
                of,
                attempt: 1,
                at_ms: 2,
            }),
            "04 K 0401 050102 03 070809 010a 01 02",
        ),
        (
            Op::RecordAttempt(RecordAttempt {
                took_ms: Some(8),
                of,
                attempt: 1,
                result: AttemptResult::Retry { at_ms: 6 },
                reason: Reason::Http(503),
                is_sent: true,
                at_ms: 7,
                expire_ms: 9,
            }),
            "05 K 0401 050102 03 070809 010a 01 0106 00f703 01 07 0108 09",
        ),
        (
            Op::Reschedule(Reschedule {
                key: KEY,
                generation: 1,
                revision: 2,
                expected_ms: 3,
                next_due_ms: 4,
            }),
            "06 K 01020304",
        ),
        (Op::Expire { key: KEY, at_ms: 10 }, "07 K 0a"),
        (Op::Trim { key: KEY, first: 9 }, "13 K 09"),
        (Op::Edit(Edit::Replicas(Some(5))), "0c 00 0105"),
    ]
}

#[test]
fn bytes_are_frozen() {
    for (op, bytes) in writes().into_iter().chain(changes()).chain(fires()).chain(replays()) {
        let bytes = bytes.replace('K', &"ab".repeat(16)).replace('T', &"b0".repeat(16));
        assert_eq!(hex(&EncodedOps::one(&op).bytes), bytes.replace(' ', ""), "{op:?}");
    }
    let lead = encode(&[Op::Lead { node: 7 }, Op::Lead { node: 8 }]);
    assert_eq!(hex(&lead), "010200070008");
}

#[test]
fn entries_come_back() {
    let ops: Vec<_> = writes()
        .into_iter()
        .chain(changes())
        .chain(fires())
        .chain(replays())
        .map(|(op, _)| op)
        .collect();
    assert_eq!(decode(&encode(&ops)), Ok(ops));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = decode(&bytes);
    }
}

#[test]
fn operations_are_divided_into_entries_that_hold_them() {
    let task = vec![7; ENTRY_BYTES_MAX / 3];
    let create = |task: &[u8]| {
        Op::Create(Create {
            key: KEY,
            task: task.to_vec().into(),
            due_ms: 1,
            target: Target([0; 16]),
            stamp: None,
        })
    };
    for (ops, counts) in [
        (vec![create(&task); 5], vec![2, 2, 1]),
        (
            vec![create(b"t"); 2 * ENTRY_OPS_MAX + 1],
            vec![ENTRY_OPS_MAX, ENTRY_OPS_MAX, 1],
        ),
    ] {
        let mut entries = vec![EncodedOps::default()];
        for op in &ops {
            let next = entries.last_mut().expect("one").push(op);
            entries.extend(next);
        }
        assert!(entries.iter().all(EncodedOps::fits_entry));
        assert_eq!(entries.iter().map(EncodedOps::count).collect::<Vec<_>>(), counts);
        let decoded: Vec<Vec<u8>> = entries.iter().map(|entry| join([entry].into_iter())).collect();
        let decoded: Vec<Op<'_>> = decoded.iter().flat_map(|entry| decode(entry).expect("valid")).collect();
        assert_eq!(decoded, ops);
    }
}

#[test]
fn the_bytes_of_a_freeze_and_of_a_withheld_run_are_frozen() {
    use crate::auxiliary::{Freeze, FreezeStage};
    let freeze = crate::op::tracking::TrackingOp::Freeze(Freeze {
        epoch: 7,
        stage: FreezeStage::Settled,
    });
    assert_eq!(
        crate::stored::versioned(0, &(freeze, AttemptResult::Withheld)),
        [0, 8, 7, 1, 7]
    );
}

#[test]
fn the_bytes_of_a_mark_of_spent_due_times_are_frozen() {
    let mark = crate::op::tracking::TrackingOp::MarkSpent {
        key: KEY,
        revision: 2,
        dues_ms: vec![7],
    };
    assert_eq!(
        hex(&crate::stored::versioned(0, &mark)),
        format!("0012{}020107", "ab".repeat(16))
    );
}

#[test]
fn the_bytes_of_lost_and_concurrent_runs_are_frozen() {
    use crate::op::tracking::{LostRuns, TrackingOp};
    let lost = LostRuns {
        key: KEY,
        revision: 1,
        expected_ms: 2,
        queues_first: true,
        dues_ms: vec![3, 4],
        reason: Reason::Misfire,
        next_due_ms: Some(5),
        at_ms: 6,
    };
    let begun = FireRef {
        key: KEY,
        generation: 1,
        revision: 2,
        fire: FireKey::scheduled(3),
        expected_ms: 4,
        skipped: Skipped::default(),
        next_due_ms: Some(5),
    };

    for (op, frozen) in [
        (TrackingOp::KeepWork, "0e"),
        (TrackingOp::Lose(Box::new(lost)), "0f K 01 02 01 020304 03 0105 06"),
        (TrackingOp::ExpireWithFailures { key: KEY, at_ms: 1 }, "10 K 01"),
        (TrackingOp::Begin(begun), "11 K 01 02 030000 04 000000 0105"),
        (TrackingOp::FiveRules, "13"),
    ] {
        let bytes = postcard::to_vec(&op).expect("it encodes");
        assert_eq!(hex(&bytes), frozen.replace('K', &"ab".repeat(16)).replace(' ', ""));
    }
}
