//! Tasks under `/v1/tasks`: create, show, replace, change, delete, and the actions on one task. `core/form/` reads and shows a
//! definition, `v1/task.rs` renders the answer.

use std::convert::Infallible;
use std::future::Future;
use std::time::Duration;

use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{ETAG, HeaderMap, HeaderValue, LOCATION};
use schemars::JsonSchema;
use serde::Serialize;

use crate::auth::url_visibility::sight_of;
use crate::compat::envelope::respond;
use crate::compat::request;
use crate::http::body::WholeBody;
use crate::http::call::{consistency, namespace, random_id, read, write};
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind, Words};
use crate::http::problem::codes;
use crate::http::routes::Routes;
use crate::http::{call, problem};
use crate::openapi::{
    Answer, BODIES, Body, CONSISTENCY, Call, DEFINITIONS, IDEMPOTENCY_KEY, NAMESPACE, Parameter, READS, REVISION,
    TASK_ID, WRITES,
};
use crate::{ApiState, Shared};
use dry_run::{DRY_RUN, WrittenOrExplained, is_dry_run};
use task::{TaskFields, Written as WrittenFields};
use xcron_cluster::router::Consistency;
use xcron_core::form::read as form;
use xcron_core::form::table::FieldKind;
use xcron_core::form::task::{DEFINITION, TASK};
use xcron_core::intent::{Intent, Written};
use xcron_types::id::TaskId;
use xcron_types::instant::rfc3339_ms;

pub use batch::BatchPlaces;
pub use forecast::Forecasts;

mod action;
pub(crate) mod audit;
mod backfill;
pub(crate) mod backup;
mod batch;
mod bulk;
pub(crate) mod cluster;
pub(crate) mod directory;
mod dry_run;
mod events;
mod explain;
pub(crate) mod export;
mod failed;
mod fires;
pub(crate) mod flows;
mod forecast;
mod headers;
pub(crate) mod limits;
mod list;
pub(crate) mod namespaces;
mod operations;
pub(crate) mod page_tokens;
mod paging;
mod redrive;
pub(crate) mod secrets;
mod sizes;
mod task;
pub(crate) mod tokens;
pub(crate) mod verify;

/// The task that a request is about: its id stands in the path, and its namespace in the query string. Handlers look at an error
/// in it after they have read the body.
struct TaskInPath(Result<TaskId, ApiError>);

pub(crate) fn routes() -> Routes {
    Routes::default()
        .on(&list::LIST, list::tasks)
        .on(&CREATE, create)
        .on(&batch::BATCH, batch::tasks)
        .on(&SHOW, show)
        .on(&PUT, put)
        .on(&PATCH, patch)
        .on(&DELETE, delete)
        .on(&fires::FIRES, fires::fires)
        .on(&explain::EXPLAIN, explain::task)
        .on(&explain::PREVIEW, explain::preview)
        .on(&events::EVENTS, events::events)
        .on(&bulk::BULK, bulk::bulk)
        .on(&operations::LIST, operations::list)
        .on(&operations::SHOW, operations::show)
        .on(&operations::CANCEL, operations::cancel)
        .on(&forecast::FORECAST, forecast::forecast)
        .merge(action::routes())
        .on(&backfill::BACKFILL, backfill::backfill)
        .on(&failed::FAILED, failed::fires)
        .on(&redrive::REDRIVE, redrive::redrive)
}

const IF_MATCH: Parameter = Parameter::header(
    "If-Match",
    FieldKind::Pattern("^(\\*|\"[1-9][0-9]{0,8}\")$"),
    "Only if the task still has this revision, as `ETag` has it",
    "*",
);
const IF_NONE_MATCH: Parameter = Parameter::header(
    "If-None-Match",
    FieldKind::Pattern("^\\*$"),
    "With `*`: only if there is no such task",
    "",
);
/// The headers of an answer with a new task.
const CREATED: &[(&str, &str)] = &[REVISION, ("Location", "The path of the task")];

static CREATE: Call = Call {
    id: "postTask",
    title: "Creates a task",
    about: "Choose an `id` that says what the task is: then the request can be sent again after any failure. The same request gets \
            the same success, and makes no second task.",
    parameters: &[NAMESPACE, DRY_RUN, IDEMPOTENCY_KEY, sizes::IMPORT],
    body: Some(Body::new(
        &TASK,
        &[
            r#"{"schedule":{"after":"5s"},"callback":{"url":"http://127.0.0.1:9000/"}}"#,
            r#"{"id":"price-4711","schedule":{"at":"2027-01-01T08:00:00Z"},"callback":{"url":"http://127.0.0.1:9000/price","body":{"sku":4711}}}"#,
            r#"{"id":"invoices","name":"invoice run","labels":{"team":"billing"},"schedule":{"cron":"0 9 * * MON-FRI","timezone":"Europe/Berlin"},"callback":{"url":"https://billing.example/run","headers":{"x-api-key":"k"},"timeout":"30s"},"retry":{"max_attempts":4},"overlap":"queue_one"}"#,
        ],
    )),
    answers: &[
        Answer::json::<WrittenFields<'_>>(201, "The task is stored").with_headers(CREATED),
        Answer::json::<WrittenOrExplained<'_>>(200, "The same task was stored before").with_headers(&[REVISION]),
    ],
    problems: &[BODIES, WRITES, DEFINITIONS, &[&codes::ID_TAKEN]],
    ..Call::post("/v1/tasks")
};
static SHOW: Call = Call {
    id: "getTask",
    title: "Shows a task with its state and its latest outcomes",
    about: "Unknown parameters are ignored; the header `xcron-ignored-parameters` names them.",
    parameters: &[TASK_ID, NAMESPACE, CONSISTENCY],
    answers: &[Answer::json::<TaskFields<'_>>(200, "The task").with_headers(&[REVISION])],
    problems: &[READS, &[&codes::TASK_NOT_FOUND]],
    ..Call::get("/v1/tasks/{id}")
};
static PUT: Call = Call {
    id: "putTask",
    title: "Replaces a task, or creates it",
    about: "After the answer no attempt of the old definition starts. A write that changes nothing is a success and leaves the \
            revision as it is.",
    parameters: &[
        TASK_ID,
        NAMESPACE,
        DRY_RUN,
        IF_MATCH,
        IF_NONE_MATCH,
        IDEMPOTENCY_KEY,
        sizes::IMPORT,
    ],
    body: Some(Body::new(
        &DEFINITION,
        &[r#"{"schedule":{"every":"1h"},"callback":{"url":"http://127.0.0.1:9000/clear","body":{"day":"new"}}}"#],
    )),
    answers: &[
        Answer::json::<WrittenOrExplained<'_>>(200, "The task has this definition").with_headers(&[REVISION]),
        Answer::json::<WrittenFields<'_>>(201, "There was no such task: it is created").with_headers(CREATED),
    ],
    problems: &[
        BODIES,
        WRITES,
        DEFINITIONS,
        // With `If-Match`.
        &[
            &codes::TASK_NOT_FOUND,
            &codes::OUTDATED,
            &codes::EXISTS,
            &codes::DELETED,
            &codes::FINISHED,
        ],
    ],
    ..Call::new("PUT", "/v1/tasks/{id}")
};
static PATCH: Call = Call {
    id: "patchTask",
    title: "Changes single fields of a task",
    about: "A JSON merge patch (RFC 7396): a field that is not named stays as it is, and null restores its default. `schedule` is \
            replaced as a whole.",
    parameters: &[TASK_ID, NAMESPACE, DRY_RUN, IF_MATCH, IDEMPOTENCY_KEY],
    body: Some(Body {
        is_patch: true,
        ..Body::new(&DEFINITION, &[r#"{"callback":{"body":{"day":null,"night":1}}}"#])
    }),
    answers: &[Answer::json::<WrittenOrExplained<'_>>(200, "The task has these fields").with_headers(&[REVISION])],
    problems: &[
        BODIES,
        WRITES,
        DEFINITIONS,
        &[
            &codes::TASK_NOT_FOUND,
            &codes::OUTDATED,
            &codes::EXISTS,
            &codes::FINISHED,
        ],
    ],
    ..Call::new("PATCH", "/v1/tasks/{id}")
};
static DELETE: Call = Call {
    id: "dropTask",
    title: "Deletes a task",
    about: "After the answer no further request of the task is sent. Repeated within the retention, it is the same success.",
    parameters: &[TASK_ID, NAMESPACE, IF_MATCH],
    answers: &[Answer::json::<Deleted>(200, "The task is deleted").with_headers(&[REVISION])],
    problems: &[
        WRITES,
        &[
            &codes::TASK_NOT_FOUND,
            &codes::OUTDATED,
            &codes::EXISTS,
            &codes::BAD_SCHEDULE,
        ],
    ],
    ..Call::new("DELETE", "/v1/tasks/{id}")
};

#[derive(Serialize, JsonSchema)]
struct Deleted {
    deleted: bool,
}

impl TaskInPath {
    fn read(id: Result<Path<String>, PathRejection>, query: &str) -> Result<TaskId, ApiError> {
        let unreadable = |error| ApiError::new(Kind::Malformed, format!("the task's id in the path: {error}"));
        let Path(id) = id.map_err(unreadable)?;
        Ok(request::task_id(&id, "id")?.within(&namespace(query)?))
    }
}

impl<S: Send + Sync> FromRequestParts<S> for TaskInPath {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Infallible> {
        let id = Path::from_request_parts(parts, state).await;
        Ok(Self(Self::read(id, parts.uri.query().unwrap_or_default())))
    }
}

/// The words of the error texts, for a call that does this.
fn words(done: &'static str) -> Words {
    Words {
        done,
        id: "id",
        instant: "schedule.at",
        format_instant: rfc3339_ms,
        if_unknown: "Sending the same request again is safe; or read the task first".to_owned(),
    }
}

/// A successful answer: the HTTP status, the task's revision for the `ETag`, and the JSON.
struct Success {
    status: StatusCode,
    revision: u32,
    /// Path of the task, if it is new.
    location: Option<String>,
    json: Vec<u8>,
}

impl Success {
    /// The answer to a write.
    fn written(id: &TaskId, written: Written) -> Self {
        let status = if written.is_new {
            StatusCode::CREATED
        } else {
            StatusCode::OK
        };
        Self {
            status,
            revision: written.revision,
            location: written.is_new.then(|| task::path(id)),
            json: task::written(id, written.revision),
        }
    }
}

/// `POST /v1/tasks`.
async fn create(State(api): Shared, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, &CREATE, async {
        let key = headers::idempotency_key(request.headers())?;
        let is_dry_run = is_dry_run(&request, &CREATE)?;
        let is_import = sizes::is_import(&request);
        let namespace = namespace(request.uri().query().unwrap_or_default())?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let (id, definition) = form::new_task(&bytes, &namespace, api.clock.wall_ms())?;
        drop(bytes);
        let id = match (id, key) {
            (Some(id), _) => Some(id),
            // The id is made from the key, so a repeated request finds the same task.
            (None, Some(key)) => Some(request::task_id(&format!("{key:032x}"), "id")?.within(&namespace)),
            (None, None) => None,
        };
        if !is_import {
            sizes::check(&api, limit, id.as_ref(), &definition.callback).await?;
        }
        if is_dry_run {
            return dry_run::answer(
                &api,
                limit,
                namespace.as_str(),
                id,
                Intent::Create(definition),
                &words("stored"),
            )
            .await;
        }
        let id = id.unwrap_or_else(|| random_id(&api, &namespace));
        let words = Words {
            if_unknown: format!("Its id is {}: a create with this id can be sent again safely", id.id()),
            ..words("stored")
        };
        let written = write(&api, limit, key, id.clone(), Intent::Create(definition), &words).await?;
        Ok(Success::written(&id, written).into())
    })
    .await
}

/// `GET /v1/tasks/{id}`.
async fn show(State(api): Shared, id: TaskInPath, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let consistency = request.uri().query().map_or(Ok(Consistency::default()), consistency);
    let sight = sight_of(&request);
    // The compiler wants it dropped here: a `Request` cannot be held across an await.
    drop(request);
    answer(&api, &SHOW, async {
        let consistency = consistency?;
        let view = call::show(&api, limit, id.0?, consistency, "id").await?;
        Ok(Success {
            status: StatusCode::OK,
            revision: view.state.revision,
            location: None,
            json: task::json(&view, sight)?,
        })
    })
    .await
}

/// `PUT /v1/tasks/{id}`.
async fn put(State(api): Shared, id: TaskInPath, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, &PUT, async {
        let condition = headers::condition(request.headers())?;
        let key = headers::idempotency_key(request.headers())?;
        let is_dry_run = is_dry_run(&request, &PUT)?;
        let is_import = sizes::is_import(&request);
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let id = id.0?;
        let key = headers::request_key(key, "PUT", condition, &bytes);
        let definition = form::whole(&bytes, id.namespace(), api.clock.wall_ms())?;
        drop(bytes);
        if !is_import {
            sizes::check(&api, limit, Some(&id), &definition.callback).await?;
        }
        let intent = Intent::Put(definition, condition);
        change(&api, limit, key, id, intent, is_dry_run).await
    })
    .await
}

/// `PATCH /v1/tasks/{id}`.
async fn patch(State(api): Shared, id: TaskInPath, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, &PATCH, async {
        let condition = headers::condition(request.headers())?;
        let key = headers::idempotency_key(request.headers())?;
        let is_dry_run = is_dry_run(&request, &PATCH)?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let id = id.0?;
        let key = headers::request_key(key, "PATCH", condition, &bytes);
        let intent = Intent::Patch(form::check_patch(&bytes, id.namespace())?, condition);
        drop(bytes);
        change(&api, limit, key, id, intent, is_dry_run).await
    })
    .await
}

/// Does the write of a `PUT` or a `PATCH`, or its dry run.
async fn change(
    api: &ApiState,
    limit: Option<Duration>,
    key: Option<u128>,
    id: TaskId,
    intent: Intent,
    is_dry_run: bool,
) -> Result<Response, ApiError> {
    let words = words("changed");
    if is_dry_run {
        return Box::pin(dry_run::answer(
            api,
            limit,
            id.namespace(),
            Some(id.clone()),
            intent,
            &words,
        ))
        .await;
    }
    let written = write(api, limit, key, id.clone(), intent, &words).await?;
    Ok(Success::written(&id, written).into())
}

/// `DELETE /v1/tasks/{id}`.
async fn delete(State(api): Shared, id: TaskInPath, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let condition = headers::condition(request.headers());
    drop(request);
    answer(&api, &DELETE, async {
        let (id, condition) = (id.0?, condition?);
        let written = write(&api, limit, None, id, Intent::Delete(condition), &words("deleted")).await?;
        Ok(Success {
            status: StatusCode::OK,
            revision: written.revision,
            location: None,
            json: serde_json::to_vec(&Deleted { deleted: true }).expect("plain structs always encode"),
        })
    })
    .await
}

/// Does a call, counts it, and renders its result.
async fn answer<T: Into<Response>>(
    api: &ApiState,
    call: &'static Call,
    work: impl Future<Output = Result<T, ApiError>>,
) -> Response {
    let start = api.clock.monotonic();
    let response = match work.await {
        Ok(found) => found.into(),
        Err(error) => problem::of(&error),
    };
    let took: Duration = api.clock.monotonic().saturating_sub(start);
    api.metrics.answered(call.id, response.status().as_u16(), took);
    response
}

impl From<Success> for Response {
    fn from(success: Success) -> Self {
        let mut response = respond(success.status, success.json);
        let headers: &mut HeaderMap = response.headers_mut();
        if success.revision > 0 {
            let tag = HeaderValue::try_from(format!("\"{}\"", success.revision)).expect("digits in quotes");
            headers.insert(ETAG, tag);
        }
        let location = success.location.and_then(|path| HeaderValue::try_from(path).ok());
        if let Some(location) = location {
            headers.insert(LOCATION, location);
        }
        response
    }
}
