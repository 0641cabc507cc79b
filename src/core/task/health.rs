//! The health of a task, and its streak of failed runs.

use crate::reason::Reason;
use crate::secondary_index;
use crate::task::{Life, LiveFire, Outcome, Phase, TaskState, Trigger, Verdict};
use xcron_types::limits::{HISTORY_FIRES_MIN, HISTORY_MS};
use xcron_types::v1::Health;

impl Outcome {
    /// Whether this outcome says how the task's own work ended.
    fn can_decide_final_health(&self) -> bool {
        // A response that ends the task cancels its other runs. The run that got the response is what counts.
        let is_cancelled_by_gone = self.verdict == Verdict::Cancelled && self.reason == Reason::Gone;

        self.is_of_tasks_work() && !is_cancelled_by_gone
    }
}

impl TaskState {
    /// The task's health status. If several apply, the precedence is running, paused, failing, retrying. For example, a
    /// recurring task whose last run failed shows as failing even while its current run is being retried.
    pub fn health(&self) -> Health {
        let is_finished_or_deleted = self.life != Life::Pending;

        if is_finished_or_deleted {
            self.final_health()
        } else if self.is_running() {
            Health::Running
        } else if self.pause.is_some() {
            Health::Paused
        } else if self.is_recurring() && self.consecutive_failures() > 0 {
            Health::Failing
        } else if self.retrying().next().is_some() {
            Health::Retrying
        } else {
            Health::Scheduled
        }
    }

    /// The health of a task that has finished or was deleted, which follows from how its last run ended.
    fn final_health(&self) -> Health {
        // Ignore calls to `on_result`, and runs that were cancelled because another run's response ended the task.
        let last_run = self
            .outcomes
            .iter()
            .rev()
            .find(|outcome| outcome.can_decide_final_health());

        match last_run.map(|run| run.verdict) {
            Some(Verdict::Delivered) => Health::Succeeded,
            Some(Verdict::Failed) => Health::Failed,
            // `outcomes` holds only the newest outcomes, and may lack the last run's. Fall back on the task's counters.
            None if self.consecutive_failures() > 0 => Health::Failed,
            None if self.counts.delivered > 0 => Health::Succeeded,
            Some(Verdict::Skipped | Verdict::Cancelled) | None => Health::Skipped,
        }
    }

    pub fn is_recurring(&self) -> bool {
        self.definition_summary.labels.contains(&secondary_index::periodic())
    }

    /// Minimum number of outcomes kept in the task's history, regardless of age.
    pub fn history_min(&self) -> usize {
        if self.is_recurring() && self.definition_summary.history.ms == HISTORY_MS {
            HISTORY_FIRES_MIN
        } else {
            0
        }
    }

    /// The runs that wait for their next attempt. Excludes calls to the task's `on_result` URL, which only report a
    /// run's result.
    pub fn retrying(&self) -> impl Iterator<Item = &LiveFire> {
        let is_retrying = |live: &&LiveFire| matches!(live.phase, Phase::Retrying { .. });
        (self.live.iter().filter(is_retrying)).filter(|live| live.fire.trigger != Trigger::Result)
    }

    /// Sets whether the task is indexed under [`secondary_index::IndexTerm::Retrying`]. This needs a stored flag, because
    /// old data has retrying tasks without that index entry.
    pub(crate) fn index_retries(&mut self) {
        let is_retrying = self.retrying().next().is_some();
        self.is_retry_indexed = is_retrying;
    }

    /// How many of the latest runs have failed in a row. Skipped and cancelled runs neither count nor end the streak.
    pub fn consecutive_failures(&self) -> u32 {
        self.failure_streak.max(trailing_failures(&self.outcomes))
    }

    /// Updates the count of consecutive failures for `self.outcomes[index]`.
    pub(crate) fn count_streak(&mut self, index: usize) {
        let outcome = &self.outcomes[index];
        // Failures from before the upgrade that added this counter are only in the outcomes. Count them before newer
        // outcomes evict them.
        let before = || self.failure_streak.max(trailing_failures(&self.outcomes[..index]));
        self.failure_streak = match outcome.verdict {
            _ if !outcome.is_of_tasks_work() => before(),
            Verdict::Delivered => 0,
            Verdict::Failed => before().saturating_add(1),
            Verdict::Skipped | Verdict::Cancelled => before(),
        };
    }
}

fn trailing_failures(outcomes: &[Outcome]) -> u32 {
    let runs = outcomes.iter().rev().filter(|run| run.is_of_tasks_work());
    let latest = runs.take_while(|run| run.verdict != Verdict::Delivered);
    latest.map(|run| u32::from(run.verdict == Verdict::Failed)).sum()
}
