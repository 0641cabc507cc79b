//! Keeps the records of `task/run_failures.rs` in step with a task's unfinished runs.

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::op::{AttemptResult, Op, RecordAttempt, Reply};
use crate::task::run_failures::FailureClass;
use crate::task::{MisfirePolicy, Trigger};
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Updates the task's records after `op`, which had this `reply`.
    pub(super) fn update_run_failures(&mut self, key: TaskKey, op: &Op<'_>, reply: Reply) -> Result<(), V::Error> {
        if let Op::Attempted(attempt, _) = op
            && reply == Reply::Done
            && matches!(attempt.result, AttemptResult::Retry { .. })
            && self.follows(ApplyRule::KeepWork)?
        {
            self.record_run_failure(key, attempt)?;
        }

        if let Some(state) = self.state_mut(key) {
            let live = &state.live;
            state
                .run_failures
                .retain(|failures| live.iter().any(|run| run.fire == failures.fire));
        }
        Ok(())
    }

    fn record_run_failure(&mut self, key: TaskKey, attempt: &RecordAttempt) -> Result<(), V::Error> {
        let follows_five_rules = self.follows(ApplyRule::FiveRules)?;
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };

        let fire = attempt.of.fire;
        let is_counted = state
            .live
            .iter()
            .any(|live| live.fire == fire && live.attempts == attempt.attempt);
        let class = match (follows_five_rules, is_counted) {
            (true, true) => FailureClass::of(attempt.reason, attempt.is_sent),
            // The record has only postponed the run.
            (true, false) => return Ok(()),
            (false, _) => {
                FailureClass::before_five_rules(attempt.reason, attempt.is_sent, attempt.took_ms.unwrap_or(0))
            }
        };
        let mut failures = state.failures_before(fire, attempt.attempt, attempt.at_ms);
        failures.add(class, attempt.at_ms);

        state.run_failures.retain(|earlier| earlier.fire != fire);
        state.run_failures.push(failures);
        Ok(())
    }

    /// Records whether the task has owed runs that wait for a retry, because those hold back no other run.
    pub(super) fn update_owed_retries(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let has_scheduled_retry = self.state_mut(key).is_some_and(|state| {
            state.is_recurring() && state.retrying().any(|live| live.fire.trigger == Trigger::Schedule)
        });
        let are_owed = has_scheduled_retry
            && self.follows(ApplyRule::FiveRules)?
            && (self.definition(key)?).is_some_and(|task| task.definition.misfire.policy == MisfirePolicy::All);

        if let Some(state) = self.state_mut(key) {
            state.has_owed_retries = are_owed;
        }
        Ok(())
    }
}
