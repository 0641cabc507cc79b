//! Bulk actions on all tasks that match a list's filters: the preview, the confirmation, and the progress page
//! `/operations/{id}`.

use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::fields::encoded;
use crate::format::grouped;
use crate::tasks::{self, FILTERS};
use crate::visit::{PageResult, Visit};
use xcron_types::json::Timestamp;
use xcron_types::operations::{BulkAction, BulkPreview, BulkRequest, Operation, OperationStatus};
use xcron_types::tasks::{Filter, ListOrder};
use xcron_types::tokens::Scope;

#[derive(Template)]
#[template(path = "bulk.html")]
struct Confirm<'a> {
    v: &'a Visit,
    dry_run: BulkPreview,
    is_irreversible: bool,
}

#[derive(Template)]
#[template(path = "operation.html")]
struct Progress<'a> {
    v: &'a Visit,
    operation: Operation,
}

/// Handles `POST /tasks`: shows the preview of a bulk action, or starts the action once it is confirmed.
pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let action = visit.fields.get("action").parse().map_err(|_| visit.unknown_action())?;
    let mut bulk = request_from_form(&visit, action)?;
    let is_irreversible = matches!(action, BulkAction::Delete | BulkAction::Run);

    // The preview page's form sends back a confirmation token. Without one, this is a request for the preview.
    if let Some(confirmation_token) = visit.fields.given("confirm") {
        // To confirm an irreversible action, the visitor must also type the number of affected tasks.
        let previewed_count = visit.fields.get("count");
        let typed_count = visit.fields.get("typed");
        if !is_irreversible || typed_count == previewed_count {
            bulk.confirm = Some(confirmation_token.to_owned());
            let operation = visit.in_namespace(visit.api.bulk(&bulk)).await?;
            return Ok(visit.redirect_to(format!("/operations/{}", operation.id)));
        }
        visit.set_page_error(PageError::bad_request(visit.t("Type the number of tasks to confirm.")));
    }

    let page = Confirm {
        v: &visit,
        dry_run: visit.in_namespace(visit.api.bulk_preview(&bulk)).await?,
        is_irreversible,
    };
    Ok(visit.show(visit.t("Confirm the bulk action"), &page))
}

/// Builds the request that applies `action` to the same tasks as the visitor's filtered list shows.
fn request_from_form(visit: &Visit, action: BulkAction) -> Result<BulkRequest, PageError> {
    let filter_fields = visit.fields.among(FILTERS);
    let list_filter = tasks::filter(&filter_fields)?;

    let mut bulk = BulkRequest::new(without_sort_order(list_filter), action);
    if action == BulkAction::Pause {
        bulk.note = visit.fields.given("note").map(str::to_owned);
    }
    Ok(bulk)
}

/// Returns a filter that matches the same tasks as `filter`, but has no sort order.
fn without_sort_order(mut filter: Filter) -> Filter {
    // Sorting by due time also hides the tasks that have no next run. Requiring "due after 1970" keeps them hidden.
    if filter.order == Some(ListOrder::Due) && filter.due_after.is_none() {
        filter.due_after = Some(Timestamp::from_millis(0));
    }

    filter.order = None;
    filter
}

pub(crate) async fn progress(visit: Arc<Visit>) -> PageResult {
    let operation = visit.in_namespace(visit.api.get_operation(&visit.id)).await?;
    Ok(visit.show(visit.t("Bulk operation"), &Progress { v: &visit, operation }))
}

pub(crate) async fn cancel(visit: Arc<Visit>) -> PageResult {
    visit.in_namespace(visit.api.cancel_operation(&visit.id)).await?;
    Ok(visit.redirect_to(format!("/operations/{}", encoded(&visit.id))))
}
