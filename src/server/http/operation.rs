//! The metadata of a route that cannot be derived from its handler's signature, such as path, scope and error codes.

use xcron_core::access::Scope;
use xcron_types::problem::Code;

/// One operation of the API. Its parameters, body and responses come from the signature of its handler.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operation {
    pub(crate) method: &'static str,
    /// The path template, with parameter names in braces.
    pub(crate) path: &'static str,
    /// The OpenAPI operation id. Must not change, because it is a metric label and a method name in generated clients.
    pub(crate) id: &'static str,
    pub(crate) summary: &'static str,
    /// The text for the API reference, in Markdown.
    pub(crate) description: &'static str,
    /// The scope that a token needs. `None`: no token is needed.
    pub(crate) scope: Option<Scope>,
    /// The error codes that the operation can return, besides [`COMMON`] and those of reading a body.
    pub(crate) problems: &'static [&'static [Code]],
    /// Example request bodies for the API reference. A test sends them, so they must be valid.
    pub(crate) examples: &'static [&'static str],
    /// Whether unknown query parameters are ignored and listed in a response header, instead of being rejected. Set
    /// this only for the read operations that are documented to accept them.
    pub(crate) is_lenient: bool,
}

impl Operation {
    pub(crate) const fn get(path: &'static str) -> Self {
        Self::new("GET", path, Some(Scope::Read))
    }

    /// A `GET` that needs no token.
    pub(crate) const fn public(path: &'static str) -> Self {
        Self::new("GET", path, None)
    }

    pub(crate) const fn post(path: &'static str) -> Self {
        Self::new("POST", path, Some(Scope::Write))
    }

    pub(crate) const fn put(path: &'static str) -> Self {
        Self::new("PUT", path, Some(Scope::Write))
    }

    pub(crate) const fn patch(path: &'static str) -> Self {
        Self::new("PATCH", path, Some(Scope::Write))
    }

    pub(crate) const fn delete(path: &'static str) -> Self {
        Self::new("DELETE", path, Some(Scope::Write))
    }

    const fn new(method: &'static str, path: &'static str, scope: Option<Scope>) -> Self {
        Self {
            method,
            path,
            id: "",
            summary: "",
            description: "",
            scope,
            problems: &[],
            examples: &[],
            is_lenient: false,
        }
    }

    /// Whether the operation is under `/v1/`, where errors are problem documents. Other operations use the error
    /// envelope of the original API.
    pub(crate) fn is_v1(&self) -> bool {
        self.path.starts_with("/v1/")
    }

    /// Whether the operation is included in the request metrics. Administration and monitoring are excluded, because
    /// their polling would dilute the error rate.
    pub(crate) fn is_measured(&self) -> bool {
        const PREFIXES: [&str; 5] = ["/xcron/", "/v1/tasks", "/v1/fires", "/v1/schedules", "/v1/operations"];
        const PATHS: [&str; 6] = [
            "/v1/runs",
            "/v1/stats",
            "/v1/events",
            "/v1/forecast",
            "/v1/export",
            "/v1/backup",
        ];
        PREFIXES.iter().any(|prefix| self.path.starts_with(prefix)) || PATHS.contains(&self.path)
    }
}

/// The error codes that every operation under `/v1/` can return.
pub(crate) const COMMON: &[Code] = &[
    // Returned for an unknown query parameter.
    Code::Malformed,
    Code::TooManyRequests,
    Code::Unauthorised,
    Code::NotAllowed,
    Code::BadHost,
    Code::ForeignOrigin,
    Code::ForeignHost,
    // Returned if a path parameter is empty or contains a slash.
    Code::NotFound,
    Code::MethodNotAllowed,
    Code::NotImplemented,
    Code::Unavailable,
];
/// The error codes of operations that read a request body.
pub(crate) const BODIES: &[Code] = &[Code::RequestTimeout, Code::TooLarge];
/// The error codes of operations that read data from a Raft group.
pub(crate) const READS: &[Code] = &[Code::Unknown];
/// The error codes of operations that write data to a Raft group.
pub(crate) const WRITES: &[Code] = &[Code::Unknown, Code::QuotaExceeded, Code::DiskReserve];
/// The error codes of operations that validate a task definition.
pub(crate) const DEFINITIONS: &[Code] = &[
    Code::BadSchedule,
    Code::Past,
    Code::BadUrl,
    Code::OtherNamespace,
    Code::NoPublicUrl,
    Code::UnknownCalendar,
    Code::BadTemplate,
    Code::BadNeeds,
    Code::PeriodConflict,
];

pub(crate) const ALIVE_PATH: &str = "/healthz";
pub(crate) const READY_PATH: &str = "/readyz";
pub(crate) const METRICS_PATH: &str = "/metrics";

/// Whether the path is a health check or the metrics page. These paths are exempt from limits that other routes have.
pub(crate) fn is_monitoring(path: &str) -> bool {
    [ALIVE_PATH, READY_PATH, METRICS_PATH].contains(&path)
}
