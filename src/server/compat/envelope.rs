//! The form of every response under `/xcron/`: `{"uuid", "code", "message"?, "data"?}`.

use std::borrow::Cow;

use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::http::output::media_response;
use crate::http::signature::JSON;
use crate::http::{ApiError, Output, Signature};
use xcron_core::form::schedule::TIMEZONE_DEFAULT;
use xcron_core::form::show;
use xcron_core::task::secret::UrlVisibility;
use xcron_core::task::{BodyForm, Bounds, Delivery, Schedule, TaskView};
use xcron_types::id::TaskId;
use xcron_types::json::Timestamp;
use xcron_types::problem::Code;
use xcron_types::tasks::Fired;
use xcron_types::v1 as api;

/// The latest instant with ten digits, in Unix seconds.
const INSTANT_SECONDS_MAX: u64 = 9_999_999_999;

/// Size of a response without its message and data, in bytes.
const ENVELOPE_BYTES: usize = 256;

/// Every response of the original API. `code` says whether the request succeeded.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Envelope<'a> {
    /// The id of the request.
    uuid: &'a str,
    /// 0 for success. Any other code is an error.
    code: u16,
    /// What went wrong. Only in an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
    /// The id of a created task, the task that was queried, or the verdict of a delete.
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Data<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "DataFields")]
pub(super) enum Data<'a> {
    // A generated client takes the first variant that fits, and a task has an id too.
    Task(Box<OriginalTask<'a>>),
    Created(OriginalTaskId<'a>),
    Deleted(OriginalDeletion),
}

#[derive(Serialize, JsonSchema)]
pub(super) struct OriginalDeletion {
    /// Whether the delete came before the callback.
    fired: Fired,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct OriginalTaskId<'a> {
    task_id: &'a str,
    /// Present if the same task already exists and has finished, so that it does not run again: `succeeded`, `failed` or
    /// `skipped`.
    #[serde(skip_serializing_if = "Option::is_none")]
    finished: Option<api::Health>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct OriginalTask<'a> {
    task_id: &'a str,
    /// When the task was created, in Unix seconds.
    create_time: String,
    /// 1 for a recurring task, 2 for a timer.
    r#type: u8,
    /// The cron expression, or the time of a timer in Unix seconds.
    format: String,
    /// Only if `format` does not show the whole schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    schedule: Option<api::Schedule>,
    /// The exact time of a timer, if `format` does not show it.
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<Timestamp>,
    /// The number of delivered runs.
    run_count: u64,
    /// Only for an at-most-once task.
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery: Option<Delivery>,
    /// The number of skipped runs. Only for an at-most-once task.
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_count: Option<u64>,
    callback: OriginalCallback<'a>,
}

#[derive(Serialize, JsonSchema)]
struct OriginalCallback<'a> {
    url: Cow<'a, str>,
    #[schemars(with = "serde_json::Value")]
    body: &'a RawValue,
    /// The body, if it is not a JSON object. `body` is then `{}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

impl<'a> OriginalTask<'a> {
    fn new(view: &'a TaskView, visibility: UrlVisibility) -> Result<Self, ApiError> {
        let TaskView { task, state } = view;
        let definition = &task.definition;
        // The instant of a one-shot. Rounded up, so that a client that reads only `format` does not expect the callback too early.
        let once = |at_ms: u64| {
            let seconds = at_ms.div_ceil(1_000).min(INSTANT_SECONDS_MAX);
            (2, format!("{seconds:010}"), seconds * 1_000 == at_ms)
        };
        let (kind, format, is_whole) = match &definition.schedule {
            Schedule::Cron { expression, timezone } => {
                let is_plain = timezone == TIMEZONE_DEFAULT && definition.bounds == Bounds::default();
                (1, expression.clone(), is_plain)
            }
            Schedule::EveryLocal { .. } | Schedule::Any(_) | Schedule::Manual => (1, String::new(), false),
            // In the units of Go, which has no days.
            Schedule::Every { interval_ms, .. } if interval_ms.is_multiple_of(1_000) => {
                (1, format!("@every {}s", interval_ms / 1_000), false)
            }
            Schedule::Every { interval_ms, .. } => (1, format!("@every {interval_ms}ms"), false),
            Schedule::Once { at_ms } => once(*at_ms),
            Schedule::After { after_ms } => {
                let at_ms = state.next_due_ms.or(state.latest_due_ms());
                let (kind, format, _) = once(at_ms.unwrap_or(task.created_ms + after_ms));
                (kind, format, false)
            }
        };
        let at = match &definition.schedule {
            Schedule::Once { at_ms } if !is_whole => Some(Timestamp::from_millis(*at_ms)),
            _ => None,
        };
        let is_object = definition.callback.form == BodyForm::Json && definition.callback.body.starts_with(b"{");
        let shown = if is_object {
            &definition.callback.body[..]
        } else {
            b"{}"
        };
        let body = serde_json::from_slice(shown).map_err(|error| {
            ApiError::new(
                Code::Unavailable,
                format!("the stored callback body is corrupt: {error}"),
            )
        })?;
        let at_most_once = definition.delivery == Delivery::AtMostOnce;
        Ok(Self {
            task_id: task.id.id(),
            create_time: (task.created_ms / 1_000).to_string(),
            r#type: kind,
            format,
            schedule: (!is_whole).then(|| show::schedule_spec(definition)),
            at,
            run_count: state.counts.delivered,
            delivery: at_most_once.then_some(definition.delivery),
            skipped_count: at_most_once.then_some(state.counts.skipped),
            callback: OriginalCallback {
                url: visibility.url(&definition.callback.url),
                body,
                body_base64: (!is_object).then(|| STANDARD.encode(&definition.callback.body)),
            },
        })
    }
}

impl<'a> Data<'a> {
    pub(super) fn created(id: &'a TaskId, finished: Option<api::Health>) -> Self {
        Self::Created(OriginalTaskId {
            task_id: id.id(),
            finished,
        })
    }

    pub(super) fn deleted(fired: Fired) -> Self {
        Self::Deleted(OriginalDeletion { fired })
    }

    pub(super) fn task(view: &'a TaskView, visibility: UrlVisibility) -> Result<Self, ApiError> {
        OriginalTask::new(view, visibility).map(|task| Self::Task(Box::new(task)))
    }
}

/// An encoded envelope with code 0.
pub(super) struct Success(Vec<u8>);

impl Success {
    pub(super) fn new(data: Option<Data<'_>>, request_id: Uuid) -> Self {
        Self(encode(request_id, 0, None, data))
    }
}

impl Output for Success {
    fn describe(signature: &mut Signature) {
        signature.json::<Envelope<'_>>(200);
    }

    fn into_response(self) -> Response {
        media_response(StatusCode::OK, JSON, self.0)
    }
}

/// The response for an error.
pub(crate) fn answer_refused(status: StatusCode, code: u16, message: &str, request_id: Uuid) -> Response {
    media_response(status, JSON, encode(request_id, code, Some(message), None))
}

fn encode(request_id: Uuid, code: u16, message: Option<&str>, data: Option<Data<'_>>) -> Vec<u8> {
    let mut buffer = Uuid::encode_buffer();
    let uuid = request_id.hyphenated().encode_lower(&mut buffer);
    let mut bytes = Vec::with_capacity(ENVELOPE_BYTES);
    serde_json::to_writer(
        &mut bytes,
        &Envelope {
            uuid,
            code,
            message,
            data,
        },
    )
    .expect("strings, numbers and checked JSON always encode");
    bytes
}
