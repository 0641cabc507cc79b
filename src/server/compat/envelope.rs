//! The form of every answer under `/xcron/*`: `{"uuid", "code", "message"?, "data"?}`, and the codes.
//!
//! `error.rs` owns the kinds of errors. This file maps them to codes and bytes.

use std::borrow::Cow;

use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::Full;
use hyper::StatusCode;
use hyper::header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::http::error::{ApiError, Kind};
use crate::openapi::schema;
use xcron_core::form::ScheduleForm;
use xcron_core::form::schedule::TIMEZONE_DEFAULT;
use xcron_core::task::secret::Sight;
use xcron_core::task::{BodyForm, Bounds, Delivery, Schedule, TaskView};
use xcron_types::id::TaskId;
use xcron_types::instant::rfc3339_ms;

pub(crate) const FORBIDDEN: u16 = 1011;

/// The code of each kind of error.
pub(crate) fn code(kind: Kind) -> u16 {
    match kind {
        Kind::Malformed | Kind::Late | Kind::OtherNamespace => 1000,
        Kind::NotTenDigits => 1001,
        Kind::Past => 1002,
        Kind::NoUrl => 1003,
        Kind::Unavailable | Kind::Unknown | Kind::DiskReserve => 1004,
        Kind::BadSchedule => 1005,
        Kind::BadUrl => 1006,
        Kind::TooLarge => 1007,
        Kind::NotFound => 1008,
        Kind::TooMany | Kind::Quota => 1009,
        Kind::Taken
        | Kind::Deleted
        | Kind::Exists
        | Kind::Outdated
        | Kind::Finished
        | Kind::Firing
        | Kind::NotFailed
        | Kind::NameTaken => 1012,
        Kind::Unauthorised | Kind::NotAllowed => FORBIDDEN,
        Kind::UnknownType => 1020,
    }
}

/// The latest instant with ten digits, in Unix seconds.
const INSTANT_SECONDS_MAX: u64 = 9_999_999_999;

/// Size of an answer without its message and data, in bytes.
const ENVELOPE_BYTES: usize = 256;

/// The `data` of a successful answer.
#[derive(Debug)]
pub(crate) enum Data {
    /// No data: the task is deleted.
    None,
    /// The id of the created task.
    Created(TaskId),
    Task(Box<TaskView>, Sight),
}

/// The form of every answer of the original API.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Envelope<'a> {
    /// A new id for each request.
    uuid: &'a str,
    /// 0 for success.
    code: u16,
    /// Only after a failure: what is wrong, and what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<DataFields<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
enum DataFields<'a> {
    Created { task_id: &'a str },
    Task(Box<TaskFields<'a>>),
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "OriginalTask")]
struct TaskFields<'a> {
    task_id: &'a str,
    create_time: String,
    r#type: u8,
    format: String,
    /// `schedule` and `at` are present only if `format` does not show the whole schedule.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::schedule")]
    schedule: Option<ScheduleForm<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    at: Option<String>,
    run_count: u64,
    /// Present only for at-most-once tasks. The original API has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    delivery: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    skipped_count: Option<u64>,
    callback: CallbackFields<'a>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "OriginalCallback")]
struct CallbackFields<'a> {
    url: Cow<'a, str>,
    #[schemars(with = "serde_json::Value")]
    body: &'a RawValue,
    /// A body that is no JSON object. The original API has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    body_base64: Option<String>,
}

impl<'a> TaskFields<'a> {
    fn new(view: &'a TaskView, sight: Sight) -> Result<Self, ApiError> {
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
            Schedule::Any(_) => (1, String::new(), false),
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
            Schedule::Once { at_ms } if !is_whole => Some(rfc3339_ms(*at_ms)),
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
                Kind::Unavailable,
                format!("the stored callback body is damaged: {error}"),
            )
        })?;
        let is_once = definition.delivery == Delivery::AtMostOnce;
        Ok(Self {
            task_id: task.id.id(),
            create_time: (task.created_ms / 1_000).to_string(),
            r#type: kind,
            format,
            schedule: (!is_whole).then(|| ScheduleForm::from(definition)),
            at,
            run_count: state.counts.delivered,
            delivery: is_once.then(|| definition.delivery.name()),
            skipped_count: is_once.then_some(state.counts.skipped),
            callback: CallbackFields {
                url: sight.url(&definition.callback.url),
                body,
                body_base64: (!is_object).then(|| STANDARD.encode(&definition.callback.body)),
            },
        })
    }
}

impl<'a> DataFields<'a> {
    fn new(data: &'a Data) -> Result<Option<Self>, ApiError> {
        Ok(match data {
            Data::None => None,
            Data::Created(id) => Some(Self::Created { task_id: id.id() }),
            Data::Task(view, sight) => Some(Self::Task(Box::new(TaskFields::new(view, *sight)?))),
        })
    }
}

/// The answer to the call with this request id, and its code.
pub(crate) fn answer(result: &Result<Data, ApiError>, id: Uuid) -> (u16, Response) {
    let refused = match result.as_ref().map_err(Clone::clone).and_then(DataFields::new) {
        Ok(data) => {
            let envelope = |uuid: &_| {
                encode(&Envelope {
                    uuid,
                    code: 0,
                    message: None,
                    data,
                })
            };
            return (0, respond(StatusCode::OK, with_uuid(id, envelope)));
        }
        Err(refusal) => refusal,
    };
    let code = code(refused.kind);
    let mut response = answer_refused(StatusCode::OK, code, &refused.message, id);
    if let Some(seconds) = refused.retry_after_secs() {
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    }
    (code, response)
}

/// The answer to an unknown path or method. The code is the HTTP status.
pub(crate) fn answer_status(status: StatusCode, message: &str, id: Uuid) -> Response {
    answer_refused(status, status.as_u16(), message, id)
}

/// The answer to a request that was refused before it reached a call.
pub(crate) fn answer_refused(status: StatusCode, code: u16, message: &str, id: Uuid) -> Response {
    let envelope = |uuid: &_| {
        encode(&Envelope {
            uuid,
            code,
            message: Some(message),
            data: None,
        })
    };
    respond(status, with_uuid(id, envelope))
}

fn with_uuid(id: Uuid, encode: impl FnOnce(&str) -> Vec<u8>) -> Vec<u8> {
    encode(id.hyphenated().encode_lower(&mut Uuid::encode_buffer()))
}

fn encode(envelope: &Envelope<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(ENVELOPE_BYTES);
    serde_json::to_writer(&mut bytes, envelope)
        .expect("strings, numbers and checked JSON always encode, a Vec takes them all");
    bytes
}

/// A response with a JSON body.
pub(crate) fn respond(status: StatusCode, json: Vec<u8>) -> Response {
    let mut response = Response::new(Body::new(Full::from(json)));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
