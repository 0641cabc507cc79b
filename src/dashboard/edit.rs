//! `/tasks/{id}/edit`: a task in the form of `create.rs`, or with `as=json` as text. Changes are reviewed before they are saved.
//!
//! It sends only what has changed, so that a value which the form cannot show stays as it is.

use std::sync::Arc;

use askama::Template;

use crate::create::{FormPage, Review, empty_form, test};
use crate::definition::{DefinitionText, Difference, value_at, with_value};
use crate::error::PageError;
use crate::form::Form;
use crate::format::title_of;
use crate::frame::redirect;
use crate::task::section_of;
use crate::task_form::kind_of;
use crate::times::zone_of;
use crate::visit::{PageResult, Visit};
use xcron_types::json::merge::{canonical, merge};
use xcron_types::v1::{TaskInfo, TaskPatch};

#[derive(Template)]
#[template(path = "edit.html")]
struct TextPage<'a> {
    v: &'a Visit,
    task: &'a TaskInfo,
    text: &'a str,
    review: Option<Review>,
}

fn is_text(v: &Visit) -> bool {
    v.fields.is("as", "json") || v.fields.given("text").is_some()
}

async fn stored_form(v: &Visit, task: &TaskInfo) -> Form {
    let (mut form, schedule) = (empty_form(v, Some(task)).await, &task.definition.schedule);
    form.fill(
        DefinitionText::of_task(task).as_str(),
        &v.times.in_zone(zone_of(schedule)),
    );
    form.set_if_empty("kind", kind_of(schedule));
    form
}

pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    let task = v.in_namespace(v.api.tasks().get(&v.id)).await?;
    if is_text(&v) {
        let stored = DefinitionText::of_task(&task).indented();
        let text = v.fields.given("text").unwrap_or(&stored);
        return Ok(show(
            &v,
            &task,
            &TextPage {
                v: &v,
                task: &task,
                text,
                review: None,
            },
        ));
    }
    let mut form = stored_form(&v, &task).await;
    if v.is_post {
        form.read_input(&v);
    }
    Ok(show(&v, &task, &FormPage::new(&v, form, Some(&task)).await))
}

fn show(v: &Visit, task: &TaskInfo, page: &impl Template) -> axum::response::Response {
    v.show_in_section(section_of(task), v.t("Edit {}").with(title_of(task)), page)
}

pub(crate) async fn submit(v: Arc<Visit>) -> PageResult {
    let task = v.in_namespace(v.api.tasks().get(&v.id)).await?;
    let saved = || Ok(redirect(&v.task_url_with(&v.id, "?done=edit")));
    let parse = |text: &str| {
        DefinitionText::parse(text).map_err(|error| PageError::bad_request(v.t("Invalid JSON: {}").with(error)))
    };
    if is_text(&v) {
        let text = v.fields.get("text");
        let Some(review) = save(&v, &task, &DefinitionText::of_task(&task), &parse(text)?).await? else {
            return saved();
        };
        return Ok(show(
            &v,
            &task,
            &TextPage {
                v: &v,
                task: &task,
                text,
                review: Some(review),
            },
        ));
    }
    // Both sides pass through the form, so a value that it shows in another way is no change.
    let mut form = stored_form(&v, &task).await;
    let before = parse(&form.to_json(&v)?)?;
    form.read_input(&v);
    let (mut tested, mut review) = (None, None);
    match v.fields.get("do") {
        "preview" => {}
        "test" => tested = Some(test(&v, &form, Some(&v.id)).await?),
        _ => match save(&v, &task, &before, &parse(&form.to_json(&v)?)?).await? {
            None => return saved(),
            unsaved => review = unsaved,
        },
    }
    let mut page = FormPage::new(&v, form, Some(&task)).await;
    (page.tested, page.review) = (tested, review);
    Ok(show(&v, &task, &page))
}

/// Saves the change if the visitor has reviewed it, and otherwise returns its review.
async fn save(
    v: &Visit,
    task: &TaskInfo,
    before: &DefinitionText,
    after: &DefinitionText,
) -> Result<Option<Review>, PageError> {
    let (patch, mut differences) = before.patch_to(after);
    let body = |json| value_at(json, "callback.body").unwrap_or_default();
    let patched = merge(before.as_str(), &patch);
    // It goes as text, so that the API reports a misspelled field.
    let request = if canonical(body(&patched)) == canonical(body(after.as_str())) {
        v.api.tasks().update(&v.id, &TaskPatch::default()).json(patch)
    } else {
        // A merge patch cannot put a null into the body.
        differences.retain(|difference| !difference.path.starts_with("callback.body."));
        differences.push(Difference {
            path: "callback.body".to_owned(),
            before: body(before.as_str()).to_owned(),
            after: body(after.as_str()).to_owned(),
        });
        // The form may lack some of the stored values.
        let whole = merge(DefinitionText::of_task(task).as_str(), &patch);
        let whole = with_value(
            &merge(&whole, r#"{"callback":{"body":0}}"#),
            "callback.body",
            body(after.as_str()),
        );
        // Passing the definition that was read makes the task keep its run.
        v.api.tasks().put(&v.id, &task.definition).json(whole)
    };
    let mut request = v
        .in_namespace(request)
        .if_match(v.fields.number("revision").unwrap_or(0));
    let checksum = crc32fast::hash(after.as_str().as_bytes()).to_string();
    if v.fields.is("do", "save") && v.fields.is("compared", &checksum) {
        if let Some(note) = v.fields.given("note") {
            request = request.note(note);
        }
        request.await?;
        return Ok(None);
    }
    let explanation = request.dry_run().await?;
    Ok(Some(Review {
        differences,
        explanation,
        checksum,
    }))
}
