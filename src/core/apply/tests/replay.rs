//! Backfills, redrives and skipped due times.

use super::*;
use crate::op::{Amend, Backfill, Redrive, SkipNext};
use crate::task::testing;

fn redrive(fire: FireKey, request: u128) -> Op<'static> {
    Op::Redrive(Redrive {
        key: key("a"),
        revision: 1,
        fire,
        fired_revision: 1,
        stamp: stamp(request, 2_000),
    })
}

/// A task whose only fire has failed.
fn failed() -> Model {
    let model = led_with_task();
    assert_eq!(model.one(settle(first("a", 1), 1, AttemptResult::Failed)), Reply::Done);
    assert_eq!(model.state_of("a").failures.recent().len(), 1);
    model
}

#[test]
fn a_failed_fire_is_sent_again_once_with_its_id() {
    let model = failed();
    let fire = FireKey::scheduled(100);
    assert_eq!(model.one(redrive(fire, 5)), Reply::Done);
    assert_eq!(model.one(redrive(fire, 5)), Reply::Done, "the same request");
    assert_eq!(model.one(redrive(fire, 6)), Reply::Changed, "it is not failed any more");
    model.check();
    let state = model.state_of("a");
    let live = state.live[0];
    assert_eq!((state.live.len(), state.life, live.at_ms()), (1, Life::Pending, 2_000));
    assert_eq!(live.fire.id(key("a"), 1), fire.id(key("a"), 1));
    let again = FireRef {
        fire: live.fire,
        ..first("a", 1)
    };
    assert_eq!(model.one(settle(again, 1, AttemptResult::Failed)), Reply::Done);
    model.check();
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.failed, state.failures.recent().len()),
        (1, 1),
        "the due time counts once"
    );
    assert_eq!(state.failures.recent()[0].fire.id(key("a"), 1), fire.id(key("a"), 1));
    assert_eq!(model.one(redrive(state.failures.recent()[0].fire, 7)), Reply::Done);
    model.check();
}

#[test]
fn an_amended_task_stays_finished_and_keeps_its_failed_fire() {
    let corrected = Task {
        revision: 2,
        ..testing::task("a", testing::once(100, "http://y/"))
    };
    let amend = Op::Amend(Amend {
        key: key("a"),
        task: stored::encode_task(&corrected).into(),
        revision: 2,
        target: Target([7; 16]),
        stamp: stamp(9, 1_000),
        expire_ms: 1,
    });
    assert_eq!(led_with_task().one(amend.clone()), Reply::Changed, "it has a due time");
    let model = failed();
    let before = model.state_of("a");
    assert_eq!(model.apply(&[amend.clone(), amend]).0, [Reply::Done, Reply::Changed]);
    model.check();
    let after = model.state_of("a");
    assert_eq!(
        (after.revision, after.life, after.target),
        (2, Life::Finished, Target([7; 16]))
    );
    assert_eq!((after.failures, after.expire_ms), (before.failures, before.expire_ms));
}

#[test]
fn a_backfill_is_bounded_and_delays_no_due() {
    let model = led_with_task();
    let backfill = |dues: std::ops::Range<u64>, request| {
        Op::Backfill(Backfill {
            key: key("a"),
            revision: 1,
            dues_ms: dues.collect(),
            stamp: stamp(request, 60),
        })
    };
    let most = REPLAYS_MAX as u64;
    assert_eq!(model.one(backfill(0..most + 1, 1)), Reply::Changed);
    assert_eq!(model.one(backfill(0..most, 1)), Reply::Done);
    assert_eq!(model.one(backfill(0..1, 2)), Reply::Changed);
    let state = model.state_of("a");
    assert_eq!((state.waiting(), state.replays()), (0, REPLAYS_MAX));
    assert_eq!((state.next_due_ms, state.dues_past), (Some(100), 0));
    let retry = AttemptResult::Retry { at_ms: 300 };
    let of = FireRef {
        fire: state.live[3].fire,
        ..first("a", 1)
    };
    assert_eq!(model.one(settle(of, 1, retry)), Reply::Done);
    assert_eq!(
        model.state_of("a").replays(),
        REPLAYS_MAX,
        "it waits for its second attempt"
    );
    model.check();
}

#[test]
fn the_next_due_is_skipped_and_counted() {
    let model = led_with_task();
    let skip = |expected_ms, next_due_ms, request| {
        Op::SkipNext(SkipNext {
            key: key("a"),
            revision: 1,
            passed: None,
            expected_ms,
            next_due_ms,
            stamp: stamp(request, 60),
            expire_ms: 500,
        })
    };
    assert_eq!(model.one(skip(99, None, 1)), Reply::Changed);
    let (replies, changes) = model.apply(&[skip(100, Some(200), 1), skip(100, Some(200), 1)]);
    assert_eq!(replies, [Reply::Done, Reply::Done]);
    assert_eq!((changes.cancelled, changes.tally.skipped_asked), (vec![key("a")], 1));
    let state = model.state_of("a");
    assert_eq!((state.next_due_ms, state.counts.skipped), (Some(200), 1));
    assert_eq!(state.outcomes[0].reason, Reason::Asked);
    assert!(state.is_touched, "the leader would correct it");
    assert_eq!(model.one(skip(200, None, 2)), Reply::Done);
    assert_eq!(model.state_of("a").life, Life::Finished);
    model.check();
}

#[test]
fn the_newest_failed_fires_are_kept_and_a_delete_drops_them() {
    let model = led_with_task();
    for number in 1..=FAILED_KEPT as u64 + 3 {
        let of = at("a", 1, 100 * number, Some(100 * number + 100));
        let failed = RecordAttempt {
            at_ms: 100 * number,
            ..settled(of, 1, AttemptResult::Failed)
        };
        assert_eq!(model.one(Op::RecordAttempt(failed)), Reply::Done);
    }
    let state = model.state_of("a");
    assert_eq!(
        (state.failures.recent().len(), state.failures.recent()[0].at_ms),
        (FAILED_KEPT, 400)
    );
    model.check();
    assert_eq!(model.one(delete("a", 1, 9_000, 9_500)), Reply::Done);
    assert_eq!(model.state_of("a").failures.recent(), []);
    model.check();
    assert!(model.index_terms.borrow().is_empty());
}
