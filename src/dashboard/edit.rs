//! `/tasks/{id}/edit`: a task in the form of `create.rs`, or with `as=json` as text. The preview and the review are
//! dry runs of the request that saves the change.
//!
//! It sends only what has changed, so that a value which the form cannot show stays as it is.

use std::sync::Arc;

use askama::Template;
use axum::response::Response;

use crate::create::{self, FormPage, Review, empty_form, test};
use crate::definition::{DefinitionText, value_at, with_value};
use crate::error::PageError;
use crate::form::{Edits, Form};
use crate::format::title_of;
use crate::frame::redirect;
use crate::task::section_of;
use crate::task_form::kind_of;
use crate::times::zone_of;
use crate::visit::{PageResult, Visit};
use xcron_client::Request;
use xcron_types::explain::ExplainQuery;
use xcron_types::json::merge::{canonical, merge};
use xcron_types::json::{ScheduleTime, Timestamp};
use xcron_types::v1::{Preview, TaskInfo, TaskPatch, TaskRevision};

/// The text editor sends back the text that it has shown, if that is no longer than this. Both must fit into a request.
const SHOWN_BYTES_MAX: usize = 32 << 10;

#[derive(Template)]
#[template(path = "edit.html")]
struct TextPage<'a> {
    v: &'a Visit,
    /// `None` if the task is gone, or could not be read.
    stored: Option<&'a TaskInfo>,
    text: String,
    /// The stored definition, as the text of the hidden input `shown`.
    shown: String,
    review: Option<Review>,
}

impl<'a> TextPage<'a> {
    /// Puts the visitor's changes on top of the task as it is stored now.
    fn new(visit: &'a Visit, stored: Option<&'a TaskInfo>) -> Self {
        let mut page = Self {
            v: visit,
            stored,
            text: visit.fields.get("text").to_owned(),
            shown: visit.fields.get("shown").to_owned(),
            review: None,
        };
        let Some(task) = stored else { return page };
        let definition = DefinitionText::of_task(task);

        if !visit.is_post {
            page.text = definition.indented();
        } else if is_outdated(visit, task)
            && let (Ok(shown), Ok(typed)) = (DefinitionText::parse(&page.shown), DefinitionText::parse(&page.text))
            && let Ok(merged) = DefinitionText::parse(&merge(definition.as_str(), &shown.patch_to(&typed)))
        {
            page.text = merged.indented();
        }

        page.shown = definition.indented();
        if page.shown.len() > SHOWN_BYTES_MAX {
            page.shown.clear();
        }
        page
    }
}

fn is_text(visit: &Visit) -> bool {
    visit.fields.is("as", "json") || visit.fields.given("text").is_some()
}

/// Whether the task has been edited since the submitted form was shown.
fn is_outdated(visit: &Visit, task: &TaskInfo) -> bool {
    visit.fields.number("revision") != Some(task.revision)
}

async fn edits_of(visit: &Visit, task: &TaskInfo) -> Result<Edits, PageError> {
    let schedule = &task.definition.schedule;
    let times = visit.times.in_zone(zone_of(schedule));

    let mut form = empty_form(visit, Some(task)).await;
    form.fill(DefinitionText::of_task(task).as_str(), &times);
    form.set_if_empty("kind", kind_of(schedule));

    // Without its offset, the time follows a correction of the zone. A time that occurs twice may need the offset.
    if schedule.timezone.is_some()
        && let Some(at) = schedule.at.and_then(ScheduleTime::timestamp)
    {
        let local = times.zoned(at).strftime("%Y-%m-%d %H:%M:%S%.f").to_string();
        if times.read(&local) == Ok(at) {
            form.set("at", &local);
        }
    }

    let mut edits = Edits::new(visit, form)?;
    if edits.form.is_edited("timezone") {
        // A local time in `schedule.at` means another instant in the new zone, so that field counts as changed.
        edits.before = DefinitionText::read(visit, &with_value(edits.before.as_str(), "schedule.at", "0"))?;
    }
    Ok(edits)
}

/// After a failed save, the page keeps the visitor's input even if the task cannot be read.
pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    let is_unavailable = visit.error().is_some_and(|error| error.status.is_server_error());
    let task = if is_unavailable {
        None
    } else {
        match visit.in_namespace(visit.api.tasks().get(&visit.id)).await {
            Ok(task) => Some(task),
            Err(_) if visit.is_post => None,
            Err(error) => return Err(error.into()),
        }
    };

    if is_text(&visit) {
        return Ok(show(&visit, task.as_ref(), &TextPage::new(&visit, task.as_ref())));
    }
    let Some(task) = &task else {
        let mut form = empty_form(&visit, None).await;
        form.read_input(&visit);
        return Ok(show(&visit, None, &FormPage::new(&visit, form, None)));
    };

    let edits = edits_of(&visit, task).await?;
    Ok(show(&visit, Some(task), &form_page(&visit, task, edits).await))
}

fn show(visit: &Visit, task: Option<&TaskInfo>, page: &impl Template) -> Response {
    match task {
        Some(task) => visit.show_in_section(section_of(task), visit.t("Edit {}").with(title_of(task)), page),
        None => visit.show(visit.t("Edit {}").with(&visit.id), page),
    }
}

async fn form_page<'a>(visit: &'a Visit, task: &'a TaskInfo, edits: Edits) -> FormPage<'a> {
    let preview = preview(visit, task, &edits).await;

    let mut page = FormPage::new(visit, edits.form, Some(task));
    page.preview = Some(preview.map(|preview| (preview, false)));
    page
}

/// The runs that the task would have after the edit.
async fn preview(visit: &Visit, task: &TaskInfo, edits: &Edits) -> Result<Preview, PageError> {
    let explanation = if edits.form.has_edits() {
        let change = Change::new(visit, task, &edits.before, &edits.form.to_definition(visit)?);
        change.request.dry_run().await?
    } else {
        // A dry run needs the permission to write.
        let query = ExplainQuery::default();
        visit.in_namespace(visit.api.explain_task(&task.id, &query)).await?
    };

    let mut preview = describe_schedule(visit, task, &edits.form, explanation.next.first().map(|run| run.at)).await;
    preview.next = explanation.next;
    Ok(preview)
}

/// Puts the form's schedule into words, in the visitor's language. The API does that for a task that is created now, so
/// the text is left out where it could name other times than the task's.
async fn describe_schedule(visit: &Visit, task: &TaskInfo, form: &Form, next_run: Option<Timestamp>) -> Preview {
    let kind = form.get("kind");
    if kind == "at" || (kind == "any" && form.get("any").contains("every")) {
        return Preview::default();
    }

    let mut extra = serde_json::json!({ "id": task.id });
    if kind == "every" && form.get("anchor").is_empty() && form.get("every_from").is_empty() {
        extra["schedule"]["anchor"] = serde_json::json!(next_run);
    }
    let preview = create::preview_schedule(visit, form, &extra).await;
    preview.unwrap_or_default()
}

pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let task = visit.in_namespace(visit.api.tasks().get(&visit.id)).await?;
    if is_text(&visit) {
        return submit_text(&visit, &task).await;
    }

    let edits = edits_of(&visit, &task).await?;
    edits.refuse_conflict(&visit)?;
    // The form cannot tell that a secret has changed.
    if is_outdated(&visit, &task) && edits.form.has_edits() {
        return Err(visit.conflict());
    }

    let mut tested = None;
    let mut review = None;
    match visit.fields.get("do") {
        "preview" => {}
        "test" => tested = Some(test(&visit, &edits.form, Some(&visit.id)).await?),
        _ => {
            let change = Change::new(&visit, &task, &edits.before, &edits.form.to_definition(&visit)?);
            review = change.save_if_reviewed(&visit).await?;
            if review.is_none() {
                return Ok(saved(&visit));
            }
        }
    }

    let mut page = form_page(&visit, &task, edits).await;
    page.tested = tested;
    page.review = review;
    Ok(show(&visit, Some(&task), &page))
}

async fn submit_text(visit: &Visit, task: &TaskInfo) -> PageResult {
    if is_outdated(visit, task) {
        return Err(visit.conflict());
    }

    let typed = DefinitionText::read(visit, visit.fields.get("text"))?;
    let change = Change::new(visit, task, &DefinitionText::of_task(task), &typed);
    let Some(review) = change.save_if_reviewed(visit).await? else {
        return Ok(saved(visit));
    };

    let mut page = TextPage::new(visit, Some(task));
    page.review = Some(review);
    Ok(show(visit, Some(task), &page))
}

fn saved(visit: &Visit) -> Response {
    redirect(&visit.task_url_with(&visit.id, "?done=edit"))
}

/// The write that an edit makes.
struct Change {
    request: Request<TaskRevision>,
    /// The request's body. It goes as text, so that the API reports a misspelled field.
    json: String,
}

impl Change {
    fn new(visit: &Visit, task: &TaskInfo, before: &DefinitionText, after: &DefinitionText) -> Self {
        let patch = before.patch_to(after);
        let patched = merge(before.as_str(), &patch);
        let body = |json| value_at(json, "callback.body").unwrap_or_default();

        let (request, json) = if canonical(body(&patched)) == canonical(body(after.as_str())) {
            (visit.api.tasks().update(&task.id, &TaskPatch::default()), patch)
        } else {
            // A merge patch cannot put a null into the body, so replace the task. The form may lack some stored values.
            let whole = merge(DefinitionText::of_task(task).as_str(), &patch);
            let whole = merge(&whole, r#"{"callback":{"body":0}}"#);
            let whole = with_value(&whole, "callback.body", body(after.as_str()));

            // Passing the definition that was read makes the task keep its run.
            (visit.api.tasks().put(&task.id, &task.definition), whole)
        };

        Self {
            request: visit.in_namespace(request.json(json.clone())).if_match(task.revision),
            json,
        }
    }

    /// Saves the change if the visitor has seen its review, and otherwise returns that review.
    async fn save_if_reviewed(self, visit: &Visit) -> Result<Option<Review>, PageError> {
        let explanation = self.request.clone().dry_run().await?;

        // A new warning needs a new review. The digits in a warning do not count, because a delay counts from now.
        let warnings = explanation
            .notes
            .concat()
            .replace(|sign: char| sign.is_ascii_digit(), "");
        let review = Review {
            checksum: crc32fast::hash((self.json + &warnings).as_bytes()).to_string(),
            explanation,
        };
        if !visit.fields.is("do", "save") || !visit.fields.is("compared", &review.checksum) {
            return Ok(Some(review));
        }

        match visit.fields.given("note") {
            Some(note) => self.request.note(note).await?,
            None => self.request.await?,
        };
        Ok(None)
    }
}
