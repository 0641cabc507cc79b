//! Asks the node what writing a task would do, although the task may refer to things that the apply has yet to create.

use crate::apply::compare::{Comparer, ComparisonError, put_task_request, sets_paused};
use xcron_client::Error;
use xcron_types::json::RawJson;
use xcron_types::problem::Code;
use xcron_types::v1::{Explanation, FieldChange, TaskDiff, TaskSpec};

pub(super) enum DryRunError {
    /// The node has refused the task, or could not be reached.
    Request(Error),
    Serialization(serde_json::Error),
}

impl From<Error> for DryRunError {
    fn from(error: Error) -> Self {
        Self::Request(error)
    }
}

impl From<serde_json::Error> for DryRunError {
    fn from(error: serde_json::Error) -> Self {
        Self::Serialization(error)
    }
}

impl From<DryRunError> for ComparisonError {
    fn from(error: DryRunError) -> Self {
        match error {
            DryRunError::Request(error) => error.into(),
            DryRunError::Serialization(error) => error.into(),
        }
    }
}

impl Comparer<'_> {
    /// Asks the node what writing `task` would do.
    ///
    /// The node rejects `needs` if it lists tasks that this apply has yet to create. The dry run is then repeated
    /// without that field, which is safe because `needs.rs` has already validated it.
    pub(super) async fn dry_run(&self, id: &str, task: &TaskSpec) -> Result<Explanation, DryRunError> {
        match self.dry_run_put(id, task).await {
            Err(DryRunError::Request(error)) if error.code() == Some(&Code::BadNeeds) => {
                self.dry_run_without_needs(id, task).await
            }
            result => result,
        }
    }

    /// Dry-runs the write without the field `needs`, and then corrects the result to show that field's real change.
    async fn dry_run_without_needs(&self, id: &str, task: &TaskSpec) -> Result<Explanation, DryRunError> {
        let mut without_needs = task.clone();
        let needs = without_needs.needs.take();

        let mut explanation = self.dry_run_put(id, &without_needs).await?;
        if let Some(diff) = &mut explanation.diff {
            show_needs_as_changed_to(RawJson::of(&needs)?, diff);
        }
        Ok(explanation)
    }

    /// Dry-runs the write as an update. If the task turns out to be new and sets `paused`, repeats it as a create,
    /// because only a create sends that field.
    async fn dry_run_put(&self, id: &str, task: &TaskSpec) -> Result<Explanation, DryRunError> {
        let is_new = false;
        let update = put_task_request(self.client, id, task, is_new);
        // `revive` allows the id of a deleted task to be reused.
        let explanation = update.revive().dry_run().await?;

        // Only an existing task has a diff.
        let is_new = explanation.diff.is_none();
        if is_new && sets_paused(task) {
            let create = put_task_request(self.client, id, task, is_new);
            return Ok(create.revive().dry_run().await?);
        }
        Ok(explanation)
    }
}

/// Corrects the diff of a write that left out `needs`. It shows the stored value as removed, if there is one, but the
/// real write changes it to `new_needs`.
fn show_needs_as_changed_to(new_needs: RawJson, diff: &mut TaskDiff) {
    let mut stored_needs = None;
    for removal in diff.changes.extract_if(.., |change| change.field.starts_with("needs")) {
        stored_needs = removal.from;
    }

    let real_change = FieldChange::new("needs".to_owned(), stored_needs, Some(new_needs));
    diff.changes.push(real_change);
}
