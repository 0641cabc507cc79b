//! The HTTP request that a task sends.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize};

use crate::json::{Duration, RawJson};
use crate::limits::{BODY_BYTES_MAX, HEADERS_MAX, POINTER_BYTES_MAX, SUCCESS_VALUES_MAX, URL_BYTES_MAX};
use crate::named_enum;
use crate::v1::declare::{ID_PATTERN, object, setters};

object! {
    /// The HTTP request that each run sends.
    #[schemars(extend("required" = ["url"]))]
    pub struct Callback {
        /// An `http://` or `https://` URL without a user name or password. A token with the scope `read` sees secrets in its query
        /// as `***`.
        #[schemars(length(max = URL_BYTES_MAX))]
        url: String => String,
        /// The HTTP method. Default: `POST`.
        method: Option<Method> => Method,
        /// Up to 32 extra headers, 8 KiB in total. Responses show secret values as `***`; send `***` back to keep a stored value.
        #[schemars(extend("maxProperties" = HEADERS_MAX))]
        headers: BTreeMap<String, String> => BTreeMap<String, Option<String>>,
        /// Names in `headers` whose values are secret, in addition to those that are recognized by name, such as `authorization`.
        secret_headers: Vec<String> => Vec<String>,
        /// Any JSON value up to 64 KiB, sent byte for byte. Default: `{}` for `POST`, `PUT` and `PATCH`, otherwise no body. A patch
        /// merges an object into the stored one.
        body: Option<RawJson> => RawJson,
        /// A text body, instead of `body`.
        #[schemars(length(max = BODY_BYTES_MAX))]
        body_text: Option<String> => String,
        /// A binary body in base64, instead of `body`.
        #[schemars(pattern("^([A-Za-z0-9+/]{4})*([A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$"))]
        body_base64: Option<String> => String,
        /// The `content-type` header, up to 1,024 bytes. Default: `application/json` for `body`, `text/plain; charset=utf-8` for
        /// `body_text`, `application/octet-stream` for `body_base64`.
        #[schemars(pattern("^[ -~]+$"))]
        content_type: Option<String> => String,
        /// The timeout of one attempt, up to `10m`. Default: the setting `fire.timeout_ms`.
        timeout: Option<Duration> => Duration,
        /// The response statuses that count as delivered, such as `["2xx", 409]`. Default: `["2xx"]`.
        #[schemars(length(min = 1))]
        success: Option<Vec<StatusPattern>> => Vec<StatusPattern>,
        /// A condition on the response's JSON body, checked after the status has passed. If it is not met, the attempt fails with the
        /// reason `rejected`, and is retried like a 500.
        success_if: Option<SuccessIf> => SuccessIfPatch,
        /// Which attempts keep their response or error in the history. Default: the setting `fire.capture`.
        capture: Option<Capture> => Capture,
        /// Makes each run a long job: the receiver responds with 202, and reports the result later. Cannot be combined with
        /// `at_most_once`.
        completion: Option<Completion> => CompletionPatch,
        /// Sends runs that are due together in one request, as a JSON array. Needs a JSON `body`, and cannot be combined with
        /// `at_most_once`, `completion`, `period`, `success_if` or `template`.
        batch: Option<Batching> => BatchingPatch,
        /// Replace placeholders such as `{{due:%Y-%m-%d}}` in the body, the header values, and the URL's path and query.
        /// Default: `true` for a recurring task without `batch`, where unknown placeholders stay as they are, and else `false`.
        template: Option<bool> => bool,
        /// The name of a secret that signs each request, in place of its target's secret. `xcron secret` prints either.
        #[schemars(pattern(ID_PATTERN))]
        sign_with: Option<String> => String,
        /// A second request that notifies you of each run's outcome.
        on_result: Option<OnResult> => OnResultPatch,
    }

    /// A merge patch of `callback`. Setting one kind of body removes the others.
    pub struct CallbackPatch {}
}

impl CallbackPatch {
    setters! {
        with_url(url: String),
        with_body(body: RawJson),
    }
}

impl Callback {
    /// A `POST` of `{}` to this URL.
    pub fn new(url: impl Into<String>) -> Self {
        Self {
            url: url.into(),
            ..Self::default()
        }
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn with_body(mut self, body: impl Into<RawJson>) -> Self {
        self.body = Some(body.into());
        self
    }

    setters! {
        with_method(method: Method),
        with_timeout(timeout: Duration),
        with_completion(completion: Completion),
        with_batch(batch: Batching),
        with_template(template: bool),
        with_sign_with(sign_with: String),
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.insert(name.into(), value.into());
        self
    }
}

object! {
    /// A condition on the JSON body of a response.
    #[schemars(extend("required" = ["pointer", "in"]))]
    pub struct SuccessIf {
        /// The JSON Pointer (RFC 6901) of a value in the body, such as `/code`. The empty pointer selects the whole body.
        #[schemars(length(max = POINTER_BYTES_MAX), pattern("^(/([^~]|~[01])*)?$"))]
        pointer: Option<String> => String,
        /// The values that count as success: strings, numbers, booleans or `null`. `200` equals `200.0`, but not `"200"`.
        #[serde(rename = "in")]
        #[schemars(length(min = 1, max = SUCCESS_VALUES_MAX))]
        values: Vec<RawJson> => Vec<RawJson>,
    }

    /// A merge patch of `callback.success_if`.
    pub struct SuccessIfPatch {}
}

object! {
    /// The limits of a long job.
    #[schemars(extend("required" = ["timeout"]))]
    pub struct Completion {
        /// How long the job may run before it fails with `job_timeout`: from `1s` to `7d`.
        timeout: Option<Duration> => Duration,
        /// How long the job may go without a report before it fails with `heartbeat_lost`: from `1s` to `timeout`.
        /// Default: what the job's reports declare, which is a minute for the worker and the SDKs, or else no limit.
        heartbeat: Option<Duration> => Duration,
        /// Whether a job that was accepted and has failed is tried again, according to the task's `retry`. Default: `false`.
        rerun: Option<bool> => bool,
    }

    /// A merge patch of `callback.completion`.
    pub struct CompletionPatch {}
}

impl Completion {
    setters! {
        with_timeout(timeout: Duration),
        with_heartbeat(heartbeat: Duration),
        with_rerun(rerun: bool),
    }
}

object! {
    /// The limits of batch delivery.
    pub struct Batching {
        /// The most runs in one request, from 1 to 1,000. Default: 1,000.
        #[schemars(range(min = 1, max = crate::limits::BATCHED_RUNS_MAX))]
        max: Option<u32> => u32,
    }

    /// A merge patch of `callback.batch`.
    pub struct BatchingPatch {}
}

named_enum! {
    /// Which attempts keep their response or error: those that failed, all, or none.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Capture {
        #[default]
        Failures = "failures",
        Always = "always",
        Never = "never",
    }
}

object! {
    /// Where to send the outcome of each run.
    #[schemars(extend("required" = ["url"]))]
    pub struct OnResult {
        /// The URL that receives the outcome in a `POST`.
        #[schemars(length(max = URL_BYTES_MAX))]
        url: String => String,
        /// The verdicts to notify of. Default: `delivered`, `failed` and `skipped`.
        #[schemars(length(min = 1))]
        when: Option<Vec<NotifyOn>> => Vec<NotifyOn>,
    }

    /// A merge patch of `callback.on_result`.
    pub struct OnResultPatch {}
}

named_enum! {
    /// A verdict that `on_result` can be notified of. A cancelled run has no notification.
    #[non_exhaustive]
    pub enum NotifyOn {
        Delivered = "delivered",
        Failed = "failed",
        Skipped = "skipped",
    }
}

named_enum! {
    /// The HTTP method of a callback.
    #[derive(Default)]
    #[non_exhaustive]
    pub enum Method {
        #[default]
        Post = "POST",
        Put = "PUT",
        Patch = "PATCH",
        Delete = "DELETE",
        Get = "GET",
        Head = "HEAD",
    }
}

/// An HTTP status from 200 to 599, or one of the classes `2xx`, `4xx` and `5xx`. Read from a string or a number, and written as a string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
#[allow(clippy::exhaustive_structs, reason = "it is only its text")]
pub struct StatusPattern(pub String);

impl From<u16> for StatusPattern {
    fn from(status: u16) -> Self {
        Self(status.to_string())
    }
}

impl From<&str> for StatusPattern {
    fn from(pattern: &str) -> Self {
        Self(pattern.to_owned())
    }
}

impl<'de> Deserialize<'de> for StatusPattern {
    /// Accepts any string or unsigned integer. The server checks the value when it validates the task.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Status;
        impl Visitor<'_> for Status {
            type Value = StatusPattern;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(r#"a status such as 200 or "2xx""#)
            }

            fn visit_u64<E>(self, status: u64) -> Result<StatusPattern, E> {
                Ok(StatusPattern(status.to_string()))
            }

            fn visit_str<E>(self, pattern: &str) -> Result<StatusPattern, E> {
                Ok(pattern.into())
            }
        }
        deserializer.deserialize_any(Status)
    }
}

impl JsonSchema for StatusPattern {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "StatusPattern".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"anyOf": [
            {"type": "integer", "minimum": 200, "maximum": 599},
            {"type": "string", "pattern": "^([245]xx|[2-5][0-9][0-9])$"},
        ]})
    }
}
