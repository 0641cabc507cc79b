//! A chain of runs under edits, pauses, failures and outages, through the leader's decisions and the state machine.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::due::{DueAttempt, Rules, due_attempts};
use crate::form::read;
use crate::intent::{Condition, Decision, Intent, Moment, Rejection, Request, Undecided, When};
use crate::op::tracking::TrackingOp;
use crate::op::{AttemptResult, FireRef, Op, RecordAttempt, Reply};
use crate::reason::Reason;
use crate::task::{Definition, Task};
use crate::{drift, stored};
use xcron_types::id::TaskId;
use xcron_types::json::Invalid;
use xcron_types::json::merge::merge;
use xcron_types::limits::FAILED_KEPT;

const START_MS: u64 = 1_800_000_000_000;
const DELAY_MS: u64 = 5_000;
const HOUR_MS: u64 = 3_600_000;

fn definition(changes: &Value) -> Result<Definition, Invalid> {
    let task = json!({"schedule": {"every": "5s", "fixed_delay": true}, "callback": {"url": "http://h/"}});
    read::whole(
        merge(&task.to_string(), &changes.to_string()).as_bytes(),
        "default",
        START_MS,
    )
}

fn patch(changes: &Value) -> Intent {
    Intent::Patch(changes.to_string(), Condition::None)
}

fn pause() -> Intent {
    Intent::Pause {
        until_ms: None,
        note: String::new(),
    }
}

struct Chain {
    group: MemoryGroup,
    id: TaskId,
    now_ms: u64,
    requests: u128,
    failure_reason: Reason,
}

impl Chain {
    fn new() -> Self {
        Self::with(&json!({}))
    }

    fn with(changes: &Value) -> Self {
        let mut chain = Self {
            group: MemoryGroup::default(),
            id: TaskId::parse("t").expect("valid"),
            now_ms: START_MS,
            requests: 0,
            failure_reason: Reason::Http(500),
        };
        chain.group.apply(Op::Tracking(Box::new(TrackingOp::KeepCauses)));
        chain
            .write(Intent::Create(definition(changes).expect("valid")))
            .expect("created");
        chain
    }

    /// A chain whose first run has been waiting for a retry for an hour.
    fn with_open_run() -> Self {
        let mut chain = Self::new();
        chain.run(AttemptResult::Retry {
            at_ms: START_MS + HOUR_MS,
        });
        chain.now_ms = START_MS + HOUR_MS;
        chain
    }

    fn state(&self) -> TaskState {
        self.group.state_of(self.id.key())
    }

    fn task(&self) -> Task {
        self.group.task(self.id.key()).expect("read").expect("exists")
    }

    fn write(&mut self, intent: Intent) -> Result<(), Rejection> {
        self.requests += 1;
        let request = Request {
            id: self.id.clone(),
            key: self.requests,
            received_ms: self.now_ms,
            intent,
        };
        let moment = Moment {
            now_ms: self.now_ms,
            retention_ms: HOUR_MS,
        };

        match self.group.decide(&request, moment) {
            Ok(Decision::Propose(op, _)) => assert_eq!(self.group.apply(op), Reply::Done),
            Ok(Decision::Already(_)) => {}
            Err(Undecided::Rejected(rejection)) => return Err(rejection),
            Err(other) => panic!("{other:?}"),
        }
        Ok(())
    }

    fn due(&self) -> Vec<DueAttempt> {
        let rules = Rules::of(&self.task()).expect("valid");
        due_attempts(&self.state(), &rules, self.now_ms, self.now_ms).attempts
    }

    fn settle(&mut self, attempt: DueAttempt, revision: u32, result: AttemptResult) -> Reply {
        let settle = RecordAttempt {
            of: FireRef {
                key: self.id.key(),
                generation: 0,
                revision,
                fire: attempt.fire,
                expected_ms: attempt.expected_ms,
                skipped: attempt.skipped,
                next_due_ms: attempt.next_due_ms,
            },
            attempt: attempt.attempt,
            result,
            reason: match result {
                AttemptResult::Delivered => Reason::Http(200),
                _ => self.failure_reason,
            },
            is_sent: true,
            at_ms: self.now_ms,
            took_ms: Some(1),
            expire_ms: u64::MAX,
        };
        self.group.apply(Op::Attempted(settle, None))
    }

    /// Waits for the next attempt, which takes 700 ms.
    fn run(&mut self, result: AttemptResult) {
        if self.due().is_empty() {
            self.now_ms = self.state().next_due_ms.expect("the chain goes on");
        }
        let attempt = self.due()[0];
        self.now_ms += 700;
        assert_eq!(self.settle(attempt, self.state().revision, result), Reply::Done);
    }

    fn wait_ms(&self) -> u64 {
        self.state().next_due_ms.expect("the chain goes on") - self.now_ms
    }
}

#[test]
fn the_first_run_is_due_after_the_delay_or_at_the_start() {
    assert_eq!(Chain::new().wait_ms(), DELAY_MS);
    let start = xcron_types::instant::rfc3339_ms(START_MS + 1_000);
    assert_eq!(Chain::with(&json!({"schedule": {"start_at": start}})).wait_ms(), 1_000);
}

#[test]
fn the_delay_begins_at_the_outcome_whatever_it_is() {
    for result in [AttemptResult::Delivered, AttemptResult::Failed] {
        let mut chain = Chain::with_open_run();
        chain.run(result);
        assert_eq!(chain.wait_ms(), DELAY_MS);
    }
}

#[test]
fn an_outage_leaves_one_late_run_and_skips_nothing() {
    let mut chain = Chain::new();
    chain.now_ms += HOUR_MS;
    chain.run(AttemptResult::Delivered);

    let dues: Vec<_> = chain.state().outcomes.iter().map(|ended| ended.fire.due_ms).collect();
    assert_eq!(dues, [START_MS + DELAY_MS]);
}

#[test]
fn a_manual_run_does_not_move_the_next_due_time() {
    let mut chain = Chain::new();
    chain.write(Intent::Run).expect("queued");
    chain.run(AttemptResult::Delivered);
    assert_eq!(chain.state().next_due_ms, Some(START_MS + DELAY_MS));
}

#[test]
fn a_new_delay_counts_from_the_end_of_the_open_run() {
    let mut chain = Chain::with_open_run();
    chain
        .write(patch(&json!({"schedule": {"every": "1m"}})))
        .expect("edited");
    chain.run(AttemptResult::Delivered);
    assert_eq!((chain.wait_ms(), chain.state().live.len()), (60_000, 0));
}

#[test]
fn a_patch_removes_the_fixed_delay_only_by_name() {
    for (flag, remains) in [
        ("", true),
        (r#","fixed_delay":false"#, false),
        (r#","fixed_delay":null"#, false),
    ] {
        let mut chain = Chain::new();
        let text = format!(r#"{{"schedule":{{"every":"1m"{flag}}}}}"#);
        chain.write(Intent::Patch(text, Condition::None)).expect("edited");
        assert_eq!(chain.state().has_fixed_delay(), remains, "{flag}");
    }
}

#[test]
fn a_pause_skips_one_run_and_the_delay_begins_again() {
    let mut chain = Chain::new();
    chain.write(pause()).expect("paused");
    chain.now_ms += HOUR_MS;
    chain.write(Intent::Resume).expect("resumed");
    assert_eq!((chain.wait_ms(), chain.state().counts.skipped), (DELAY_MS, 1));
}

#[test]
fn a_provisional_due_time_cannot_be_moved_or_skipped() {
    let mut chain = Chain::new();
    chain.run(AttemptResult::Retry { at_ms: u64::MAX });
    for intent in [Intent::SkipNext, Intent::Touch(When::After(HOUR_MS))] {
        assert_eq!(chain.write(intent), Err(Rejection::Firing));
    }
}

#[test]
fn a_success_closes_any_number_of_failures_unless_their_requests_differ() {
    let templated = json!({"callback": {"template": true, "body": "{{due}}"}});
    for (changes, open) in [(json!({}), 0), (templated, 50)] {
        let mut chain = Chain::with(&changes);
        for _ in 0..50 {
            chain.run(AttemptResult::Failed);
        }
        chain.run(AttemptResult::Delivered);
        assert_eq!(chain.state().open_failures().count(), open);
    }
}

#[test]
fn a_success_leaves_a_count_of_failures_open_if_one_of_them_is_in_doubt() {
    // The count takes its reason from the oldest failure, so the doubt belongs to the second one.
    let mut chain = Chain::new();
    chain.run(AttemptResult::Failed);
    chain.failure_reason = Reason::HeartbeatLost;
    chain.run(AttemptResult::Failed);

    // Further failures push both out of the list, and into the count.
    chain.failure_reason = Reason::Http(500);
    for _ in 0..=FAILED_KEPT {
        chain.run(AttemptResult::Failed);
    }
    let count = chain.state().failures.recent()[0];
    assert!(count.is_count() && count.count == 3, "{count:?}");

    chain.run(AttemptResult::Delivered);
    assert_eq!(chain.state().failures.recent(), [count]);
}

#[test]
fn max_runs_ends_the_chain() {
    let mut chain = Chain::with(&json!({"schedule": {"max_runs": 2}}));
    chain.run(AttemptResult::Delivered);
    chain.run(AttemptResult::Delivered);
    assert_eq!(chain.state().next_due_ms, None);
}

#[test]
fn only_a_due_time_from_a_wrong_clock_is_corrected() {
    let chain = Chain::new();
    let corrected = |now_ms| drift::corrected(&chain.task(), &chain.state(), now_ms).expect("valid");
    assert_eq!(corrected(START_MS + 1), None);
    assert_eq!(corrected(HOUR_MS), Some(HOUR_MS + drift::MARGIN_MS + DELAY_MS));
}

#[test]
fn an_option_that_cannot_work_is_refused_by_name() {
    let time = "2100-01-01T00:00:00Z";
    for (name, changes) in [
        (
            "schedule.fixed_delay",
            json!({"schedule": {"every": null, "cron": "@daily"}}),
        ),
        ("schedule.anchor", json!({"schedule": {"anchor": time}})),
        ("schedule.end_at", json!({"schedule": {"end_at": time}})),
        ("schedule.jitter", json!({"schedule": {"jitter": "1s"}})),
        ("schedule.calendar", json!({"schedule": {"calendar": {"name": "bank"}}})),
        (
            "schedule.exclude",
            json!({"schedule": {"exclude": [{"cron": "@daily"}]}}),
        ),
        ("period", json!({"period": {"unit": "day"}})),
        ("needs", json!({"needs": {"tasks": ["other"]}})),
        ("misfire", json!({"misfire": {"policy": "all"}})),
        ("overlap", json!({"overlap": "allow"})),
        ("retry.persistent", json!({"retry": "persistent"})),
    ] {
        let refusal = definition(&changes).expect_err(name);
        assert_eq!(refusal.field(), Some(name));
        assert!(refusal.message.contains("fixed_delay"), "{refusal}");
    }
}

#[test]
fn a_backfill_is_refused() {
    let refusal = Chain::new().write(Intent::Backfill {
        from_ms: 0,
        to_ms: START_MS,
    });
    assert!(refusal.expect_err("refused").to_string().contains("fixed_delay"));
}

#[test]
fn the_stored_task_is_frozen() {
    let bytes = stored::encode_task(&Chain::new().task());
    assert_eq!(
        bytes.escape_ascii().to_string(),
        r"\x01\x01t\x80\xa0\xf1\xc2\xb14\x01\x03\x88\'\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01\thttp://h/\x02{}\x02\r\x01\x02%\x00"
    );
}

mod long {
    use super::*;

    proptest! {
    /// Clients act at any moment, also while a request is in flight.
    #[test]
    fn the_chain_neither_stops_nor_forks(steps in prop::collection::vec((0..10_u8, 0..8_000_u64), 0..60)) {
        let mut chain = Chain::new();
        let mut in_flight = None;
        let mut ended_ms = START_MS;

        for (step, ms) in steps {
            chain.now_ms += ms;
            match step {
                0 => chain.write(patch(&json!({"name": ms.to_string()})))?,
                1 => chain.write(patch(&json!({"schedule": {"every": format!("{}ms", DELAY_MS + ms)}})))?,
                2 => chain.write(pause())?,
                3 | 4 => chain.write(Intent::Resume)?,
                _ => {
                    if let Some((attempt, revision)) = in_flight.take() {
                        let results = [AttemptResult::Delivered, AttemptResult::Failed, AttemptResult::Retry { at_ms: chain.now_ms + ms }];
                        prop_assert_eq!(chain.settle(attempt, revision, results[usize::from(step % 3)]), Reply::Done);
                        ended_ms = chain.now_ms;
                    } else if let Some(&attempt) = chain.due().first() {
                        prop_assert!(attempt.attempt > 1 || attempt.fire.due_ms >= ended_ms + DELAY_MS);
                        in_flight = Some((attempt, chain.state().revision));
                    }
                }
            }
            prop_assert!(chain.state().live.len() <= 1);
        }

        chain.write(Intent::Resume)?;
        chain.now_ms += 20_000;
        prop_assert_eq!(chain.due().len(), 1);
    }
    }
}
