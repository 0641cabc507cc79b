//! `/failed`: the failed runs of all tasks. The selected runs can be redriven, or all matching runs after a dry run.

use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::format::TimestampExt;
use crate::list::{self, List};
use crate::visit::{PageResult, Visit};
use xcron_client::Request;
use xcron_types::fires::{FailedFilter, FailedFire, FailedPage, FireRef, RedriveRequest};
use xcron_types::limits::REDRIVES_MAX;
use xcron_types::query;
use xcron_types::tokens::Scope;

/// The parameters of `GET /v1/fires` that this page passes on.
const FILTERS: &[&str] = &["since", "label", "target"];

#[derive(Template)]
#[template(path = "failed.html")]
struct Failed<'a> {
    v: &'a Visit,
    /// `None` if the list failed: the filters stay, so that they can be corrected.
    page: Option<List<FailedFire>>,
    query: String,
}

/// Its form names each run, so one that fails after the visitor has seen the count is not redriven.
#[derive(Template)]
#[template(path = "redrive.html")]
struct Confirm<'a> {
    v: &'a Visit,
    dry_run: List<FailedFire>,
}

fn matching(v: &Visit) -> Result<Request<FailedPage>, PageError> {
    let filter: FailedFilter = query::parse(&v.fields.query(FILTERS)).map_err(PageError::bad_request)?;
    Ok(v.scoped(v.api.list_failed(&filter)))
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    let page = async { list::read(matching(&v)?, v.fields.given("page_token"), 1).await };
    let page = page.await.map_err(|error| v.fail(error)).ok();
    let query = v.fields.query(FILTERS);
    Ok(v.show(v.t("Failed runs"), &Failed { v: &v, page, query }))
}

pub(crate) async fn redrive(v: Arc<Visit>) -> PageResult {
    if v.fields.is("do", "all") {
        let dry_run = list::read(matching(&v)?.page_size(REDRIVES_MAX), None, 1).await?;
        return Ok(v.show(v.t("Dry run"), &Confirm { v: &v, dry_run }));
    }
    let selected = v.fields.all("fire").filter_map(|fire| {
        let (task, fire_id) = fire.split_once(' ')?;
        Some(FireRef {
            task: task.to_owned(),
            fire_id: fire_id.to_owned(),
        })
    });
    let fires: Vec<FireRef> = selected.collect();
    if fires.is_empty() {
        return Err(PageError::bad_request(v.t("Select the runs to redrive.")));
    }
    let request = RedriveRequest {
        fires: Some(fires),
        ..RedriveRequest::default()
    };
    let response = v.keyed(v.api.redrive(&request)).await?;
    let (sent, refused, query) = (response.redriven, response.refused.len(), v.fields.query(FILTERS));
    Ok(v.go(format!("/failed?sent={sent}&refused={refused}&{query}")))
}
