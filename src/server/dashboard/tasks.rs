//! `/tasks`: the tasks of the whole cluster, by the filters of `GET /v1/tasks`. The address has all of them, so it can be kept.

use std::sync::Arc;

use askama::Template;

use crate::dashboard::model::{List, Task};
use crate::dashboard::visit::{Page, Visit};

/// The parameters of `GET /v1/tasks` that this page hands on. It ignores others.
pub(super) const FILTERS: &[&str] = &[
    "status",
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
/// A page is filled up to this number of rows, if the first part of the list is shorter.
const ROWS_MIN: usize = 25;

#[derive(Template)]
#[template(path = "tasks.html")]
struct Tasks<'a> {
    v: &'a Visit,
    /// `None` if the list was refused: the filters stay, so that they can be corrected.
    page: Option<List<Task>>,
    query: String,
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    v.who.as_ref().map_err(Clone::clone)?;
    let query = v.fields.query(FILTERS);
    let page = v
        .api
        .list(
            &v.to(format!("/v1/tasks?{query}")),
            v.fields.get("page_token"),
            ROWS_MIN,
        )
        .await;
    let page = page.map_err(|refused| v.refuse(refused)).ok();
    Ok(v.show(v.t("Tasks"), &Tasks { v: &v, page, query }))
}
