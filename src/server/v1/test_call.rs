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
use crate::v1::directory::fresh;
use crate::v1::writes::task_id;
use crate::{ApiState, Shared};
use xcron_core::directory::Directory;
use xcron_core::flow::{governing_flow_keys, parts_of};
use xcron_core::form::{details, read};
use xcron_core::op::Skipped;
use xcron_core::op::job::JobTicket;
use xcron_core::origin::origin_text;
use xcron_core::reason::NoAnswer;
use xcron_core::retry::TargetAnswer;
use xcron_core::target::target_of;
use xcron_core::task::secret::UrlVisibility;
use xcron_core::task::{
    BodyFault, Callback, Captured, Definition, FireKey, JobTerms, Task, TaskState, TaskView, Trigger,
};
use xcron_core::{batch, template};
use xcron_outbound::deliver::{Attempt, Batched, Deliver, Delivered, Extras, Pacing, Precedence, Reading, ReportTo};
use xcron_runtime::clock::Clock;
use xcron_types::id::{FireId, Namespace, TaskId, TaskKey};
use xcron_types::json::{JsonMembers, from_members};
use xcron_types::limits::{REPORT_LATE_MS_MAX, TEST_CALLS_MAX, TEST_CALLS_PER_NAMESPACE_MAX};
use xcron_types::periods::{PeriodFields, WithPeriod};
use xcron_types::problem::Code;
use xcron_types::task::Capture;
use xcron_types::v1::{Schedule, TaskSpec, TestCallRequest, TestCallResult};
use xcron_types::webhook;

/// How long a test call waits for the receiver. Shorter than the default timeout of API clients.
const TEST_TIMEOUT: Duration = Duration::from_secs(7);
/// Minimum time for which a test call holds its concurrency permit. This also limits the rate of test calls.
const PERMIT_TIME: Duration = Duration::from_secs(1);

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
    let request = parse_request(&body.bytes)?;
    let _permit = api.test_calls.try_permit(&namespace, api.clock.as_ref())?;

    let view = Box::pin(build_test_task(&api, request_timeout, &namespace, request)).await?;
    let fire = FireKey {
        due_ms: api.clock.wall_ms(),
        trigger: Trigger::Manual,
        number: 1,
    };
    let callback = render_callback(&api, &namespace, view.clone(), fire).await?;

    let timeout = request_timeout.map_or(TEST_TIMEOUT, |timeout| timeout.min(TEST_TIMEOUT));
    let (attempt, extras) = build_attempt(&api, &namespace, &view, &callback, fire);
    let result = send(&api, attempt, extras, timeout).await?;

    let origin = origin_text(&callback.url).unwrap_or_default();
    let audit_change = Change::of(&format!("test call to {origin}"), &result.reason);
    Ok(WithExtension(Json(result), Some(audit_change)))
}

/// Parses the body of a test call. The fields about periods have a type of their own, so they are split off first.
#[inline]
fn parse_request(body: &[u8]) -> Result<WithPeriod<TestCallRequest>, ApiError> {
    let mut members = JsonMembers::parse(body)?;
    Ok(WithPeriod {
        fields: PeriodFields::take(&mut members)?,
        base: from_members(members)?,
    })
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
    // Test calls have their own limit, so they are exempt from the receiver's concurrency limit.
    let sending_nodes = 1;
    let pacing = Pacing::new(Precedence::Exempt, sending_nodes);
    let always_send = Box::new(|| true);
    let sending = api
        .test_calls
        .deliver
        .attempt_paced(attempt, extras, always_send, pacing);

    let Some(((delivered, captured), _)) = within(Some(timeout), sending).await else {
        return Ok(CallOutcome::timed_out(timeout));
    };
    match delivered {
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

/// Decides whether a test call has succeeded under the callback's `rules`, and describes it. Leaves `took_ms` unset.
#[inline]
fn evaluate(outcome: &CallOutcome, rules: &Reading, fire_id: FireId) -> TestCallResult {
    let has_success_status = matches!(outcome.answer, TargetAnswer::Status { code, .. } if rules.is_success(code));

    // The receiver of a batch can reject one item in an otherwise successful response.
    let item_rejection = match &rules.batch {
        Some(batch) if has_success_status => batch.rejection(fire_id),
        _ => None,
    };
    let answer = if item_rejection.is_some() {
        outcome.answer.rejected()
    } else {
        outcome.answer
    };

    let (response, error, failed_body_check) = details::captured(outcome.captured.as_deref(), UrlVisibility::Whole);
    let body_fault = item_rejection.or(failed_body_check).map(BodyFault::name);

    let mut result = TestCallResult::default();
    result.delivered = has_success_status && item_rejection.is_none();
    result.reason = answer.reason().name().into_owned();
    result.cause = body_fault.or(answer.reason().cause()).map(str::to_owned);
    result.sent = outcome.is_sent;
    result.response = response.map(Into::into);
    result.error = error.map(Into::into);
    result
}

/// Builds and validates a temporary task for the callback under test. If the request names an existing task, that
/// task's state is used.
async fn build_test_task(
    api: &ApiState,
    timeout: Option<Duration>,
    namespace: &Namespace,
    WithPeriod { base: request, fields }: WithPeriod<TestCallRequest>,
) -> Result<TaskView, ApiError> {
    let id = task_id("id", request.id.as_deref().unwrap_or("test"), namespace)?;
    let now_ms = api.clock.wall_ms();

    // Going through JSON gives the callback the same validation as that of a real task.
    let mut spec = TaskSpec::new(request.schedule.unwrap_or_else(Schedule::manual), request.callback);
    spec.flow = request.flow;
    let spec = serde_json::to_vec(&WithPeriod::new(spec, fields)).expect("a body that was read from JSON encodes");
    let mut definition = read::whole(&spec, namespace.as_str(), now_ms)?;
    api.jobs.require_public_url_for_job(&definition)?;

    let stored = match request.id {
        Some(_) => read_if_exists(api, timeout, &id).await?,
        None => None,
    };
    let stored_callback = stored.as_ref().map(|view| &view.task.definition.callback);
    restore_secrets(&mut definition.callback, stored_callback)?;

    let directory = fresh(api, timeout).await?;
    directory.attach_calendar(namespace.as_str(), &mut definition.bounds);
    check_not_paused(&directory, &id, &definition)?;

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
    Ok(TaskView { task, state })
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
fn check_not_paused(directory: &Directory, id: &TaskId, definition: &Definition) -> Result<(), ApiError> {
    if directory.holds_firing() {
        let message = "the test call was not sent: all runs are on hold";
        return Err(ApiError::new(Code::DeliveryPaused, message));
    }

    // A flow is a set of tasks that share a queue and limits. More than one flow can apply to a task.
    let flow_keys = governing_flow_keys(id, definition.flow.as_deref(), &definition.callback.url);
    for key in &flow_keys {
        if directory.flows.get(key).is_some_and(|limits| limits.pause.is_some()) {
            let (_namespace, name) = parts_of(key);
            let message = format!("the test call was not sent: {name} is paused");
            return Err(ApiError::new(Code::DeliveryPaused, message));
        }
    }
    Ok(())
}

/// Builds the attempt of a test call, which looks like a run's first attempt apart from the header `xcron-test`.
fn build_attempt(
    api: &ApiState,
    namespace: &Namespace,
    view: &TaskView,
    callback: &Callback,
    fire: FireKey,
) -> (Attempt, Extras) {
    // Use a random task key, so that the call's id matches no real run and a job's report changes nothing.
    let key = random_id(api, namespace).key();
    let fire_id = fire.id(key, JobTicket::TEST_REVISION).of_test();
    let task = &view.task.id;
    let due_ms = fire.due_ms;
    let generation = highest_generation(&view.state);
    // Runs outside the schedule have the number 0.
    let run_number = 0;

    // Capture the response even if the callback's own setting says otherwise, because the client wants to see it.
    let mut reading = Reading::of(callback, Capture::Always);
    reading.capture = Capture::Always;

    // A receiver that expects batches gets a batch of one run.
    let mut body = callback.body.clone();
    if callback.batch_max().is_some() {
        reading.batch = Some(Arc::new(Batched::new(vec![(fire_id, fire.trigger, run_number)])));
        let item = batch::Item {
            id: fire_id,
            task,
            due_ms,
            attempt: 1,
            generation,
            body: &callback.body,
        };
        body = batch::body(std::iter::once(item));
    }

    let report_to = job_report_address(api, callback, key, fire);

    let mut headers = callback.headers.clone();
    if !body.is_empty() {
        headers.push(("content-type".to_owned(), callback.content_type().to_owned()));
    }
    headers.push((webhook::TEST.to_owned(), "true".to_owned()));

    let attempt = Attempt {
        url: callback.url.as_str().into(),
        method: callback.method,
        headers: headers.into(),
        body: body.into(),
        task_id: task.clone(),
        fire_id,
        due_ms,
        trigger: fire.trigger,
        attempt: 1,
        run: run_number,
        generation,
        now_ms: due_ms,
        timeout_ms: callback.timeout_ms,
        sign_with: callback.sign_with.as_deref().map(Into::into),
        needs_own_connection: true,
    };
    (attempt, Extras { reading, report_to })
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
fn job_report_address(api: &ApiState, callback: &Callback, key: TaskKey, fire: FireKey) -> Option<Box<ReportTo>> {
    let terms = JobTerms::from(callback.completion()?);
    let ticket = JobTicket {
        key,
        revision: JobTicket::TEST_REVISION,
        edits: 0,
        fire,
        attempt: 1,
        expected_ms: fire.due_ms,
        skipped: Skipped::default(),
        next_due_ms: None,
        terms,
        expire_ms: fire.due_ms + terms.timeout_ms + REPORT_LATE_MS_MAX,
    };
    Some(Box::new(api.jobs.report_to(&ticket)))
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
