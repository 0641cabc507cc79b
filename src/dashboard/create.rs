//! `/new`: the form for a task, with a preview of its schedule and a test call. `edit.rs` shows the same form.

use std::sync::Arc;

use askama::Template;
use axum::http::StatusCode;

use crate::error::PageError;
use crate::fields::encoded;
use crate::form::{Form, Kind};
use crate::format::{elapsed, excerpt, lines};
use crate::frame::redirect;
use crate::times::{Times, TimesIn, zone_named};
use crate::visit::{PageResult, Visit};
use crate::{list, task_form};
use xcron_types::json::Timestamp;
use xcron_types::json::merge::merge;
use xcron_types::tasks::Filter;
use xcron_types::tokens::Scope;
use xcron_types::v1::{
    Explanation, FieldChange, Preview, PreviewRequest, TaskInfo, TaskSpec, TestCallRequest, TestCallResult,
};

/// The preview warns if this many tasks are due in the same second as the schedule's first run, because the last of so
/// many tasks starts some milliseconds late.
const CROWD: usize = 100;

#[derive(Template)]
#[template(path = "task_form.html")]
pub(crate) struct FormPage<'a> {
    v: &'a Visit,
    form: Form,
    /// The task being edited. `None` for a new task, and for one that is gone or could not be read.
    stored: Option<&'a TaskInfo>,
    /// The schedule's upcoming runs, and whether many other tasks are due in the same second as the first. `None` until
    /// a schedule is entered.
    pub(crate) preview: Option<Result<(Preview, bool), PageError>>,
    pub(crate) tested: Option<TestCallResult>,
    pub(crate) review: Option<Review>,
}

/// The changes that a task edit would make, shown for review before saving.
pub(crate) struct Review {
    /// The server's dry run of the edit.
    pub(crate) explanation: Explanation,
    /// A checksum of the edit. The form sends it back, so that only the exact change that was reviewed is saved.
    pub(crate) checksum: String,
}

/// Builds an empty task form. `edited` is the task being edited, if any; its calendar is always among the choices.
pub(crate) async fn empty_form(visit: &Visit, edited: Option<&TaskInfo>) -> Form {
    let list = visit.in_namespace(visit.api.list_calendars()).await.unwrap_or_default();
    let task_calendar = edited.and_then(|task| task.definition.schedule.calendar.as_ref()?.name.as_deref());

    let mut names: Vec<&str> = list.calendars.iter().map(|calendar| calendar.name.as_str()).collect();
    names.extend(task_calendar.into_iter().chain(visit.fields.given("calendar")));
    names.sort_unstable();
    names.dedup();

    task_form::form(visit, &names, visit.id.is_empty())
}

/// Builds the form for a new task, filled from the submitted fields or from the query string of a link.
async fn submitted_form(visit: &Visit) -> Form {
    let mut form = empty_form(visit, None).await;
    form.read_input(visit);

    form.set_if_empty("kind", default_schedule_kind(visit));
    let schedule_kind = form.get("kind").to_owned();
    prefill_schedule_from_link(visit, &mut form, &schedule_kind);

    // A submitted form gets no further defaults, so that the visitor can clear them.
    if !visit.is_post {
        prefill_defaults(visit, &mut form, &schedule_kind);
    }
    form
}

/// Returns the kind of schedule to select if the visitor has not chosen one. A link such as `/new?value=30m` means
/// "run once after 30 minutes". A blank form starts as a cron schedule.
fn default_schedule_kind(visit: &Visit) -> &'static str {
    let linked_schedule = visit.fields.get("value");
    if linked_schedule.is_empty() { "cron" } else { "after" }
}

/// Copies a link's query parameter `value` into the form's schedule. Each kind of schedule has its own form field with
/// the same name, so `/new?kind=every&value=5m` sets the field `every` to `5m`.
fn prefill_schedule_from_link(visit: &Visit, form: &mut Form, schedule_kind: &str) {
    let linked_schedule = visit.fields.get("value");
    form.set_if_empty(schedule_kind, linked_schedule);
}

/// Fills in the default time zone of a new task. `schedule_kind` is the type of its schedule, and also
/// the name of the field that holds the schedule.
fn prefill_defaults(visit: &Visit, form: &mut Form, schedule_kind: &str) {
    // If a link has supplied the schedule, the browser's time zone must not change what that schedule means.
    let has_schedule = !form.get(schedule_kind).is_empty();
    if !has_schedule {
        form.set_if_empty("timezone", visit.times.browser_name());
    }
}

pub(crate) async fn page(visit: Arc<Visit>) -> PageResult {
    visit.require_identity()?;
    Ok(visit.show(
        visit.t("New task"),
        &FormPage::of_new_task(&visit, submitted_form(&visit).await).await,
    ))
}

/// Handles the form's buttons: creates the task, or shows the form again with a preview or a test call's result.
pub(crate) async fn submit(visit: Arc<Visit>) -> PageResult {
    let form = submitted_form(&visit).await;
    let test_result = match visit.fields.get("do") {
        // `FormPage::of_new_task` adds the preview, so this button only has to show the form again.
        "preview" => None,
        "test" => Some(test(&visit, &form, visit.fields.given("id")).await?),
        // If the callback has a `{{placeholder}}` that would be sent as it is, show the form again. The page then warns
        // about it, and offers the button `create-anyway`.
        "create" if task_form::unfilled_placeholder(&form).is_some() => None,
        "create" | "create-anyway" => return create_task(&visit, &form).await,
        _ => return Err(visit.unknown_action()),
    };

    let mut page = FormPage::of_new_task(&visit, form).await;
    page.tested = test_result;
    Ok(visit.show(visit.t("New task"), &page))
}

/// Creates the task that the form describes, and redirects to its page.
async fn create_task(visit: &Visit, form: &Form) -> PageResult {
    // The form's JSON replaces the empty `TaskSpec` as the request's body.
    let json = form.to_json(visit)?;
    let request = visit.api.tasks().create(&TaskSpec::default()).json(json);
    let response = visit.with_idempotency_key(request).send().await?;

    let query = if response.status == StatusCode::CREATED {
        "?done=create"
    } else if response.value.finished.is_some() {
        "?done=finished"
    } else {
        "?done=exists"
    };
    Ok(redirect(&visit.task_url_with(&response.value.id, query)))
}

/// Sets `id` in a JSON request body.
fn with_id(json: &str, id: Option<&str>) -> String {
    merge(json, &serde_json::json!({ "id": id }).to_string())
}

pub(crate) async fn test(visit: &Visit, form: &Form, id: Option<&str>) -> Result<TestCallResult, PageError> {
    // Send the schedule only if placeholders need it, because the visitor may not have entered one yet.
    let texts = ["url", "headers", "body", "body_text"].map(|name| form.get(name));
    let has_placeholders = match form.get("template") {
        "" => texts.iter().any(|text| text.contains("{{")),
        choice => choice == "true",
    };
    let is_wanted = |path: &str| {
        path.starts_with("callback.")
            || path == "flow"
            || (has_placeholders && (path.starts_with("schedule.") || path.starts_with("period.")))
    };

    let json = with_id(&form.json_of_paths(visit, is_wanted)?, id);
    let request = visit.api.tasks().test_callback(&TestCallRequest::default()).json(json);
    Ok(visit.in_namespace(request).await?)
}

/// Describes the form's schedule as if its task were created now. `extra` is merged into the request.
pub(crate) async fn preview_schedule(
    visit: &Visit,
    form: &Form,
    extra: &serde_json::Value,
) -> Result<Preview, PageError> {
    let schedule_json = form.json_of_paths(visit, |path| path.starts_with("schedule."))?;
    let json = merge(&schedule_json, &extra.to_string());

    // The client requires a typed body, so pass an empty one and replace it with the form's JSON.
    let request = visit
        .api
        .tasks()
        .preview_schedule(&PreviewRequest::default())
        .json(json);
    Ok(visit
        .in_namespace(request)
        .param("language", visit.locale.tag())
        .await?)
}

/// Fetches the upcoming runs of a new task. The returned flag is true if the page should warn that many other tasks are
/// due in the same second as the first run, which may then start late.
async fn fetch_preview(visit: &Visit, form: &Form) -> Result<(Preview, bool), PageError> {
    // The id determines the jitter and the value of `~` in a cron expression.
    let id = serde_json::json!({ "id": visit.fields.given("id") });
    let preview = preview_schedule(visit, form, &id).await?;

    // A task with jitter needs no warning, because it starts at an offset from its due time.
    let is_crowded = match preview.next.first() {
        Some(first) if form.get("jitter").is_empty() => is_crowded_second(visit, first.at).await,
        _ => false,
    };
    Ok((preview, is_crowded))
}

/// Whether many tasks are known to be due in the same second as `at`.
async fn is_crowded_second(visit: &Visit, at: Timestamp) -> bool {
    let start_ms = at.as_millis() / 1_000 * 1_000;
    let same_second = Filter {
        due_after: Some(Timestamp::from_millis(start_ms)),
        due_before: Some(Timestamp::from_millis(start_ms + 1_000)),
        ..Filter::default()
    };

    let request = visit
        .in_namespace(visit.api.tasks().list().query(&same_second))
        .page_size(CROWD);
    let tasks = list::tasks(request, None, CROWD).await;
    tasks.is_ok_and(|tasks| tasks.entries.len() >= CROWD)
}

impl Review {
    pub(crate) fn changes(&self) -> &[FieldChange] {
        self.explanation.diff.as_ref().map_or(&[], |diff| &diff.changes)
    }
}

impl<'a> FormPage<'a> {
    pub(crate) fn new(visit: &'a Visit, mut form: Form, stored: Option<&'a TaskInfo>) -> Self {
        form.mark_error(visit);
        Self {
            v: visit,
            form,
            stored,
            preview: None,
            tested: None,
            review: None,
        }
    }

    /// Builds the page with a preview of the schedule, if one has been entered.
    async fn of_new_task(visit: &'a Visit, form: Form) -> Self {
        let mut page = Self::new(visit, form, None);

        // `kind` names the field that holds the schedule, such as `cron`. A manual task needs no such field.
        let kind = page.form.get("kind");
        if kind == "manual" || !page.form.get(kind).is_empty() {
            page.preview = Some(fetch_preview(visit, &page.form).await);
        }
        page
    }

    fn is_edit(&self) -> bool {
        !self.v.id.is_empty()
    }

    /// A time formatter for the time zone entered in the form, or for UTC if that is empty or unknown.
    fn task_times(&self) -> Times {
        self.v
            .times
            .in_zone(zone_named(self.form.get("timezone")).unwrap_or(jiff::tz::TimeZone::UTC))
    }

    /// A placeholder to warn about, once the visitor has submitted the form.
    fn unfilled_placeholder(&self) -> Option<String> {
        if !self.v.is_post {
            return None;
        }
        task_form::unfilled_placeholder(&self.form).map(excerpt)
    }

    fn is_past(&self, preview: &Preview) -> bool {
        self.form.get("kind") == "at" && preview.next.iter().all(|run| run.at < self.v.times.now())
    }

    /// A link to this form, prefilled from the query string `fields` and with the browser's time zone.
    fn example(&self, fields: &str) -> String {
        self.v.link_to(format!(
            "/new?{fields}&timezone={}",
            encoded(self.v.times.browser_name())
        ))
    }

    fn tomorrow(&self) -> jiff::civil::Date {
        let today = self.v.times.in_zone(self.v.times.browser.clone()).today();
        today.tomorrow().unwrap_or(today)
    }
}
