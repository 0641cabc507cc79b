//! The operations of clients on single due times: a backfill fires those of the past once more, a redrive sends a failed fire again,
//! an amendment corrects the task before that, and a skip leaves the next one out.

use crate::apply::failure_ranges::start_retry;
use crate::apply::fire::{cancel_results, finish_if_done, skip};
use crate::apply::stated_history::end_of_history_ms;
use crate::apply::write::{is_duplicate_request, queue, remember_request, skip_paused_due_times};
use crate::apply::{Batch, TaskChange, View};
use crate::history::ApplyRule;
use crate::op::{Amend, Backfill, Redrive, Reply, SkipNext};
use crate::reason::Reason;
use crate::secondary_index::WITH_PERIOD;
use crate::stored::definition_summary_as;
use crate::task::{FireKey, Life, TaskState, Trigger};
use xcron_types::limits::REPLAYS_MAX;

impl<V: View> Batch<'_, V> {
    pub(crate) fn backfill(&mut self, backfill: &Backfill) -> Result<Reply, V::Error> {
        let (loaded, _) = self.load_task(backfill.key)?;
        let has_room = |state: &&mut TaskState| state.replays() + backfill.dues_ms.len() <= REPLAYS_MAX;
        let Some(state) = loaded.state_at_revision(backfill.revision).filter(has_room) else {
            return Ok(Reply::Changed);
        };
        if is_duplicate_request(state, backfill.stamp) {
            return Ok(Reply::Done);
        }
        for due_ms in &backfill.dues_ms {
            let fire = FireKey {
                due_ms: *due_ms,
                trigger: Trigger::Backfill,
                number: state.next_number(),
            };
            queue(state, fire, backfill.stamp.at_ms);
        }
        remember_request(state, backfill.stamp);
        Ok(Reply::Done)
    }

    /// The failed fire can be sent again only once. If it fails once more, it is listed again. Beyond `REPLAYS_MAX`,
    /// it waits in the task's ranges of failures.
    pub(crate) fn redrive(&mut self, redrive: &Redrive) -> Result<Reply, V::Error> {
        let is_tracking = self.follows(ApplyRule::TrackRuns)?;
        let may_wait = self.follows(ApplyRule::KeepWork)?;
        let (loaded, _) = self.load_task(redrive.key)?;
        let has_room = |state: &&mut TaskState| may_wait || state.replays() < REPLAYS_MAX;
        let Some(state) = loaded.state_at_revision(redrive.revision).filter(has_room) else {
            return Ok(Reply::Changed);
        };
        if is_duplicate_request(state, redrive.stamp) {
            return Ok(Reply::Done);
        }
        let Some(failed) = state.failures.get_unretried(redrive.fire, redrive.fired_revision) else {
            return Ok(Reply::Changed);
        };

        if state.replays() < REPLAYS_MAX {
            state.failures.begin_retry(failed);
            if !is_tracking {
                state.failures.end_retries_except(&[]);
            }
            start_retry(state, &failed, redrive.stamp.at_ms);
        } else {
            state.failures.request_retry(failed);
        }
        remember_request(state, redrive.stamp);
        self.maintain_failure_ranges(redrive.key, redrive.stamp.at_ms)?;
        Ok(Reply::Done)
    }

    /// Open fires go on with the new content, as after any update that keeps the schedule.
    pub(crate) fn amend(&mut self, amend: &Amend<'_>) -> Result<Reply, V::Error> {
        let mut summary = definition_summary_as(&amend.task, self.follows(ApplyRule::TrackRuns)?);
        let keeps_history = self.follows(ApplyRule::KeepWork)?;
        let (loaded, tally) = self.load_task(amend.key)?;
        let found = loaded.state_at_revision(amend.revision.saturating_sub(1));
        let Some(state) = found.filter(|state| state.next_due_ms.is_none()) else {
            return Ok(Reply::Changed);
        };

        let has_period = state.ledger.is_some() || summary.labels.contains(&WITH_PERIOD);
        // The schedule stays over.
        summary.stays_pending = false;
        if summary.on_result.is_none() {
            cancel_results(state, amend.stamp.at_ms, Reason::Updated, tally);
        }
        // A task that is kept only for its history may now have a shorter one. Its next expiry decides anew.
        if keeps_history
            && summary.history != state.definition_summary.history
            && state.expire_ms == end_of_history_ms(state)
        {
            state.expire_ms = state.expire_ms.min(Some(amend.expire_ms));
        }
        (state.revision, state.target, state.definition_summary) = (amend.revision, amend.target, summary);
        state.carried = state.carried.saturating_add(1);
        if state.life == Life::Pending {
            finish_if_done(state, amend.expire_ms);
        }
        remember_request(state, amend.stamp);
        loaded.definition = TaskChange::Put(amend.task.to_vec());
        loaded.refreshes_dispatcher = true;
        tally.updated += 1;
        self.ledger_to_update = has_period.then_some(amend.key);
        Ok(Reply::Done)
    }

    pub(crate) fn skip_next(&mut self, asked: &SkipNext) -> Result<Reply, V::Error> {
        let (loaded, tally) = self.load_task(asked.key)?;
        let Some(state) = loaded.state_at_revision(asked.revision) else {
            return Ok(Reply::Changed);
        };
        if is_duplicate_request(state, asked.stamp) {
            return Ok(Reply::Done);
        }
        let next_ms = asked.passed.map_or(state.next_due_ms, |passed| passed.next_due_ms);
        if next_ms != Some(asked.expected_ms) || !skip_paused_due_times(state, asked.passed, asked.stamp.at_ms, tally) {
            return Ok(Reply::Changed);
        }
        skip(state, asked.expected_ms, 1, Reason::Asked, asked.stamp.at_ms, tally);
        state.next_due_ms = asked.next_due_ms;
        // It is not the next one of the schedule any more, and must not be corrected.
        (state.is_touched, state.moved_from_ms) = (asked.next_due_ms.is_some(), 0);
        remember_request(state, asked.stamp);
        finish_if_done(state, asked.expire_ms);
        loaded.refreshes_dispatcher |= state.claimed().is_none();
        Ok(Reply::Done)
    }
}
