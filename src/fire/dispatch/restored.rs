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
        if let Some(restored) = &*self.0.restored.read()
            && let Some(from_ms) = runs.into_iter().find_map(|(task, attempt)| {
                restored.marks(task.created_ms, task.rules.timetable.is_none(), attempt.fire.due_ms)
            })
        {
            let mark = (webhook::RESTORED_FROM.to_owned(), rfc3339_ms(from_ms));
            request.headers = request.headers.iter().cloned().chain([mark]).collect();
        }
        request
    }

    /// After a restore, withholds an at-most-once task's next due time if the old cluster may have sent it. Each such
    /// due time gets its own failure, because a misfire would wrongly suggest that it was never sent.
    pub(super) async fn withhold_missed(
        &self,
        group: &Group,
        fire: Queued,
        task: &Fired,
        now_ms: u64,
    ) -> Option<AttemptReport> {
        self.0
            .restored
            .read()
            .as_ref()?
            .marks(task.created_ms, false, task.state.next_due_ms?)?;
        let mut rules = task.rules.clone();
        (rules.misfire.policy, rules.misfire.grace_ms) = (MisfirePolicy::All, None);
        let due = move |state: &TaskState, rules: &Rules| due_attempts(state, rules, now_ms, now_ms);
        let due = self
            .searches()
            .patiently(task.id.namespace(), (&task.state, &rules), due)
            .await;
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
        let result = self.0.restored.read().as_ref().and_then(|restored| {
            let scheduled_ms = scheduled_ms(&task.state, attempt.fire).filter(|_| attempt.attempt == 1);
            let not_before_ms = scheduled_ms.unwrap_or(attempt.not_before_ms);
            restored.withholds(
                task.created_ms,
                task.at_most_once,
                &DueAttempt {
                    not_before_ms,
                    ..attempt
                },
            )
        })?;
        if fire.is_result || attempt.skip.is_some() {
            return None;
        }
        let (parts, skipped) = (&self.0.parts, self.skip(fire, task, attempt, Reason::Unknown));
        let is_readable = group.store().has_started_tracking() || parts.nodes.supports(Feature::Continuity);
        let settle = Settle {
            attempt: attempt.attempt,
            result: if is_readable { result } else { AttemptResult::Failed },
            is_sent: true,
            expire_ms: skipped.expire_ms.max(skipped.at_ms + parts.failed_retention_ms),
            ..skipped
        };
        Some(AttemptReport {
            settle: Some(settle.into()),
            ..AttemptReport::nothing(NextStep::Defer(0))
        })
    }
}
