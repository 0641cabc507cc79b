//! What the failed attempts of an unfinished run say about its handler. The leader paces the run's retries by it
//! (`retry/plan.rs`).
//!
//! Replicas compute these records from the log, so both their encoding and the classes are frozen. Times are in
//! milliseconds since the Unix epoch.

use serde::{Deserialize, Serialize};

use crate::reason::{NoAnswer, Reason};
use crate::task::fire::FireKey;

/// Before the five rules, a gateway that took longer than this to say that it is unavailable had waited for the handler.
const PROMPT_MS_MAX: u64 = 5_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureClass {
    /// The handler did not run, so the attempt is free.
    Unhandled,
    /// The handler may have run.
    Error,
    /// The handler has rejected the request, or has taken too long. Only [`Self::before_five_rules`] tells this apart.
    Futile,
}

impl FailureClass {
    /// A request that was sent may have run the handler, whatever its status, except 429.
    pub fn of(reason: Reason, is_sent: bool) -> Self {
        if !is_sent || reason == Reason::Http(429) {
            Self::Unhandled
        } else {
            Self::Error
        }
    }

    /// The class in a group that does not follow `ApplyRule::FiveRules`.
    pub(crate) fn before_five_rules(reason: Reason, is_sent: bool, took_ms: u64) -> Self {
        match reason {
            _ if !is_sent => Self::Unhandled,
            Reason::Http(429 | 502 | 503) if took_ms <= PROMPT_MS_MAX => Self::Unhandled,
            Reason::Http(..500 | 504 | 524) | Reason::None(NoAnswer::Timeout) => Self::Futile,
            _ => Self::Error,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunFailures {
    pub(crate) fire: FireKey,
    /// When the first attempt ended, plus the time for which the run has been held since.
    pub(crate) first_ms: u64,
    /// The number of attempts that are known not to have reached the handler. All others count as if they had.
    pub(crate) unhandled: u16,
    /// Like `first_ms`, for the first attempt that may have reached the handler.
    pub(crate) first_handled_ms: Option<u64>,
    /// Since when every attempt has been [`FailureClass::Futile`]. Nothing reads it, but old logs must give the same bytes.
    pub(crate) futile_since_ms: Option<u64>,
}

impl RunFailures {
    /// Moves the run's plan by `held_ms`, so that the time for which it was held uses up none of its days.
    pub(crate) fn postpone(&mut self, held_ms: u64) {
        self.first_ms = self.first_ms.saturating_add(held_ms);
        self.first_handled_ms = self.first_handled_ms.map(|at_ms| at_ms.saturating_add(held_ms));
    }

    /// Adds an attempt that has failed at `at_ms`.
    pub(crate) fn add(&mut self, class: FailureClass, at_ms: u64) {
        if class == FailureClass::Unhandled {
            self.unhandled = self.unhandled.saturating_add(1);
        } else {
            self.first_handled_ms.get_or_insert(at_ms);
        }

        if class == FailureClass::Futile {
            self.futile_since_ms.get_or_insert(at_ms);
        } else {
            self.futile_since_ms = None;
        }
    }
}
