//! `POST /v1/tasks:batch`: creates and deletes many tasks with one request. Each item has its own result.
//!
//! The response starts at once, and has the results in the order of the items. `batch/input.rs` reads the items.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::State;
use axum::response::Response;
use bytes::Bytes;
use futures_util::{FutureExt, StreamExt, stream};
use hyper::header::{CONTENT_TYPE, HeaderMap};
use hyper::{StatusCode, Version};

use crate::auth::audit::AuditedAction;
use crate::auth::audit::recurring::{self, RecurringTrail};
use crate::auth::audit::trail::{self, Trail};
use crate::http::addresses::IsImport;
use crate::http::body::read_body;
use crate::http::call::{random_id, random_key, slowed_down, throttle_creates, within};
use crate::http::output::media_response;
use crate::http::signature::{JSON, NDJSON};
use crate::http::{
    self, ApiError, BodyStream, Context, CountedByHandler, IdempotencyKey, Incoming, NoConditions, Operation, Output,
    Routes, Signature,
};
use crate::v1::bursts::{self, BurstNote};
use crate::v1::writes::{bind_key_to_request, error_wording_with_advice, id_from_key, reword_if_id_taken, write_notes};
use crate::{ApiState, Shared};
use xcron_cluster::router::{CallResult, Failed, NotDone};
use xcron_core::form::read::BatchItem;
use xcron_core::intent::{self, Condition, Intent, Written};
use xcron_types::id::{Namespace, TaskId};
use xcron_types::limits::BATCH_REQUEST_BYTES_MAX;
use xcron_types::v1::{self, BatchResponse, BatchResult};

use input::{Array, Input, Items, Lines};
pub use places::BatchPlaces;
use stored::{FinalHealths, read_finished, refuse_questionable};

mod input;
mod places;
mod stored;

/// The refusal of items that got no place in three quarters of the time limit. Begun later, their outcome would often be unknown.
const NO_PLACE: NotDone = NotDone::TooMany {
    limit: "batches_at_once",
    retry_after_ms: 1_000,
};

pub(super) fn routes() -> Routes {
    Routes::default().route(&BATCH, batch)
}

static BATCH: Operation = Operation {
    id: "batch",
    summary: "Create and delete many tasks",
    description: "Each item has its own result, in the order of the items. The response is streamed, and has the format of the \
                  request: JSON or NDJSON.",
    examples: &[
        r#"[{"id":"a","schedule":{"after":"30m"},"callback":{"url":"http://127.0.0.1:9000/"}},{"delete":"clearing"}]"#,
    ],
    ..Operation::post("/v1/tasks:batch")
};

/// How the results are joined.
#[derive(Clone, Copy)]
struct Framing {
    media_type: &'static str,
    begin: &'static str,
    separator: &'static str,
    /// After each result.
    line_end: &'static str,
    end: &'static str,
}

const ARRAY: Framing = Framing {
    media_type: JSON,
    begin: r#"{"results":["#,
    separator: ",",
    line_end: "",
    end: "]}",
};
const LINES: Framing = Framing {
    media_type: NDJSON,
    begin: "",
    separator: "",
    line_end: "\n",
    end: "",
};

/// A batch in progress. As a response, it streams its results.
struct Batch {
    api: Arc<ApiState>,
    /// Its limit is the longest time for the items that are done together, with all their waits.
    context: Context,
    /// No item of a part of an array has found a leader. The rest is refused at once: each part would wait as long again.
    has_given_up: bool,
    /// Of all items.
    namespace: Namespace,
    /// The client's idempotency key.
    key: Option<u128>,
    is_import: bool,
    input: Input,
    framing: Framing,
    /// Number of the next item.
    index: u64,
    /// Set if the items are recorded in the audit log.
    trail: Option<Trail>,
    /// Set if only the items for recurring tasks are recorded.
    recurring_trail: Option<RecurringTrail>,
    _timer: RequestTimer,
}

/// Counts the request when its response ends.
struct RequestTimer {
    api: Arc<ApiState>,
    began: Duration,
}

impl Drop for RequestTimer {
    fn drop(&mut self) {
        let took = self.api.clock.monotonic().saturating_sub(self.began);
        self.api.metrics.answered(BATCH.id, StatusCode::OK.as_u16(), took);
    }
}

async fn batch(
    State(api): Shared,
    context: Context,
    namespace: Namespace,
    _: NoConditions,
    IdempotencyKey(key): IdempotencyKey,
    IsImport(is_import): IsImport,
    body: BatchBody,
) -> Result<Batch, ApiError> {
    let began = api.clock.monotonic();
    let (input, framing) = body.open(context.clone()).await?;
    Ok(Batch {
        _timer: RequestTimer {
            api: api.clone(),
            began,
        },
        api,
        context,
        has_given_up: false,
        namespace,
        key,
        is_import,
        input,
        framing,
        index: 0,
        trail: Trail::current(),
        recurring_trail: RecurringTrail::current(),
    })
}

/// The unread body, with what decides how to read it.
struct BatchBody {
    body: Body,
    headers: HeaderMap,
    version: Version,
}

impl http::Input for BatchBody {
    fn describe(signature: &mut Signature) {
        BodyStream::<v1::BatchItem>::describe(signature);
    }

    async fn extract(request: &mut Incoming) -> Result<Self, ApiError> {
        Ok(Self {
            body: BodyStream::<v1::BatchItem>::extract(request).await?.body,
            headers: request.parts.headers.clone(),
            version: request.parts.version,
        })
    }
}

impl BatchBody {
    /// Reads an array whole. NDJSON is read as it arrives, except through a proxy: nginx stops sending a request once it has the
    /// response headers, and by default it speaks HTTP/1.0.
    async fn open(self, context: Context) -> Result<(Input, Framing), ApiError> {
        let Self {
            mut body,
            headers,
            version,
        } = self;
        let media_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let media_type = media_type.and_then(|value| value.split(';').next()).unwrap_or_default();
        if !media_type.trim().eq_ignore_ascii_case(NDJSON) {
            let whole = read_body(body, &headers, BATCH_REQUEST_BYTES_MAX, &context).await?;
            return Ok((Input::Array(Array::new(whole)?), ARRAY));
        }
        let fits = body
            .size_hint()
            .exact()
            .is_some_and(|length| length <= BATCH_REQUEST_BYTES_MAX as u64);
        if fits && (context.is_forwarded || version == Version::HTTP_10) {
            let whole = read_body(body, &headers, BATCH_REQUEST_BYTES_MAX, &context).await?;
            body = whole.bytes.into();
        }
        Ok((Input::Lines(Box::new(Lines::new(body, context))), LINES))
    }
}

impl Output for Batch {
    fn describe(signature: &mut Signature) {
        signature.json::<BatchResponse>(200);
        signature.media(200, NDJSON);
    }

    fn into_response(self) -> Response {
        let Framing {
            media_type, begin, end, ..
        } = self.framing;
        let fixed = |text: &'static str| {
            let text = Some(text).filter(|text| !text.is_empty());
            stream::iter(text.map(|text| Ok::<_, Infallible>(Bytes::from_static(text.as_bytes()))))
        };
        let results = fixed(begin).chain(stream::unfold(self, Self::next)).chain(fixed(end));
        let mut response = media_response(StatusCode::OK, media_type, Body::from_stream(results));
        response.extensions_mut().insert(CountedByHandler);
        response
    }
}

impl Batch {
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
            mut items,
            reservation: _reservation,
        } = items;
        self.apply_defaults(&api, &mut items).await;
        let questionable = self.questionable_creates(&items);
        refuse_questionable(&api, self.context.timeout, questionable, &mut items).await;
        let (requests, refused) = self.requests(items);
        if let Some(trail) = &self.trail {
            for request in &requests {
                trail.note(audited_action(request));
            }
        }
        let waited = api.clock.monotonic().saturating_sub(began);
        let left = self.context.timeout.map(|limit| limit.saturating_sub(waited));
        let written = match place {
            Ok(place) => self.write(&api, place, &requests, left).await,
            Err(why) => vec![Err(Failed::NotDone(why)); requests.len()],
        };
        // One note is enough for the items that are done together.
        let mut notes = (0, Vec::new());
        if let Some(place) = bursts::likeliest_in_burst(&requests).filter(|place| written[*place].is_ok()) {
            let intent::Request { id, intent, .. } = &requests[place];
            notes = (
                place,
                BurstNote::prepare(&api, id, intent).into_warnings(&api, id).await,
            );
        }
        let finished = read_finished(&api, left, &requests, &written).await;
        let results = self.results(&api, &requests, (written, notes), finished, refused);
        Some((Ok(results.into()), self))
    }

    /// Waits for the turn of so many items, or says why they get none. Holds no place while it pauses.
    async fn place<'a>(&mut self, api: &'a ApiState, items: usize) -> Result<impl Sized + use<'a>, NotDone> {
        let unavailable = |why: &str| Err(NotDone::Unavailable(why.to_owned()));
        if self.has_given_up {
            return unavailable("no leader was available for the previous items");
        }
        // Otherwise the response would be cut off. Lines end by themselves.
        if matches!(self.input, Input::Array(_)) && self.context.stopped().now_or_never().is_some() {
            return unavailable("the node is shutting down");
        }
        let (limit, namespace) = (self.context.timeout, &self.namespace);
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
        let audits_recurring = self.recurring_trail.is_some();
        let mut audited = Vec::new();
        let write = async {
            if audits_recurring {
                audited = recurring::among(api, limit.map(|limit| limit / 4), requests).await;
            }
            api.tasks.write_all(requests).await
        };

        let written = {
            let write = places::hold(place, || api.tasks.lacks_leader(), write);
            let mut written = std::pin::pin!(within(limit, write));
            loop {
                tokio::select! {
                    biased;
                    written = &mut written => break written,
                    _ = self.input.more(), if self.input.has_room() => {}
                }
            }
        };
        let written = written.unwrap_or_else(|| vec![Err(Failed::Unknown); requests.len()]);
        if let Some(trail) = &self.recurring_trail {
            for index in audited {
                let request = &requests[index];
                let result = written[index].clone().map_err(|failed| error(request, failed));
                trail.record(action(request), &request.id, trail::result(&result));
            }
        }

        let is_unavailable = |result| matches!(result, &Err(Failed::NotDone(NotDone::Unavailable(_))));
        self.has_given_up =
            matches!(self.input, Input::Array(_)) && !written.is_empty() && written.iter().all(is_unavailable);
        written
    }

    /// The writes of the items, and for each item the error if it is none.
    fn requests(&self, items: Vec<Result<BatchItem, ApiError>>) -> (Vec<intent::Request>, Vec<Option<ApiError>>) {
        let received_ms = self.api.clock.wall_ms();
        let mut requests = Vec::with_capacity(items.len());
        let mut first_key = None;
        let refused = (self.index..).zip(items).map(|(index, item)| {
            if let Ok(BatchItem::Create(_, definition, _)) = &item
                && let Err(error) = self.api.jobs.require_public_url_for_job(definition)
            {
                return Some(error);
            }
            let (id, intent) = match item {
                Ok(BatchItem::Create(Some(id), definition, _)) => (id, Intent::Create(definition)),
                Ok(BatchItem::Create(None, definition, _)) => (self.new_id(index), Intent::Create(definition)),
                Ok(BatchItem::Delete(id)) => (id, Intent::Delete(Condition::None)),
                Err(error) => return Some(error),
            };
            // A create needs none. A delete that is repeated must not delete a task that was revived meanwhile.
            let key = match intent {
                Intent::Delete(_) => (first_key.get_or_insert_with(|| self.delete_key())).wrapping_add(index.into()),
                _ => 0,
            };
            requests.push(intent::Request {
                id,
                key,
                received_ms,
                intent,
            });
            None
        });
        let refused = refused.collect();
        (requests, refused)
    }

    /// The key of a delete is this plus the index of its item.
    fn delete_key(&self) -> u128 {
        let key = bind_key_to_request(self.key, "BATCH DELETE", Condition::None, &[]);
        key.unwrap_or_else(|| random_key(self.api.entropy.as_ref()))
    }

    /// The id of a task whose client has given none. With an idempotency key, a repeated batch gets the same ids.
    fn new_id(&self, index: u64) -> TaskId {
        match bind_key_to_request(self.key, "BATCH", Condition::None, &index.to_be_bytes()) {
            Some(key) => id_from_key(key, &self.namespace),
            None => random_id(&self.api, &self.namespace),
        }
    }

    fn results(
        &mut self,
        api: &ApiState,
        requests: &[intent::Request],
        (written, (noted, mut notes)): (Vec<CallResult<Written>>, (usize, Vec<String>)),
        mut finished: FinalHealths,
        refused: Vec<Option<ApiError>>,
    ) -> Vec<u8> {
        let mut json = Vec::with_capacity(refused.len() * 96);
        let mut done = requests.iter().zip(written).enumerate();
        // They are no longer unknown.
        drop(self.trail.as_ref().map(Trail::take_unlogged_actions));
        for refused in refused {
            if self.index > 0 {
                json.extend(self.framing.separator.as_bytes());
            }
            let mut final_health = None;
            let (id, result) = if let Some(error) = refused {
                (None, Err(error))
            } else {
                let (position, (request, written)) = done.next().expect("each item is refused or has a write");
                let is_named_by_key = || self.key.is_some() && self.new_id(self.index) == request.id;
                let named = |error| {
                    if is_named_by_key() {
                        reword_if_id_taken(error)
                    } else {
                        error
                    }
                };
                let mut result = written.map_err(|failed| named(error(request, failed)));
                match finished.remove(&position) {
                    Some(Ok(health)) => final_health = health,
                    Some(Err(error)) => result = Err(error),
                    None => {}
                }
                (Some(request), result)
            };
            if let (Some(request), Err(error)) = (id, &result)
                && matches!(request.intent, Intent::Create(_))
            {
                let clients = &api.risk_monitor.clients;
                clients.note_refused_create(request.id.namespace(), &error.code, request.received_ms);
            }
            let audited = trail::result(&result);
            let mut result = item_result(self.index, id, &result);
            result.finished = final_health;
            if let Some(request) = id.filter(|_| result.problem.is_none()) {
                result.notes = write_notes(api, &request.id, &request.intent);
            }
            if id.is_some() && done.len() == requests.len() - noted - 1 {
                result.notes.append(&mut notes);
            }
            if let Some(trail) = &self.trail {
                let entry = AuditedAction {
                    result: audited.to_owned(),
                    ..id.map_or_default(audited_action)
                };
                trail.record(result.status, &entry);
            }
            if result.problem.is_some() {
                self.api.metrics.batch_failures.inc();
            }
            serde_json::to_writer(&mut json, &result).expect("plain structs encode into memory");
            json.extend(self.framing.line_end.as_bytes());
            self.index += 1;
        }
        json
    }
}

/// `request` is `None` for an invalid item.
fn item_result(index: u64, request: Option<&intent::Request>, result: &Result<Written, ApiError>) -> BatchResult {
    let is_delete = request.is_some_and(|request| matches!(request.intent, Intent::Delete(_)));
    let written = result.as_ref().ok();

    let mut item = BatchResult::default();
    item.index = index;
    item.status = match result {
        Ok(Written { is_new: true, .. }) => 201,
        Ok(_) => 200,
        Err(error) => error.code.status(),
    };
    item.id = request.map(|request| request.id.id().to_owned());
    item.revision = written.filter(|_| !is_delete).map(|written| written.revision);
    item.deleted = (is_delete && written.is_some()).then_some(true);
    item.fired = written.and_then(|written| written.fired);
    item.problem = result.as_ref().err().map(ApiError::problem);
    item
}

/// What the audit log says of an item until its result is known.
fn audited_action(request: &intent::Request) -> AuditedAction {
    AuditedAction {
        action: Some(action(request)),
        ..AuditedAction::unknown(Some(&request.id))
    }
}

/// The name of an item's write in the audit log.
fn action(request: &intent::Request) -> &'static str {
    match request.intent {
        Intent::Delete(_) => "delete",
        _ => "create",
    }
}

/// Waits before so many items are written, if the store is behind or fires need the processors.
async fn pause(api: &ApiState, namespace: &Namespace, items: usize) {
    let own = api.tasks.pause_per_write() * u32::try_from(items).unwrap_or(u32::MAX);
    if !own.is_zero() {
        let (pause, _pausing) = api.batches.pause(namespace, own);
        api.metrics.batch_pause.add(pause);
        tokio::time::sleep(pause).await;
    }
    throttle_creates(api, namespace.as_str(), items).await;
}

/// The error of one item.
fn error(request: &intent::Request, failed: Failed) -> ApiError {
    let done = if matches!(request.intent, Intent::Delete(_)) {
        "deleted"
    } else {
        "created"
    };
    let advice = format!("It is safe to retry the item with the id {}", request.id.id());
    error_wording_with_advice(done, advice).error(failed)
}
