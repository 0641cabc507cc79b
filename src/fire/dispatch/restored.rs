//! After a restore from a backup, handles the runs that the original cluster may have sent since that backup. Such a
//! run is either sent with a header that warns the receiver, or recorded as failed without being sent.

use crate::dispatch::attempt_report::AttemptReport;
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::outcomes::REVISIT_AT_ONCE;
use crate::dispatch::{Dispatcher, Queued};
use xcron_core::directory::Restored;
use xcron_core::due::DueAttempt;
use xcron_core::features::periods::due::scheduled_ms;
use xcron_core::op::{AttemptResult, RecordAttempt};
use xcron_core::reason::Reason;
use xcron_core::task::MisfirePolicy;
use xcron_outbound::deliver::Attempt;
use xcron_types::instant::rfc3339_ms;
use xcron_types::webhook;

impl Dispatcher {
    pub(crate) fn set_restored(&self, restored: Option<Restored>) {
        *self.0.restored.write() = restored;
    }

    /// Adds the header `xcron-restored-from`, with the backup's time, if this cluster was restored from a backup and
    /// the original cluster may already have sent or deleted any of the request's runs.
    ///
    /// `runs` has the task and the due attempt of each run in the HTTP `request`: one, or several for a batch.
    pub(super) fn with_restore_header<'t>(
        &self,
        mut request: Attempt,
        runs: impl IntoIterator<Item = (&'t LoadedTask, DueAttempt)>,
    ) -> Attempt {
        let restored = self.0.restored.read();
        let Some(restored) = restored.as_ref() else {
            return request;
        };

        let backup_ms = runs
            .into_iter()
            .find_map(|(task, attempt)| backup_ms_if_in_doubt(restored, task, attempt));
        if let Some(backup_ms) = backup_ms {
            let header = (webhook::RESTORED_FROM.to_owned(), rfc3339_ms(backup_ms));
            request.headers = request.headers.iter().cloned().chain([header]).collect();
        }

        request
    }

    /// After a restore from a backup, fails an at-most-once task's next run if the old cluster may have sent it. Each
    /// such run gets its own failure, because skipping it as missed would wrongly suggest that it was never sent.
    ///
    /// The caller has checked that `task` is at-most-once. Returns the failure to record, or `None` if the task can
    /// proceed as usual.
    pub(super) async fn failure_if_old_cluster_may_have_sent(
        &self,
        run: Queued,
        task: &LoadedTask,
        now_ms: u64,
    ) -> Option<AttemptReport> {
        // The earliest due time that the restored task has not handled yet.
        let next_due_ms = task.state.next_due_ms?;
        if !self.old_cluster_may_have_sent(task, next_due_ms) {
            return None;
        }

        // `run` only says that the task is due. Find the attempt to fail, even if it is late enough to be skipped.
        let attempt = self.first_due_attempt_including_missed(task, now_ms).await?;
        self.failure_after_restore(run, task, attempt)
    }

    /// Returns the attempt that the task would make first if it never skipped a missed due time. For example, for an
    /// hourly task that has missed 09:00, 10:00 and 11:00, this is the attempt for 09:00.
    async fn first_due_attempt_including_missed(&self, task: &LoadedTask, now_ms: u64) -> Option<DueAttempt> {
        let mut never_skipping = task.rules.clone();
        never_skipping.misfire.policy = MisfirePolicy::All;
        never_skipping.misfire.grace_ms = None;

        // The misfire policy applies to the due times before this time, which must be all the past ones.
        let missed_before_ms = now_ms;
        let due = self
            .find_due_attempts(task, &never_skipping, missed_before_ms, now_ms)
            .await;
        due.attempts.first().copied()
    }

    /// Whether this cluster was restored from a backup, and the old one may still have been running at `due_ms`.
    fn old_cluster_may_have_sent(&self, task: &LoadedTask, due_ms: u64) -> bool {
        // `marks` can also flag one-shots that are due later, which may have been deleted but cannot have been sent.
        let includes_later_one_shots = false;
        match &*self.0.restored.read() {
            Some(restored) => restored
                .marks(task.created_ms, includes_later_one_shots, due_ms)
                .is_some(),
            None => false,
        }
    }

    /// Returns a failure to record instead of sending the attempt, if the run must not be sent because the cluster was
    /// restored from a backup. The failure stays open until a user retries or resolves it. `None` means that the
    /// restore does not affect the attempt.
    pub(super) fn failure_after_restore(
        &self,
        run: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
    ) -> Option<AttemptReport> {
        // This returns early unless there was a restore that forbids sending the attempt.
        let failure = self.failure_imposed_by_restore(task, attempt)?;
        // Two kinds of run are exempt. A notification to the task's `on_result` URL is always sent, and a skipped run
        // sends nothing anyway.
        if run.is_result_notification() || attempt.skip.is_some() {
            return None;
        }

        let record = self.failure_record_without_request(run, task, attempt, failure);
        // Look at the task again without delay, because it may have further runs that are due.
        Some(AttemptReport::with_outcome(record, REVISIT_AT_ONCE))
    }

    /// Builds the Raft log record (a `RecordAttempt`) that ends an attempt with the failure `result`. It is for an attempt
    /// that is not sent because the cluster was restored from a backup.
    fn failure_record_without_request(
        &self,
        run: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
        result: AttemptResult,
    ) -> RecordAttempt {
        // Start from the record of a skipped run, which also makes no request and has the right identity and times.
        // The reason is `Unknown`, because none of the specific reasons for a skip applies.
        let mut record = self.skip_record(run, task, attempt, Reason::Unknown);
        record.attempt = attempt.attempt;
        record.result = result;
        // `is_sent` only means "may have been sent". The cluster from which the backup was taken may have sent the run.
        record.is_sent = true;

        // Keep the task long enough for a user to notice the failure.
        let keep_until_ms = record.at_ms + self.0.parts.failed_retention_ms;
        record.expire_ms = record.expire_ms.max(keep_until_ms);
        record
    }

    /// Returns the result that a restore imposes on the attempt, if any. A first attempt is judged by its scheduled
    /// time.
    fn failure_imposed_by_restore(&self, task: &LoadedTask, mut attempt: DueAttempt) -> Option<AttemptResult> {
        let restored = self.0.restored.read();
        let restored = restored.as_ref()?;

        if attempt.attempt == 1
            && let Some(scheduled_ms) = scheduled_ms(&task.state, attempt.fire)
        {
            attempt.not_before_ms = scheduled_ms;
        }
        restored.withholds(task.created_ms, task.at_most_once, &attempt)
    }
}

/// Returns the backup's time if the original cluster may have sent or deleted the attempt's run since then.
fn backup_ms_if_in_doubt(restored: &Restored, task: &LoadedTask, attempt: DueAttempt) -> Option<u64> {
    let is_one_shot = task.rules.timetable.is_none();
    restored.marks(task.created_ms, is_one_shot, attempt.fire.due_ms)
}
