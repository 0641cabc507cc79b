//! After a restore from a backup, handles the runs that the original cluster may have sent since that backup. Such a
//! run is either sent with a header that warns the receiver, or recorded as failed without being sent.

use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::loaded_task::LoadedTask;
use crate::dispatch::outcomes::AT_ONCE;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::directory::Restored;
use xcron_core::due::DueAttempt;
use xcron_core::features::periods::due::scheduled_ms;
use xcron_core::op::{AttemptResult, Settle};
use xcron_core::reason::Reason;
use xcron_core::release::Feature;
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
    pub(super) async fn missed_run_failure_after_restore(
        &self,
        group: &Group,
        run: Queued,
        task: &LoadedTask,
        now_ms: u64,
    ) -> Option<AttemptReport> {
        if !self.old_cluster_may_have_sent(task, task.state.next_due_ms?) {
            return None;
        }

        // Find the oldest past due time. The task's own policy for missed runs might skip it, so search with a policy
        // that runs every missed due time, however old.
        let mut rules = task.rules.clone();
        rules.misfire.policy = MisfirePolicy::All;
        rules.misfire.grace_ms = None;

        // This makes every past due time count as missed.
        let able_to_send_since_ms = now_ms;
        let due = self
            .find_due_attempts(task, &rules, able_to_send_since_ms, now_ms)
            .await;
        self.failure_after_restore(group, run, task, *due.attempts.first()?)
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
        group: &Group,
        run: Queued,
        task: &LoadedTask,
        attempt: DueAttempt,
    ) -> Option<AttemptReport> {
        let failure_kind = self.failure_imposed_by_restore(task, attempt)?;
        // A notification to the task's `on_result` URL is always sent, and a skipped run sends nothing anyway.
        let is_notification = run.is_result;
        if is_notification || attempt.skip.is_some() {
            return None;
        }

        // Start from the record of a skipped run, which supplies the run's identity and times.
        let skip_record = self.skip_record(run, task, attempt, Reason::Unknown);
        let failure = Settle {
            attempt: attempt.attempt,
            result: self.result_readable_by_all_nodes(group, failure_kind),
            // This flag means "may have been sent", here by the cluster from which the backup was taken.
            is_sent: true,
            expire_ms: skip_record
                .expire_ms
                .max(skip_record.at_ms + self.0.parts.failed_retention_ms),
            ..skip_record
        };

        // The task may have further runs that are due.
        Some(AttemptReport::with_outcome(failure, NextStep::Defer(AT_ONCE)))
    }

    /// Replaces `result` by a plain failure while some node may run a release that cannot read `Withheld`. A group that
    /// has started tracking has already applied an operation that those releases cannot read.
    fn result_readable_by_all_nodes(&self, group: &Group, result: AttemptResult) -> AttemptResult {
        if group.store().has_started_tracking() || self.0.parts.nodes.supports(Feature::Continuity) {
            result
        } else {
            AttemptResult::Failed
        }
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
