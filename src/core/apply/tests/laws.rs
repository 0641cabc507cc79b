//! Laws that hold after any sequence of operations.

use proptest::prelude::*;

use super::*;
use crate::op::{Backfill, Redrive, SkipNext};

fn any_result() -> impl Strategy<Value = AttemptResult> {
    prop_oneof![
        Just(AttemptResult::Delivered),
        (0..60_u64).prop_map(|at_ms| AttemptResult::Retry { at_ms }),
        Just(AttemptResult::Failed),
        Just(AttemptResult::Stop),
        Just(AttemptResult::Unknown),
        Just(AttemptResult::Skipped),
    ]
}

/// Numbers from which an operation is made.
type Step = (u8, usize, u64, u64, u16, AttemptResult, u64);

fn op((kind, id, x, y, attempt, result, generation): Step) -> Op<'static> {
    let id = ["a", "b", "c"][id];
    let key = key(id);
    let revision = u32::from(x % 2 == 0) + 1;
    let fire = FireKey {
        due_ms: x,
        trigger: if y % 5 == 0 { Trigger::Manual } else { Trigger::Schedule },
        number: u32::from(y % 5 == 0),
    };
    let of = FireRef {
        revision,
        fire,
        expected_ms: y,
        skipped: Skipped {
            misfires: u64::from(x > y),
            overlaps: x % 3,
            overlaps_from_ms: x,
        },
        ..at(id, generation, x, (x % 2 == 0).then_some(y + 1))
    };
    let passed = (x % 3 == 0).then_some(Passed {
        from_ms: y + x % 2,
        count: x + 1,
        next_due_ms: (x % 2 == 0).then_some(y + 2),
    });
    let stamp = stamp(u128::from(x % 4), y);
    match kind {
        0 => create(id, x),
        1 => delete(id, revision, x, x + y),
        2 => expire(id, x),
        3 if generation == 0 => Op::Lead { node: 1 },
        4 => replace(id, "http://x/", x, u32::from(attempt)),
        5 => claim(of, attempt),
        6 => Op::Pause(Pause {
            key,
            revision,
            until_ms: passed.map(|_| x),
            note: String::new(),
            stamp,
        }),
        7 => Op::Resume(Resume {
            key,
            revision,
            passed,
            stamp,
            expire_ms: x,
        }),
        8 => Op::Run(Run { key, revision, stamp }),
        9 => Op::Touch(Touch {
            key,
            revision,
            expected_ms: y,
            due_ms: x,
            stamp,
        }),
        10..13 => replay(kind, of, passed, stamp),
        _ => Op::RecordAttempt(RecordAttempt {
            took_ms: Some(y),
            reason: Reason::Http(500),
            is_sent: x % 2 == 0,
            at_ms: 7,
            expire_ms: y,
            ..settled(of, attempt, result)
        }),
    }
}

/// A backfill, a redrive or a skipped due time.
fn replay(kind: u8, of: FireRef, passed: Option<Passed>, stamp: Stamp) -> Op<'static> {
    let FireRef {
        key, revision, fire, ..
    } = of;
    match kind {
        10 => Op::Backfill(Backfill {
            key,
            revision,
            dues_ms: vec![fire.due_ms, of.expected_ms],
            stamp,
        }),
        11 => Op::Redrive(Redrive {
            key,
            revision,
            fire,
            fired_revision: revision,
            stamp,
        }),
        _ => Op::SkipNext(SkipNext {
            key,
            revision,
            passed,
            expected_ms: of.expected_ms,
            next_due_ms: of.next_due_ms,
            stamp,
            expire_ms: stamp.at_ms,
        }),
    }
}

proptest! {
    /// After any sequence of operations, in batches of any size, the index matches the states and every due time has an outcome
    /// or is pending. The size of the batches changes neither the stored bytes nor the digest, which is that of a scan.
    #[test]
    fn laws_hold_after_any_operations(
        steps in proptest::collection::vec(
            (0..18_u8, 0..3_usize, 0..60_u64, 0..60_u64, 1..4_u16, any_result(), 0..3_u64), 1..60),
        cut in 1..7_usize,
    ) {
        let ops: Vec<Op<'_>> = steps.into_iter().map(op).collect();
        let (batched, single) = (Model::default(), Model::default());
        for chunk in ops.chunks(cut) {
            batched.apply(chunk);
            batched.check();
        }
        for op in ops {
            single.apply(std::slice::from_ref(&op));
        }
        prop_assert_eq!(&*batched.states.borrow(), &*single.states.borrow());
        prop_assert_eq!(&*batched.dues.borrow(), &*single.dues.borrow());
        prop_assert_eq!(&*batched.index_terms.borrow(), &*single.index_terms.borrow());
        prop_assert_eq!(&*batched.pages.borrow(), &*single.pages.borrow());
        prop_assert_eq!(&*batched.group.borrow(), &*single.group.borrow());
    }
}
