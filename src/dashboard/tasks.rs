//! `/tasks`: the tasks of the whole cluster, by the filters of `GET /v1/tasks`. They are all in the URL, so it can be bookmarked.

use std::sync::Arc;

use askama::Template;

use crate::error::PageError;
use crate::format::{TimestampExt, status_of, summary};
use crate::list::{self, List};
use crate::visit::{PageResult, Visit};
use xcron_types::query;
use xcron_types::tasks::{Filter, Health, Task};
use xcron_types::tokens::Scope;

/// The parameters of `GET /v1/tasks` that this page passes on. It ignores others.
pub(crate) const FILTERS: &[&str] = &[
    "status",
    "health",
    "id_prefix",
    "label",
    "target",
    "flow",
    "kind",
    "failed",
    "order",
    "due_after",
    "due_before",
];
/// A page is filled up to this number of rows, if the API's first page is shorter.
const ROWS_MIN: usize = 25;

#[derive(Template)]
#[template(path = "tasks.html")]
struct Tasks<'a> {
    v: &'a Visit,
    /// `None` if the list failed: the filters stay, so that they can be corrected.
    page: Option<List<Task>>,
    query: String,
}

/// As strict as the API: a repeated filter is an error, so that a bulk operation never ignores one.
pub(crate) fn filter(v: &Visit) -> Result<Filter, PageError> {
    query::parse(&v.fields.query(FILTERS)).map_err(PageError::bad_request)
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    let query = v.fields.query(FILTERS);
    let page = async {
        let request = v.scoped(v.api.list_tasks(&filter(&v)?));
        list::tasks(request, v.fields.given("page_token"), ROWS_MIN).await
    };
    let page = page.await.map_err(|error| v.fail(error)).ok();
    Ok(v.show(v.t("Tasks"), &Tasks { v: &v, page, query }))
}
