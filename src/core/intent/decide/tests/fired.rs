//! The verdict of a delete, for tasks with all kinds of past. Decisions are applied to a group in memory.

use proptest::prelude::*;

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::op::{AttemptResult, Claim, FireRef, RecordAttempt, Skipped};
use crate::reason::NoAnswer;
use xcron_types::limits::{ATTEMPTS_KEPT, DELETE_PAGES_MAX, HISTORY_PAGE_OUTCOMES, OUTCOMES_KEPT};
use xcron_types::tasks::Fired;

pub(super) const DUE: u64 = NOW + HOUR;
pub(super) const OK: Reason = Reason::Http(200);
const REFUSED: Reason = Reason::None(NoAnswer::Refused);
const TIMEOUT: Reason = Reason::None(NoAnswer::Timeout);

/// A group with its leader, and the task `t`.
pub(super) struct Leader {
    pub(super) group: MemoryGroup,
    pub(super) now_ms: u64,
    unrecorded_to_ms: u64,
    requests: u128,
}

pub(super) fn key() -> TaskKey {
    TaskId::parse("t").expect("valid").key()
}

impl Leader {
    pub(super) fn new() -> Self {
        let mut group = MemoryGroup::default();
        group.apply(Op::Lead { node: 1 });
        Self {
            group,
            now_ms: NOW,
            unrecorded_to_ms: 0,
            requests: 1_000,
        }
    }

    pub(super) fn with(definition: Definition) -> Self {
        let mut leader = Self::new();
        leader.write(Intent::Create(definition)).expect("created");
        leader
    }

    pub(super) fn with_order() -> Self {
        Self::with(once(DUE, "http://x/"))
    }

    pub(super) fn state(&self) -> TaskState {
        self.group.state_of(key())
    }

    pub(super) fn decide(&self, key: u128, intent: Intent) -> Result<Decision, Undecided<Infallible>> {
        let request = Request {
            key,
            received_ms: self.now_ms,
            ..request(intent)
        };
        let sends = Sends {
            generation: self.group.group.generation,
            unrecorded_to_ms: self.unrecorded_to_ms,
        };
        decide_with(&request, &self.group, at(self.now_ms), sends)
    }

    pub(super) fn write_as(&mut self, key: u128, intent: Intent) -> Result<Written, Rejection> {
        match self.decide(key, intent) {
            Ok(Decision::Already(written)) => Ok(written),
            Ok(Decision::Propose(op, written)) => {
                assert_eq!(self.group.apply(op), Reply::Done);
                Ok(written)
            }
            Err(Undecided::Rejected(rejection)) => Err(rejection),
            Err(other) => panic!("{other:?}"),
        }
    }

    pub(super) fn write(&mut self, intent: Intent) -> Result<Written, Rejection> {
        self.requests += 1;
        self.write_as(self.requests, intent)
    }

    pub(super) fn delete(&mut self) -> Fired {
        let written = self.write(Intent::Delete(Condition::None));
        written.expect("deleted").fired.expect("a verdict")
    }

    fn fail_over(&mut self) {
        self.group.apply(Op::Lead { node: 2 });
        self.unrecorded_to_ms = self.now_ms + 2_000;
    }

    fn reschedule(&mut self, due_ms: u64) {
        let put = Intent::Put(once(due_ms, "http://x/"), Condition::None);
        self.write(put).expect("replaced");
    }

    /// The oldest live fire, or else the next due time, with the number of its next attempt. The clock moves on to it.
    fn next_attempt(&mut self) -> (FireRef, u16) {
        let state = self.state();
        let live = state.live.first().map(|live| (live.fire, live.attempts));
        let next = state.next_due_ms.map(|due_ms| (FireKey::scheduled(due_ms), 0));
        let (fire, attempts) = live.or(next).expect("a fire");
        self.now_ms = self.now_ms.max(fire.due_ms) + 1;
        let Ok(task) = self.group.task(key());
        let timetable = task.expect("a task").timetable().expect("valid");
        let of = FireRef {
            key: key(),
            generation: self.group.group.generation,
            revision: state.revision,
            fire,
            expected_ms: fire.due_ms,
            skipped: Skipped::default(),
            next_due_ms: timetable.and_then(|timetable| timetable.next_after(fire.due_ms)),
        };
        (of, attempts + 1)
    }

    /// The report of the next attempt. One that is not `OK` is retried.
    fn report(&mut self, reason: Reason) -> RecordAttempt {
        let (of, attempt) = self.next_attempt();
        let retry = AttemptResult::Retry { at_ms: self.now_ms };
        RecordAttempt {
            of,
            attempt,
            result: if reason == OK { AttemptResult::Delivered } else { retry },
            reason,
            is_sent: reason != REFUSED,
            at_ms: self.now_ms,
            took_ms: Some(1),
            expire_ms: self.now_ms + HOUR,
        }
    }

    pub(super) fn attempt(&mut self, reason: Reason) {
        let settle = self.report(reason);
        assert_eq!(self.group.apply(Op::RecordAttempt(settle)), Reply::Done);
    }

    fn claim(&mut self) {
        let (of, attempt) = self.next_attempt();
        let at_ms = self.now_ms;
        assert_eq!(self.group.apply(Op::Claim(Claim { of, attempt, at_ms })), Reply::Done);
    }
}

fn after_attempts(reasons: &[Reason]) -> Fired {
    let mut leader = Leader::with_order();
    for reason in reasons {
        leader.attempt(*reason);
    }
    leader.delete()
}

#[test]
fn the_attempts_of_a_run_decide() {
    assert_eq!(after_attempts(&[]), Fired::No);
    assert_eq!(after_attempts(&[REFUSED, REFUSED]), Fired::No);
    assert_eq!(after_attempts(&[TIMEOUT]), Fired::Maybe);
    assert_eq!(after_attempts(&[TIMEOUT, REFUSED]), Fired::Maybe);
    assert_eq!(after_attempts(&[OK]), Fired::Yes);
    assert_eq!(after_attempts(&[Reason::Http(500), TIMEOUT, REFUSED]), Fired::Yes);
}

#[test]
fn an_attempt_whose_record_was_dropped_may_have_been_sent() {
    let attempts = [&[TIMEOUT][..], &[REFUSED; ATTEMPTS_KEPT]].concat();
    assert_eq!(after_attempts(&attempts), Fired::Maybe);
}

#[test]
fn a_failover_puts_only_due_times_near_it_or_before_it_in_doubt() {
    for (now_ms, expected) in [
        (DUE - 2_001, Fired::No),
        (DUE - 2_000, Fired::Maybe),
        (DUE + HOUR, Fired::Maybe),
    ] {
        let mut leader = Leader::with_order();
        leader.now_ms = now_ms;
        leader.fail_over();
        leader.now_ms += 2 * HOUR;
        assert_eq!(leader.delete(), expected, "{now_ms}");
    }
}

#[test]
fn only_the_leader_of_a_claim_knows_that_it_has_not_sent_it() {
    let (mut own, mut other) = (Leader::with_order(), Leader::with_order());
    own.claim();
    other.claim();
    other.group.apply(Op::Lead { node: 2 });
    assert_eq!((own.delete(), other.delete()), (Fired::No, Fired::Maybe));
}

#[test]
fn a_recurring_task_answers_for_its_latest_due_time() {
    for (later_ms, expected) in [(HOUR / 2, Fired::Yes), (HOUR, Fired::No)] {
        let mut leader = Leader::with(hourly());
        (0..20).for_each(|_| leader.attempt(OK));
        leader.now_ms += later_ms;
        assert_eq!(leader.delete(), expected);
    }
}

#[test]
fn a_manual_run_is_maybe_while_it_is_open_and_counts_once_it_has_ended() {
    for (is_delivered, expected) in [(false, Fired::Maybe), (true, Fired::Yes)] {
        let mut leader = Leader::with_order();
        leader.write(Intent::Run).expect("queued");
        if is_delivered {
            leader.attempt(OK);
        }
        assert_eq!(leader.delete(), expected);
    }
}

#[test]
fn a_response_counts_although_an_update_has_cancelled_its_run() {
    let mut leader = Leader::with_order();
    let late = leader.report(OK);
    leader.reschedule(DUE + HOUR);
    assert_eq!(leader.group.apply(Op::RecordAttempt(late)), Reply::Repeat);
    assert_eq!(leader.delete(), Fired::Yes);
}

#[test]
fn a_due_time_that_was_moved_at_the_last_moment_may_have_been_sent_by_an_earlier_leader() {
    let touch: fn(&mut Leader) = |leader| drop(leader.write(Intent::Touch(When::At(DUE + 9 * HOUR))));
    for moves in [touch, |leader| leader.reschedule(DUE + 9 * HOUR)] {
        for (moved_ms, expected) in [(NOW, Fired::No), (DUE - 200, Fired::Maybe)] {
            let mut leader = Leader::with_order();
            leader.now_ms = moved_ms;
            moves(&mut leader);
            leader.now_ms = DUE + HOUR;
            leader.fail_over();
            assert_eq!(leader.delete(), expected, "{moved_ms}");
        }
    }
}

#[test]
fn the_latest_run_is_looked_for_in_the_history_up_to_a_limit() {
    let beyond = OUTCOMES_KEPT + HISTORY_PAGE_OUTCOMES * (DELETE_PAGES_MAX as usize + 1);
    for (was_delivered, updates, expected) in [
        (true, 20, Fired::Yes),
        (false, 20, Fired::No),
        (false, beyond, Fired::Maybe),
    ] {
        let mut leader = Leader::with_order();
        if was_delivered {
            leader.attempt(OK);
        }
        (1..=updates).for_each(|update| leader.reschedule(DUE + HOUR + update as u64));
        assert_eq!(leader.delete(), expected, "{updates}");
    }
}

#[test]
fn a_repeated_delete_gives_the_stored_verdict() {
    let mut leader = Leader::with_order();
    assert_eq!(leader.delete(), Fired::No);
    leader.now_ms = DUE;
    leader.fail_over();
    assert!((0..40).all(|_| leader.delete() == Fired::No));
}

#[test]
fn a_delete_from_an_old_log_has_no_verdict_now_or_later() {
    let mut leader = Leader::with_order();
    let old = decide(&request(Intent::Delete(Condition::None)), &leader.group, at(NOW));
    let Ok(Decision::Propose(Op::Lifecycle(LifecycleOp::Delete { delete, .. }), _)) = old else {
        panic!("{old:?}")
    };
    leader.group.apply(Op::Delete(delete));
    for _ in 0..2 {
        assert_eq!(
            leader
                .write(Intent::Delete(Condition::None))
                .map(|written| written.fired),
            Ok(None)
        );
    }
}

#[test]
fn a_verdict_is_not_applied_under_another_leadership() {
    let mut leader = Leader::with_order();
    let Ok(Decision::Propose(op, _)) = leader.decide(1, Intent::Delete(Condition::None)) else {
        panic!("nothing is proposed")
    };
    leader.fail_over();
    assert_eq!(
        (leader.group.apply(op), leader.state().life),
        (Reply::Stale, Life::Pending)
    );
}

mod long {
    use super::*;

    proptest! {
        /// The model knows what has left, which the state does not always.
        #[test]
        fn no_and_yes_are_true_of_any_past_of_one_run(steps in proptest::collection::vec(0..8_u8, 0..50)) {
            let mut leader = Leader::with_order();
            let (mut has_left, mut has_response) = (false, false);
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    0..=2 => leader.attempt(REFUSED),
                    3 => {
                        has_left = true;
                        leader.attempt(TIMEOUT);
                    }
                    4 => {
                        (has_left, has_response) = (true, true);
                        leader.attempt(Reason::Http(503));
                    }
                    5 => {
                        has_left = true;
                        leader.report(OK);
                        leader.fail_over();
                    }
                    6 => leader.fail_over(),
                    _ => {
                        let patch = Intent::Patch(format!(r#"{{"name":"{number}"}}"#), Condition::None);
                        leader.write(patch).expect("updated");
                    }
                }
            }
            match leader.delete() {
                Fired::No => prop_assert!(!has_left),
                Fired::Yes => prop_assert!(has_response),
                Fired::Maybe => prop_assert!(has_left || leader.unrecorded_to_ms >= DUE),
            }
        }
    }
}
