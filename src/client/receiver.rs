//! For receivers: passes each run to a handler once, whatever HTTP server has received its callback.

use std::collections::{HashMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};

use crate::signature::verify_callback;
use xcron_types::json::Timestamp;
use xcron_types::signature::SigningSecret;
use xcron_types::webhook::{self, BatchedRun};

/// How many runs, and how many tasks, are remembered.
const REMEMBERED_MAX: usize = 100_000;

/// One run of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedRun {
    /// Its `webhook-id`, which is the same in every attempt.
    pub id: String,
    pub task: String,
    pub due: Timestamp,
    /// A fencing token, which rises when another node takes over the task.
    pub generation: u64,
    pub body: Bytes,
}

/// Checks signatures, drops repeats, refuses the requests of replaced nodes, and unpacks batches.
///
/// It remembers in memory. To survive a restart, also store [`ReceivedRun::id`] in the transaction that does the work.
#[derive(Debug)]
pub struct Receiver {
    secrets: Option<Vec<SigningSecret>>,
    memory: Mutex<Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    /// Whether each run is done, or in progress.
    runs: Recent<Option<bool>>,
    generations: Recent<u64>,
}

/// The newest [`REMEMBERED_MAX`] entries.
#[derive(Debug, Default)]
struct Recent<T> {
    values: HashMap<String, T>,
    order: VecDeque<String>,
}

impl<T: Default> Recent<T> {
    fn of(&mut self, key: &str) -> &mut T {
        if !self.values.contains_key(key) {
            self.order.push_back(key.to_owned());
            for oldest in self.order.drain(..self.order.len().saturating_sub(REMEMBERED_MAX)) {
                self.values.remove(&oldest);
            }
        }
        self.values.entry(key.to_owned()).or_default()
    }
}

/// Frees a run whose handler has failed, panicked or was dropped.
struct Claim<'r> {
    receiver: &'r Receiver,
    id: String,
    is_done: bool,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        *self.receiver.memory().runs.of(&self.id) = self.is_done.then_some(true);
    }
}

impl Receiver {
    /// Accepts callbacks that one of these secrets has signed. There are two during a rotation.
    pub fn new(secrets: impl IntoIterator<Item = SigningSecret>) -> Self {
        Self {
            secrets: Some(secrets.into_iter().collect()),
            memory: Mutex::default(),
        }
    }

    /// Accepts callbacks from anyone.
    pub fn unsigned() -> Self {
        Self {
            secrets: None,
            memory: Mutex::default(),
        }
    }

    /// Calls `handle` for each new run of a callback that has arrived at `now`, and returns the response. A run whose handler fails is
    /// retried by its task's policy.
    pub async fn receive<E, F>(
        &self,
        headers: &HeaderMap,
        body: Bytes,
        now: SystemTime,
        handle: impl Fn(ReceivedRun) -> F,
    ) -> Response<String>
    where
        F: Future<Output = Result<(), E>>,
    {
        let is_signed = |secrets: &Vec<_>| {
            secrets
                .iter()
                .any(|secret| verify_callback(secret, headers, &body, now).is_ok())
        };
        if !self.secrets.as_ref().is_none_or(is_signed) {
            return response(StatusCode::UNAUTHORIZED, "the signature is missing, wrong or too old");
        }
        let Some(runs) = runs(headers, body) else {
            return response(StatusCode::BAD_REQUEST, "this is not a callback of xcron");
        };
        let namespace = header(headers, webhook::NAMESPACE).unwrap_or_default();
        let mut failed = Vec::new();
        for run in runs {
            let id = run.id.clone();
            let status = match self.claim(namespace, &run) {
                Ok(mut claim) => {
                    claim.is_done = handle(run).await.is_ok();
                    if claim.is_done {
                        StatusCode::OK
                    } else {
                        StatusCode::INTERNAL_SERVER_ERROR
                    }
                }
                Err(status) => status,
            };
            if !headers.contains_key(webhook::BATCH) {
                return response(status, "");
            }
            failed.extend((status != StatusCode::OK).then_some(id));
        }
        response(StatusCode::OK, &serde_json::json!({ "failed": failed }).to_string())
    }

    /// The error is the status for a run that must not be handled now.
    fn claim(&self, namespace: &str, run: &ReceivedRun) -> Result<Claim<'_>, StatusCode> {
        let mut memory = self.memory();
        let highest = memory.generations.of(&format!("{namespace}/{}", run.task));
        *highest = run.generation.max(*highest);
        let is_stale = run.generation < *highest;
        match memory.runs.of(&run.id) {
            Some(true) => Err(StatusCode::OK),
            Some(false) => Err(StatusCode::CONFLICT),
            None if is_stale => Err(StatusCode::CONFLICT),
            state => {
                *state = Some(false);
                Ok(Claim {
                    receiver: self,
                    id: run.id.clone(),
                    is_done: false,
                })
            }
        }
    }

    fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

fn runs(headers: &HeaderMap, body: Bytes) -> Option<Vec<ReceivedRun>> {
    if headers.contains_key(webhook::BATCH) {
        let run = |BatchedRun {
                       id,
                       task,
                       due,
                       generation,
                       body,
                       ..
                   }| ReceivedRun {
            id,
            task,
            due,
            generation,
            body: body.as_str().to_owned().into(),
        };
        return Some(
            serde_json::from_slice::<Vec<BatchedRun>>(&body)
                .ok()?
                .into_iter()
                .map(run)
                .collect(),
        );
    }
    Some(vec![ReceivedRun {
        id: header(headers, webhook::ID)?.to_owned(),
        task: header(headers, webhook::TASK_ID)?.to_owned(),
        due: header(headers, webhook::DUE)?.parse().ok()?,
        generation: header(headers, webhook::GENERATION)?.parse().ok()?,
        body,
    }])
}

fn response(status: StatusCode, text: &str) -> Response<String> {
    let mut response = Response::new(text.to_owned());
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests {
    use std::future::ready;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures_util::FutureExt;
    use serde_json::json;

    use super::*;

    const DUE: &str = "2027-01-01T00:00:00Z";

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (http::HeaderName::from_static(name), value.parse().expect("a value")))
            .collect()
    }

    /// The status, unless the handler never ends.
    fn send(receiver: &Receiver, id: &str, generation: &str, handle: impl AsyncFn() -> Result<(), ()>) -> Option<u16> {
        let headers = headers(&[
            (webhook::ID, id),
            (webhook::TASK_ID, "t"),
            (webhook::DUE, DUE),
            (webhook::GENERATION, generation),
        ]);
        let response = receiver.receive(&headers, Bytes::new(), SystemTime::UNIX_EPOCH, |_| handle());
        Some(response.now_or_never()?.status().as_u16())
    }

    #[test]
    fn a_run_is_handled_until_it_has_succeeded() {
        let (receiver, calls) = (Receiver::unsigned(), AtomicUsize::new(0));
        assert_eq!(send(&receiver, "a", "1", std::future::pending), None);
        let second_succeeds = async || (calls.fetch_add(1, Ordering::Relaxed) > 0).then_some(()).ok_or(());
        assert_eq!(
            [(); 3].map(|()| send(&receiver, "a", "1", second_succeeds)),
            [Some(500), Some(200), Some(200)]
        );
        assert_eq!(calls.into_inner(), 2);
    }

    #[test]
    fn a_run_in_progress_and_a_replaced_node_are_refused() {
        let receiver = Receiver::unsigned();
        let others = async || {
            let statuses =
                [("a", "2"), ("b", "1")].map(|(id, generation)| send(&receiver, id, generation, || ready(Ok(()))));
            assert_eq!(statuses, [Some(409); 2]);
            Ok(())
        };
        assert_eq!(send(&receiver, "a", "2", others), Some(200));
    }

    #[test]
    fn an_unsigned_callback_reaches_no_handler() {
        let receiver = Receiver::new(SigningSecret::parse("whsec_AAAA"));
        assert_eq!(send(&receiver, "a", "1", async || unreachable!()), Some(401));
    }

    #[tokio::test]
    async fn a_batch_lists_its_failed_runs() {
        let run = |id| json!({"id": id, "task": id, "due": DUE, "attempt": 1, "generation": 1, "body": id});
        let (headers, body) = (
            headers(&[(webhook::BATCH, "2")]),
            json!([run("a"), run("b")]).to_string(),
        );
        let handle = |run: ReceivedRun| ready((run.body == r#""a""#).then_some(()).ok_or(()));
        let response = Receiver::unsigned()
            .receive(&headers, body.into(), SystemTime::UNIX_EPOCH, handle)
            .await;
        assert_eq!(response.body(), r#"{"failed":["b"]}"#);
    }
}
