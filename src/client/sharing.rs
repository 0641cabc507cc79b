//! Combines concurrent creates into batch requests, because a request costs far more than an item of a batch.
//!
//! Only the first attempt of a create is shared. If that does not succeed, the create continues alone, with its own
//! retries and errors. Its task's id makes that safe: a create that was applied already changes nothing.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use crate::batch::now;
use crate::error::{Error, Result};
use crate::sender::{Message, Repeat, Sender};
use xcron_types::problem::Certainty;
use xcron_types::v1::{BatchResponse, BatchResult, TaskRevision};

/// Up to this many concurrent creates have a request each, which has the lowest latency.
const ALONE_MAX: usize = 3;
/// With two batches in flight, the node works on one while this process prepares the next.
const BATCHES_IN_FLIGHT: usize = 2;
/// A create waits at most this long for a slow batch before it, and then starts another.
const WAIT_MAX: Duration = Duration::from_millis(10);
const ITEMS_MAX: usize = 500;
/// A larger create has its own request.
const ITEM_BYTES_MAX: usize = 8 << 10;
/// Keeps a batch within the default limit of nginx.
const BATCH_BYTES_MAX: usize = 1_000_000;
/// How long nothing is shared after a proxy has refused a batch.
const BLOCKED_FOR: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(crate) struct Sharing {
    sender: Arc<Sender>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The creates in progress, shared or not.
    creates: usize,
    batches: usize,
    waiting: VecDeque<WaitingCreate>,
    next_number: u64,
    blocked_until: Option<Instant>,
}

#[derive(Debug)]
struct WaitingCreate {
    number: u64,
    /// The request's query, which names the namespace.
    query: String,
    task: Bytes,
    reply: oneshot::Sender<Outcome>,
}

#[derive(Debug)]
enum Outcome {
    Created(TaskRevision),
    NotApplied,
    Unknown,
}

/// Counts a create as in progress until it ends or is cancelled.
struct CreateGuard<'a>(&'a Sharing);

impl Drop for CreateGuard<'_> {
    fn drop(&mut self) {
        self.0.state().creates -= 1;
    }
}

/// Counts a batch as in flight, even if its runtime shuts down.
struct BatchGuard(Arc<Sharing>);

impl Drop for BatchGuard {
    fn drop(&mut self) {
        self.0.state().batches -= 1;
    }
}

impl Sharing {
    pub(crate) fn new(sender: Arc<Sender>) -> Self {
        let state = Mutex::default();
        Self { sender, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Creates the task in `message`, which has an id. `from_batch` converts the result of a shared attempt, and
    /// `alone` sends the message by itself.
    pub(crate) async fn create<T>(
        self: &Arc<Self>,
        message: &Message,
        from_batch: impl FnOnce(TaskRevision) -> T,
        alone: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        self.state().creates += 1;
        let _guard = CreateGuard(self);

        match self.try_in_batch(message).await {
            Outcome::Created(revision) => Ok(from_batch(revision)),
            Outcome::NotApplied => alone.await,
            Outcome::Unknown => alone.await.map_err(in_doubt),
        }
    }

    async fn try_in_batch(self: &Arc<Self>, message: &Message) -> Outcome {
        let (reply, mut outcome) = oneshot::channel();
        let number = {
            let mut state = self.state();
            let is_blocked = state.blocked_until.is_some_and(|until| now() < until);
            if state.creates <= ALONE_MAX || is_blocked || message.body.len() > ITEM_BYTES_MAX {
                return Outcome::NotApplied;
            }

            state.next_number += 1;
            let create = WaitingCreate {
                number: state.next_number,
                query: message
                    .path
                    .find('?')
                    .map_or_else(String::new, |at| message.path[at..].to_owned()),
                task: message.body.clone(),
                reply,
            };
            let number = create.number;
            state.waiting.push_back(create);
            if state.batches < BATCHES_IN_FLIGHT {
                self.start_sending(state, Vec::new());
            }
            number
        };

        loop {
            if let Ok(outcome) = timeout(WAIT_MAX, &mut outcome).await {
                return outcome.unwrap_or(Outcome::Unknown);
            }

            let mut state = self.state();
            if state.waiting.front().is_none_or(|first| first.number > number) {
                break;
            }
            let batch = state.take_batch();
            self.start_sending(state, batch);
        }
        outcome.await.unwrap_or(Outcome::Unknown)
    }

    /// Spawns a task that sends `first`, and then further batches for as long as creates wait. A task of its own
    /// finishes a batch even if the caller who began it is cancelled.
    fn start_sending(self: &Arc<Self>, mut state: MutexGuard<'_, State>, first: Vec<WaitingCreate>) {
        state.batches += 1;
        drop(state);

        let guard = BatchGuard(self.clone());
        tokio::spawn(async move {
            let sharing = guard.0.clone();
            let mut batch = first;
            loop {
                if !batch.is_empty() {
                    sharing.send(batch).await;
                }
                // The callers who have just got their results can join the next batch.
                tokio::task::yield_now().await;

                let mut state = sharing.state();
                if state.waiting.is_empty() || state.batches > BATCHES_IN_FLIGHT {
                    return;
                }
                batch = state.take_batch();
            }
        });
    }

    async fn send(&self, batch: Vec<WaitingCreate>) {
        let tasks: Vec<&[u8]> = batch.iter().map(|create| &create.task[..]).collect();
        let message = Message {
            method: Method::POST,
            path: format!("/v1/tasks:batch{}", batch[0].query),
            headers: HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]),
            body: [b"[", &tasks.join(&b',')[..], b"]"].concat().into(),
            repeat: Repeat::Never,
            is_read: false,
            is_node_local: false,
        };

        // A create that gets no outcome sees its channel close, which means "unknown".
        match self.sender.fetch_once(&message).await {
            Ok(body) => {
                let results = BatchResponse::from_json(&body).map_or_else(|_| Vec::new(), |response| response.results);
                for (create, result) in batch.into_iter().zip(results) {
                    drop(create.reply.send(Outcome::of(result)));
                }
            }
            Err(error) => {
                if matches!(&error, Error::UnexpectedResponse { status, .. } if !status.is_server_error()) {
                    self.state().blocked_until = Some(now() + BLOCKED_FOR);
                }
                if !matches!(error, Error::Unknown { .. }) {
                    for create in batch {
                        drop(create.reply.send(Outcome::NotApplied));
                    }
                }
            }
        }
    }
}

impl State {
    /// Takes the oldest creates that fit into one request. Those whose callers have given up are never sent.
    fn take_batch(&mut self) -> Vec<WaitingCreate> {
        // Dividing the callers evenly keeps both batches in flight.
        let items_max = self.creates.div_ceil(BATCHES_IN_FLIGHT).clamp(2 * ALONE_MAX, ITEMS_MAX);
        let mut batch = Vec::<WaitingCreate>::new();
        let mut bytes = 0;

        while let Some(create) = self.waiting.pop_front_if(|next| {
            let has_same_query = batch.first().is_none_or(|first| first.query == next.query);
            has_same_query && batch.len() < items_max && bytes + next.task.len() <= BATCH_BYTES_MAX
        }) {
            if !create.reply.is_closed() {
                bytes += create.task.len();
                batch.push(create);
            }
        }
        batch
    }
}

impl Outcome {
    fn of(result: BatchResult) -> Self {
        match (result.problem, result.id, result.revision) {
            (None, Some(id), Some(revision)) => {
                let mut created = TaskRevision::new(id, revision);
                created.finished = result.finished;
                created.notes = result.notes;
                Self::Created(created)
            }
            // The create's own request gets the exact error, with `Retry-After`.
            (Some(problem), ..) if problem.certainty != Certainty::Unknown => Self::NotApplied,
            _ => Self::Unknown,
        }
    }
}

/// The error of a create whose shared attempt may have been applied.
fn in_doubt(error: Error) -> Error {
    match error {
        Error::Unknown { .. } => error,
        other => Error::Unknown {
            idempotency_key: None,
            source: Box::new(other),
        },
    }
}
