//! One action on all tasks of a list: the dry run, the confirmation, and the progress at `/operations/{id}`.

use std::sync::Arc;

use askama::Template;
use hyper::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::dashboard::ask::Refused;
use crate::dashboard::fields::encoded;
use crate::dashboard::model::{Instant, grouped};
use crate::dashboard::tasks::FILTERS;
use crate::dashboard::visit::{Page, Visit};

#[derive(Template)]
#[template(path = "bulk.html")]
struct Confirm<'a> {
    v: &'a Visit,
    dry_run: DryRun,
}

#[derive(Deserialize)]
struct DryRun {
    count: u64,
    more: bool,
    samples: Vec<String>,
    confirm: String,
}

#[derive(Template)]
#[template(path = "operation.html")]
struct Progress<'a> {
    v: &'a Visit,
    operation: Operation,
}

#[derive(Deserialize)]
struct Operation {
    id: String,
    action: String,
    status: String,
    reason: Option<String>,
    started_at: Instant,
    done: u64,
    refused: u64,
    errors: Vec<TaskError>,
}

#[derive(Deserialize)]
struct TaskError {
    id: String,
    detail: String,
}

/// What cannot be taken back needs the number of tasks typed.
fn is_final(v: &Visit) -> bool {
    ["delete", "run"].contains(&v.fields.get("action"))
}

/// `POST /tasks`.
pub(super) async fn submit(v: Arc<Visit>) -> Page {
    let names: &[&str] = if v.fields.is("action", "pause") {
        &["action", "note"]
    } else {
        &["action"]
    };
    let (path, mut body) = (v.to("/v1/tasks:bulk"), v.fields.object(names, &[]));
    let given = FILTERS
        .iter()
        .filter(|name| **name != "order" && v.fields.given(name).is_some());
    body["filter"] = given
        .map(|name| (*name, v.fields.all(name).collect::<Value>()))
        .collect();
    if v.fields.is("order", "due") && v.fields.given("due_after").is_none() {
        // This order leaves out the tasks without a due time, so the action must do so too.
        body["filter"]["due_after"] = Instant(0).rfc3339().into();
    }
    if let Some(confirm) = v.fields.given("confirm") {
        if !is_final(&v) || v.fields.is("typed", v.fields.get("count")) {
            body["confirm"] = confirm.into();
            let operation: Operation = v.api.post(&path, &body).await?;
            return Ok(v.go(format!("/operations/{}", operation.id)));
        }
        v.refuse(Refused::new(v.t("Type the number of tasks to confirm.")));
    }
    body["dry_run"] = true.into();
    let dry_run = v.api.post(&path, &body).await?;
    Ok(v.show(v.t("Dry run"), &Confirm { v: &v, dry_run }))
}

pub(super) async fn progress(v: Arc<Visit>) -> Page {
    let operation = v.api.get(&v.to(format!("/v1/operations/{}", encoded(&v.id)))).await?;
    Ok(v.show(v.t("Change of many tasks"), &Progress { v: &v, operation }))
}

pub(super) async fn cancel(v: Arc<Visit>) -> Page {
    let path = format!("/operations/{}", encoded(&v.id));
    v.api
        .change(Method::DELETE, &v.to(format!("/v1{path}")), Value::Null)
        .await?;
    Ok(v.go(path))
}
