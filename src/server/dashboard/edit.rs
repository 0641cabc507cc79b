//! `/tasks/{id}/edit`: the definition as JSON, and what would change, before it is saved.
//!
//! It sends only what has changed. A `PUT` would name `after` again, and so fire a task once more whose URL was corrected.

use std::sync::Arc;

use askama::Template;
use hyper::Method;
use serde::de::IgnoredAny;

use crate::dashboard::ask::Refused;
use crate::dashboard::definition::{self, Definition, Difference};
use crate::dashboard::frame::see;
use crate::dashboard::model::Told;
use crate::dashboard::visit::{Page, Visit};

#[derive(Template)]
#[template(path = "edit.html")]
struct Edit<'a> {
    v: &'a Visit,
    text: &'a str,
    /// The revision with which the text began.
    revision: u64,
    /// What would change, and the task as it would be.
    review: Option<(Vec<Difference>, Told<IgnoredAny>)>,
}

/// Only a text that was compared is saved. If it was changed after that, it is compared again.
fn checksum(text: &str) -> String {
    crc32fast::hash(text.as_bytes()).to_string()
}

pub(super) async fn page(v: Arc<Visit>) -> Page {
    let (task, stored) = definition::read(&v, "").await?;
    Ok(v.show(
        v.t("Edit {}").with(&v.id),
        &Edit {
            v: &v,
            text: v.fields.given("text").unwrap_or(&stored.indented()),
            revision: v.fields.number("revision").unwrap_or(task.revision.into()),
            review: None,
        },
    ))
}

pub(super) async fn submit(v: Arc<Visit>) -> Page {
    let (text, revision) = (v.fields.get("text"), v.fields.number("revision").unwrap_or(0));
    let typed = Definition::parse(text).map_err(|error| Refused::new(v.t("That is not JSON: {}").with(error)))?;
    let (_, stored) = definition::read(&v, "").await?;
    let (patch, differences) = stored.patch_to(&typed);
    let tag = format!("\"{revision}\"");
    let unchanged = [("if-match", tag.as_str())];
    if v.fields.is("do", "save") && v.fields.is("compared", &checksum(text)) {
        let IgnoredAny = v
            .api
            .send(Method::PATCH, &v.task_call(&v.id, ""), patch, &unchanged)
            .await?;
        return Ok(see(&v.task(&v.id, "?done=edit")));
    }
    let told = v
        .api
        .send(Method::PATCH, &v.task_call(&v.id, "?dry_run=true"), patch, &unchanged)
        .await?;
    Ok(v.show(
        v.t("Edit {}").with(&v.id),
        &Edit {
            v: &v,
            text,
            revision,
            review: Some((differences, told)),
        },
    ))
}
