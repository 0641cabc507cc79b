//! The health of a task, and its streak of failed runs.

use crate::task::{Outcome, TaskState, Trigger, Verdict};

impl TaskState {
    /// How many of the latest runs have failed in a row. Skipped and cancelled runs neither count nor end the streak.
    pub fn consecutive_failures(&self) -> u32 {
        self.failure_streak.max(trailing_failures(&self.outcomes))
    }

    /// Updates the streak for the outcome at this index.
    pub(crate) fn count_streak(&mut self, index: usize) {
        let outcome = &self.outcomes[index];
        match outcome.verdict {
            _ if outcome.fire.trigger == Trigger::Result => {}
            Verdict::Delivered => self.failure_streak = 0,
            // Failures from before the upgrade are only in the outcomes.
            Verdict::Failed => {
                let before = self.failure_streak.max(trailing_failures(&self.outcomes[..index]));
                self.failure_streak = before.saturating_add(1);
            }
            Verdict::Skipped | Verdict::Cancelled => {}
        }
    }
}

fn trailing_failures(outcomes: &[Outcome]) -> u32 {
    let runs = outcomes.iter().rev().filter(|run| run.fire.trigger != Trigger::Result);
    let latest = runs.take_while(|run| run.verdict != Verdict::Delivered);
    latest.map(|run| u32::from(run.verdict == Verdict::Failed)).sum()
}
