//! `/new`: the form for a new task. Before the task is created, it previews the schedule and can send a test request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::http::StatusCode;
use tokio::time::{sleep, timeout};

use crate::error::PageError;
use crate::format::TimestampExt;
use crate::frame::redirect;
use crate::visit::{PageResult, Visit};
use crate::{fields, list};
use xcron_types::explain::{Preview, PreviewRequest};
use xcron_types::json::{ScheduleTime, Timestamp};
use xcron_types::task::{Callback, Delivery, Misfire, NewTask, Outcome, RetryPreset, Schedule, Verdict};
use xcron_types::tasks::Filter;

/// A second with this many tasks is crowded: the last of them starts some milliseconds late.
const CROWD: usize = 100;
/// The timeout of a test request, how long the page waits for its outcome, and how often it polls.
const TEST_TIMEOUT: Duration = Duration::from_secs(5);
const TEST_WAIT: Duration = Duration::from_secs(7);
const TEST_POLL_INTERVAL: Duration = Duration::from_millis(50);
const TEST_RETENTION: Duration = Duration::from_mins(1);

#[derive(Template)]
#[template(path = "new.html")]
struct NewPage<'a> {
    v: &'a Visit,
    /// The schedule's preview, and whether its first second is crowded.
    preview: Option<Result<(Preview, bool), PageError>>,
    tested: Option<Outcome>,
}

/// The query string may fill in the fields.
pub(crate) async fn page(v: Arc<Visit>) -> PageResult {
    form(&v, None).await
}

pub(crate) async fn submit(v: Arc<Visit>) -> PageResult {
    match v.fields.get("do") {
        "preview" => form(&v, None).await,
        "test" => form(&v, Some(test(&v).await?)).await,
        "create" => {
            let task = NewTask {
                labels: lines(&v, "labels", '=')?,
                callback: callback(&v)?,
                schedule: schedule(&v)?,
                ..v.fields.parse_only(&["id", "name", "flow", "retry", "delivery"])?
            };
            let created = v.keyed(v.api.create_task(&task)).await?;
            Ok(redirect(&v.task(&created.id, "")))
        }
        _ => Err(v.unknown_action()),
    }
}

async fn form(v: &Visit, tested: Option<Outcome>) -> PageResult {
    v.who.as_ref().map_err(Clone::clone)?;
    let preview = match v.fields.given("value") {
        Some(_) => Some(preview(v).await),
        None => None,
    };
    Ok(v.show(v.t("New task"), &NewPage { v, preview, tested }))
}

async fn preview(v: &Visit) -> Result<(Preview, bool), PageError> {
    let request = PreviewRequest {
        schedule: schedule(v)?,
        count: None,
        id: v.fields.given("id").map(str::to_owned),
    };
    let preview = v.scoped(v.api.preview_schedule(&request));
    let preview = preview.param("language", v.locale.tag()).await?;
    let Some(first) = preview.next.first().filter(|_| request.schedule.jitter.is_none()) else {
        return Ok((preview, false));
    };
    let second = |later: u64| Some(Timestamp::from_millis((first.at.as_millis() / 1_000 + later) * 1_000));
    let same_second = Filter {
        due_after: second(0),
        due_before: second(1),
        ..Filter::default()
    };
    let others = v.scoped(v.api.list_tasks(&same_second)).page_size(CROWD);
    let others = list::tasks(others, None, CROWD).await;
    Ok((preview, others.is_ok_and(|others| others.entries.len() >= CROWD)))
}

/// The request is the callback of a short-lived task, so every rule for callbacks applies to it.
async fn test(v: &Visit) -> Result<Outcome, PageError> {
    let task = NewTask {
        name: Some("test request".to_owned()),
        schedule: Schedule::after(Duration::ZERO),
        callback: Callback {
            timeout: Some(TEST_TIMEOUT.into()),
            ..callback(v)?
        },
        retry: Some(RetryPreset::None.into()),
        delivery: Some(Delivery::AtMostOnce),
        // If the delete below fails, the task must not run hours later.
        misfire: Some(Misfire {
            grace: Some(TEST_TIMEOUT.into()),
            ..Misfire::default()
        }),
        retention: Some(TEST_RETENTION.into()),
        flow: v.fields.given("flow").map(str::to_owned),
        ..NewTask::default()
    };
    let mut create = v.scoped(v.api.create_task(&task));
    if let Some(key) = v.fields.given("test_key") {
        create = create.idempotency_key(&format!("test {key}"));
    }
    let id = match create.await {
        Err(error) if error.status() == Some(StatusCode::CONFLICT) => {
            return Err(PageError::bad_request(v.t("This test request has already been sent.")));
        }
        created => created?.id,
    };
    let outcome = timeout(TEST_WAIT, async {
        loop {
            if let Some(outcome) = v.scoped(v.api.get_task(&id)).await?.outcomes.pop() {
                return Ok(outcome);
            }
            sleep(TEST_POLL_INTERVAL).await;
        }
    })
    .await;
    v.scoped(v.api.delete_task(&id)).await?;
    outcome.map_err(|_| PageError::bad_request(v.t("The test request timed out. Its flow may be paused or busy.")))?
}

fn callback(v: &Visit) -> Result<Callback, PageError> {
    let body = v.fields.given("body").map(str::parse).transpose();
    Ok(Callback {
        headers: lines(v, "headers", ':')?,
        body: body.map_err(|error| PageError::bad_request(v.t("The body must be valid JSON: {}").with(error)))?,
        ..Callback::new(v.fields.get("url"))
    })
}

/// Reads a field that has a name and a value on each line.
fn lines(v: &Visit, field: &str, separator: char) -> Result<BTreeMap<String, String>, PageError> {
    let lines = v.fields.get(field).lines().filter(|line| !line.trim().is_empty());
    let pairs = lines.map(|line| match line.split_once(separator) {
        Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
        None => Err(PageError::bad_request(
            v.t("The line “{}” must have “{}” between the name and the value.")
                .with(line)
                .with(separator),
        )),
    });
    pairs.collect()
}

/// The form's `kind` names the field of the schedule that `value` is for.
fn schedule(v: &Visit) -> Result<Schedule, PageError> {
    let kind = v.fields.given("kind").unwrap_or("after");
    let mut pairs = vec![(kind, v.fields.get("value"))];
    pairs.extend(v.fields.among(&["jitter"]));
    if matches!(kind, "cron" | "at") {
        pairs.extend(v.fields.among(&["timezone"]));
    }
    // The API responds to an invalid `at` with 422, as it does to an invalid cron expression.
    if kind == "at" && v.fields.get("value").parse::<ScheduleTime>().is_err() {
        return fields::parse(&pairs).map_err(|error| PageError::new(StatusCode::UNPROCESSABLE_ENTITY, error.detail));
    }
    fields::parse(&pairs)
}
