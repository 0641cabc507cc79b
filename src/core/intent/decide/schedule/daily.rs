//! Follows a daily run when an edit moves it by some hours, so that its date gets neither two runs nor none.
//!
//! For example, at 08:00, moving a run from 07:00 to 09:00 does not repeat it. Moving one from 09:00 to 07:00 sends it at
//! once. A task with `period` needs none of this, because its ledger knows which dates are done.

use crate::apply::View;
use crate::features::calendars::waits_for_calendar;
use crate::intent::decide::schedule::ScheduleEdit;
use crate::intent::decide::{Decider, Undecided};
use crate::spent::DuePair;
use crate::task::{Outcome, TaskState, Trigger};
use xcron_types::failures::OpenRuns;

/// A move of this length is as near to the neighbouring date's run. Whoever changes 02:00 to 23:00 at noon probably
/// wants the coming night's run to be earlier, and not to miss it.
const MOVE_MS_MAX: u64 = 12 * 3_600_000;

/// Most pages of the history that an edit reads. Only manual runs and edits can follow the latest scheduled run.
const PAGES_READ_MAX: usize = 32;

impl<V: View> Decider<'_, V> {
    /// The due time of the latest scheduled run that has ended after an attempt.
    pub(super) fn latest_sent_due_ms(&self, state: &TaskState) -> Result<Option<u64>, Undecided<V::Error>> {
        let mut latest_ms = latest_sent_among(&state.outcomes);
        for number in (state.pages.first..state.pages.end).rev().take(PAGES_READ_MAX) {
            if latest_ms.is_some() {
                break;
            }
            let page = self.view.page(self.key, number).map_err(Undecided::View)?;
            latest_ms = page.and_then(|page| latest_sent_among(&page.outcomes));
        }
        Ok(latest_ms)
    }
}

fn latest_sent_among(outcomes: &[Outcome]) -> Option<u64> {
    let is_sent = |ended: &&Outcome| ended.attempts > 0 && ended.fire.trigger == Trigger::Schedule;
    outcomes.iter().filter(is_sent).map(|ended| ended.fire.due_ms).max()
}

impl ScheduleEdit<'_> {
    /// The old and the new due time on the date of `at_ms`, if they are the same run.
    pub(super) fn moved_run_on_date_of(&self, at_ms: u64) -> Option<DuePair> {
        if self.has_period {
            return None;
        }

        let pair = self.same_days.as_ref()?.on_date_of(at_ms)?;
        (pair.old_ms.abs_diff(pair.new_ms) < MOVE_MS_MAX).then_some(pair)
    }

    /// The new schedule's due times whose dates are skipped or have had their run, and that are not marked yet.
    pub(super) fn newly_spent_due_times(&self) -> Vec<u64> {
        let Some(same_days) = &self.same_days else {
            return Vec::new();
        };

        let mut spent_ms = same_days.successors_of_spent(self.state, self.now_ms);
        if let Some(due_ms) = self.repeating_due_ms()
            && !same_days.is_marked(self.state, due_ms)
            && !spent_ms.contains(&due_ms)
        {
            spent_ms.push(due_ms);
        }
        spent_ms
    }

    /// The new schedule's due time that would repeat the task's latest run.
    fn repeating_due_ms(&self) -> Option<u64> {
        let DuePair { old_ms, new_ms } = self.moved_run_on_date_of(self.latest_run_due_ms()?)?;

        // Yesterday's run may have been postponed into a date whose own run is still to come.
        let is_still_to_come = old_ms > self.now_ms && self.old_position.next_due_ms == Some(old_ms);
        (!is_still_to_come && self.now_ms < new_ms).then_some(new_ms)
    }

    /// The due time of the latest scheduled run that has been sent, or continues after the edit.
    fn latest_run_due_ms(&self) -> Option<u64> {
        if self.keep_or_cancel == Some(OpenRuns::Cancel) {
            return self.latest_sent_ms;
        }

        let unfinished = self.state.live.iter().map(|live| live.fire);
        let unfinished = unfinished.filter(|fire| fire.trigger == Trigger::Schedule);
        let latest_unfinished_ms = unfinished.map(|fire| fire.due_ms).max();

        // A first attempt leaves no record until it ends. A due time that waits for its calendar has had none.
        let is_held = waits_for_calendar(self.old_timetable.as_ref()?, self.state, self.now_ms);
        let next_ms = self.old_position.next_due_ms;
        let unrecorded_ms = next_ms.filter(|due_ms| *due_ms <= self.now_ms && !is_held);

        self.latest_sent_ms
            .max(latest_unfinished_ms)
            .max(unrecorded_ms)
            .max(self.old_position.due_before_pause_ms)
    }

    /// The new due time of the run at `old_next_ms`, if the edit moves it from the future into the past.
    pub(super) fn passed_due_ms(&self, old_next_ms: u64) -> Option<u64> {
        if self.state.pause.is_some() || self.keep_or_cancel == Some(OpenRuns::Cancel) {
            return None;
        }
        let DuePair { old_ms, new_ms } = self.moved_run_on_date_of(old_next_ms)?;

        // A task that is corrected just after its creation owes no run from before it.
        let latest_ms = self.latest_sent_ms.max(self.state.latest_due_ms());
        let owed_after_ms = self.created_ms.max(latest_ms.unwrap_or(0));
        (old_ms == old_next_ms && owed_after_ms < new_ms && new_ms <= self.now_ms).then_some(new_ms)
    }
}
