//! Keeps the records of `task/run_failures.rs` in step with a task's unfinished runs.

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::op::{AttemptResult, Op, RecordAttempt, Reply};
use crate::task::run_failures::FailureClass;
use xcron_types::id::TaskKey;

impl<V: View> Batch<'_, V> {
    /// Updates the task's records after `op`, which had this `reply`.
    pub(super) fn update_run_failures(&mut self, key: TaskKey, op: &Op<'_>, reply: Reply) -> Result<(), V::Error> {
        if let Op::Attempted(attempt, _) = op
            && reply == Reply::Done
            && matches!(attempt.result, AttemptResult::Retry { .. })
            && self.follows(ApplyRule::KeepWork)?
        {
            self.record_run_failure(key, attempt);
        }

        if let Some(state) = self.state_mut(key) {
            let live = &state.live;
            state
                .run_failures
                .retain(|failures| live.iter().any(|run| run.fire == failures.fire));
        }
        Ok(())
    }

    fn record_run_failure(&mut self, key: TaskKey, attempt: &RecordAttempt) {
        let Some(state) = self.state_mut(key) else { return };

        let fire = attempt.of.fire;
        let kind = FailureClass::of(attempt.reason, attempt.is_sent, attempt.took_ms.unwrap_or(0));
        let failures = state.failures_with(fire, attempt.attempt, kind, attempt.at_ms);

        state.run_failures.retain(|earlier| earlier.fire != fire);
        state.run_failures.push(failures);
    }
}
