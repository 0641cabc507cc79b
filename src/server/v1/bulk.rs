//! `POST /v1/tasks:bulk`: pauses, resumes, deletes or fires all tasks that match a filter.
//!
//! A dry run counts them, and gives the token that the real call needs. The real call starts an operation (`server/operations.rs`),
//! which works through the pages of the list. `list.rs` owns the filter.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::response::Response;
use hyper::StatusCode;
use hyper::header::{HeaderValue, LOCATION};
use schemars::JsonSchema;
use serde::Serialize;
use sha2::{Digest, Sha256};

use crate::ApiState;
use crate::auth::audit::Deed;
use crate::auth::audit::trail::{self, Trail};
use crate::compat::envelope::respond;
use crate::http::body::WholeBody;
use crate::http::call::{namespace, read};
use crate::http::context::{Context, new_id};
use crate::http::error::{ApiError, Kind};
use crate::http::problem::{Problem, codes};
use crate::openapi::{Answer, BODIES, Body, Call, NAMESPACE};
use crate::operations::{Operation, Status, TaskError};
use crate::v1::action::{NOTE, UNTIL, read_pause};
use crate::v1::list::Matching;
use crate::v1::{answer, headers, operations, words};
use xcron_cluster::router::Failed;
use xcron_core::form::fields::Fields;
use xcron_core::form::invalid::{Fault, Invalid, malformed};
use xcron_core::form::json::JsonMembers;
use xcron_core::form::table::{FieldKind, Form, FormField, names};
use xcron_core::intent::{self, Condition, Intent, Rejection};
use xcron_core::task::TaskView;
use xcron_types::id::Namespace;
use xcron_types::limits::{BULK_CONFIRM_MS, CLOCK_OFFSET_MS_MAX};

/// A dry run ends after this time, even if there are more tasks.
const COUNT_TIME: Duration = Duration::from_secs(1);
const CLOCKS_APART_MS: u64 = 2 * CLOCK_OFFSET_MS_MAX;
const SAMPLES: usize = 10;
/// How often an operation repeats what could not be done at the moment, and the pause before that.
const TRIES_MAX: u32 = 60;
const TRY_PAUSE: Duration = Duration::from_secs(1);
const RETRY_AFTER_MS: u64 = 10_000;

/// The actions with their names.
const ACTIONS: [(&str, Action); 4] = [
    ("pause", Action::Pause),
    ("resume", Action::Resume),
    ("delete", Action::Delete),
    ("run", Action::Run),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Pause,
    Resume,
    Delete,
    Run,
}

impl Action {
    fn name(self) -> &'static str {
        ACTIONS[self as usize].0
    }

    /// What is done to each task.
    fn intent(self, fields: &Fields<'_>) -> Result<Intent, Invalid> {
        let of_pause = [UNTIL.name, NOTE.name]
            .into_iter()
            .find(|name| fields.raw(name).is_some());
        if let Some(name) = of_pause.filter(|_| self != Self::Pause) {
            return Err(malformed(format!(
                "`{name}` belongs to the action \"pause\": leave it out"
            )));
        }
        match self {
            Self::Pause => read_pause(fields),
            Self::Resume => Ok(Intent::Resume),
            Self::Delete => Ok(Intent::Delete(Condition::None)),
            Self::Run => Ok(Intent::Run),
        }
    }
}

const FIELDS: Form = Form::new(
    "Bulk",
    &[
        FormField::required(
            "filter",
            FieldKind::Object(&FILTER),
            "Parameters of `GET /v1/tasks`, such as `{\"label\": \"team=billing\"}`. A list stands for several",
        ),
        FormField::required(
            "action",
            FieldKind::Choice(|| names(&ACTIONS)),
            "What is done to each task",
        ),
        UNTIL,
        NOTE,
        FormField::new("dry_run", FieldKind::Boolean, "With `true` the tasks are only counted"),
        FormField::new("confirm", FieldKind::Text(64), "The `confirm` of the dry run"),
    ],
);
const FILTER: Form = Form::open("Filter", &[]);

pub(super) static BULK: Call = Call {
    id: "bulk",
    title: "Pauses, resumes, deletes or fires all tasks that match a filter",
    about: "Send it with `dry_run` first, look at what it would do, and send it again with the `confirm` of that answer.",
    parameters: &[NAMESPACE],
    body: Some(Body::new(
        &FIELDS,
        &[r#"{"filter":{"label":"team=billing"},"action":"pause","dry_run":true}"#],
    )),
    answers: &[
        Answer::json::<Preview<'_>>(200, "What it would do"),
        Answer::json::<operations::Shown<'_>>(202, "It has begun")
            .with_headers(&[("Location", "The path of the operation")]),
    ],
    problems: &[BODIES, &[&codes::OTHER_NAMESPACE]],
    ..Call::post("/v1/tasks:bulk")
};

/// What the client wants done.
struct Order {
    namespace: Namespace,
    /// The filter as the query string of a list.
    query: String,
    /// The same as the client wrote it.
    filter: String,
    action: Action,
    intent: Intent,
}

/// The answer to a dry run.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "BulkPreview")]
struct Preview<'a> {
    action: &'a str,
    /// The number of matching tasks, or the smallest possible one.
    count: u64,
    /// There are more than `count`.
    more: bool,
    /// The first ids.
    samples: Vec<String>,
    confirm: String,
}

/// `POST /v1/tasks:bulk`.
pub(super) async fn bulk(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    answer(&api, &BULK, async {
        headers::refuse_conditions(request.headers())?;
        let namespace = namespace(request.uri().query().unwrap_or_default())?;
        let WholeBody {
            bytes,
            reservation: _reservation,
        } = read(request, &context).await?;
        let (order, confirm) = order(&bytes, &namespace)?;
        drop(bytes);
        let matching = Matching::new(&order.query)?;
        let mut deed = Deed {
            action: Some(order.action.name()),
            filter: Some(order.query.clone()),
            ..Deed::default()
        };
        let (answer, success) = match confirm {
            None => (preview(&api, &order, matching).await, trail::DRY_RUN),
            Some(token) => (start(&api, context, order, matching, &token, &mut deed), trail::BEGUN),
        };
        if let Some(trail) = Trail::current() {
            let result = if answer.is_ok() {
                success
            } else {
                trail::result(&answer)
            };
            trail.note(Deed {
                result: result.to_owned(),
                ..deed
            });
        }
        answer
    })
    .await
}

/// Reads the request. The token is `None` for a dry run.
fn order(bytes: &[u8], namespace: &Namespace) -> Result<(Order, Option<String>), ApiError> {
    let fields = Fields::of_request(bytes, &FIELDS)?;
    let filter = fields.raw("filter").map(serde_json::value::RawValue::get);
    let filter = filter.ok_or_else(|| fields.must_be("filter", "an object, such as {\"label\": \"team=billing\"}"))?;
    let action = fields.choice("action", &ACTIONS)?;
    let action = action.ok_or_else(|| fields.must_be("action", "pause, resume, delete or run"))?;
    let is_dry = match fields.raw("dry_run").map(serde_json::value::RawValue::get) {
        None | Some("false") => false,
        Some("true") => true,
        Some(_) => return Err(fields.must_be("dry_run", "true or false").into()),
    };
    let confirm = fields.text("confirm")?.map(std::borrow::Cow::into_owned);
    if !is_dry && confirm.is_none() {
        let message = "`confirm` is missing: send the same request with \"dry_run\": true first, look at what it would do, and send \
                       it again with the `confirm` of the answer in place of `dry_run`";
        return Err(malformed(message).into());
    }
    let order = Order {
        namespace: namespace.clone(),
        query: query(filter, namespace)?,
        filter: filter.to_owned(),
        action,
        intent: action.intent(&fields)?,
    };
    Ok((order, confirm.filter(|_| !is_dry)))
}

/// The filter as a query string: each member is a parameter of `GET /v1/tasks`, and a list stands for several.
fn query(filter: &str, namespace: &Namespace) -> Result<String, ApiError> {
    let wrong = || {
        malformed("`filter` must be an object with parameters of GET /v1/tasks, such as {\"label\": \"team=billing\"}")
    };
    let JsonMembers(members) = serde_json::from_str(filter).map_err(|_| wrong())?;
    let mut query = ::url::form_urlencoded::Serializer::new(String::new());
    if !namespace.is_default() {
        query.append_pair("namespace", namespace.as_str());
    }
    for (name, value) in members {
        let values = match serde_json::from_str(value.get()).map_err(|_| wrong())? {
            serde_json::Value::Array(values) => values,
            value => vec![value],
        };
        // A program that forgets to fill a filter would reach every task.
        if values.iter().all(|value| value.as_str() == Some("")) {
            return Err(malformed(format!(
                "`filter.{name}` is empty: give a value, or leave it out to reach all tasks"
            ))
            .into());
        }
        if name == "namespace" && values != [namespace.as_str()] {
            let message = "`filter.namespace` is another one than that of the request: the query string decides, as in ?namespace=billing";
            return Err(Invalid::new(Fault::OtherNamespace, message).into());
        }
        for value in values.into_iter().filter(|_| name != "namespace") {
            match value {
                serde_json::Value::String(text) => query.append_pair(&name, &text),
                serde_json::Value::Bool(is) => query.append_pair(&name, &is.to_string()),
                _ => return Err(wrong().into()),
            };
        }
    }
    Ok(query.finish())
}

/// Counts what the action would reach.
async fn preview(api: &ApiState, order: &Order, mut matching: Matching) -> Result<Response, ApiError> {
    let began = api.clock.monotonic();
    let (mut count, mut samples, mut newest_ms) = (0, Vec::new(), 0);
    while let Some(tasks) = matching.next(api).await? {
        count += tasks.len() as u64;
        newest_ms = tasks.iter().map(|view| view.task.created_ms).fold(newest_ms, u64::max);
        let ids = tasks.iter().take(SAMPLES - samples.len());
        samples.extend(ids.map(|view| view.task.id.id().to_owned()));
        if api.clock.monotonic().saturating_sub(began) >= COUNT_TIME {
            break;
        }
    }
    // Every counted task is older than the dry run, even if a node with a faster clock has accepted it.
    let now_ms = api.clock.wall_ms();
    let counted_ms = newest_ms.clamp(now_ms, now_ms + CLOCKS_APART_MS);
    let body = Preview {
        action: order.action.name(),
        count,
        more: !matching.is_over(),
        samples,
        confirm: order.token(api.cluster.id(), counted_ms),
    };
    let body = serde_json::to_vec(&body).expect("plain structs always encode");
    Ok(respond(StatusCode::OK, body))
}

impl Order {
    /// The token that confirms this order. It is checked, not secret: it guards against a wrong filter, not against people.
    fn token(&self, cluster: u128, issued_ms: u64) -> String {
        let text = format!("{cluster:x} {} {} {issued_ms}", self.action.name(), self.query);
        let digest = Sha256::digest(text.as_bytes());
        let half: [u8; 8] = digest[..8].try_into().expect("a digest has 32 bytes");
        format!("{issued_ms:x}-{:016x}", u64::from_be_bytes(half))
    }

    /// Returns the time of the dry run.
    fn check(&self, token: &str, cluster: u128, now_ms: u64) -> Result<u64, ApiError> {
        let issued = token
            .split_once('-')
            .and_then(|(issued, _)| u64::from_str_radix(issued, 16).ok());
        let right = issued.filter(|&issued_ms| {
            issued_ms.abs_diff(now_ms) <= BULK_CONFIRM_MS && self.token(cluster, issued_ms) == token
        });
        if let Some(issued_ms) = right {
            return Ok(issued_ms);
        }
        let message =
            "`confirm` is not that of a dry run with this filter and action within the last hour: repeat the dry run";
        Err(ApiError::new(Kind::Malformed, message))
    }
}

/// Starts the operation, and names it in `deed`.
fn start(
    api: &Arc<ApiState>,
    context: Context,
    order: Order,
    matching: Matching,
    token: &str,
    deed: &mut Deed,
) -> Result<Response, ApiError> {
    let now_ms = api.clock.wall_ms();
    let counted_ms = order.check(token, api.cluster.id(), now_ms)?;
    let id = new_id(api.entropy.as_ref());
    let namespace = order.namespace.clone();
    let operation = api
        .operations
        .begin(id, order.action.name(), (order.namespace, order.filter), now_ms);
    let operation = operation.map_err(|too_many| ApiError {
        retry_after_ms: Some(RETRY_AFTER_MS),
        ..ApiError::new(Kind::TooMany, too_many.to_string())
    })?;
    let work = Work {
        api: api.clone(),
        operation: operation.clone(),
        action: order.action,
        intent: order.intent,
        token: token.to_owned(),
        counted_ms,
    };
    deed.operation = Some(id);
    let recorded = Trail::current().map(|trail| (trail, deed.clone()));
    tokio::spawn(async move {
        let end = tokio::select! {
            end = work.run(matching) => end,
            () = work.operation.cancelled() => (Status::Cancelled, None),
            () = context.stopped() => (Status::Failed, Some("the node is stopping".to_owned())),
        };
        work.operation.end(end.0, end.1, work.api.clock.wall_ms());
        if let Some((trail, deed)) = recorded {
            trail.record(StatusCode::ACCEPTED.as_u16(), &ended(deed, &work.operation));
        }
    });
    let mut response = respond(StatusCode::ACCEPTED, operations::json(&operation));
    let path = if namespace.is_default() {
        format!("/v1/operations/{id}")
    } else {
        format!("/v1/operations/{id}?namespace={namespace}")
    };
    let path = HeaderValue::try_from(path).expect("plain characters");
    response.headers_mut().insert(LOCATION, path);
    Ok(response)
}

/// What the audit log says at the end of an operation.
fn ended(begun: Deed, operation: &Operation) -> Deed {
    let progress = operation.progress();
    let result = match progress.status {
        Status::Done => trail::DONE,
        Status::Cancelled => "cancelled",
        Status::Running | Status::Failed => "failed",
    };
    Deed {
        result: result.to_owned(),
        tasks: Some((progress.done, progress.refused)),
        ..begun
    }
}

/// An operation on the way.
struct Work {
    api: Arc<ApiState>,
    operation: Arc<Operation>,
    action: Action,
    intent: Intent,
    /// The client's confirmation. A write has the same key each time the same token is sent, so it is done once.
    token: String,
    /// The time of the dry run. Nobody has confirmed anything for tasks that were created later.
    counted_ms: u64,
}

impl Work {
    async fn run(&self, mut matching: Matching) -> (Status, Option<String>) {
        let mut tries = 0;
        loop {
            match matching.next(&self.api).await {
                Ok(None) => return (Status::Done, None),
                Ok(Some(tasks)) => {
                    tries = 0;
                    self.act(&tasks).await;
                }
                Err(error) if tries == TRIES_MAX => return (Status::Failed, Some(error.message)),
                Err(_) => {
                    tries += 1;
                    tokio::time::sleep(TRY_PAUSE).await;
                }
            }
        }
    }

    /// Does the action to these tasks. What could not be done at the moment is repeated.
    async fn act(&self, tasks: &[TaskView]) {
        let received_ms = self.api.clock.wall_ms();
        // A task from a clock that was far ahead is not new.
        let later_ms = self.counted_ms + 1..=received_ms + CLOCKS_APART_MS;
        let counted = tasks.iter().filter(|view| !later_ms.contains(&view.task.created_ms));
        let mut requests: Vec<_> = counted.map(|view| self.request(view, received_ms)).collect();
        for tries in 0.. {
            let results = self.api.tasks.write_all(&requests).await;
            let (mut done, mut refused, mut left) = (0, Vec::new(), Vec::new());
            for (request, result) in requests.into_iter().zip(results) {
                match result {
                    Ok(_) => done += 1,
                    // It was deleted meanwhile.
                    Err(Failed::Rejected(Rejection::NotFound)) => {}
                    Err(Failed::NotDone(_) | Failed::Unknown) if tries < TRIES_MAX => left.push(request),
                    Err(failed) => refused.push(self.error(&request, failed)),
                }
            }
            self.operation.add(done, refused);
            if left.is_empty() {
                return;
            }
            requests = left;
            tokio::time::sleep(TRY_PAUSE).await;
        }
    }

    fn request(&self, view: &TaskView, received_ms: u64) -> intent::Request {
        let digest = Sha256::digest(format!("{} {}", self.token, view.task.id));
        let half: [u8; 16] = digest[..16].try_into().expect("a digest has 32 bytes");
        intent::Request {
            id: view.task.id.clone(),
            key: u128::from_be_bytes(half).max(1),
            received_ms,
            intent: self.intent.clone(),
        }
    }

    fn error(&self, request: &intent::Request, failed: Failed) -> TaskError {
        let error = words(self.action.name()).error(failed);
        TaskError {
            id: request.id.id().to_owned(),
            code: Problem::of(&error).code.to_owned(),
            detail: error.message,
        }
    }
}
