//! Plays a run against a receiver, through the leader's decision and the replicas' record of its failures.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::features::runs::testing::{FIRST_DUE_MS, create, one_shot, settle};
use crate::history::begin_current_rules;
use crate::op::{Op, RecordAttempt};
use crate::retry::Wish;
use crate::task::Task;
use crate::task::testing::cron;

const HOUR_MS: u64 = 60 * MINUTE_MS;
const THREE_DAYS_MS: u64 = 72 * HOUR_MS;
const REFUSED: TargetAnswer = TargetAnswer::None {
    kind: NoAnswer::Refused,
};
const TIMEOUT: TargetAnswer = TargetAnswer::None {
    kind: NoAnswer::Timeout,
};

const fn status(code: u16) -> TargetAnswer {
    TargetAnswer::Status {
        code,
        retry_after_ms: None,
        wish: Wish::Nothing,
    }
}

/// The first run of a task. Its times count from its due time.
struct Run {
    task: Task,
    group: MemoryGroup,
    attempts: u16,
    next_due_ms: Option<u64>,
    took_ms: u64,
}

/// A planned retry, in milliseconds after the due time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Planned {
    retry: u64,
    wake: u64,
    probe: u64,
}

impl Run {
    fn new(edit: impl FnOnce(&mut Definition)) -> Self {
        Self::named("a", edit)
    }

    fn named(id: &str, edit: impl FnOnce(&mut Definition)) -> Self {
        let mut task = one_shot(id);
        edit(&mut task.definition);
        let mut group = MemoryGroup::default();
        group.apply_all(&[begin_current_rules(), create(&task)]);
        Self {
            task,
            group,
            attempts: 0,
            next_due_ms: None,
            took_ms: 0,
        }
    }

    fn persistent() -> Self {
        Self::new(|task| task.retry = Some(RetryPolicy::PERSISTENT))
    }

    fn hourly(edit: impl FnOnce(&mut Definition)) -> Self {
        let run = Self::new(|task| {
            *task = cron("0 * * * *", "http://a/");
            task.overlap = Overlap::QueueOne;
            edit(task);
        });
        Self {
            next_due_ms: Some(FIRST_DUE_MS + HOUR_MS),
            ..run
        }
    }

    /// Lets the next attempt fail at `after_ms`. `None` if that ends the run.
    fn fail(&mut self, after_ms: u64, answer: TargetAnswer) -> Option<Planned> {
        self.attempts += 1;
        let ended = Attempted {
            key: self.task.id.key(),
            fire: FireKey::scheduled(FIRST_DUE_MS),
            attempt: self.attempts,
            answer,
            success: &Success::default(),
            is_sent: answer != REFUSED,
            was_stale: false,
            at_ms: FIRST_DUE_MS + after_ms,
            took_ms: self.took_ms,
            elapsed_ms: self.took_ms,
            next_due_ms: self.next_due_ms,
        };
        let state = self.group.state_of(self.task.id.key());
        // The random number 0 gives the shortest delay.
        let decision = RetryPlan::of(&self.task.definition, None).decide(&state, &ended, 0);

        let record = RecordAttempt {
            attempt: self.attempts,
            reason: answer.reason(),
            is_sent: ended.is_sent,
            took_ms: Some(self.took_ms),
            ..settle(&self.task, 0, decision.result, ended.at_ms)
        };
        self.group.apply(Op::Attempted(record, None));

        let AttemptResult::Retry { at_ms } = decision.result else {
            return None;
        };
        Some(Planned {
            retry: at_ms - FIRST_DUE_MS,
            wake: decision.not_before_ms.min(at_ms) - FIRST_DUE_MS,
            probe: decision.probe_from_ms.min(at_ms) - FIRST_DUE_MS,
        })
    }

    /// Lets each planned attempt up to `end_ms` fail, and returns the retry that follows.
    fn fail_until(&mut self, end_ms: u64, answer: TargetAnswer) -> Planned {
        let mut planned = self.fail(0, answer).expect("a retry");
        while planned.retry <= end_ms {
            planned = self.fail(planned.retry, answer).expect("a retry");
        }
        planned
    }

    /// What keeps the run from an attempt at `after_ms`.
    fn obstacle(&self, after_ms: u64) -> Option<Obstacle> {
        let mut state = self.group.state_of(self.task.id.key());
        state.next_due_ms = self.next_due_ms;
        let plan = RetryPlan::of(&self.task.definition, None);
        plan.obstacle(&state, FireKey::scheduled(FIRST_DUE_MS), FIRST_DUE_MS + after_ms)
    }

    /// The times of all attempts, if each fails with `answer` and is followed by the one that `next` chooses.
    fn times(self, answer: TargetAnswer, next: impl Fn(Planned, u64) -> u64) -> Vec<u64> {
        self.times_from(0, answer, next)
    }

    fn times_from(mut self, first_ms: u64, answer: TargetAnswer, next: impl Fn(Planned, u64) -> u64) -> Vec<u64> {
        let mut times = vec![first_ms];
        while let Some(&last_ms) = times.last()
            && let Some(planned) = self.fail(last_ms, answer)
        {
            times.push(next(planned, last_ms));
        }
        times
    }
}

fn backoff(planned: Planned, _: u64) -> u64 {
    planned.retry
}

/// A lone run is its own trial run, at most every 30 seconds.
fn lone(planned: Planned, last_ms: u64) -> u64 {
    planned.probe.max(last_ms + 30_000).min(planned.retry)
}

/// The leader wakes the run as early as it may.
fn woken(planned: Planned, last_ms: u64) -> u64 {
    planned.wake.max(last_ms)
}

fn count_until(times: &[u64], end_ms: u64) -> usize {
    times.partition_point(|at_ms| *at_ms <= end_ms)
}

#[test]
fn every_request_that_was_sent_uses_one_of_84_attempts() {
    for answer in [status(404), status(500), status(502), status(503), status(521), TIMEOUT] {
        let times = Run::new(|_| {}).times(answer, lone);
        assert_eq!((count_until(&times, HOUR_MS), times.len()), (12, 84), "{answer:?}");
    }
}

#[test]
fn the_first_retries_come_within_half_a_minute() {
    let times = Run::new(|_| {}).times(status(500), backoff);
    assert_eq!(times[..6], [0, 1, 3, 7, 15, 30].map(|secs| secs * SECOND_MS));
}

#[test]
fn a_run_that_sent_nothing_or_got_a_429_may_test_its_receiver_at_once() {
    for answer in [REFUSED, status(429)] {
        let planned = Run::new(|_| {}).fail_until(10 * HOUR_MS, answer);
        assert!(planned.probe <= 10 * HOUR_MS, "{answer:?}: {planned:?}");
    }
}

#[test]
fn a_run_that_is_woken_again_and_again_stays_one_attempt_ahead() {
    let planned = Run::new(|_| {}).times(status(502), backoff);
    let woken = Run::new(|_| {}).times(status(502), woken);
    assert_eq!(woken[1..84], planned[..83]);
}

#[test]
fn the_runs_that_failed_together_spread_their_attempts_over_the_hour() {
    let minutes = (0..1_000).map(|number| {
        let planned = Run::named(&format!("order-{number}"), |_| {}).fail_until(5 * HOUR_MS, status(502));
        (planned.retry - 5 * HOUR_MS - 1) / MINUTE_MS
    });
    assert_eq!(minutes.collect::<BTreeSet<_>>(), (0..60).collect());
}

#[test]
fn time_under_a_pause_uses_up_none_of_the_three_days() {
    let mut run = Run::new(|_| {});
    let planned = run.fail(0, status(502)).expect("a retry");
    let pause_ms = 5 * 24 * HOUR_MS;

    let times = run.times_from(planned.retry + pause_ms, status(502), backoff);
    assert_eq!((times.len(), times.last()), (83, Some(&(THREE_DAYS_MS + pause_ms))));
}

#[test]
fn the_last_attempt_comes_after_three_days() {
    for answer in [REFUSED, status(500), status(422)] {
        assert_eq!(Run::new(|_| {}).times(answer, backoff).last(), Some(&THREE_DAYS_MS));
    }
}

#[test]
fn a_default_run_that_starts_late_still_gets_three_days() {
    let planned = Run::new(|_| {}).fail(2 * THREE_DAYS_MS, REFUSED);
    assert!(planned.is_some());
}

#[test]
fn a_lone_rejected_run_keeps_an_attempt_for_the_recovery_of_its_path() {
    let mut run = Run::new(|_| {});
    let mut now_ms = 0;
    while now_ms < 50 * HOUR_MS {
        let planned = run.fail(now_ms, status(500)).expect("a retry");
        assert!(planned.wake <= now_ms, "{planned:?} at {now_ms}");
        now_ms = lone(planned, now_ms);
    }
}

#[test]
fn the_original_api_spreads_six_attempts_over_three_days() {
    let times = Run::new(|task| task.set_api(Api::Original)).times(status(502), lone);
    assert_eq!((times.len(), count_until(&times, HOUR_MS)), (6, 3));
    assert_eq!(times[5], THREE_DAYS_MS);
}

#[test]
fn an_outage_without_a_connection_uses_none_of_the_original_apis_attempts() {
    let mut run = Run::new(|task| task.set_api(Api::Original));
    let planned = run.fail_until(10 * HOUR_MS, REFUSED);
    assert_eq!(run.times_from(planned.retry, status(500), backoff).len(), 6);
}

#[test]
fn an_unlimited_run_may_test_its_receiver_at_once_after_a_500() {
    let mut run = Run::persistent();
    let mut now_ms = 0;
    while now_ms < 2 * HOUR_MS {
        let planned = run.fail(now_ms, status(500)).expect("a retry");
        assert_eq!(planned.probe, now_ms);
        now_ms = lone(planned, now_ms);
    }
}

#[test]
fn an_unlimited_run_slows_down_after_rejections_and_timeouts() {
    for answer in [status(422), TIMEOUT] {
        let times = Run::persistent().times(answer, lone);
        assert!(times.len() < 110, "{}", times.len());
    }
}

#[test]
fn a_run_waits_at_least_as_long_as_its_request_took() {
    let rest_ms = |took_ms| {
        let mut run = Run {
            took_ms,
            ..Run::new(|_| {})
        };
        run.fail(took_ms, status(502)).map(|planned| planned.wake - took_ms)
    };
    assert_eq!([10_000, 300_000].map(rest_ms), [Some(10_000), Some(300_000)]);
}

#[test]
fn trial_runs_do_not_lengthen_the_backoff() {
    let mut run = Run::persistent();
    run.attempts = 499;
    assert_eq!(run.fail(100_000, REFUSED).map(|planned| planned.retry), Some(301_000));
}

#[test]
fn a_newer_run_replaces_one_that_waits() {
    for overlap in [Overlap::QueueOne, Overlap::Skip, Overlap::Allow] {
        for answer in [REFUSED, status(502), status(422)] {
            let mut run = Run::hourly(|task| task.overlap = overlap);
            let end_ms = HOUR_MS - SECOND_MS;

            assert_eq!(run.fail_until(end_ms - 1, answer).retry, end_ms);
            assert_eq!(
                [end_ms - 1, end_ms].map(|at_ms| run.obstacle(at_ms)),
                [None, Some(Obstacle::TooOld)]
            );
        }
    }
}

#[test]
fn an_owed_run_outlasts_the_next_due_time() {
    let times = Run::hourly(|task| task.misfire.policy = MisfirePolicy::All).times(status(422), backoff);
    assert_eq!(times.last(), Some(&THREE_DAYS_MS));
}

#[test]
fn the_policy_skip_gets_six_attempts_and_none_after_its_ten_minutes() {
    let run = Run::hourly(|task| task.misfire.policy = MisfirePolicy::Skip);
    assert_eq!(run.obstacle(12 * MINUTE_MS), Some(Obstacle::TooOld));
    assert_eq!(run.times(REFUSED, backoff).len(), 6);
}

#[test]
fn the_last_attempt_comes_just_before_the_end_of_grace() {
    for grace_ms in [20 * SECOND_MS, 6 * HOUR_MS] {
        let mut run = Run::new(|task| task.misfire.grace_ms = Some(grace_ms));
        let last_ms = run.fail_until(grace_ms - 2 * SECOND_MS, status(503)).retry;
        assert_eq!((last_ms, run.obstacle(last_ms)), (grace_ms - 999, None));

        let end_ms = run
            .fail(last_ms, status(503))
            .expect("a time at which the run ends")
            .retry;
        assert_eq!((end_ms, run.obstacle(end_ms)), (grace_ms + 1, Some(Obstacle::Grace)));
    }
}

#[test]
fn a_label_selects_no_policy() {
    let run = Run::new(|task| task.labels = vec![("crontab".to_owned(), "root".to_owned())]);
    assert_eq!(run.times(status(500), backoff).len(), 84);
}

#[test]
fn the_policy_of_a_node_replaces_the_default() {
    let plan = RetryPlan::of(&one_shot("a").definition, Some(RetryPolicy::STANDARD));
    assert!(!plan.is_persistent());
}

#[test]
fn a_finished_run_leaves_no_record() {
    let mut run = Run::new(|_| {});
    run.fail(0, REFUSED);
    assert_eq!(run.group.state_of(run.task.id.key()).run_failures.len(), 1);

    run.fail(1_000, status(410));
    assert_eq!(run.group.state_of(run.task.id.key()).run_failures, []);
}

#[test]
fn the_record_is_frozen() {
    let mut run = Run::new(|_| {});
    run.fail(0, REFUSED);

    let mut failures = run.group.state_of(run.task.id.key()).run_failures[0];
    failures.add(FailureClass::Futile, FIRST_DUE_MS + 1);
    failures.fire.due_ms = 7;
    failures.first_ms -= FIRST_DUE_MS;
    for time in [&mut failures.first_handled_ms, &mut failures.futile_since_ms] {
        *time = time.map(|at_ms| at_ms - FIRST_DUE_MS);
    }
    assert_eq!(postcard::to_vec(&failures), Ok(vec![7, 0, 0, 0, 1, 1, 1, 1, 1]));
}

mod long {
    use super::*;

    proptest! {
        /// Whatever the receiver says, and whenever the leader wakes the run.
        #[test]
        fn a_run_is_at_most_one_attempt_ahead_of_its_plan_and_never_waits_over_an_hour(
            id in "[a-z]{4}",
            steps in prop::collection::vec((0..6_usize, 0..3_usize), 1..200),
        ) {
            let answers = [REFUSED, status(429), status(502), status(500), status(422), TIMEOUT];
            let mut run = Run::named(&id, |_| {});
            let mut handled_ms = Vec::<u64>::new();
            let mut now_ms = 0_u64;

            for (answer, timing) in steps {
                if answer >= 2 {
                    handled_ms.push(now_ms);
                    let hours = (now_ms - handled_ms[0]).div_ceil(HOUR_MS).max(1);
                    prop_assert!(handled_ms.len() as u64 <= 12 + hours || now_ms == THREE_DAYS_MS);
                }
                let Some(planned) = run.fail(now_ms, answers[answer]) else {
                    prop_assert_eq!(now_ms, THREE_DAYS_MS);
                    break;
                };
                prop_assert!(planned.retry <= now_ms + HOUR_MS);
                now_ms = [planned.wake, planned.probe, planned.retry][timing].max(now_ms);
            }
        }
    }
}
