//! Chooses how a task's failed runs are retried, and how long each may wait (doc/start/rules.md).
//!
//! A request that was sent may have run the handler, so it uses one of the attempts that `pace.rs` plans. An attempt that
//! sent nothing is free, and may be repeated whenever the receiver might be back. Times are in milliseconds since the
//! Unix epoch.

use crate::op::AttemptResult;
use crate::reason::{NoAnswer, Reason};
use crate::retry::pace::{Allowance, Pace};
use crate::retry::{RetryPolicy, TargetAnswer, Tried};
use crate::task::parked::is_unavailable;
use crate::task::run_failures::{FailureClass, RunFailures};
use crate::task::{Api, Definition, FireKey, MisfirePolicy, Overlap, Success, TaskState, Trigger, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::limits::{LIVE_FIRES_MAX, RESULTS_MAX};

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;

/// A run is retried for this long even if the next is due sooner, so that one error of a frequent task is no failure.
const RETRIED_MS_MIN: u64 = MINUTE_MS;
/// With `misfire.policy: skip`, no default retry starts later than this. The sixth attempt comes after ten minutes.
const SKIP_RETRIED_MS_MAX: u64 = 11 * MINUTE_MS;

/// How the failed runs of one task are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPlan {
    policy: RetryPolicy,
    /// Whether the task has chosen `policy`.
    is_stated: bool,
    /// How many attempts of a persistent run may reach the handler. `None` if the handler is safe to repeat.
    allowance: Option<Allowance>,
    next_run: NextRun,
    grace_ms: Option<u64>,
    /// Whether the task has `misfire.policy: skip`, and the default retries of that policy.
    is_never_late: bool,
    /// The end of the latest pause with an end of the task's flows, or 0. A stated `max_age` counts from then at the earliest.
    paused_until_ms: u64,
    /// Whether the task's group still records failures without the five rules.
    is_upgrading: bool,
}

/// What happens to the next due time while a scheduled run is being retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextRun {
    /// The next run starts, and both runs are owed.
    Owed,
    /// The next run starts, independently of the earlier run.
    Unaffected,
    Waits,
    Skipped,
    /// The next run replaces the earlier one, because an older run must not follow a newer one.
    Replaces,
}

/// The reason why a waiting run ends before its attempts are used up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The task's `grace` is over, so the run is skipped.
    Grace,
    /// A newer run replaces it, or it must not start any later, so it fails.
    TooOld,
}

/// An attempt that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Attempted<'a> {
    pub key: TaskKey,
    pub fire: FireKey,
    /// Number of the attempt, from 1.
    pub attempt: u16,
    pub answer: TargetAnswer,
    /// The statuses that the task accepts.
    pub success: &'a Success,
    /// Whether a byte of the request may have been sent.
    pub is_sent: bool,
    /// Whether the request met a pooled connection that had just been closed, so that it can be repeated at once.
    pub was_stale: bool,
    pub at_ms: u64,
    /// The duration that the log records.
    pub took_ms: u64,
    /// The real duration, which `took_ms` omits on the test clock.
    pub elapsed_ms: u64,
    /// The schedule's due time after this run.
    pub next_due_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryDecision {
    pub result: AttemptResult,
    /// The earliest time to which a recovery of the receiver may bring a retry forward.
    pub not_before_ms: u64,
    /// The earliest time at which the run may be sent without such evidence, to test the receiver.
    pub probe_from_ms: u64,
}

impl RetryDecision {
    /// A decision that nothing brings forward.
    fn fixed(result: AttemptResult) -> Self {
        Self {
            result,
            not_before_ms: u64::MAX,
            probe_from_ms: u64::MAX,
        }
    }

    fn retrying_at(self, at_ms: u64) -> Self {
        let result = AttemptResult::Retry { at_ms };
        Self { result, ..self }
    }
}

impl RetryPlan {
    /// The plan for the notifications of `on_result`.
    pub const NOTIFICATIONS: Self = Self {
        policy: RetryPolicy::PERSISTENT,
        is_stated: false,
        allowance: Some(Allowance::Hourly),
        next_run: NextRun::Unaffected,
        grace_ms: None,
        is_never_late: false,
        paused_until_ms: 0,
        is_upgrading: false,
    };

    /// `node_policy` is the policy in the node's settings, if they state one.
    pub fn of(task: &Definition, node_policy: Option<RetryPolicy>) -> Self {
        let fixed_delay_ms = task.schedule.fixed_delay_ms();
        let is_never_late = task.misfire.policy == MisfirePolicy::Skip && task.retry.or(node_policy).is_none();
        let policy = match (task.retry, node_policy) {
            (Some(own), _) => own,
            (None, Some(node_policy)) => node_policy.for_fixed_delay(fixed_delay_ms),
            (None, None) if is_never_late || fixed_delay_ms.is_some() => {
                RetryPolicy::STANDARD.for_fixed_delay(fixed_delay_ms)
            }
            (None, None) => RetryPolicy::PERSISTENT,
        };

        let allowance = if task.retry.is_some() || task.period.is_some() {
            None
        } else if task.api() == Api::Original {
            Some(Allowance::Six)
        } else {
            Some(Allowance::Hourly)
        };

        let next_run = match task.overlap {
            // With a fixed delay, no run is due until this one has ended.
            _ if fixed_delay_ms.is_some() => NextRun::Unaffected,
            _ if task.misfire.policy == MisfirePolicy::All => NextRun::Owed,
            Overlap::QueueOne => NextRun::Waits,
            Overlap::Skip => NextRun::Skipped,
            Overlap::Allow if task.api() == Api::Original => NextRun::Replaces,
            Overlap::Allow => NextRun::Unaffected,
        };

        Self {
            policy,
            is_stated: task.retry.is_some(),
            allowance,
            next_run,
            grace_ms: task.misfire.grace_ms,
            is_never_late,
            paused_until_ms: 0,
            is_upgrading: false,
        }
    }

    /// Lets a stated `max_age` count from `paused_until_ms` at the earliest, the end of a flow's pause.
    #[must_use]
    pub fn after_pause(self, paused_until_ms: u64) -> Self {
        Self {
            paused_until_ms,
            ..self
        }
    }

    /// The plan for a group without the [current rules](crate::history), whose replicas record a prompt 502 or 503 as free.
    #[must_use]
    pub fn during_upgrade(self) -> Self {
        Self {
            is_upgrading: true,
            ..self
        }
    }

    /// Whether runs are retried until an age, and resume when their receiver works again.
    pub fn is_persistent(&self) -> bool {
        self.policy.is_persistent()
    }

    /// Whether any number of attempts may reach the handler.
    pub fn is_unlimited(&self) -> bool {
        self.is_persistent() && self.allowance.is_none()
    }

    pub(crate) fn age_max_ms(&self) -> u64 {
        self.policy.age_max_ms
    }

    /// Returns the obstacle, if any, that keeps the unfinished run `fire` from another attempt at `now_ms`.
    pub fn obstacle(&self, state: &TaskState, fire: FireKey, now_ms: u64) -> Option<Obstacle> {
        let (from_ms, obstacle) = self.first_obstacle(state, fire, state.next_due_ms)?;
        (from_ms <= now_ms).then_some(obstacle)
    }

    /// The earliest obstacle of the run `fire`, and the time from which it applies.
    fn first_obstacle(&self, state: &TaskState, fire: FireKey, next_due_ms: Option<u64>) -> Option<(u64, Obstacle)> {
        // A run that a person has asked for always counts, and so does a period.
        if fire.trigger != Trigger::Schedule {
            return None;
        }
        let start_ms = state.start_ms(fire);

        // The older run ends a second early, so that the newer one starts on time.
        let next_run_ms = next_start_ms(state, fire, next_due_ms).map(|at_ms| at_ms.saturating_sub(SECOND_MS));
        let too_old_ms = match self.next_run {
            _ if self.is_never_late => Some(start_ms + SKIP_RETRIED_MS_MAX),
            _ if !self.is_persistent() => None,
            NextRun::Owed | NextRun::Unaffected => None,
            NextRun::Waits | NextRun::Skipped => next_run_ms.map(|at_ms| at_ms.max(start_ms + RETRIED_MS_MIN)),
            NextRun::Replaces => next_run_ms,
        };

        let after_grace = self.grace_ms.map(|grace_ms| (start_ms + grace_ms + 1, Obstacle::Grace));
        let too_old = too_old_ms.map(|at_ms| (at_ms, Obstacle::TooOld));
        after_grace.into_iter().chain(too_old).min_by_key(|(at_ms, _)| *at_ms)
    }

    /// Decides what follows an attempt. `state` is the task's state before the attempt.
    pub fn decide(&self, state: &TaskState, ended: &Attempted<'_>, random: u64) -> RetryDecision {
        if let Some(result) = ended.answer.final_result(ended.success) {
            return RetryDecision::fixed(result);
        }

        let decision = if self.is_persistent() {
            self.persist(state, ended, random)
        } else {
            RetryDecision::fixed(self.count_attempts(state, ended, random))
        };
        self.stop_at_obstacle(decision, state, ended)
    }

    /// Keeps a retry from being planned beyond the run's first obstacle. The run then waits until that time, because its
    /// receiver may recover earlier, and the dispatcher ends it there.
    fn stop_at_obstacle(&self, decision: RetryDecision, state: &TaskState, ended: &Attempted<'_>) -> RetryDecision {
        let (AttemptResult::Retry { at_ms }, Some((end_ms, obstacle))) = (
            decision.result,
            self.first_obstacle(state, ended.fire, ended.next_due_ms),
        ) else {
            return decision;
        };
        if at_ms < end_ms {
            return decision;
        }

        let earliest_ms = decision.not_before_ms.min(at_ms).max(ended.at_ms + 1);
        // An attempt needs a moment to start.
        let last_chance_ms = end_ms.saturating_sub(SECOND_MS);
        match obstacle {
            Obstacle::TooOld if earliest_ms >= end_ms => RetryDecision::fixed(AttemptResult::Failed),
            Obstacle::TooOld => decision.retrying_at(end_ms),
            Obstacle::Grace if earliest_ms <= last_chance_ms => decision.retrying_at(last_chance_ms),
            Obstacle::Grace => RetryDecision::fixed(AttemptResult::Retry {
                at_ms: end_ms.max(ended.at_ms),
            }),
        }
    }

    /// Decides for a policy that counts attempts.
    fn count_attempts(&self, state: &TaskState, ended: &Attempted<'_>, random: u64) -> AttemptResult {
        let next_from_ms = match self.next_run {
            NextRun::Waits => next_start_ms(state, ended.fire, ended.next_due_ms),
            _ => None,
        };
        let due_ms = state.aging_since_ms(ended.fire, false, ended.at_ms);

        let tried = Tried {
            attempt: ended.attempt,
            due_ms: due_ms.max(self.paused_until_ms),
            next_from_ms,
            success: ended.success,
        };
        without_delay_if_stale(self.policy, ended).decide(tried, &ended.answer, ended.at_ms, random)
    }

    /// Schedules the retry of a persistent run. The last attempt comes exactly at the run's deadline, so that the run can
    /// recover until then.
    fn persist(&self, state: &TaskState, ended: &Attempted<'_>, random: u64) -> RetryDecision {
        let now_ms = ended.at_ms;
        let reason = ended.answer.reason();
        let class = if self.is_upgrading {
            FailureClass::before_five_rules(reason, ended.is_sent, ended.took_ms)
        } else {
            FailureClass::of(reason, ended.is_sent)
        };
        let is_free = class == FailureClass::Unhandled;
        let failures = failures_including(state, ended, class);

        // A run's three days begin with its first attempt. A `max_age` of its own counts from the due time.
        let due_ms = state.aging_since_ms(ended.fire, true, now_ms);
        let has_own_age = self.policy.age_max_ms != RetryPolicy::PERSISTENT.age_max_ms;
        let since_ms = due_ms.max(if has_own_age {
            self.paused_until_ms
        } else {
            failures.first_ms
        });
        let deadline_ms = since_ms.saturating_add(self.policy.age_max_ms);

        // The handler may still be working on the request.
        let working_ms = if is_free { 0 } else { ended.elapsed_ms };
        let rested_ms = now_ms.saturating_add(working_ms.max(ended.answer.retry_after_ms()));
        if ended.attempt == u16::MAX || rested_ms >= deadline_ms {
            return RetryDecision::fixed(AttemptResult::Failed);
        }
        if !is_free && self.would_crowd_out_new_runs(state, ended) {
            return RetryDecision::fixed(AttemptResult::Failed);
        }

        let retry = match self.allowance {
            Some(allowance) if !is_free => Retry::counted(allowance, &failures, ended),
            _ => Some(self.uncounted_retry(&failures, is_free, ended, random)),
        };
        let Some(retry) = retry else {
            return RetryDecision::fixed(AttemptResult::Failed);
        };

        let not_before_ms = retry.not_before_ms.min(deadline_ms).max(rested_ms);
        // A closed connection says nothing about the receiver, so the first retry after one comes at once.
        let is_immediate = ended.was_stale && ended.attempt == 1;
        let at_ms = if is_immediate { not_before_ms } else { retry.at_ms };
        RetryDecision {
            result: AttemptResult::Retry {
                at_ms: at_ms.clamp(not_before_ms, deadline_ms),
            },
            not_before_ms,
            probe_from_ms: retry.probe_from_ms.max(not_before_ms),
        }
    }

    /// The retry after an attempt that is free, or whose handler is safe to repeat. A recovery may bring it forward at will.
    fn uncounted_retry(&self, failures: &RunFailures, is_free: bool, ended: &Attempted<'_>, random: u64) -> Retry {
        let now_ms = ended.at_ms;
        let pace = Pace::of(Allowance::Hourly, ended.key, ended.fire, failures.first_ms);
        let planned_ms = pace.first_attempt_after_ms(now_ms);

        let at_ms = if self.is_stated {
            // Early attempts raise the count, but must not lengthen the backoff, so the run's age bounds the delay too.
            let age_ms = now_ms.saturating_sub(failures.first_ms);
            let grown_age_ms = age_ms.saturating_mul(self.policy.factor_percent.into()) / 100;
            let delay_ms = self.policy.delay_ms(ended.attempt, random);
            now_ms + delay_ms.min(self.policy.first_delay_ms.saturating_add(grown_age_ms))
        } else {
            planned_ms
        };

        // A request that the handler has rejected, or that has hung, would probably do so again.
        let is_poor_test = matches!(
            ended.answer.reason(),
            Reason::Http(..500) | Reason::None(NoAnswer::Timeout)
        );
        Retry {
            at_ms,
            not_before_ms: 0,
            probe_from_ms: if is_poor_test && !is_free { planned_ms } else { 0 },
        }
    }

    /// Whether keeping the run for a retry would take the room that the task's next run or notification needs.
    fn would_crowd_out_new_runs(&self, state: &TaskState, ended: &Attempted<'_>) -> bool {
        let fire = ended.fire;
        match fire.trigger {
            // While the receiver is down, a newer notification would fare no better.
            Trigger::Result => state.results.len() > RESULTS_MAX / 2 && !is_unavailable(ended.answer.reason()),
            Trigger::Schedule | Trigger::Manual => {
                let is_counted = state.live.iter().any(|live| live.fire == fire && !live.is_claimed());
                let is_full = state.waiting() + usize::from(!is_counted) >= LIVE_FIRES_MAX;
                // Owed due times wait for room, and lose nothing by that unless they could succeed.
                is_full && (self.next_run != NextRun::Owed || has_success_since_oldest_run(state))
            }
            Trigger::Backfill | Trigger::Redrive(_) | Trigger::Period(_) | Trigger::OwnBody => false,
        }
    }
}

/// When a persistent run is tried again: by itself, after a recovery of its receiver, or as a test of the receiver.
#[expect(clippy::struct_field_names, reason = "each name has its unit")]
struct Retry {
    at_ms: u64,
    not_before_ms: u64,
    probe_from_ms: u64,
}

impl Retry {
    /// The retry after an attempt that uses the `allowance`. `None` if that is used up.
    fn counted(allowance: Allowance, failures: &RunFailures, ended: &Attempted<'_>) -> Option<Self> {
        let first_ms = failures.first_handled_ms.unwrap_or(ended.at_ms);
        let used = ended.attempt.saturating_sub(failures.unhandled).max(1);

        let next = Pace::of(allowance, ended.key, ended.fire, first_ms).next_attempt(used, ended.at_ms)?;
        Some(Self {
            at_ms: next.planned_ms,
            not_before_ms: next.earliest_ms,
            // Only evidence of a recovery may put the run ahead of its plan.
            probe_from_ms: next.planned_ms,
        })
    }
}

/// The record of the run's failures as the replicas will compute it from this attempt.
fn failures_including(state: &TaskState, ended: &Attempted<'_>, class: FailureClass) -> RunFailures {
    let mut failures = state.failures_before(ended.fire, ended.attempt, ended.at_ms);
    if let Some(run) = state.live.iter().find(|live| live.fire == ended.fire) {
        failures.postpone(run.held_ms(ended.at_ms.saturating_sub(ended.took_ms)));
    }
    failures.add(class, ended.at_ms);
    failures
}

fn has_success_since_oldest_run(state: &TaskState) -> bool {
    let oldest_ms = state.retrying().map(|live| live.fire.due_ms).min().unwrap_or(u64::MAX);
    let mut runs = state
        .outcomes
        .iter()
        .filter(|ended| ended.fire.trigger != Trigger::Result);
    runs.any(|ended| ended.verdict == Verdict::Delivered && ended.fire.due_ms > oldest_ms)
}

fn without_delay_if_stale(mut policy: RetryPolicy, ended: &Attempted<'_>) -> RetryPolicy {
    if ended.was_stale {
        policy.first_delay_ms = 0;
    }
    policy
}

/// When the schedule's next run starts, if `fire` is a scheduled run before it.
fn next_start_ms(state: &TaskState, fire: FireKey, next_due_ms: Option<u64>) -> Option<u64> {
    let due_ms = next_due_ms?;
    let is_next = fire.trigger == Trigger::Schedule && due_ms > fire.due_ms;
    is_next.then(|| state.start_ms(FireKey::scheduled(due_ms)))
}

#[cfg(test)]
mod tests;
