//! `/tasks/{id}/edit`: the definition as JSON, with a review of the changes before they are saved.
//!
//! It sends only what has changed. A `PUT` would name `after` again, and so run a task once more when only its URL was corrected.

use std::sync::Arc;

use askama::Template;

use crate::definition::{DefinitionText, Difference};
use crate::error::PageError;
use crate::format::TimestampExt;
use crate::frame::redirect;
use crate::visit::{PageResult, Visit};
use xcron_types::explain::Explanation;
use xcron_types::task::DefinitionPatch;

#[derive(Template)]
#[template(path = "edit.html")]
struct Edit<'a> {
    v: &'a Visit,
    text: &'a str,
    /// The revision that the text is based on.
    revision: u32,
    /// What would change, and the task as it would be.
    review: Option<(Vec<Difference>, Explanation)>,
}

/// Only a reviewed text is saved. If it has changed since, it is reviewed again.
fn checksum(text: &str) -> String {
    crc32fast::hash(text.as_bytes()).to_string()
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    let task = v.scoped(v.api.get_task(&v.id)).await?;
    let stored = DefinitionText::of(&task.definition);
    Ok(v.show(
        v.t("Edit {}").with(&v.id),
        &Edit {
            v: &v,
            text: v.fields.given("text").unwrap_or(&stored.indented()),
            revision: v.fields.number("revision").unwrap_or(task.revision),
            review: None,
        },
    ))
}

pub(crate) async fn submit(v: Arc<Visit>) -> PageResult {
    let (text, revision) = (v.fields.get("text"), v.fields.number("revision").unwrap_or(0));
    let typed =
        DefinitionText::parse(text).map_err(|error| PageError::bad_request(v.t("Invalid JSON: {}").with(error)))?;
    let stored = DefinitionText::of(&v.scoped(v.api.get_task(&v.id)).await?.definition);
    let (patch, differences) = stored.patch_to(&typed);
    // The patch goes as text, so that the API reports a misspelled field.
    let update = v.api.update_task(&v.id, &DefinitionPatch::default()).json(patch);
    let update = v.scoped(update).if_match(revision);
    if v.fields.is("do", "save") && v.fields.is("compared", &checksum(text)) {
        update.await?;
        return Ok(redirect(&v.task(&v.id, "?done=edit")));
    }
    let explanation = update.dry_run().await?;
    Ok(v.show(
        v.t("Edit {}").with(&v.id),
        &Edit {
            v: &v,
            text,
            revision,
            review: Some((differences, explanation)),
        },
    ))
}
