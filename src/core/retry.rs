//! Decides what happens to a fire after an attempt: delivered, retried at an instant, or ended.
//!
//! Pure: the caller passes the time, and a random number for the jitter. The result is replicated, so every replica has the same
//! decision. A retry is an entry of the due index, not a sleeping task.

use serde::{Deserialize, Serialize};

use crate::op::AttemptResult;
use crate::reason::{NoAnswer, Reason};
use crate::task::{GONE, Success};

mod pace;
mod plan;

pub use plan::{Attempted, Obstacle, RetryDecision, RetryPlan};

/// Longest delay that `Retry-After` can ask for, in milliseconds: one day.
pub const RETRY_AFTER_MS_MAX: u64 = 24 * 60 * 60 * 1_000;
/// Largest number of attempts that a policy can allow.
pub const ATTEMPTS_MAX: u16 = 1_000;
/// Longest delay that a policy can allow, in milliseconds: one week.
pub const DELAY_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1_000;
/// Longest time that a fire can be retried, in milliseconds: 30 days.
pub const AGE_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;

/// The result of one attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetAnswer {
    /// The target answered.
    Status {
        code: u16,
        /// The `Retry-After` of the response, in milliseconds from now.
        retry_after_ms: Option<u64>,
        wish: Wish,
    },
    /// The target did not answer. It may have received the request.
    None { kind: NoAnswer },
    /// The target answered with a success status, but the body did not meet `success_if`. It is retried like a 500.
    Rejected {
        code: u16,
        retry_after_ms: Option<u64>,
        wish: Wish,
    },
}

/// What a target asks for by a header of its answer, whatever the status is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wish {
    #[default]
    Nothing,
    /// No further attempt of this fire.
    EndFire,
    /// No further fires of this task.
    EndTask,
}

impl TargetAnswer {
    /// The same response, whose body did not meet `success_if`.
    #[must_use]
    pub fn rejected(self) -> Self {
        match self {
            Self::Status {
                code,
                retry_after_ms,
                wish,
            } => Self::Rejected {
                code,
                retry_after_ms,
                wish,
            },
            other => other,
        }
    }

    /// The run's result, if this response ends the run under every retry policy.
    fn final_result(&self, success: &Success) -> Option<AttemptResult> {
        let (code, wish, is_success) = match *self {
            Self::Status { code, wish, .. } => (code, wish, success.includes(code)),
            Self::Rejected { code, wish, .. } => (code, wish, false),
            Self::None { .. } => return None,
        };

        match wish {
            Wish::EndTask if is_success => Some(AttemptResult::DeliveredLast),
            _ if is_success => Some(AttemptResult::Delivered),
            Wish::EndTask => Some(AttemptResult::Stop),
            Wish::EndFire => Some(AttemptResult::Failed),
            Wish::Nothing if code == GONE && matches!(self, Self::Status { .. }) => Some(AttemptResult::Failed),
            Wish::Nothing => None,
        }
    }

    /// The delay that the response asks for, up to the limit. 0 without `Retry-After`.
    fn retry_after_ms(&self) -> u64 {
        match self {
            Self::Status { retry_after_ms, .. } | Self::Rejected { retry_after_ms, .. } => {
                retry_after_ms.unwrap_or(0).min(RETRY_AFTER_MS_MAX)
            }
            Self::None { .. } => 0,
        }
    }

    /// The reason that is stored and shown for this result.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Status { code, .. } => Reason::Http(*code),
            Self::None { kind } => Reason::None(*kind),
            Self::Rejected { code, .. } => Reason::Rejected(*code),
        }
    }
}

/// How often, and after which delays, a failed fire is attempted again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RetryPolicy {
    /// Number of attempts, with the first one.
    pub attempts_max: u16,
    /// Delay before the second attempt, in milliseconds.
    pub first_delay_ms: u64,
    /// Each further delay is so many percent of the one before: 100 to 1,000.
    pub factor_percent: u16,
    /// Longest delay, in milliseconds.
    pub delay_max_ms: u64,
    /// Random part of each delay, in percent, so that fires that failed together are not retried together.
    pub jitter_percent: u8,
    /// No attempt begins later than this after the due time, in milliseconds; 0: no such limit.
    pub age_max_ms: u64,
}

impl Default for RetryPolicy {
    /// Six attempts within about ten minutes: enough for a target that is restarted or deployed.
    fn default() -> Self {
        Self::STANDARD
    }
}

/// A fire that had an attempt, as far as the decision needs it.
#[derive(Clone, Copy, Debug)]
struct Tried<'a> {
    /// Number of the attempt, from 1.
    attempt: u16,
    /// When the first attempt was due, in milliseconds since the Unix epoch.
    due_ms: u64,
    /// The start of the next fire, if that one waits for the outcome of this one. In milliseconds since the Unix epoch.
    next_from_ms: Option<u64>,
    /// The statuses that the task accepts.
    success: &'a Success,
}

impl RetryPolicy {
    const STANDARD: Self = Self {
        attempts_max: 6,
        first_delay_ms: 5_000,
        factor_percent: 300,
        delay_max_ms: 10 * 60 * 1_000,
        jitter_percent: 20,
        age_max_ms: 0,
    };

    /// Three attempts within seconds.
    pub const QUICK: Self = Self {
        attempts_max: 3,
        first_delay_ms: 1_000,
        factor_percent: 200,
        ..Self::STANDARD
    };

    /// Retries for three days, and resumes as soon as the receiver works again. Stored tasks refer to these values, so
    /// they must never change.
    pub const PERSISTENT: Self = Self {
        attempts_max: u16::MAX,
        first_delay_ms: 1_000,
        factor_percent: 200,
        delay_max_ms: 6 * 60 * 60 * 1_000,
        jitter_percent: 20,
        age_max_ms: 3 * 24 * 60 * 60 * 1_000,
    };

    /// Whether only the run's age limits its attempts. No other policy may allow more than [`ATTEMPTS_MAX`] attempts.
    pub const fn is_persistent(&self) -> bool {
        self.attempts_max == Self::PERSISTENT.attempts_max && self.age_max_ms != 0
    }

    /// The policies that have a name in the API, and a limited number of attempts.
    pub const PRESETS: [(&'static str, Self); 3] = [
        (
            "none",
            Self {
                attempts_max: 1,
                ..Self::STANDARD
            },
        ),
        ("quick", Self::QUICK),
        (
            // Ten attempts within a day.
            "patient",
            Self {
                attempts_max: 10,
                first_delay_ms: 60_000,
                delay_max_ms: 6 * 60 * 60 * 1_000,
                ..Self::STANDARD
            },
        ),
    ];

    /// This default policy, for a task with a fixed delay of `delay_ms` or without one.
    ///
    /// The standard backoff grows to minutes, so a job that polls every few seconds would stay silent long after its
    /// receiver is back. Such a job is retried for the same ten minutes, but as often as it would otherwise run.
    fn for_fixed_delay(self, delay_ms: Option<u64>) -> Self {
        match delay_ms {
            Some(delay_ms) if self == Self::STANDARD && delay_ms < self.delay_max_ms => Self {
                attempts_max: ATTEMPTS_MAX,
                delay_max_ms: delay_ms.max(self.first_delay_ms),
                age_max_ms: 10 * 60 * 1_000,
                ..self
            },
            _ => self,
        }
    }

    /// Decides after an attempt that ended at `now_ms` with `answer`, for a policy that counts attempts.
    fn decide(&self, tried: Tried<'_>, answer: &TargetAnswer, now_ms: u64, random: u64) -> AttemptResult {
        if let Some(result) = answer.final_result(tried.success) {
            return result;
        }

        let delay_ms = self.delay_ms(tried.attempt, random).max(answer.retry_after_ms());
        let at_ms = now_ms.saturating_add(delay_ms);
        let is_too_old = self.age_max_ms != 0 && at_ms > tried.due_ms.saturating_add(self.age_max_ms);
        // A fire that waits is held back by the longest delay at most.
        let is_awaited = |from_ms: u64| at_ms > from_ms.saturating_add(self.delay_max_ms);
        if tried.attempt >= self.attempts_max || is_too_old || tried.next_from_ms.is_some_and(is_awaited) {
            return AttemptResult::Failed;
        }
        AttemptResult::Retry { at_ms }
    }

    /// Delay after this attempt: exponential and bounded, with a random part.
    fn delay_ms(&self, attempt: u16, random: u64) -> u64 {
        let mut full_ms = self.first_delay_ms.min(self.delay_max_ms);
        for _ in 1..attempt {
            let next_ms = full_ms.saturating_mul(self.factor_percent.into()) / 100;
            if next_ms == full_ms || full_ms == self.delay_max_ms {
                break;
            }
            full_ms = next_ms.min(self.delay_max_ms);
        }
        let jitter_ms = full_ms.saturating_mul(u64::from(self.jitter_percent.min(100))) / 100;
        full_ms - jitter_ms + random % (jitter_ms + 1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const NOW: u64 = 1_000_000;

    /// Success is 2xx.
    static STANDARD: Success = Success(Vec::new());

    fn tried(attempt: u16) -> Tried<'static> {
        Tried {
            attempt,
            due_ms: NOW,
            next_from_ms: None,
            success: &STANDARD,
        }
    }

    #[test]
    fn a_rejected_response_is_decided_like_a_500() {
        for wish in [Wish::Nothing, Wish::EndFire, Wish::EndTask] {
            for (attempt, retry_after_ms) in [(1, None), (1, Some(60_000)), (6, None)] {
                let answer = |code| TargetAnswer::Status {
                    code,
                    retry_after_ms,
                    wish,
                };
                let decide = |answer| RetryPolicy::default().decide(tried(attempt), &answer, NOW, 7);
                assert_eq!(decide(answer(200).rejected()), decide(answer(500)));
            }
        }
    }

    fn status(code: u16) -> TargetAnswer {
        TargetAnswer::Status {
            code,
            retry_after_ms: None,
            wish: Wish::Nothing,
        }
    }

    #[test]
    fn each_answer_has_its_result() {
        let policy = RetryPolicy::default();
        let decide = |attempt, answer| policy.decide(tried(attempt), &answer, NOW, 0);
        assert_eq!(decide(1, status(204)), AttemptResult::Delivered);
        assert_eq!(decide(1, status(410)), AttemptResult::Failed);
        assert_eq!(decide(3, status(410)), AttemptResult::Failed);
        assert_eq!(decide(6, status(500)), AttemptResult::Failed);
        assert_eq!(
            decide(
                6,
                TargetAnswer::None {
                    kind: NoAnswer::Timeout
                }
            ),
            AttemptResult::Failed
        );
        for failure in [
            status(301),
            status(404),
            status(500),
            TargetAnswer::None { kind: NoAnswer::Reset },
        ] {
            assert_eq!(decide(1, failure), AttemptResult::Retry { at_ms: NOW + 4_000 });
            assert_eq!(decide(2, failure), AttemptResult::Retry { at_ms: NOW + 12_000 });
        }
    }

    #[test]
    fn a_target_can_end_the_fire_or_the_task_with_any_status() {
        let decide = |code, wish| {
            let answer = TargetAnswer::Status {
                code,
                retry_after_ms: None,
                wish,
            };
            RetryPolicy::default().decide(tried(1), &answer, NOW, 0)
        };
        assert_eq!(decide(503, Wish::EndFire), AttemptResult::Failed);
        assert_eq!(decide(200, Wish::EndFire), AttemptResult::Delivered);
        assert_eq!(decide(503, Wish::EndTask), AttemptResult::Stop);
        assert_eq!(decide(410, Wish::EndTask), AttemptResult::Stop);
        assert_eq!(decide(200, Wish::EndTask), AttemptResult::DeliveredLast);
    }

    #[test]
    fn retry_after_is_honoured_within_a_bound() {
        let policy = RetryPolicy::default();
        let busy = |code, retry_after_ms| TargetAnswer::Status {
            code,
            retry_after_ms: Some(retry_after_ms),
            wish: Wish::Nothing,
        };
        let decide = |answer| policy.decide(tried(1), &answer, NOW, 0);
        assert_eq!(decide(busy(429, 60_000)), AttemptResult::Retry { at_ms: NOW + 60_000 });
        assert_eq!(
            decide(busy(503, u64::MAX)),
            AttemptResult::Retry {
                at_ms: NOW + RETRY_AFTER_MS_MAX
            }
        );
        assert_eq!(
            decide(busy(503, 1)),
            AttemptResult::Retry { at_ms: NOW + 4_000 },
            "never sooner than the policy"
        );
        for code in [301, 401, 413, 500, 502] {
            let at_ms = NOW + 60_000;
            assert_eq!(decide(busy(code, 60_000)), AttemptResult::Retry { at_ms }, "{code}");
        }
        assert_eq!(decide(busy(202, 60_000)), AttemptResult::Delivered);
        assert_eq!(
            policy.decide(tried(6), &busy(429, 1), NOW, 0),
            AttemptResult::Failed,
            "attempts still count"
        );
    }

    #[test]
    fn a_fire_ends_when_it_is_too_old() {
        let policy = RetryPolicy {
            age_max_ms: 10_000,
            ..RetryPolicy::default()
        };
        let decide = |now_ms| policy.decide(tried(1), &status(500), now_ms, 0);
        assert_eq!(decide(NOW + 6_000), AttemptResult::Retry { at_ms: NOW + 10_000 });
        assert_eq!(decide(NOW + 6_001), AttemptResult::Failed);
    }

    #[test]
    fn a_fire_holds_back_the_next_one_by_the_longest_delay_at_most() {
        let policy = RetryPolicy {
            delay_max_ms: 10_000,
            jitter_percent: 0,
            ..RetryPolicy::default()
        };
        let tried = Tried {
            next_from_ms: Some(NOW + 60_000),
            ..tried(1)
        };
        let decide = |now_ms| policy.decide(tried, &status(500), now_ms, 0);
        assert_eq!(decide(NOW + 65_000), AttemptResult::Retry { at_ms: NOW + 70_000 });
        assert_eq!(decide(NOW + 65_001), AttemptResult::Failed);
    }

    #[test]
    fn the_task_says_what_success_is() {
        let success = Success(vec![2, 409, 410]);
        let tried = Tried {
            success: &success,
            ..tried(1)
        };
        let decide = |code| RetryPolicy::default().decide(tried, &status(code), NOW, 0);
        assert_eq!([409, 410, 201].map(decide), [AttemptResult::Delivered; 3]);
        assert!(matches!(decide(408), AttemptResult::Retry { .. }));
    }

    #[test]
    fn the_delays_are_those_of_the_documentation() {
        let delays = |policy: &RetryPolicy| -> Vec<u64> {
            let full = |attempt| policy.delay_ms(attempt, 0) / 1_000;
            (1..policy.attempts_max).map(full).collect()
        };
        let sharp = |policy: &RetryPolicy| RetryPolicy {
            jitter_percent: 0,
            ..*policy
        };
        assert_eq!(delays(&sharp(&RetryPolicy::default())), [5, 15, 45, 135, 405]);
        let [none, quick, patient] = RetryPolicy::PRESETS.map(|(_, policy)| delays(&sharp(&policy)));
        assert_eq!((none.len(), quick), (0, vec![1, 2]));
        assert_eq!((patient.len(), patient.iter().sum::<u64>() / 3_600), (9, 24));
    }

    proptest! {
        #[test]
        fn a_delay_is_bounded_and_never_negative(
            attempt in 1..u16::MAX, random: u64, first in 1..=DELAY_MS_MAX, max in 1..=DELAY_MS_MAX,
            jitter in 0..=100_u8, factor in 100..=1_000_u16, now in 0..u64::MAX,
        ) {
            let policy = RetryPolicy {
                attempts_max: u16::MAX, first_delay_ms: first, factor_percent: factor, delay_max_ms: max,
                jitter_percent: jitter, age_max_ms: 0,
            };
            let AttemptResult::Retry { at_ms } = policy.decide(tried(attempt), &status(500), now, random) else {
                return Err(TestCaseError::fail("not used up yet"));
            };
            prop_assert!(at_ms >= now);
            prop_assert!(at_ms - now <= max);
        }

        #[test]
        fn without_jitter_delays_do_not_shrink(attempt in 1..1_000_u16) {
            let policy = RetryPolicy { attempts_max: u16::MAX, jitter_percent: 0, ..RetryPolicy::default() };
            prop_assert!(policy.delay_ms(attempt, 0) <= policy.delay_ms(attempt + 1, 0));
        }
    }
}
