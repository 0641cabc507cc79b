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
use xcron_outbound::deliver::{Attempt, Batched, Deliver, Delivered, Extras, Pacing, Precedence, Reading};
use xcron_runtime::clock::Clock;
use xcron_types::id::{Namespace, TaskId};
use xcron_types::json::{JsonMembers, from_members};
use xcron_types::limits::{REPORT_LATE_MS_MAX, TEST_CALLS_MAX, TEST_CALLS_PER_NAMESPACE_MAX};
use xcron_types::periods::{PeriodFields, WithPeriod};
use xcron_types::problem::Code;
use xcron_types::task::Capture;
use xcron_types::v1::{Schedule, TaskSpec, TestCallRequest, TestCallResult};
use xcron_types::webhook;

/// How long a test call waits for the receiver. Shorter than the default timeout of API clients.
const TEST_TIME: Duration = Duration::from_secs(7);
/// Minimum time for which a test call holds its concurrency permit. This also limits the rate of test calls.
const PERMIT_TIME: Duration = Duration::from_secs(1);

/// The HTTP client and the rate limiter for test calls.
#[derive(Debug)]
pub struct TestCalls {
    deliver: Arc<dyn Deliver>,
    /// The namespace of each permit in use, and its expiry on the monotonic clock. The expiry is `Duration::MAX` while
    /// the call is running.
    permits: Mutex<Vec<(Namespace, Duration)>>,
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
    fn permit<'a>(&'a self, namespace: &'a Namespace, clock: &dyn Clock) -> Result<Permit<'a>, ApiError> {
        let mut permits = self.permits.lock();
        let began = clock.monotonic();
        permits.retain(|(_, expiry)| *expiry > began);

        let in_namespace = permits.iter().filter(|(other, _)| other == namespace).count();
        if in_namespace >= TEST_CALLS_PER_NAMESPACE_MAX || permits.len() >= TEST_CALLS_MAX {
            let limit = format_args!("the limit of {TEST_CALLS_PER_NAMESPACE_MAX} test calls at a time and per second");
            return Err(ApiError::limit_reached(limit, 1_000));
        }

        // The permit does not expire while the call runs. Dropping it sets the real expiry.
        permits.push((namespace.clone(), Duration::MAX));
        Ok(Permit {
            calls: self,
            namespace,
            began,
        })
    }

    /// Like [`Self::permit`], but waits a second and retries if the limit is reached, so that a script can test all its
    /// channels in a row.
    pub(super) async fn wait_for_permit<'a>(
        &'a self,
        namespace: &'a Namespace,
        clock: &dyn Clock,
    ) -> Result<Permit<'a>, ApiError> {
        if let Ok(permit) = self.permit(namespace, clock) {
            return Ok(permit);
        }
        tokio::time::sleep(PERMIT_TIME).await;
        self.permit(namespace, clock)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut permits = self.calls.permits.lock();
        let held = permits
            .iter_mut()
            .find(|(other, end)| other == self.namespace && *end == Duration::MAX);
        if let Some((_, end)) = held {
            *end = self.began + PERMIT_TIME;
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
async fn rendered(api: &ApiState, namespace: &Namespace, view: TaskView, fire: FireKey) -> Result<Callback, ApiError> {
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
        limit: request_timeout, ..
    }: Context,
    namespace: Namespace,
    body: JsonBytes<TestCallRequest>,
) -> Result<WithExtension<Json<TestCallResult>, Change>, ApiError> {
    let mut members = JsonMembers::parse(&body.bytes)?;
    let request = WithPeriod {
        fields: PeriodFields::take(&mut members)?,
        base: from_members(members)?,
    };
    let _permit = api.test_calls.permit(&namespace, api.clock.as_ref())?;

    let view = Box::pin(tested_task(&api, request_timeout, &namespace, request)).await?;
    let fire = FireKey {
        due_ms: api.clock.wall_ms(),
        trigger: Trigger::Manual,
        number: 1,
    };
    let callback = rendered(&api, &namespace, view.clone(), fire).await?;

    let timeout = request_timeout.map_or(TEST_TIME, |timeout| timeout.min(TEST_TIME));
    let (attempt, extras) = compose(&api, &namespace, &view, &callback, fire);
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

    let sending_nodes = 1;
    let pacing = Pacing::new(Precedence::Exempt, sending_nodes);
    let may_send = Box::new(|| true);
    let sending = api.test_calls.deliver.attempt_paced(attempt, extras, may_send, pacing);
    let exchange = within(Some(timeout), async { sending.await.0 }).await;

    let (mut answer, sent, captured) = match exchange {
        Some((Delivered::Ended { answer, is_sent }, captured)) => (answer, is_sent, captured),
        Some((Delivered::NotTried(resource), _)) => {
            let message = format!("the test call was not sent: this node is out of {}", resource.name());
            return Err(ApiError::new(Code::Unavailable, message));
        }
        Some((Delivered::Withdrawn, _)) | None => {
            let message = format!(
                "no response within {} ms, the limit of a test call",
                timeout.as_millis()
            );
            let captured = Captured::Error { message, address: None };
            let answer = TargetAnswer::None {
                kind: NoAnswer::Timeout,
            };
            let may_have_been_sent = true;
            (answer, may_have_been_sent, Some(Box::new(captured)))
        }
    };

    // The receiver of a batch can reject one item in an otherwise successful response.
    let is_success = matches!(answer, TargetAnswer::Status { code, .. } if response_rules.is_success(code));
    let rejection = match response_rules.batch {
        Some(batch) if is_success => batch.rejection(fire_id),
        _ => None,
    };
    if rejection.is_some() {
        answer = answer.rejected();
    }

    let (response, error, fault) = details::captured(captured.as_deref(), UrlVisibility::Whole);
    let body_fault = rejection.or(fault).map(BodyFault::name);
    let elapsed = api.clock.monotonic().saturating_sub(began);

    let mut result = TestCallResult::default();
    result.delivered = is_success && rejection.is_none();
    result.reason = answer.reason().name().into_owned();
    result.cause = body_fault.or(answer.reason().cause()).map(str::to_owned);
    result.sent = sent;
    result.took_ms = elapsed.as_millis().try_into().unwrap_or(u64::MAX);
    result.response = response.map(Into::into);
    result.error = error.map(Into::into);
    Ok(result)
}

/// Builds and validates a temporary task for the callback under test. If the request names an existing task, that
/// task's state is used.
async fn tested_task(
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

    // A masked secret in the request stands for the stored task's value.
    let stored = match request.id {
        Some(_) => read_if_exists(api, timeout, &id).await?,
        None => None,
    };
    let stored_callback = stored.as_ref().map(|view| &view.task.definition.callback);
    read::refuse_hidden(&mut definition.callback, stored_callback)?;
    if definition.callback.has_sealed() {
        let message = "the test call was not sent: this node lacks the key of the task's headers";
        return Err(ApiError::new(Code::Unavailable, message));
    }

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

/// Refuses a test call wherever an operator has stopped real runs.
fn check_not_paused(directory: &Directory, id: &TaskId, definition: &Definition) -> Result<(), ApiError> {
    if directory.holds_firing() {
        let message = "the test call was not sent: all runs are on hold";
        return Err(ApiError::new(Code::DeliveryPaused, message));
    }

    let flow_keys = governing_flow_keys(id, definition.flow.as_deref(), &definition.callback.url);
    for key in &flow_keys {
        if directory.flows.get(key).is_some_and(|limits| limits.pause.is_some()) {
            let (_, name) = parts_of(key);
            let message = format!("the test call was not sent: {name} is paused");
            return Err(ApiError::new(Code::DeliveryPaused, message));
        }
    }
    Ok(())
}

/// Builds the attempt of a test call, which looks like a run's first attempt apart from the header `xcron-test`.
fn compose(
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

    // Send the highest generation (a counter that rises with each new Raft leader) of the task's recorded attempts,
    // because a receiver may reject a lower generation than it has already seen.
    let generations = view.state.attempts.iter().map(|attempt| attempt.generation);
    let generation = generations.fold(1, u64::max);

    let mut reading = Reading {
        capture: Capture::Always,
        ..Reading::of(callback, Capture::Always)
    };
    // A receiver that expects batches gets a batch of one run.
    let mut body = callback.body.clone();
    if callback.batch_max().is_some() {
        reading.batch = Some(Arc::new(Batched::new(vec![(fire_id, fire.trigger, 0)])));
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

    // A long job needs a signed URL to which it can report.
    let report_to = callback.completion().map(JobTerms::from).map(|terms| {
        Box::new(api.jobs.report_to(&JobTicket {
            key,
            revision: JobTicket::TEST_REVISION,
            edits: 0,
            fire,
            attempt: 1,
            expected_ms: due_ms,
            skipped: Skipped::default(),
            next_due_ms: None,
            terms,
            expire_ms: due_ms + terms.timeout_ms + REPORT_LATE_MS_MAX,
        }))
    });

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
        run: 0,
        generation,
        now_ms: due_ms,
        timeout_ms: callback.timeout_ms,
        sign_with: callback.sign_with.as_deref().map(Into::into),
        needs_own_connection: true,
    };
    (attempt, Extras { reading, report_to })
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
            .filter_map(|_| calls.permit(&own, &clock).ok())
            .collect();
        assert_eq!(held.len(), TEST_CALLS_PER_NAMESPACE_MAX);
        assert!(calls.permit(&other, &clock).is_ok());
    }
}
