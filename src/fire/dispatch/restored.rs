//! After a restore from a backup, handles the runs that the original cluster may have sent since that backup. Such a
//! run is either sent with a header that warns the receiver, or recorded as failed without being sent.

use crate::dispatch::attempt_report::{AttemptReport, NextStep};
use crate::dispatch::fired::Fired;
use crate::dispatch::{Dispatcher, Queued};
use xcron_cluster::raft::Group;
use xcron_core::directory::Restored;
use xcron_core::due::DueAttempt;
use xcron_core::due::{Rules, due_attempts};
use xcron_core::features::periods::due::scheduled_ms;
use xcron_core::op::{AttemptResult, Settle};
use xcron_core::reason::Reason;
use xcron_core::release::Feature;
use xcron_core::task::{MisfirePolicy, TaskState};
use xcron_outbound::deliver::Attempt;
use xcron_types::instant::rfc3339_ms;
use xcron_types::webhook;

impl Dispatcher {
    pub(crate) fn set_restored(&self, restored: Option<Restored>) {
        *self.0.restored.write() = restored;
    }

    /// Adds the header `xcron-restored-from`, with the backup's time, if this cluster was restored from a backup and
    /// the original cluster may already have sent or deleted any of the request's runs.
    pub(super) fn marked<'t>(
        &self,
        mut request: Attempt,
        runs: impl IntoIterator<Item = (&'t Fired, DueAttempt)>,
    ) -> Attempt {
        let restored = self.0.restored.read();
        let Some(restored) = restored.as_ref() else {
            return request;
        };

        let backup_ms = runs.into_iter().find_map(|(task, attempt)| {
            let is_one_off = task.rules.timetable.is_none();
            restored.marks(task.created_ms, is_one_off, attempt.fire.due_ms)
        });
        if let Some(backup_ms) = backup_ms {
            let header = (webhook::RESTORED_FROM.to_owned(), rfc3339_ms(backup_ms));
            request.headers = request.headers.iter().cloned().chain([header]).collect();
        }

        request
    }

    /// After a restore, withholds an at-most-once task's next due time if the old cluster may have sent it. Each such
    /// due time gets its own failure, because a misfire would wrongly suggest that it was never sent.
    ///
    /// Returns the failure to record, or `None` if the task can proceed as usual.
    pub(super) async fn withhold_missed(
        &self,
        group: &Group,
        fire: Queued,
        task: &Fired,
        now_ms: u64,
    ) -> Option<AttemptReport> {
        let next_due_ms = task.state.next_due_ms?;
        // Judge even a one-shot by its due time alone.
        let is_one_off = false;
        let may_have_been_sent = match &*self.0.restored.read() {
            Some(restored) => restored.marks(task.created_ms, is_one_off, next_due_ms).is_some(),
            None => false,
        };
        if !may_have_been_sent {
            return None;
        }

        // Override the misfire policy, so that the search skips no due time.
        let mut rules = task.rules.clone();
        rules.misfire.policy = MisfirePolicy::All;
        rules.misfire.grace_ms = None;

        let search = move |state: &TaskState, rules: &Rules| due_attempts(state, rules, now_ms, now_ms);
        let input = (&task.state, &rules);
        let due = self.searches().patiently(task.id.namespace(), input, search).await;
        self.withhold(group, fire, task, *due.attempts.first()?)
    }

    /// Returns a failure to record instead of sending the attempt, if the run must not be sent because the cluster was
    /// restored from a backup. The failure stays open until a user retries or resolves it. `None` means that the
    /// restore does not affect the attempt.
    pub(super) fn withhold(
        &self,
        group: &Group,
        fire: Queued,
        task: &Fired,
        attempt: DueAttempt,
    ) -> Option<AttemptReport> {
        let result = self.withheld_result(task, attempt)?;
        // Result notifications are never withheld, and a skipped run sends nothing anyway.
        if fire.is_result || attempt.skip.is_some() {
            return None;
        }

        let parts = &self.0.parts;
        let skipped = self.skip(fire, task, attempt, Reason::Unknown);

        // Older releases cannot read the specific result, so record a plain failure while any of them is running.
        let all_nodes_read_result = group.store().has_started_tracking() || parts.nodes.supports(Feature::Continuity);
        let settle = Settle {
            attempt: attempt.attempt,
            result: if all_nodes_read_result {
                result
            } else {
                AttemptResult::Failed
            },
            is_sent: true,
            expire_ms: skipped.expire_ms.max(skipped.at_ms + parts.failed_retention_ms),
            ..skipped
        };

        // `Defer(0)` makes the task due again at once, because it may have further runs.
        Some(AttemptReport {
            settle: Some(settle.into()),
            ..AttemptReport::nothing(NextStep::Defer(0))
        })
    }

    /// Returns the result that a restore imposes on the attempt, if any. A first attempt is judged by its scheduled
    /// time.
    fn withheld_result(&self, task: &Fired, mut attempt: DueAttempt) -> Option<AttemptResult> {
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
