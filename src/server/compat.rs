//! The original API: the three routes under `/xcron/`. `request.rs` checks a request, and `envelope.rs` renders the response.

use axum::extract::State;
use axum::response::Response;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::Shared;
use crate::auth::url_visibility::UrlVisibility;
use crate::compat::envelope::{Data, Success};
use crate::compat::request::{CreateBody, CreateRequest, in_seconds};
use crate::compat::schema::{CreateTask, TaskIdBody};
use crate::http::call::{random_id, read_final_health, show, write};
use crate::http::error::ErrorWording;
use crate::http::objections::Objections;
use crate::http::{ApiError, Context, Incoming, Input, JsonBytes, Operation, Output, QueryFirst, Routes, Signature};
use crate::openapi::ignored;
use xcron_core::intent::{Condition, Intent};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::limits::REQUEST_BYTES_MAX;
use xcron_types::problem::Code;
use xcron_types::query;
use xcron_types::tasks::ReadQuery;

pub(crate) mod envelope;
mod request;
mod schema;

static CREATE: Operation = Operation {
    id: "createTask",
    summary: "Create a task",
    description: "Unknown fields are ignored. So is an invalid value in a field that the original API lacks. The \
        `xcron-ignored-fields` header names them.",
    examples: &[
        r#"{"type":1,"format":"30 1 * * MON-FRI","timezone":"Asia/Shanghai","task_id":"nightly","callback":{"url":"http://127.0.0.1:9000/clear"}}"#,
        r#"{"type":2,"format":"4102444800","callback":{"url":"http://127.0.0.1:9000/recycle"}}"#,
    ],
    ..Operation::post("/xcron/createTask")
};
static DELETE: Operation = Operation {
    id: "deleteTask",
    summary: "Delete a task",
    examples: &[r#"{"task_id":"clearing"}"#],
    ..Operation::post("/xcron/deleteTask")
};
static QUERY: Operation = Operation {
    id: "queryTask",
    summary: "Get a task",
    ..Operation::get("/xcron/queryTask")
};

/// The names that errors use under `/xcron/`.
const WORDS: ErrorWording = ErrorWording {
    done: "",
    id: "task_id",
    instant: "format",
    format_instant: in_seconds,
    if_unknown: String::new(),
};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route(&CREATE, create)
        .route(&DELETE, delete)
        .route(&QUERY, get)
}

/// The response to a createTask. It names the ignored fields even if it is an error.
struct CreateResponse {
    envelope: Response,
    ignored: Vec<String>,
}

impl Output for CreateResponse {
    fn describe(signature: &mut Signature) {
        Success::describe(signature);
        signature.response_header("xcron-ignored-fields", "The fields of the request that were ignored.");
    }

    fn into_response(mut self) -> Response {
        ignored::name_in(&mut self.envelope, ignored::FIELDS, &self.ignored);
        self.envelope
    }
}

async fn create(
    State(api): Shared,
    context: Context,
    namespace: Namespace,
    json: JsonBytes<CreateTask>,
) -> Result<CreateResponse, ApiError> {
    let (request, ignored) = CreateBody::parse(&json.bytes)?.check(api.clock.wall_ms());
    drop(json);
    let stored = async {
        let CreateRequest {
            id,
            definition,
            is_past,
        } = request?;
        let if_unknown = match &id {
            Some(id) => format!("Its task_id is {id}, so it is safe to retry the request"),
            None => "Set your own task_id to make the request safe to retry".to_owned(),
        };
        let words = ErrorWording {
            done: "stored",
            if_unknown,
            ..WORDS
        };
        let is_id_random = id.is_none();
        let id = id.map_or_else(|| random_id(&api, &namespace), |id| id.within(&namespace));
        let result = async {
            if let Some(objections) = Objections::to_callback(&api, &definition.callback) {
                let stable_id = (!is_id_random).then_some(&id);
                objections
                    .refuse_unless_stored(&api, context.timeout, stable_id)
                    .await?;
            }
            write(
                &api,
                context.timeout,
                None,
                id.clone(),
                Intent::Create(definition),
                &words,
            )
            .await
        };
        match result.await {
            // An earlier request may have stored the task in time.
            Err(error) if is_past && error.code == Code::Unavailable => {
                let message = format!("the task may already be stored: {}", error.message);
                Err(ApiError::new(Code::Unknown, message))
            }
            Err(error) => Err(error),
            Ok(written) if written.is_new || is_id_random => Ok((id, None)),
            Ok(_) => {
                let finished = Box::pin(read_final_health(&api, context.timeout, &id)).await?;
                Ok((id, finished))
            }
        }
    };
    let envelope = match stored.await {
        Ok((id, finished)) => Success::new(Some(Data::created(&id, finished)), context.id).into_response(),
        Err(error) => error.into_envelope(context.id),
    };
    Ok(CreateResponse { envelope, ignored })
}

async fn delete(
    State(api): Shared,
    context: Context,
    namespace: Namespace,
    json: JsonBytes<TaskIdBody>,
) -> Result<Success, ApiError> {
    let id = request::id(&json.bytes)?.within(&namespace);
    let words = ErrorWording {
        done: "deleted",
        if_unknown: "It is safe to retry the request".to_owned(),
        ..WORDS
    };
    let written = write(&api, context.timeout, None, id, Intent::Delete(Condition::None), &words).await?;
    Ok(Success::new(written.fired.map(Data::deleted), context.id))
}

async fn get(
    State(api): Shared,
    context: Context,
    QueryFirst(query): QueryFirst<ReadQuery>,
    namespace: Namespace,
    visibility: UrlVisibility,
    QueriedId(id): QueriedId,
) -> Result<Success, ApiError> {
    let consistency = query.consistency.unwrap_or_default();
    let view = show(&api, context.timeout, id.within(&namespace), consistency, "task_id").await?;
    Ok(Success::new(Some(Data::task(&view, visibility)?), context.id))
}

/// The task id in the query string, or else in the body.
struct QueriedId(TaskId);

#[derive(Deserialize, JsonSchema)]
struct IdQuery {
    /// The task id. It may instead be sent in a JSON body, as for `deleteTask`.
    #[schemars(example = &"clearing")]
    task_id: Option<String>,
}

impl Input for QueriedId {
    fn describe(signature: &mut Signature) {
        signature.query::<IdQuery>();
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        if let IdQuery { task_id: Some(id) } = query::parse_first(request.query())? {
            return request::task_id(&id).map(Self);
        }
        let bytes = request.read_body(REQUEST_BYTES_MAX).await?;
        if bytes.is_empty() {
            return Err(ApiError::malformed(
                "`task_id` is required: send it as ?task_id=... or in a JSON body",
            ));
        }
        request::id(&bytes).map(Self)
    }
}
