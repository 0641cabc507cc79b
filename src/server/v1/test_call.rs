//! `POST /v1/callbacks:test`: sends one callback from this node, with the client that runs use. Nothing is stored.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use parking_lot::Mutex;

use crate::auth::audit::Change;
use crate::http::call::{random_id, read_if_exists, within};
use crate::http::output::JsonBytes;
use crate::http::search::offload_if_slow;
use crate::http::{ApiError, Context, DEFINITIONS, Json, Operation, READS, Routes, WithExtension};
use crate::v1::directory::load_directory;
use crate::v1::writes::task_id;
use crate::{ApiState, Shared};
use xcron_core::directory::Directory;
use xcron_core::form::defaults::Defaults;
use xcron_core::form::{details, read};
use xcron_core::op::Skipped;
use xcron_core::op::job::JobTicket;
use xcron_core::origin::origin_text;
use xcron_core::reason::NoAnswer;
use xcron_core::retry::TargetAnswer;
use xcron_core::signing::moved_from_after_edit;
use xcron_core::target::target_of;
use xcron_core::task::secret::UrlVisibility;
use xcron_core::task::{
    BodyFault, Callback, Captured, Definition, FireKey, JobTerms, Task, TaskState, TaskView, Trigger,
};
use xcron_core::{batch, template};
use xcron_outbound::deliver::{
    Attempt, Attempting, Batched, Deliver, Delivered, Extras, Pacing, Precedence, Reading, ReportTo,
};
use xcron_runtime::clock::Clock;
use xcron_types::id::{FireId, Namespace, TaskId, TaskKey};
use xcron_types::json::{self, Invalid};
use xcron_types::limits::{REPORT_LATE_MS_MAX, TEST_CALLS_MAX, TEST_CALLS_PER_NAMESPACE_MAX};
use xcron_types::problem::Code;
use xcron_types::task::Capture;
use xcron_types::v1::{Schedule, TaskSpec, TestCallRequest, TestCallResult};
use xcron_types::webhook;

/// How long a test call waits for the receiver. Shorter than the default timeout of API clients.
const TEST_TIMEOUT: Duration = Duration::from_secs(7);
/// Minimum time for which a test call holds its concurrency permit. This also limits the rate of test calls.
const PERMIT_TIME: Duration = Duration::from_secs(1);
/// The run number that a test call sends. All runs outside the schedule have this one.
const RUN_NUMBER: u64 = 0;

/// The HTTP client and the rate limiter for test calls.
#[derive(Debug)]
pub struct TestCalls {
    deliver: Arc<dyn Deliver>,
    permits: Mutex<Vec<IssuedPermit>>,
}

/// The rate limiter's record of one [`Permit`]. It counts against the limits until it expires.
#[derive(Debug)]
struct IssuedPermit {
    namespace: Namespace,
    /// A time on the monotonic clock, or `Duration::MAX` while the call is running.
    expires_at: Duration,
}

/// Permission to make one test call. A node has at most [`TEST_CALLS_MAX`] at a time.
pub(super) struct Permit<'a> {
    calls: &'a TestCalls,
    namespace: &'a Namespace,
    began: Duration,
}

impl TestCalls {
    pub fn new(deliver: Arc<dyn Deliver>) -> Self {
        let permits = Mutex::default();
        Self { deliver, permits }
    }

    /// Takes a permit, unless the namespace or the node has reached its limit of test calls.
    ///
    /// A permit counts until it is dropped, but for at least a second. So one limit bounds both concurrency and rate.
    fn try_permit<'a>(&'a self, namespace: &'a Namespace, clock: &dyn Clock) -> Result<Permit<'a>, ApiError> {
        let mut permits = self.permits.lock();
        let began = clock.monotonic();
        permits.retain(|permit| permit.expires_at > began);

        let in_namespace = permits.iter().filter(|permit| permit.namespace == *namespace).count();
        if in_namespace >= TEST_CALLS_PER_NAMESPACE_MAX || permits.len() >= TEST_CALLS_MAX {
            let limit = format_args!("the limit of {TEST_CALLS_PER_NAMESPACE_MAX} test calls at a time and per second");
            let retry_after_ms = 1_000;
            return Err(ApiError::limit_reached(limit, retry_after_ms));
        }

        // The permit does not expire while the call runs. Dropping it sets the real expiry.
        permits.push(IssuedPermit {
            namespace: namespace.clone(),
            expires_at: Duration::MAX,
        });
        Ok(Permit {
            calls: self,
            namespace,
            began,
        })
    }

    /// Like [`Self::try_permit`], but waits a second and retries if the limit is reached, so that a script can test all
    /// its channels in a row.
    pub(super) async fn wait_for_permit<'a>(
        &'a self,
        namespace: &'a Namespace,
        clock: &dyn Clock,
    ) -> Result<Permit<'a>, ApiError> {
        if let Ok(permit) = self.try_permit(namespace, clock) {
            return Ok(permit);
        }
        tokio::time::sleep(PERMIT_TIME).await;
        self.try_permit(namespace, clock)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut permits = self.calls.permits.lock();
        let held = permits
            .iter_mut()
            .find(|permit| permit.namespace == *self.namespace && permit.expires_at == Duration::MAX);
        if let Some(permit) = held {
            permit.expires_at = self.began + PERMIT_TIME;
        }
    }
}

#[inline]
pub(super) fn routes() -> Routes {
    Routes::default().route(&TEST, test)
}

static TEST: Operation = Operation {
    id: "testCallback",
    summary: "Send a test call",
    description: "This node sends the callback once, with the header `xcron-test: true`, and waits up to 7 seconds. The rules for \
                  targets, signatures and credentials apply as for a run, but nothing is stored and no alert is raised. The status \
                  is 200 even if the call fails: check `delivered`. A long job is told to stop at its first report.",
    problems: &[READS, DEFINITIONS, &[Code::DeliveryPaused]],
    examples: &[r#"{"callback":{"url":"http://127.0.0.1:9000/clear","body":{"day":"today"}}}"#],
    ..Operation::post("/v1/callbacks:test")
};

/// Fills in the callback's placeholders. Computing their dates can be slow, so it counts against the namespace's limits
/// on schedule searches.
async fn render_callback(
    api: &ApiState,
    namespace: &Namespace,
    view: TaskView,
    fire: FireKey,
) -> Result<Callback, ApiError> {
    if !view.task.definition.callback.is_template() {
        return Ok(view.task.definition.callback);
    }
    offload_if_slow(api, namespace.as_str(), move || {
        Ok(template::render(&view.task, &view.state, fire))
    })
    .await
}

/// Sends the request's callback once, as a manual run of a temporary task.
async fn test(
    State(api): Shared,
    Context {
        timeout: request_timeout,
        ..
    }: Context,
    namespace: Namespace,
    body: JsonBytes<TestCallRequest>,
) -> Result<WithExtension<Json<TestCallResult>, Change>, ApiError> {
    let request = json::parse(&body.bytes)?;
    let _permit = api.test_calls.try_permit(&namespace, api.clock.as_ref())?;

    // `view` is the temporary task with its state. The future is boxed to keep this handler's own future small.
    let view = Box::pin(build_test_task(&api, request_timeout, &namespace, request)).await?;
    let fire = FireKey {
        due_ms: api.clock.wall_ms(),
        trigger: Trigger::Manual,
        number: 1,
    };
    let callback = render_callback(&api, &namespace, view.clone(), fire).await?;

    let timeout = request_timeout.map_or(TEST_TIMEOUT, |timeout| timeout.min(TEST_TIMEOUT));
    // `extras` says how to check the response, and where a long job reports.
    let (attempt, extras) = build_attempt(&api, &namespace, &view, &callback, fire);
    let result = send(&api, attempt, extras, timeout).await?;

    let origin = origin_text(&callback.url).unwrap_or_default();
    let audit_change = Change::of(&format!("test call to {origin}"), &result.reason);
    Ok(WithExtension(Json(result), Some(audit_change)))
}

/// Sends a test call, and describes how it ended. Fails only if this node lacks the resources to try.
async fn send(api: &ApiState, attempt: Attempt, extras: Extras, timeout: Duration) -> Result<TestCallResult, ApiError> {
    let fire_id = attempt.fire_id;
    let response_rules = extras.reading.clone();

    let began = api.clock.monotonic();
    let outcome = attempt_once(api, attempt, extras, timeout).await?;
    let mut result = evaluate(&outcome, &response_rules, fire_id);

    let elapsed = api.clock.monotonic().saturating_sub(began);
    result.took_ms = elapsed.as_millis().try_into().unwrap_or(u64::MAX);
    Ok(result)
}

/// How the HTTP request of a test call ended.
struct CallOutcome {
    answer: TargetAnswer,
    /// Whether any part of the request may have been sent.
    is_sent: bool,
    /// The response, or the error if there was none.
    captured: Option<Box<Captured>>,
}

impl CallOutcome {
    /// The outcome of a call that got no response within `timeout`. The request may have been sent.
    #[inline]
    fn timed_out(timeout: Duration) -> Self {
        let message = format!(
            "no response within {} ms, the limit of a test call",
            timeout.as_millis()
        );
        Self {
            answer: TargetAnswer::None {
                kind: NoAnswer::Timeout,
            },
            is_sent: true,
            captured: Some(Box::new(Captured::Error { message, address: None })),
        }
    }
}

/// Makes the HTTP request, and waits up to `timeout` for its end. Fails only if this node lacks the resources to try.
async fn attempt_once(
    api: &ApiState,
    attempt: Attempt,
    extras: Extras,
    timeout: Duration,
) -> Result<CallOutcome, ApiError> {
    let Some((exchange, _connection_statistics)) = within(Some(timeout), start_request(api, attempt, extras)).await
    else {
        return Ok(CallOutcome::timed_out(timeout));
    };

    // `captured` is a copy of the response, or the error's text. `answer` is only the status or the kind of failure.
    let (attempt_result, captured) = exchange;
    match attempt_result {
        Delivered::Ended { answer, is_sent } => Ok(CallOutcome {
            answer,
            is_sent,
            captured,
        }),
        // The HTTP client gave up before sending, because the receiver was busy with earlier requests.
        Delivered::Withdrawn => Ok(CallOutcome::timed_out(timeout)),
        Delivered::NotTried(resource) => {
            let message = format!("the test call was not sent: this node is out of {}", resource.name());
            Err(ApiError::new(Code::Unavailable, message))
        }
    }
}

/// Starts the HTTP request of a test call. `extras` says how to check its response, and where a long job reports.
#[inline]
fn start_request(api: &ApiState, attempt: Attempt, extras: Extras) -> Attempting {
    // Test calls have their own limit, so they are exempt from the concurrency limit that nodes share for a receiver.
    let nodes_sharing_limit = 1;
    let pacing = Pacing::new(Precedence::Exempt, nodes_sharing_limit);

    // The client asks this just before it sends. A real run could have been deleted by then, but a test call cannot.
    let is_still_wanted = Box::new(|| true);
    api.test_calls
        .deliver
        .attempt_paced(attempt, extras, is_still_wanted, pacing)
}

/// Decides whether a test call has succeeded under the callback's `rules`, and describes it. Leaves `took_ms` unset.
#[inline]
fn evaluate(outcome: &CallOutcome, rules: &Reading, run_id: FireId) -> TestCallResult {
    // A response whose body has failed the callback's check is not a `Status` but `Rejected`, so it is no success.
    let is_request_successful = matches!(outcome.answer, TargetAnswer::Status { code, .. } if rules.is_success(code));

    // The receiver of a batch can reject one run in an otherwise successful response. The HTTP client has recorded such
    // rejections in `rules.batch` while reading the response.
    let run_rejection = if is_request_successful {
        rejection_within_batch(rules, run_id)
    } else {
        None
    };
    let reason = if run_rejection.is_some() {
        outcome.answer.rejected().reason()
    } else {
        outcome.answer.reason()
    };

    let (response, error, failed_body_check) = details::captured(outcome.captured.as_deref(), UrlVisibility::Whole);
    // `reason` says how the attempt ended. `cause` adds the detail, preferably what was wrong with the body.
    let fault_in_body = run_rejection.or(failed_body_check).map(BodyFault::name);

    let mut result = TestCallResult::default();
    result.delivered = is_request_successful && run_rejection.is_none();
    result.reason = reason.name().into_owned();
    result.cause = fault_in_body.or(reason.cause()).map(str::to_owned);
    result.sent = outcome.is_sent;
    result.response = response;
    result.error = error;
    result
}

/// Returns why the response to a batch request has rejected a run. `None` if it has not, or if there was no batch.
#[inline]
fn rejection_within_batch(rules: &Reading, run_id: FireId) -> Option<BodyFault> {
    // The HTTP client shares `batch`, and has stored the failed runs there when it read the response.
    let batch = rules.batch.as_ref()?;
    batch.rejection(run_id)
}

/// Builds and validates a temporary task for the callback under test. If the request names an existing task, that
/// task's secrets and state are used.
async fn build_test_task(
    api: &ApiState,
    timeout: Option<Duration>,
    namespace: &Namespace,
    request: TestCallRequest,
) -> Result<TaskView, ApiError> {
    let requested_id = request.id.as_deref();
    let has_requested_id = requested_id.is_some();
    let id = task_id("id", requested_id.unwrap_or("test"), namespace)?;

    let now_ms = api.clock.wall_ms();
    let (mut definition, defaults) = validate_as_task_definition(request, namespace, now_ms)?;
    api.jobs.require_public_url_for_job(&definition)?;

    let stored = if has_requested_id {
        read_if_exists(api, timeout, &id).await?
    } else {
        None
    };

    if let Some(defaults) = defaults {
        defaults.apply_to_callback(&mut definition, stored.as_ref().map(|view| &view.task.definition))?;
    }

    // Responses mask secrets as `***`. If the client sends that mask back, use the stored value.
    let stored_callback = stored.as_ref().map(|view| &view.task.definition.callback);
    restore_secrets(&mut definition.callback, stored_callback)?;
    if let Some(stored) = stored_callback {
        let moved_from = moved_from_after_edit(stored, &definition.callback);
        definition.callback.set_moved_from(moved_from);
    }

    // The callback's placeholders can count business days, so they need the dates of the task's calendar.
    let directory = load_directory(api, timeout).await?;
    directory.attach_calendar(namespace.as_str(), &mut definition.bounds);
    // A test call must not reach a receiver for which an operator has paused the real runs.
    check_not_paused(&directory, &id, &definition, api.clock.wall_ms())?;

    Ok(with_stored_or_new_state(id, definition, stored, now_ms))
}

/// Converts the request for a test call into a task's definition, with the same validation as for a real task.
#[inline]
fn validate_as_task_definition(
    request: TestCallRequest,
    namespace: &Namespace,
    now_ms: u64,
) -> Result<(Definition, Option<Defaults>), Invalid> {
    // Without a schedule, the callback may be that of a timer, whose placeholders are literal.
    let has_schedule = request.schedule.is_some();
    let mut spec = TaskSpec::new(request.schedule.unwrap_or_else(Schedule::manual), request.callback);
    spec.flow = request.flow;
    spec.period = request.period;

    // `read::whole` validates a complete definition while parsing it, so the task has to go through JSON.
    let json = serde_json::to_vec(&spec).expect("a body that was read from JSON encodes");
    let definition = read::whole(&json, namespace.as_str(), now_ms)?;
    let defaults =
        Defaults::of(&definition, &json, now_ms).filter(|_| has_schedule || definition.callback.is_template());
    Ok((definition, defaults))
}

/// Combines a temporary `definition` with the state of the `stored` task, or else with that of a task created now.
#[inline]
fn with_stored_or_new_state(id: TaskId, definition: Definition, stored: Option<TaskView>, now_ms: u64) -> TaskView {
    let (created_ms, state) = match stored {
        Some(view) => (view.task.created_ms, view.state),
        None => (now_ms, TaskState::new(now_ms, target_of(&definition.callback.url))),
    };
    let task = Task {
        id,
        definition,
        created_ms,
        revision: state.revision,
    };
    TaskView { task, state }
}

/// Replaces each masked secret (`***`) in `callback` with its value in the `stored` callback. Fails if there is no such
/// value, or if this node cannot decrypt it.
#[inline]
fn restore_secrets(callback: &mut Callback, stored: Option<&Callback>) -> Result<(), ApiError> {
    read::refuse_hidden(callback, stored)?;

    let has_undecryptable_header = callback.has_sealed();
    if has_undecryptable_header {
        let message = "the test call was not sent: this node lacks the key of the task's headers";
        return Err(ApiError::new(Code::Unavailable, message));
    }
    Ok(())
}

/// Refuses a test call if real runs would not be sent either: all runs are on hold, or the task's flow is paused.
fn check_not_paused(directory: &Directory, id: &TaskId, definition: &Definition, now_ms: u64) -> Result<(), ApiError> {
    if directory.holds_firing() {
        let message = "the test call was not sent: all runs are on hold";
        return Err(ApiError::new(Code::DeliveryPaused, message));
    }

    if let Some(name) = directory.paused_flow_of(id, definition, now_ms) {
        let message = format!("the test call was not sent: {name} is paused");
        return Err(ApiError::new(Code::DeliveryPaused, message));
    }
    Ok(())
}

/// Builds the attempt of a test call, which looks like a run's first attempt apart from the header `xcron-test`. Also
/// returns how to check its response, and where a long job reports.
fn build_attempt(
    api: &ApiState,
    namespace: &Namespace,
    view: &TaskView,
    callback: &Callback,
    fire: FireKey,
) -> (Attempt, Extras) {
    // Use a random task key, so that the call's id matches no real run and a job's report changes nothing.
    let id = random_id(api, namespace);
    let fire_id = id_with_test_prefix(id.key(), fire);
    // The generation rises with each new Raft leader. A receiver may reject a lower one than it has seen, so send the
    // highest among the task's recorded attempts.
    let generation = highest_generation(&view.state);
    let directory = api.directory.known().unwrap_or_default();

    let body = if callback.batch_max().is_some() {
        // A receiver that expects batches gets a batch of one run.
        batch::body(std::iter::once(batch::Item {
            id: fire_id,
            task: &view.task.id,
            due_ms: fire.due_ms,
            attempt: 1,
            generation,
            body: &callback.body,
        }))
    } else {
        callback.body.clone()
    };

    let extras = Extras {
        reading: rules_for_response(callback, fire_id, fire.trigger),
        report_to: job_report_address(api, callback, &id, fire),
        claim: None,
    };
    let attempt = Attempt {
        url: callback.url.as_str().into(),
        method: callback.method,
        // This adds `xcron-test`.
        headers: request_headers(callback, &body).into(),
        body: body.into(),
        task_id: view.task.id.clone(),
        fire_id,
        due_ms: fire.due_ms,
        trigger: fire.trigger,
        attempt: 1,
        run: RUN_NUMBER,
        generation,
        // A test call is due at the moment when it is made.
        now_ms: fire.due_ms,
        timeout_ms: callback.timeout_ms,
        sign_with: directory.signer(namespace.as_str(), callback, &callback.url),
        // Avoid pooled connections: the receiver may be closing one right now, and a test call is not retried.
        needs_own_connection: true,
    };
    (attempt, extras)
}

/// Returns the id of a test call's run. It starts with a fixed prefix, by which receivers can recognise a test.
fn id_with_test_prefix(task_key: TaskKey, fire: FireKey) -> FireId {
    fire.id(task_key, JobTicket::TEST_REVISION).of_test()
}

/// Returns the callback's own headers, and those that a test call with this `body` adds.
fn request_headers(callback: &Callback, body: &[u8]) -> Vec<(String, String)> {
    let mut headers = callback.headers.clone();
    if !body.is_empty() {
        headers.push(("content-type".to_owned(), callback.content_type().to_owned()));
    }
    headers.push((webhook::TEST.to_owned(), "true".to_owned()));
    headers
}

/// Returns the rules by which the HTTP client checks the response to a test call, and keeps a copy of it.
fn rules_for_response(callback: &Callback, fire_id: FireId, trigger: Trigger) -> Reading {
    let default_capture = Capture::Always;
    let mut rules = Reading::of(callback, default_capture);
    // The callback's own setting may have replaced that default, but the client wants to see the response in any case.
    rules.capture = Capture::Always;

    if callback.batch_max().is_some() {
        let runs_in_batch = vec![(fire_id, trigger, RUN_NUMBER)];
        rules.batch = Some(Arc::new(Batched::new(runs_in_batch)));
    }
    rules
}

/// Returns the highest leader generation that the task's recorded attempts have sent, and at least 1.
///
/// The generation rises with each new Raft leader, and a receiver may reject a lower one than it has already seen.
fn highest_generation(state: &TaskState) -> u64 {
    let generations = state.attempts.iter().map(|attempt| attempt.generation);
    generations.fold(1, u64::max)
}

/// Returns the signed URL to which the receiver reports a test call's outcome. `None` unless the callback starts a long
/// job, which is one that responds at once and reports its outcome later.
fn job_report_address(api: &ApiState, callback: &Callback, id: &TaskId, fire: FireKey) -> Option<Box<ReportTo>> {
    let Some(job_settings) = callback.completion() else {
        // Only the callback of a long job has the field `completion`.
        return None;
    };
    let terms = JobTerms::from(job_settings);

    // The URL contains this ticket, which describes the attempt that the report is about.
    let ticket = JobTicket {
        key: id.key(),
        fire,
        terms,
        attempt: 1,
        // The URL stays valid for a while after the job's timeout, to allow for late reports.
        expire_ms: fire.due_ms + terms.timeout_ms + REPORT_LATE_MS_MAX,
        // A test call runs as a temporary task that is never stored, so it has no real revision and no edits.
        revision: JobTicket::TEST_REVISION,
        edits: 0,
        // For a real run, these fields record its place in the task's schedule. A test call has no schedule, so they
        // are neutral.
        expected_ms: fire.due_ms,
        skipped: Skipped::default(),
        next_due_ms: None,
    };
    Some(Box::new(api.jobs.report_to(id.namespace(), &ticket)))
}

#[cfg(test)]
mod tests {
    use xcron_runtime::clock::SystemClock;

    use super::*;
    use crate::tests::FakeTarget;

    #[test]
    fn a_namespace_has_a_few_test_calls_at_a_time() {
        let (calls, clock) = (TestCalls::new(Arc::new(FakeTarget)), SystemClock::default());
        let [own, other] = ["a", "b"].map(|name| Namespace::parse(name).expect("a name"));
        let held: Vec<_> = (0..TEST_CALLS_MAX)
            .filter_map(|_| calls.try_permit(&own, &clock).ok())
            .collect();
        assert_eq!(held.len(), TEST_CALLS_PER_NAMESPACE_MAX);
        assert!(calls.try_permit(&other, &clock).is_ok());
    }
}
