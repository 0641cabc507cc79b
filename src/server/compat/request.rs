//! Checks a request: from its bytes to a [`CreateRequest`] or a task id, or to the first error. The current time is an argument, so
//! nothing here reads a clock. Called by `compat.rs`.
//!
//! The order of the checks (size, JSON and types, `type`, format, URL, task id) is part of the API: doc/api/original.md.

use std::borrow::Cow;

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::compat::schedule;
use crate::http::error::{self, ApiError};
use xcron_core as core;
use xcron_core::form::json;
use xcron_core::form::read::check_url;
use xcron_core::form::schedule::{ScheduleNames, crontab};
use xcron_core::task::{Definition, Delivery, Schedule};
use xcron_types::id::TaskId;
use xcron_types::limits::BODY_BYTES_MAX;

pub(crate) mod forms;
pub(crate) mod options;

/// The callback body if the client has not given one.
const BODY_DEFAULT: &str = "{}";
/// Digits of a one-shot's instant: Unix seconds from 2001 to 2286.
const INSTANT_DIGITS: usize = 10;

/// The fields of a createTask. A null counts as absent, and unknown fields are ignored.
#[derive(Deserialize)]
#[serde(expecting = "a JSON object")]
struct CreateFields<'a> {
    #[serde(borrow)]
    r#type: Option<&'a RawValue>,
    #[serde(borrow)]
    format: Option<&'a RawValue>,
    #[serde(borrow)]
    timezone: Option<&'a RawValue>,
    #[serde(borrow)]
    task_id: Option<&'a RawValue>,
    #[serde(borrow)]
    callback: Option<&'a RawValue>,
    #[serde(borrow)]
    delivery: Option<&'a RawValue>,
}

#[derive(Default, Deserialize)]
#[serde(expecting = "a JSON object")]
struct CallbackFields<'a> {
    #[serde(borrow)]
    url: Option<&'a RawValue>,
    #[serde(borrow)]
    body: Option<&'a RawValue>,
}

/// The URL and the body of a callback. The URL is not checked yet.
struct Callback<'a> {
    url: Option<Cow<'a, str>>,
    /// The client's JSON object, byte for byte.
    body: &'a str,
}

/// The fields of a deleteTask and a queryTask.
#[derive(Deserialize)]
#[serde(expecting = "a JSON object")]
struct IdFields<'a> {
    #[serde(borrow)]
    task_id: Option<&'a RawValue>,
}

/// The value of `type`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Periodic,
    Once,
    Unknown,
}

/// The value of `format`. A number is accepted for an instant only.
enum Format<'a> {
    Text(Cow<'a, str>),
    Integer(&'a str),
}

/// The fields of a createTask. Each has the right JSON type, and no other check was made.
struct Create<'a> {
    kind: Kind,
    format: Option<Format<'a>>,
    timezone: Option<Cow<'a, str>>,
    task_id: Option<Cow<'a, str>>,
    callback: Callback<'a>,
    delivery: Option<Cow<'a, str>>,
}

/// The known fields of a createTask and of its callback, besides the options of `core/form/read.rs`.
pub(crate) const CREATE_FIELDS: [&str; 6] = ["type", "format", "timezone", "task_id", "callback", "delivery"];
pub(crate) const CALLBACK_FIELDS: [&str; 2] = ["url", "body"];

/// The unknown fields of a createTask. Most of them are misspelt.
pub(crate) fn ignored_fields(bytes: &[u8]) -> Vec<String> {
    let fields = json::fields(bytes);
    let callback = fields.get("callback").map(|raw| json::fields(raw.get().as_bytes()));
    let unknown = fields.keys().filter(|name| !CREATE_FIELDS.contains(&name.as_ref()));
    let mut names: Vec<String> = unknown.map(ToString::to_string).collect();
    let callback = callback.unwrap_or_default();
    let unknown = callback.keys().filter(|name| !CALLBACK_FIELDS.contains(&name.as_ref()));
    names.extend(unknown.map(|name| format!("callback.{name}")));
    names
}

/// A valid createTask.
pub(crate) struct CreateRequest {
    /// The id that the client has chosen.
    pub(crate) id: Option<TaskId>,
    pub(crate) definition: Definition,
    /// The instant has passed. The request can still succeed if it repeats a create that was stored in time.
    pub(crate) is_past: bool,
}

/// Checks a createTask at `now_ms`.
pub(crate) fn create(bytes: &[u8], now_ms: u64) -> Result<CreateRequest, ApiError> {
    let create = Create::read(bytes)?;
    let (schedule, past) = match create.kind {
        Kind::Once => {
            let at_ms = instant(create.format.as_ref())?;
            let past = schedule::not_past(at_ms, now_ms).err();
            (Schedule::Once { at_ms }, past)
        }
        Kind::Periodic => {
            let schedule = periodic(create.format.as_ref(), create.timezone.as_deref(), now_ms)?;
            (schedule, None)
        }
        Kind::Unknown => {
            return Err(ApiError::new(
                error::Kind::UnknownType,
                "`type` must be 1 (periodic: `format` is a crontab line) or 2 (once: `format` is Unix seconds)",
            ));
        }
    };
    let is_past = past.is_some();
    let (url, id, delivery) = match (past, create.rest()) {
        // The error about the instant goes first, unless the request can be the repetition of a stored create.
        (Some(past), Err(_) | Ok((_, None, _))) => return Err(past),
        (_, rest) => rest?,
    };
    let definition = Definition {
        name: String::new(),
        labels: Vec::new(),
        bounds: core::task::Bounds::default(),
        misfire: core::task::Misfire::default(),
        overlap: core::task::Overlap::default(),
        flow: None,
        history: core::task::HistoryLimit::default(),
        retry: None,
        retention_ms: None,
        schedule,
        callback: core::task::Callback {
            url,
            body: create.callback.body.as_bytes().to_vec(),
            ..core::task::Callback::default()
        },
        delivery,
    };
    Ok(CreateRequest {
        id,
        definition,
        is_past,
    })
}

/// Reads the task id of a deleteTask or queryTask from a JSON body.
pub(crate) fn id(bytes: &[u8]) -> Result<TaskId, ApiError> {
    let fields: IdFields<'_> = json::request(bytes)?;
    let raw = fields
        .task_id
        .ok_or_else(|| ApiError::new(error::Kind::Malformed, "`task_id` is missing"))?;
    task_id(&json::string(raw, "task_id")?, "task_id")
}

/// The task id in a query string, if there is one.
pub(crate) fn id_in_query(query: &str) -> Option<Result<TaskId, ApiError>> {
    let mut pairs = ::url::form_urlencoded::parse(query.as_bytes());
    pairs
        .find(|(name, _)| name == "task_id")
        .map(|(_, text)| task_id(&text, "task_id"))
}

/// Checks the form of a task id. `field` is its name in the error text.
pub(crate) fn task_id(text: &str, field: &str) -> Result<TaskId, ApiError> {
    TaskId::parse(text).map_err(|error| ApiError::new(error::Kind::Malformed, format!("{field} {error}")))
}

/// The delivery mode, at least once by default.
fn delivery(name: Option<&str>) -> Result<Delivery, ApiError> {
    let Some(name) = name else {
        return Ok(Delivery::default());
    };
    let found = Delivery::ALL.iter().find(|(known, _)| *known == name);
    found.map(|(_, delivery)| *delivery).ok_or_else(|| {
        ApiError::new(
            error::Kind::Malformed,
            "`delivery` must be \"at_least_once\" (the default) or \"at_most_once\"",
        )
    })
}

impl<'a> CallbackFields<'a> {
    fn read(raw: Option<&'a RawValue>) -> Result<Self, ApiError> {
        let read = raw.map(|raw| json::object::<Self>(raw, "callback")).transpose()?;
        Ok(read.unwrap_or_default())
    }

    fn check_size(&self) -> Result<(), ApiError> {
        if self.body.is_some_and(|body| body.get().len() > BODY_BYTES_MAX) {
            let message = format!("`callback.body` must have at most {BODY_BYTES_MAX} bytes");
            return Err(ApiError::new(error::Kind::TooLarge, message));
        }
        Ok(())
    }

    fn check_body(&self) -> Result<(), ApiError> {
        match self.body.filter(|body| !json::is_object(body)) {
            Some(body) => Err(json::wrong_kind("callback.body", "an object", body).into()),
            None => Ok(()),
        }
    }

    fn read_texts(&self) -> Result<Callback<'a>, ApiError> {
        let url = self.url.map(|raw| json::string(raw, "callback.url")).transpose()?;
        Ok(Callback {
            url,
            body: self.body.map_or(BODY_DEFAULT, RawValue::get),
        })
    }
}

impl Callback<'_> {
    /// The URL, after the check that a callback can be sent to it.
    fn url(&self) -> Result<String, ApiError> {
        let url = self.url.as_deref().unwrap_or_default();
        check_url(url)?;
        Ok(url.to_owned())
    }
}

impl<'a> Create<'a> {
    fn read(bytes: &'a [u8]) -> Result<Self, ApiError> {
        let fields: CreateFields<'a> = json::request(bytes)?;
        let callback = CallbackFields::read(fields.callback)?;
        let text = |raw: Option<&'a RawValue>, field| raw.map(|raw| json::string(raw, field)).transpose();
        callback.check_size()?;
        let kind = fields.r#type.map_or(Ok(Kind::Unknown), Kind::read)?;
        let format = fields.format.map(|raw| Format::read(raw, kind)).transpose()?;
        callback.check_body()?;
        Ok(Self {
            kind,
            format,
            timezone: text(fields.timezone, "timezone")?,
            task_id: text(fields.task_id, "task_id")?,
            delivery: text(fields.delivery, "delivery")?,
            callback: callback.read_texts()?,
        })
    }

    /// The fields that are checked after the schedule, in this order.
    fn rest(&self) -> Result<(String, Option<TaskId>, Delivery), ApiError> {
        let url = self.callback.url()?;
        let id = self.task_id.as_deref().map(|id| task_id(id, "task_id")).transpose()?;
        Ok((url, id, delivery(self.delivery.as_deref())?))
    }
}

impl Kind {
    fn read(raw: &RawValue) -> Result<Self, ApiError> {
        let number = json::integer(raw, "type", "an integer")?.parse::<i64>();
        match number {
            Ok(1) => Ok(Self::Periodic),
            Ok(2) => Ok(Self::Once),
            Ok(_) => Ok(Self::Unknown),
            Err(_) => Err(ApiError::new(
                error::Kind::Malformed,
                "`type` is too large for an integer",
            )),
        }
    }
}

impl<'a> Format<'a> {
    fn read(raw: &'a RawValue, kind: Kind) -> Result<Self, ApiError> {
        if raw.get().starts_with('"') || kind == Kind::Periodic {
            return Ok(Self::Text(json::string(raw, "format")?));
        }
        Ok(Self::Integer(json::integer(
            raw,
            "format",
            "a string, or an integer for type 2",
        )?))
    }
}

/// The due time of a one-shot.
fn instant(format: Option<&Format<'_>>) -> Result<u64, ApiError> {
    let digits = match format {
        Some(Format::Text(text)) => text.as_ref(),
        Some(Format::Integer(text)) => text,
        None => "",
    };
    if digits.len() != INSTANT_DIGITS {
        return Err(ApiError::new(
            error::Kind::NotTenDigits,
            format!("`format` must be Unix seconds, exactly {INSTANT_DIGITS} digits, for type 2"),
        ));
    }
    let seconds = digits.parse::<u64>().ok();
    let Some(seconds) = seconds.filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit())) else {
        // The original API answers this way too: the length is right, and text that is not a number counts as an instant in
        // the past.
        return Err(ApiError::new(
            error::Kind::Past,
            format!("`format` must be Unix seconds for type 2: {digits:?} is no number, so it is not later than now"),
        ));
    };
    Ok(seconds * 1_000)
}

/// A periodic schedule with a due time after `now_ms`.
fn periodic(format: Option<&Format<'_>>, timezone: Option<&str>, now_ms: u64) -> Result<Schedule, ApiError> {
    let expression = match format {
        Some(Format::Text(text)) => text.as_ref(),
        Some(Format::Integer(_)) | None => "",
    };
    if expression.is_empty() {
        return Err(ApiError::new(
            error::Kind::BadSchedule,
            "`format` must be a crontab line for type 1",
        ));
    }
    let names = ScheduleNames {
        line: "format",
        zone: "timezone",
    };
    let (expression, timezone) = crontab(expression, timezone, &names, now_ms)?;
    Ok(Schedule::Cron { expression, timezone })
}
