//! Schedules with a fixed delay: each run is due a set time after the previous one has ended.
//!
//! The task always has a stored next due time, so no failure can stop the chain. While a scheduled run is open, that
//! time is *provisional*: `overlap: queue_one` holds it back, so nothing can have been sent for it.
//!
//! | From | Event | To |
//! |---|---|---|
//! | waiting | the due time comes, and the first attempt is recorded | running, with a provisional due time |
//! | running | a retry, a heartbeat, an edit or a failover | running |
//! | running | the run gets its outcome | waiting, until the outcome's time plus the delay |
//!
//! For example, with a delay of 5 s, a job that is due at 08:00:00 sets the provisional time 08:00:05. The job ends at
//! 08:02:00, and the same log operation moves the next due time to 08:02:05.
//!
//! In memory, a fixed delay is an interval with a floating anchor. A stored section marks it.

use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::secondary_index::WITH_FIXED_DELAY;
use crate::task::{Outcome, Schedule, TaskState, TaskView, Trigger, Verdict};
use xcron_schedule::Series;
use xcron_types::id::TaskKey;
use xcron_types::v1::ResolvedBy;

impl Schedule {
    /// The time from the end of a run to the next due time, if the schedule is a fixed delay.
    pub fn fixed_delay_ms(&self) -> Option<u64> {
        match *self {
            Self::Every {
                interval_ms,
                anchor_ms: Some(Series::FLOATING_ANCHOR),
            } => Some(interval_ms),
            _ => None,
        }
    }

    pub(crate) fn is_fixed_delay(&self) -> bool {
        self.fixed_delay_ms().is_some()
    }
}

impl TaskState {
    /// Whether the task's schedule is a fixed delay.
    pub fn has_fixed_delay(&self) -> bool {
        self.definition_summary.labels.contains(&WITH_FIXED_DELAY)
    }

    /// Whether the next due time is only a placeholder, which the end of the open run will replace.
    pub(crate) fn is_next_due_provisional(&self) -> bool {
        self.has_fixed_delay() && self.first_in_line().is_some()
    }

    /// The next due time, unless it is provisional. Only such a time can be late or pass during a pause.
    pub(crate) fn firm_next_due_ms(&self) -> Option<u64> {
        if self.is_next_due_provisional() {
            None
        } else {
            self.next_due_ms
        }
    }
}

impl TaskView {
    /// The earliest time at which the next run can be due. Unlike a provisional due time, it is never in the past.
    pub fn earliest_next_due_ms(&self, now_ms: u64) -> Option<u64> {
        let stored_ms = self.state.next_due_ms?;
        match self.task.definition.schedule.fixed_delay_ms() {
            Some(delay_ms) if self.state.is_next_due_provisional() => Some(stored_ms.max(now_ms + delay_ms)),
            _ => Some(stored_ms),
        }
    }
}

impl<V: View> Batch<'_, V> {
    /// Starts the delay of a fixed-delay task whose scheduled run has just ended: the next run becomes due one delay
    /// after that end. Does nothing for any other task.
    ///
    /// If every run sends the same request, a success also resolves earlier failures, because it has done their work.
    /// Failures that are in doubt stay open.
    pub(crate) fn start_fixed_delay(&mut self, key: TaskKey) -> Result<(), V::Error> {
        let Some(ended_run) = self.newly_ended_fixed_delay_run(key) else {
            return Ok(());
        };

        // The task is now known to exist and to have a fixed delay, so the early returns below are only safeguards.
        let Some(task) = self.definition(key)? else {
            return Ok(());
        };
        // Only run tracking stores that a failure was resolved.
        let can_resolve_failures = self.follows(ApplyRule::TrackRuns)?;
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let Some(delay_ms) = task.definition.schedule.fixed_delay_ms() else {
            return Ok(());
        };

        let schedule_start_ms = task.definition.bounds.start_ms.unwrap_or(0);
        // The stored due time is a placeholder from before the run ended. `None` means that no run follows.
        if let Some(next_due_ms) = &mut state.next_due_ms {
            *next_due_ms = end_of_delay_ms(&ended_run, delay_ms).max(schedule_start_ms);
        }

        if can_resolve_failures && makes_up_for_earlier_failures(state, &ended_run) {
            resolve_earlier_failures(state, &ended_run);
        }
        Ok(())
    }

    /// The scheduled run that the latest operation has ended, if the task has a fixed delay.
    ///
    /// Manual runs and retries by a client do not count. When one of those ends, the next scheduled run may be in
    /// flight already. Moving its due time would then send it again under another id.
    fn newly_ended_fixed_delay_run(&self, key: TaskKey) -> Option<Outcome> {
        let loaded = self.loaded_tasks.get(&key)?;
        let state = loaded.state.as_ref()?;
        if !state.has_fixed_delay() {
            return None;
        }

        let new_outcomes = state.outcomes.get(loaded.first_new_outcome..)?;
        let was_attempted = |outcome: &&Outcome| outcome.fire.trigger == Trigger::Schedule && outcome.attempts > 0;
        new_outcomes.iter().rfind(was_attempted).copied()
    }
}

/// The time that is `delay_ms` after the end of `ended_run`.
fn end_of_delay_ms(ended_run: &Outcome, delay_ms: u64) -> u64 {
    // A new leader's clock can be behind, so that the run seems to end before it was due. Due times must still
    // increase, because run ids are derived from them.
    let ended_ms = ended_run.at_ms.max(ended_run.fire.due_ms);
    ended_ms.saturating_add(delay_ms)
}

/// Whether `ended_run` has succeeded with the same request that the task's earlier runs sent.
fn makes_up_for_earlier_failures(state: &TaskState, ended_run: &Outcome) -> bool {
    // Placeholders in the callback make each run send a different request.
    let has_placeholders = state.definition_summary.is_template;
    ended_run.verdict == Verdict::Delivered && !has_placeholders
}

/// Closes the failures whose request `success` has repeated. A failure in doubt may have left half of its work behind,
/// so it waits for a person.
fn resolve_earlier_failures(state: &mut TaskState, success: &Outcome) {
    let is_repeated = |failed: &Outcome| {
        failed.fire.due_ms < success.fire.due_ms && !failed.is_in_doubt() && !failed.fire.has_own_body()
    };

    for failed in state.failures.take_recent(is_repeated) {
        state.resolve(failed.run(), ResolvedBy::LaterRun, success.at_ms, "");
    }
}

#[cfg(test)]
mod tests;
