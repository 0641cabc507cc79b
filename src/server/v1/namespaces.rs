//! `/v1/namespaces` and `/v1/default-quota`: the quotas of namespaces, and how much of them is used. `core/quota.rs` has their
//! meaning.

use axum::extract::rejection::PathRejection;
use axum::extract::{Path, Request, State};
use axum::response::Response;
use hyper::{StatusCode, Uri};
use schemars::JsonSchema;
use serde::Serialize;

use crate::auth::audit::Made;
use crate::auth::team::{ONLY, only};
use crate::compat::envelope::respond;
use crate::http::body::WholeBody;
use crate::http::call::read;
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind};
use crate::http::problem::{self, codes};
use crate::http::routes::Routes;
use crate::openapi::{Answer, BODIES, Body, Call, Parameter};
use crate::v1::directory::{edit, known};
use crate::{ApiState, Shared};
use xcron_core::access::Scope;
use xcron_core::directory::{Directory, Edit};
use xcron_core::form::fields::Fields;
use xcron_core::form::invalid::{Invalid, malformed};
use xcron_core::form::table::{FieldKind, Form, FormField};
use xcron_core::form::task::NAMESPACE;
use xcron_core::quota::FullQuota;
use xcron_types::id::Namespace;

const PENDING_MAX: u64 = 1 << 40;
/// Highest limit on creates, attempts and callbacks.
const COUNT_MAX: u64 = 1_000_000;
const TASK_BYTES_MAX: u64 = 1 << 30;
const NAME: Parameter = Parameter::path("name", NAMESPACE, "The name of the namespace", "billing");
const FIELDS: Form = Form::new(
    "Quota",
    &[
        FormField::new(
            "pending",
            FieldKind::Integer(1, PENDING_MAX),
            "Most tasks that wait for a due time",
        ),
        FormField::new(
            "creates_per_second",
            FieldKind::Integer(1, COUNT_MAX),
            "Most tasks that are created in a second",
        ),
        FormField::new(
            "task_bytes",
            FieldKind::Integer(1, TASK_BYTES_MAX),
            "Most bytes of one task, with its URL, headers and body",
        ),
        FormField::new(
            "attempts_per_second",
            FieldKind::Integer(1, COUNT_MAX),
            "Most attempts that begin in a second",
        ),
        FormField::new(
            "callbacks_in_flight",
            FieldKind::Integer(1, COUNT_MAX),
            "Most callbacks at the same time",
        ),
    ],
);

static LIST: Call = Call {
    id: "namespaces",
    title: "Lists the namespaces with quotas",
    about: "With a namespace it lists that one, even if it has no quota of its own.",
    parameters: &[ONLY],
    answers: &[Answer::json::<Listed<'_>>(200, "The namespaces, by name")],
    ..Call::get("/v1/namespaces")
};
static SHOW: Call = Call {
    id: "getNamespace",
    title: "Shows the quota of a namespace, and how much of it is used",
    parameters: &[NAME, ONLY],
    answers: &[Answer::json::<Shown<'_>>(
        200,
        "Its quota. A namespace without one is shown too",
    )],
    problems: &[&[&codes::MALFORMED]],
    ..Call::get("/v1/namespaces/{name}")
};
static PUT: Call = Call {
    id: "putNamespace",
    title: "Sets the quota of a namespace",
    about: "It holds in the whole cluster. A namespace may pass it by what is accepted in two seconds. A limit that is left out is \
            removed: then that of the default quota holds.",
    parameters: &[NAME],
    body: Some(Body::new(
        &FIELDS,
        &[
            r#"{"pending":1000000,"creates_per_second":500,"task_bytes":4096}"#,
            "{}",
        ],
    )),
    answers: &[Answer::json::<Shown<'_>>(200, "The new quota")],
    needs: Some(Scope::Admin),
    problems: &[BODIES, &[&codes::NAME_TAKEN, &codes::UNKNOWN]],
    ..Call::new("PUT", "/v1/namespaces/{name}")
};
static SHOW_DEFAULT: Call = Call {
    id: "getDefaultQuota",
    title: "Shows the default quota",
    answers: &[Answer::json::<ShownDefault>(200, "The default quota")],
    ..Call::get("/v1/default-quota")
};
static PUT_DEFAULT: Call = Call {
    id: "putDefaultQuota",
    title: "Sets the default quota",
    about: "Each of its limits holds for every namespace that does not have that limit itself, `default` included. A limit that is \
            left out is removed.",
    body: Some(Body::new(
        &FIELDS,
        &[r#"{"attempts_per_second":500,"callbacks_in_flight":200}"#, "{}"],
    )),
    answers: &[Answer::json::<ShownDefault>(200, "The new default quota")],
    needs: Some(Scope::Admin),
    problems: &[BODIES, &[&codes::UNKNOWN]],
    ..Call::new("PUT", "/v1/default-quota")
};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .on(&LIST, list)
        .on(&SHOW, show)
        .on(&PUT, put)
        .on(&SHOW_DEFAULT, show_default)
        .on(&PUT_DEFAULT, put_default)
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Namespaces")]
struct Listed<'a> {
    namespaces: Vec<Shown<'a>>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Namespace")]
struct Shown<'a> {
    name: &'a str,
    /// The limits that it has itself.
    quota: ShownQuota,
    /// The limits that hold: its own, and for the rest those of the default quota.
    effective: ShownQuota,
    /// Tasks that wait for a due time, about a second ago. Null unless they are counted for a quota.
    pending: Option<u64>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "NamespaceQuota")]
struct ShownQuota {
    pending: Option<u64>,
    creates_per_second: Option<u32>,
    task_bytes: Option<u32>,
    attempts_per_second: Option<u32>,
    callbacks_in_flight: Option<u32>,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "DefaultQuota")]
struct ShownDefault {
    quota: ShownQuota,
}

impl From<FullQuota> for ShownQuota {
    fn from(quota: FullQuota) -> Self {
        Self {
            pending: quota.pending,
            creates_per_second: quota.creates_per_second,
            task_bytes: quota.task_bytes,
            attempts_per_second: quota.attempts_per_second,
            callbacks_in_flight: quota.callbacks_in_flight,
        }
    }
}

impl<'a> Shown<'a> {
    fn new(api: &ApiState, directory: &Directory, name: &'a str) -> Self {
        Self {
            name,
            quota: directory.own_quota(name).into(),
            effective: directory.quota(name).into(),
            pending: api.tasks.pending_of(name),
        }
    }
}

type Name = Result<Path<String>, PathRejection>;

fn named(name: Name) -> Result<Namespace, ApiError> {
    let Path(name) = name.map_err(|error| malformed(format!("the name in the path: {error}")))?;
    Namespace::parse(&name).map_err(|error| malformed(format!("the name of a namespace {error}")).into())
}

fn json(value: &impl Serialize) -> Response {
    respond(
        StatusCode::OK,
        serde_json::to_vec(value).expect("plain structs always encode"),
    )
}

/// `GET /v1/namespaces`.
async fn list(State(api): Shared, uri: Uri) -> Response {
    listed(&api, &uri).unwrap_or_else(|error| problem::of(&error))
}

fn listed(api: &ApiState, uri: &Uri) -> Result<Response, ApiError> {
    let (only, directory) = (only(uri.query())?, known(api)?);
    let show = |name| Shown::new(api, &directory, name);
    let namespaces = match &only {
        Some(only) => vec![show(only.as_str())],
        None => directory
            .with_quotas()
            .into_iter()
            .map(String::as_str)
            .map(show)
            .collect(),
    };
    Ok(json(&Listed { namespaces }))
}

/// `GET /v1/namespaces/{name}`.
async fn show(State(api): Shared, name: Name, uri: Uri) -> Response {
    let shown = named(name).and_then(|name| match only(uri.query())? {
        Some(only) if only != name => {
            let message = format!("the request is for the namespace {only} alone, and its path names {name}");
            Err(ApiError::new(Kind::NotAllowed, message))
        }
        _ => shown(&api, &name),
    });
    shown.unwrap_or_else(|error| problem::of(&error))
}

fn shown(api: &ApiState, name: &Namespace) -> Result<Response, ApiError> {
    let directory = known(api)?;
    Ok(json(&Shown::new(api, &directory, name.as_str())))
}

/// `PUT /v1/namespaces/{name}`.
async fn put(State(api): Shared, name: Name, request: Request) -> Response {
    let changed = async {
        let name = named(name)?;
        let made = set(&api, Some(&name), request).await?;
        shown(&api, &name).map(|answer| made.on(answer))
    };
    changed.await.unwrap_or_else(|error| problem::of(&error))
}

/// `GET /v1/default-quota`.
async fn show_default(State(api): Shared) -> Response {
    shown_default(&api).unwrap_or_else(|error| problem::of(&error))
}

fn shown_default(api: &ApiState) -> Result<Response, ApiError> {
    let quota = known(api)?.default_quota.into();
    Ok(json(&ShownDefault { quota }))
}

/// `PUT /v1/default-quota`.
async fn put_default(State(api): Shared, request: Request) -> Response {
    let made = set(&api, None, request).await;
    let changed = made.and_then(|made| Ok(made.on(shown_default(&api)?)));
    changed.unwrap_or_else(|error| problem::of(&error))
}

/// Sets the quota of a namespace, or the default quota.
async fn set(api: &ApiState, name: Option<&Namespace>, request: Request) -> Result<Made, ApiError> {
    let context = Context::of(&request, api.entropy.as_ref());
    let WholeBody {
        bytes,
        reservation: _reservation,
    } = read(request, &context).await?;
    let full = "as many namespaces have quotas as can: remove that of another one, and use the default quota";
    let quota = quota(&bytes)?;
    edit(
        api,
        context.limit,
        Edit::quota(name.map(Namespace::to_string), quota),
        full,
    )
    .await?;
    Ok(Made(format!("quota {}", serde_json::json!(quota)).into()))
}

fn quota(body: &[u8]) -> Result<FullQuota, Invalid> {
    let fields = Fields::of_request(body, &FIELDS)?;
    let count = |name, most| -> Result<Option<u32>, Invalid> {
        let count = fields.integer(name, 1..=most)?;
        Ok(count.and_then(|count| u32::try_from(count).ok()))
    };
    Ok(FullQuota {
        pending: fields.integer("pending", 1..=PENDING_MAX)?,
        creates_per_second: count("creates_per_second", COUNT_MAX)?,
        task_bytes: count("task_bytes", TASK_BYTES_MAX)?,
        attempts_per_second: count("attempts_per_second", COUNT_MAX)?,
        callbacks_in_flight: count("callbacks_in_flight", COUNT_MAX)?,
    })
}
