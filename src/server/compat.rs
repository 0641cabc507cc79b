//! The three calls under `/xcron/`, and the answers to unknown paths and methods. `request.rs` checks the request, the port
//! [`Tasks`] does the work, `envelope.rs` renders the answer.

use std::future::Future;
use std::sync::LazyLock;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;

use crate::auth::url_visibility::sight_of;
use crate::compat::envelope::{Data, Envelope};
use crate::compat::request::{forms, options};
use crate::compat::schedule::in_seconds;
use crate::http::body::WholeBody;
use crate::http::call::{consistency, namespace, random_id, read, show, write};
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind, Words};
use crate::http::problem;
use crate::http::problem::{ProblemCode, codes};
use crate::openapi::{Answer, Body, CONSISTENCY, Call, NAMESPACE, Parameter, ignored};
use crate::{ApiState, Shared};
use xcron_cluster::router::Consistency;
use xcron_core::form::read::OPTIONS;
use xcron_core::intent::{Condition, Intent};

pub(crate) mod envelope;
pub(crate) mod request;
mod schedule;

/// The answer to an unknown path, with all that there are.
static PATHS: LazyLock<String> = LazyLock::new(|| {
    let calls = crate::routes().calls;
    let calls: Vec<_> = calls
        .iter()
        .map(|call| format!("{} {}", call.method, call.path))
        .collect();
    format!("no such path. /docs describes them all: {}", calls.join(", "))
});

pub(crate) static CREATE: Call = Call {
    id: "createTask",
    title: "Creates a task",
    about: "Unknown fields are ignored, and so are fields that the original API lacks if their value is not valid; the header `xcron-ignored-fields` names them.",
    parameters: &[NAMESPACE],
    body: Some(Body::new(
        &forms::CREATE,
        &[
            r#"{"type":1,"format":"30 1 * * MON-FRI","timezone":"Asia/Shanghai","task_id":"nightly","callback":{"url":"http://127.0.0.1:9000/clear"}}"#,
            r#"{"type":2,"format":"1893456000","callback":{"url":"http://127.0.0.1:9000/recycle"}}"#,
        ],
    )),
    answers: &[
        Answer::json::<Envelope<'_>>(200, "`code` 0 is success, any other a failure")
            .with_headers(&[("xcron-ignored-fields", "The ignored fields of the request")]),
    ],
    ..Call::post("/xcron/createTask")
};
pub(crate) static DELETE: Call = Call {
    id: "deleteTask",
    title: "Deletes a task",
    parameters: &[NAMESPACE],
    body: Some(Body::new(&forms::ID, &[r#"{"task_id":"clearing"}"#])),
    answers: &[Answer::json::<Envelope<'_>>(
        200,
        "`code` 0 is success, any other a failure",
    )],
    ..Call::post("/xcron/deleteTask")
};
pub(crate) static QUERY: Call = Call {
    id: "queryTask",
    title: "Shows a task",
    parameters: &[
        Parameter::query("task_id", xcron_core::form::task::ID, "The id of the task", "clearing"),
        NAMESPACE,
        CONSISTENCY,
    ],
    answers: &[Answer::json::<Envelope<'_>>(
        200,
        "`code` 0 is success, any other a failure",
    )],
    ..Call::get("/xcron/queryTask")
};

/// The words of the error texts of these calls.
const WORDS: Words = Words {
    done: "",
    id: "task_id",
    instant: "format",
    format_instant: in_seconds,
    if_unknown: String::new(),
};

/// `POST /xcron/createTask`.
pub(crate) async fn create(State(api): Shared, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    let mut ignored = Vec::new();
    let mut response = answer(&api, &context, &CREATE, async {
        let namespace = namespace(request.uri().query().unwrap_or_default())?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        ignored = request::ignored_fields(&bytes);
        let all = ignored.len();
        ignored.retain(|name| !OPTIONS.contains(&name.as_str()));
        let mut create = request::create(&bytes, api.clock.wall_ms())?;
        if ignored.len() < all {
            ignored.extend(options::add_valid(&bytes, &mut create.definition)?);
        }
        drop(bytes);
        let if_unknown = match &create.id {
            Some(id) => format!("Its task_id is {id}: sending the same request again is safe"),
            None => "Give the task a task_id of your own: a create with one can be sent again safely".to_owned(),
        };
        let words = Words {
            done: "stored",
            if_unknown,
            ..WORDS
        };
        let id = create.id.map(|id| id.within(&namespace));
        let id = id.unwrap_or_else(|| random_id(&api, &namespace));
        let intent = Intent::Create(create.definition);
        let stored = write(&api, limit, None, id.clone(), intent, &words).await;
        match stored {
            // The task may have been stored in time. Only the answer to this repeated request failed.
            Err(error) if create.is_past && error.kind == Kind::Unavailable => Err(ApiError::new(
                Kind::Unknown,
                format!("whether the task is stored is not known: {}", error.message),
            )),
            stored => stored.map(|_| Data::Created(id)),
        }
    })
    .await;
    ignored::name_in(&mut response, ignored::FIELDS, &ignored);
    response
}

/// `POST /xcron/deleteTask`.
pub(crate) async fn delete(State(api): Shared, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, &context, &DELETE, async {
        let namespace = namespace(request.uri().query().unwrap_or_default())?;
        let id = request::id(&read(request, &context).await?.bytes)?.within(&namespace);
        let words = Words {
            done: "deleted",
            if_unknown: "Sending the same request again is safe".to_owned(),
            ..WORDS
        };
        let intent = Intent::Delete(Condition::None);
        write(&api, limit, None, id, intent, &words).await?;
        Ok(Data::None)
    })
    .await
}

/// `GET /xcron/queryTask`: the id is in the query string or in a JSON body.
pub(crate) async fn query(State(api): Shared, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let limit = context.limit;
    answer(&api, &context, &QUERY, async {
        let consistency = request.uri().query().map_or(Ok(Consistency::default()), consistency)?;
        let namespace = namespace(request.uri().query().unwrap_or_default())?;
        let sight = sight_of(&request);
        let id = match request.uri().query().and_then(request::id_in_query) {
            Some(id) => id?,
            None => id_in_body(request, &context).await?,
        };
        let view = show(&api, limit, id.within(&namespace), consistency, "task_id").await?;
        Ok(Data::Task(Box::new(view), sight))
    })
    .await
}

pub(crate) async fn unknown_path(State(api): Shared, request: Request) -> Response {
    if is_v1(&request) {
        return problem::problem(&codes::NOT_FOUND, &*PATHS);
    }
    envelope::answer_status(
        StatusCode::NOT_FOUND,
        &PATHS,
        Context::of(&request, api.entropy.as_ref()).id,
    )
}

/// A known path with a method that it does not support.
pub(crate) async fn wrong_method(State(api): Shared, request: Request) -> Response {
    let message = "this path does not have this method: the header Allow names those it has";
    if is_v1(&request) {
        return problem::problem(&codes::METHOD_NOT_ALLOWED, message);
    }
    envelope::answer_status(
        StatusCode::METHOD_NOT_ALLOWED,
        message,
        Context::of(&request, api.entropy.as_ref()).id,
    )
}

fn is_v1(request: &Request) -> bool {
    request.uri().path().starts_with("/v1/")
}

async fn answer(
    api: &ApiState,
    context: &Context,
    call: &'static Call,
    work: impl Future<Output = Result<Data, ApiError>>,
) -> Response {
    let start = api.clock.monotonic();
    let result = work.await;
    let (code, mut response) = envelope::answer(&result, context.id);
    if let Err(error) = &result {
        // The status is 200 all the same.
        let code = ProblemCode(problem::code(error.kind).name.to_owned());
        response.extensions_mut().insert(code);
    }
    api.metrics
        .answered(call.id, code, api.clock.monotonic().saturating_sub(start));
    response
}

async fn id_in_body(request: Request, context: &Context) -> Result<xcron_types::id::TaskId, ApiError> {
    let WholeBody { bytes, .. } = read(request, context).await?;
    if bytes.is_empty() {
        return Err(ApiError::new(
            Kind::Malformed,
            "`task_id` is missing: give it as ?task_id=... or in a JSON body",
        ));
    }
    request::id(&bytes)
}
