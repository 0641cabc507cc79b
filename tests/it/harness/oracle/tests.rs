//! Tests of the oracle: violations that it must report, and histories that it must accept.

use bytes::Bytes;
use hyper::HeaderMap;
use serde_json::Value;

use super::{Known, Oracle, Verdict};
use crate::harness::client::CallResult;
use crate::harness::sink::Arrival;

/// Far in the future, so that all calls of these tests are before it.
const DUE_MS: u64 = 9_000_000_000_000;

fn done() -> CallResult {
    CallResult::Done(Value::Null)
}

/// An oracle with one acknowledged task, "t".
fn oracle() -> Oracle {
    let oracle = Oracle::default();
    oracle.creating("t", DUE_MS, "/ok", "{}");
    oracle.created("t", &done());
    oracle
}

fn arrival(after_due_ms: i64, generation: u64) -> Arrival {
    Arrival {
        query: String::new(),
        path: "/ok".to_owned(),
        task: "t".to_owned(),
        fire: "f".to_owned(),
        due_ms: DUE_MS,
        attempt: 1,
        generation,
        at_ms: DUE_MS.saturating_add_signed(after_due_ms),
        headers: HeaderMap::new(),
        body: Bytes::from_static(b"{}"),
    }
}

#[track_caller]
fn violates(verdict: &Verdict, what: &str) {
    let found = &verdict.violations;
    assert!(
        found.len() == 1 && found[0].contains(what),
        "{what} is not all of {found:?}"
    );
}

#[test]
fn correct_histories_are_accepted() {
    let verdict = oracle().judge(&[arrival(7, 1)]);
    assert_eq!(verdict.violations, Vec::<String>::new());
    assert_eq!((verdict.acked, verdict.repeats, verdict.silence_ms_max), (1, 0, 7));
}

#[test]
fn violations_are_reported() {
    violates(&oracle().judge(&[]), "lost");
    violates(&oracle().judge(&[arrival(-1, 1)]), "early");
    let mut altered = arrival(1, 1);
    altered.body = Bytes::from_static(b"{ }");
    violates(&oracle().judge(&[altered]), "altered");
    let mut strange = arrival(1, 1);
    strange.task = "u".to_owned();
    violates(&oracle().judge(&[arrival(1, 1), strange]), "no client created it");
    let mut other = arrival(2, 2);
    other.fire = "g".to_owned();
    violates(&oracle().judge(&[arrival(1, 1), other]), "two fires");

    let refused = Oracle::default();
    refused.creating("t", DUE_MS, "/ok", "{}");
    refused.created("t", &CallResult::Refused(1009, String::new()));
    violates(&refused.judge(&[arrival(1, 1)]), "must not arrive");

    let deleted = oracle();
    deleted.deleting("t");
    deleted.deleted("t", &done());
    violates(&deleted.judge(&[arrival(1, 1)]), "must not arrive");
    assert!(deleted.is_deleted("t") && !oracle().is_deleted("t"));
    // After an acknowledged delete, no node may make the attempt, even if it was paused before the due time.
    deleted.paused(DUE_MS, DUE_MS + 10);
    violates(&deleted.judge(&[arrival(20, 1)]), "must not arrive");
}

#[test]
fn a_leader_attempts_once_and_another_leader_needs_a_fault() {
    violates(&oracle().judge(&[arrival(1, 4), arrival(2, 4)]), "the same owner");
    let quiet = oracle().judge(&[arrival(1, 4), arrival(2, 5)]);
    assert_eq!((quiet.repeats, quiet.quiet_repeats, quiet.violations.len()), (1, 1, 0));
    let killed = oracle();
    killed.killed(DUE_MS + 5, DUE_MS + 6);
    let verdict = killed.judge(&[arrival(1, 4), arrival(90, 5)]);
    assert_eq!(
        (verdict.repeats, verdict.quiet_repeats, verdict.violations.len()),
        (1, 0, 0)
    );
    assert_eq!(verdict.unrecorded_ms_max, 4);
}

#[test]
fn after_a_shown_delivery_only_a_paused_attempt_may_follow() {
    let settled_at = |after_due_ms: u64| {
        let oracle = oracle();
        oracle.change("t", |entry| entry.settled_ms = Some(DUE_MS + after_due_ms));
        oracle
    };
    let oracle = settled_at(50);
    oracle.killed(DUE_MS + 3, DUE_MS + 4);
    violates(&oracle.judge(&[arrival(1, 4), arrival(90, 5)]), "a query had shown");
    // The node was paused from 3 to 80. Its earlier attempt was sent at 90.
    let oracle = settled_at(50);
    oracle.paused(DUE_MS + 3, DUE_MS + 80);
    let verdict = oracle.judge(&[arrival(10, 5), arrival(90, 4)]);
    assert_eq!((verdict.thawed, verdict.violations.len()), (1, 0), "{verdict:?}");
    // The node was paused before the due time, so its attempt began afterwards.
    let oracle = settled_at(50);
    oracle.paused(DUE_MS - 9, DUE_MS + 80);
    violates(&oracle.judge(&[arrival(10, 5), arrival(90, 4)]), "a query had shown");
}

#[test]
fn an_unknown_create_may_fire_or_not() {
    let oracle = Oracle::default();
    oracle.creating("t", DUE_MS, "/ok", "{}");
    oracle.created("t", &CallResult::Unknown("cut".to_owned()));
    for arrivals in [&[][..], &[arrival(1, 1)]] {
        let verdict = oracle.judge(arrivals);
        assert_eq!((verdict.unknown, verdict.violations.len()), (1, 0));
    }
    assert_eq!(oracle.unknown_due_after(DUE_MS - 1), ["t"]);
    assert_eq!(oracle.unknown_due_after(DUE_MS), Vec::<String>::new());
    assert_eq!(Known::from(&CallResult::Refused(1008, String::new())), Known::Refused);
}

#[test]
fn repeats_of_periodic_tasks_are_judged_per_due_time() {
    let next = |after_due_ms: i64, generation: u64| Arrival {
        due_ms: DUE_MS + 60_000,
        fire: "g".to_owned(),
        ..arrival(60_000 + after_due_ms, generation)
    };
    let oracle = Oracle::default();
    let verdict = oracle.judge_periodic(&[arrival(5, 1), next(5, 1)]);
    assert_eq!(
        (verdict.repeats, verdict.quiet_repeats),
        (0, 0),
        "two dues are no repeat"
    );
    violates(&oracle.judge_periodic(&[next(-1, 1)]), "early");
    violates(&oracle.judge_periodic(&[arrival(5, 1), arrival(9, 1)]), "same owner");
    assert_eq!(oracle.judge_periodic(&[arrival(5, 1), arrival(9, 2)]).quiet_repeats, 1);
    oracle.killed(DUE_MS + 8, DUE_MS + 9);
    let verdict = oracle.judge_periodic(&[arrival(5, 1), arrival(10, 2)]);
    assert_eq!(
        (verdict.repeats, verdict.quiet_repeats, verdict.unrecorded_ms_max),
        (1, 0, 3)
    );
}
