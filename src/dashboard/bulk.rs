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
use xcron_types::tasks::ListOrder;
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
pub(crate) async fn submit(v: Arc<Visit>) -> PageResult {
    let action = v.fields.get("action").parse().map_err(|_| v.unknown_action())?;
    let mut bulk = BulkRequest::new(tasks::filter(&v.fields.among(FILTERS))?, action);
    if bulk.filter.order.take() == Some(ListOrder::Due) {
        // A list ordered by due time omits tasks without a next run, so the bulk action must omit them too.
        bulk.filter.due_after.get_or_insert(Timestamp::from_millis(0));
    }
    if action == BulkAction::Pause {
        bulk.note = v.fields.given("note").map(str::to_owned);
    }

    let is_irreversible = matches!(action, BulkAction::Delete | BulkAction::Run);
    if let Some(confirm) = v.fields.given("confirm") {
        let has_typed_count = v.fields.is("typed", v.fields.get("count"));
        if !is_irreversible || has_typed_count {
            bulk.confirm = Some(confirm.to_owned());
            let operation = v.scoped(v.api.bulk(&bulk)).await?;
            return Ok(v.go(format!("/operations/{}", operation.id)));
        }
        v.fail(PageError::bad_request(v.t("Type the number of tasks to confirm.")));
    }

    let page = Confirm {
        v: &v,
        dry_run: v.scoped(v.api.bulk_preview(&bulk)).await?,
        is_irreversible,
    };
    Ok(v.show(v.t("Confirm the bulk action"), &page))
}

pub(crate) async fn progress(v: Arc<Visit>) -> PageResult {
    let operation = v.scoped(v.api.get_operation(&v.id)).await?;
    Ok(v.show(v.t("Bulk operation"), &Progress { v: &v, operation }))
}

pub(crate) async fn cancel(v: Arc<Visit>) -> PageResult {
    v.scoped(v.api.cancel_operation(&v.id)).await?;
    Ok(v.go(format!("/operations/{}", encoded(&v.id))))
}
