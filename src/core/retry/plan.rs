//! Chooses how a task's failed runs are retried, and paces persistent retries (doc/design/recovery.md#pacing).
//!
//! An attempt that did not reach the handler is harmless, so it may be repeated whenever the receiver might be back.
//! Attempts that may have reached it are limited, or slow down. Times are in milliseconds since the Unix epoch.

use crate::op::AttemptResult;
use crate::retry::{RetryPolicy, TargetAnswer, Tried};
use crate::task::run_failures::{FailureClass, RunFailures};
use crate::task::{Api, Definition, FireKey, MisfirePolicy, Overlap, Success, TaskState, Trigger};
use xcron_types::limits::{LIVE_FIRES_MAX, RESULTS_MAX};

const SECOND_MS: u64 = 1_000;
const MINUTE_MS: u64 = 60 * SECOND_MS;
const HOUR_MS: u64 = 60 * MINUTE_MS;

/// The label that `xcron import --from crontab` gives its tasks.
const CRONTAB_LABEL: &str = "crontab";

/// For each attempt that may reach the handler by default, its earliest time after the first one.
///
/// A run stays one step behind these times by itself. It thereby always has an attempt to spare for the moment at which
/// other requests show that its path has recovered.
const HANDLED_ATTEMPTS_MS: [u64; 25] = [
    0,
    0,
    SECOND_MS,
    4 * SECOND_MS,
    13 * SECOND_MS,
    40 * SECOND_MS,
    90 * SECOND_MS,
    3 * MINUTE_MS,
    6 * MINUTE_MS,
    12 * MINUTE_MS,
    20 * MINUTE_MS,
    35 * MINUTE_MS,
    61 * MINUTE_MS,
    90 * MINUTE_MS,
    135 * MINUTE_MS,
    210 * MINUTE_MS,
    5 * HOUR_MS,
    8 * HOUR_MS,
    12 * HOUR_MS,
    18 * HOUR_MS,
    24 * HOUR_MS,
    34 * HOUR_MS,
    45 * HOUR_MS,
    58 * HOUR_MS,
    72 * HOUR_MS,
];

/// The longest time for which futile attempts keep an unlimited run from testing its receiver.
const FUTILE_GAP_MS_MAX: u64 = HOUR_MS;
/// A run is retried for this long even if the next is due sooner, so that one error of a frequent task is no failure.
const RETRIED_MS_MIN: u64 = MINUTE_MS;
/// A run that a flow's pause has held is retried for this long after the pause, even if the next is due.
const RETRIED_AFTER_PAUSE_MS_MIN: u64 = 15 * MINUTE_MS;

/// How the failed runs of one task are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPlan {
    policy: RetryPolicy,
    /// Whether the task has chosen `policy`.
    is_stated: bool,
    handler_limit: HandlerLimit,
    next_run: NextRun,
    /// The end of the latest pause with an end of the task's flows, or 0. No run's age counts from before it.
    paused_until_ms: u64,
}

/// How many attempts of a persistent run may reach the handler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HandlerLimit {
    None,
    /// Those of [`HANDLED_ATTEMPTS_MS`].
    Default,
    /// Those of [`RetryPolicy::STANDARD`], because the clients of the original API do not deduplicate.
    Original,
}

/// What happens to the next due time while a scheduled run is being retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NextRun {
    Unaffected,
    /// It waits, and `keeps_each` says whether the due times after it wait too instead of replacing it.
    Waits {
        keeps_each: bool,
    },
    Skipped,
    /// It would start, but must not be followed by an older run.
    Replaces,
}

/// An attempt that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Attempted<'a> {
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
}

impl RetryPlan {
    /// The plan for the notifications of `on_result`.
    pub const NOTIFICATIONS: Self = Self {
        policy: RetryPolicy::PERSISTENT,
        is_stated: false,
        handler_limit: HandlerLimit::Default,
        next_run: NextRun::Unaffected,
        paused_until_ms: 0,
    };

    /// `node_policy` is the policy in the node's settings, if they state one.
    pub fn of(task: &Definition, node_policy: Option<RetryPolicy>) -> Self {
        let fixed_delay_ms = task.schedule.fixed_delay_ms();
        let policy = match (task.retry, node_policy) {
            (Some(own), _) => own,
            (None, Some(node_policy)) => node_policy.for_fixed_delay(fixed_delay_ms),
            (None, None) if is_late_worse_than_never(task) => RetryPolicy::STANDARD.for_fixed_delay(fixed_delay_ms),
            (None, None) => RetryPolicy::PERSISTENT,
        };

        let handler_limit = if task.retry.is_some() || task.period.is_some() {
            HandlerLimit::None
        } else if task.api() == Api::Original {
            HandlerLimit::Original
        } else {
            HandlerLimit::Default
        };

        let next_run = match task.overlap {
            // With a fixed delay, no run is due until this one has ended.
            _ if fixed_delay_ms.is_some() => NextRun::Unaffected,
            Overlap::QueueOne => NextRun::Waits {
                keeps_each: task.misfire.policy == MisfirePolicy::All,
            },
            Overlap::Skip => NextRun::Skipped,
            Overlap::Allow if task.api() == Api::Original => NextRun::Replaces,
            Overlap::Allow => NextRun::Unaffected,
        };

        Self {
            policy,
            is_stated: task.retry.is_some(),
            handler_limit,
            next_run,
            paused_until_ms: 0,
        }
    }

    /// Gives the runs that a flow's pause has held until `paused_until_ms` all of their time after it.
    #[must_use]
    pub fn after_pause(self, paused_until_ms: u64) -> Self {
        Self {
            paused_until_ms,
            ..self
        }
    }

    /// Whether runs are retried until an age, and resume when their receiver works again.
    pub fn is_persistent(&self) -> bool {
        self.policy.is_persistent()
    }

    /// Whether any number of attempts may reach the handler.
    pub fn is_unlimited(&self) -> bool {
        self.is_persistent() && self.handler_limit == HandlerLimit::None
    }

    pub(crate) fn age_max_ms(&self) -> u64 {
        self.policy.age_max_ms
    }

    /// Decides what follows an attempt. `state` is the task's state before the attempt.
    pub fn decide(&self, state: &TaskState, ended: &Attempted<'_>, random: u64) -> RetryDecision {
        if let Some(result) = ended.answer.final_result(ended.success) {
            return RetryDecision::fixed(result);
        }
        if self.is_persistent() {
            return self.persist(state, ended, random);
        }

        let is_awaited = matches!(self.next_run, NextRun::Waits { .. });
        let tried = Tried {
            attempt: ended.attempt,
            due_ms: state
                .aging_since_ms(ended.fire, false, ended.at_ms)
                .max(self.paused_until_ms),
            next_from_ms: next_start_ms(state, ended).filter(|_| is_awaited),
            success: ended.success,
        };
        let policy = without_delay_if_stale(self.policy, ended);
        RetryDecision::fixed(policy.decide(tried, &ended.answer, ended.at_ms, random))
    }

    /// Schedules the retry of a persistent run. The last attempt comes exactly at the run's deadline, so that the run can
    /// recover until then.
    fn persist(&self, state: &TaskState, ended: &Attempted<'_>, random: u64) -> RetryDecision {
        let now_ms = ended.at_ms;
        let kind = FailureClass::of(ended.answer.reason(), ended.is_sent, ended.took_ms);
        let failures = state.failures_with(ended.fire, ended.attempt, kind, now_ms);

        // A default run that starts late, for example after a pause, still gets all of its time.
        let due_ms = state.aging_since_ms(ended.fire, true, now_ms).max(self.paused_until_ms);
        let since_ms = if self.is_stated {
            due_ms
        } else {
            due_ms.max(failures.first_ms)
        };
        let age_limit_ms = since_ms.saturating_add(self.policy.age_max_ms);
        let deadline_ms = age_limit_ms.min(self.give_way_ms(state, ended, kind).unwrap_or(u64::MAX));

        // Early attempts raise the count, but must not lengthen the backoff, so the run's age bounds the delay too.
        let policy = without_delay_if_stale(self.policy, ended);
        let grown_age_ms = now_ms
            .saturating_sub(since_ms)
            .saturating_mul(policy.factor_percent.into())
            / 100;
        let delay_ms = policy
            .delay_ms(ended.attempt, random)
            .min(policy.first_delay_ms.saturating_add(grown_age_ms));
        let backoff = Pace::free(now_ms.saturating_add(delay_ms));

        let pace = match kind {
            FailureClass::Unhandled => Some(backoff),
            _ if would_crowd_out_new_runs(state, ended.fire) => None,
            _ => self.pace_after_handler(backoff, &failures, ended, random),
        };
        let Some(pace) = pace else {
            return RetryDecision::fixed(AttemptResult::Failed);
        };

        let rested_ms = now_ms.saturating_add(ended.answer.persistent_rest_ms(ended.elapsed_ms));
        let not_before_ms = pace.not_before_ms.min(age_limit_ms).max(rested_ms);
        if ended.attempt == u16::MAX || rested_ms >= deadline_ms || not_before_ms > deadline_ms {
            return RetryDecision::fixed(AttemptResult::Failed);
        }

        let at_ms = pace.retry_ms.clamp(not_before_ms, deadline_ms);
        RetryDecision {
            result: AttemptResult::Retry { at_ms },
            not_before_ms,
            probe_from_ms: pace.probe_from_ms.max(not_before_ms),
        }
    }

    /// Restricts the `backoff` after an attempt that may have reached the handler. `None` if the limit is used up.
    fn pace_after_handler(
        &self,
        backoff: Pace,
        failures: &RunFailures,
        ended: &Attempted<'_>,
        random: u64,
    ) -> Option<Pace> {
        let now_ms = ended.at_ms;
        let handled = ended.attempt.saturating_sub(failures.unhandled);

        match self.handler_limit {
            HandlerLimit::None => {
                let futile_ms = now_ms.saturating_sub(failures.futile_since_ms.unwrap_or(now_ms));
                Some(Pace {
                    probe_from_ms: now_ms + (futile_ms / 4).min(FUTILE_GAP_MS_MAX),
                    ..backoff
                })
            }
            HandlerLimit::Default => {
                let first_ms = failures.first_handled_ms.unwrap_or(now_ms);
                let later = HANDLED_ATTEMPTS_MS.get(usize::from(handled)..)?;
                let not_before_ms = first_ms + later.first()?;
                let probe_from_ms = later.get(1).map_or(u64::MAX, |after_ms| first_ms + after_ms);
                let retry_from_ms = if ended.was_stale { not_before_ms } else { probe_from_ms };
                Some(Pace {
                    retry_ms: backoff.retry_ms.max(retry_from_ms),
                    not_before_ms,
                    probe_from_ms,
                })
            }
            HandlerLimit::Original => {
                let policy = without_delay_if_stale(RetryPolicy::STANDARD, ended);
                let retry_ms = now_ms + policy.delay_ms(handled, random);
                (handled < policy.attempts_max).then_some(Pace {
                    retry_ms,
                    not_before_ms: retry_ms,
                    probe_from_ms: retry_ms,
                })
            }
        }
    }

    /// The time of a scheduled run's last attempt, if that is set by the next run, which it must not stop or delay.
    fn give_way_ms(&self, state: &TaskState, ended: &Attempted<'_>, kind: FailureClass) -> Option<u64> {
        let last_attempt_ms = next_start_ms(state, ended)?.saturating_sub(ended.elapsed_ms + SECOND_MS);

        // After a pause, the next run is due already. A receiver that comes back a little late must not fail the backlog.
        let was_held = state.start_ms(ended.fire) < self.paused_until_ms;
        let last_attempt_ms = if was_held {
            last_attempt_ms.max(self.paused_until_ms + RETRIED_AFTER_PAUSE_MS_MIN)
        } else {
            last_attempt_ms
        };

        let keeps_each = match self.next_run {
            NextRun::Unaffected => return None,
            NextRun::Replaces => return Some(last_attempt_ms),
            NextRun::Waits { keeps_each } => keeps_each || was_held,
            NextRun::Skipped => false,
        };

        // In an outage, giving up would only leave a failure behind. But a 502 may be caused by this run's own request.
        let may_next_fare_better = state.definition_summary.is_template && ended.is_sent && !keeps_each;
        if kind == FailureClass::Unhandled && !may_next_fare_better {
            return None;
        }
        Some(last_attempt_ms.max(state.start_ms(ended.fire) + RETRIED_MS_MIN))
    }
}

/// When a persistent run is tried again: by itself, after a recovery of its receiver, or as a test of the receiver.
#[derive(Clone, Copy)]
#[expect(clippy::struct_field_names, reason = "each name has its unit")]
struct Pace {
    retry_ms: u64,
    not_before_ms: u64,
    probe_from_ms: u64,
}

impl Pace {
    /// A retry that may be brought forward to any time.
    fn free(retry_ms: u64) -> Self {
        Self {
            retry_ms,
            not_before_ms: 0,
            probe_from_ms: 0,
        }
    }
}

/// Whether the task's work is tied to its time, so that its runs are retried only for minutes by default. Under cron, a
/// job never starts days late.
fn is_late_worse_than_never(task: &Definition) -> bool {
    task.misfire.policy == MisfirePolicy::Skip
        || task.misfire.grace_ms.is_some()
        || task.schedule.is_fixed_delay()
        || task.labels.iter().any(|(name, _)| name == CRONTAB_LABEL)
}

fn without_delay_if_stale(mut policy: RetryPolicy, ended: &Attempted<'_>) -> RetryPolicy {
    if ended.was_stale {
        policy.first_delay_ms = 0;
    }
    policy
}

/// When the schedule's next run starts, if the attempt belongs to the one before it.
fn next_start_ms(state: &TaskState, ended: &Attempted<'_>) -> Option<u64> {
    let due_ms = ended.next_due_ms?;
    let is_next = ended.fire.trigger == Trigger::Schedule && due_ms > ended.fire.due_ms;
    is_next.then(|| state.start_ms(FireKey::scheduled(due_ms)))
}

/// Whether keeping `fire` for a retry would take the room that the task's next run or notification needs.
fn would_crowd_out_new_runs(state: &TaskState, fire: FireKey) -> bool {
    match fire.trigger {
        Trigger::Result => state.results.len() > RESULTS_MAX / 2,
        Trigger::Schedule | Trigger::Manual => {
            let is_counted = state.live.iter().any(|live| live.fire == fire && !live.is_claimed());
            state.waiting() + usize::from(!is_counted) >= LIVE_FIRES_MAX
        }
        Trigger::Backfill | Trigger::Redrive(_) | Trigger::Period(_) | Trigger::OwnBody => false,
    }
}

#[cfg(test)]
mod tests;
