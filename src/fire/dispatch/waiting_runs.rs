//! Keeps a task's automatic attempts within the times that it states, and ends a waiting run that has become too old.
//!
//! The retry plan allows for `grace` and for the next due time. But a pause, a queue or an edit can delay an attempt
//! beyond them or into an `exclude`, so each due attempt is checked once more here.

use crate::dispatch::attempt_report::AttemptReport;
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::outcomes::REVISIT_AT_ONCE;
use crate::dispatch::record::report_of;
use crate::dispatch::{Dispatcher, Queued};
use xcron_core::due::{DueAttempt, DueNow};
use xcron_core::op::{AttemptResult, RecordAttempt};
use xcron_core::reason::Reason;
use xcron_core::retry::Obstacle;
use xcron_core::task::{Phase, Trigger};

impl LoadedTask {
    /// The end of the exclusion that holds `attempt` at `now_ms`. None holds an attempt that a person has asked for.
    pub(super) fn excluded_until_ms(&self, attempt: &DueAttempt, now_ms: u64) -> Option<u64> {
        let timetable = self.rules.timetable.as_ref()?;
        if attempt.skip.is_some() || attempt.fire.trigger == Trigger::Result || self.state.is_requested(attempt.fire) {
            return None;
        }
        timetable.excluded_until_ms(now_ms)
    }
}

impl Dispatcher {
    /// The record that takes the place of a `due` retry which may not be made at `now_ms`, if there is such a retry.
    pub(super) fn end_or_postpone_waiting_run(
        &self,
        run: Queued,
        task: &LoadedTask,
        due: &DueNow,
        now_ms: u64,
    ) -> Option<AttemptReport> {
        let mut retries = due.attempts.iter().filter(|attempt| attempt.attempt > 1);
        let record = retries.find_map(|attempt| self.record_instead_of(run, task, *attempt, now_ms))?;

        self.log_failure(task, &record);
        self.note_lost_work(task, &record);
        Some(AttemptReport::with_outcome(record, REVISIT_AT_ONCE))
    }

    fn record_instead_of(
        &self,
        run: Queued,
        task: &LoadedTask,
        retry: DueAttempt,
        now_ms: u64,
    ) -> Option<RecordAttempt> {
        let live = task.state.live.iter().find(|live| live.fire == retry.fire)?;
        let Phase::Retrying { reason, is_sent, .. } = live.phase else {
            return None;
        };
        let mut record = RecordAttempt {
            is_sent,
            ..report_of(run, task, retry, reason, now_ms)
        };

        match task.retry.obstacle(&task.state, retry.fire, now_ms) {
            // A job that has fallen silent may have done its work, which a skip would deny.
            Some(Obstacle::Grace) if !live.is_in_doubt() => record.reason = Reason::Grace,
            Some(_) => record.result = AttemptResult::Failed,
            None => {
                let at_ms = task.excluded_until_ms(&retry, now_ms)?;
                record.result = AttemptResult::Retry { at_ms };
            }
        }

        if record.result == AttemptResult::Failed || task.state.open_failures().any_besides_retries() {
            let failure_kept_ms = now_ms.saturating_add(self.0.parts.failed_retention_ms);
            record.expire_ms = record.expire_ms.max(failure_kept_ms);
        }
        Some(record)
    }
}
