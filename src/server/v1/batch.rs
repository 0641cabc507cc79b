//! `POST /v1/tasks:batch`: creates and deletes many tasks with one request. Each item has its own result.
//!
//! The answer begins at once, and has the results in the order of the items. `batch/input.rs` reads the items.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::response::Response;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use schemars::JsonSchema;
use serde::Serialize;

use crate::ApiState;
use crate::auth::audit::Deed;
use crate::auth::audit::trail::{self, Trail};
use crate::compat::request;
use crate::http::call::{give_way, namespace, random_id, read_up_to, slowed_down, within};
use crate::http::context::Context;
use crate::http::error::{ApiError, Words};
use crate::http::problem::{self, Problem};
use crate::openapi::{Answer, BODIES, Body as RequestBody, Call, IDEMPOTENCY_KEY, NAMESPACE};
use crate::v1::{headers, words};
use xcron_cluster::router::{CallResult, Failed, NotDone};
use xcron_core::form::read::BatchItem;
use xcron_core::form::task::BATCH_ITEM;
use xcron_core::intent::{self, Condition, Intent, Written};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::limits::BATCH_REQUEST_BYTES_MAX;

use input::{Array, Input, Items, Lines};
pub use places::BatchPlaces;

mod input;
mod places;

const NDJSON: &str = "application/x-ndjson";
/// The refusal of items that got no place in three quarters of the time limit. Begun later, their outcome would often be unknown.
const NO_PLACE: NotDone = NotDone::TooMany {
    limit: "batches_at_once",
    retry_after_ms: 1_000,
};

pub(super) static BATCH: Call = Call {
    id: "batch",
    title: "Creates and deletes many tasks",
    about: "Each item has its own result, in the order of the items. The answer begins before all items are done.",
    parameters: &[NAMESPACE, IDEMPOTENCY_KEY],
    body: Some(RequestBody {
        is_list: true,
        ..RequestBody::new(
            &BATCH_ITEM,
            &[
                r#"[{"id":"a","schedule":{"after":"30m"},"callback":{"url":"http://127.0.0.1:9000/"}},{"delete":"clearing"}]"#,
            ],
        )
    }),
    answers: &[Answer {
        may_be_lines: true,
        ..Answer::json::<Results<'_>>(200, "A result for each item")
    }],
    problems: &[BODIES],
    ..Call::post("/v1/tasks:batch")
};

/// The whole answer to an array.
#[derive(JsonSchema)]
#[schemars(rename = "BatchResults")]
#[expect(dead_code, reason = "the results are written one by one")]
struct Results<'a> {
    results: Vec<ItemResult<'a>>,
}

/// The result of one item.
#[derive(Serialize, JsonSchema)]
struct ItemResult<'a> {
    /// The number of the item, from 0.
    index: u64,
    /// As the call for a single task would have answered.
    status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<Problem<'a>>,
}

/// How the results are joined.
#[derive(Clone, Copy)]
struct Form {
    kind: &'static str,
    begin: &'static str,
    separator: &'static str,
    /// Behind each result.
    line_end: &'static str,
    end: &'static str,
}

const ARRAY: Form = Form {
    kind: "application/json",
    begin: r#"{"results":["#,
    separator: ",",
    line_end: "",
    end: "]}",
};
const LINES: Form = Form {
    kind: NDJSON,
    begin: "",
    separator: "",
    line_end: "\n",
    end: "",
};

/// A batch that is being done.
struct Work {
    api: Arc<ApiState>,
    /// Its limit is the longest time for the items that are done together, with all their waits.
    context: Context,
    /// No item of a part of an array has found a leader. The rest is refused at once: each part would wait as long again.
    has_given_up: bool,
    /// Of all items.
    namespace: Namespace,
    /// The client's idempotency key.
    key: Option<u128>,
    input: Input,
    form: Form,
    /// Number of the next item.
    index: u64,
    /// Set if the items are recorded in the audit log.
    trail: Option<Trail>,
    _count: Count,
}

/// Counts the request when its answer ends.
struct Count {
    api: Arc<ApiState>,
    began: Duration,
    status: u16,
}

impl Drop for Count {
    fn drop(&mut self) {
        let took = self.api.clock.monotonic().saturating_sub(self.began);
        self.api.metrics.answered(BATCH.id, self.status, took);
    }
}

/// `POST /v1/tasks:batch`.
pub(super) async fn tasks(State(api): State<Arc<ApiState>>, request: Request) -> Response {
    let context = Context::of(&request, api.entropy.as_ref());
    let mut count = Count {
        began: api.clock.monotonic(),
        api: api.clone(),
        status: 200,
    };
    let are_lines = are_lines(request.headers());
    match open(request, context.clone(), are_lines).await {
        Ok((namespace, key, input)) => respond(Work {
            api,
            context,
            has_given_up: false,
            namespace,
            key,
            input,
            form: if are_lines { LINES } else { ARRAY },
            index: 0,
            trail: Trail::current(),
            _count: count,
        }),
        Err(error) => {
            let response = problem::of(&error);
            count.status = response.status().as_u16();
            response
        }
    }
}

fn are_lines(headers: &HeaderMap) -> bool {
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
    let essence = kind.and_then(|kind| kind.split(';').next()).unwrap_or_default();
    essence.trim().eq_ignore_ascii_case(NDJSON)
}

/// Reads the namespace, the idempotency key, and the whole body if it is an array.
async fn open(
    request: Request,
    context: Context,
    are_lines: bool,
) -> Result<(Namespace, Option<u128>, Input), ApiError> {
    let namespace = namespace(request.uri().query().unwrap_or_default())?;
    headers::refuse_conditions(request.headers())?;
    let key = headers::idempotency_key(request.headers())?;
    if are_lines {
        let body = if is_sent_before_answer(&request, &context) {
            read_up_to(request, BATCH_REQUEST_BYTES_MAX, &context)
                .await?
                .bytes
                .into()
        } else {
            request.into_body()
        };
        let lines = Lines::new(body, context);
        return Ok((namespace, key, Input::Lines(Box::new(lines))));
    }
    let whole = read_up_to(request, BATCH_REQUEST_BYTES_MAX, &context).await?;
    Ok((namespace, key, Input::Array(Array::new(whole)?)))
}

/// Whether lines are read whole before the answer begins: nginx sends no more of a request when it has the head of the answer. It speaks
/// HTTP/1.0 unless it is told otherwise.
fn is_sent_before_answer(request: &Request, context: &Context) -> bool {
    let length = request.body().size_hint().exact();
    (context.is_forwarded || request.version() == hyper::Version::HTTP_10)
        && length.is_some_and(|length| length <= BATCH_REQUEST_BYTES_MAX as u64)
}

fn respond(work: Work) -> Response {
    let Form { kind, begin, end, .. } = work.form;
    let fixed = |text: &'static str| {
        let text = Some(text).filter(|text| !text.is_empty());
        stream::iter(text.map(|text| Ok::<_, Infallible>(Bytes::from_static(text.as_bytes()))))
    };
    let results = fixed(begin).chain(stream::unfold(work, Work::next)).chain(fixed(end));
    let mut response = Response::new(Body::from_stream(results));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

impl Work {
    /// Does the next items, and returns their results. More items arrive meanwhile.
    async fn next(mut self) -> Option<(Result<Bytes, Infallible>, Self)> {
        let api = self.api.clone();
        // Items are read only when it is their turn: until then they take just the memory that their request has reserved.
        let (items, place, began) = loop {
            let (ready, began) = (self.input.ready(), api.clock.monotonic());
            if ready > 0 {
                let place = self.place(&api, ready).await;
                let (input, namespace) = (&mut self.input, &self.namespace);
                let read = || input.take(namespace, api.clock.wall_ms());
                if let Some(items) = api.batches.read(namespace, read).await {
                    break (items, place, began);
                }
            }
            if !self.input.more().await {
                return None;
            }
        };
        let Items {
            items,
            reservation: _reservation,
        } = items;
        let (requests, refused) = self.requests(items);
        if let Some(trail) = &self.trail {
            for request in &requests {
                trail.note(deed(request));
            }
        }
        let waited = api.clock.monotonic().saturating_sub(began);
        let left = self.context.limit.map(|limit| limit.saturating_sub(waited));
        let written = match place {
            Ok(place) => self.write(&api, place, &requests, left).await,
            Err(why) => vec![Err(Failed::NotDone(why)); requests.len()],
        };
        let results = self.results(&requests, written, refused);
        Some((Ok(results.into()), self))
    }

    /// Waits for the turn of so many items, or says why they get none. Holds no place while it pauses.
    async fn place<'a>(&mut self, api: &'a ApiState, items: usize) -> Result<impl Sized + use<'a>, NotDone> {
        let unavailable = |why: &str| Err(NotDone::Unavailable(why.to_owned()));
        if self.has_given_up {
            return unavailable("the items before this one have found no leader");
        }
        // Otherwise the answer would be cut off. Lines end by themselves.
        if matches!(self.input, Input::Array(_)) && self.context.stopped().now_or_never().is_some() {
            return unavailable("the node is stopping");
        }
        let (limit, namespace) = (self.context.limit, &self.namespace);
        let turn = async {
            slowed_down(limit, pause(api, namespace, items)).await;
            api.batches.to_write(namespace, api.tasks.is_firing()).await
        };
        within(limit.map(|limit| limit / 4 * 3), turn).await.ok_or(NO_PLACE)
    }

    async fn write(
        &mut self,
        api: &ApiState,
        place: impl Sized,
        requests: &[intent::Request],
        limit: Option<Duration>,
    ) -> Vec<CallResult<Written>> {
        let write = places::hold(place, || api.tasks.lacks_leader(), api.tasks.write_all(requests));
        let mut written = std::pin::pin!(within(limit, write));
        let written = loop {
            tokio::select! {
                biased;
                written = &mut written => break written,
                _ = self.input.more(), if self.input.has_room() => {}
            }
        };
        let written = written.unwrap_or_else(|| vec![Err(Failed::Unknown); requests.len()]);
        let is_unavailable = |result| matches!(result, &Err(Failed::NotDone(NotDone::Unavailable(_))));
        self.has_given_up =
            matches!(self.input, Input::Array(_)) && !written.is_empty() && written.iter().all(is_unavailable);
        written
    }

    /// The writes of the items, and for each item the error if it is none.
    fn requests(&self, items: Vec<Result<BatchItem, ApiError>>) -> (Vec<intent::Request>, Vec<Option<ApiError>>) {
        let received_ms = self.api.clock.wall_ms();
        let mut requests = Vec::with_capacity(items.len());
        let refused = (self.index..).zip(items).map(|(index, item)| {
            let (id, intent) = match item {
                Ok(BatchItem::Create(Some(id), definition)) => (id, Intent::Create(definition)),
                Ok(BatchItem::Create(None, definition)) => (self.new_id(index), Intent::Create(definition)),
                Ok(BatchItem::Delete(id)) => (id, Intent::Delete(Condition::None)),
                Err(error) => return Some(error),
            };
            requests.push(intent::Request {
                id,
                // Creates and deletes need none.
                key: 0,
                received_ms,
                intent,
            });
            None
        });
        let refused = refused.collect();
        (requests, refused)
    }

    /// The id of a task whose client has given none. With an idempotency key, a repeated batch gets the same ids.
    fn new_id(&self, index: u64) -> TaskId {
        let of_key = headers::request_key(self.key, "BATCH", Condition::None, &index.to_be_bytes());
        let of_key = of_key.and_then(|key| request::task_id(&format!("{key:032x}"), "id").ok());
        let of_key = of_key.map(|id| id.within(&self.namespace));
        of_key.unwrap_or_else(|| random_id(&self.api, &self.namespace))
    }

    fn results(
        &mut self,
        requests: &[intent::Request],
        written: Vec<CallResult<Written>>,
        refused: Vec<Option<ApiError>>,
    ) -> Vec<u8> {
        let mut json = Vec::with_capacity(refused.len() * 96);
        let mut done = requests.iter().zip(written);
        // They are no longer unknown.
        drop(self.trail.as_ref().map(Trail::take));
        for refused in refused {
            if self.index > 0 {
                json.extend(self.form.separator.as_bytes());
            }
            let (id, result) = if let Some(error) = refused {
                (None, Err(error))
            } else {
                let (request, written) = done.next().expect("each item is refused or has a write");
                (Some(request), written.map_err(|failed| error(request, failed)))
            };
            let told = trail::result(&result);
            let result = ItemResult::new(self.index, id, &result);
            if let Some(trail) = &self.trail {
                let deed = Deed {
                    result: told.to_owned(),
                    ..id.map(deed).unwrap_or_default()
                };
                trail.record(result.status, &deed);
            }
            if result.problem.is_some() {
                self.api.metrics.batch_failures.inc();
            }
            serde_json::to_writer(&mut json, &result).expect("plain structs encode into memory");
            json.extend(self.form.line_end.as_bytes());
            self.index += 1;
        }
        json
    }
}

impl<'a> ItemResult<'a> {
    fn new(index: u64, request: Option<&'a intent::Request>, result: &'a Result<Written, ApiError>) -> Self {
        let is_delete = request.is_some_and(|request| matches!(request.intent, Intent::Delete(_)));
        let problem = result.as_ref().err().map(Problem::of);
        let status = match (&problem, result) {
            (Some(problem), _) => problem.status,
            (None, Ok(Written { is_new: true, .. })) => 201,
            (None, _) => 200,
        };
        Self {
            index,
            status,
            id: request.map(|request| request.id.id()),
            revision: result
                .as_ref()
                .ok()
                .filter(|_| !is_delete)
                .map(|written| written.revision),
            deleted: (is_delete && problem.is_none()).then_some(true),
            problem,
        }
    }
}

/// What the audit log says of an item until its result is known.
fn deed(request: &intent::Request) -> Deed {
    let is_delete = matches!(request.intent, Intent::Delete(_));
    Deed {
        action: Some(if is_delete { "delete" } else { "create" }),
        ..Deed::unknown(Some(&request.id))
    }
}

/// Waits before so many items are written, if the store is behind or fires need the processors.
async fn pause(api: &ApiState, namespace: &Namespace, items: usize) {
    let own = api.tasks.pause_per_write() * u32::try_from(items).unwrap_or(u32::MAX);
    if !own.is_zero() {
        let (pause, _pausing) = api.batches.pause(namespace, own);
        api.metrics
            .batch_pause_ms
            .add(pause.as_millis().try_into().unwrap_or(0));
        tokio::time::sleep(pause).await;
    }
    give_way(api, namespace.as_str(), items).await;
}

/// The error of one item.
fn error(request: &intent::Request, failed: Failed) -> ApiError {
    let done = if matches!(request.intent, Intent::Delete(_)) {
        "deleted"
    } else {
        "stored"
    };
    let words = Words {
        if_unknown: format!("Sending the same item again with the id {} is safe", request.id.id()),
        ..words(done)
    };
    words.error(failed)
}
