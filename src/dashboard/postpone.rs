//! "Postpone" on a timer's page: moves its run to a later time, and leaves its definition as it is.

use crate::error::PageError;
use crate::visit::{PageResult, Visit};
use xcron_types::json::{Duration, Timestamp};
use xcron_types::v1::TouchRequest;

/// Postpones the timer by the duration `by`, counted from the due time `from` that the dialog has shown. So a repeated
/// submission names the same time again.
pub(crate) async fn submit(visit: &Visit) -> PageResult {
    let delay = visit.fields.get("by").parse::<Duration>();
    let delay = delay.map_err(|error| PageError::invalid("by", error))?;
    let from = visit.instant("from")?.ok_or_else(|| visit.unknown_action())?;

    // A paused timer may be overdue.
    let start_ms = from.max(visit.times.now()).as_millis();
    let new_time = Timestamp::from_millis(start_ms.saturating_add(delay.as_millis()));

    // If the timer has no due time any more, the API says why.
    let task = visit.in_namespace(visit.api.tasks().get(&visit.id)).await?;
    if task.next_due_at.is_some_and(|due| due != from && due != new_time) {
        return Err(visit.conflict());
    }

    let request = visit
        .api
        .tasks()
        .touch(&visit.id, &TouchRequest::default().with_at(new_time));
    visit.with_idempotency_key(request).await?;
    Ok(visit.redirect_with_success("postpone", &visit.task_url(&visit.id)))
}
