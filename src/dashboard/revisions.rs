//! The edits that a recurring task remembers, on its page, and the rollback to one of them.

use crate::error::PageError;
use crate::visit::{PageResult, Visit};
use xcron_client::Request;
use xcron_types::revisions::RevisionList;
use xcron_types::v1::{Explanation, TaskInfo, TaskRevision};

/// Reads the task's revisions. `None` if that has failed, which the page's section says without hiding the rest.
pub(crate) async fn read(visit: &Visit, task: &TaskInfo) -> Option<RevisionList> {
    // The browser's background refresh does not replace the section.
    if task.revision == 1 || visit.is_refresh {
        return Some(RevisionList::default());
    }
    visit.in_namespace(visit.api.tasks().revisions(&task.id)).await.ok()
}

fn request(visit: &Visit, id: &str, revision: &str) -> Result<Request<TaskRevision>, PageError> {
    let revision = revision.parse().map_err(|_| visit.unknown_action())?;
    Ok(visit.api.tasks().rollback(id, revision))
}

/// Returns the changes that a rollback of the task `id` to `revision` would make.
pub(crate) async fn preview(visit: &Visit, id: &str, revision: &str) -> Result<Explanation, PageError> {
    Ok(visit.in_namespace(request(visit, id, revision)?).dry_run().await?)
}

/// Performs the rollback that the visitor has confirmed, unless the task has been edited since its preview.
pub(crate) async fn roll_back(visit: &Visit) -> PageResult {
    // All actions share one confirmation form, so the revision arrives in the field for a run's id.
    let mut rollback = request(visit, &visit.id, visit.fields.get("fire_id"))?;
    if let Some(previewed) = visit.fields.number("revision") {
        rollback = rollback.if_match(previewed);
    }
    if let Some(note) = visit.fields.given("note") {
        rollback = rollback.note(note);
    }

    visit.with_idempotency_key(rollback).await?;
    Ok(visit.redirect_with_success("rollback", &visit.task_url(&visit.id)))
}
