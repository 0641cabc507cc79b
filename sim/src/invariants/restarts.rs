//! I39: a restarted task is due `after` from its latest restart, or `max_wait` from the first one of its series, and then it runs.

use xcron_types::limits::TOUCH_BEFORE_MS;

use crate::history::{Attempt, CallResult, Op, Violation, When, true_us};
use crate::invariants::facts::{Facts, Run, broken, describe_attempt, ms};
use crate::invariants::no_loss::{LATE_US, RECOVERY_US};

/// The invariant.
pub const NAME: &str = "I39 restarts";

/// Checks every task that is due after a restart. All its restarts have the same content.
pub fn check(run: &Run<'_>) -> Vec<Violation> {
    let wrong = run.tasks.values().filter_map(|facts| {
        let When::After { secs, max_wait_secs } = facts.updates().next()?.1.when else {
            return None;
        };
        let series = Series {
            run,
            facts,
            after_us: secs * 1_000_000,
            max_wait_us: max_wait_secs.map(|secs| secs * 1_000_000),
        };
        let mut acked = series.restarts().filter(|op| op.result == CallResult::Done);
        let what = facts.attempts.iter().find_map(|attempt| series.mistimed(attempt));
        Some(broken(
            NAME,
            facts.id,
            what.or_else(|| acked.find_map(|op| series.lost(op)))?,
        ))
    });
    wrong.collect()
}

struct Series<'r, 'a> {
    run: &'r Run<'a>,
    facts: &'r Facts<'a>,
    after_us: u64,
    max_wait_us: Option<u64>,
}

impl<'a> Series<'_, 'a> {
    fn restarts(&self) -> impl Iterator<Item = &'a Op> {
        self.facts.updates().map(|(op, _)| op)
    }

    /// Whether a restart may have been received this long before the attempt's due time.
    fn is_due(&self, attempt: &Attempt, wait_us: u64) -> bool {
        let (due_us, error_us) = (true_us(attempt.due_ms), self.run.clock_error_us());
        self.restarts().any(|op| {
            let is_over = op.result == CallResult::Done && op.to_us + wait_us + error_us < due_us;
            op.from_us + wait_us <= due_us + error_us && !is_over
        })
    }

    fn mistimed(&self, attempt: &Attempt) -> Option<String> {
        if self.max_wait_us.is_some_and(|wait_us| self.is_due(attempt, wait_us)) {
            return None;
        }
        if !self.is_due(attempt, self.after_us) {
            return Some(format!("no restart has this due time: {}", describe_attempt(attempt)));
        }
        let latest_us = true_us(attempt.due_ms) + self.run.clock_error_us();
        // With `max_wait`, a restart leaves a run alone that is about to begin.
        let too_late_us = match self.max_wait_us {
            Some(_) => true_us(attempt.due_ms).saturating_sub(TOUCH_BEFORE_MS * 1_000 + self.run.clock_error_us()),
            None => attempt.at_us,
        };
        let moved = self.restarts().find(|op| {
            op.result == CallResult::Done && op.to_us < too_late_us && op.from_us + self.after_us > latest_us
        })?;
        // One of unknown outcome may have been applied after it.
        let is_open = self.restarts().any(|op| op.result == CallResult::Unknown);
        (!is_open).then(|| {
            format!(
                "after the restart at {} began {}",
                ms(moved.to_us),
                describe_attempt(attempt)
            )
        })
    }

    /// An acknowledged restart after which the task has not run in time.
    fn lost(&self, restart: &Op) -> Option<String> {
        let history = self.run.history;
        let last_us = self.restarts().map(|op| op.to_us).max()?;
        let capped_us = self.max_wait_us.map(|wait_us| restart.to_us + wait_us + LATE_US);
        let capped_us = capped_us.filter(|until_us| self.run.is_fault_free(0, *until_us));
        let promised_us = capped_us.unwrap_or(last_us.max(history.healed_us + RECOVERY_US) + self.after_us + LATE_US);
        let promised_us = promised_us + self.run.clock_error_us();
        let is_over = |op: &Op| op.result == CallResult::Done && op.to_us <= restart.from_us;
        let is_deleted = self.facts.deletes().any(|op| op.from_us <= promised_us && !is_over(op));
        let mut attempts = self.facts.attempts.iter();
        let has_run = attempts.any(|attempt| attempt.at_us >= restart.from_us && attempt.decided_us <= promised_us);
        (!has_run && !is_deleted && promised_us < history.ended_us).then(|| {
            let (at, by) = (ms(restart.to_us), ms(promised_us));
            format!("after the restart at {at}, an attempt was to begin by {by}")
        })
    }
}
