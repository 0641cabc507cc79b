//! Actions on several tasks: those that are ticked in a list, or all that match its filters. `/selection` reviews one, and
//! `/operations/{id}` shows its result.
//!
//! The list puts an idempotency key into the review's URL. So the review leads to the same operation after a double click,
//! a reload or Back.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::http::StatusCode;

use crate::error::PageError;
use crate::fields::{with_parameter, without_parameter};
use crate::format::grouped;
use crate::frame::redirect;
use crate::tasks::{self, FILTERS};
use crate::visit::{PageResult, Visit};
use xcron_types::json::Timestamp;
use xcron_types::language::Phrase;
use xcron_types::limits::BULK_IDS_MAX;
use xcron_types::operations::{BulkAction, BulkPreview, BulkRequest, Operation, OperationStatus};
use xcron_types::tasks::{Filter, ListOrder};
use xcron_types::tokens::Scope;

/// A confirmation waits this often and this long for its operation to end, so that a small one shows its result at once.
const POLLS_MAX: usize = 40;
const POLL_INTERVAL: Duration = Duration::from_millis(25);

#[derive(Template)]
#[template(path = "bulk.html")]
struct Review<'a> {
    v: &'a Visit,
    dry_run: BulkPreview,
    /// The ticked tasks. Empty if the action is for all that match.
    ids: Vec<String>,
}

#[derive(Template)]
#[template(path = "operation.html")]
struct Progress<'a> {
    v: &'a Visit,
    operation: Operation,
}

pub(crate) async fn review(visit: Arc<Visit>) -> PageResult {
    let bulk = request_from_form(&visit)?;
    let page = Review {
        v: &visit,
        dry_run: visit.with_idempotency_key(visit.api.bulk_preview(&bulk)).await?,
        ids: bulk.ids.unwrap_or_default(),
    };
    Ok(visit.show(visit.t("Confirm the bulk action"), &page))
}

pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let bulk = request_from_form(&visit)?;
    let is_typed = visit.fields.given("typed").is_some() && visit.fields.is("typed", visit.fields.get("count"));
    if needs_typed_count(&visit, bulk.action) && !is_typed {
        return Err(PageError::bad_request(visit.t("Type the number of tasks to confirm.")));
    }
    start(&visit, bulk).await
}

/// Starts the operation that the form's token confirms, and goes to its page.
pub(crate) async fn start(visit: &Visit, mut bulk: BulkRequest) -> PageResult {
    bulk.confirm = Some(visit.fields.get("confirm").to_owned());
    let id = visit.in_namespace(visit.api.bulk(&bulk)).await?.id;

    for _ in 0..POLLS_MAX {
        match visit.in_namespace(visit.api.get_operation(&id)).await {
            Ok(operation) if operation.status == OperationStatus::Running => tokio::time::sleep(POLL_INTERVAL).await,
            _ => break,
        }
    }
    Ok(redirect(&operation_url(visit, &id)))
}

/// The page of an operation. It leads back to the start of the list, because the action may have emptied a later page.
fn operation_url(visit: &Visit, id: &str) -> String {
    let path = visit.link_to(format!("/operations/{id}"));
    match visit.back() {
        Some(list) => with_parameter(&path, "back", &without_parameter(list, "page_token")),
        None => path,
    }
}

/// Only an explicit `scope` selects all matching tasks, so that a form without ticks never does.
fn is_for_all_matching(visit: &Visit) -> bool {
    visit.fields.is("scope", "matching")
}

/// Whether the action cannot be undone, and reaches tasks that the review does not name.
fn needs_typed_count(visit: &Visit, action: BulkAction) -> bool {
    is_for_all_matching(visit) && matches!(action, BulkAction::Delete | BulkAction::Run)
}

fn request_from_form(visit: &Visit) -> Result<BulkRequest, PageError> {
    visit.require_identity()?;
    let Ok(action @ (BulkAction::Pause | BulkAction::Resume | BulkAction::Run | BulkAction::Delete)) =
        visit.fields.get("action").parse()
    else {
        return Err(visit.unknown_action());
    };

    let mut bulk = BulkRequest::new(filter_of_list(visit)?, action);
    if !is_for_all_matching(visit) {
        let ids: Vec<String> = visit.fields.all("selected").map(str::to_owned).collect();
        if !(1..=BULK_IDS_MAX).contains(&ids.len()) {
            return Err(PageError::bad_request(
                visit.t("Select 1 to {} tasks.").with(BULK_IDS_MAX),
            ));
        }
        bulk.ids = Some(ids);
    }
    if action == BulkAction::Pause {
        bulk.note = visit.fields.given("note").map(str::to_owned);
    }
    Ok(bulk)
}

/// The filter that matches the same tasks as the list from which the visitor has come, but has no sort order.
pub(crate) fn filter_of_list(visit: &Visit) -> Result<Filter, PageError> {
    let mut filter = tasks::filter(&visit.fields.among(FILTERS))?;

    // Sorting by due time also hides the tasks that have no next run. Requiring "due after 1970" keeps them hidden.
    if filter.order == Some(ListOrder::Due) && filter.due_after.is_none() {
        filter.due_after = Some(Timestamp::from_millis(0));
    }
    filter.order = None;
    Ok(filter)
}

fn action_name(visit: &Visit, action: BulkAction) -> Phrase<'static> {
    match action {
        BulkAction::Pause => visit.t("Pause"),
        BulkAction::Resume => visit.t("Resume"),
        BulkAction::Run => visit.t("Run now"),
        BulkAction::Delete => visit.t("Delete"),
        _ => visit.t(action.name()),
    }
}

impl Review<'_> {
    fn effect(&self) -> Phrase<'static> {
        let visit = self.v;
        match self.dry_run.action {
            BulkAction::Pause => visit.t("No scheduled run starts until you resume them."),
            BulkAction::Resume => visit.t("They follow their schedules again."),
            BulkAction::Run => {
                visit.t("This adds a run to each. It does not retry an unfinished run, so work may be done twice.")
            }
            _ => visit.t("The tasks stop running and their history is deleted. This cannot be undone."),
        }
    }

    /// The number of ticked tasks that have been deleted meanwhile.
    fn absent_count(&self) -> u64 {
        (self.ids.len() as u64).saturating_sub(self.dry_run.count)
    }

    /// The list, with the same tasks ticked.
    fn list_url(&self) -> String {
        let mut url = self.v.back().map_or_else(|| self.v.link_to("/tasks"), str::to_owned);
        for id in &self.ids {
            url = with_parameter(&url, "selected", id);
        }
        url
    }
}

pub(crate) async fn progress(visit: Arc<Visit>) -> PageResult {
    let request = visit.in_namespace(visit.api.get_operation(&visit.id));
    match request.await.map_err(PageError::from) {
        Ok(operation) => Ok(visit.show(visit.t("Bulk operation"), &Progress { v: &visit, operation })),
        Err(error) if error.status == StatusCode::NOT_FOUND => {
            let detail = visit.t("No running node knows this operation. If its node has stopped, so has the operation. Its changes remain: check the list for tasks that it has not reached.");
            visit.set_page_error(PageError::new(error.status, detail));
            Ok(visit.titled_error_page(&visit.t("Bulk operation")))
        }
        Err(error) => Err(error),
    }
}

pub(crate) async fn cancel(visit: Arc<Visit>) -> PageResult {
    visit.in_namespace(visit.api.cancel_operation(&visit.id)).await?;
    Ok(redirect(&visit.here))
}
