//! What a call says about itself. Beside each handler stands a [`Call`]: the routes, `/openapi.json`, `/docs` and the answer to an
//! unknown path are made from these declarations.
//!
//! `routes.rs` collects them, `document.rs` writes them as OpenAPI, `pages.rs` shows them to people.

use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::http::problem::codes::{self, Code};
use xcron_core::access::Scope;
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::form::task::{self, ID};
use xcron_types::limits::{LIST_TASKS_MAX, URL_BYTES_MAX};

pub(crate) mod document;
mod html;
pub(crate) mod ignored;
mod legacy;
mod normalize;
mod operations;
pub(crate) mod pages;
pub(crate) mod schema;
mod webhooks;

/// One call of the API.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) method: &'static str,
    /// With a name in braces for each part that varies.
    pub(crate) path: &'static str,
    /// A name for programs, the same as in the metrics.
    pub(crate) id: &'static str,
    /// What it does, in a few words.
    pub(crate) title: &'static str,
    /// What else a client should know. Code stands in back quotes.
    pub(crate) about: &'static str,
    pub(crate) parameters: &'static [Parameter],
    pub(crate) body: Option<Body>,
    /// The successful answers, and those that are no problem documents.
    pub(crate) answers: &'static [Answer],
    /// The scope that a caller needs; `None`: everybody may make the call.
    pub(crate) needs: Option<Scope>,
    /// The problems that it can answer with, besides [`COMMON`].
    pub(crate) problems: &'static [&'static [&'static Code]],
}

/// A value outside of the body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameter {
    pub(crate) place: Place,
    pub(crate) field: FormField,
    /// A value that works. A test sends it.
    pub(crate) example: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Path,
    Query,
    Header,
}

/// The JSON body of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Body {
    pub(crate) form: &'static Form,
    /// A merge patch: each field may be left out, and null restores its default.
    pub(crate) is_patch: bool,
    /// A list of such objects, or one on each line with the type `application/x-ndjson`.
    pub(crate) is_list: bool,
    /// Whether the body may be left out.
    pub(crate) is_optional: bool,
    /// Bodies that work. A test sends them.
    pub(crate) examples: &'static [&'static str],
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) about: &'static str,
    /// Name and meaning of each header.
    pub(crate) headers: &'static [(&'static str, &'static str)],
    pub(crate) content: Content,
    /// It has the form of the request: JSON, or lines of JSON.
    pub(crate) may_be_lines: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Content {
    /// JSON of this schema.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Text of this media type.
    Text(&'static str),
}

impl Call {
    pub(crate) const fn get(path: &'static str) -> Self {
        Self {
            needs: Some(Scope::Read),
            ..Self::new("GET", path)
        }
    }

    /// A call that needs no token.
    pub(crate) const fn public(path: &'static str) -> Self {
        Self {
            needs: None,
            ..Self::get(path)
        }
    }

    pub(crate) const fn post(path: &'static str) -> Self {
        Self::new("POST", path)
    }

    pub(crate) const fn new(method: &'static str, path: &'static str) -> Self {
        Self {
            method,
            path,
            id: "",
            title: "",
            about: "",
            parameters: &[],
            body: None,
            answers: &[],
            needs: Some(Scope::Write),
            problems: &[],
        }
    }

    /// Whether its errors are problem documents. Those of the other calls have the form of the original API.
    pub(crate) fn has_problems(&self) -> bool {
        self.path.starts_with("/v1/")
    }

    /// The parameters in the query string.
    pub(crate) fn query(&self) -> impl Iterator<Item = &'static FormField> {
        let in_query = self
            .parameters
            .iter()
            .filter(|parameter| parameter.place == Place::Query);
        in_query.map(|parameter| &parameter.field)
    }

    /// Whether it is about the tasks of one namespace.
    pub(crate) fn has_namespace(&self) -> bool {
        self.query().any(|field| field.name == NAMESPACE.field.name)
    }

    /// The error text for a parameter that it does not have.
    pub(crate) fn lacks(&self, name: &str) -> String {
        let names: Vec<_> = self.query().map(|field| format!("`{}`", field.name)).collect();
        let there = if names.is_empty() {
            "this call has none".to_owned()
        } else {
            format!("there are {}", names.join(", "))
        };
        format!("there is no parameter {name:?} here: {there}")
    }
}

impl Parameter {
    const fn new(place: Place, field: FormField, example: &'static str) -> Self {
        Self { place, field, example }
    }

    pub(crate) const fn path(name: &'static str, kind: FieldKind, about: &'static str, example: &'static str) -> Self {
        Self::new(Place::Path, FormField::required(name, kind, about), example)
    }

    pub(crate) const fn query(name: &'static str, kind: FieldKind, about: &'static str, example: &'static str) -> Self {
        Self::new(Place::Query, FormField::new(name, kind, about), example)
    }

    pub(crate) const fn header(
        name: &'static str,
        kind: FieldKind,
        about: &'static str,
        example: &'static str,
    ) -> Self {
        Self::new(Place::Header, FormField::new(name, kind, about), example)
    }
}

impl Body {
    pub(crate) const fn new(form: &'static Form, examples: &'static [&'static str]) -> Self {
        Self {
            form,
            is_patch: false,
            is_list: false,
            is_optional: false,
            examples,
        }
    }
}

impl Answer {
    /// JSON as `T` encodes it.
    pub(crate) const fn json<T: JsonSchema>(status: u16, about: &'static str) -> Self {
        Self {
            status,
            about,
            headers: &[],
            content: Content::Json(schema_of::<T>),
            may_be_lines: false,
        }
    }

    pub(crate) const fn text(media_type: &'static str, about: &'static str) -> Self {
        Self {
            status: 200,
            about,
            headers: &[],
            content: Content::Text(media_type),
            may_be_lines: false,
        }
    }

    #[must_use]
    pub(crate) const fn with_headers(self, headers: &'static [(&'static str, &'static str)]) -> Self {
        Self { headers, ..self }
    }
}

fn schema_of<T: JsonSchema>(schemas: &mut SchemaGenerator) -> Schema {
    schemas.subschema_for::<T>()
}

/// The id of a task in the path.
pub(crate) const TASK_ID: Parameter = Parameter::path("id", ID, "The id of the task", "clearing");
/// Every call on tasks has it.
pub(crate) const NAMESPACE: Parameter = Parameter::query(
    "namespace",
    task::NAMESPACE,
    "The namespace. Each has its own tasks and ids. Default: `default`",
    "default",
);
pub(crate) const CONSISTENCY: Parameter = Parameter::query(
    "consistency",
    FieldKind::Choice(|| vec!["linearizable", "stale"]),
    "`linearizable` (default) sees every change that was answered before. With `stale` any replica may answer",
    "stale",
);
pub(crate) const CACHED: Parameter = Parameter::query(
    "cached",
    FieldKind::Boolean,
    "With `true` the answer may be that of a recent request. Use it if you ask often",
    "true",
);
pub(crate) const IDEMPOTENCY_KEY: Parameter = Parameter::header(
    "Idempotency-Key",
    FieldKind::Pattern("^[!-~]([ -~]{0,253}[!-~])?$"),
    "Any text that names this one request. A request that is sent again with the same key is done once",
    "order-4711",
);
pub(crate) const LABEL: Parameter = Parameter::query(
    "label",
    FieldKind::List(&FieldKind::Pattern("^[^=]+=[^=]*$")),
    "Of tasks with this label. Given several times: with all of them",
    "team=billing",
);
pub(crate) const TARGET: Parameter = Parameter::query(
    "target",
    FieldKind::Text(URL_BYTES_MAX),
    "Of tasks that call this scheme, host and port",
    "http://127.0.0.1:9000",
);
pub(crate) const PAGE_SIZE: Parameter = Parameter::query(
    "page_size",
    FieldKind::Integer(1, LIST_TASKS_MAX as u64),
    "Most entries on the page. Default 50",
    "2",
);
pub(crate) const PAGE_TOKEN: Parameter = Parameter::query(
    "page_token",
    FieldKind::Text(1_024),
    "`next_page_token` of the page before",
    "",
);

/// The header of a list with more pages.
pub(crate) const NEXT_PAGE: (&str, &str) = ("Link", "The path of the next page (`rel=\"next\"`), if there is one");
/// The header of an answer about one task.
pub(crate) const REVISION: (&str, &str) = ("ETag", "The revision of the task in quotes");

/// The problems of every call below `/v1/`.
pub(crate) static COMMON: [&Code; 11] = [
    // Any call refuses a parameter that it does not have.
    &codes::MALFORMED,
    &codes::TOO_MANY_REQUESTS,
    &codes::UNAUTHORISED,
    &codes::NOT_ALLOWED,
    &codes::BAD_HOST,
    &codes::FOREIGN_ORIGIN,
    &codes::FOREIGN_HOST,
    // An empty part of a path, or one with a slash, is another path.
    &codes::NOT_FOUND,
    &codes::METHOD_NOT_ALLOWED,
    &codes::NOT_IMPLEMENTED,
    &codes::UNAVAILABLE,
];
/// The problems of reading something.
pub(crate) const READS: &[&Code] = &[&codes::MALFORMED, &codes::UNKNOWN];
/// The problems of a request with a body.
pub(crate) const BODIES: &[&Code] = &[
    &codes::MALFORMED,
    &codes::REQUEST_TIMEOUT,
    &codes::TOO_LARGE,
    &codes::TOO_MANY_REQUESTS,
];
/// The problems of changing something.
pub(crate) const WRITES: &[&Code] = &[
    &codes::MALFORMED,
    &codes::TOO_MANY_REQUESTS,
    &codes::UNKNOWN,
    &codes::QUOTA_EXCEEDED,
    &codes::DISK_RESERVE,
];
/// The problems of a definition.
pub(crate) const DEFINITIONS: &[&Code] = &[
    &codes::BAD_SCHEDULE,
    &codes::PAST,
    &codes::BAD_URL,
    &codes::OTHER_NAMESPACE,
];
