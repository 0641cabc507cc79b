//! Keeps the failures and lost runs that must never be forgotten (`features/lost.rs`), and feeds their retries to the
//! dispatcher. `task/failure_ranges.rs` describes how they are stored.

use crate::apply::fire::{finish_if_done, skip};
use crate::apply::write::{queue, queue_scheduled_run};
use crate::apply::{Batch, View};
use crate::history::ApplyRule;
use crate::op::Reply;
use crate::op::tracking::LostRuns;
use crate::task::failure_ranges::FailurePage;
use crate::task::{FireKey, Life, Outcome, RunRef, TaskState, Trigger, Verdict};
use xcron_types::id::TaskKey;
use xcron_types::limits::{FAILED_MS_MAX, REPLAYS_MAX};

/// How many of a task's newest pages are searched for the run of a late report. Each has 256 ranges.
const PAGES_SEARCHED_MAX: usize = 64;

impl<V: View> Batch<'_, V> {
    /// Skips the due times that the leader has listed, and keeps each as an open failure.
    pub(super) fn lose(&mut self, lost: &LostRuns) -> Result<Reply, V::Error> {
        let (loaded, metrics) = self.load_task(lost.key)?;
        let is_as_expected = |state: &&mut TaskState| state.next_due_ms == Some(lost.expected_ms);
        let Some(state) = loaded.state_at_revision(lost.revision).filter(is_as_expected) else {
            return Ok(Reply::Changed);
        };

        if lost.queues_first {
            queue_scheduled_run(state, lost.expected_ms, lost.at_ms, metrics);
        }
        if let Some(&first_ms) = lost.dues_ms.first() {
            skip(
                state,
                first_ms,
                lost.dues_ms.len() as u64,
                lost.reason,
                lost.at_ms,
                metrics,
            );
            let skipped = *state.outcomes.last().expect("`skip` adds an outcome");
            for &due_ms in &lost.dues_ms {
                // Dating each by its due time spreads a long outage over the pages of the list of failures.
                state.failures.open_in_ranges(Outcome {
                    fire: FireKey::scheduled(due_ms),
                    count: 1,
                    at_ms: due_ms,
                    ..skipped
                });
            }
        }
        state.next_due_ms = lost.next_due_ms;
        state.forget_move();
        finish_if_done(state, lost.at_ms.saturating_add(FAILED_MS_MAX));

        // `Changed` makes the leader decide the client's write that this operation precedes.
        Ok(if lost.queues_first { Reply::Changed } else { Reply::Done })
    }

    /// Whether the task's failures stay open however old and many they are.
    pub(super) fn keeps_every_failure(&mut self, key: TaskKey) -> Result<bool, V::Error> {
        if !self.follows(ApplyRule::KeepWork)? {
            return Ok(false);
        }
        let Some(task) = self.definition(key)? else {
            return Ok(false);
        };

        if self.follows(ApplyRule::FiveRules)? {
            Ok(task.definition.counts_every_run())
        } else {
            Ok(!task.definition.schedule.is_periodic() || task.definition.names_its_date())
        }
    }

    /// Adds the lost runs among the outcomes from `first_new_outcome` on to the task's open failures.
    pub(super) fn keep_lost_runs(&mut self, key: TaskKey, first_new_outcome: usize) -> Result<(), V::Error> {
        let Some(state) = self.state_mut(key) else {
            return Ok(());
        };
        let is_skipped_run =
            |outcome: &&Outcome| outcome.verdict == Verdict::Skipped && outcome.fire.trigger != Trigger::Result;
        let new_outcomes = state.outcomes[first_new_outcome..].iter();
        let skipped: Vec<Outcome> = new_outcomes.filter(is_skipped_run).copied().collect();
        if skipped.is_empty() || !self.follows(ApplyRule::KeepWork)? {
            return Ok(());
        }

        let follows_five_rules = self.follows(ApplyRule::FiveRules)?;
        let (Some(task), Some(state)) = (self.definition(key)?, self.state_mut(key)) else {
            return Ok(());
        };
        let definition = &task.definition;
        for mut outcome in skipped {
            let is_lost = if follows_five_rules {
                definition.keeps_skipped_run(outcome.fire.trigger, outcome.reason)
            } else {
                state.definition_summary.is_template
                    && definition.names_its_date()
                    && definition.is_unwanted_skip(outcome.reason)
            };
            if !is_lost || state.failures.has_in_recent_or_ranges(outcome.run()) {
                continue;
            }
            // The leader has not listed these due times, as after an undelete, so they become a summary entry.
            if outcome.count > 1 {
                outcome.verdict = Verdict::Failed;
            }
            state.failures.open(outcome);
        }
        Ok(())
    }

    /// Keeps the task's ranges within their bound, and starts the requested retries that have room at `at_ms`.
    pub(crate) fn maintain_failure_ranges(&mut self, key: TaskKey, at_ms: u64) -> Result<(), V::Error> {
        loop {
            let (loaded, _) = self.load_task(key)?;
            let Some(state) = loaded
                .state
                .as_mut()
                .filter(|state| !state.failures.ranges().is_empty())
            else {
                return Ok(());
            };

            if state.replays() < REPLAYS_MAX
                && let Some(failure) = state.failures.begin_requested_retry()
            {
                start_retry(state, &failure, at_ms);
                // The retry may share its timer with a run that has just ended, and so add nothing to the due index.
                loaded.refresh_dispatcher();
            } else if let Some((number, page)) = state.failures.take_surplus_page() {
                self.put_row(FailurePage::row(key, number), &page)?;
            } else if let Some(number) = state.failures.ranges().page_to_restore() {
                let page = self.row(&FailurePage::row(key, number))?.unwrap_or_default();
                self.remove_row(FailurePage::row(key, number))?;
                if let Some(state) = self.state_mut(key) {
                    state.failures.restore_page(page);
                }
            } else {
                return Ok(());
            }
        }
    }

    /// Moves the failure of `run` into the task's state, if it is in a page. The caller must maintain the ranges.
    pub(crate) fn restore_paged_failure(&mut self, key: TaskKey, run: RunRef) -> Result<(), V::Error> {
        let page_count = match self.load_state(key)? {
            Some(state) if !state.open_failures().contains(run) => state.failures.ranges().page_count(),
            _ => return Ok(()),
        };

        for number in (0..page_count).rev().take(PAGES_SEARCHED_MAX) {
            let row = FailurePage::row(key, number);
            let mut page: FailurePage = self.row(&row)?.unwrap_or_default();
            if let Some(state) = self.state_mut(key)
                && state.failures.restore_from_page(&mut page, run)
            {
                return self.put_row(row, &page);
            }
        }
        Ok(())
    }

    /// Like [`Self::expire`], but keeps a finished task whose open failures wait for a person.
    pub(super) fn expire_unless_failed(&mut self, key: TaskKey, at_ms: u64) -> Result<Reply, V::Error> {
        let is_expiring_with_failures = self.load_state(key)?.is_some_and(|state| {
            let is_expiring = state.expire_ms.is_some_and(|expire_ms| expire_ms <= at_ms);
            is_expiring && state.life == Life::Finished && state.failures.has_recent_or_ranges()
        });
        if !is_expiring_with_failures || !self.keeps_every_failure(key)? {
            return self.expire(key, at_ms);
        }

        let task = self.definition(key)?;
        if task.is_some_and(|task| task.definition.retention_ms.is_some()) {
            return self.expire(key, at_ms);
        }
        if let Some(state) = self.state_mut(key) {
            state.expire_ms = None;
        }
        Ok(Reply::Done)
    }
}

/// Queues the manual retry (redrive) of `failure`.
pub(super) fn start_retry(state: &mut TaskState, failure: &Outcome, at_ms: u64) {
    let again = failure.fire.again(failure.id_revision(), state.next_number());
    queue(state, again, at_ms);
}

#[cfg(test)]
mod tests;
