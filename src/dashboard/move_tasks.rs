//! `/flows/move`: moves tasks from one URL prefix to another, after a review. It keeps the filters of the list that has led here.

use std::sync::Arc;

use askama::Template;

use crate::bulk;
use crate::format::grouped;
use crate::tasks::FILTERS;
use crate::visit::{PageResult, Visit};
use xcron_types::operations::{BulkPreview, BulkRequest, BulkUpdate};
use xcron_types::tokens::Scope;

#[derive(Template)]
#[template(path = "move_tasks.html")]
struct MovePage<'a> {
    v: &'a Visit,
    review: Option<BulkPreview>,
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    Ok(visit.show(
        visit.t("Move tasks"),
        &MovePage {
            v: &visit,
            review: None,
        },
    ))
}

/// Shows the review, or starts the move once it is confirmed.
pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let mut update = BulkUpdate::default();
    update.from = Some(visit.fields.get("from").to_owned());
    update.to = Some(visit.fields.get("to").to_owned());
    update.send_secrets = Some(visit.fields.is("send_secrets", "true"));
    let bulk = BulkRequest::update(bulk::filter_of_list(&visit)?, update);

    if visit.fields.given("confirm").is_some() {
        return bulk::start(&visit, bulk).await;
    }

    let review = Some(visit.in_namespace(visit.api.bulk_preview(&bulk)).await?);
    Ok(visit.show(visit.t("Move tasks"), &MovePage { v: &visit, review }))
}
