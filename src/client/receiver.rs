//! Verifies and deduplicates callbacks, and passes each new run to a handler. Works with any HTTP server.

use std::collections::{HashMap, VecDeque};
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::FutureExt;
use http::{HeaderMap, Response, StatusCode};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::batch;
use crate::claim::Claim;
use crate::error::Error;
use crate::reporter::{JobHeaders, Reporter, locked};
use crate::signature::{is_test_call, verify_callback};
use xcron_types::jobs::ReportResponse;
use xcron_types::json::Timestamp;
use xcron_types::signature::SigningSecret;
use xcron_types::webhook::{self, BatchedRun};

/// As many runs as a node would send at once in single requests, so that a batch is never the slower way.
const BATCH_CONCURRENCY: usize = 256;

/// Maximum number of run ids kept for deduplication, and of tasks for which the highest generation (fencing token) seen
/// so far is kept.
const REMEMBERED_MAX: usize = 100_000;
/// How long the HTTP response to a long job's callback waits for xcron to decide whether this receiver may run the job.
const CLAIM_WAIT: Duration = Duration::from_secs(5);

/// One run of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReceivedRun {
    /// The run's `webhook-id`, which is the same in every attempt.
    pub id: String,
    pub task: String,
    pub due: Timestamp,
    /// A fencing token, which rises when another node takes over the task.
    pub generation: u64,
    pub body: Bytes,
}

impl ReceivedRun {
    /// Whether this is a test call instead of a real run. Handlers get test calls only if the receiver has
    /// [opted in](Receiver::with_test_calls).
    pub fn is_test(&self) -> bool {
        self.id.starts_with(webhook::TEST_ID_PREFIX)
    }
}

/// Checks signatures, skips test calls, drops duplicates, rejects callbacks from former leaders, and unpacks batches.
///
/// Deduplication uses memory only. To survive a restart, also store [`ReceivedRun::id`] in the transaction that does
/// the work.
#[derive(Debug)]
pub struct Receiver {
    secrets: Option<Vec<SigningSecret>>,
    takes_test_calls: bool,
    batch_concurrency: usize,
    memory: Mutex<Memory>,
}

#[derive(Debug, Default)]
struct Memory {
    /// The state of each run, by id.
    runs: BoundedMap<RunState>,
    /// The highest generation seen for each task.
    generations: BoundedMap<u64>,
}

#[derive(Clone, Copy, Debug, Default)]
enum RunState {
    /// The run is new or has failed, so a callback for it may be handled.
    #[default]
    Available,
    InProgress,
    Done,
}

/// A map that evicts its oldest entries beyond [`REMEMBERED_MAX`].
#[derive(Debug, Default)]
struct BoundedMap<T> {
    values: HashMap<String, T>,
    order: VecDeque<String>,
}

impl<T: Default> BoundedMap<T> {
    /// Returns the value of `key`. A new key gets the default value, and may evict the oldest entry.
    fn get_or_insert_default(&mut self, key: &str) -> &mut T {
        if !self.values.contains_key(key) {
            self.order.push_back(key.to_owned());
            for oldest in self.order.drain(..self.order.len().saturating_sub(REMEMBERED_MAX)) {
                self.values.remove(&oldest);
            }
        }
        self.values.entry(key.to_owned()).or_default()
    }
}

/// Guard for a run in progress. On drop, records the run as done, or releases it for a retry if its handler failed,
/// panicked or was dropped.
struct Reservation<'r> {
    receiver: &'r Receiver,
    id: String,
    is_done: bool,
}

impl Reservation<'_> {
    /// Ends the reservation. If `is_done`, later callbacks for the run are skipped. Otherwise, it can be handled again.
    fn release(mut self, is_done: bool) {
        self.is_done = is_done;
        drop(self);
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let state = if self.is_done {
            RunState::Done
        } else {
            RunState::Available
        };
        *locked(&self.receiver.memory).runs.get_or_insert_default(&self.id) = state;
    }
}

/// Why a run is not passed to the handler.
#[derive(Clone, Copy)]
enum SkipReason {
    AlreadyDone,
    InProgress,
    /// The callback comes from a node that is no longer the task's leader.
    FormerLeader,
    /// The run is a test call, and the receiver has not opted in to those.
    TestCall,
}

impl SkipReason {
    /// The status to respond with. 200 tells xcron that the run needs no further attempt.
    fn status(self) -> StatusCode {
        match self {
            Self::AlreadyDone | Self::TestCall => StatusCode::OK,
            Self::InProgress | Self::FormerLeader => StatusCode::CONFLICT,
        }
    }
}

/// The runs that one request of xcron carries.
enum Callback {
    Single(ReceivedRun),
    Batch(Vec<ReceivedRun>),
}

impl Callback {
    /// Returns the callback's run, or `None` unless it has exactly one.
    fn into_only_run(self) -> Option<ReceivedRun> {
        match self {
            Self::Single(run) => Some(run),
            Self::Batch(mut runs) if runs.len() == 1 => runs.pop(),
            Self::Batch(_) => None,
        }
    }
}

/// The response to a request that must not reach a handler.
struct Rejection {
    status: StatusCode,
    reason: String,
}

impl Rejection {
    fn bad_request(reason: impl Display) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            reason: reason.to_string(),
        }
    }

    fn to_response(&self) -> Response<String> {
        response(self.status, &self.reason)
    }
}

impl Receiver {
    /// Creates a receiver that accepts only callbacks signed with one of these secrets. Pass both the old and the new
    /// secret while the secret is being rotated.
    pub fn new(secrets: impl IntoIterator<Item = SigningSecret>) -> Self {
        Self {
            secrets: Some(secrets.into_iter().collect()),
            takes_test_calls: false,
            batch_concurrency: BATCH_CONCURRENCY,
            memory: Mutex::default(),
        }
    }

    /// Accepts callbacks from anyone.
    pub fn unsigned() -> Self {
        Self {
            secrets: None,
            takes_test_calls: false,
            batch_concurrency: BATCH_CONCURRENCY,
            memory: Mutex::default(),
        }
    }

    /// Passes test calls to the handlers too, which must then check [`ReceivedRun::is_test`].
    #[must_use]
    pub fn with_test_calls(mut self) -> Self {
        self.takes_test_calls = true;
        self
    }

    /// Handles up to this many runs of a batch at once. Default: 256.
    #[must_use]
    pub fn with_batch_concurrency(mut self, runs: usize) -> Self {
        self.batch_concurrency = runs.max(1);
        self
    }

    /// Calls `handle` for each new run in a callback, and returns the HTTP response. `now` is the callback's arrival
    /// time.
    ///
    /// If the handler fails, xcron retries the run according to the task's policy. If the handler succeeds, the run is
    /// done, so use [`receive_job`](Self::receive_job) for work that continues after the response.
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
        let callback = match self.verify_and_parse(headers, body, now) {
            Ok(callback) => callback,
            Err(rejection) => return rejection.to_response(),
        };

        // Wrap the application's handler, so that it skips runs such as duplicates, and yields an HTTP status.
        let namespace = header(headers, webhook::NAMESPACE).unwrap_or_default();
        let handle_run = move |run: ReceivedRun| {
            let started_or_skipped = self.start_run(namespace, run, &handle);
            await_status(started_or_skipped)
        };

        match callback {
            Callback::Single(run) => {
                let status = handle_run(run);
                response(status.await, "")
            }
            Callback::Batch(runs) => self.handle_batch(runs, headers, handle_run).await,
        }
    }

    /// Passes as many `runs` to `handle_run` as fit within the request's timeout. The response lists those that have
    /// failed or were not handled.
    async fn handle_batch<F: Future<Output = StatusCode>>(
        &self,
        runs: Vec<ReceivedRun>,
        headers: &HeaderMap,
        handle_run: impl Fn(ReceivedRun) -> F,
    ) -> Response<String> {
        let ids: Vec<_> = runs.iter().map(|run| run.id.clone()).collect();
        let timeout_header = header(headers, webhook::TIMEOUT);
        let successes = batch::run(runs, timeout_header, self.batch_concurrency, handle_run).await;
        batch_response(&ids, successes)
    }

    /// Claims a long job (asks xcron for the sole right to run it), runs `handle` in a new Tokio task if the claim
    /// wins, and returns the response without waiting for the work.
    ///
    /// xcron decides who runs a job, so any number of receivers can share a URL. See [`Reporter::run_claimed`].
    pub async fn receive_job<E, F>(
        &self,
        headers: &HeaderMap,
        body: Bytes,
        now: SystemTime,
        reporter: &Reporter,
        handle: impl FnOnce(ReceivedRun, Claim) -> F + Send + 'static,
    ) -> Response<String>
    where
        E: Display + Send + 'static,
        F: Future<Output = Result<String, E>> + Send + 'static,
    {
        let (run, job) = match self.verify_and_parse_job(headers, body, now) {
            Ok(run_and_job) => run_and_job,
            Err(rejection) => return rejection.to_response(),
        };

        // A test call is a callback that a user sends to try out the receiver. It needs no claim, and succeeds at once
        // unless the receiver has opted in to handling test calls.
        if run.is_test() {
            let claim = Claim::of_test_call(run.id.clone());
            let is_done = !self.takes_test_calls || handle(run, claim).await.is_ok();
            return response(status_of(is_done), "");
        }
        if reporter.is_closing() {
            return response(StatusCode::SERVICE_UNAVAILABLE, "the receiver is closing");
        }

        let period = header(headers, webhook::PERIOD).map(str::to_owned);
        let start_work = move |mut claim: Claim| {
            claim.period = period;
            handle(run, claim)
        };
        let spawned_job = SpawnedJob::claim_and_run(reporter.clone(), job, start_work);

        // Respond with 202 whether the claim wins or loses. If it loses, another execution has the job, so xcron need
        // not repeat the callback either.
        if spawned_job.wait_for_claim_decision().await {
            return response(StatusCode::ACCEPTED, "");
        }

        // The 503 lets xcron try another receiver. The spawned task keeps retrying the claim, because a node may have
        // granted it although no response has arrived.
        response(
            StatusCode::SERVICE_UNAVAILABLE,
            "no node has accepted the claim; check the reporter's origins",
        )
    }

    /// Verifies and parses the callback of a long job. Returns its run, and the headers that say where to report.
    fn verify_and_parse_job(
        &self,
        headers: &HeaderMap,
        body: Bytes,
        now: SystemTime,
    ) -> Result<(ReceivedRun, JobHeaders), Rejection> {
        let callback = self.verify_and_parse(headers, body, now)?;
        let job = JobHeaders::parse(headers).map_err(Rejection::bad_request)?;
        let Some(run) = callback.into_only_run() else {
            return Err(Rejection::bad_request("a long job cannot be a batch"));
        };
        Ok((run, job))
    }

    /// Checks that a request is a genuine callback, and parses its runs: one, or several for a batch.
    fn verify_and_parse(&self, headers: &HeaderMap, body: Bytes, now: SystemTime) -> Result<Callback, Rejection> {
        self.check_signature(headers, &body, now)?;
        reject_real_run_marked_as_test(headers)?;

        let callback = if headers.contains_key(webhook::BATCH) {
            parse_batch(&body).map(Callback::Batch)
        } else {
            parse_run(headers, body).map(Callback::Single)
        };
        callback.ok_or_else(|| Rejection::bad_request("this is not a callback of xcron"))
    }

    /// Fails unless one of the receiver's secrets has signed the request. An unsigned receiver accepts any request.
    fn check_signature(&self, headers: &HeaderMap, body: &[u8], now: SystemTime) -> Result<(), Rejection> {
        let Some(secrets) = &self.secrets else { return Ok(()) };

        let is_signed = secrets
            .iter()
            .any(|secret| verify_callback(secret, headers, body, now).is_ok());
        if is_signed {
            return Ok(());
        }
        Err(Rejection {
            status: StatusCode::UNAUTHORIZED,
            reason: "the signature is missing, wrong or too old".to_owned(),
        })
    }

    /// Calls `handle` for the run, unless there is a reason to skip it. Does not await the handler's future.
    fn start_run<F>(
        &self,
        namespace: &str,
        run: ReceivedRun,
        handle: impl FnOnce(ReceivedRun) -> F,
    ) -> Result<StartedRun<'_, F>, SkipReason> {
        let reservation = if !run.is_test() {
            Some(self.reserve(namespace, &run)?)
        } else if self.takes_test_calls {
            // A test call only tries out the receiver, so it needs no reservation to keep duplicates out.
            None
        } else {
            return Err(SkipReason::TestCall);
        };

        Ok(StartedRun {
            reservation,
            work: handle(run),
        })
    }

    /// Marks the run as in progress until the returned guard is dropped. Fails if the run is a duplicate, or comes from
    /// a node that is no longer the task's leader.
    fn reserve(&self, namespace: &str, run: &ReceivedRun) -> Result<Reservation<'_>, SkipReason> {
        let mut memory = locked(&self.memory);
        // Reborrow through the guard, so that two fields can be borrowed mutably at once.
        let memory = &mut *memory;
        let state = memory.runs.get_or_insert_default(&run.id);

        // Reject duplicates before looking at the generation, whose header is not signed. Otherwise, a request that is
        // replayed with a forged, huge generation would block all later runs of the task.
        match *state {
            RunState::Available => {}
            RunState::InProgress => return Err(SkipReason::InProgress),
            RunState::Done => return Err(SkipReason::AlreadyDone),
        }

        // The generation is a fencing token: it rises each time another node becomes the task's leader.
        let highest_generation = memory
            .generations
            .get_or_insert_default(&format!("{namespace}/{}", run.task));
        if run.generation < *highest_generation {
            return Err(SkipReason::FormerLeader);
        }

        *highest_generation = run.generation;
        *state = RunState::InProgress;
        Ok(Reservation {
            receiver: self,
            id: run.id.clone(),
            is_done: false,
        })
    }
}

/// Fails if the unsigned header `xcron-test` marks a request as a test, but its signed id is that of a real run.
fn reject_real_run_marked_as_test(headers: &HeaderMap) -> Result<(), Rejection> {
    match is_test_call(headers) {
        Ok(_is_test) => Ok(()),
        Err(contradiction) => Err(Rejection::bad_request(contradiction)),
    }
}

/// A Tokio task that claims a long job and, if the claim wins, runs it. The task continues if this value is dropped.
struct SpawnedJob {
    /// Receives a message when the claim has won. Closes without one if the claim has lost or failed.
    on_claim_won: oneshot::Receiver<()>,
    task: JoinHandle<Result<Option<ReportResponse>, Error>>,
}

impl SpawnedJob {
    /// Spawns a Tokio task that claims the run, and calls `start_work` if the claim wins. Several receivers may get the
    /// same callback, and xcron grants the run to only one of them.
    fn claim_and_run<E, F>(
        reporter: Reporter,
        job: JobHeaders,
        start_work: impl FnOnce(Claim) -> F + Send + 'static,
    ) -> Self
    where
        E: Display + Send + 'static,
        F: Future<Output = Result<String, E>> + Send + 'static,
    {
        let (claim_won_sender, on_claim_won) = oneshot::channel();
        let signal_and_start = move |claim: Claim| {
            // The callback's HTTP handler waits for this signal in order to respond. If it has stopped waiting, the
            // send fails, and the work starts anyway.
            let _ = claim_won_sender.send(());
            start_work(claim)
        };

        let task = tokio::spawn(async move { reporter.run_claimed(&job, signal_and_start).await });
        Self { on_claim_won, task }
    }

    /// Waits up to [`CLAIM_WAIT`] for xcron to grant or refuse the claim. Returns false if xcron has done neither by
    /// then, or if the claim has failed with an error.
    async fn wait_for_claim_decision(self) -> bool {
        let Self { on_claim_won, task } = self;
        let is_decided = async {
            if on_claim_won.await.is_ok() {
                return true;
            }

            // The work was never started. After a refusal, the task ends without an error or a panic.
            matches!(task.await, Ok(Ok(_)))
        };
        timeout(CLAIM_WAIT, is_decided).await == Ok(true)
    }
}

/// A run whose handler has been called, and has returned the future `work`.
struct StartedRun<'r, F> {
    reservation: Option<Reservation<'r>>,
    work: F,
}

/// Awaits a run's handler, and returns the HTTP status for its result. A skipped run gets its status at once.
async fn await_status<E, F>(started: Result<StartedRun<'_, F>, SkipReason>) -> StatusCode
where
    F: Future<Output = Result<(), E>>,
{
    let StartedRun { reservation, work } = match started {
        Ok(started) => started,
        Err(skip_reason) => return skip_reason.status(),
    };

    // Catch panics, so that the results of the batch's other runs are still reported.
    let is_done = matches!(AssertUnwindSafe(work).catch_unwind().await, Ok(Ok(())));

    // A test call has no reservation.
    if let Some(reservation) = reservation {
        reservation.release(is_done);
    }
    status_of(is_done)
}

fn header<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers.get(name)?.to_str().ok()
}

fn parse_batch(body: &[u8]) -> Option<Vec<ReceivedRun>> {
    let batch: Vec<BatchedRun> = serde_json::from_slice(body).ok()?;
    let runs = batch.into_iter().map(|run| ReceivedRun {
        id: run.id,
        task: run.task,
        due: run.due,
        generation: run.generation,
        body: run.body.as_str().to_owned().into(),
    });
    Some(runs.collect())
}

fn parse_run(headers: &HeaderMap, body: Bytes) -> Option<ReceivedRun> {
    Some(ReceivedRun {
        id: header(headers, webhook::ID)?.to_owned(),
        task: header(headers, webhook::TASK_ID)?.to_owned(),
        due: header(headers, webhook::DUE)?.parse().ok()?,
        generation: header(headers, webhook::GENERATION)?.parse().ok()?,
        body,
    })
}

fn status_of(is_done: bool) -> StatusCode {
    if is_done {
        StatusCode::OK
    } else {
        StatusCode::INTERNAL_SERVER_ERROR
    }
}

/// Builds the response to a batch. Its status is always 200, and its body lists the ids of the runs that have failed.
fn batch_response(run_ids: &[String], successes: Vec<bool>) -> Response<String> {
    let mut failed = Vec::new();
    for (id, has_succeeded) in run_ids.iter().zip(successes) {
        if !has_succeeded {
            failed.push(id);
        }
    }
    response(StatusCode::OK, &serde_json::json!({ "failed": failed }).to_string())
}

fn response(status: StatusCode, text: &str) -> Response<String> {
    let mut response = Response::new(text.to_owned());
    *response.status_mut() = status;
    response
}

#[cfg(test)]
mod tests;
