//! Fires after a failed attempt: a claimed fire is retried only if no byte was sent, and the number of waiting fires is bounded.

use super::*;
use crate::reason::NoAnswer;

fn unsent(of: FireRef, attempt: u16, result: AttemptResult) -> Op<'static> {
    Op::RecordAttempt(RecordAttempt {
        took_ms: None,
        is_sent: false,
        reason: Reason::None(NoAnswer::Refused),
        ..settled(of, attempt, result)
    })
}

#[test]
fn a_claimed_fire_that_was_sent_is_never_retried() {
    let model = led_with_task();
    model.one(claim(first("a", 1), 1));
    let retry = settle(first("a", 1), 1, AttemptResult::Retry { at_ms: 500 });
    assert_eq!(model.one(retry), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.failed, state.live.len(), state.life),
        (1, 0, Life::Finished)
    );
    assert_eq!((state.outcomes[0].attempts, state.outcomes[0].is_sent), (1, true));
    model.check();
}

#[test]
fn an_unsent_claimed_fire_needs_a_new_claim_for_each_attempt() {
    let model = led_with_task();
    let of = first("a", 1);
    let refused = unsent(of, 1, AttemptResult::Retry { at_ms: 500 });
    model.one(claim(of, 1));
    assert_eq!(model.one(refused.clone()), Reply::Done);
    let live = model.state_of("a").live;
    assert_eq!((live.len(), live[0].attempts, live[0].is_sent()), (1, 1, false));
    assert_eq!(live[0].at_ms(), 500);
    model.check();
    assert_eq!(
        model.one(claim(of, 1)),
        Reply::Repeat,
        "a late repetition of the first claim"
    );
    assert_eq!(model.one(claim(of, 2)), Reply::Done);
    assert_eq!(model.state_of("a").claimed().map(|claimed| claimed.attempts), Some(1));
    assert_eq!(
        model.one(refused),
        Reply::Repeat,
        "a late repetition of the first report does not end the second claim"
    );
    assert!(model.state_of("a").claimed().is_some());
    let sent = settle(of, 2, AttemptResult::Retry { at_ms: 900 });
    assert_eq!(model.one(sent), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(
        (state.counts.failed, state.outcomes[0].attempts, state.life),
        (1, 2, Life::Finished)
    );
    model.check();
}

#[test]
fn at_the_limit_of_waiting_fires_a_failed_due_is_not_retried() {
    let model = led_with_task();
    let of = |due_ms: u64| at("a", 1, due_ms, Some(due_ms + 100));
    let count = LIVE_FIRES_MAX as u64;
    for n in 1..=count {
        let retry = settle(of(100 * n), 1, AttemptResult::Retry { at_ms: 9_000 + n });
        assert_eq!(model.one(retry), Reply::Done);
    }
    let before = model.state_of("a").live;
    let skipped = Op::RecordAttempt(RecordAttempt {
        took_ms: None,
        reason: Reason::Overlap,
        is_sent: false,
        ..settled(of(100 * (count + 1)), 0, AttemptResult::Skipped)
    });
    assert_eq!(model.one(skipped), Reply::Done);
    // No leader reports this. The bound must hold even if one does.
    let beyond = settle(of(100 * (count + 2)), 1, AttemptResult::Retry { at_ms: 9_500 });
    assert_eq!(model.one(beyond), Reply::Done);
    let state = model.state_of("a");
    assert_eq!(state.live, before, "no waiting fire was ended");
    let ended = state.outcomes.iter().map(|o| (o.verdict, o.reason, o.attempts));
    assert_eq!(
        ended.collect::<Vec<_>>(),
        [
            (Verdict::Skipped, Reason::Overlap, 0),
            (Verdict::Failed, Reason::Http(200), 1)
        ]
    );
    model.check();
}

#[test]
fn a_cancelled_fire_has_a_reason_and_tells_whether_it_was_sent() {
    let model = led_with_task();
    model.one(unsent(
        at("a", 1, 100, Some(200)),
        1,
        AttemptResult::Retry { at_ms: 500 },
    ));
    model.one(claim(at("a", 1, 200, Some(300)), 1));
    model.one(delete("a", 1, 250, 900));
    let state = model.state_of("a");
    let ended = state
        .outcomes
        .iter()
        .map(|o| (o.fire.due_ms, o.reason, o.attempts, o.is_sent));
    assert_eq!(
        ended.collect::<Vec<_>>(),
        [
            (100, Reason::Deleted, 1, false),
            (200, Reason::Deleted, 1, true),
            (300, Reason::Deleted, 0, false)
        ]
    );
    model.check();
}

#[test]
fn a_cancelled_fire_does_not_deny_the_request_that_was_in_flight() {
    let model = led_with_task();
    // The request is on its way when the task is updated.
    model.apply(&[replace("a", "http://y/", 300, 2)]);
    let cancelled = |model: &Model| {
        let state = model.state_of("a");
        let outcome = &state.outcomes[0];
        assert_eq!((outcome.verdict, state.counts.cancelled), (Verdict::Cancelled, 1));
        (outcome.attempts, outcome.is_sent, state.attempts.len())
    };
    assert_eq!(cancelled(&model), (0, false, 0));
    let late = |is_sent| {
        let mut late = settle(first("a", 1), 1, AttemptResult::Delivered);
        if let Op::RecordAttempt(late) = &mut late {
            (late.is_sent, late.took_ms) = (is_sent, Some(40));
        }
        late
    };
    for _ in 0..2 {
        assert_eq!(model.one(late(true)), Reply::Repeat);
        assert_eq!(cancelled(&model), (1, true, 1));
    }
    model.check();
}
