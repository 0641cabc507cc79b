//! Plays a run against a receiver, through the leader's decision and the replicas' record of its failures.

use proptest::prelude::*;

use super::*;
use crate::apply::testing::MemoryGroup;
use crate::features::runs::testing::{FIRST_DUE_MS, create, one_shot, settle};
use crate::history::begin_current_rules;
use crate::op::{Op, RecordAttempt};
use crate::reason::NoAnswer;
use crate::retry::Wish;
use crate::task::Task;
use crate::task::testing::cron;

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
        let mut task = one_shot("a");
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

    /// The times of all attempts, if each fails with `answer` and is followed by the one that `next` chooses.
    fn times(mut self, answer: TargetAnswer, next: impl Fn(Planned, u64) -> u64) -> Vec<u64> {
        let mut times = vec![0];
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

#[test]
fn five_hours_of_an_outage_take_fifteen_attempts() {
    let times = Run::new(|_| {}).times(REFUSED, backoff);
    assert_eq!(times.partition_point(|at_ms| *at_ms <= 5 * HOUR_MS), 15);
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
fn only_a_prompt_503_shows_that_the_handler_did_not_run() {
    let attempts = |took_ms| {
        let run = Run {
            took_ms,
            ..Run::new(|_| {})
        };
        run.times(status(503), |planned, last_ms| planned.probe.max(last_ms + HOUR_MS))
            .len()
    };
    assert_eq!(attempts(100), 73);
    assert!(attempts(30_000) <= 25);
}

#[test]
fn the_original_api_reaches_its_handler_six_times_however_long_the_outage_was() {
    let mut run = Run::new(|task| task.set_api(Api::Original));
    for hour in 0..10 {
        run.fail(hour * HOUR_MS, status(502)).expect("a retry");
    }

    let handled = (10..).take_while(|hour| run.fail(hour * HOUR_MS, status(500)).is_some());
    assert_eq!(handled.count() + 1, 6);
}

#[test]
fn an_unlimited_run_may_test_its_receiver_at_once_after_a_500() {
    let mut run = Run::persistent();
    for hour in 0..40 {
        let planned = run.fail(hour * HOUR_MS, status(500)).expect("a retry");
        assert_eq!(planned.probe, hour * HOUR_MS);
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
fn a_run_rests_for_three_timeouts_but_at_most_a_minute() {
    let rest_ms = |took_ms| {
        let mut run = Run {
            took_ms,
            ..Run::new(|_| {})
        };
        run.fail(took_ms, TIMEOUT).map(|planned| planned.retry - took_ms)
    };
    assert_eq!([10_000, 300_000].map(rest_ms), [Some(30_000), Some(60_000)]);
}

#[test]
fn trial_runs_do_not_lengthen_the_backoff() {
    let mut run = Run::persistent();
    run.attempts = 499;
    assert_eq!(run.fail(100_000, REFUSED).map(|planned| planned.retry), Some(301_000));
}

#[test]
fn a_rejected_run_ends_before_the_next_is_due() {
    for overlap in [Overlap::QueueOne, Overlap::Skip] {
        let times = Run::hourly(|task| task.overlap = overlap).times(status(422), backoff);
        assert_eq!(times.last(), Some(&(HOUR_MS - SECOND_MS)));
    }
}

#[test]
fn a_run_outlasts_an_outage_if_the_next_would_send_the_same() {
    let times = Run::hourly(|_| {}).times(status(502), backoff);
    assert_eq!(times.last(), Some(&THREE_DAYS_MS));
}

#[test]
fn a_run_of_the_original_api_never_outlasts_the_next_due_time() {
    let times = Run::hourly(|task| task.overlap = Overlap::Allow).times(REFUSED, backoff);
    assert_eq!(times.last(), Some(&(HOUR_MS - SECOND_MS)));
}

#[test]
fn work_that_is_tied_to_its_time_gets_six_attempts() {
    let edits: [fn(&mut Definition); 3] = [
        |task| task.misfire.policy = MisfirePolicy::Skip,
        |task| task.misfire.grace_ms = Some(MINUTE_MS),
        |task| task.labels = vec![("crontab".to_owned(), "root".to_owned())],
    ];
    for edit in edits {
        assert_eq!(Run::hourly(edit).times(REFUSED, backoff).len(), 6);
    }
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
    run.fail(1, status(422));

    let mut failures = run.group.state_of(run.task.id.key()).run_failures[0];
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
        fn at_most_25_attempts_reach_the_handler_and_12_in_the_first_hour(
            steps in prop::collection::vec((0..6_usize, 0..3_usize), 1..200),
        ) {
            let answers = [REFUSED, status(502), status(500), status(500), status(422), TIMEOUT];
            let mut run = Run::new(|_| {});
            let mut handled_ms = Vec::new();
            let mut now_ms = 0;

            for (answer, timing) in steps {
                if answer >= 2 {
                    handled_ms.push(now_ms);
                }
                let Some(planned) = run.fail(now_ms, answers[answer]) else {
                    prop_assert_eq!(now_ms, THREE_DAYS_MS);
                    break;
                };
                now_ms = [planned.wake, planned.probe, planned.retry][timing].max(now_ms);
            }

            prop_assert!(handled_ms.len() <= 25);
            prop_assert!(handled_ms.get(12).is_none_or(|at_ms| *at_ms > handled_ms[0] + HOUR_MS || *at_ms == THREE_DAYS_MS));
        }
    }
}
