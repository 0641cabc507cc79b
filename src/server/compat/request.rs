//! Checks a request of the original API, without reading a clock.
//!
//! The order of the checks (size, JSON and types, `type`, format, URL, task id) is part of the API: doc/reference/original-api.md. A null counts as
//! absent, and unknown fields are ignored.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::value::RawValue;

use crate::http::ApiError;
use xcron_core::form::callback::{check_body_size, check_url};
use xcron_core::form::json::{integer, is_object, string};
use xcron_core::form::read::OPTIONS;
use xcron_core::form::schedule::{ScheduleNames, crontab};
use xcron_core::intent::is_past;
use xcron_core::task::{Api, Bounds, Callback, Definition, Delivery, HistoryLimit, Misfire, Overlap, Schedule};
use xcron_types::id::TaskId;
use xcron_types::json::{Invalid, JsonMembers, malformed, wrong_type};
use xcron_types::problem::Code;

mod options;

/// The fields of a createTask and of its callback, besides [`OPTIONS`].
pub(super) const CREATE_FIELDS: [&str; 6] = ["type", "format", "timezone", "task_id", "callback", "delivery"];
pub(super) const CALLBACK_FIELDS: [&str; 2] = ["url", "body"];

/// Digits of a timer's time: Unix seconds from 2001 to 2286.
const SECONDS_DIGITS: usize = 10;
/// The codes that have no problem code of their own.
const NOT_TEN_DIGITS: u16 = 1001;
const UNKNOWN_TYPE: u16 = 1020;

/// The body of a createTask, split into fields.
pub(super) struct CreateBody<'a> {
    fields: JsonMembers<'a>,
    callback: Result<JsonMembers<'a>, Invalid>,
}

/// A valid createTask.
pub(super) struct CreateRequest {
    /// The id that the client has chosen.
    pub(super) id: Option<TaskId>,
    pub(super) definition: Definition,
    /// Its time has passed. The request can still succeed if it repeats a create that was stored in time.
    pub(super) is_past: bool,
}

/// The fields of the original createTask. Each has the right JSON type, and no other check was made.
struct CreateFields<'a> {
    kind: Option<i64>,
    /// The digits, if it is an integer.
    format: Cow<'a, str>,
    timezone: Option<Cow<'a, str>>,
    task_id: Option<Cow<'a, str>>,
    delivery: Option<Cow<'a, str>>,
    url: Cow<'a, str>,
    /// The client's JSON object, byte for byte.
    body: &'a str,
}

impl<'a> CreateBody<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, Invalid> {
        let fields = JsonMembers::parse(bytes)?;
        let callback = fields.object("callback");
        Ok(Self { fields, callback })
    }

    /// Checks the request at `now_ms`. Also returns the fields that are ignored.
    pub(super) fn check(self, now_ms: u64) -> (Result<CreateRequest, ApiError>, Vec<String>) {
        let no_fields = JsonMembers::default();
        let callback = self.callback.as_ref().unwrap_or(&no_fields);
        let (mut options, mut ignored) = (Vec::new(), Vec::new());
        for (members, prefix, known) in [
            (&self.fields, "", &CREATE_FIELDS[..]),
            (callback, "callback.", &CALLBACK_FIELDS),
        ] {
            let others = members.0.iter().filter(|(name, _)| !known.contains(&&**name));
            // Sorted, and a repeated field has its last value.
            for (name, value) in others.map(|(name, value)| (name, *value)).collect::<BTreeMap<_, _>>() {
                let path = format!("{prefix}{name}");
                if OPTIONS.contains(&path.as_str()) && !name.contains('.') {
                    options.push((path, value));
                } else {
                    ignored.push(path);
                }
            }
        }
        let request = self.typed().and_then(|fields| {
            let mut request = fields.check(now_ms)?;
            if !options.is_empty() {
                ignored.extend(options::add_valid(&options, &mut request.definition)?);
            }
            request.definition.set_api(Api::Original);
            Ok(request)
        });
        (request, ignored)
    }

    fn typed(&self) -> Result<CreateFields<'a>, ApiError> {
        let [kind, format, timezone, task_id, _, delivery] = known(&self.fields, "", CREATE_FIELDS)?;
        let [url, body] = known(
            self.callback.as_ref().map_err(Clone::clone)?,
            "callback.",
            CALLBACK_FIELDS,
        )?;
        check_body_size(body.map_or(0, |body| body.get().len()))?;
        let kind = kind.map(|raw| integer(raw, "type", "an integer")).transpose()?;
        let kind = kind
            .map(str::parse)
            .transpose()
            .map_err(|_| malformed("`type` is out of range"))?;
        let format = match format {
            Some(raw) if raw.get().starts_with('"') || kind == Some(1) => string(raw, "format")?,
            Some(raw) => integer(raw, "format", "a string, or an integer for type 2")?.into(),
            None => Cow::default(),
        };
        if let Some(body) = body.filter(|body| !is_object(body)) {
            return Err(wrong_type("callback.body", "an object", body).into());
        }
        let text = |raw: Option<&'a RawValue>, field| raw.map(|raw| string(raw, field)).transpose();
        Ok(CreateFields {
            kind,
            format,
            timezone: text(timezone, "timezone")?,
            task_id: text(task_id, "task_id")?,
            delivery: text(delivery, "delivery")?,
            url: text(url, "callback.url")?.unwrap_or_default(),
            body: body.map_or("{}", RawValue::get),
        })
    }
}

/// The values of these fields. Rejects one that is given twice.
fn known<'a, const N: usize>(
    members: &JsonMembers<'a>,
    prefix: &str,
    names: [&str; N],
) -> Result<[Option<&'a RawValue>; N], Invalid> {
    let mut values = [None; N];
    for (name, value) in &members.0 {
        if let Some(at) = names.iter().position(|known| known == name)
            && values[at].replace(*value).is_some()
        {
            return Err(malformed(format!("`{prefix}{name}` is given twice")));
        }
    }
    Ok(values.map(|value| value.filter(|raw| raw.get() != "null")))
}

impl CreateFields<'_> {
    fn check(self, now_ms: u64) -> Result<CreateRequest, ApiError> {
        let schedule = match self.kind {
            Some(1) => recurring(&self.format, self.timezone.as_deref(), now_ms)?,
            Some(2) => once(&self.format)?,
            _ => {
                let message = "`type` must be 1 (recurring: `format` is a cron expression) or 2 (timer: `format` is Unix seconds)";
                return Err(ApiError::malformed(message).with_original_code(UNKNOWN_TYPE));
            }
        };
        let is_past = matches!(schedule, Schedule::Once { at_ms } if is_past(at_ms, now_ms));
        let (id, delivery) = match self.check_rest() {
            // The error about the time goes first, unless the request can be the repetition of a stored create.
            Err(_) | Ok((None, _)) if is_past => {
                let message = format!("`format` is in the past: the current time is {}", in_seconds(now_ms));
                return Err(ApiError::new(Code::Past, message));
            }
            rest => rest?,
        };
        let definition = Definition {
            outset: None,
            period: None,
            overdue_after_ms: None,
            unexpected_api: None,
            owner: None,
            name: String::new(),
            labels: Vec::new(),
            bounds: Bounds::default(),
            misfire: Misfire::default(),
            overlap: Overlap::default(),
            flow: None,
            history: HistoryLimit::default(),
            retry: None,
            retention_ms: None,
            schedule,
            callback: Callback {
                url: self.url.into_owned(),
                body: self.body.as_bytes().to_vec(),
                ..Callback::default()
            },
            delivery,
        };
        Ok(CreateRequest {
            id,
            definition,
            is_past,
        })
    }

    /// The fields that are checked after the schedule, in this order.
    fn check_rest(&self) -> Result<(Option<TaskId>, Delivery), ApiError> {
        check_url(&self.url)?;
        let id = self.task_id.as_deref().map(task_id).transpose()?;
        let delivery = self.delivery.as_deref().map(str::parse).transpose();
        let delivery = delivery.map_err(|error| malformed(format!("`delivery` {error}")))?;
        Ok((id, delivery.unwrap_or_default()))
    }
}

fn once(digits: &str) -> Result<Schedule, ApiError> {
    if digits.len() != SECONDS_DIGITS {
        let message = format!("`format` must be Unix seconds with exactly {SECONDS_DIGITS} digits for type 2");
        return Err(ApiError::malformed(message).with_original_code(NOT_TEN_DIGITS));
    }
    match digits.parse::<u64>() {
        Ok(seconds) if !digits.starts_with('+') => Ok(Schedule::Once { at_ms: seconds * 1_000 }),
        // As in the original API, a string of the right length that is not a number counts as a time in the past.
        _ => Err(ApiError::new(
            Code::Past,
            format!("`format` must be a future time in Unix seconds for type 2, but {digits:?} is not a number"),
        )),
    }
}

fn recurring(expression: &str, timezone: Option<&str>, now_ms: u64) -> Result<Schedule, ApiError> {
    if expression.is_empty() {
        return Err(ApiError::new(
            Code::BadSchedule,
            "`format` must be a cron expression for type 1",
        ));
    }
    let names = ScheduleNames {
        line: "format",
        zone: "timezone",
    };
    let (expression, timezone) = crontab(expression, timezone, &names, now_ms)?;
    Ok(Schedule::Cron { expression, timezone })
}

/// Reads the task id in the body of a deleteTask or a queryTask.
pub(super) fn id(bytes: &[u8]) -> Result<TaskId, ApiError> {
    let [id] = known(&JsonMembers::parse(bytes)?, "", ["task_id"])?;
    let id = id.ok_or_else(|| malformed("`task_id` is required"))?;
    task_id(&string(id, "task_id")?)
}

pub(super) fn task_id(text: &str) -> Result<TaskId, ApiError> {
    TaskId::parse(text).map_err(|error| ApiError::malformed(format!("task_id {error}")))
}

/// A time in Unix seconds, as `/xcron/` writes it.
pub(super) fn in_seconds(ms: u64) -> String {
    (ms / 1_000).to_string()
}
