//! `GET /v1/export`: the tasks of the cluster or of one namespace as lines of JSON, a part of them in each answer. The header `Link` leads
//! to the next part. `GET /v1/export/limits`: its flows and quotas.
//!
//! `core/export.rs` owns the form of a line. `router` reads the tasks.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::header::{CONTENT_TYPE, HeaderValue, LINK};
use hyper::{StatusCode, Uri};

use crate::ApiState;
use crate::auth::team::{ONLY, only};
use crate::compat::envelope::respond;
use crate::http::call::{timed_out, within};
use crate::http::context::Context;
use crate::http::error::{ApiError, Kind, read_error};
use crate::http::problem;
use crate::http::routes::Routes;
use crate::openapi::{Answer, Call, NEXT_PAGE, Parameter, READS};
use crate::v1::directory::known;
use crate::v1::page_tokens::PageTokens;
use xcron_cluster::router::{CallResult, Consistency, Cursor, Page};
use xcron_core::access::Scope;
use xcron_core::export::{is_exported, limit_lines_of, text};
use xcron_core::form::table::FieldKind;
use xcron_core::secondary_index::{FoundBy, id_text};
use xcron_types::id::Namespace;

/// An answer of this size is complete. The last read of a group may add about as many bytes again.
const ANSWER_BYTES: usize = 1 << 20;
/// After this time the answer is sent with the tasks that it has.
const ANSWER_TIME: Duration = Duration::from_secs(1);

static EXPORT: Call = Call {
    id: "export",
    title: "Lists all tasks, one JSON object on each line",
    about: "An answer has about a megabyte. The header `Link` leads to the rest.",
    parameters: &[
        Parameter::query("finished", FieldKind::Boolean, "Also finished tasks", "true"),
        Parameter::query(
            "cursor",
            FieldKind::Text(1_024),
            "From the header `Link` of the answer before",
            "",
        ),
        ONLY,
    ],
    answers: &[Answer::text("application/x-ndjson", "Tasks").with_headers(&[NEXT_PAGE])],
    problems: &[READS],
    // The headers of callbacks are shown as they are.
    needs: Some(Scope::Admin),
    ..Call::get("/v1/export")
};
static LIMITS: Call = Call {
    id: "exportLimits",
    title: "Lists the flows and quotas, one JSON object on each line",
    about: "`xcron export --all` writes them before the tasks.",
    parameters: &[ONLY],
    answers: &[Answer::text("application/x-ndjson", "Flows and quotas")],
    needs: Some(Scope::Admin),
    ..Call::get("/v1/export/limits")
};

pub(crate) fn routes() -> Routes {
    Routes::default().on(&EXPORT, tasks).on(&LIMITS, limits)
}

/// `GET /v1/export/limits`.
async fn limits(State(api): State<Arc<ApiState>>, uri: Uri) -> Response {
    let lines = only(uri.query()).and_then(|only| {
        let directory = known(&api)?;
        Ok(limit_lines_of(&directory, only.as_ref().map(Namespace::as_str)))
    });
    match lines {
        Ok(lines) => answered(lines.into_bytes(), None),
        Err(error) => problem::of(&error),
    }
}

/// The parameters of the query string.
#[derive(Debug, Default, PartialEq, Eq)]
struct Parameters {
    cursor: Cursor,
    finished: bool,
    namespace: Option<Namespace>,
}

/// `GET /v1/export`.
async fn tasks(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let limit = Context::of(&request, api.entropy.as_ref()).limit;
    let parameters = parameters(&api, request.uri().query().unwrap_or_default());
    drop(request);
    let start = api.clock.monotonic();
    let found = match parameters {
        Ok(parameters) => within(limit, lines(&api, parameters))
            .await
            .unwrap_or_else(|| Err(timed_out(limit, "the tasks were not read", "try again"))),
        Err(refusal) => Err(refusal),
    };
    let response = match found {
        Ok((lines, next)) => answered(lines, next.map(|next| link(&api, &next))),
        Err(refusal) => problem::of(&refusal),
    };
    let took = api.clock.monotonic().saturating_sub(start);
    api.metrics.answered(EXPORT.id, response.status().as_u16(), took);
    response
}

fn cursors<'a>(api: &'a ApiState, namespace: Option<&Namespace>) -> PageTokens<'a> {
    let namespace = namespace.map_or("", Namespace::as_str);
    PageTokens::new(api, format!("export {:x} {namespace}", api.cluster.id()))
}

fn parameters(api: &ApiState, query: &str) -> Result<Parameters, ApiError> {
    let mut parameters = Parameters {
        namespace: only(Some(query))?,
        ..Parameters::default()
    };
    for (name, value) in ::url::form_urlencoded::parse(query.as_bytes()) {
        match (&*name, &*value) {
            ("cursor", text) => {
                // Release 0.1.0 hands out the plain position.
                let position = cursors(api, parameters.namespace.as_ref()).open(text);
                parameters.cursor = (position.as_deref().unwrap_or(text))
                    .parse()
                    .map_err(|error| ApiError::new(Kind::Malformed, format!("`cursor` is {text:?}: {error}")))?;
            }
            ("namespace", _) => {}
            ("finished", "true") => parameters.finished = true,
            ("finished", "false") => parameters.finished = false,
            ("finished", text) => {
                let message = format!("`finished` is {text:?}: give \"true\" or \"false\" (the default)");
                return Err(ApiError::new(Kind::Malformed, message));
            }
            (other, _) => {
                let message =
                    format!("there is no parameter {other:?} here: there are `cursor`, `finished` and `namespace`");
                return Err(ApiError::new(Kind::Malformed, message));
            }
        }
    }
    Ok(parameters)
}

/// Some tasks from the cursor on. Those of one namespace come from the index of ids, so that no others are read and no cursor tells of
/// them.
async fn page(api: &ApiState, namespace: Option<&Namespace>, from: Cursor) -> CallResult<Page> {
    let Some(namespace) = namespace else {
        return api.tasks.page(from, Consistency::Linearizable).await;
    };
    let start = id_text((!namespace.is_default()).then(|| namespace.as_str()), "");
    api.tasks.find(FoundBy::Ids(start), from).await
}

/// The lines of one answer, and the parameters of the next request.
async fn lines(api: &ApiState, parameters: Parameters) -> Result<(Vec<u8>, Option<Parameters>), ApiError> {
    let began = api.clock.monotonic();
    let (mut lines, mut from) = (Vec::new(), parameters.cursor.clone());
    loop {
        let page = page(api, parameters.namespace.as_ref(), from)
            .await
            .map_err(|failed| read_error(failed, "id"))?;
        for task in page
            .tasks
            .iter()
            .filter(|task| is_exported(task.state.life, parameters.finished))
        {
            if task.task.definition.callback.has_sealed() {
                let id = task.task.id.as_str();
                let detail =
                    format!("the headers of task {id} are encrypted; add their key to header_key_file on every node");
                return Err(ApiError::new(Kind::Unavailable, detail));
            }
            let line = text(&task.task, &task.state).map_err(|error| {
                let id = task.task.id.as_str();
                ApiError::new(
                    Kind::Unavailable,
                    format!("the body of task {id} as it is stored is not JSON: {error}"),
                )
            })?;
            lines.extend_from_slice(line.as_bytes());
        }
        let Some(next) = page.next else {
            return Ok((lines, None));
        };
        let is_long = api.clock.monotonic().saturating_sub(began) >= ANSWER_TIME;
        if lines.len() >= ANSWER_BYTES || is_long {
            return Ok((
                lines,
                Some(Parameters {
                    cursor: next,
                    ..parameters
                }),
            ));
        }
        from = next;
    }
}

/// The header `Link` to the answer with these parameters.
fn link(api: &ApiState, next: &Parameters) -> HeaderValue {
    let mut cursor = next.cursor.to_string();
    if !api.tasks.has_older_node() {
        cursor = cursors(api, next.namespace.as_ref()).sealed(&cursor);
    }
    let finished = if next.finished { "&finished=true" } else { "" };
    let namespace = (next.namespace.as_ref()).map_or_else(String::new, |name| format!("&namespace={name}"));
    let link = format!("</v1/export?cursor={cursor}{finished}{namespace}>; rel=\"next\"");
    HeaderValue::try_from(link).expect("plain characters")
}

fn answered(lines: Vec<u8>, link: Option<HeaderValue>) -> Response {
    let mut response = respond(StatusCode::OK, lines);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-ndjson"));
    headers.extend(link.map(|link| (LINK, link)));
    response
}
