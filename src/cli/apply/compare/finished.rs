//! Keeps an apply from starting a finished task again.
//!
//! The cluster remembers a finished task only if it has an owner (`core/apply/declared.rs`).

use crate::apply::compare::{Comparer, ComparisonError};
use crate::resource::found;
use xcron_types::v1::{FieldChange, TaskSpec, TaskStatus};

pub(super) const STAYS_FINISHED: &str = "skipped: it has finished, and a change would start it again";

impl Comparer<'_> {
    /// Refuses a task with `max_runs` that the cluster would forget, so that the next apply would repeat its runs.
    pub(super) fn require_owner_for_max_runs(task: &TaskSpec) -> Result<(), ComparisonError> {
        if task.schedule.max_runs.is_none() || task.owner.is_some() {
            return Ok(());
        }
        Err(ComparisonError::Invalid {
            field: Some("schedule".to_owned()),
            reason: "`max_runs` needs --owner, or an apply after the task has finished would start it again".to_owned(),
        })
    }

    /// Whether the task must be skipped, because it has finished and `changes` would give it a next run. Fails if they
    /// include a new schedule, which asks for runs that may repeat the finished ones.
    pub(super) async fn must_stay_finished(&self, id: &str, changes: &[FieldChange]) -> Result<bool, ComparisonError> {
        let Some(stored) = found(self.client.tasks().get(id).await)? else {
            return Ok(false);
        };
        if stored.next_due_at.is_some() {
            return Ok(false);
        }
        if !changes.iter().any(|change| change.field.starts_with("schedule")) {
            return Ok(stored.status == TaskStatus::Finished);
        }

        // Any other schedule has reached its end or its `max_runs`, and a later end or a higher total repeats nothing.
        let schedule = &stored.definition.schedule;
        let was_stopped = stored.outcomes.iter().any(|outcome| outcome.reason == "gone");
        if schedule.at.is_none() && !was_stopped {
            return Ok(false);
        }
        Err(ComparisonError::Invalid {
            field: Some("schedule".to_owned()),
            reason: "it has had its runs, and a new schedule would start it again: for that, give it a new id, or delete it first"
                .to_owned(),
        })
    }
}
